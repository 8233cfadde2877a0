"""Run anycorn's HTTP/1.1, HTTP/2 and WebSocket protocols on one connection, in few turns of the event loop.

anycorn does all parsing and framing. Its own connection handler passes a lock or a checkpoint for every event, and
starts a task for every idle period, which costs more than the protocols do. Here a request takes one turn to be read
and one to start the application, and a short response is a single write.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from math import inf
from typing import Any

import structlog
import trio
from anycorn.events import Closed, RawData, SendFile, Updated
from anycorn.protocol import ProtocolWrapper
from anycorn.sendfile import read_file_chunks
from anycorn.typing import ConnectionState
from anycorn.utils import default_tls_extension
from starlette.types import ASGIApp, Message, Scope

from p2pledger.moved import names_of
from p2pledger.network.streams import FastTlsStream, TcpStream
from p2pledger.service.http.turns import Turn

STALL_S, PIECE_BYTES = 20.0, 64 * 1024
"""A client must accept this many bytes of its response within this time, or it is disconnected."""
BODY_WAIT_S = 1.0
"""How long an early response waits for the request's body. Without the whole body, the connection cannot be reused."""
SHORT_IDLE_S = 5.0
"""How long a connection may be idle before its first request, or while the port has many connections."""
_BROKEN = (trio.BrokenResourceError, trio.ClosedResourceError)
_log = structlog.get_logger()


class HttpConnection:
    """One client's connection. It is also the task group in which anycorn starts the application."""

    def __init__(
        self, stream: trio.abc.Stream, config: Any, context: Any, nursery: trio.Nursery, is_crowded: Callable[[], bool]
    ) -> None:
        self._is_crowded, self._has_served = is_crowded, False
        self._stream, self._config, self._context, self._nursery = stream, config, context, nursery
        self._reading, self._sending = trio.CancelScope(), trio.StrictFIFOLock()
        self._is_corked, self._unsent = False, b""
        """The head of a response is held back, so that it leaves together with the start of the body."""

    async def serve(self, app: Any, client: tuple[str, int], server: tuple[str, int]) -> None:
        """Read requests until the connection ends, or has been idle for too long."""
        tls, alpn = None, None
        if isinstance(self._stream, FastTlsStream):
            tls, alpn = default_tls_extension(), self._stream.selected_alpn_protocol()
        tasks: Any = self
        protocol = ProtocolWrapper(
            app, self._config, self._context, tasks, ConnectionState({}), client, server, self._perform, tls, alpn
        )
        await protocol.initiate()
        self._start_idling()
        with self._reading, suppress(*_BROKEN):
            while data := await self._stream.receive_some():
                await protocol.handle(RawData(bytes(data)))
        await protocol.handle(Closed())

    def close_if_idle(self) -> None:
        if self._reading.deadline != inf:
            self._reading.cancel()

    def _start_idling(self) -> None:
        wait_s = 0 if self._context.terminated.is_set() else self._config.keep_alive_timeout
        if not self._has_served or self._is_crowded():
            wait_s = min(wait_s, SHORT_IDLE_S)
        self._reading.deadline = trio.current_time() + wait_s

    async def _perform(self, event: object) -> None:
        match event:
            case RawData() if self._is_corked:
                self._unsent += event.data
            case RawData():
                await self._send(event.data)
            case Updated(idle=True):
                self._start_idling()
            case Updated():
                self._reading.deadline, self._has_served = inf, True
            case SendFile():
                async for chunk in read_file_chunks(event.file, event.offset, event.count):
                    await self._send(chunk)
            case Closed():
                await self._send(b"")
                await self._close()

    async def _send(self, data: bytes) -> None:
        """Write to the client. This cannot be cancelled, because half a frame would break other HTTP/2 streams."""
        whole, self._unsent = memoryview(self._unsent + data), b""
        if whole and isinstance(self._stream, TcpStream) and not self._sending.locked():
            whole = whole[self._stream.send_now(whole) :]  # What fits the socket's buffer needs no time limit.
        if not whole:
            return
        with trio.CancelScope(shield=True) as stall, suppress(*_BROKEN):
            async with Turn(self._sending):
                for start in range(0, len(whole), PIECE_BYTES):
                    stall.deadline = trio.current_time() + STALL_S
                    await self._stream.send_all(whole[start : start + PIECE_BYTES])
                return
        await self._close()

    async def _close(self) -> None:
        self._reading.cancel()
        await trio.aclose_forcefully(self._stream)

    # What anycorn expects of a task group

    def spawn(self, function: Callable[..., Awaitable[object]], *arguments: object) -> None:
        self._nursery.start_soon(function, *arguments)

    async def spawn_app(
        self, app: ASGIApp, config: Any, scope: Scope, send: Callable[[Message | None], Awaitable[None]]
    ) -> Callable[[Message], Awaitable[None]]:
        """Start the application for one request, and return the function that passes messages to it."""
        inbox = _Inbox(config.max_app_queue_size)

        async def respond(message: Message) -> None:
            is_head = message["type"] == "http.response.start" and scope["http_version"] != "2"
            if is_head and not await inbox.wait_for_body():
                message = {**message, "headers": [*message.get("headers", ()), (b"connection", b"close")]}
            self._is_corked = is_head
            try:
                await send(message)
            finally:
                self._is_corked = False
            if message.get("more_body") or scope["type"] != "http":  # A fast reader must not starve the others.
                await trio.lowlevel.checkpoint()

        async def run() -> None:
            try:
                await app(scope, inbox.receive, respond)
            except Exception as error:
                _log.debug("connection_failed", reason=type(error).__name__)
            inbox.close()
            await send(None)  # anycorn answers 500 if the application has sent nothing.

        self._nursery.start_soon(run, name="request")
        return inbox.put


class _Inbox:
    """The messages that an application has not received yet. While it is full, the connection is not read."""

    def __init__(self, size: int) -> None:
        self._sender: trio.MemorySendChannel[Message]
        self._receiver: trio.MemoryReceiveChannel[Message]
        self._sender, self._receiver = trio.open_memory_channel(size)
        self._disconnect: Message = {"type": "http.disconnect"}
        self._complete = trio.Event()

    async def wait_for_body(self) -> bool:
        """Wait briefly for the request's last byte to arrive, and return whether it has."""
        if not self._complete.is_set():
            with trio.move_on_after(BODY_WAIT_S):
                await self._complete.wait()
        return self._complete.is_set()

    async def put(self, message: Message) -> None:
        if not message.get("more_body"):
            self._complete.set()
        if message["type"].endswith(".disconnect"):  # This may be the application's own task, so it must not wait.
            self._disconnect = message
            self._sender.close()
            return
        with suppress(*_BROKEN):
            try:
                self._sender.send_nowait(message)
            except trio.WouldBlock:
                await self._sender.send(message)

    async def receive(self) -> Message:
        with suppress(trio.EndOfChannel):
            with suppress(trio.WouldBlock):
                return self._receiver.receive_nowait()
            return await self._receiver.receive()
        return self._disconnect

    def close(self) -> None:
        self._receiver.close()


__getattr__ = names_of(__name__)
