"""A simulated machine: a real node with real LMDB stores, which can be killed, lose power or suffer disk faults.

When the node has ended, the machine waits and restarts it from the disk. A kill takes effect instantly: while the
cancelled tasks unwind, nothing more is sent or synced. `disk.py` decides what a power cut leaves.
"""

import shutil
from collections.abc import Callable, Mapping, Sequence
from contextvars import ContextVar
from dataclasses import dataclass, replace
from functools import partial
from typing import Any, cast

import trio

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import BlockExecuted, EngineEvent, FromPeer, Now
from p2pledger.engine.ports import LedgerStore, LedgerWrite, LetGo, PutBody, StagingStore, StateFlush, StateStore, Thin
from p2pledger.engine.statesync.install import TARGET
from p2pledger.home.home import Home
from p2pledger.network.link import RECEIVE_BYTES
from p2pledger.node.client_port.submissions import SUBMISSIONS_MAX
from p2pledger.node.driver import INBOX_HIGH, Driver
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.home.stores import Stores, opened_stores
from p2pledger.node.node import MemberNode
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.write_ahead_log import LOG_NAME
from p2pledger.node.verifier import BATCHES_PER_NODE, VOTES_PER_NODE
from p2pledger.primitives import limits
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import ConfigError, P2PLedgerError, StateTaken, StoreError, UnusableStore
from p2pledger.sim import store_reports
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.whole import damage
from p2pledger.sim.whole.audit import Auditor
from p2pledger.sim.whole.disk import Disk
from p2pledger.sim.whole.memory_network import TICK_S, MemoryNetwork, MemoryTransport
from p2pledger.sim.whole.trace import RunRecorder, kind_of
from p2pledger.sim.whole.trouble import CALM, Hazards
from p2pledger.state.view import Writes

__all__ = ["RUNNING", "Hazards", "Machine", "WallClock", "first_of", "name_of"]

SMALLEST_FRAME = 6
"""The size of the smallest frame in bytes, which bounds how many messages one read can add to the inbox."""


RUNNING: ContextVar[int | None] = ContextVar("running", default=None)
"""The node that the current task belongs to, used to attribute log events."""


def name_of(index: int) -> str:
    """Return the host name of a node's machine."""
    return f"node-{index}"


@dataclass(slots=True)
class WallClock:
    """The accurate time of day, which all machines and clients of a run share."""

    ahead_ms: int = 0
    """The time that has passed without any events."""

    def now_ms(self) -> int:
        return WALL_START_MS + int(trio.current_time() * 1000) + self.ahead_ms


