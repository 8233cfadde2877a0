"""Serve HTTP with anycorn, over connections that an idle client cannot hold open for long.

anycorn's own listener would exit when it runs out of file descriptors, and would keep an unread response in memory for
ever.
"""

from collections.abc import Sequence
from functools import partial
from pathlib import Path
from typing import Any

import structlog
import trio
from anycorn.worker_context import WorkerContext

from p2pledger.home.config import Address
from p2pledger.network.streams import FastTlsStream, TcpStream
from p2pledger.service.certificates import RenewableTls
from p2pledger.service.http.connection import HttpConnection

_log = structlog.get_logger()
CONNECTIONS_MAX = 1_000
"""The most connections that are served at once. Others wait for a free slot; at most half can idle for long."""


async def serve_at(
    app: Any, config: Any, until: trio.Event | None = None, task_status: Any = trio.TASK_STATUS_IGNORED
) -> None:
    """Serve an application at the address in anycorn's `config`, as `serve_on` does."""
    await serve_on(await listen(config), app, config, until, task_status)


async def listen(config: Any) -> list[trio.SocketListener]:
    """Open the address in anycorn's `config`. Raise OSError."""
    (bind,) = config.bind
    where = Address.parse(bind)
    return await trio.open_tcp_listeners(where.port, host=where.host, backlog=config.backlog)


async def serve_on(
    listeners: Sequence[trio.SocketListener],
    app: Any,
    config: Any,
    until: trio.Event | None = None,
    task_status: Any = trio.TASK_STATUS_IGNORED,
) -> None:
    """Serve an application until cancelled. The task's value is the list of its URLs.

    After `until` it takes no more connections, and ends when all requests are answered, or `graceful_timeout` is over.
    """
    context, slots, served = WorkerContext(None), trio.Semaphore(CONNECTIONS_MAX), set[HttpConnection]()
    tls = RenewableTls(config.create_ssl_context, [Path(file) for file in (config.certfile, config.keyfile) if file])

    async def one(tcp: trio.SocketStream) -> None:
        try:
            async with slots, trio.open_nursery() as requests:
                stream = await _open_stream(tcp, tls.current(), config.ssl_handshake_timeout)
                connection = HttpConnection(
                    stream, config, context, requests, lambda: len(served) > CONNECTIONS_MAX // 2
                )
                served.add(connection)
                try:
                    await connection.serve(app, tcp.socket.getpeername()[:2], tcp.socket.getsockname()[:2])
                finally:
                    served.remove(connection)
        except Exception as error:  # One client's failure must not end the other connections.
            _log.debug("connection_failed", reason=type(error).__name__)

    async with trio.open_nursery() as connections:
        async with trio.open_nursery() as listening:
            serve = partial(trio.serve_listeners, one, list(listeners), handler_nursery=connections)
            await listening.start(serve)
            task_status.started([_url(listener.socket, is_tls=config.ssl_enabled) for listener in listeners])
            await (trio.Event() if until is None else until).wait()
            listening.cancel_scope.cancel()
        await context.terminated.set()
        for connection in served:
            connection.close_if_idle()
        connections.cancel_scope.deadline = trio.current_time() + config.graceful_timeout


async def _open_stream(tcp: trio.SocketStream, tls: Any, handshake_s: float) -> trio.abc.Stream:
    """Return the connection's stream, after the TLS handshake if there is one."""
    if tls is None:
        return TcpStream(tcp)
    secured = FastTlsStream(TcpStream(tcp), tls, server_side=True)
    with trio.fail_after(handshake_s):
        await secured.do_handshake()
    return secured


def _url(listener: Any, *, is_tls: bool) -> str:
    host, port = listener.getsockname()[:2]
    return f"{'https' if is_tls else 'http'}://{Address(host, port)}"
