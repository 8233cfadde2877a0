"""Serves HTTP with anycorn, over connections that an idle client cannot hold open for long.

anycorn's own listener would exit when it runs out of file descriptors, and would keep an unread response in memory for
ever.
"""

import socket
from functools import partial
from typing import Any

import anyio
import anyio.abc
import structlog
import trio
from anycorn.tcp_server import tcp_server_handler
from anycorn.utils import wrap_app
from anycorn.worker_context import WorkerContext
from anyio.streams.tls import TLSStream

from p2pledger.node.config import Address

_log = structlog.get_logger()
CONNECTIONS_MAX = 1_000
"""Served at once; others wait until one of them ends. Idle ones end after seconds."""
STALL_S, PIECE_BYTES = 20.0, 64 * 1024
"""In this time a client must take so much of its answer."""


async def serve_at(
    app: Any, config: Any, until: trio.Event | None = None, task_status: Any = trio.TASK_STATUS_IGNORED
) -> None:
    """An application at its address, until cancelled; the task's value is where it listens.

    After `until` it takes no more connections, and ends when all requests are answered, or `graceful_timeout` is over.
    Starlette and anycorn, trio and anyio describe the same things in types of their own.
    """
    context, tls, room = WorkerContext(None), config.create_ssl_context(), trio.Semaphore(CONNECTIONS_MAX)
    handle = tcp_server_handler(wrap_app(app, 0, "asgi"), config, context, {})

    async def one(stream: trio.SocketStream) -> None:
        async with room:
            plain = socket.socket(fileno=stream.socket.detach())
            try:
                await handle(_Paced(await _opened(plain, tls, config.ssl_handshake_timeout)))
            except Exception as error:  # no client ends the others' connections
                _log.debug("connection_failed", reason=type(error).__name__)
            finally:
                plain.close()

    (bind,) = config.bind
    where = Address.parse(bind)
    listeners = await trio.open_tcp_listeners(where.port, host=where.host, backlog=config.backlog)
    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as listening:
            serve = partial(trio.serve_listeners, one, listeners, handler_nursery=connections)
            await listening.start(serve)
            task_status.started([_url(listener.socket, is_safe=tls is not None) for listener in listeners])
            await (trio.Event() if until is None else until).wait()
            listening.cancel_scope.cancel()
        await context.terminated.set()
        connections.cancel_scope.deadline = trio.current_time() + config.graceful_timeout


class _Paced:
    """A connection whose other side must take what it has asked for."""

    def __init__(self, stream: anyio.abc.ByteStream) -> None:
        self._stream = stream
        self.extra, self.receive = stream.extra, stream.receive
        self.send_eof, self.aclose = stream.send_eof, stream.aclose

    async def send(self, data: bytes) -> None:
        """Raises TimeoutError."""
        for start in range(0, len(data), PIECE_BYTES):
            with anyio.fail_after(STALL_S):
                await self._stream.send(data[start : start + PIECE_BYTES])


async def _opened(client: socket.socket, tls: Any, handshake_s: float) -> anyio.abc.ByteStream:
    """The connection as anycorn takes it. Raises OSError, ValueError, and what a handshake raises."""
    plain = await anyio.abc.SocketStream.from_socket(client)
    if tls is None:
        return plain
    with anyio.fail_after(handshake_s):
        return await TLSStream.wrap(plain, server_side=True, ssl_context=tls)


def _url(listener: Any, *, is_safe: bool) -> str:
    host, port = listener.getsockname()[:2]
    return f"{'https' if is_safe else 'http'}://{Address(host, port)}"
