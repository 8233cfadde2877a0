"""Define what all groups of routes share: how they are registered, and how they read a request."""

import re
import zlib
from collections.abc import Awaitable, Callable
from typing import Protocol

import trio
from starlette.requests import Request
from starlette.routing import Route

from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.formats.media_types import is_xml
from p2pledger.service.http.auth.scopes import Permission
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import reserve

_TOO_LONG = Fault(413, "too-costly", "The request is too long.")
_BAD_ENCODING = Fault(400, "invalid", "The body is not one whole gzip stream, as its Content-Encoding says.")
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


def header_text(request: Request, name: str) -> str | None:
    """Return a header that may have any letters. Most clients send it in UTF-8, but browsers send it in Latin-1."""
    text = request.headers.get(name)
    try:
        return None if text is None else text.encode("latin-1").decode()
    except UnicodeDecodeError:
        return text


async def read_body(request: Request, bytes_max: int) -> bytes:
    """Read the request body. Raises RequestError if it exceeds `bytes_max` or the memory budget."""
    body = bytearray()
    async for chunk in request.stream():
        reserve(len(chunk))
        body += chunk
        if len(body) > bytes_max:
            raise RequestError(_TOO_LONG)
    return bytes(body)


async def read_resource(request: Request, bytes_max: int) -> bytes:
    """Read a resource in JSON or XML, which may be compressed, and return it as JSON. Raises RequestError."""
    data = await read_body(request, bytes_max)
    if request.headers.get("content-encoding", "").lower() == "gzip":
        data = _decompressed(data, bytes_max)
    if not is_xml(request.headers.get("content-type", "")) or data.lstrip()[:1] in (b"", b"{"):
        return data
    from p2pledger.gateway.formats import fhir_xml  # Most gateways never need to load lxml.

    reserve(len(data))
    try:
        return await trio.to_thread.run_sync(fhir_xml.to_json, data)
    except fhir_xml.NotConvertible as error:
        raise RequestError(Fault(400, "invalid", f"The body is not a FHIR resource in XML: {error}.")) from error


def _decompressed(data: bytes, bytes_max: int) -> bytes:
    stream = zlib.decompressobj(wbits=31)
    try:
        plain = stream.decompress(data, bytes_max + 1)
    except zlib.error as error:
        raise RequestError(_BAD_ENCODING) from error
    if len(plain) > bytes_max:
        raise RequestError(_TOO_LONG)
    if not stream.eof or stream.unused_data:
        raise RequestError(_BAD_ENCODING)
    reserve(len(plain))
    return plain
