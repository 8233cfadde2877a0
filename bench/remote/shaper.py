"""Emulate a wide-area network on one host of several, and cut its validators' links.

A connection between two validators passes through the shapers of both their hosts. Each shaper delays only what its own
validator sends, so all links of a validator share one uplink, as in `bench.relay` and in the simulator. The dialler's
shaper first sends one byte, which tells the other shaper who is dialling. The hosts' real latency comes on top.
"""

import random
from collections.abc import Sequence
from contextlib import suppress
from functools import partial

import trio

from bench.remote.rpc import ENDS
from p2pledger.home.config import Address
from p2pledger.sim.wan import Wan, WanModel

_CHUNK = 64 * 1024
_CHUNKS_HELD_MAX = 4_096
"""The chunks buffered in one direction before reading pauses, far above the bandwidth-delay product of any test."""
_HELLO_S_MAX = 10.0


class Shaper:
    """The links of the validators on one host. Validators are given by their indexes in the consortium."""

    def __init__(self, wan: Wan, seed: int) -> None:
        self._wan = wan
        self._model = WanModel(wan, random.Random(seed))
        self._cut: set[int] = set()
        self._connections: dict[trio.CancelScope, int] = {}
        """The open connections, each with the validator on this host that it belongs to."""

    def cut(self, seat: int) -> None:
        """Drop the connections of a validator on this host, and reject its new ones."""
        self._cut.add(seat)
        for scope, own in self._connections.items():
            if own == seat:
                scope.cancel()

    def heal(self) -> None:
        """Accept connections for all validators again."""
        self._cut.clear()

    async def attach(
        self, nursery: trio.Nursery, seat: int, public: Address, own: Address, peers: Sequence[Address]
    ) -> dict[int, int]:
        """Forward `public` to a validator's `own` peer port. Return the loopback port at which it dials each peer."""
        listeners = await trio.open_tcp_listeners(public.port, host=public.host)
        nursery.start_soon(trio.serve_listeners, partial(self._accept, seat, own), listeners)
        ports = {}
        for other, address in enumerate(peers):
            if other != seat:
                listeners = await trio.open_tcp_listeners(0, host="127.0.0.1")
                nursery.start_soon(trio.serve_listeners, partial(self._dial, seat, other, address), listeners)
                ports[other] = listeners[0].socket.getsockname()[1]
        return ports

    async def _dial(self, seat: int, other: int, address: Address, local: trio.SocketStream) -> None:
        await trio.sleep(self._wan.link(seat, other).one_way_ms / 1000)
        with suppress(*ENDS):
            async with await trio.open_tcp_stream(*address) as remote:
                await remote.send_all(bytes([seat]))
                await self.join(local, remote, seat, other)

    async def _accept(self, seat: int, own: Address, remote: trio.SocketStream) -> None:
        with suppress(trio.TooSlowError, *ENDS):
            with trio.fail_after(_HELLO_S_MAX):
                hello = await remote.receive_some(1)
            if hello:
                async with await trio.open_tcp_stream(*own) as local:
                    await self.join(local, remote, seat, hello[0])

    async def join(self, local: trio.abc.Stream, remote: trio.abc.Stream, seat: int, other: int) -> None:
        """Forward data between the validator `seat` on this host and the shaper of `other`, until one side ends."""
        if seat in self._cut:
            return
        hold, held = trio.open_memory_channel[tuple[float, bytes]](_CHUNKS_HELD_MAX)

        async def read() -> None:
            with hold, suppress(*ENDS):
                while data := bytes(await local.receive_some(_CHUNK)):
                    due_ms = self._model.arrival_ms(1000 * trio.current_time(), seat, other, len(data))
                    await hold.send((due_ms / 1000, data))

        async def deliver() -> None:
            with suppress(*ENDS):
                async for due_s, data in held:
                    await trio.sleep_until(due_s)
                    await remote.send_all(data)
            nursery.cancel_scope.cancel()

        async with trio.open_nursery() as nursery:
            self._connections[nursery.cancel_scope] = seat
            try:
                nursery.start_soon(read)
                nursery.start_soon(deliver)
                with suppress(*ENDS):
                    while incoming := await remote.receive_some(_CHUNK):
                        await local.send_all(incoming)
            finally:
                del self._connections[nursery.cancel_scope]
            nursery.cancel_scope.cancel()
