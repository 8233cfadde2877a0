"""Performs what the engine asks for and decides nothing: own batches, durable writes, signatures, other sends.

One task owns the engine. Whoever has news calls `post`; the driver takes all news of a turn together, so that one
durable write serves them all.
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
    LinkDown,
    LinkUp,
    Note,
    Now,
    OwnSigned,
    Reopen,
    Shelve,
    SignMessage,
    Stop,
    Submitted,
    Transmit,
    VerifyBatch,
    VerifyMessage,
    Woke,
    Write,
    goes_ahead,
)
from p2pledger.engine.ports import AppendBlock, LedgerStore, LedgerWrite, Shelf, StateStore
from p2pledger.network import link as link_event
from p2pledger.network.deadline import Alarm
from p2pledger.network.observers import ObserverLinks
from p2pledger.network.peers import PeerLinks
from p2pledger.node.environment import Surroundings
from p2pledger.node.monitoring.metrics import Metrics
from p2pledger.node.verifier import Submission, Verifier
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.errors import Divergence, P2PLedgerError, Rejected, StateTaken
from p2pledger.primitives.ids import ChainId, NodeId, Signature
from p2pledger.storage.sign_floor import SignFloor

RIDE_ALONG_MS = 25
"""The longest that a client's transactions wait for a turn."""
EVENTS_AT_ONCE = 256
"""Twice in a turn: before the verifier's look, and after it."""
INBOX_HIGH = 4_096
"""News waiting for the driver at which links are not read any further."""
FLOOR_EVERY_HEIGHTS = 64
LEVELS = {
    "equivocation_seen": logging.ERROR,
    "rollback_seen": logging.ERROR,
    "duties_not_offered": logging.WARNING,
    "evidence_not_offered": logging.WARNING,
    "message_rejected": logging.WARNING,
    "primary_unfair": logging.WARNING,
    "proposal_refused": logging.WARNING,
    "state_refused": logging.WARNING,
    "sync_refused": logging.WARNING,
}
"""Of the engine's notes; all others tell what is ordinary."""
Answered = Callable[[Sequence[Rejected | None]], None]
"""Called with what was said of each transaction of a group: None, or why not."""
_HandedIn: TypeAlias = tuple[Sequence[Transaction], Answered]

log = structlog.get_logger()


class StatementSigner(Protocol):
    """Signs agreement statements."""

    def sign(self, message: Message) -> Signature | None:
        """The signature; None where it will be posted as an OwnSigned, or P16 has to ask again."""


@dataclass(frozen=True, slots=True)
class ConsensusSigner:
    """Signs with a key that is at hand."""

    key: Ed25519Signer
    chain: ChainId

    def sign(self, message: Message) -> Signature:
        """The signature over the message's statement."""
        return self.key.sign(statement(self.chain, message))


