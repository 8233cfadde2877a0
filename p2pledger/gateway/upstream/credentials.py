"""Authenticate the gateway to the upstream FHIR server, with a token from a file or from an OAuth token endpoint.

The OAuth client uses the client credentials grant (RFC 6749, section 4.4), either with a client secret or with a signed
assertion (`private_key_jwt`, RFC 7523), as SMART Backend Services requires. Files are read again for each new token, so
that secrets and keys can be rotated without a restart. `google.py` and `aws.py` have the methods of those two clouds.
"""

import json
import re
import secrets
from base64 import b64encode, urlsafe_b64encode
from collections.abc import AsyncGenerator, Callable, Iterator
from contextlib import contextmanager
from functools import lru_cache
from math import inf
from pathlib import Path
from typing import Any, Protocol
from urllib.parse import quote_plus, urlencode

import httpx2
import structlog
import trio
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from joserfc import jwt
from joserfc.errors import JoseError
from joserfc.jwk import ECKey, RSAKey, import_key

from p2pledger.extras import how_to_install
from p2pledger.gateway.config import OAuthSection, OverlaySection
from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.upstream.renewal import Renewal
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.client import post
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.outgoing import NO_SETTINGS, Outgoing

_FILE_S = 5.0
"""How soon a rewritten token file is noticed even without a 401."""
_LIFETIME_S = 300.0
"""The lifetime that is assumed for a token if the token endpoint does not give one."""
_ASSERTION_S = 240
"""The lifetime of a client assertion. SMART allows at most five minutes, and clocks differ."""
_ASSERTION_TYPE = "urn:ietf:params:oauth:client-assertion-type:jwt-bearer"
_HEADER_VALUE = re.compile(r"[ -~]+")
_ERROR_CODE = re.compile(r"[a-z_]{1,40}")
_BY_CURVE = {"P-256": "ES256", "P-384": "ES384", "P-521": "ES512"}
_log = structlog.get_logger()


class UpstreamCredentials(Protocol):
    """A source of Authorization headers."""

    async def header(self, refused: str | None = None) -> str:
        """Return the header's value; a newer one than `refused` if possible. Raise NO_UPSTREAM."""


class UpstreamAuth(httpx2.Auth):
    """Adds credentials to requests for one server, and repeats a request once with newer ones after a 401."""

    def __init__(self, server: str, credentials: UpstreamCredentials) -> None:
        self._server, self._credentials = _address(server), credentials

    async def header_for(self, server: str, refused: str | None = None) -> str | None:
        """Return the Authorization header for a request that bypasses httpx, or None for another server."""
        return await self._credentials.header(refused) if _address(server) == self._server else None

    async def async_auth_flow(self, request: httpx2.Request) -> AsyncGenerator[httpx2.Request, httpx2.Response]:
        """Yield the request, and yield it again if it was refused and the credentials have changed."""
        if (request.url.scheme, request.url.netloc) != self._server:
            yield request
            return
        sent = request.headers["Authorization"] = await self._credentials.header()
        response = yield request
        if response.status_code == 401:  # The server has done nothing, so even a write can be repeated.
            request.headers["Authorization"] = await self._credentials.header(refused=sent)
            if request.headers["Authorization"] != sent:
                yield request


@lru_cache(maxsize=16)
def _address(server: str) -> tuple[str, bytes]:
    url = httpx2.URL(server)
    return url.scheme, url.netloc


def upstream_auth(
    folder: Path,
    settings: OverlaySection,
    http: httpx2.AsyncClient,
    now_s: Callable[[], float],
    outgoing: Outgoing = NO_SETTINGS,
) -> httpx2.Auth | None:
    """Return the configured authentication, if any. `http` reaches the token endpoint. Raise ConfigError."""
    if settings.aws is not None:
        with _needing_extra("aws"):
            from p2pledger.gateway.upstream.aws import AwsSignature
        return AwsSignature(settings.upstream, folder, settings.aws, outgoing)
    if settings.google is not None:
        with _needing_extra("google"):
            from p2pledger.gateway.upstream.google import GoogleCredentials
        return UpstreamAuth(settings.upstream, GoogleCredentials(folder, settings.google, http))
    if settings.oauth is not None:
        return UpstreamAuth(settings.upstream, ClientCredentials(folder, settings.oauth, http, now_s))
    if settings.authorization:
        return UpstreamAuth(settings.upstream, TokenFile(folder / settings.authorization))
    return None


@contextmanager
def _needing_extra(name: str) -> Iterator[None]:
    try:
        yield
    except ImportError as error:
        raise ConfigError(f"overlay.{name} needs a further library: {how_to_install(name)}") from error


class TokenFile:
    """A file with the value of the Authorization header, which another program may rewrite at any time."""

    def __init__(self, path: Path) -> None:
        """Raise ConfigError if the file is unusable."""
        self._path, self._read_s = path, -inf
        self._value = self._read()

    async def header(self, refused: str | None = None) -> str:
        """Return the file's content, or its last usable content while it is being rewritten."""
        if refused == self._value or trio.current_time() - self._read_s >= _FILE_S:
            self._read_s = trio.current_time()
            try:
                self._value = await trio.to_thread.run_sync(self._read)
            except ConfigError as error:
                _log.warning("upstream_token_not_renewed", reason=str(error))
        return self._value

    def _read(self) -> str:
        value = _text(self._path, "overlay.authorization")
        if not _HEADER_VALUE.fullmatch(value):
            raise ConfigError(f"overlay.authorization: {self._path} must hold one line, such as 'Bearer TOKEN'")
        return value


