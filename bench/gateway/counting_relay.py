"""Count the requests that FHIR servers get and the records that they send, by relaying their connections."""

from collections import Counter
from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

_REQUEST, _RECORD = b" HTTP/1.1\r\n", b'"fullUrl"'


class CountingRelay:
    """Adds up the traffic of any number of servers. Only records in Bundles count, and nothing is compressed."""

    def __init__(self, nursery: trio.Nursery) -> None:
        self._nursery, self._seen = nursery, Counter[bytes]()

    @property
    def counts(self) -> tuple[int, int]:
        """The requests and the records so far."""
        return self._seen[_REQUEST], self._seen[_RECORD]

    async def port_for(self, server_port: int) -> int:
        """Return a new port that leads to the server."""
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        self._nursery.start_soon(trio.serve_listeners, partial(self._relay, server_port), [listener])
        return int(listener.socket.getsockname()[1])

    async def _relay(self, port: int, client: trio.SocketStream) -> None:
        with suppress(OSError):
            async with await trio.open_tcp_stream("127.0.0.1", port) as server, trio.open_nursery() as nursery:
                nursery.start_soon(self._copy, client, server, _REQUEST, nursery.cancel_scope.cancel)
                await self._copy(server, client, _RECORD, nursery.cancel_scope.cancel)

    async def _copy(self, source: trio.abc.Stream, sink: trio.abc.Stream, mark: bytes, end: Callable[[], None]) -> None:
        text = b""
        with suppress(trio.BrokenResourceError):
            async for data in source:
                text = text[1 - len(mark) :] + data  # A mark can lie across two pieces.
                self._seen[mark] += text.count(mark)
                await sink.send_all(data.replace(b": gzip, deflate\r", b": identity\r") if mark is _REQUEST else data)
        end()
