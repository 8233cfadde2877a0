"""Read the JSON bodies of the staff consoles' calls."""

from typing import TypeVar

import msgspec
from starlette.requests import Request

from p2pledger.primitives.errors import InvalidInput

T = TypeVar("T")
BODY_BYTES_MAX = 256 * 1024


async def read_body(request: Request, kind: type[T]) -> T:
    """Decode a request's body. Raises InvalidInput if it is too large or has another shape."""
    data = bytearray()
    async for chunk in request.stream():
        data += chunk
        if len(data) > BODY_BYTES_MAX:
            raise InvalidInput(f"a request has at most {BODY_BYTES_MAX} bytes")
    try:
        return msgspec.json.decode(data, type=kind)
    except (msgspec.DecodeError, UnicodeError, RecursionError) as error:
        raise InvalidInput(f"this request cannot be read: {error}") from error
