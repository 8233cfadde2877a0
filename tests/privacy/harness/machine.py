"""A machine on which a seed decides everything: time, task order, random bytes, threads, signals and the network.

The product runs unchanged. Its sockets are socket pairs that never leave the process, so every case can use the same
addresses, and bytes have arrived by the time that the clock moves on. What it hands to a thread is done on the spot.
"""

import errno
import os
import random
import signal
import socket
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import ExitStack, contextmanager, suppress
from contextvars import ContextVar
from datetime import datetime
from typing import Any, TypeVar
from unittest.mock import patch

import outcome
import trio

from p2pledger.sim.whole import determinism
from tests.privacy.oracle.records import TODAY

T = TypeVar("T")
HOST = "127.0.0.1"
START_S = datetime.fromisoformat(f"{TODAY}T08:00:00Z").timestamp()
PROCESS = ContextVar("process", default="")
"""The name of the process to which the current task belongs, if its network can fail by itself."""


def now_s() -> float:
    """Return the wall clock's time."""
    return START_S + trio.current_time()


class Machine(trio.abc.SocketFactory):
    """The network, and the signals of the processes."""

    def __init__(self) -> None:
        self.listeners: dict[int, trio.MemorySendChannel[_Socket]] = {}
        self.unreachable: set[int | tuple[str, int]] = set()
        """Ports, and those that only one process cannot reach."""
        self.do_parts_hang, self._reconnected = False, trio.Event()
        self.sockets: list[_Socket] = []
        self.sigterms: list[trio.Event] = []
        """One for each process that has waited for signals, in the order of their starts."""

    def socket(self, *_: object) -> "_Socket":
        self.sockets.append(_Socket(self))
        return self.sockets[-1]

    def cut_off(self, port: int, process: str | None = None) -> None:
        """End the connections to a port, or one process's, and refuse new ones. If parts hang, hold them up instead."""
        self.unreachable.add(port if process is None else (process, port))
        if not self.do_parts_hang:
            self.disconnect(port, process)

    def reconnect(self) -> None:
        """Make every port reachable."""
        self.unreachable.clear()
        self._reconnected.set()
        self._reconnected = trio.Event()

    def pair(self, ways: set[int | tuple[str, int]]) -> tuple[Any, Any]:
        """Return the ends of a connection. If parts hang, nothing passes while one of these ways is unreachable."""
        if not self.do_parts_hang:
            return trio.socket.socketpair()
        (client, near), (far, server) = trio.socket.socketpair(), trio.socket.socketpair()
        trio.lowlevel.spawn_system_task(self._relay, near, far, ways)
        return client, server

    async def _relay(self, near: Any, far: Any, ways: set[int | tuple[str, int]]) -> None:
        async def forward(source: Any, target: Any) -> None:
            with suppress(OSError):
                while data := await source.recv(1 << 16):
                    while self.unreachable & ways:
                        await self._reconnected.wait()
                    while data:
                        data = data[await target.send(data) :]
            with suppress(OSError):
                target.shutdown(socket.SHUT_WR)

        with near, far:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(forward, near, far)
                nursery.start_soon(forward, far, near)

    def disconnect(self, port: int, process: str | None = None) -> None:
        for one in self.sockets:
            if one.port == port and one.end is not None and process in (None, one.process):
                with suppress(OSError):
                    one.end.shutdown(socket.SHUT_RDWR)

    @contextmanager
    def _signal_receiver(self, *_: int) -> Iterator[AsyncIterator[int]]:
        self.sigterms.append(trio.Event())
        yield _Signals(self.sigterms[-1])


def run(seed: int, main: Callable[[Machine], Awaitable[T]]) -> T:
    """Run `main` on a new machine."""
    machine = Machine()

    async def with_network() -> T:
        trio.socket.set_custom_socket_factory(machine)
        try:
            return await main(machine)
        finally:
            for one in machine.sockets:
                one.close()

    with ExitStack() as stack:
        stack.enter_context(seeded_bytes(seed))
        stack.enter_context(patch.object(trio.to_thread, "run_sync", _run_here))
        stack.enter_context(patch.object(trio.lowlevel, "start_thread_soon", _start_here))
        stack.enter_context(patch.object(trio, "open_signal_receiver", machine._signal_receiver))
        stack.enter_context(patch.dict(os.environ, NOTIFY_SOCKET="", WATCHDOG_USEC=""))  # Leave systemd alone.
        return determinism.run(seed, with_network)


@contextmanager
def seeded_bytes(seed: int) -> Iterator[None]:
    """Make the operating system's random bytes follow a seed."""
    draw = random.Random(seed).randbytes
    with patch.object(os, "urandom", draw), patch.object(random, "_urandom", draw):
        yield


async def _run_here(function: Callable[..., T], *arguments: object, **_: object) -> T:
    await trio.lowlevel.checkpoint()
    return function(*arguments)


def _start_here(function: Callable[[], object], deliver: Callable[[Any], object], name: str | None = None) -> None:
    deliver(outcome.capture(function))


class _Signals:
    def __init__(self, sigterm: trio.Event) -> None:
        self._sigterm = sigterm

    def __aiter__(self) -> "_Signals":
        return self

    async def __anext__(self) -> int:
        await self._sigterm.wait()
        return signal.SIGTERM


class _Socket(trio.socket.SocketType):
    """Looks like a TCP socket, and is a listener or one end of a socket pair."""

    family, type, proto = socket.AF_INET, socket.SOCK_STREAM, 0

    def __init__(self, machine: Machine) -> None:
        self._machine, self.port, self.process = machine, 0, PROCESS.get()
        self.end: Any = None
        self._arrivals: trio.MemoryReceiveChannel[_Socket] | None = None

    async def bind(self, address: Any) -> None:
        if address[1] in self._machine.listeners:
            raise OSError(errno.EADDRINUSE, "address in use")
        self.port = address[1]

    def listen(self, backlog: int = 0) -> None:
        self._machine.listeners[self.port], self._arrivals = trio.open_memory_channel(1_000)

    async def accept(self) -> tuple["_Socket", Any]:
        return await self._arrivals.receive(), self.getpeername()

    async def connect(self, address: Any) -> None:
        await trio.lowlevel.checkpoint()
        machine, port = self._machine, address[1]
        ways = {port, (self.process, port)}
        if port not in machine.listeners or (machine.unreachable & ways and not machine.do_parts_hang):
            raise OSError(errno.ECONNREFUSED, "connection refused")
        accepted = machine.socket()
        self.end, accepted.end = machine.pair(ways)
        accepted.port = port
        machine.listeners[port].send_nowait(accepted)

    def close(self) -> None:
        if self.end is not None:
            self.end.close()
        if self._arrivals is not None:
            del self._machine.listeners[self.port]
            self._arrivals = None

    def getsockname(self) -> tuple[str, int]:
        return HOST, self.port

    def getpeername(self) -> tuple[str, int]:
        return HOST, 1

    def getsockopt(self, *_: object) -> int:
        return 1

    def setsockopt(self, *_: object) -> None:
        pass

    def fileno(self) -> int:
        return self.end.fileno()

    def is_readable(self) -> bool:
        return self.end.is_readable()

    def shutdown(self, how: int) -> None:
        self.end.shutdown(how)

    @property
    def did_shutdown_SHUT_WR(self) -> bool:
        return self.end.did_shutdown_SHUT_WR

    async def send(self, data: Any) -> int:
        return await self.end.send(data)

    async def recv(self, size: int) -> bytes:
        return await self.end.recv(size)

    async def wait_writable(self) -> None:
        await self.end.wait_writable()
