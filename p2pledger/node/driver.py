"""Feed events to the engine and perform its effects. The driver makes no decisions.

One task owns the engine; others hand it events with `post`. The driver handles all waiting events in one turn, so that
a single durable write serves them all. Effects are performed in this order: sending our own batches, which commit us to
nothing; durable writes; then signatures and all other messages.
"""

import logging
import math
import time
from collections import Counter, deque
from collections.abc import Callable, Iterable, Sequence
from dataclasses import dataclass, field
from functools import partial
from itertools import filterfalse
from typing import Protocol, TypeAlias

import structlog
import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.messages import Message, Signed, statement
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import (
    Answer,
    Archive,
    BlockExecuted,
    Disconnect,
    EngineEffect,
    EngineEvent,
    Flush,
    Flushed,
    FromPeer,
    HandOver,
    LinesWritten,
    LinkDown,
    LinkUp,
    Note,
    Now,
    OwnSigned,
    Reopen,
    SignMessage,
    Stop,
    Submitted,
    Transmit,
    VerifyBatch,
    VerifyMessage,
    WakeUpFired,
    Write,
    WriteLines,
    WriteStagingRows,
    skips_write_barrier,
)
from p2pledger.engine.ports import AppendBlock, LedgerStore, LedgerWrite, StagingStore, StateStore
from p2pledger.network import link as link_event
from p2pledger.network.deadline import MovableDeadline
from p2pledger.network.observers import ObserverLinks
from p2pledger.network.peers import PeerLinks
from p2pledger.node.environment import NodeEnvironment
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.sign_floor import SignFloor
from p2pledger.node.verifier import Submission, Verifier
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.errors import Code, Divergence, P2PLedgerError, Rejected, StateTaken
from p2pledger.primitives.ids import ChainId, NodeId, Signature

RIDE_ALONG_MS = 25
"""The longest that a client's transactions wait for the next pass of the driver's loop."""
EVENTS_AT_ONCE = 256
"""The maximum number of events that the driver handles in one group. Each pass of its loop handles two groups: one
before and one after the inline signature checks.
"""
LARGE_BLOCK_TRANSACTIONS, PASSES_AFTER_LARGE_BLOCK = 100, 4
"""After a large block, the other tasks get this many passes of the event loop: enough to send the receipts, to read the
requests that arrived meanwhile and to start verifying them. Otherwise each of these steps would wait for another block.
"""
INBOX_HIGH = 4_096
"""With this many events waiting, the driver stops reading from links."""
UNFLUSHED_MAX = 100_000
"""With this many executed transactions in memory, the driver waits until the state store has caught up."""
FLOOR_EVERY_HEIGHTS = 64
"""The sign floor is raised each time the chain has grown by this many blocks."""
LEVELS = {
    "equivocation_seen": logging.ERROR,
    "rollback_seen": logging.ERROR,
    "duties_not_offered": logging.WARNING,
    "evidence_not_offered": logging.WARNING,
    "lines_missing": logging.WARNING,
    "lines_refused": logging.WARNING,
    "message_rejected": logging.WARNING,
    "primary_unfair": logging.WARNING,
    "proposal_refused": logging.WARNING,
    "state_refused": logging.WARNING,
    "sync_refused": logging.WARNING,
}
"""The log level for each kind of note that the engine emits. Kinds that are not listed are logged as info."""
Answered = Callable[[Sequence[Rejected | None]], None]
"""A callback with the outcome of each transaction in a group: None if accepted, otherwise the refusal."""
_HandedIn: TypeAlias = tuple[Sequence[Transaction], Answered]

log = structlog.get_logger()


class StatementSigner(Protocol):
    """Signs consensus messages."""

    def sign(self, message: Message) -> Signature | None:
        """Return the signature, or None if it will be posted later as OwnSigned or must be requested again (P16)."""


@dataclass(frozen=True, slots=True)
class ConsensusSigner:
    """Signs with a local key, in a file or an HSM."""

    key: Ed25519Signer
    chain: ChainId

    def sign(self, message: Message) -> Signature:
        """Return the signature over the message's statement."""
        return self.key.sign(statement(self.chain, message))


