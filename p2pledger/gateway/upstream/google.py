"""Get tokens for Google's Cloud Healthcare API with google-auth, whose requests go through our own HTTP client."""

import json
import re
from collections.abc import Mapping
from dataclasses import dataclass
from datetime import UTC, datetime
from pathlib import Path
from typing import Any

import google.auth
import httpx2
import trio
from google.auth.exceptions import DefaultCredentialsError, GoogleAuthError, TransportError
from google.oauth2 import service_account

from p2pledger.gateway.config import GoogleSection
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.upstream.renewal import Renewal
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.routing import advice_for

_SCOPES = ("https://www.googleapis.com/auth/cloud-platform",)
_LIFETIME_S = 300.0
"""The lifetime that is assumed for a token that has none."""
_ERROR_CODE = re.compile(r"\b(?:invalid|unauthorized|access|unsupported)_[a-z_]{1,30}")


class GoogleCredentials:
    """The tokens of a service account, from its key file or from Application Default Credentials."""

    def __init__(self, folder: Path, settings: GoogleSection, http: httpx2.AsyncClient) -> None:
        """Raise ConfigError if the key file is unusable."""
        self._key, self._http = folder / settings.key if settings.key else None, http
        self._token = Renewal(self._fetch)
        if self._key is not None:
            _service_account(self._key)

    async def header(self, refused: str | None = None) -> str:
        """Return a valid token; a newer one than `refused` if possible. Raise NO_UPSTREAM."""
        return await self._token.current(refused)

    async def _fetch(self) -> tuple[str, float]:
        try:
            return await trio.to_thread.run_sync(self._fetch_blocking)
        except DefaultCredentialsError as error:
            raise ConfigError("this machine has no usable default credentials; set overlay.google.key") from error
        except TransportError as error:
            raise RequestError(NO_UPSTREAM, advice_for(error.__cause__ or error)) from error
        except (GoogleAuthError, ValueError, TypeError, KeyError, AttributeError) as error:
            code = _ERROR_CODE.search(str(error))  # The rest of the text may repeat the response.
            detail = "" if code is None else f" ({code[0]})"
            raise RequestError(NO_UPSTREAM, f"Google gave no token{detail}; check overlay.google") from error

    def _fetch_blocking(self) -> tuple[str, float]:
        default: Any = google.auth.default
        account = default(_SCOPES, self._request)[0] if self._key is None else _service_account(self._key)
        account.refresh(self._request)
        if account.expiry is None:
            return f"Bearer {account.token}", _LIFETIME_S
        return f"Bearer {account.token}", (account.expiry.replace(tzinfo=UTC) - datetime.now(UTC)).total_seconds()

    def _request(
        self,
        url: str,
        method: str = "GET",
        body: bytes | None = None,
        headers: Mapping[str, str] | None = None,
        **_: object,
    ) -> "_TokenReply":
        """Send a request for google-auth, from its thread. The client's own time limit applies."""
        try:
            found = trio.from_thread.run(self._http.send, httpx2.Request(method, url, content=body, headers=headers))
        except (httpx2.HTTPError, OSError) as error:
            raise TransportError(str(error)) from error  # type: ignore[no-untyped-call]
        return _TokenReply(found.status_code, found.headers, found.content)


@dataclass(frozen=True, slots=True, repr=False)
class _TokenReply:
    """A response in the form that google-auth expects."""

    status: int
    headers: Mapping[str, str]
    data: bytes


def _service_account(path: Path) -> Any:
    credentials: Any = service_account.Credentials
    try:
        return credentials.from_service_account_info(dict(json.loads(path.read_bytes())), scopes=_SCOPES)
    except OSError as error:
        raise ConfigError(f"overlay.google.key: {path} cannot be read: {error.strerror}") from error
    except (GoogleAuthError, ValueError, TypeError, KeyError) as error:
        raise ConfigError(f"overlay.google.key: {path} must hold a service account's key, as JSON") from error
