"""A simulated machine: a real node with real LMDB stores, which can be killed or suffer disk faults.

When the node is killed or its disk fails, the machine waits and restarts it from the disk. A kill takes effect
instantly: while the cancelled tasks unwind, nothing more is sent or written. Closing LMDB writes nothing, so the disk
holds exactly what SIGKILL would have left.
"""

import shutil
from collections.abc import Callable, Iterable, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, replace
from random import Random

import trio

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.consensus.journal import CommittedRecord, JournalRecord
from p2pledger.engine.events import BlockExecuted, EngineEvent, FromPeer, Now
from p2pledger.engine.ports import LedgerStore, LedgerWrite, StateFlush, StateSnapshot, StateStore
from p2pledger.network.link import RECEIVE_BYTES
from p2pledger.node.client_port.submissions import SUBMISSIONS_MAX
from p2pledger.node.driver import INBOX_HIGH, Driver
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.home.home import Home
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.node import MemberNode
from p2pledger.node.verifier import BATCHES_PER_NODE, VOTES_PER_NODE
from p2pledger.primitives import limits
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.primitives.ids import BatchId, Height
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.whole.memory_network import TICK_S, MemoryNetwork, MemoryTransport
from p2pledger.sim.whole.trace import RunRecorder, kind_of
from p2pledger.state.view import Writes
from p2pledger.storage.ledger import LmdbLedgerStore


@dataclass(frozen=True, slots=True)
class Hazards:
    """The faults that can hit a machine until the world heals. Probabilities are per durable write."""

    aim: str = ""
    """A kind of vote journal record. During a write that contains such a record, and during the sends that follow, the
    node is killed with probability `kill_aimed`.
    """
    kill_aimed: float = 0.0
    disk_fails: float = 0.0
    disk_s: float = 0.004
    """The maximum duration of a durable write."""
    loses_disk: bool = False
    """Whether a kill may also empty the disk. Such a machine counts among the f faulty ones."""
    down_s: tuple[float, float] = (0.05, 2.0)


CALM = Hazards()
SMALLEST_FRAME = 6
"""The size of the smallest frame in bytes, which bounds how many messages one read can add to the inbox."""


RUNNING: ContextVar[int | None] = ContextVar("running", default=None)
"""The node that the current task belongs to, used to attribute log events."""


def name_of(index: int) -> str:
    """Return the host name of a node's machine."""
    return f"node-{index}"