@dataclass
class Driver:
    """The one owner of an engine."""

    engine: Engine
    ledger: LedgerStore
    state: StateStore
    links: PeerLinks
    signer: StatementSigner
    floor: SignFloor
    metrics: Metrics
    verify_threads: int
    on_executed: Callable[[BlockExecuted], None]
    surroundings: Surroundings = field(default_factory=Surroundings)
    on_handed_over: Callable[[HandOver], None] = lambda _: None
    """Gets what other nodes say about themselves."""
    on_archive: Callable[[Archive], None] = lambda _: None
    """Puts old blocks into archives, and posts Archived."""
    shelf: Shelf | None = None
    """None: this node takes no state."""
    state_writes: trio.Lock = field(default_factory=trio.Lock)
    """Held by who writes to the state store: that takes one at a time."""
    observers: ObserverLinks | None = None
    """To nodes without a vote, and from them; None: there are none."""
    verifier: Verifier = field(init=False)
    cpu_s: dict[str, float] = field(default_factory=lambda: dict.fromkeys(("engine", "store", "flush"), 0.0))
    """Processor time by phase, for the metrics; taken once a turn and once a write."""
    _inbox: deque[EngineEvent] = field(default_factory=deque)
    _wake: trio.Event = field(default_factory=trio.Event)
    _alarm: Alarm = field(default_factory=Alarm)
    _alarm_ms: int | None = None
    """When the engine wants to be called again."""
    _room: trio.Event = field(default_factory=trio.Event)
    _handed_in: list[_HandedIn] = field(default_factory=list)
    """Since the last turn."""
    _answers: dict[int, list[_HandedIn]] = field(default_factory=dict)
    _ticket: int = 0
    _floor_at: int = 0
    _block_at: float = 0.0
    """When the last block was executed; 0 before the first."""
    _flushes: deque[Flush] = field(default_factory=deque)
    _flush_wake: trio.Event = field(default_factory=trio.Event)

    def __post_init__(self) -> None:
        self.verifier = Verifier(self.engine.checker, self.post, self.verify_threads)

    @property
    def news_waiting(self) -> int:
        """Events not yet handled."""
        return len(self._inbox)

    @property
    def now(self) -> Now:
        """The moment, on both clocks of the machine."""
        return self.surroundings.now()

    # Called by others on this thread

    def post(self, event: EngineEvent) -> None:
        """News for the engine; taken up in the next turn."""
        self._inbox.append(event)
        self._wake.set()

    def submit(self, job: Submission) -> None:
        """Check a client's signatures, then call its `done`.

        While a block is under way it gets no turn of its own: votes bring one soon, and it would wait for them anyway.
        """
        self.verifier.ask_submission(job)
        latest_ms = self.now.monotonic_ms + RIDE_ALONG_MS
        if not len(self.engine.pool):
            self._wake.set()
        elif self._alarm_ms is None or latest_ms < self._alarm_ms:
            self._alarm_ms = latest_ms
            self._alarm.set(trio.current_time() + RIDE_ALONG_MS / 1000)

    def hand_in(self, transactions: Sequence[Transaction], answered: Answered) -> None:
        """Give checked transactions to the engine; `answered` is called with what it says of each."""
        self._handed_in.append((transactions, answered))
        self._wake.set()

    # Tasks

    async def run(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Recover, then serve until cancelled. Raises what stops a node: StoreError, Divergence."""
        await self._perform(self.engine.start())
        self.engine.executor.learn_tree()
        async with trio.open_nursery() as nursery:
            self.links.report_to(_FromLinks(self))
            nursery.start_soon(self._ring)
            nursery.start_soon(self.verifier.run)
            nursery.start_soon(self._flush_in_background)
            task_status.started()
            await self._turns()

    async def _turns(self) -> None:
        while True:
            await self._news()
            effects = self._ask_verifier(self._handle_news())
            self.verifier.check_few()
            effects += self._handle_news()
            wake = self.engine.next_wake()
            if wake is not None and wake <= self.now.monotonic_ms:
                effects += self._handle((Woke(),))
            if len(self._inbox) < INBOX_HIGH:
                self._room.set()
            await self._perform(effects)

    async def _news(self) -> None:
        """Return once there is something to do, and other tasks have had their turn."""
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

    def _handle_news(self) -> list[EngineEffect]:
        events: list[EngineEvent] = [self._all_handed_in()] if self._handed_in else []
        events += [self._inbox.popleft() for _ in range(min(EVENTS_AT_ONCE, len(self._inbox)))]
        return self._handle(events) if events else []

    def _handle(self, events: Iterable[EngineEvent]) -> list[EngineEffect]:
        began_s = time.thread_time()
        effects = [effect for event in events for effect in self.engine.handle(event, self.now)]
        self.cpu_s["engine"] += time.thread_time() - began_s
        return effects

    def _ask_verifier(self, effects: list[EngineEffect]) -> list[EngineEffect]:
        """The other effects. Checks wait for no write, and the answers to a few belong to the same turn."""
        others: list[EngineEffect] = []
        for effect in effects:
            if isinstance(effect, VerifyMessage | VerifyBatch):
                self._perform_one(effect)
            else:
                others.append(effect)
        return others

    def _all_handed_in(self) -> Submitted:
        """All of a turn is one event: what any event may make possible is looked at once for them."""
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
        """One turn: what the engine's own statements lead to belongs to it, until nothing more follows."""
        await self._note_silence()
        while effects:
            for effect in filter(goes_ahead, effects):
                self._perform_one(effect)
            writes = [effect.write for effect in effects if isinstance(effect, Write)]
            if writes:
                await self._write(writes)
            shelved = {
                key: value for effect in effects if isinstance(effect, Shelve) for key, value in effect.rows.items()
            }
            if shelved and self.shelf is not None:
                await self._disk("store", partial(self.shelf.put, shelved))
            follow: list[EngineEffect] = []
            for effect in filterfalse(goes_ahead, effects):
                follow += self._perform_one(effect)
            effects = follow
            await self._note_silence()

    async def _note_silence(self) -> None:
        """P20: what makes this life silent, or may yet, makes the next one silent as well."""
        replica, floor = self.engine.replica, self.floor
        first, found = replica.recovery.first_start, replica.recovery.found
        if found is not None and not floor.covers(*found, replica.epoch):
            await self.surroundings.disk(partial(floor.note_forgotten, *found, replica.epoch))
        if first != floor.first_start:
            await self.surroundings.disk(partial(floor.note_first_start, first))

    async def _write(self, writes: list[LedgerWrite]) -> None:
        started = time.perf_counter()
        await self._disk("store", partial(self.ledger.apply, writes))
        self.metrics.store_commits.inc()
        self.metrics.store_commit_seconds.observe(time.perf_counter() - started)
        if any(isinstance(write, AppendBlock) for write in writes):
            tip, replica = self.ledger.tip(), self.engine.replica
            is_due = tip >= self._floor_at + FLOOR_EVERY_HEIGHTS or self.floor.lost is not None
            # P20: as long as the key is silent here, the floor has to say why at the next start, and no longer.
            if is_due and replica.recovery.allows(replica.view):
                self._floor_at = int(tip)
                await self.surroundings.disk(partial(self.floor.raise_to, tip, replica.view, replica.epoch))

    async def _disk(self, phase: str, write: Callable[[], None]) -> None:
        def timed() -> None:
            began_s = time.thread_time()
            write()
            self.cpu_s[phase] += time.thread_time() - began_s  # one writer a phase, so nobody else adds to it

        await self.surroundings.disk(timed)

    def _perform_one(self, effect: EngineEffect) -> Iterable[EngineEffect]:
        match effect:
            case Write() | Shelve():
                pass
            case SignMessage():
                signature = self.signer.sign(effect.message)
                return () if signature is None else self._say(Signed(effect.message, signature))
            case VerifyMessage():
                self.verifier.ask_message(effect)
            case VerifyBatch():
                self.verifier.ask_batch(effect)
            case Transmit():
                self.links.send_many(effect.transmission.nodes, effect.transmission.body)
                if self.observers is not None:  # a node has a link of one kind
                    self.observers.send_many(effect.transmission.nodes, effect.transmission.body)
            case Disconnect():
                self.metrics.p2p_faults.inc()
                log.warning("peer_disconnected", **self._who(effect.node), reason=effect.reason)
                self.links.disconnect(effect.node, effect.reason)
                if self.observers is not None:
                    self.observers.drop(effect.node, effect.reason)
            case Answer():
                self._answer(effect)
            case BlockExecuted():
                self._note_block(effect)
                self.on_executed(effect)
            case Flush():
                self._flushes.append(effect)
                self._flush_wake.set()
            case Archive():
                self.on_archive(effect)
            case HandOver():
                self.on_handed_over(effect)
            case Reopen():
                raise StateTaken("the state that was taken from other members goes into the stores now")
            case Note():
                self._note(effect)
            case Stop():
                log.critical("node_stopped_itself", reason=effect.reason, is_divergence=effect.is_divergence)
                self.metrics.consensus_diverged.set(1 if effect.is_divergence else 0)
                raise effect.cause or (Divergence if effect.is_divergence else P2PLedgerError)(effect.reason)
        return ()

    def _say(self, signed: Signed) -> list[EngineEffect]:
        """Others get a vote before it is counted here: it may decide a block, which takes long to execute and write."""
        sent = self.engine.speech.directly(signed)
        if sent is not None:
            self._perform_one(sent)
        return self._handle((OwnSigned(signed, is_sent=sent is not None),))

    async def _flush_in_background(self) -> None:
        while True:
            while self._flushes:
                flush = self._flushes.popleft()
                async with self.state_writes:
                    await self._disk("flush", partial(self.state.flush, flush.flush))
                log.debug("state_flushed", height=flush.flush.height, keys=len(flush.flush.writes))
                self.post(Flushed(flush.flush.height))
            self._flush_wake = trio.Event()
            await self._flush_wake.wait()

    def hear(self, event: link_event.LinkEvent) -> None:
        """What has happened on a link to another member."""
        match event:
            case link_event.Frames():
                for body in event.bodies:
                    self.post(FromPeer(event.node, body))
            case link_event.Connected():
                log.info("link_came_up", **self._who(event.node))
                self.post(LinkUp(event.node))
            case link_event.Disconnected():
                log.info("link_went_down", **self._who(event.node), reason=event.reason)
                self.post(LinkDown(event.node))
            case link_event.LinkFailed():
                log.info("link_failed", **self._who(event.node), reason=event.reason)

    async def room(self) -> None:
        """Return once it has caught up with its news, so that whoever brings more is not read any faster."""
        while len(self._inbox) >= INBOX_HIGH:
            if self._room.is_set():
                self._room = trio.Event()
            await self._room.wait()

    # Counting

    def _note_block(self, effect: BlockExecuted) -> None:
        at = time.perf_counter()
        if self._block_at:
            self.metrics.consensus_block_interval_seconds.observe(at - self._block_at)
        self._block_at = at
        self.metrics.consensus_block_transactions.observe(len(effect.receipts))
        self.metrics.execution_transactions.inc(len(effect.receipts))
        for code, count in Counter(executed.receipt.code for executed in effect.receipts).items():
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

    def _who(self, node: NodeId) -> dict[str, object]:
        return {"node": node, "member": self._member(node.hex())}

    def _member(self, text: str) -> str | None:
        """Whose node or validator has this id, as notes have it."""
        charters = self.engine.charters
        nodes = {member.id.hex(): member.node for member in self.engine.replica.validators.members}
        node = nodes.get(text)
        return next((name for key, name in charters.names.items() if key == node or key.hex() == text), None)


@dataclass(frozen=True, slots=True)
class _FromLinks:
    """What links report to: while the driver is behind with its news, they wait in a line and read nothing."""

    driver: Driver
    line: trio.StrictFIFOLock = field(default_factory=trio.StrictFIFOLock)

    def send_nowait(self, event: link_event.LinkEvent) -> None:
        if self.driver.news_waiting >= INBOX_HIGH or self.line.locked():
            raise trio.WouldBlock
        self.driver.hear(event)

    async def send(self, event: link_event.LinkEvent) -> None:
        async with self.line:
            await self.driver.room()
            self.driver.hear(event)
