"""Read a request's parameters and body. What is not understood is refused."""

import re
from collections.abc import Collection
from contextlib import suppress
from typing import Any

import trio
from starlette.requests import ClientDisconnect, Request

from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.sdk.server import limits
from p2pledger.sdk.server.problems import Problem


def parameters(request: Request, known: Collection[str]) -> dict[str, str]:
    """Return the query's parameters. Raises InvalidInput for one that is unknown or repeated."""
    found = dict(request.query_params)
    if len(found) != len(request.query_params.multi_items()) or not found.keys() <= set(known):
        raise InvalidInput(f"give each parameter once, and only these: {', '.join(known) or 'none'}")
    return found


def header(request: Request, name: str) -> str | None:
    """Return a header, or None. Raises InvalidInput if it is repeated."""
    values = request.headers.getlist(name)
    if len(values) > 1:
        raise InvalidInput(f"give the header {name} only once")
    return values[0] if values else None


def whole_number(given: dict[str, str], name: str, most: int, default: int) -> int:
    """Return a parameter that lies between 1 and `most`. Raises InvalidInput."""
    text = given.get(name, str(default))
    if not re.fullmatch("[0-9]{1,9}", text) or not 1 <= int(text) <= most:
        raise InvalidInput(f"{name} must be a whole number from 1 to {most}")
    return int(text)


async def json_body(request: Request) -> Any:
    """Return the parsed body. An empty body counts as an empty object. Raises Problem or InvalidInput."""
    data = await _body(request)
    if not data:
        return {}
    if request.headers.get("content-type", "").partition(";")[0].strip().lower() != "application/json":
        raise Problem("not-json", "send the header Content-Type: application/json")
    try:
        return read_json(data.decode(), "JSON")
    except UnicodeDecodeError:
        raise InvalidInput("the body is not UTF-8") from None


async def _body(request: Request) -> bytes:
    data = bytearray()
    with trio.move_on_after(limits.BODY_S_MAX), suppress(ClientDisconnect):
        async for chunk in request.stream():
            data += chunk
            if len(data) > limits.BODY_BYTES_MAX:
                raise Problem("too-large", f"the body may have {limits.BODY_BYTES_MAX} bytes")
        return bytes(data)
    raise Problem("too-slow", f"the body must arrive within {limits.BODY_S_MAX:g} s")
