"""Four whole nodes over virtual time and memory, and what goes wrong with them."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import trio
from prometheus_client import CollectorRegistry

from p2pledger.chain.genesis import Parameters
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node
from p2pledger.engine.diagnosis import Problem
from p2pledger.node.node import MemberNode
from p2pledger.sim.whole import determinism
from p2pledger.sim.whole.machine import Hazards, Machine
from p2pledger.sim.whole.memory_network import MemoryTransport
from p2pledger.sim.whole.nodes import CLIENT_PORT, Nodes
from p2pledger.sim.whole.nodes import Trouble as Weather

HOUR_MS = 3_600_000
NAMED_S = 10
HEALED_S = 30


class Ward:
    """Four nodes over virtual time and memory."""

    def __init__(self, folder: Path, seed: int = 1, checkpoint_interval: int = 100) -> None:
        parameters = Parameters(heartbeat_ms=2_000, checkpoint_interval=checkpoint_interval)
        self._nodes = Nodes(seed, 4, Weather(disk_losers=1), parameters, folder)
        self.machines = self._nodes.machines
        self.losers = [self.machines[number] for number in self._nodes.losers]
        """Whose disks may be lost."""

    def lives(self, story: Callable[[], Awaitable[None]]) -> None:
        """Tell a story, from the first start on."""

        async def told() -> None:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(self._nodes.network.deliver)
                for machine in self.machines:
                    nursery.start_soon(machine.keep_alive)
                await story()
                nursery.cancel_scope.cancel()

        determinism.run(1, told)

    async def is_well(self) -> None:
        """Nobody has anything to say."""
        await trio.sleep(NAMED_S)
        assert self.seen() == [set()] * 4

    def loses(self, *machines: Machine, for_s: float = 1e6) -> None:
        """These stop, for good if nothing else is said."""
        for machine in machines:
            machine.hazards = Hazards(down_s=(for_s, for_s))
            machine.kill("for long")

    @asynccontextmanager
    async def ledger(self, *numbers: int) -> AsyncIterator[LedgerClient]:
        """As the first member, from a desk of its own, with the client ports of these nodes."""
        nodes = [Node(self.machines[at].name, CLIENT_PORT, self.machines[at].home.node) for at in numbers]
        transport, account = MemoryTransport(self._nodes.network, "desk"), self._nodes.consortium.accounts[0]
        async with open_ledger(self._nodes.consortium.founding, nodes, account, transport=transport) as ledger:
            yield ledger

    def freezes(self, *machines: Machine) -> None:
        """Nothing comes out of these or goes in, and their connections stand."""
        others = [*(machine.name for machine in self.machines), "desk"]
        ways = [(machine.name, other) for machine in machines for other in others if other != machine.name]
        self._nodes.network.block([*ways, *((there, here) for here, there in ways)])

    def shuts_client_port(self, machine: Machine) -> None:
        """To the desk; other nodes reach the machine."""
        self._nodes.network.block([("desk", machine.name)])

    def seen(self) -> list[set[str]]:
        """The kinds of trouble that each node sees."""
        return [{trouble.kind for trouble in troubles(machine)} for machine in self.machines]

    def metrics(self, number: int) -> CollectorRegistry:
        return running(self.machines[number]).metrics.registry

    async def sets_clocks(self, *offsets_ms: int) -> list[set[str]]:
        """What is seen a little later."""
        for machine, offset_ms in zip(self.machines, offsets_ms, strict=True):
            machine.wall_offset_ms = offset_ms
        await trio.sleep(NAMED_S)
        return self.seen()


def running(machine: Machine) -> MemberNode:
    assert machine.node is not None
    return machine.node


def troubles(machine: Machine) -> list[Problem]:
    return [] if machine.node is None else machine.node.watch.troubles
