"""The engine: all of a node's logic as one state machine, run by both the real node's driver and the simulator.

Each event comes with the current time, and `handle` returns the effects to perform in order. All Writes of one turn are
made durable first; only the node's own batches may be sent before that. The engine owns the replica, the executor, the
pools and the router. Each of them makes its own decisions, and the engine passes events between them.
"""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from typing import assert_never

from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.consensus import effects as do
from p2pledger.consensus import events as replica_event
from p2pledger.consensus.forks import ForkError
from p2pledger.consensus.journal import BlockRecord, CommittedRecord, EvidenceRecord, HaltRecord
from p2pledger.consensus.replica import Replica
from p2pledger.engine import events as on
from p2pledger.engine import messages as wire
from p2pledger.engine.admission import Admission
from p2pledger.engine.catchup import Catchup
from p2pledger.engine.certificates import DEADLINE as CERTIFICATES
from p2pledger.engine.dissemination import FETCH_RETRY_MS, Bodies, Dissemination, transmit
from p2pledger.engine.epochs import EpochEndWatcher, load_epoch_configs
from p2pledger.engine.events import Disconnect, EngineEffect, Note, Now, SignMessage, Stop, Write
from p2pledger.engine.evidence import DEADLINE as EVIDENCE
from p2pledger.engine.evidence import Evidence
from p2pledger.engine.executor import Executor, RootMismatch
from p2pledger.engine.flush_policy import FlushPolicy
from p2pledger.engine.gossip import Router
from p2pledger.engine.late_evidence import LateEvidence
from p2pledger.engine.lines.keeper import LineKeeper
from p2pledger.engine.mempool import Mempool
from p2pledger.engine.message_sender import MessageSender
from p2pledger.engine.node_account import NodeAccount
from p2pledger.engine.observer_feed import DEADLINE as OBSERVERS
from p2pledger.engine.observer_feed import ObserverFeed
from p2pledger.engine.peer_activity import PeerActivity
from p2pledger.engine.peer_heights import PeerHeights
from p2pledger.engine.ports import (
    AppendBlock,
    LedgerStore,
    PutBody,
    PutJournal,
    ReserveSerials,
    StagingStore,
    StateStore,
)
from p2pledger.engine.primary_watch import PrimaryWatch
from p2pledger.engine.proposer import Proposer
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.restart_queries import RestartQueries
from p2pledger.engine.sealing import SealPolicy
from p2pledger.engine.signature_checks import SignatureChecker
from p2pledger.engine.statesync.transfers import Transfers
from p2pledger.engine.timers import Timers
from p2pledger.engine.view_follower import ViewFollower
from p2pledger.engine.vote_checks import VoteChecks
from p2pledger.execution.contract import Rulebook
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Divergence, InvalidInput, UnknownRules
from p2pledger.primitives.ids import Height, NodeId, ValidatorId

ANNOUNCE_MS = 1_000
_NOT_FOR_HEADERS = (wire.ADDRESS_WANTED, wire.SHARES_WANTED, wire.LINES_HELD)


