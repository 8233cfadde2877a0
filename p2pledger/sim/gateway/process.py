"""A simulated gateway process, which answers reads, and can be killed or lose power at any moment."""

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING, cast

import trio

from p2pledger.primitives.errors import P2PLedgerError, Unavailable
from p2pledger.sim.checker.journal import Asked
from p2pledger.sim.clinic import hospital_of
from p2pledger.sim.gateway import parts
from p2pledger.sim.gateway.staff import GatewayHospital
from p2pledger.sim.whole.disk import Disk
from p2pledger.sim.whole.nodes import Nodes
from p2pledger.state.view import StateView

if TYPE_CHECKING:
    from p2pledger.sim.world import World

_POWER_CUTS = 0.8


class GatewayProcess:
    """One gateway of the first member, whose own node is node 0."""

    def __init__(self, name: str, folder: Path, nodes: Nodes, hospital: GatewayHospital) -> None:
        self.folder = folder / name / "journal"
        self.asked: list[Asked] = []
        self.kill_writing = 0.0
        """The probability of a kill during a sync."""
        self.has_visitors = True
        self.parts: parts.JournalParts | None = None
        """The running parts, or None while the process is down."""
        self._name, self._nodes, self._hospital = name, nodes, hospital
        self._world = cast("World", nodes.world)
        self._chance, self._reached = nodes.chance, nodes.testimony.observer.reached
        self.folder.parent.mkdir()
        self._disk = Disk(self.folder.parent, self._before_write)
        self._scope = trio.CancelScope()

    def _before_write(self, when: str) -> None:
        if self._chance.random() < self.kill_writing:
            self.kill(when)

    def kill(self, why: str, *, cuts_power: bool = False) -> None:
        """Kill the process immediately, usually with a power cut."""
        if self._disk.is_frozen:
            return
        self._disk.is_frozen = True
        self._nodes.testimony.note(trio.current_time(), f"{self._name} killed: {why}")
        self._reached[f"gateway killed {why}"] += 1
        if cuts_power or self._chance.random() < _POWER_CUTS:
            self._reached["gateway lost unsynced writes"] += bool(self._disk.cut_power(self._chance))
        self._nodes.network.unplug(self._name)
        self.parts = None
        self._scope.cancel()

    async def keep_alive(self) -> None:
        """Run the gateway, and start it again whenever it has been killed."""
        with self._disk.mounted():
            while True:
                self._disk.power_on()
                try:
                    with trio.CancelScope() as self._scope:
                        await self._run()
                except* (P2PLedgerError, OSError):
                    if not self._disk.is_frozen:
                        raise
                await trio.sleep(self._chance.uniform(0.05, 0.5))

    async def _run(self) -> None:
        clients, organisation = self._nodes.clients, hospital_of(self._world)
        key = parts.persona_of(parts.OWN_SUBJECT, organisation).signing
        async with (
            clients.open(key, clients.nodes, self._name, parts.PATIENCE) as ledger,
            clients.open(self._world.consortium.accounts[0], clients.nodes[:1], self._name) as as_member,
            trio.open_nursery() as nursery,
        ):
            custodian = parts.Custodian(as_member, self._own_state)
            running = self.parts = parts.JournalParts(
                self.folder, ledger, custodian, organisation, self._hospital.staff
            )
            nursery.start_soon(running.send_always)
            await self._receive(lambda read: nursery.start_soon(self._answer, running, read))

    def _own_state(self) -> StateView:
        engine = self._nodes.machines[0].engine
        if engine is None:
            raise Unavailable("the organisation's node is down")
        return engine.executor.state

    async def _receive(self, answer: Callable[[parts.Read], None]) -> None:
        while True:
            await trio.sleep(self._chance.uniform(0.02, 0.4))
            if self.has_visitors and self._hospital.is_ready and self._nodes.machines[0].engine is not None:
                answer(self._hospital.draw_read(self._world, self._own_state()))

    async def _answer(self, running: parts.JournalParts, read: parts.Read) -> None:
        asked = Asked(read.operation.access_id, read.operation.pid, read.is_foreseen, self._world.wall_ms)
        self.asked.append(asked)
        if not read.is_foreseen and self._chance.random() < 0.5:
            outcome: tuple[bool, bool] | None = False, await running.deny(read)
        else:
            outcome = await running.decide(read)
        if outcome is None or self._disk.is_frozen:
            self._reached["gateway gave no answer"] += 1
            return
        is_shown, is_journalled = outcome
        asked.shown_ms = self._world.wall_ms if is_shown else None
        asked.must_be_logged = is_journalled and self._hospital.is_loggable(read)
        what = f"{'showed' if is_shown else 'refused'} {'from its journal' if is_journalled else 'with the chain'}"
        self._nodes.testimony.note(trio.current_time(), f"{self._name} {what}: {asked.access_id.hex()}")
        self._reached[f"gateway {what}"] += 1
