"""Define what all groups of routes share: how they are registered, and how they read a request."""

import re
from collections.abc import Awaitable, Callable
from typing import Protocol

from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.http.auth.scopes import Permission
from p2pledger.http.errors import Fault, RequestError
from p2pledger.http.memory import reserve

_TOO_LONG = Fault(413, "too-costly", "The request is too long.")
Authenticate = Callable[[Request, str | None, Permission], Awaitable[RecordQuery]]
"""Authenticates a request and checks its scope. Without a type, the scope is checked later, for each record."""


class RouteGroup(Protocol):
    """A group of routes that can be added to a FHIR interface."""

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes below a path."""


def preference(request: Request, name: str) -> str | None:
    """Return the value of one preference in the `Prefer` headers, in lower case (RFC 7240)."""
    found = re.search(rf'(?:^|[,;])\s*{name}\s*=\s*"?([\w-]+)', ",".join(request.headers.getlist("prefer")).lower())
    return None if found is None else found[1]


async def read_body(request: Request, bytes_max: int) -> bytes:
    """Read the request body. Raises RequestError if it exceeds `bytes_max` or the memory budget."""
    body = bytearray()
    async for chunk in request.stream():
        reserve(len(chunk))
        body += chunk
        if len(body) > bytes_max:
            raise RequestError(_TOO_LONG)
    return bytes(body)
