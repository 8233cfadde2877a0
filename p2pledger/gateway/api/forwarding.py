"""Hand a request to another worker process of the same gateway, and bring its response back.

The workers are forks of one process, so they register the same endpoints in the same order and can name them by number.
They talk over socket pairs, which have no address that another program could connect to.
"""

import socket
from array import array
from collections.abc import AsyncGenerator, Awaitable, Callable, Sequence
from contextlib import aclosing, suppress
from typing import Any, TypeAlias

import msgspec
import structlog
import trio
from starlette.requests import ClientDisconnect, Request
from starlette.responses import Response
from starlette.types import Message

from p2pledger.gateway.api.streaming import StreamedResponse
from p2pledger.network.streams import TcpStream
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.memory import MemoryBudget
from p2pledger.service.http.portal_wire import VERIFIED_CALLER, VERIFIED_COSIGNER

Endpoint: TypeAlias = Callable[[Request], Awaitable[Response]]
NO_WORKER = Fault(503, "transient", "One of the gateway's processes does not answer. Try again shortly.", retry_s=5)
_SCOPE = (
    "type",
    "method",
    "scheme",
    "path",
    "query_string",
    "headers",
    "client",
    "server",
    "root_path",
    "path_params",
    VERIFIED_CALLER,
    VERIFIED_COSIGNER,
)
_IDLE_MAX = 8
_BROKEN = (OSError, trio.BrokenResourceError)
_log = structlog.get_logger()


class Forwarding:
    """One worker's connections to the others. It opens a new one by sending a socket to that worker's `mailbox`."""

    def __init__(self, mailbox: socket.socket, mailboxes: Sequence[socket.socket]) -> None:
        self._mailbox, self._mailboxes = _trio(mailbox), [*map(_trio, mailboxes)]
        self._endpoints: list[Endpoint] = []
        self._idle: list[list[_Link]] = [[] for _ in mailboxes]
        self._connecting = [trio.Lock() for _ in mailboxes]

    def register(self, endpoint: Endpoint) -> int:
        """Let other workers call an endpoint, and return its number."""
        self._endpoints.append(endpoint)
        return len(self._endpoints) - 1

    async def forward(self, worker: int, endpoint: int, request: Request) -> Response:
        """Forward a request to a worker and return its response. The body is sent on demand. Raise NO_WORKER."""
        idle, link = self._idle[worker], None
        try:
            link = idle.pop() if idle else await self._connect(worker)
            await link.send((endpoint, {name: request.scope[name] for name in _SCOPE if name in request.scope}))
            while (reply := await link.receive()) is None:
                await link.send(await request.receive())
            if reply[0] is None:  # The body follows in chunks. The connection ends with them.
                chunks, link = link.chunks(), None
                return StreamedResponse(chunks, *reply[1:])
            if len(idle) < _IDLE_MAX:
                idle.append(link)
                link = None
        except _BROKEN as error:
            raise RequestError(NO_WORKER) from error
        finally:
            if link is not None:
                link.close()
        return Response(*reply)

    async def _connect(self, worker: int) -> "_Link":
        ours, theirs = socket.socketpair()
        with ours, theirs:
            async with self._connecting[worker]:
                rights = socket.SOL_SOCKET, socket.SCM_RIGHTS, array("i", [theirs.fileno()])
                await self._mailboxes[worker].sendmsg([b"."], [rights])
            return _Link(ours.detach())

    async def serve(self, budget: MemoryBudget) -> None:
        """Answer other workers' requests until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                _, passed, _, _ = await self._mailbox.recvmsg(1, socket.CMSG_SPACE(4))
                for descriptor in array("i", b"".join(data for _, _, data in passed)):
                    nursery.start_soon(self._answer, _Link(descriptor), budget)

    async def _answer(self, link: "_Link", budget: MemoryBudget) -> None:
        try:
            with suppress(*_BROKEN):
                while True:
                    endpoint, scope = await link.receive()
                    with budget.account():
                        await link.respond(await self._endpoints[endpoint](Request(scope, link.pull)))
        except Exception as error:
            _log.error("request_failed", exc_info=error)
        finally:
            link.close()


class _Link:
    """A connection between two workers, for one request at a time. The message None asks for more of the body."""

    def __init__(self, descriptor: int) -> None:
        self._stream = TcpStream(trio.SocketStream(_trio(socket.socket(fileno=descriptor))))
        self._received, self._is_pulling = bytearray(), False

    async def send(self, message: object) -> None:
        data = msgspec.msgpack.encode(message)
        await self._stream.send_all(len(data).to_bytes(4) + data)

    async def receive(self) -> Any:
        while len(self._received) < (end := 4 + int.from_bytes(self._received[:4])):
            if not (data := await self._stream.receive_some()):
                raise trio.BrokenResourceError
            self._received += data
        message, self._received = self._received[4:end], self._received[end:]
        return msgspec.msgpack.decode(message)

    async def pull(self) -> Message:
        """Return the next chunk of the request's body."""
        try:
            self._is_pulling = True
            await self.send(None)
            message: Message = await self.receive()
        except _BROKEN as error:
            raise ClientDisconnect from error
        self._is_pulling = False
        return message

    async def respond(self, response: Response) -> None:
        if self._is_pulling:  # The request timed out. Its pending chunk must not be read as the next request.
            await self.receive()
            self._is_pulling = False
        if not isinstance(response, StreamedResponse):
            await self.send((response.body, response.status_code, dict(response.headers)))
            return
        async with aclosing(response.chunks):
            await self.send((None, response.status_code, dict(response.headers)))
            async for chunk in response.chunks:
                await self.send(chunk)
        await self.send(None)

    async def chunks(self) -> AsyncGenerator[bytes]:
        """Yield the body of a streamed response, and close the connection."""
        try:
            while (chunk := await self.receive()) is not None:
                yield chunk
        finally:
            self.close()

    def close(self) -> None:
        self._stream.socket.close()


def _trio(plain: socket.socket) -> trio.socket.SocketType:
    return trio.socket.from_stdlib_socket(plain)