class Machine:
    """A simulated computer that runs one node."""

    def __init__(
        self, home: Home, index: int, network: MemoryNetwork, testimony: RunRecorder, clock: WallClock
    ) -> None:
        self.home = home
        self.index = index
        self.name = name_of(index)
        self.hazards = CALM
        self.wall_offset_ms = 0
        self.node: MemberNode | None = None
        """The node, or None while it is down."""
        self.is_held = False
        """Whether the machine stays off once its node has ended."""
        self.tamper: Callable[[int, bytes], bytes] = lambda _, body: body
        """Given a peer's number and its message, returns what arrives here."""
        self.auditor = Auditor(testimony.observer, index, home.archives, home.config.retention.days * DAY_MS or None)
        self.on_executed: Callable[[Machine], None] = lambda _: None
        self.on_down: Callable[[Machine], None] = lambda _: None
        self._network = network
        self._testimony = testimony
        self._reached = testimony.observer.reached
        self._chance = network.chance
        self._clock = clock
        self._drive = Disk(home.layout.root, self._before_write)
        self._scope = trio.CancelScope()
        self._is_on = self._is_stopping = self._aimed_at = self._has_failed = False
        self._has_new_disk = self._may_have_lost_lines = False
        self._last_entry: Sequence[int] = ()
        """The sectors of the write-ahead log in which a bit is to flip before the next start."""
        self._seats = {card.node: seat for seat, card in enumerate(home.founding.genesis.cards)}
        transport = MemoryTransport(network, self.name, home.node)
        self._surroundings = NodeEnvironment(self._now, self._disk, transport, transport)

    @property
    def is_dead(self) -> bool:
        """Whether the node has been killed. Its tasks may still be unwinding."""
        return self._drive.is_frozen

    @property
    def engine(self) -> Engine | None:
        """The node's engine, or None while it is down."""
        return None if self.node is None or self.is_dead else self.node.engine

    # What a node sees of its machine

    def _now(self) -> Now:
        return Now(int(trio.current_time() * 1000), self._clock.now_ms() + self.wall_offset_ms)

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

    def _before_write(self, when: str) -> None:
        if self.hazards.kill_writing and self._chance.random() < self.hazards.kill_writing:
            self.kill(when)

    def apply(self, stores: Stores, writes: Sequence[LedgerWrite]) -> None:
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
        for write in writes:
            if isinstance(write, PutBody):  # It may survive a kill during its sync.
                self._testimony.observer.stored(self.index, write.data)
        stores.ledger.apply(writes)
        self._testimony.wrote(trio.current_time(), self.index, writes)
        if any(isinstance(write, LetGo | Thin) for write in writes):
            self._reached.update("blocks thinned" for write in writes if isinstance(write, Thin))
            self.auditor.dropped(stores.ledger, stores.state)
        if fails:
            self._fail("written, but reported as failed")
        if self._aimed_at and roll() < hazards.kill_aimed:
            self.kill("after a write")

    def _fail(self, how: str) -> None:
        """Fail a write. The node must then stop itself, and whatever it still sends is checked as usual."""
        self._has_failed = True
        self._reached[f"failed write, {how}"] += 1
        raise StoreError(f"a write of {self.name} failed: {how}")

    def flush(self, store: StateStore, flush: StateFlush) -> None:
        """Write a checkpoint to the node's state store, and let the checker see the result."""
        self._testimony.flushing(self.index, flush)
        store.flush(flush)
        store_reports.report_flush(self._testimony.observer, self.index, flush)
        store_reports.report_lines(self._testimony.observer, self.index, store)

    def write_lines(self, store: StateStore, rows: Writes) -> None:
        """Write to the node's line store, and let the checker see the result."""
        store.write_lines(rows)
        self._reached["lines written"] += 1
        store_reports.report_lines(self._testimony.observer, self.index, store)

    def stage(self, store: StagingStore, rows: Mapping[bytes, bytes | None]) -> None:
        """Write to the node's staging store. The node may be killed afterwards."""
        store.put(rows)
        if self.hazards.kill_staging and self._chance.random() < self.hazards.kill_staging:
            self.kill("during state sync")

    def about_to_say(self) -> None:
        """Randomly kill the node between two sends, if they follow the kind of write in `Hazards.aim`.

        Called after each message to a peer.
        """
        if self._aimed_at and self._chance.random() < self.hazards.kill_aimed:
            self.kill("between sends")

    # Kills and restarts

    def kill(self, why: str, *, cuts_power: bool = False) -> None:
        """Kill the node immediately, so that none of its tasks continues. It may be starting or stopping."""
        if not self._is_on or self.is_dead:
            return
        self._drive.is_frozen = True
        self._testimony.note(trio.current_time(), f"{self.name} killed: {why}")
        self._reached[f"kill {why}"] += 1
        if self.node is None or self.node.engine.replica.recovery.is_waiting:
            self._reached["kill during recovery" if self.node else "kill while starting or stopping"] += 1
        if self._chance.random() < self.hazards.damages_log:
            self._last_entry = self._drive.last_written(self.home.ledger / LOG_NAME)
        if cuts_power or self._chance.random() < self.hazards.power_cuts:
            self._reached["kill with power cut"] += 1
            self._reached["disk lost unsynced writes"] += bool(self._drive.cut_power(self._chance))
        self._unplug()

    def stop(self) -> None:
        """Shut the node down cleanly, as SIGTERM does."""
        if self.engine is not None and not self._has_failed:
            self._is_stopping = True
            self._testimony.note(trio.current_time(), f"{self.name} stops")
            self._reached["restart after a clean stop"] += 1
            self._scope.cancel()

    def _unplug(self) -> None:
        self._testimony.observer.crashed(self.index)
        self._network.unplug(self.name)
        self._scope.cancel()

    async def keep_alive(self) -> None:
        """Run the node, and restart it whenever it has ended. Raises InvariantBroken if it exits on its own."""
        RUNNING.set(self.index)
        with self._drive.mounted():
            while True:
                await self._run_node()
                self.on_down(self)
                self._reached["restart"] += 1
                await trio.sleep(self._chance.uniform(*self.hazards.down_s))
                while self.is_held:
                    await trio.sleep(0.1)

    def audit(self) -> int:
        """Check what a held machine would start from, and return its height. Raises InvariantBroken."""
        try:
            with self._drive.mounted():
                self._drive.power_on()
                with opened_stores(self.home, self._has_new_disk) as stores:
                    self.auditor.opened(stores.ledger, stores.state, may_have_lost_lines=self._may_have_lost_lines)
                    self.auditor.check_export(stores.state)
                    return int(stores.ledger.tip())
        except P2PLedgerError as error:
            raise self._violation(error) from error

    def _violation(self, error: BaseException) -> InvariantBroken:
        reason = str(error).replace(f"{self.home.layout.root}/", "")
        if isinstance(error, UnusableStore | ConfigError):
            return InvariantBroken(f"9, I5: node {self.index} cannot go on from what its disk has kept: {reason}")
        return InvariantBroken(f"I12: node {self.index} failed with {type(error).__name__}: {reason}")

    async def _run_node(self) -> None:
        self._power_on()
        try:
            with opened_stores(self.home, self._has_new_disk) as stores:
                try:
                    await self._run_on(stores)
                    if self._is_stopping and not self.is_dead:
                        stores.settle()
                finally:
                    if (self.is_dead or not self._is_stopping) and isinstance(stores.ledger, LmdbLedgerStore):
                        stores.ledger.abandon()
        except* (P2PLedgerError, OSError) as errors:
            if not (self.is_dead or self._has_failed):
                raise self._violation(first_of(errors)) from errors
        finally:
            self._is_on = False
        if not (self.is_dead or self._has_failed or self._is_stopping):
            raise InvariantBroken(f"I12: {self.name} exited although it was not killed")

    def _power_on(self) -> None:
        self._drive.power_on()
        self._is_stopping = self._aimed_at = self._has_failed = False
        sectors, self._last_entry = self._last_entry, ()
        if self.hazards.loses_disk and self._chance.random() < 0.5 and self.home.layout.sign_floor.exists():
            self._lose_disk()
        elif sectors and (self.home.ledger / LOG_NAME).exists():
            self._reached["disk damage in the log refused"] += damage.damage_log(self.home, sectors, self._chance)
        self._is_on = True

    async def _run_on(self, stores: Stores) -> None:
        """Run the node on its opened stores, until it is killed, stops or has downloaded a state."""
        self._has_new_disk = False
        if self._chance.random() < self.hazards.damages_lines:
            self._may_have_lost_lines = True  # A kill may follow the damage at once.
            is_damaged = damage.damage_lines(stores.state, self._chance, self.hazards.damaged_run)
            self._reached["disk damage in the line store"] += is_damaged
        self.auditor.opened(stores.ledger, stores.state, may_have_lost_lines=self._may_have_lost_lines)
        self._may_have_lost_lines = False
        ledger = _Watched(stores.ledger, apply=partial(self.apply, stores))
        flush, write_lines = partial(self.flush, stores.state), partial(self.write_lines, stores.state)
        state = _Watched(stores.state, flush=flush, write_lines=write_lines)
        staging: Any = _Watched(stores.staging, put=partial(self.stage, stores.staging))
        watched = replace(stores, ledger=cast(LedgerStore, ledger), state=cast(StateStore, state), staging=staging)
        node = self.node = MemberNode(self.home, watched, self._surroundings)
        self._listen_in(node.driver)
        self._testimony.note(trio.current_time(), f"{self.name} starts at {stores.ledger.tip()}")
        try:
            with trio.CancelScope() as self._scope:
                if not self.is_dead:
                    await node.take_part()
        except* StateTaken:
            self._is_stopping = True
            self._reached["state taken"] += 1
        finally:
            self.node = None
            self._unplug()
            node.engine.executor.close()
            if stores.staging.get(TARGET) is not None:  # The next start installs it.
                self._may_have_lost_lines = True
                self._testimony.observer.took_state(self.index)

    def _listen_in(self, driver: Driver) -> None:
        """Hook into the driver, to see the messages for its engine and the executed blocks for its client port."""
        post, on_executed = driver.post, driver.on_executed

        def posted(event: EngineEvent) -> None:
            if isinstance(event, FromPeer):
                self._delivered(event)
                event = FromPeer(event.node, self.tamper(self._seats[event.node], event.body))
            post(event)

        def executed(block: BlockExecuted) -> None:
            if self.is_dead:
                return
            self._testimony.executed(self.index, block)
            self.on_executed(self)
            on_executed(block)

        driver.post, driver.on_executed = posted, executed  # type: ignore[method-assign]

    def _delivered(self, event: FromPeer) -> None:
        now_ms = int(trio.current_time() * 1000)
        self._testimony.observer.delivered(now_ms, self._seats[event.node], self.index, event.body)

    def _lose_disk(self) -> None:
        """Delete all but the keys and sign floor, and check that the node refuses to start without the operator's
        consent.
        """
        shutil.rmtree(self.home.data, ignore_errors=True)
        self._reached["disk lost"] += 1
        try:
            with opened_stores(self.home):
                raise InvariantBroken(
                    f"P19: {self.name} opened an empty journal after losing its disk, and could double-sign"
                )
        except ConfigError:
            shutil.rmtree(self.home.data)
        self._has_new_disk = True
        self._drive.sync_everything()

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


class _Watched:
    """A store, some of whose methods go through the machine."""

    def __init__(self, store: object, **replaced: Callable[..., None]) -> None:
        self._store = store
        vars(self).update(replaced)

    def __getattr__(self, name: str) -> Any:
        return getattr(self._store, name)


def first_of(error: BaseException) -> BaseException:
    """Return the first exception in a group, however deeply it is nested."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error
