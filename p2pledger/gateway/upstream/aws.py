"""Sign requests to AWS HealthLake with Signature Version 4. botocore finds the access keys and makes the signature."""

import re
from collections.abc import AsyncGenerator
from pathlib import Path
from typing import Any
from urllib.parse import quote, unquote_to_bytes

import httpx2
import trio
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.config import Config
from botocore.exceptions import BotoCoreError, ClientError
from botocore.session import Session

from p2pledger.gateway.config import AwsSection
from p2pledger.gateway.upstream.renewal import Renewal
from p2pledger.home.paths import is_file
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.outgoing import Outgoing

_SERVICE = "healthlake"
_HOST = re.compile(r"(?:^|\.)healthlake(?:-fips)?\.([a-z]+(?:-[a-z]+)+-\d+)\.")
_KEYS_S = 240.0
"""How long access keys are kept. AWS replaces temporary keys at least five minutes before they expire."""
_TIMEOUT_S = 5.0


class AwsSignature(httpx2.Auth):
    """Signs the requests for one server."""

    def __init__(self, server: str, folder: Path, settings: AwsSection, outgoing: Outgoing) -> None:
        """Raise ConfigError if the region is unknown, or the credentials file is missing."""
        self._server, self._settings, self._outgoing = httpx2.URL(server), settings, outgoing
        in_host = _HOST.search(self._server.host)
        self._region = settings.region or (in_host[1] if in_host else "")
        if not self._region:
            raise ConfigError("overlay.upstream does not name an AWS region; set overlay.aws.region")
        self._file = folder / settings.credentials if settings.credentials else None
        if self._file is not None and not is_file(self._file):
            raise ConfigError(f"overlay.aws.credentials: {self._file} does not exist")
        self._keys: Renewal[Any] = Renewal(self._fetch)

    async def async_auth_flow(self, request: httpx2.Request) -> AsyncGenerator[httpx2.Request, httpx2.Response]:
        """Yield the request, signed if it is for the server. Raise NO_UPSTREAM if there are no keys."""
        if (request.url.scheme, request.url.netloc) == (self._server.scheme, self._server.netloc):
            if request.url.query:
                request.url = request.url.copy_with(query=_canonical(request.url.query))
            # Other headers stay unsigned, because a proxy or a tracer may change them.
            headers = {name: text for name, text in request.headers.items() if name.startswith(("host", "x-amz-"))}
            signed = AWSRequest(request.method, str(request.url), headers, await request.aread())
            SigV4Auth(await self._keys.current(), _SERVICE, self._region).add_auth(signed)
            request.headers.update(dict(signed.headers.items()))
        yield request

    async def _fetch(self) -> tuple[Any, float]:
        return await trio.to_thread.run_sync(self._find_keys, abandon_on_cancel=True), _KEYS_S

    def _find_keys(self) -> Any:
        # With a named profile, botocore ignores keys in the environment, which must not override the file.
        session = Session(profile=self._settings.profile or ("default" if self._file else None))
        if self._file is not None:
            session.set_config_variable("credentials_file", str(self._file))
        session.set_config_variable("region", self._region)
        session.set_default_client_config(
            Config(proxies=self._proxies(), connect_timeout=_TIMEOUT_S, read_timeout=_TIMEOUT_S)
        )
        try:
            if (found := session.get_credentials()) is None:
                raise ConfigError("no AWS credentials were found; attach a role, or set overlay.aws.credentials")
            return found.get_frozen_credentials()
        except (BotoCoreError, ClientError, OSError, ValueError) as error:
            # The error's text may quote the file or the proxy's login.
            raise ConfigError(f"AWS gave no credentials ({type(error).__name__}); check overlay.aws") from error

    def _proxies(self) -> dict[str, str]:
        """Return the proxy through which botocore reaches STS when it assumes a role."""
        proxy = self._outgoing.proxy
        if proxy is None or not self._outgoing.route(f"https://sts.{self._region}.amazonaws.com").is_proxied:
            return {}
        login = "" if proxy.auth is None else ":".join(quote(part, safe="") for part in proxy.auth) + "@"
        return {"https": f"{proxy.url.scheme}://{login}{proxy.url.netloc.decode()}"}


def _canonical(query: bytes) -> bytes:
    """Encode a query as AWS does before it checks the signature. botocore takes that encoding for granted."""
    pairs = (pair.replace(b"+", b" ").partition(b"=")[::2] for pair in query.split(b"&") if pair)
    return "&".join("=".join(quote(unquote_to_bytes(part), safe="") for part in pair) for pair in pairs).encode()
