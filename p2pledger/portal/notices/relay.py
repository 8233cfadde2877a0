"""Carries wishes from browsers to the process that has the organisation's keys, and keeps nothing of them."""

from collections.abc import Callable
from urllib.parse import urlsplit

import httpx2
import trio
from starlette.exceptions import HTTPException
from starlette.requests import ClientDisconnect, HTTPConnection, Request
from starlette.responses import Response
from starlette.routing import Route

from p2pledger.node.config import Address
from p2pledger.portal.notices.preferences import WISH_BYTES_MAX
from p2pledger.portal.notices.rate_limit import Allowance
from p2pledger.primitives.errors import ConfigError

PATH = "/notices"
PRIVATE = {"cache-control": "no-store"}
REQUESTS_PER_MINUTE = 30
"""Of one visitor. Switching notices on takes seven."""
BODY_S, ANSWER_S = 10.0, 45.0


async def short_body(request: Request) -> bytes:
    """Raises HTTPException for one that is longer than a wish, late or broken off."""
    body = b""
    try:
        with trio.fail_after(BODY_S):
            async for piece in request.stream():
                body += piece
                if len(body) > WISH_BYTES_MAX:
                    raise HTTPException(413, f"a request has at most {WISH_BYTES_MAX} bytes")
    except (trio.TooSlowError, ClientDisconnect) as error:
        raise HTTPException(408) from error
    return body


def forwarding_route(service: str, visitor: Callable[[HTTPConnection], str]) -> Route:
    """`service` is what `portal notices serve` prints, or an HTTPS proxy before it. Raises ConfigError."""
    _require_private(service)
    allowance, tls = Allowance(REQUESTS_PER_MINUTE, 60.0), httpx2.create_ssl_context()

    async def forward(request: Request) -> Response:
        if not allowance.take(visitor(request), trio.current_time()):
            return Response(status_code=429, headers={"retry-after": "60"})
        body = await short_body(request)
        try:
            async with httpx2.AsyncClient(verify=tls, trust_env=False, timeout=ANSWER_S) as client:
                answer = await client.request(request.method, service.rstrip("/") + PATH, content=body)
        except httpx2.HTTPError:
            return Response(status_code=503)
        return Response(answer.content, answer.status_code, PRIVATE, "application/json")

    return Route(PATH, forward, methods=["GET", "POST"])


def _require_private(service: str) -> None:
    """Patients' addresses travel there."""
    try:
        parts = urlsplit(service)
        place = Address(parts.hostname or "", parts.port or 0)
    except ValueError as error:
        raise ConfigError(f"{service!r} is no address: {error}") from error
    if not place.host or not (parts.scheme == "https" or (parts.scheme == "http" and place.is_loopback)):
        raise ConfigError(f"notices are reached by https://, or by http:// on this machine; not at {service!r}")
