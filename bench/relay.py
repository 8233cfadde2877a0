"""A TCP relay that emulates a wide-area network between nodes, and can cut their links: `python -m bench.relay`.

The first line on stdin is a `RelayPlan` as JSON. The relay listens on one port for each route and prints the list of
these ports. Later lines are `RelayCommand`s. The process exits when stdin closes. `running_relay.py` is the other end.

The emulation runs in user space, and the nodes' TCP sees only loopback. `WanModel` decides when each chunk of data is
delivered, as it does for each message in the simulator. The relay's own CPU time is reported in the results.
"""

import json
import os
import random
import resource
from collections.abc import AsyncIterator
from contextlib import suppress
from functools import partial

import msgspec
import trio

from bench.procfs import owns_connection
from p2pledger.sim.wan import Wan, WanModel

_CHUNK = 64 * 1024
_CHUNKS_HELD_MAX = 4_096
"""The chunks buffered in one direction before reading pauses, far above the bandwidth-delay product of any test."""
_ENDS = (OSError, trio.BrokenResourceError, trio.ClosedResourceError)


class Route(msgspec.Struct, frozen=True):
    """The way in which one node dials another. Nodes are given by their indexes."""

    source: int | None
    """None if all nodes dial the same address, as in etcd. The relay then finds the dialler among the `pids`."""
    target: int
    target_port: int


class RelayPlan(msgspec.Struct, frozen=True):
    """The routes and the network to emulate."""

    routes: list[Route]
    wan: Wan
    seed: int
    reserved_ports: frozenset[int] = frozenset()
    """Ports that the nodes will bind later, and that the relay must therefore leave free."""


class RelayCommand(msgspec.Struct, frozen=True):
    """A change to a running relay."""

    cut: int | None = None
    """A node whose connections are dropped, and whose new ones are rejected."""
    heal: bool = False
    """Whether to restore all links."""
    pids: tuple[int, ...] = ()
    """The process id of each node."""


class Relay:
    """All links between the nodes of one cluster."""

    def __init__(self, wan: Wan, seed: int) -> None:
        self._wan = wan
        self._model = WanModel(wan, random.Random(seed))
        self._cut: set[int] = set()
        self._pids: tuple[int, ...] = ()
        self._connections: dict[trio.CancelScope, tuple[int, int]] = {}

    def apply(self, command: RelayCommand) -> None:
        """Carry out a command."""
        self._pids = command.pids or self._pids
        if command.heal:
            self._cut.clear()
        if command.cut is not None:
            self._cut.add(command.cut)
            for scope, nodes in self._connections.items():
                if command.cut in nodes:
                    scope.cancel()

    async def accept(self, route: Route, near: trio.SocketStream) -> None:
        """Connect an incoming connection to the route's target, and relay it until either side closes it."""
        source = self._dialler(near) if route.source is None else route.source
        if source is None or self._cut & {source, route.target}:
            return
        with trio.CancelScope() as scope, suppress(OSError):
            self._connections[scope] = source, route.target
            try:
                await trio.sleep(self._wan.link(source, route.target).one_way_ms / 1000)
                async with await trio.open_tcp_stream("127.0.0.1", route.target_port) as far:
                    await self.join(near, far, source, route.target)
            finally:
                del self._connections[scope]

    def _dialler(self, near: trio.SocketStream) -> int | None:
        with suppress(OSError):
            ports = near.socket.getpeername()[1], near.socket.getsockname()[1]
            return next((node for node, pid in enumerate(self._pids) if owns_connection(pid, *ports)), None)
        return None

    async def join(self, near: trio.abc.Stream, far: trio.abc.Stream, source: int, target: int) -> None:
        """Forward data in both directions between two nodes' streams, until one of them ends."""
        async with trio.open_nursery() as nursery:
            for reader, writer, nodes in ((near, far, (source, target)), (far, near, (target, source))):
                hold, held = trio.open_memory_channel[tuple[float, bytes]](_CHUNKS_HELD_MAX)
                nursery.start_soon(self._read, reader, hold, nodes)
                nursery.start_soon(_deliver, held, writer, nursery.cancel_scope)

    async def _read(
        self, stream: trio.abc.Stream, hold: trio.MemorySendChannel[tuple[float, bytes]], nodes: tuple[int, int]
    ) -> None:
        with hold, suppress(*_ENDS):
            while data := bytes(await stream.receive_some(_CHUNK)):
                due_ms = self._model.arrival_ms(1000 * trio.current_time(), *nodes, len(data))
                await hold.send((due_ms / 1000, data))


async def _deliver(
    held: trio.MemoryReceiveChannel[tuple[float, bytes]], stream: trio.abc.Stream, scope: trio.CancelScope
) -> None:
    async for due_s, data in held:
        if due_s > trio.current_time():
            await trio.sleep_until(due_s)
        with suppress(*_ENDS):
            await stream.send_all(data)
    scope.cancel()


async def _listen(reserved_ports: frozenset[int]) -> trio.SocketListener:
    while True:
        (listener,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
        if listener.socket.getsockname()[1] not in reserved_ports:
            return listener
        await listener.aclose()


async def _lines() -> AsyncIterator[bytes]:
    stdin, rest = trio.lowlevel.FdStream(os.dup(0)), b""
    while data := await stdin.receive_some(65_536):
        *lines, rest = (rest + bytes(data)).split(b"\n")
        for line in lines:
            yield line


async def _main() -> None:
    lines = _lines()
    plan = msgspec.json.decode(await anext(lines), type=RelayPlan)
    relay = Relay(plan.wan, plan.seed)
    listeners = [await _listen(plan.reserved_ports) for _ in plan.routes]
    async with trio.open_nursery() as nursery:
        for route, listener in zip(plan.routes, listeners, strict=True):
            nursery.start_soon(trio.serve_listeners, partial(relay.accept, route), [listener])
        print(json.dumps([listener.socket.getsockname()[1] for listener in listeners]), flush=True)
        async for line in lines:
            relay.apply(msgspec.json.decode(line, type=RelayCommand))
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    _, files_max = resource.getrlimit(resource.RLIMIT_NOFILE)
    resource.setrlimit(resource.RLIMIT_NOFILE, (files_max, files_max))  # 50 nodes need about 5,000 sockets.
    trio.run(_main)
