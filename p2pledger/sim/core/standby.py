"""Simulate validators with a standby node: two copies that share one key and one double-sign guard (P25).

The copies are cut off from each other, crash, are restored from backups, and take over at arbitrary times, because
safety must not depend on clocks. Only the guard prevents equivocation, and the checker treats each such key as honest.

    p2pledger sim run --layer spares --seeds 1000
"""

import random
from collections.abc import Mapping
from typing import Any, NoReturn, Protocol

from p2pledger.chain.genesis import Parameters, VerifiedGenesis
from p2pledger.consensus import events as on
from p2pledger.consensus.journal import BlockRecord, VoteRecord
from p2pledger.consensus.messages import Message, slot
from p2pledger.engine.ports import LedgerWrite, PutJournal, TakeJournal
from p2pledger.node.signer.double_sign_guard import DoubleSignGuard
from p2pledger.node.signer.journal_updates import JournalUpdates
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import BlockHash, Bytes16
from p2pledger.sim.core.campaign import HEIGHTS, CoreResult, draw_faults, run_world
from p2pledger.sim.core.host import Host, HostSurroundings
from p2pledger.sim.core.world import Core, CoreFaults

ASK_MS = 100
"""The interval at which a standby copy checks whether it may take over."""


class StandbySurroundings(HostSurroundings, Protocol):
    """The simulated environment of a host that has a standby."""

    def stop_here(self) -> NoReturn:
        """Crash the host that is currently running. It restarts later."""


class StandbyHost(Host):
    """One of two copies of an honest validator."""

    def __init__(
        self,
        index: int,
        seat: int,
        founding: VerifiedGenesis,
        environment: StandbySurroundings,
        notary: DoubleSignGuard,
    ) -> None:
        super().__init__(index, seat, founding, environment)
        self.notary = notary
        self.backup: MemoryLedgerStore = self.store.copied()
        self._spared = environment
        self._lacks: set[BlockHash] = set()
        """The uncommitted blocks in the journal whose bodies only the other copy has."""
        self._news = JournalUpdates(Bytes16(bytes(16)), self.store)

    @property
    def life(self) -> Bytes16:
        return self._news.life

    @property
    def is_superseded(self) -> bool:
        return self.notary.speaker != self.life

    def speak(self, life: Bytes16) -> None:
        """Become the validator's active copy, starting from the double-sign guard's journal of all that it
        has signed.
        """
        self._news = JournalUpdates(life, self.store)
        journal = self.notary.set_active_run(life)
        if journal is not None:
            known = {record.header.hash for record in self.store.journal() if isinstance(record, BlockRecord)}
            taken = {record.header.hash for record in journal.records if isinstance(record, BlockRecord)}
            self._lacks |= taken - known
            self.store.apply([TakeJournal(journal.records)])
            votes = (record.message for record in journal.records if isinstance(record, VoteRecord))
            self._journalled.update((slot(message), message) for message in votes)
            self.settled = journal.settled
        self.start()
        if journal is not None and journal.certificate is not None:
            self.receive(self.id, journal.certificate)

    def kept(self, journalled: list[BlockHash]) -> set[BlockHash]:
        return {*journalled} - self._lacks

    def write(self, writes: list[LedgerWrite]) -> None:
        super().write(writes)
        records = (write.record for write in writes if isinstance(write, PutJournal))
        self._lacks.difference_update(record.header.hash for record in records if isinstance(record, BlockRecord))

    def say(self, message: Message) -> list[on.Event]:
        """Pass a message to the double-sign guard, and send it only if the guard allows it."""
        said = self._news.about(0, [message])
        try:
            self.notary.take(said.life, said.settled, said.certificate, said.records)
        except Rejected as refusal:
            if refusal.code != Code.E_STATE:
                raise
            self._spared.judge.reached["silenced by another copy"] += 1
            self._spared.stop_here()
        return super().say(message) if self.notary.holds(message) else []  # it may have left the view since