class Engine:
    """The state machine of one node on one chain."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        rules: Rulebook,
        node_key: SigningKey,
        validator: ValidatorId | None,
        ledger: LedgerStore,
        state: StateStore,
        now: Now,
        mempool: Mempool | None = None,
        *,
        life: int,
        staging: StagingStore | None = None,
        is_observer: bool = False,
    ) -> None:
        """Wire up a node's parts.

        `life` is a random number chosen at each start, so that a reply meant for an earlier run is not mistaken for a
        current one. `is_observer` means that the node's links go to nodes that send it blocks but no votes.
        """
        self.founding, self._is_observer = founding, is_observer
        self.charters = load_epoch_configs(founding, ledger)
        self.checker = SignatureChecker(self.charters, rules)
        self.chain, self.me = founding.chain, NodeId(node_key.public)
        self.validator, self._rules, self._life, self._ledger = validator, rules, life, ledger
        self._generations: dict[str, int] = {}
        self._stopped = self._is_performing = False
        self.is_paused = False
        """Whether the driver withholds all events until the state store catches up. We then hear of no new blocks."""
        self._is_mere_vote = False
        """Whether the present event only queued or counted a vote. In a large consortium, nearly all events do."""
        self._replica_events: deque[replica_event.Event] = deque()
        self.view_changes = 0
        self.epoch_began_ms: int | None = None
        """The monotonic time at which this node last entered a new epoch, or None if it has not since it started."""
        executor = self.executor = Executor(self.charters, rules, ledger, state)
        mempool = Mempool() if mempool is None else mempool
        self._ending = EpochEndWatcher(self.charters, executor)
        # Nodes of 0.1.0 took their serials from the clock and reserved none.
        self.router = Router(self.chain, node_key, founding.names, max(ledger.reserved_serial(), now.wall_ms << 16))
        timers = self._timers = Timers(now)
        self._batches = Dissemination(founding, node_key, self.router, ledger, executor, mempool, timers)
        self.pool, self._overload = self._batches.pool, self._batches.overload
        self.admission = Admission(founding, executor, mempool, self.pool)
        self._account = NodeAccount(founding, node_key, executor, self.admission, timers)
        charter = self.charters.at(Height(ledger.tip() + 1))
        self.evidence = Evidence(charter, self.me, self._account, executor, timers, lambda: self.is_at_tip)
        self._late_evidence = LateEvidence()
        self._limit = RateLimit(timers)
        self._serving = ObserverFeed(self.router, ledger, timers, self._limit)
        self._transfers = Transfers(founding, executor, ledger, staging, self.router, timers, self._limit)
        self.flushing = FlushPolicy(executor, ledger, timers, self._transfers.shown)
        self.lines = LineKeeper(
            executor, self.router, timers, self._limit, lambda: self.replica.validators, lambda: self.is_at_tip
        )
        self._set_up_epoch(charter)

    def _set_up_epoch(self, charter: EpochConfig) -> None:
        """Create the replica and every other part that lasts for one epoch. Raise UnknownRules if we cannot run it."""
        if charter.rules not in self._rules:
            raise UnknownRules(charter.rules, max(self._rules), charter.boundary.height + 1)
        seat = self.validator if self.validator in charter.validators else None
        replica, timers, router, executor = Replica(charter, seat), self._timers, self.router, self.executor
        self.replica = replica
        self.flushing.position = sum(member.node < self.me for member in charter.validators.members)
        self._votes = VoteChecks(replica)
        self.peer_activity = PeerActivity(replica, timers)
        self._watch = PrimaryWatch(replica, self._batches, timers)
        self._following = ViewFollower(replica, router, timers, self._tell)
        catchup = self._catchup = Catchup(
            self.charters, replica, router, executor, self._ledger, timers, self._transfers, self._serving
        )
        self.syncer = catchup.syncer
        self.syncer.follows = self._is_observer and seat is None
        self._heads = PeerHeights(self.charters, replica, router, self._ledger, catchup, self._following, self._tell)
        self.sealing = SealPolicy(replica, executor, self._batches, router, timers)
        self._proposing = Proposer(
            replica, executor, self._batches, timers, self._tell, catchup.known_header, self.peer_activity, self.sealing
        )
        self._inquiries = RestartQueries(self.charters, replica, (self._life + charter.epoch) % 2**64)
        self.speech = MessageSender(replica, router, self._inquiries, lambda: self._stopped)
        for part in (self._account, self._batches, self.evidence, router):
            part.follow(charter)
        self.admission.has_seat = self.me in self._batches.origins

    # Start

    def start(self) -> list[EngineEffect]:
        """Recover from the stores and return the first effects. Raise StoreError, or Divergence if the node
        has halted.
        """
        tip, records = self._ledger.tip(), self._ledger.journal()
        for record in records:
            if isinstance(record, EvidenceRecord):
                self.evidence.recall(record)
            if isinstance(record, HaltRecord):
                raise Divergence(
                    f"this node halted itself: {record.reason}; resynchronise it with 'p2pledger node resync' "
                    "before starting again"
                )
        try:
            self.executor.recover(tip)
        except RootMismatch as error:
            return self._halt(error)
        missed = list(self._ending.missed(self.executor.last, self._switch_epoch))
        self.replica.restore(records, self._ledger.block(tip), lambda header: self._batches.bodies(header) is not None)
        self.replica.ballots.last = self._ending.last
        open_headers = [record.header for record in records if isinstance(record, BlockRecord)]
        self._batches.resume(tip == self.founding.header.height, open_headers)
        done = [*missed, *self._perform(self.replica.start())]
        self._timers.after("announce", ANNOUNCE_MS)
        self._catchup.certificates.schedule_check()
        return done

    def next_wake(self) -> int | None:
        """Return the monotonic time at which the driver must send `WakeUpFired`, or None."""
        return self._timers.next()

    @property
    def is_at_tip(self) -> bool:
        """Whether this node is near the chain's tip: it has asked for its peers' heights, and none is far ahead."""
        replica = self.replica
        return not (replica.recovery.is_waiting or self.syncer.is_active or replica.is_halted or self.is_paused)

    # Events

    def handle(self, event: on.EngineEvent, now: Now) -> list[EngineEffect]:
        """Process an event and return the effects to perform, in order."""
        if self._stopped:
            return []
        self._timers.now, self._is_mere_vote = now, False
        done: list[EngineEffect] = []
        try:
            done.extend(self._dispatch(event, now))
            if not (self._is_mere_vote and all(isinstance(effect, on.VerifyMessage) for effect in done)):
                done += self._after()
        except RootMismatch as error:
            # Persist the earlier writes, so that the ledger ends just below the disputed header, but send nothing.
            return [*(effect for effect in done if isinstance(effect, Write)), *self._halt(error)]
        except ForkError as error:
            return [*(effect for effect in done if isinstance(effect, Write)), *self._halt_on_fork(error)]
        return done

    def handle_all(self, events: Iterable[on.EngineEvent], clock: Callable[[], Now]) -> list[EngineEffect]:
        """Process several events, each at the time that `clock` then gives."""
        return [effect for event in events for effect in self.handle(event, clock())]

    def _halt(self, error: RootMismatch) -> list[EngineEffect]:
        """Stop the node, and record the divergence so that it stays stopped across restarts (P22)."""
        self._stopped = True
        return [Write(PutJournal(HaltRecord(str(error), error.header))), Stop(str(error), is_divergence=True)]

    def _halt_on_fork(self, error: ForkError) -> list[EngineEffect]:
        """Halt as the replica does when it finds a fork itself: journal the proof, and stay stopped (P7)."""
        self.replica.is_halted = True
        effects = (do.Persist(error.proof), do.Persist(HaltRecord(str(error))), do.Halt(str(error)))
        return [done for effect in effects for done in self._perform_one(effect)]

    def _dispatch(self, event: on.EngineEvent, now: Now) -> Iterator[EngineEffect]:
        match event:
            case on.FromPeer():
                return self._on_body(event.node, event.node, event.body)
            case on.MessageVerified():
                return self._on_verified(event.verified)
            case on.MessageBad():
                return self._on_bad(event)
            case on.BatchVerified():
                self._batches.on_verified(event, self._proposing.wanted_headers())
                return self._proposing.try_again()
            case on.OwnSigned():
                return self._on_own(event)
            case on.Submitted():
                return iter((self.admission.answer(event, now),))
            case on.DutiesDue():
                return self._account.on_duties_due(event)
            case on.ProofWanted():
                self.sealing.want(event.height)
                return iter(())
            case on.WakeUpFired():
                return self._on_woke()
            case on.LinkUp():
                return self._on_link_up(event.node)
            case on.LinkDown():
                self.peer_activity.loses(event.node)
                self._following.loses(event.node)
                self.lines.on_link(event.node)
                return transmit(self.router.link_down(event.node))
            case on.Flushed() | on.Archived():
                return self.flushing.hear(event)
            case on.LinesWritten():
                self.lines.on_written()
                return iter(())
            case on.ObserverLinked():
                return self._serving.link(event)
            case _:
                assert_never(event)

    def _after(self) -> list[EngineEffect]:
        """Do the work that any event may have made possible."""
        entered = self._ending.take()
        done = [] if entered is None else list(self._enter(entered))
        if self._stopped:
            return done
        done += [*self._batches.seal_due(), *self.sealing.update(), *self._proposing.build_due()]
        done += self._update_work()
        self._overload.watch(self.pool.transactions)
        done += self._catchup.ask_range()
        done += self.flushing.due()
        done += self.lines.due()
        serial = self.router.reserve()
        return done if serial is None else [*done, Write(ReserveSerials(serial))]

    def _tell(self, event: replica_event.Event) -> Iterator[EngineEffect]:
        """Queue an event for the replica. Its effects are performed after all those that the replica
        returned earlier.
        """
        self._replica_events.append(event)
        if not self._is_performing:
            yield from self._perform([])

    # The replica's effects

    def _perform(self, effects: Iterable[do.Effect]) -> Iterator[EngineEffect]:
        assert not self._is_performing
        self._is_performing = True
        try:
            for effect in effects:
                yield from self._perform_one(effect)
            while self._replica_events:
                for effect in self.replica.handle(self._replica_events.popleft()):
                    yield from self._perform_one(effect)
        finally:
            self._is_performing = False

    def _perform_one(self, effect: do.Effect) -> Iterator[EngineEffect]:
        match effect:
            case do.Persist():
                if isinstance(effect.record, BlockRecord):
                    yield from self._batches.keep(effect.record.header)
                yield Write(PutJournal(effect.record))
            case do.Broadcast():
                if not self.replica.is_primary:
                    self._batches.note_own(effect.message)
                yield SignMessage(effect.message)
            case do.SendSigned() | do.SendCertificate() | do.SendStatus() | do.SendInquiry():
                yield from self.speech.say(effect)
            case do.SetTimer():
                self._timers.after(effect.timer, effect.delay_ms)
                self._generations[effect.timer] = effect.generation
            case do.StopTimer():
                self._timers.cancel(effect.timer)
            case do.BuildProposal():
                self._proposing.ask_build(effect)
            case do.CheckProposal():
                yield from self._proposing.check(effect)
            case do.FetchHeader():
                yield from self._catchup.fetch_header(effect.height, effect.block_hash)
            case do.FetchBodies():
                yield from self._proposing.hold(effect.header)
            case do.CommitBlock():
                yield from self._commit(effect.record)
            case do.SyncBlocks():
                yield from self._catchup.aim(effect.certificate)
            case do.ViewEntered():
                self._reset_watches()
                self._proposing.view_changed()
                yield Note("view_entered", (("view", effect.view),))
            case do.ViewLeft():
                self.view_changes += 1
                self._reset_watches()
                self._proposing.view_changed()
                yield Note("view_left", (("view", effect.view), ("target", effect.target)))
                yield from self._batches.announce(sorted(self.router.links))  # P9
            case do.ReportEquivocation():
                yield from self.evidence.keep(EvidenceRecord(effect.first, effect.second))
                yield Note("equivocation_seen", (("author", effect.first.message.author.hex()),))
            case do.ReportRollback():
                forgotten = effect.forgotten
                yield Note("rollback_seen", (("kind", type(forgotten).__name__), ("view", forgotten.view)))
            case do.Halt():
                self._stopped = True
                yield Stop(f"the chain has forked: {effect.reason}", is_divergence=False)
            case _:
                assert_never(effect)

    def _reset_watches(self) -> None:
        """Restart the timeouts with which we watch the primary and the other validators."""
        self._watch.view_changed()
        self._following.reset_waiting()

    def _on_own(self, event: on.OwnSigned) -> Iterator[EngineEffect]:
        self.peer_activity.on_peer_message(self.me, wire.Agreement(event.signed))
        yield from self.speech.own(event)
        yield from self._tell(replica_event.Received(replica_event.Verified(event.signed)))

    # Epochs

    def _switch_epoch(self, charter: EpochConfig) -> None:
        """Create the next epoch's replica. A silence carries over, but locks and votes do not (P20)."""
        before = self.replica.recovery
        self._set_up_epoch(charter)
        self.replica.recovery.follow(before, charter.epoch)

    def _enter(self, charter: EpochConfig) -> Iterator[EngineEffect]:
        """Start the next epoch (P18)."""
        for name in self._generations:
            self._timers.cancel(name)
        self._replica_events.clear()
        try:
            self._switch_epoch(charter)
        except UnknownRules as error:  # the epoch's last block becomes durable first
            self._stopped = True
            yield Stop(str(error), is_divergence=False, cause=error)
            return
        self.epoch_began_ms = self._timers.now.monotonic_ms
        yield Note("epoch_entered", (("epoch", charter.epoch), ("height", charter.boundary.height + 1)))
        yield from self._perform(self.replica.start())
        for node in sorted(self.router.links):
            yield from self.speech.greet(node)
        self._catchup.certificates.schedule_check()

    # Peers

    def _on_link_up(self, node: NodeId) -> Iterator[EngineEffect]:
        self.lines.on_link(node)
        yield from transmit(self.router.link_up(node))
        yield from self.speech.greet(node)
        yield from self._batches.announce([node])

    def _on_body(self, link: NodeId, origin: NodeId, body: bytes) -> Iterator[EngineEffect]:
        try:
            message = wire.parse_message(body)
            yield from self._on_message(link, origin, message)
        except InvalidInput as error:
            yield Disconnect(link, str(error))

    def _on_message(self, link: NodeId, origin: NodeId, message: wire.PeerMessage) -> Iterator[EngineEffect]:
        """Handle a peer's message. `link` delivered it and `origin` wrote it; they differ if it was relayed."""
        if link in self.router.served and not isinstance(message, wire.ObserverQuestion):
            return
        self.peer_activity.on_peer_message(origin, message)
        match message:
            case wire.Agreement():
                yield from self._votes.on_message(origin, message.signed)
                self._is_mere_vote = self._votes.is_enabled
            case wire.Certified():
                yield from self._heads.on_certificate(link, message.certificate)
            case wire.Status():
                if self._limit.allows_request(origin, message):
                    yield from self._heads.on_status(origin, message)
            case wire.Inquiry():
                if (answer := self._inquiries.answer(origin, message)) is not None:
                    yield from transmit(self.router.send(origin, answer))
            case wire.InquiryAnswer():
                heard = self._inquiries.heard(origin, message)
                if heard is not None:
                    yield from self._tell(heard)
            case wire.BatchPush():
                yield from self._batches.on_push(origin, message.data)
            case wire.BatchAnnounce():
                yield from self._batches.on_announce(origin, message)
            case wire.BatchRequest():
                yield from self._limit.paid(origin, self._batches.on_request(origin, message))
            case wire.HeaderRequest() if message.block_hash not in _NOT_FOR_HEADERS:
                yield from self._catchup.answer_header(origin, message)
            case wire.HeaderReply():
                if self._catchup.learn(message.header):
                    yield from self._tell(replica_event.HeaderLearned(message.header))
            case wire.RangeRequest():
                if self._limit.allows_request(origin, message):
                    yield from self._limit.paid(origin, self._catchup.answer_range(origin, message))
            case wire.RangeReply():
                yield from self._on_range(origin, message)
            case wire.Transfer():
                yield from self._transfers.hear(origin, message)
            case wire.SealRequest():
                self.sealing.hear(origin, message)
            case (
                wire.LinesRequest()
                | wire.LinesReply()
                | wire.LinesHeld()
                | wire.ChunksRequest()
                | wire.ChunksReply()
                | wire.HeaderRequest(block_hash=wire.LINES_HELD)
            ):
                yield from self.lines.hear(origin, message)
            case wire.LiveLinks():
                self.router.learn_links(link, message)
            case (
                wire.ConditionRequest()
                | wire.ConditionAnswer()
                | wire.ForwardRequest()
                | wire.ForwardAnswer()
                | wire.HeaderRequest()
                | wire.ClientAddress()
                | wire.SharesHeld()
            ):
                yield on.HandOver(origin, message)
            case wire.Relay():
                yield from self._on_relay(link, message)
            case _:
                assert_never(message)

    def _on_relay(self, link: NodeId, relay: wire.Relay) -> Iterator[EngineEffect]:
        inner, carried = self.router.on_relay(link, relay)
        yield from transmit(carried)
        if inner is not None:
            yield from self._on_relayed(link, relay.origin, inner)

    def _on_relayed(self, link: NodeId, origin: NodeId, body: bytes) -> Iterator[EngineEffect]:
        """Handle a relayed message. Any fault in it is blamed on its origin, never on the node that relayed it."""
        try:
            message = wire.parse_message(body)
            if isinstance(message, wire.LiveLinks) or (isinstance(message, wire.Relay) and message.origin != self.me):
                raise InvalidInput(f"{type(message).__name__} inside a relayed message is not allowed")
            yield from self._on_message(link, origin, message)
        except InvalidInput as error:
            yield Note("message_rejected", (("node", origin.hex()), ("reason", str(error))))

    def _on_verified(self, verified: replica_event.Verified) -> Iterator[EngineEffect]:
        self._following.on_peer_message(verified.signed.message)
        yield from self._tell(replica_event.Received(verified))
        # Like spares, this is left out of earlier protocol versions, whose simulations must repeat from a seed.
        rival = self._late_evidence.rival_of(verified.signed) if self._votes.is_enabled else None
        if rival is not None and rival.message.author not in self.evidence.kept:
            yield from self._perform_one(do.ReportEquivocation(rival, verified.signed))
        yield from self._votes.on_verified(verified.signed.message)
        self._is_mere_vote = self._votes.is_short_of_quorum(verified.signed.message)

    def _on_bad(self, event: on.MessageBad) -> Iterator[EngineEffect]:
        yield from self._votes.on_failed(event.node)
        is_current = event.epoch == self.charters.newest.epoch
        self._batches.on_bad(event.batch, event.faulty_origin if is_current else None)
        blamed = event.node if event.is_forged else event.faulty_origin or event.node
        yield Note("message_rejected", (("node", blamed.hex()), ("reason", event.reason)))
        if event.is_forged and event.node in self.router.links:
            yield Disconnect(event.node, event.reason)

    def _update_work(self) -> Iterator[EngineEffect]:
        """Tell the replica when a block becomes needed, or is no longer needed, so it can run its timer (P8)."""
        has_work = bool(len(self.pool) or len(self.admission.mempool)) or self._proposing.wants_empty_block()
        if self.peer_activity.set_has_work(has_work):
            yield from self._tell(replica_event.WorkChanged(has_work))

    # Committing

    def _commit(self, record: CommittedRecord) -> Iterator[EngineEffect]:
        header = record.header
        if self.executor.has_applied(header):  # Block sync has already applied it (P21).
            return
        bodies = self._batches.bodies(header)
        assert bodies is not None, "the replica commits what is held"
        yield from self._batches.keep(header)  # Store them again: the journal may have pruned them with a rival block.
        yield from self._apply(record, bodies)
        self.syncer.reached(header.height)

    def _apply(self, record: CommittedRecord, bodies: Bodies) -> Iterator[EngineEffect]:
        """Execute, append and report a committed block. Both consensus and block sync use this one path."""
        header = record.header
        effects = self.executor.apply(header, bodies)
        self.peer_activity.on_block(header.height)
        self._limit.chain_grew(sum(sum(map(len, batch.transactions)) for batch, _ in bodies))
        yield Write(AppendBlock(self._catchup.certificates.beside(record)))
        self._serving.on_block()
        yield from self._ending.check_epoch_end(header, self.replica, self._tell)
        self._batches.judge(header, bodies, effects)
        self._batches.ordered(header, bodies)
        yield on.BlockExecuted(header.height, effects.receipts, effects.receipt_keys, effects.root, effects.alarms)

    # Ranges

    def _on_range(self, node: NodeId, reply: wire.RangeReply) -> Iterator[EngineEffect]:
        """Apply the certified blocks in a sync reply that extend our tip (P21)."""
        yield from self._catchup.certificates.take(node, reply)
        checked = self._catchup.check(node, reply)
        if isinstance(checked, Note):
            yield checked
            return
        for record, bodies, raw in checked:
            yield from [Write(PutBody(key, data)) for key, data in zip(record.header.batches, raw, strict=True)]
            yield from self._apply(record, bodies)
            yield from self.flushing.due()
        if checked:
            last = checked[-1][0].header
            self.syncer.reached(last.height)
            if not self.syncer.follows:  # An observer gets every block this way, so it does not log them.
                yield Note("blocks_synced", (("height", last.height),))
            if last.height == reply.certificate.height:  # Otherwise the rest is requested next.
                yield from self._tell(replica_event.CaughtUp(last, reply.certificate))

    # Time

    def _on_woke(self) -> Iterator[EngineEffect]:
        if self._timers.woke_up_late(self._overload.pause_ms):  # This node was paused (P8).
            self._reset_watches()
            self._timers.postpone("progress", self.replica.parameters.timeout_ms)
        self._overload.on_wake_up()
        for name in self._timers.take_due():
            if name in {"progress", "retransmit"}:
                yield from self._tell(replica_event.TimerFired(name, self._generations[name]))  # type: ignore[arg-type]
            elif name == "fetch":
                yield from self._proposing.try_again()
                yield from self._catchup.fetch_headers_again(self.replica.committed)
                if self._proposing.is_waiting:
                    self._timers.after("fetch", FETCH_RETRY_MS)
            elif name == CERTIFICATES:
                yield from self._catchup.certificates.due()
            elif name == OBSERVERS:
                yield from self._serving.due(self._catchup.range_from)
            elif name == EVIDENCE:
                yield from self.evidence.offer_due()
            elif name == "announce":
                self._timers.after("announce", ANNOUNCE_MS)
                self.admission.has_seat = self._batches.refresh_origins()
                yield from self._batches.announce(sorted(self.router.links))
                complaint = self._watch.complaint()
                if complaint is not None:
                    yield Note("primary_unfair", (("view", complaint.view),))
                    yield from self._tell(complaint)
                yield from self._following.act()
