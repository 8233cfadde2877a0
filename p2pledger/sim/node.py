"""A simulated node: the real engine on in-memory stores, with its effects performed as the real driver would.

The node can crash between any two effects, and then loses whatever was not yet durable.
"""

from collections import deque
from collections.abc import Collection, Iterable, Sequence
from typing import TYPE_CHECKING, Any

from p2pledger.consensus.journal import CommittedRecord, VoteRecord
from p2pledger.consensus.messages import Ballot, Prepare, Signed, statement
from p2pledger.engine.archive import ArchivePart
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import (
    Answer,
    Archive,
    Archived,
    BatchVerified,
    BlockExecuted,
    Disconnect,
    EngineEffect,
    EngineEvent,
    Flush,
    Flushed,
    FromPeer,
    LinesWritten,
    MessageBad,
    MessageVerified,
    Note,
    Now,
    OwnSigned,
    Reopen,
    SignMessage,
    Stop,
    Transmit,
    VerifyBatch,
    VerifyMessage,
    WakeUpFired,
    Write,
    WriteLines,
    WriteStagingRows,
    skips_write_barrier,
)
from p2pledger.engine.executor import genesis_flush
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody, PutJournal, StateFlush
from p2pledger.engine.retention import Retention
from p2pledger.engine.statesync.install import install_staged_state
from p2pledger.engine.vote_checks import SPARES_FROM_VERSION
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore, together
from p2pledger.node.storage.staging import MemoryStagingStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Height, NodeId, ValidatorId
from p2pledger.sim import explain, store_reports
from p2pledger.sim.acceptance import EngineWatch
from p2pledger.sim.byzantine_engine import disable_rollback_detection
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.home import FLOOR_EVERY_HEIGHTS, Copy, SignFloorState, last_in, make_archive
from p2pledger.sim.instances import Instance
from p2pledger.sim.situations import Situations
from p2pledger.state.view import Writes

if TYPE_CHECKING:
    from p2pledger.sim.adversaries.base import Adversary
    from p2pledger.sim.world import World

TURN_EVENTS_MAX = 5_000
BOUNDARIES: dict[type, str] = {
    SignMessage: "before a vote is sent",
    Transmit: "between sends",
    VerifyMessage: "before a check",
    VerifyBatch: "before a check",
    Answer: "before an answer",
    BlockExecuted: "before receipts are told",
    Flush: "before a flush",
    WriteLines: "before a flush",
    WriteStagingRows: "before the shelf",
    Reopen: "before a state goes in",
    Note: "before a report",
    Disconnect: "before a report",
    Archive: "before an archive",
    Stop: "before a stop",
}
"""The labels under which the statistics count crashes, by the effect that the node was about to perform."""
ACCUSATIONS = ("sync_refused", "state_refused", "lines_refused", "message_rejected")
"""The names of the events in which the engine blames a peer and gives a reason."""

_NOTE_WORDS = {"view_left": "leaves view {view} and asks for view {target}", "view_entered": "enters view {view}"}
"""How the trace words the most common log events. The others appear with their names and values."""


class _Crash(Exception):
    pass


def _kind_of(write: LedgerWrite) -> str:
    """Return a write's kind: the message type for a vote, and otherwise the record type."""
    if isinstance(write, PutJournal):
        record = write.record
        return type(record.message if isinstance(record, VoteRecord) else record).__name__
    return type(write).__name__


class _WatchedState:
    """A wrapper of the state store, so that the checker also sees what the engine flushes during recovery."""

    def __init__(self, node: "SimNode") -> None:
        self.flush = node.flush
        self.write_lines = node.write_lines
        self.drop_receipts = node.state.drop_receipts
        self.receipt_bytes = node.state.receipt_bytes
        self.height = node.state.height
        self.snapshot = node.state.snapshot
        self._node = node

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        """Install a synced state, and report it to the checker as one flush."""
        whole = list(pieces)
        self._node.state.install(whole, gone)
        self._node.flushed(together(whole), may_have_lost=True)


class _WatchedLedger:
    """A wrapper of the ledger store, so that the checker also sees what state sync writes."""

    def __init__(self, node: "SimNode") -> None:
        self._node = node

    def __getattr__(self, name: str) -> Any:
        return getattr(self._node.ledger, name)

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        self._node.ledger.apply(writes)
        self._node.became_durable(writes)