class StandbyWorld(Core):
    """A core simulation in which some or all honest validators have a standby.

    A block's body may exist only on an inactive copy, so a validator that fails over counts among the f faulty ones. If
    that makes more than f, only safety is checked, not progress.
    """

    def __init__(
        self, seed: int, n: int, faults: CoreFaults, liars: Mapping[int, str], parameters: Parameters, spared: set[int]
    ) -> None:
        self._spared = spared
        super().__init__(seed, n, faults, liars, parameters)
        self.must_recover = len(spared) + len(liars) <= (n - 1) // 3

    def make_hosts(self, liars: Mapping[int, str]) -> list[Host]:
        """Create a host for each validator, followed by the second copies."""
        ids = [member.id for member in self.founding.validators.members]
        notaries = {seat: DoubleSignGuard(self.founding.chain, ids[seat]) for seat in sorted(self._spared)}
        hosts = super().make_hosts(liars)
        return [
            StandbyHost(index, seat, self.founding, self, notaries[seat]) if seat in notaries else hosts[seat]
            for index, seat in enumerate([*range(self.n), *notaries])
        ]

    def _start(self, host: Host, a: Any, b: Any) -> None:
        if not isinstance(host, StandbyHost):
            super()._start(host, a, b)
            return
        if self._has_speaker(host) and (self._healed or self.random.random() < 0.97):
            self._at(ASK_MS, self._start, host, None)
            return
        if self._has_speaker(host):
            self.judge.reached["taken over from a copy that runs"] += 1
        elif host.notary.speaker not in (b"", host.life):
            self.judge.reached["taken over"] += 1
        host.speak(Bytes16((self._order << 16 | host.index + 1).to_bytes(16, "big")))
        host.turn(on.WorkChanged(self._has_work))

    def _has_speaker(self, host: StandbyHost) -> bool:
        copies = [copy for copy in self.hosts if isinstance(copy, StandbyHost) and copy.notary is host.notary]
        return any(map(self._speaks, copies))

    def tips(self) -> list[int]:
        """Return the committed height of each honest validator's active copy, or 0 if it has none."""
        speaking = {host.seat: int(host.store.tip()) for host in self.hosts if host.is_honest and self._speaks(host)}
        return [speaking.get(seat, 0) for seat in sorted({host.seat for host in self.hosts if host.is_honest})]

    @staticmethod
    def _speaks(host: Host) -> bool:
        return host.is_running and not host.is_superseded

    def _crash(self, host: Host) -> None:
        super()._crash(host)
        if not isinstance(host, StandbyHost) or self._healed:
            return
        if self.random.random() < 0.3:
            host.store = host.backup.copied()
            self.judge.reached["put back to a backup"] += 1
        elif self.random.random() < 0.3:
            host.backup = host.store.copied()


def draw(seed: int, n: int) -> StandbyWorld:
    """Create the simulated cluster, with its standby nodes and faults, for a seed."""
    chance = random.Random(f"draw spares {seed} {n}")
    faults: CoreFaults = draw_faults(chance)
    seats, f = chance.sample(range(n), n), (n - 1) // 3
    count = chance.randint(0, f)
    kinds = ["silent", "withholder", "equivocator", "undercutter"]
    liars = {seat: chance.choice(kinds) for seat in seats[:count]}
    spared = seats[count : f if count < f and chance.random() < 0.7 else n]
    parameters = Parameters(
        window=chance.choice([1, 2, 4, 8]),
        timeout_ms=300,
        timeout_cap_ms=2_400,
        term_heights=chance.choice([7, 20, 10_000]),
    )
    return StandbyWorld(seed, n, faults, liars, parameters, set(spared))


def run_seed(seed: int, n: int, heights: int = HEIGHTS) -> CoreResult:
    """Simulate one seed with standby nodes: inject its faults, end them, and check the invariants.

    Raises InvariantBroken, with the command that replays the failure.
    """
    return run_world("spares", lambda: draw(seed, n), seed, n, heights)
