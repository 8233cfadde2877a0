"""Relay requests from browsers to the notice service, which has the organisation's keys. Nothing is stored here."""

from collections.abc import Callable
from urllib.parse import urlsplit

import httpx2
import trio
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, HTTPConnection, Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.home.config import Address
from p2pledger.moved import names_of
from p2pledger.portal.notices.preferences import NOTICE_REQUEST_BYTES_MAX
from p2pledger.portal.notices.rate_limit import WindowRateLimiter
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.http.client import client
from p2pledger.service.http.outgoing import NO_SETTINGS, Outgoing

PATH = "/notices"
NO_STORE = {"cache-control": "no-store"}
REQUESTS_PER_MINUTE = 30
"""The limit per visitor. Turning notices on takes seven requests."""
BODY_S, REPLY_TIMEOUT_S = 10.0, 45.0


async def read_short_body(request: Request) -> bytes:
    """Read a request's body. Raise HTTPException if it is too large, too slow or cut off."""
    body = b""
    try:
        with trio.fail_after(BODY_S):
            async for piece in request.stream():
                body += piece
                if len(body) > NOTICE_REQUEST_BYTES_MAX:
                    raise HTTPException(
                        413, f"the request is larger than the limit of {NOTICE_REQUEST_BYTES_MAX} bytes"
                    )
    except (trio.TooSlowError, ClientDisconnect) as error:
        raise HTTPException(408) from error
    return body


def forwarding_route(service: str, visitor: Callable[[HTTPConnection], str], outgoing: Outgoing = NO_SETTINGS) -> Route:
    """Return the portal's route that relays requests to the notice service. Raises ConfigError.

    `service` is the URL that `portal notices serve` prints, or that of an HTTPS proxy in front of it.
    """
    _require_private(service)
    limiter = WindowRateLimiter(REQUESTS_PER_MINUTE, 60.0)

    async def forward(request: Request) -> Response:
        if not limiter.take(visitor(request), trio.current_time()):
            return Response(status_code=429, headers={"retry-after": "60"})
        body = await read_short_body(request)
        try:
            async with client(REPLY_TIMEOUT_S, outgoing=outgoing) as http:
                answer = await http.request(request.method, service.rstrip("/") + PATH, content=body)
        except httpx2.HTTPError:
            return Response(status_code=503)
        return Response(answer.content, answer.status_code, NO_STORE, "application/json")

    return Route(PATH, forward, methods=["GET", "POST"])


def _require_private(service: str) -> None:
    """Refuse a URL that would send patients' addresses over the network unencrypted."""
    try:
        parts = urlsplit(service)
        place = Address(parts.hostname or "", parts.port or 0)
    except ValueError as error:
        raise ConfigError(f"{service!r} is not a valid URL: {error}") from error
    if not place.host or not (parts.scheme == "https" or (parts.scheme == "http" and place.is_loopback)):
        raise ConfigError(f"the notice service must use https://, or http:// on this machine, but it is {service!r}")


__getattr__ = names_of(__name__)
