"""Run a gateway as several processes that share one port, and start and stop them together.

The process that was started is the first worker, and forks the others. Each is a whole gateway, and all use one
store; `affinity` decides which one answers. If any worker dies, the gateway stops, so that its service manager
restarts it.
"""

import os
import signal
import socket
from collections.abc import Awaitable, Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass, replace
from typing import NoReturn

import structlog
import trio

from p2pledger.gateway.api.forwarding import Forwarding
from p2pledger.gateway.wiring import GatewaySetup
from p2pledger.home.config import Address
from p2pledger.primitives.errors import ConfigError, Unavailable

_STOP, _STEP = b"s", b"."
_STEP_S = 60.0
"""How long the first worker waits for another to start, or to finish a step of stopping."""
_log = structlog.get_logger()


class Workers:
    """Coordinates this worker process with the others."""

    def __init__(self, number: int, shared: "_Shared", lifelines: Sequence[socket.socket]) -> None:
        self.number, self.count = number, len(shared.mailboxes)
        self.listeners = [trio.SocketListener(trio.socket.from_stdlib_socket(one)) for one in shared.ports]
        self.forwarding = Forwarding(shared.mailboxes[number][0], [outer for _, outer in shared.mailboxes])
        self.has_failed = self._is_finishing = False
        self._lifelines = [trio.socket.from_stdlib_socket(one) for one in lifelines]
        """The first worker has a connection to each of the others. When one closes, the other process has died."""
        self._steps = [trio.open_memory_channel[None](4) for _ in lifelines]

    def watch(self, nursery: trio.Nursery, stopping: trio.Event) -> None:
        """Set `stopping` when the first worker says so, or when another one dies."""
        for peer in range(len(self._lifelines)):
            nursery.start_soon(self._listen, peer, stopping)

    async def barrier(self) -> None:
        """Wait until every living worker has reached this point."""
        if self.number:
            await self._broadcast(_STEP)
            await self._wait_for_step(0)
            return
        for peer in range(len(self._lifelines)):
            await self._wait_for_step(peer)
        await self._broadcast(_STEP)

    async def stop_all(self) -> None:
        if not self.number:
            await self._broadcast(_STOP)

    async def run_one_at_a_time(self, work: Callable[[], Awaitable[None]]) -> None:
        """Run the workers' shutdown work one worker at a time, because they all sign with the same key."""
        self._is_finishing = True
        if self.number:
            await self._wait_for_step(0)
        await work()
        for peer, lifeline in enumerate(() if self.number else self._lifelines):
            with suppress(OSError):
                await lifeline.send(_STEP)
            await self._wait_for_step(peer)  # It answers by exiting.

    async def _listen(self, peer: int, stopping: trio.Event) -> None:
        with self._steps[peer][0] as steps, suppress(OSError):
            while message := await self._lifelines[peer].recv(1):
                if message == _STOP:
                    stopping.set()
                else:
                    steps.send_nowait(None)
        if self.number:  # Free the port and the locks at once, since the gateway may already be restarting.
            os._exit(1)
        self.has_failed |= not self._is_finishing
        stopping.set()

    async def _wait_for_step(self, peer: int) -> None:
        with trio.move_on_after(float("inf") if self.number else _STEP_S), suppress(trio.EndOfChannel):
            await self._steps[peer][1].receive()

    async def _broadcast(self, message: bytes) -> None:
        for lifeline in self._lifelines:
            with suppress(OSError):
                await lifeline.send(message)


Serve = Callable[[GatewaySetup, Workers | None], Awaitable[None]]


@dataclass(frozen=True, slots=True)
class _Shared:
    """The sockets that all workers inherit."""

    ports: Sequence[socket.socket]
    mailboxes: Sequence[tuple[socket.socket, socket.socket]]


def run_workers(setup: GatewaySetup, serve: Serve) -> None:
    """Run `serve` in every worker. Call it before any thread starts. Raise ConfigError, or Unavailable if one dies."""
    setups = [replace(setup, worker=number) for number in range(setup.config.workers)]
    if len(setups) == 1:
        trio.run(serve, setup, None)
        return
    shared = _Shared(_bind(setup.config.listen), [socket.socketpair() for _ in setups])
    children: dict[int, socket.socket] = {}
    try:
        for number, own in enumerate(setups[1:], start=1):
            ours, theirs = socket.socketpair()
            if not (pid := os.fork()):
                for other in ours, *children.values():
                    other.close()
                _run_child(serve, own, Workers(number, shared, [theirs]))
            theirs.close()
            children[pid] = ours
        workers = Workers(0, shared, [*children.values()])
        trio.run(serve, setup, workers)
    finally:
        for pid in children:
            os.kill(pid, signal.SIGKILL)  # After an orderly stop it has exited already.
            os.waitpid(pid, 0)
    if workers.has_failed:
        raise Unavailable("a worker process has died, so the gateway has stopped; check its log and start it again")


def _run_child(serve: Serve, setup: GatewaySetup, workers: Workers) -> NoReturn:
    try:
        for number in signal.SIGINT, signal.SIGTERM:  # These reach all processes, but the first worker leads the stop.
            signal.signal(number, lambda *_: None)
        structlog.contextvars.bind_contextvars(worker=setup.worker)
        trio.run(serve, setup, workers)
        os._exit(0)
    except BaseException as error:
        _log.error("gateway_worker_failed", exc_info=error)
    finally:
        os._exit(1)


def _bind(listen: str) -> list[socket.socket]:
    where = Address.parse(listen)
    try:
        found = socket.getaddrinfo(where.host, where.port, type=socket.SOCK_STREAM, flags=socket.AI_PASSIVE)
        return [socket.create_server(address, family=family) for family, _, _, _, address in dict.fromkeys(found)]
    except OSError as error:
        raise ConfigError(f"listen = {listen!r} cannot be used: {error.strerror}; choose another address") from error