class SimNode:
    """A simulated node. Its stores survive a crash; its engine and its copy of the application do not."""

    instance: Instance

    def __init__(self, world: "World", index: int, adversary: "Adversary | None", is_amnesiac: bool) -> None:
        consortium = world.consortium
        self.index = index
        self.key: SigningKey = consortium.nodes[index]
        self.consensus: SigningKey = consortium.consensus[index]
        self.id = NodeId(self.key.public)
        self.validator = ValidatorId(self.consensus.public)
        self.adversary = adversary
        self.is_amnesiac = is_amnesiac
        """Whether the node loses its disk in every crash. Such a node counts as faulty."""
        self.engine: Engine | None = None
        self._watch: EngineWatch | None = None
        self.incarnation = 0
        """A counter of starts and crashes. Events addressed to an earlier incarnation are dropped."""
        self.checked = 0
        """The height at which the state last passed the workload's check."""
        self.skew_ms = 0
        self.busy_ms = 0
        self.stalled_until = 0
        """The time before which the node handles and sends nothing, because of a slow machine or disk sync."""
        self.wake_at: int | None = None
        self._backlog: deque[EngineEvent] = deque()
        self._full_until = 0
        self._flushes: list[StateFlush] = []
        self._line_writes: list[Writes] = []
        self.has_synced_state = False
        """Whether the node has ever installed a downloaded state, which comes without the lines of its logs."""
        self._is_aimed_at = False
        self._floor_at = 0
        self._world = world
        self._founding = consortium.founding
        self._observer = world.observer
        self._situations = Situations(world.observer.reached)
        self._chance = world.chance[f"node {index}"]
        self.ledger = MemoryLedgerStore(self._founding.chain, self._founding.header.hash)
        self.state = MemoryStateStore()
        self.staging = MemoryStagingStore()
        self.archives: list[list[ArchivePart]] = []
        """The archives of its old blocks. They survive the loss of its disk."""
        self.memory = SignFloorState.of(self.ledger)
        if adversary is not None:
            adversary.join(world, self)

    @property
    def is_honest(self) -> bool:
        return self.adversary is None and not self.is_amnesiac

    def moment(self) -> Now:
        """Return the node's current time. All nodes share the monotonic clock, but their wall clocks differ."""
        return Now(self._world.now, self._world.wall_ms + self.skew_ms)

    # Starting and crashing

    def start(self) -> None:
        """Start a new engine on the node's stores."""
        self.incarnation += 1
        self._floor_at = 0
        self.instance = Instance(self.index, self.incarnation > 1, self._world.rulebook, self._world.divergences)
        if self.state.is_new:
            self.flush(genesis_flush(self.instance.rulebook, self._founding))
        if install_staged_state(self.staging, _WatchedLedger(self), _WatchedState(self)) is not None:
            self._observer.reached["state taken"] += 1
            self.has_synced_state = True
        store_reports.report_lines(self._observer, self.index, self.state, may_have_lost=self.has_synced_state)
        if self.ledger.journal():
            self._observer.reached["restart with a journal"] += 1
        self._observer.started(self.index, self._headers(), [encode(record) for record in self.ledger.journal()])
        self.engine = Engine(
            self._founding,
            self.instance.rulebook,
            self.key,
            self.validator,
            self.ledger,
            _WatchedState(self),
            self.moment(),
            life=self._world.chance[f"lives of {self.index}"].getrandbits(63),
            staging=self.staging,
            is_observer=self._world.is_observer(self.index),
        )
        replica = self.engine.replica
        self.engine.flushing.letting_go.retention = self._world.retentions.get(self.index, Retention())
        if self.adversary is not None:
            disable_rollback_detection(replica)
        elif self._world.adversaries and self.is_honest:
            self._watch = EngineWatch(self._world, self, self.engine)
        replica.recall(self.memory.floor.lost, self.memory.first_start)
        if self._world.relays_remembered is not None:
            self.engine.router.remembered_max = self._world.relays_remembered
        try:
            effects = self.engine.start()
            self._world.link_up(self)
            self._perform(effects)
        except _Crash:
            self.crash_for_a_while()

    def _headers(self) -> list[bytes]:
        records = (self.ledger.block(Height(height)) for height in range(1, self.ledger.tip() + 1))
        return [encode(record.header) for record in records if record is not None]

    def flush(self, flush: StateFlush) -> None:
        """Write a checkpoint's state changes to the state store, and report them to the checker."""
        self.state.flush(flush)
        self.flushed(flush)

    def flushed(self, flush: StateFlush, *, may_have_lost: bool = False) -> None:
        """Report to the checker that a checkpoint's state changes are durable."""
        store_reports.report_receipts(self._observer, self.index, flush)
        store_reports.report_flush(self._observer, self.index, flush)
        store_reports.report_lines(self._observer, self.index, self.state, may_have_lost=may_have_lost)

    def write_lines(self, rows: Writes) -> None:
        """Change rows of the line store, and let the checker read it."""
        self.state.write_lines(rows)
        store_reports.report_lines(self._observer, self.index, self.state)

    def crash(self) -> None:
        """Crash the node. Whatever is not durable is lost, and a flush in progress may or may not survive."""
        self.engine = self._watch = None
        self.incarnation += 1
        self.wake_at = None
        self.stalled_until = 0
        self._backlog.clear()
        for flush in self._flushes:
            if self._chance.random() < 0.5:
                self.flush(flush)
        self._flushes.clear()
        if self._line_writes and self._chance.random() < 0.5:
            self.write_lines(self._line_writes[0])
        self._line_writes.clear()
        self.ledger = self.ledger.reopened()
        self.state = self.state.reopened()
        if self.is_amnesiac:
            self._observer.reached["disk lost"] += 1
            self._empty()
        self._world.crashed(self)

    def _empty(self) -> None:
        identity = self.incarnation.to_bytes(16, "big")
        self.ledger = MemoryLedgerStore(self._founding.chain, self._founding.header.hash, identity)
        self.state, self.staging = MemoryStateStore(), MemoryStagingStore()

    def crash_for_a_while(self) -> None:
        """Crash the node, and schedule its restart."""
        self.crash()
        pause = max(self._chance.randint(50, 2_000), self._full_until - self._world.now)
        self._world.at(pause, lambda: self._world.restart(self.index))

    def copied(self) -> Copy:
        """Take a backup of the node's home."""
        return Copy(self.ledger.copied(), self.state.copied(), self.memory, self._observer.copied(self.index))

    def put_back(self, copy: Copy) -> None:
        """Restore the node's home from a backup. The node must be down."""
        assert self.engine is None
        self.ledger, self.state, self.memory = copy.ledger.copied(), copy.state.copied(), copy.memory
        self.staging = MemoryStagingStore()
        self._observer.put_back(self.index, copy.life)

    def renew_disk(self) -> None:
        """Empty the node's stores but keep its keys and sign floor, as if restarted with `--accept-resign-risk`.

        The node must be down.
        """
        assert self.engine is None
        self._empty()
        self.memory = self.memory.adopting(self.ledger)
        self._observer.put_back(self.index)

    def lose_certificates(self, heights: Collection[Height]) -> None:
        """Drop these blocks' certificates, as in a ledger of release 0.1.0. The node must be down."""
        assert self.engine is None
        self.ledger = self.ledger.without_certificates(heights)

    def take_in(self, source: MemoryLedgerStore, last: Height) -> None:
        """Append blocks up to `last` without a certificate, as if the node had crashed during block sync (P21).

        The node must be down.
        """
        assert self.engine is None
        for height in range(self.ledger.tip() + 1, last + 1):
            record = source.block(Height(height))
            assert record is not None
            bodies = [(key, source.body(key)) for key in record.header.batches]
            self.ledger.apply([PutBody(key, data) for key, data in bodies if data is not None])
            self.ledger.apply([AppendBlock(CommittedRecord(record.header, None))])

    def pause(self, ms: int) -> None:
        """Freeze the node for `ms`. When it resumes, overdue timers fire before any queued message is handled."""
        self.stalled_until = max(self.stalled_until, self._world.now + ms)
        if not self._backlog:
            self._world.at(self.stalled_until - self._world.now, self._catch_up)
        self._backlog.appendleft(WakeUpFired())

    # Turns

    def hear(self, event: EngineEvent) -> None:
        """Handle an event, or queue it while the node is busy."""
        if self.stalled_until <= self._world.now and not self._backlog:
            self.handle(event)
            return
        if not self._backlog:
            self._world.at(max(0, self.stalled_until - self._world.now), self._catch_up)
        self._backlog.append(event)

    def _catch_up(self) -> None:
        """Handle queued events until the node is busy again."""
        while self._backlog and self.stalled_until <= self._world.now:
            self.handle(self._backlog.popleft())
        if self._backlog:
            self._world.at(self.stalled_until - self._world.now, self._catch_up)

    def handle(self, event: EngineEvent) -> None:
        """Pass an event to the engine and perform its effects, then do the same for any events that result at once."""
        if isinstance(event, WakeUpFired):
            self.wake_at = None
        engine = self.engine
        if engine is None:
            return
        self._world.acting = self.index
        try:
            if isinstance(event, Flushed):
                self.flush(self._flushes.pop(0))
            elif isinstance(event, LinesWritten):
                self.write_lines(self._line_writes.pop())
            elif isinstance(event, FromPeer):
                self._world.delivered(self, event.node, event.body)
            self._perform(engine.handle(event, self.moment()))
        except _Crash:
            self.crash_for_a_while()
        self._world.acting = None  # Not reached after an exception, whose report names this node.
        is_result = isinstance(event, MessageVerified | MessageBad)  # Its time was charged when the vote arrived.
        if self.busy_ms and not is_result and self.engine is engine and not self._world.network.is_healed:
            self.stalled_until = max(self.stalled_until, self._world.now + self.busy_ms)

    def _perform(self, effects: list[EngineEffect]) -> None:
        """Perform effects in the driver's order: the node's own batches, then all writes, then the rest."""
        engine = self.engine
        assert engine is not None
        moment = self.moment()
        self._is_aimed_at = False
        queue = deque([effects])
        events = 0
        while queue:
            turn = queue.popleft()
            if self.instance.raised is not None:
                raise explain.contract_raised(self._world, self, self.instance.raised) from self.instance.raised.error
            self.memory = self.memory.noting(engine.replica)
            for effect in filter(skips_write_barrier, turn):
                self._perform_one(engine, effect)
                if self.engine is not engine:  # The script has crashed this node.
                    return
            writes = [effect.write for effect in turn if isinstance(effect, Write)]
            if writes:
                self._write(writes)
            for effect in turn:
                if isinstance(effect, Write) or skips_write_barrier(effect):
                    continue
                self._maybe_crash(BOUNDARIES[type(effect)])
                event = self._perform_one(engine, effect)
                if self.engine is not engine:
                    return
                if event is not None:
                    events += 1
                    assert events < TURN_EVENTS_MAX, "the engine keeps producing events within one turn"
                    queue.append(engine.handle(event, moment))
        if self._watch is not None:
            self._watch.follow_epoch()
        tip, replica = self.ledger.tip(), engine.replica
        is_due = tip >= self._floor_at + FLOOR_EVERY_HEIGHTS or self.memory.floor.lost is not None
        if is_due and replica.recovery.allows(replica.view):
            self._floor_at = int(tip)
            self.memory = self.memory.raised(tip, replica)
        self._situations.after_turn(engine.replica)
        wake = engine.next_wake()
        if wake is not None and (self.wake_at is None or wake < self.wake_at):
            self.wake_at = max(wake, self._world.now)
            self._world.deliver(self.wake_at - self._world.now, self, WakeUpFired())

    def _write(self, writes: list[LedgerWrite]) -> None:
        faults = self._world.faults
        kinds = {_kind_of(write) for write in writes}
        self._is_aimed_at = faults.crash_at in kinds
        self._maybe_crash("before a write")
        self._apply(writes)
        self.became_durable(writes)
        self._maybe_crash("after a write")
        if faults.isolate_at in kinds and self._may_fail() and self._chance.random() < faults.isolate:
            self._observer.reached[f"isolated at {faults.isolate_at}"] += 1
            self._world.isolate(self.index, faults.isolate_ms)

    def _apply(self, writes: list[LedgerWrite]) -> None:
        faults, now = self._world.faults, self._world.now
        if self._may_fail():
            if faults.disk_full and self._chance.random() < faults.disk_full:
                self._full_until = now + self._chance.randint(500, 5_000)
                self._observer.reached["disk full"] += 1
            if now < self._full_until or (faults.disk and self._chance.random() < faults.disk):
                self.ledger.fail_next_apply = True
                self.ledger.keeps_failed_apply = now >= self._full_until and self._chance.random() < 0.5
            if faults.stall and self._chance.random() < faults.stall:
                self._observer.reached["stalled sync"] += 1
                self.stalled_until = now + self._chance.randint(1, faults.stall_ms)
        try:
            self.ledger.apply([*map(self._world.large_batches.share_write, writes)])
        except StoreError as error:
            if not self.ledger.fail_next_apply:
                raise
            kept = "kept" if self.ledger.keeps_failed_apply else "lost"
            self._observer.reached[f"failed write, {kept}"] += 1
            if self.ledger.keeps_failed_apply:
                self.became_durable(writes)
            raise _Crash from error

    def became_durable(self, writes: Sequence[LedgerWrite]) -> None:
        """Report durable ledger writes to the checker."""
        if self.is_honest:
            store_reports.report_writes(self._observer, self.index, writes)

    def _may_fail(self) -> bool:
        return self.adversary is None and not self._world.network.is_healed

    def _maybe_crash(self, where: str) -> None:
        faults = self._world.faults
        chance = max(faults.crash, faults.crash_aimed) if self._is_aimed_at else faults.crash
        if not chance or not self._may_fail() or self._chance.random() >= chance:
            return
        reached = self._observer.reached
        if self._is_aimed_at:
            reached[f"crash aimed at {faults.crash_at}"] += 1
        reached[f"crash {where}"] += 1
        if self.engine is not None and self.engine.replica.recovery.is_waiting:
            reached["crash during recovery"] += 1
        raise _Crash

    def _verify(self, engine: Engine, job: VerifyMessage) -> EngineEvent | None:
        """Verify a message. As in the driver, a busy node sees a vote's result only after the events already queued."""
        self._situations.before_check(engine.replica, job.signed)
        result = engine.checker.message(job)
        keeps_spares = engine.replica.charter.rules >= SPARES_FROM_VERSION
        if self._backlog and keeps_spares and isinstance(job.signed.message, Ballot):
            self._backlog.append(result)
            return None
        return result

    def _verify_batch(self, engine: Engine, job: VerifyBatch) -> EngineEvent:
        result = engine.checker.batch(job)
        if not isinstance(result, BatchVerified):
            return result
        if self._watch is not None:
            self._watch.check_batch(result)
        return self._world.large_batches.share_verified(result)

    def _perform_one(self, engine: Engine, effect: EngineEffect) -> EngineEvent | None:
        """Perform an effect, and return the event that results immediately, if any."""
        match effect:
            case Transmit():
                for receiver in effect.transmission.nodes:
                    self._world.send(self, receiver, effect.transmission.body)
                self._world.runner.sent(self.index, effect.transmission.body)
            case VerifyMessage():
                return self._verify(engine, effect)
            case VerifyBatch():
                return self._verify_batch(engine, effect)
            case SignMessage():
                return OwnSigned(self._sign(engine, effect))
            case BlockExecuted():
                self._world.executed(self, effect)
            case Flush():
                self._flushes.append(effect.flush)
                self._world.deliver(self._chance.randint(0, 50), self, Flushed(effect.flush.height))
            case WriteLines():
                self._line_writes.append(effect.rows)
                self._observer.reached["lines written"] += 1
                self._world.deliver(self._chance.randint(0, 50), self, LinesWritten())
            case Archive():
                self._archive(effect)
            case WriteStagingRows():
                self.staging.put(effect.rows)
            case Reopen():
                raise _Crash
            case Note():
                self._observer.noted(self.index, effect.name)
                self._report(effect)
                if effect.name in ACCUSATIONS:
                    said = dict(effect.values)
                    self._world.accused(self, str(said["node"]), str(said["reason"]))
            case Answer():
                self._world.answered(self, effect)
            case Disconnect():
                self._observer.reached["disconnect"] += 1
                self._world.accused(self, effect.node.hex(), effect.reason)
            case Stop():
                self._observer.stopped(self.index, effect.reason)
            case Write():
                raise AssertionError("the engine returned a write after another effect, but writes must come first")
        return None

    def _report(self, note: Note) -> None:
        """Add an event that a real node would log to the timeline."""
        values = ", ".join(f"{key} {value!s:.60}" for key, value in note.values)
        words = f"node {self.index}: {note.name.replace('_', ' ')}{f' ({values})' if values else ''}"
        if note.name in _NOTE_WORDS:
            words = f"node {self.index} {_NOTE_WORDS[note.name].format_map(dict(note.values))}"
        self._world.timeline.add(self._world.now, "note", self.index, words)

    def _archive(self, asked: Archive) -> None:
        """Archive old blocks like `node/maintenance/archiver.py`. The node may crash after each durable step."""
        archive, keys = make_archive(self._founding, self.ledger, self.state, asked)
        if not archive:
            self._world.deliver(1, self, Archived(None))
            return
        upto = last_in(archive)
        self.archives.append(archive)
        self._observer.reached["archive"] += 1
        self._maybe_crash("after an archive")
        self.state.drop_receipts(upto, keys)
        self._maybe_crash("between the stores")
        self._world.deliver(self._chance.randint(1, 50), self, Archived(upto))

    def _sign(self, engine: Engine, effect: SignMessage) -> Signed:
        if effect.message.epoch == engine.replica.epoch and not engine.replica.may_sign:
            raise InvariantBroken(
                f"P20: node {self.index} signed a {type(effect.message).__name__} while it was not allowed to sign"
            )
        message = effect.message
        match message:
            case Prepare(view=view) if view > 0 and engine.replica.base == (message.height, message.block_hash):
                self._observer.reached["tip prepared again"] += 1
        signed = Signed(message, self.consensus.sign(statement(self._founding.chain, message)))
        if self._world.adversaries:
            self._world.accepted.known.add(signed)
        return signed
