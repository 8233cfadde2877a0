"""Provide an HTTP client that limits the size and duration of responses. `outgoing.py` decides on proxies."""

import re
from collections.abc import Mapping
from typing import Protocol, runtime_checkable

import httpx2

from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import reserve
from p2pledger.service.http.outgoing import DIRECT, NO_SETTINGS, Outgoing
from p2pledger.service.http.routing import RoutingTransport, advice_for
from p2pledger.service.http.transport import Reply

RESPONSE_BYTES_MAX = 64 * 1024 * 1024
_DEFAULT_HEADERS = {
    "Accept": "*/*",
    "Accept-Encoding": "gzip, deflate",
    "User-Agent": f"python-httpx2/{httpx2.__version__}",
}
_PLAIN_URL = re.compile(r"(https?://[\w.:-]+)((?:/[\w$~-][\w$~.-]*)+(?:\?[\w%&+=.~-]+)?)", re.ASCII)
"""A server and a target that httpx would send unchanged."""
_PLAIN_URL_MAX = 8_192
_Response = tuple[int, Mapping[str, str], bytes]


@runtime_checkable
class HeaderAuth(Protocol):
    """An `httpx2.Auth` that only adds an Authorization header."""

    async def header_for(self, server: str, refused: str | None = None) -> str | None:
        """Return the header for a server, if it gets one; a newer one than `refused` if possible."""


class _Client(httpx2.AsyncClient):
    """An httpx client that can hand a GET straight to its transport, which costs far less."""

    def __init__(self, routes: RoutingTransport, auth: httpx2.Auth | None) -> None:
        super().__init__(auth=auth, transport=routes, follow_redirects=False, trust_env=False)
        self._pool, self._outgoing = routes.direct, routes.outgoing
        self._header_auth: HeaderAuth | None = auth if isinstance(auth, HeaderAuth) else None
        self._needs_httpx = auth is not None and self._header_auth is None

    async def get_directly(self, url: str, headers: dict[str, str], failure: Fault) -> _Response | None:
        """Return the response. Send nothing and return None if the URL, a cookie or the route needs httpx."""
        plain = _PLAIN_URL.fullmatch(url) if len(url) <= _PLAIN_URL_MAX else None
        if plain is None or self._needs_httpx or self.cookies or self._outgoing.route(plain[1]) != DIRECT:
            return None
        reply = await self._authenticated(plain[1], plain[2], headers)
        received = {name.decode("latin-1").lower(): text.decode("latin-1") for name, text in reply.headers}
        if "content-encoding" in received or "set-cookie" in received:
            response = httpx2.Response(reply.status, headers=reply.headers, stream=reply)
            answer = await _read(response, failure)
            if "set-cookie" in received:
                response.request = httpx2.Request("GET", url)
                self.cookies.extract_cookies(response)
            return answer
        body = bytearray()
        try:
            while chunk := await reply.read():
                _append(body, chunk, failure)
        finally:
            await reply.aclose()
        return reply.status, received, bytes(body)

    async def _authenticated(self, server: str, target: str, headers: dict[str, str]) -> Reply:
        auth = self._header_auth
        if auth is None or (sent := await auth.header_for(server)) is None:
            return await self._pool.get(server, target, headers)
        reply = await self._pool.get(server, target, headers | {"Authorization": sent})
        try:
            newer = await auth.header_for(server, sent) if reply.status == 401 else None
        except BaseException:
            await reply.aclose()
            raise
        if newer is None or newer == sent:
            return reply
        await reply.aclose()
        return await self._pool.get(server, target, headers | {"Authorization": newer})


def client(timeout_s: float, auth: httpx2.Auth | None = None, outgoing: Outgoing = NO_SETTINGS) -> httpx2.AsyncClient:
    """Create a client with its own pool of connections."""
    return _Client(RoutingTransport(outgoing, timeout_s), auth)


async def get(http: httpx2.AsyncClient, url: str, headers: dict[str, str], failure: Fault) -> tuple[int, bytes]:
    """Send a GET request, and return the status and body.

    Raise `failure` if the server does not answer in time or its response is too large, or what `reserve` raises.
    """
    status, _, body = await _request(http, "GET", url, headers, failure)
    return status, body


async def get_with_headers(
    http: httpx2.AsyncClient, url: str, headers: dict[str, str], failure: Fault
) -> tuple[int, Mapping[str, str], bytes]:
    """Send a request as `get` does, and return the response's status, headers (by lower-case name) and body."""
    return await _request(http, "GET", url, headers, failure)


async def post(
    http: httpx2.AsyncClient, url: str, headers: dict[str, str], content: bytes, failure: Fault
) -> tuple[int, bytes]:
    """Send a POST request, and return the status and body. Raise as `get` does."""
    status, _, body = await _request(http, "POST", url, headers, failure, content)
    return status, body


async def _request(
    http: httpx2.AsyncClient, method: str, url: str, headers: dict[str, str], failure: Fault, content: bytes = b""
) -> _Response:
    headers = _DEFAULT_HEADERS | headers
    try:
        if method == "GET" and isinstance(http, _Client) and (answer := await http.get_directly(url, headers, failure)):
            return answer
        # Building the request here spares the client from merging its defaults into it, which costs more.
        request = httpx2.Request(method, url, headers=headers, content=content or None, cookies=http.cookies)
        return await _read(await http.send(request, stream=True), failure)
    except (httpx2.HTTPError, httpx2.InvalidURL, OSError) as error:
        raise RequestError(failure, advice_for(error)) from error


async def _read(response: httpx2.Response, failure: Fault) -> _Response:
    body = bytearray()
    try:
        async for chunk in response.aiter_bytes():
            _append(body, chunk, failure)
        return int(response.status_code), response.headers, bytes(body)
    finally:
        await response.aclose()


def _append(body: bytearray, chunk: bytes, failure: Fault) -> None:
    reserve(len(chunk))
    body += chunk
    if len(body) > RESPONSE_BYTES_MAX:
        raise RequestError(failure)
