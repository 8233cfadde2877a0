"""A simulated gateway process, which answers reads, and can be killed at any moment."""

from collections.abc import Callable
from functools import partial
from pathlib import Path
from typing import TYPE_CHECKING, cast

import trio

from p2pledger.primitives.errors import P2PLedgerError, StoreError, Unavailable
from p2pledger.service.database.errors import CommitUnknown, StoreUnreachable
from p2pledger.sim.checker.journal import Asked
from p2pledger.sim.clinic import hospital_of
from p2pledger.sim.gateway import parts
from p2pledger.sim.gateway.database import FaultyStore, Moment, SharedDatabase
from p2pledger.sim.gateway.staff import GatewayHospital
from p2pledger.sim.whole.nodes import Nodes
from p2pledger.state.view import StateView

if TYPE_CHECKING:
    from p2pledger.sim.world import World


class GatewayProcess:
    """One gateway of the first member, whose own node is node 0."""

    def __init__(self, folder: Path, nodes: Nodes, hospital: GatewayHospital, database: SharedDatabase | None) -> None:
        """With a `database`, the file in the gateway's own `folder` is its spool."""
        self.asked: list[Asked] = []
        self.kill_writing = 0.0
        """The probability of a kill just before, and just after, each commit."""
        self.has_visitors = True
        self._name, self._nodes, self._hospital = folder.name, nodes, hospital
        self._world = cast("World", nodes.world)
        self._chance, self._reached = nodes.chance, nodes.testimony.observer.reached
        folder.mkdir()
        self._stores = [FaultyStore(folder / "own.db", self._admit)]
        if database is not None:
            self._stores.insert(0, FaultyStore(database.file, partial(self._admit_to, database)))
        self.stored = [FaultyStore(store.location.file) for store in self._stores]
        """The same stores without faults, for the checker."""
        self._scope, self.is_dead = trio.CancelScope(), False

    def _admit(self, moment: Moment) -> None:
        if moment != "before a read" and self._chance.random() < self.kill_writing:
            self.kill(moment)
        if self.is_dead:
            raise StoreError("the program was killed")

    def _admit_to(self, database: SharedDatabase, moment: Moment) -> None:
        self._admit(moment)
        if database.is_down:
            raise StoreUnreachable("the database is down")
        if moment == "after a commit" and self._chance.random() < database.lost_replies:
            self._reached["gateway lost the reply to a commit"] += 1
            raise CommitUnknown("the reply was lost")

    def kill(self, why: str) -> None:
        """Kill the process immediately."""
        if self.is_dead:
            return
        self.is_dead = True
        self._nodes.testimony.note(trio.current_time(), f"{self._name} killed: {why}")
        self._reached[f"gateway killed {why}"] += 1
        self._nodes.network.unplug(self._name)
        self._scope.cancel()

    async def keep_alive(self) -> None:
        """Run the gateway, and start it again whenever it has been killed."""
        while True:
            self.is_dead = False
            try:
                with trio.CancelScope() as self._scope:
                    await self._run()
            except* P2PLedgerError, OSError:
                if not self.is_dead:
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
            directory = parts.Directory(custodian, ledger, organisation, self._hospital.staff)
            running = parts.JournalParts(self._stores, self.stored, directory)
            await running.start(nursery)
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
        if outcome is None or self.is_dead:
            self._reached["gateway gave no answer"] += 1
            return
        is_shown, is_journalled = outcome
        asked.shown_ms = self._world.wall_ms if is_shown else None
        asked.must_be_logged = is_journalled and self._hospital.is_loggable(read)
        what = f"{'showed' if is_shown else 'refused'} {'from its journal' if is_journalled else 'with the chain'}"
        self._nodes.testimony.note(trio.current_time(), f"{self._name} {what}: {asked.access_id.hex()}")
        self._reached[f"gateway {what}"] += 1
        self._reached["gateway journalled in its spool"] += is_journalled and running.is_spooling