class ClientCredentials:
    """An OAuth client that gets tokens for itself and renews them before they expire."""

    def __init__(
        self, folder: Path, settings: OAuthSection, http: httpx2.AsyncClient, now_s: Callable[[], float]
    ) -> None:
        """Raise ConfigError if the secret or the key is unusable."""
        self._folder, self._settings, self._http, self._now_s = folder, settings, http, now_s
        self._token = Renewal(self._fetch)
        self._request()

    async def header(self, refused: str | None = None) -> str:
        """Return a valid token. If renewal fails, the old token is used while it lasts. Raise NO_UPSTREAM."""
        return await self._token.current(refused)

    async def _fetch(self) -> tuple[str, float]:
        headers, form = await trio.to_thread.run_sync(self._request)
        try:
            status, body = await post(self._http, self._settings.token_url, headers, form, NO_UPSTREAM)
        except RequestError as failure:
            reason = "the token endpoint (overlay.oauth.token_url) does not answer"
            raise RequestError(failure.fault, f"{reason}: {failure.reason}" if failure.reason else reason) from failure
        return _granted(status, body)

    def _request(self) -> tuple[dict[str, str], bytes]:
        """Return the headers and the body of a token request. Raise ConfigError."""
        settings = self._settings
        headers = {"Content-Type": "application/x-www-form-urlencoded", "Accept": "application/json"}
        form = {"grant_type": "client_credentials", **({"scope": settings.scope} if settings.scope else {})}
        if settings.private_key:
            assertion = self._assertion()
            form |= {"client_id": settings.client_id, "client_assertion_type": _ASSERTION_TYPE}
            form["client_assertion"] = assertion
        else:
            secret = _text(self._folder / settings.client_secret, "overlay.oauth.client_secret")
            if settings.auth_method == "client_secret_post":
                form |= {"client_id": settings.client_id, "client_secret": secret}
            else:
                pair = f"{quote_plus(settings.client_id)}:{quote_plus(secret)}"
                headers["Authorization"] = f"Basic {b64encode(pair.encode()).decode()}"
        return headers, urlencode(form).encode()

    def _assertion(self) -> str:
        settings, now_s = self._settings, int(self._now_s())
        path = self._folder / settings.private_key
        text = _text(path, "overlay.oauth.private_key")
        claims = {"iss": settings.client_id, "sub": settings.client_id, "aud": settings.token_url}
        once = {"jti": secrets.token_urlsafe(24), "iat": now_s, "nbf": now_s, "exp": now_s + _ASSERTION_S}
        try:
            key = _private_key(text)
            usual = _BY_CURVE[key.curve_name] if isinstance(key, ECKey) else "RS384"
            algorithm = settings.algorithm or str(key.get("alg") or usual)
            header = {"alg": algorithm, "kid": settings.key_id or key.kid or key.thumbprint(), **_thumbprints(text)}
            return jwt.encode(header, {**claims, **once}, key, algorithms=[algorithm])
        except (JoseError, ValueError, TypeError, KeyError, AssertionError, x509.InvalidVersion) as error:
            raise ConfigError(
                f"overlay.oauth.private_key: {path} must hold an unencrypted RSA or EC private key, as PEM or JWK, "
                "that suits overlay.oauth.algorithm"
            ) from error


def _private_key(text: str) -> RSAKey | ECKey:
    """Parse a JWK, or the private key in a PEM file. Raise ValueError, or what joserfc raises."""
    pem = re.search(r"-----BEGIN [A-Z ]*PRIVATE KEY-----[^-]+-----END [A-Z ]*PRIVATE KEY-----", text)
    if pem is None:
        key = import_key(dict(json.loads(text)))
    else:
        try:
            key = import_key(pem[0], "RSA")
        except JoseError, ValueError:
            key = import_key(pem[0], "EC")
    if not isinstance(key, RSAKey | ECKey):
        raise ValueError("not an RSA or EC key")
    return key


def _thumbprints(text: str) -> dict[str, str]:
    """Return the header parameters by which Entra ID and AD FS find the certificate, if the key file has one."""
    if "-----BEGIN CERTIFICATE-----" not in text:
        return {}
    certificate = x509.load_pem_x509_certificate(text.encode())
    digests = {"x5t": hashes.SHA1(), "x5t#S256": hashes.SHA256()}  # noqa: S303 - x5t is a name, defined as SHA-1
    return {name: urlsafe_b64encode(certificate.fingerprint(one)).decode().rstrip("=") for name, one in digests.items()}


def _granted(status: int, body: bytes) -> tuple[str, float]:
    """Return the Authorization header and the lifetime in a token response. Raise NO_UPSTREAM with the reason."""
    try:
        answer: dict[str, Any] = dict(json.loads(body))
    except ValueError, TypeError, RecursionError:
        answer = {}
    if status != 200:
        code = str(answer.get("error", ""))  # The description beside it may repeat the secret.
        detail = f" ({code})" if _ERROR_CODE.fullmatch(code) else ""
        raise RequestError(
            NO_UPSTREAM, f"the token endpoint answered with status {status}{detail}; check overlay.oauth"
        )
    token = answer.get("access_token")
    if not isinstance(token, str) or not _HEADER_VALUE.fullmatch(token):
        raise RequestError(
            NO_UPSTREAM, "the token endpoint's response has no access_token; check overlay.oauth.token_url"
        )
    lifetime = str(answer.get("expires_in"))  # Some providers send the number as a string.
    return f"Bearer {token.strip()}", float(lifetime) if re.fullmatch(
        r"[0-9]{1,9}(\.[0-9]+)?", lifetime
    ) else _LIFETIME_S


def _text(path: Path, setting: str) -> str:
    try:
        return path.read_text("utf-8-sig", "replace").strip()
    except OSError as error:
        raise ConfigError(f"{setting}: {path} cannot be read: {error.strerror}") from error
