"""Send a response that does not fit into memory, and give a request that moves a file the time for it."""

from collections.abc import AsyncGenerator, Iterable, Mapping
from contextlib import aclosing

from starlette.requests import Request
from starlette.responses import Response
from starlette.types import Receive, Scope, Send

from p2pledger.gateway.federation.files import FILE_PATH
from p2pledger.gateway.files.content import IN_MEMORY_MAX, MIB, TRANSFER_S
from p2pledger.service.http.errors import Fault
from p2pledger.service.http.federation_wire import READ_FILE_PATH

TOO_LARGE_TO_EMBED = Fault(
    413, "too-costly", f"A file of more than {IN_MEMORY_MAX // MIB} MiB must be fetched with a request of its own."
)
_FILE_ROUTES = ("/Binary", "/Binary/{id}", FILE_PATH, READ_FILE_PATH)


class StreamedResponse(Response):
    """A response whose body is sent chunk by chunk. Its headers must have the `Content-Length`."""

    def __init__(self, chunks: AsyncGenerator[bytes], status: int, headers: Mapping[str, str]) -> None:
        super().__init__(b"", status, headers)
        self.chunks = chunks

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        async with aclosing(self.chunks):
            await send({"type": "http.response.start", "status": self.status_code, "headers": self.raw_headers})
            async for chunk in self.chunks:
                await send({"type": "http.response.body", "body": chunk, "more_body": True})
        await send({"type": "http.response.body"})


async def one_by_one(chunks: Iterable[bytes]) -> AsyncGenerator[bytes]:
    """Yield chunks that are at hand."""
    for chunk in chunks:
        yield chunk


def declared_length(request: Request) -> int | None:
    """Return the length that a request states for its body, if any."""
    length = request.headers.get("content-length", "")
    return int(length) if length.isascii() and length.isdecimal() and len(length) < 20 else None


def time_limit_s(request: Request, route: str, usual_s: float) -> float:
    """Return a request's time limit. One that may move a file gets longer; each of its steps has a limit of its own."""
    if route in ("", "/"):  # A transaction.
        length = declared_length(request)
        return usual_s if length is not None and length < MIB else max(usual_s, TRANSFER_S)
    return max(usual_s, TRANSFER_S) if route in _FILE_ROUTES else usual_s