class Machine:
    """A simulated computer that runs one node."""

    def __init__(self, home: Home, index: int, network: MemoryNetwork, testimony: RunRecorder, chance: Random) -> None:
        self.home = home
        self.index = index
        self.name = name_of(index)
        self.hazards = CALM
        self.wall_offset_ms = 0
        self.node: MemberNode | None = None
        """The node, or None while it is down."""
        self.is_dead = False
        """Whether the node has been killed. Its tasks may still be unwinding."""
        self._network = network
        self._testimony = testimony
        self._chance = chance
        self._scope = trio.CancelScope()
        self._aimed_at = False
        self._has_failed = False
        self._seats = {card.node: seat for seat, card in enumerate(home.founding.genesis.cards)}
        transport = MemoryTransport(network, self.name, home.node)
        self._surroundings = NodeEnvironment(self._now, self._disk, transport, transport)

    # What a node sees of its machine

    def _now(self) -> Now:
        elapsed_ms = int(trio.current_time() * 1000)
        return Now(elapsed_ms, WALL_START_MS + elapsed_ms + self.wall_offset_ms)

    async def _disk(self, write: Callable[[], None]) -> None:
        await self._seek()
        write()
        await self._seek()

    async def _seek(self) -> None:
        ticks = int(self._chance.random() * self.hazards.disk_s / 2 / TICK_S)
        if ticks:
            await trio.sleep(ticks * TICK_S)
        else:
            await trio.lowlevel.checkpoint()

    def apply(self, store: LedgerStore, writes: Sequence[LedgerWrite]) -> None:
        """Write to the node's ledger store. The write may fail, and the node may be killed before or after it."""
        if self.is_dead or self._has_failed:
            raise StoreError(f"{self.name} takes no more writes")
        hazards, roll = self.hazards, self._chance.random
        self._aimed_at = any(kind_of(write) == hazards.aim for write in writes)
        if self._aimed_at and roll() < hazards.kill_aimed:
            self.kill("before a write")
            raise StoreError(f"{self.name} was killed")
        fails = roll() < hazards.disk_fails
        if fails and roll() < 0.5:
            self._fail("no space left")
        store.apply(writes)
        self._testimony.wrote(trio.current_time(), self.index, writes)
        if fails:
            self._fail("written, but reported as failed")
        if self._aimed_at and roll() < hazards.kill_aimed:
            self.kill("after a write")

    def _fail(self, how: str) -> None:
        """Fail a write. The node must then stop itself, and whatever it still sends is checked as usual."""
        self._has_failed = True
        self._testimony.observer.reached[f"failed write, {how}"] += 1
        raise StoreError(f"a write of {self.name} failed: {how}")

    def about_to_say(self) -> None:
        """Randomly kill the node between two sends, if they follow the kind of write in `Hazards.aim`.

        Called after each message to a peer.
        """
        if self._aimed_at and self._chance.random() < self.hazards.kill_aimed:
            self.kill("between sends")

    # Kills and restarts

    def kill(self, why: str) -> None:
        """Kill the node immediately, so that none of its tasks continues."""
        if self.node is None or self.is_dead:
            return
        self.is_dead = True
        self._testimony.note(trio.current_time(), f"{self.name} killed: {why}")
        self._testimony.observer.reached[f"kill {why}"] += 1
        if self.node.engine.replica.recovery.is_waiting:
            self._testimony.observer.reached["kill during recovery"] += 1
        self._testimony.observer.crashed(self.index)
        self._network.unplug(self.name)
        self._scope.cancel()

    async def keep_alive(self) -> None:
        """Run the node, and restart it whenever it is killed. Raises InvariantBroken if it exits on its own."""
        RUNNING.set(self.index)
        while True:
            await self._run_node()
            self._testimony.observer.reached["restart"] += 1
            await trio.sleep(self._chance.uniform(*self.hazards.down_s))

    async def _run_node(self) -> None:
        has_lost = self.hazards.loses_disk and self._chance.random() < 0.5 and self.home.data.exists()
        if has_lost:
            self._lose_disk()
        with opened_stores(self.home, accept_resign_risk=has_lost) as stores:
            self._testimony.started(self.index, stores.ledger, stores.state.height())
            self.is_dead = self._aimed_at = self._has_failed = False
            ledger, state = _WatchedLedger(stores.ledger, self), _WatchedState(stores.state, self)
            watched = replace(stores, ledger=ledger, state=state)
            node = MemberNode(self.home, watched, self._surroundings)
            self._listen_in(node.driver)
            self.node = node
            self._testimony.note(trio.current_time(), f"{self.name} starts at {stores.ledger.tip()}")
            try:
                with trio.CancelScope() as self._scope:
                    await node.take_part()
            except* StoreError:
                if not (self.is_dead or self._has_failed):
                    raise
            finally:
                self.node = None
                self._testimony.observer.crashed(self.index)
                self._network.unplug(self.name)
                node.engine.executor.close()
                if isinstance(stores.ledger, LmdbLedgerStore):
                    stores.ledger.abandon()
        if not (self.is_dead or self._has_failed):
            raise InvariantBroken(f"I12: {self.name} exited although it was not killed")

    def _listen_in(self, driver: Driver) -> None:
        """Hook into the driver, to see the messages for its engine and the executed blocks for its client port."""
        post, on_executed = driver.post, driver.on_executed

        def posted(event: EngineEvent) -> None:
            if isinstance(event, FromPeer):
                self._delivered(event)
            post(event)

        def executed(block: BlockExecuted) -> None:
            self._testimony.executed(self.index, block)
            on_executed(block)

        driver.post, driver.on_executed = posted, executed  # type: ignore[method-assign]

    def _delivered(self, event: FromPeer) -> None:
        now_ms = int(trio.current_time() * 1000)
        self._testimony.observer.delivered(now_ms, self._seats[event.node], self.index, event.body)

    def flushed(self, flush: StateFlush) -> None:
        """Report to the checker that a checkpoint's state changes are durable."""
        if not self.is_dead:
            self._testimony.flushed(self.index, flush)

    def _lose_disk(self) -> None:
        """Delete all but the keys and sign floor, and check that the node refuses to start without the operator's
        consent.
        """
        shutil.rmtree(self.home.data)
        self._testimony.observer.reached["disk lost"] += 1
        try:
            with opened_stores(self.home):
                raise InvariantBroken(
                    f"P19: {self.name} opened an empty journal after losing its disk, and could double-sign"
                )
        except ConfigError:
            shutil.rmtree(self.home.data)

    # Checking

    def look(self) -> None:
        """Check that the node's queues and memory are within their bounds (invariant 8)."""
        if self.node is None or self.is_dead:
            return
        node, n = self.node, len(self.home.founding.genesis.cards)
        verifier = node.driver.verifier
        bounds = {
            "events for the driver": (node.driver.events_waiting, INBOX_HIGH + RECEIVE_BYTES // SMALLEST_FRAME),
            "votes to check": (verifier.votes_waiting, n * VOTES_PER_NODE),
            "batches to check": (verifier.batches_waiting, n * BATCHES_PER_NODE),
            "submissions to check": (verifier.submissions_waiting, SUBMISSIONS_MAX),
            "transactions": (len(node.engine.admission.mempool), limits.MEMPOOL_TRANSACTIONS_MAX),
            "unsent bytes": (node.links.unsent_bytes, (n - 1) * self.home.config.p2p.queue_bytes_max),
        }
        for what, (found, most) in bounds.items():
            if found > most:
                raise InvariantBroken(f"8: {self.name} holds {found} {what}; the limit is {most}")
        replica = node.engine.replica
        self._testimony.observer.remembers(self.index, len(replica.ballots) + len(replica.view_changes))


class _WatchedState:
    """A wrapper of the LMDB state store that reports flushes to the machine."""

    def __init__(self, store: StateStore, machine: Machine) -> None:
        self._store = store
        self._machine = machine

    def height(self) -> Height:
        return self._store.height()

    def flush(self, flush: StateFlush) -> None:
        self._store.flush(flush)
        self._machine.flushed(flush)

    def write_lines(self, rows: Writes) -> None:
        self._store.write_lines(rows)

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        self._store.install(pieces, gone)

    def drop_receipts(self, upto: Height, keys: Sequence[tuple[int, int]]) -> None:
        self._store.drop_receipts(upto, keys)

    def receipt_bytes(self) -> int:
        return self._store.receipt_bytes()

    def snapshot(self) -> StateSnapshot:
        return self._store.snapshot()


class _WatchedLedger:
    """A wrapper of the LMDB ledger store that routes writes through the machine."""

    def __init__(self, store: LedgerStore, machine: Machine) -> None:
        self._store = store
        self._host = machine

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        self._host.apply(self._store, writes)

    def tip(self) -> Height:
        return self._store.tip()

    def block(self, height: Height) -> CommittedRecord | None:
        return self._store.block(height)

    def certified_from(self, height: Height) -> CommittedRecord | None:
        return self._store.certified_from(height)

    def body(self, batch: BatchId) -> bytes | None:
        return self._store.body(batch)

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        return self._store.pruned(batch)

    def gone(self) -> Height:
        return self._store.gone()

    def thinned(self) -> Height:
        return self._store.thinned()

    def batch_bytes(self) -> int:
        return self._store.batch_bytes()

    def journal(self) -> list[JournalRecord]:
        return self._store.journal()

    def charters(self) -> Sequence[NextEpochConfig]:
        return self._store.charters()

    def reserved_serial(self) -> int:
        return self._store.reserved_serial()