@dataclass
class Driver:
    """The only task that calls the engine."""

    engine: Engine
    ledger: LedgerStore
    state: StateStore
    links: PeerLinks
    signer: StatementSigner
    floor: SignFloor
    metrics: Metrics
    verify_threads: int
    on_executed: Callable[[BlockExecuted], None]
    environment: NodeEnvironment = field(default_factory=NodeEnvironment)
    on_handed_over: Callable[[HandOver], None] = lambda _: None
    """Receives peer messages that are for the node rather than the engine, such as status reports."""
    on_archive: Callable[[Archive], None] = lambda _: None
    """A callback that archives old blocks, and then posts the event Archived."""
    staging: StagingStore | None = None
    """The staging store for state sync. None disables state sync."""
    state_writes: trio.Lock = field(default_factory=trio.Lock)
    """The lock to hold while writing to the state store, which allows one writer at a time."""
    observers: ObserverLinks | None = None
    """The links to this node's observers and to the nodes that it follows, if there are any."""
    verifier: Verifier = field(init=False)
    cpu_s: dict[str, float] = field(default_factory=lambda: dict.fromkeys(("engine", "store", "flush"), 0.0))
    """CPU time by phase, for the metrics. It is measured once per group of events and once per write."""
    _inbox: deque[EngineEvent] = field(default_factory=deque)
    _wake: trio.Event = field(default_factory=trio.Event)
    _alarm: MovableDeadline = field(default_factory=MovableDeadline)
    _alarm_ms: int | None = None
    """When the engine wants to be called again."""
    _room: trio.Event = field(default_factory=trio.Event)
    _handed_in: list[_HandedIn] = field(default_factory=list)
    """Checked transactions that have arrived since the last turn."""
    _answers: dict[int, list[_HandedIn]] = field(default_factory=dict)
    _ticket: int = 0
    _floor_at: int = 0
    _block_at: float = 0.0
    """When the last block was executed; 0 before the first."""
    _passes_owed: int = 0
    _flushes: deque[Flush | WriteLines] = field(default_factory=deque)
    """The writes to the state store that have not finished, starting with the one in progress."""
    _flush_wake: trio.Event = field(default_factory=trio.Event)
    _flushes_done: trio.Event = field(default_factory=trio.Event)

    def __post_init__(self) -> None:
        self.verifier = Verifier(self.engine.checker, self.post, self.verify_threads)

    @property
    def events_waiting(self) -> int:
        """The number of events not yet handled."""
        return len(self._inbox)

    @property
    def now(self) -> Now:
        """The current time on the monotonic and wall clocks."""
        return self.environment.now()

    # Called by other tasks on this thread

    def post(self, event: EngineEvent) -> None:
        """Queue an event for the engine's next turn."""
        self._inbox.append(event)
        self._wake.set()

    def submit(self, job: Submission) -> None:
        """Verify the signatures of a client's transactions, then call `job.done`.

        While a block is in progress, this does not trigger a turn of its own. Incoming votes will trigger one soon, and
        the transactions would have to wait for that block anyway.
        """
        if self.engine.is_paused:
            job.done(_refused_while_paused(job.transactions))
            return
        self.verifier.ask_submission(job)
        latest_ms = self.now.monotonic_ms + RIDE_ALONG_MS
        if not len(self.engine.pool):
            self._wake.set()
        elif self._alarm_ms is None or latest_ms < self._alarm_ms:
            self._alarm_ms = latest_ms
            self._alarm.set(trio.current_time() + RIDE_ALONG_MS / 1000)

    def hand_in(self, transactions: Sequence[Transaction], answered: Answered) -> None:
        """Pass verified transactions to the engine. `answered` is called with the outcome of each transaction."""
        if self.engine.is_paused:
            answered(_refused_while_paused(transactions))
            return
        self._handed_in.append((transactions, answered))
        self._wake.set()

    # Tasks

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Recover from the stores, then run until cancelled. Raises StoreError or Divergence, which stop the node."""
        await self._perform(self.engine.start())
        self.engine.executor.preload_tree()
        async with trio.open_nursery() as nursery:
            self.links.report_to(_LinkEventSink(self))
            nursery.start_soon(self._ring)
            nursery.start_soon(self.verifier.run)
            nursery.start_soon(self._flush_in_background)
            task_status.started()
            await self._turns()

    async def _turns(self) -> None:
        while True:
            await self._news()
            effects = self._ask_verifier(self._handle_events())
            self.verifier.check_few()
            effects += self._handle_events()
            wake = self.engine.next_wake()
            if wake is not None and wake <= self.now.monotonic_ms:
                effects += self._handle((WakeUpFired(),))
            if len(self._inbox) < INBOX_HIGH:
                self._room.set()
            await self._perform(effects)
            while self._passes_owed:
                self._passes_owed -= 1
                await trio.lowlevel.checkpoint()
            if self._flushes and self.engine.executor.unflushed >= UNFLUSHED_MAX:
                await self._wait_for_flushes()

    async def _wait_for_flushes(self) -> None:
        """Handle no events until the state store has caught up, or a disk that hangs would fill the node's memory."""
        log.warning("state_flush_late", transactions=self.engine.executor.unflushed)
        self._flushes_done, self.engine.is_paused = trio.Event(), True
        await self._flushes_done.wait()
        self.engine.is_paused = False

    async def _news(self) -> None:
        """Wait until there is something to do. Always lets other tasks run first."""
        wake, now_ms = self.engine.next_wake(), self.now.monotonic_ms
        if self._inbox or self._handed_in or self.verifier.has_few or (wake is not None and wake <= now_ms):
            await trio.lowlevel.checkpoint()
            return
        if wake != self._alarm_ms:
            self._alarm_ms = wake
            self._alarm.set(math.inf if wake is None else trio.current_time() + (wake - now_ms) / 1000)
        self._wake = trio.Event()
        await self._wake.wait()

    async def _ring(self) -> None:
        while True:
            await self._alarm.wait()
            self._alarm.set(math.inf)
            self._alarm_ms = None
            self._wake.set()

    def _handle_events(self) -> list[EngineEffect]:
        events: list[EngineEvent] = [self._all_handed_in()] if self._handed_in else []
        events += [self._inbox.popleft() for _ in range(min(EVENTS_AT_ONCE, len(self._inbox)))]
        return self._handle(events) if events else []

    def _handle(self, events: Sequence[EngineEvent]) -> list[EngineEffect]:
        began_s = time.thread_time()
        effects = self.engine.handle_all(events, self.environment.now)
        self.cpu_s["engine"] += time.thread_time() - began_s
        return effects

    def _ask_verifier(self, effects: list[EngineEffect]) -> list[EngineEffect]:
        """Pass verification effects to the verifier and return the other effects.

        Verification need not wait for a write, and a few signatures can be checked within the same turn.
        """
        others: list[EngineEffect] = []
        for effect in effects:
            if isinstance(effect, VerifyMessage | VerifyBatch):
                self._perform_one(effect)
            else:
                others.append(effect)
        return others

    def _all_handed_in(self) -> Submitted:
        """Combine this turn's submissions into one event, so that the engine's per-event work is done only once."""
        self._ticket += 1
        self._answers[self._ticket], self._handed_in = self._handed_in, []
        together = [one for transactions, _ in self._answers[self._ticket] for one in transactions]
        return Submitted(self._ticket, together)

    def _answer(self, answer: Answer) -> None:
        start = 0
        for transactions, answered in self._answers.pop(answer.ticket, ()):
            end = start + len(transactions)
            answered(answer.refusals[start:end])
            start = end

    async def _perform(self, effects: list[EngineEffect]) -> None:
        """Perform one turn's effects, including those that follow from our own signed messages."""
        await self._persist_signing_ban()
        while effects:
            for effect in filter(skips_write_barrier, effects):
                self._perform_one(effect)
            writes = [effect.write for effect in effects if isinstance(effect, Write)]
            if writes:
                await self._write(writes)
            staging_rows = {
                key: value
                for effect in effects
                if isinstance(effect, WriteStagingRows)
                for key, value in effect.rows.items()
            }
            if staging_rows and self.staging is not None:
                await self._disk("store", partial(self.staging.put, staging_rows))
            follow: list[EngineEffect] = []
            for effect in filterfalse(skips_write_barrier, effects):
                follow += self._perform_one(effect)
            effects = follow
            await self._persist_signing_ban()

    async def _persist_signing_ban(self) -> None:
        """Persist why this run must not sign, or may yet have to stop signing, so that the next run obeys too (P20)."""
        replica, floor = self.engine.replica, self.floor
        first, found = replica.recovery.first_start, replica.recovery.found
        if found is not None and not floor.covers(*found, replica.epoch):
            await self.environment.disk(partial(floor.note_forgotten, *found, replica.epoch))
        if first != floor.first_start:
            await self.environment.disk(partial(floor.note_first_start, first))

    async def _write(self, writes: list[LedgerWrite]) -> None:
        started = time.perf_counter()
        if self.environment.has_real_disk and isinstance(self.ledger, LmdbLedgerStore) and self.ledger.is_quick(writes):
            self._timed("store", partial(self.ledger.apply, writes))  # A thread would cost more than the write.
        else:
            await self._disk("store", partial(self.ledger.apply, writes))
        self.metrics.store_commits.inc()
        self.metrics.store_commit_seconds.observe(time.perf_counter() - started)
        if any(isinstance(write, AppendBlock) for write in writes):
            tip, replica = self.ledger.tip(), self.engine.replica
            is_due = tip >= self._floor_at + FLOOR_EVERY_HEIGHTS or self.floor.lost is not None
            # While the key is barred from signing, leave the floor alone: it must give the reason at the next start
            # (P20).
            if is_due and replica.recovery.allows(replica.view):
                self._floor_at = int(tip)
                await self.environment.disk(partial(self.floor.raise_to, tip, replica.view, replica.epoch))

    async def _disk(self, phase: str, write: Callable[[], None]) -> None:
        await self.environment.disk(partial(self._timed, phase, write))

    def _timed(self, phase: str, write: Callable[[], None]) -> None:
        began_s = time.thread_time()
        write()
        self.cpu_s[phase] += time.thread_time() - began_s  # each phase has one writer, so there is no race

    def _perform_one(self, effect: EngineEffect) -> Iterable[EngineEffect]:
        match effect:
            case Write() | WriteStagingRows():
                pass
            case SignMessage():
                signature = self.signer.sign(effect.message)
                return () if signature is None else self._send_own_vote(Signed(effect.message, signature))
            case VerifyMessage():
                self.verifier.ask_message(effect)
            case VerifyBatch():
                self.verifier.ask_batch(effect)
            case Transmit():
                self.links.send_many(effect.transmission.nodes, effect.transmission.body)
                if self.observers is not None:  # a node has only one kind of link, so nothing is sent twice
                    self.observers.send_many(effect.transmission.nodes, effect.transmission.body)
            case Disconnect():
                self.metrics.p2p_faults.inc()
                log.warning("peer_disconnected", **self._log_fields(effect.node), reason=effect.reason)
                self.links.disconnect(effect.node, effect.reason)
                if self.observers is not None:
                    self.observers.drop(effect.node, effect.reason)
            case Answer():
                self._answer(effect)
            case BlockExecuted():
                self._note_block(effect)
                self.on_executed(effect)
                if len(effect.receipts) >= LARGE_BLOCK_TRANSACTIONS:
                    self._passes_owed = PASSES_AFTER_LARGE_BLOCK
            case Flush() | WriteLines():
                self._flushes.append(effect)
                self._flush_wake.set()
            case Archive():
                self.on_archive(effect)
            case HandOver():
                self.on_handed_over(effect)
            case Reopen():
                raise StateTaken("state sync is complete; the node restarts to install the downloaded state")
            case Note():
                self._note(effect)
            case Stop():
                log.critical("node_stopped_itself", reason=effect.reason, is_divergence=effect.is_divergence)
                self.metrics.consensus_diverged.set(1 if effect.is_divergence else 0)
                raise effect.cause or (Divergence if effect.is_divergence else P2PLedgerError)(effect.reason)
        return ()

    def _send_own_vote(self, signed: Signed) -> list[EngineEffect]:
        """Send our vote before counting it, because counting may commit a block, which is slow to execute and write."""
        sent = self.engine.speech.directly(signed)
        if sent is not None:
            self._perform_one(sent)
        return self._handle((OwnSigned(signed, is_sent=sent is not None),))

    async def _flush_in_background(self) -> None:
        while True:
            while self._flushes:
                if isinstance(self._flushes[0], Flush) and self._flushes[0].delay_ms:
                    await trio.sleep(self._flushes[0].delay_ms / 1000)
                async with self.state_writes:
                    self.post(await self._write_state(self._flushes[0]))
                    self._flushes.popleft()
            self._flushes_done.set()
            self._flush_wake = trio.Event()
            await self._flush_wake.wait()

    async def _write_state(self, effect: Flush | WriteLines) -> Flushed | LinesWritten:
        if isinstance(effect, WriteLines):
            await self._disk("flush", partial(self.state.write_lines, effect.rows))
            return LinesWritten()
        await self._disk("flush", partial(self.state.flush, effect.flush))
        log.debug("state_flushed", height=effect.flush.height, keys=len(effect.flush.writes))
        return Flushed(effect.flush.height)

    def hear(self, event: link_event.LinkEvent) -> None:
        """Turn an event on a peer link into an event for the engine."""
        match event:
            case link_event.Frames():
                for body in event.bodies:
                    self.post(FromPeer(event.node, body))
            case link_event.Connected():
                log.info("link_came_up", **self._log_fields(event.node))
                self.post(LinkUp(event.node))
            case link_event.Disconnected():
                log.info("link_went_down", **self._log_fields(event.node), reason=event.reason)
                self.post(LinkDown(event.node))
            case link_event.LinkFailed():
                log.info("link_failed", **self._log_fields(event.node), reason=event.reason)

    async def room(self) -> None:
        """Wait until the driver's event queue has room. The tasks that read from peers call this for backpressure."""
        while len(self._inbox) >= INBOX_HIGH:
            if self._room.is_set():
                self._room = trio.Event()
            await self._room.wait()

    # Metrics and logging

    def _note_block(self, effect: BlockExecuted) -> None:
        at = time.perf_counter()
        if self._block_at:
            self.metrics.consensus_block_interval_seconds.observe(at - self._block_at)
        self._block_at = at
        self.metrics.consensus_block_transactions.observe(len(effect.receipts))
        self.metrics.execution_transactions.inc(len(effect.receipts))
        for code, count in Counter([executed.receipt.code for executed in effect.receipts]).items():
            refused = self.metrics.execution_refused.get(code)  # type: ignore[call-overload]
            if refused is not None:
                refused.inc(count)
        for alarm in effect.alarms:
            self.metrics.execution_internal_errors.inc()
            log.critical("contract_failed", alarm=alarm)
        if effect.receipts:
            log.debug("block_executed", height=effect.height, receipts=len(effect.receipts))

    def _note(self, note: Note) -> None:
        match note.name:
            case "view_left":
                self.metrics.consensus_view_changes.inc()
            case "epoch_entered":
                self.links.speak(self.engine.replica.charter.rules)
            case "equivocation_seen":
                self.metrics.consensus_equivocations.inc()
            case "message_rejected":
                self.metrics.consensus_dropped.inc()
            case _:
                pass
        values = dict(note.values)
        about = [name for value in values.values() if (name := self._member(str(value))) is not None]
        log.log(LEVELS.get(note.name, logging.INFO), note.name, **values, **({"member": about[0]} if about else {}))

    def _log_fields(self, node: NodeId) -> dict[str, object]:
        return {"node": node, "member": self._member(node.hex())}

    def _member(self, text: str) -> str | None:
        """Return the name of the member whose node or validator has this hexadecimal id, if any."""
        charters = self.engine.charters
        nodes = {member.id.hex(): member.node for member in self.engine.replica.validators.members}
        node = nodes.get(text)
        return next((name for key, name in charters.names.items() if key == node or key.hex() == text), None)


def _refused_while_paused(transactions: Sequence[Transaction]) -> list[Rejected]:
    """Return a refusal for each transaction. Clients send again after a timeout, so a queue would have no limit."""
    return [Rejected(Code.E_BUSY, "this node is waiting for its disk")] * len(transactions)


@dataclass(frozen=True, slots=True)
class _LinkEventSink:
    """The sink for link events. While the driver's inbox is full, links queue up here and stop reading."""

    driver: Driver
    line: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)

    def send_nowait(self, event: link_event.LinkEvent) -> None:
        if self.driver.events_waiting >= INBOX_HIGH or self.line.locked():
            raise trio.WouldBlock
        self.driver.hear(event)

    async def send(self, event: link_event.LinkEvent) -> None:
        async with self.line:
            await self.driver.room()
            self.driver.hear(event)
