"""Run one real replica on an in-memory journal, with trivial stand-ins for block bodies, clocks and links.

A `Host` performs effects in the same order as a node's driver: first a turn's writes, durably, and then the rest. The
simulation may crash it between any two. Messages travel as immutable objects. Each goes through the real verification
only once, because the result is the same for every receiver.
"""

from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Protocol, TypeAlias, assert_never

from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs, first_epoch_config
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.journal import BlockRecord, CommittedRecord, EvidenceRecord, VoteRecord
from p2pledger.consensus.messages import Certificate, Message, Signed, slot, statement
from p2pledger.consensus.replica import Replica
from p2pledger.consensus.verification import verify_message
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutJournal
from p2pledger.moved import names_of
from p2pledger.node.storage.memory import MemoryLedgerStore
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import BlockHash, Height, Millis, ValidatorId
from p2pledger.sim.byzantine_engine import disable_rollback_detection
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.core.checker import CoreChecker
from p2pledger.sim.core.signatures import Signatures

TURN_EVENTS_MAX = 1_000
"""The maximum number of events that one incoming event may cause at a host. More than this indicates an
endless loop.
"""
STATUS_MS = 20
"""The minimum interval between replies to one validator's Status messages, as in the engine (P23)."""


@dataclass(frozen=True, slots=True)
class HostInquiry:
    """A starting host's request to its peers for any consensus messages that it signed earlier (P20).

    Replies repeat the request's serial number.
    """

    serial: int


@dataclass(frozen=True, slots=True)
class HostAnswer:
    """The reply to a `HostInquiry`."""

    serial: int
    own: tuple[Signed, ...]


Wire: TypeAlias = Signed | Certificate | do.SendStatus | HostInquiry | HostAnswer
"""Any message between hosts."""


def block_on(parent: Header, now: int, salt: bytes) -> Header:
    """Return an empty block that is unique to its parent, time and salt. The salt has at most 32 bytes."""
    return replace(
        parent,
        height=Height(parent.height + 1),
        parent=parent.hash,
        time_ms=Millis(max(parent.time_ms + 1, WALL_START_MS + now)),
        transaction_root=salt.ljust(32),
    )


class CachingVerifier:
    """The real verification of messages and certificates, with the result cached for each object."""

    def __init__(self, founding: VerifiedGenesis, signatures: Signatures) -> None:
        self.signatures = signatures
        self._founding = founding
        self._charters = EpochConfigs(founding)
        self._verdicts: dict[int, tuple[Signed, on.Received | None]] = {}
        self._certificates: dict[int, tuple[Certificate, bool]] = {}

    def received(self, signed: Signed) -> on.Received | None:
        """Return the event for a received message, or None if it fails verification."""
        judged = self._verdicts.get(id(signed))
        if judged is None:
            try:
                verified = self.verified(signed)
                judged = (signed, on.Received(verified))
            except InvalidInput:
                judged = (signed, None)
            self._verdicts[id(signed)] = judged
        return judged[1]

    def verified(self, signed: Signed) -> on.Verified:
        """Verify a message as a real node does. Raises InvalidInput."""
        return verify_message(signed, self._charters, self.signatures.verify)

    def is_good(self, certificate: Certificate) -> bool:
        """Return whether a commit certificate is valid. The engine makes this check before it tells the replica."""
        judged = self._certificates.get(id(certificate))
        if judged is None:
            founding = self._founding
            try:
                check_certificate(certificate, founding.chain, founding.validators, self.signatures.verify)
                judged = (certificate, certificate.kind == "commit" and certificate.epoch == 0)
            except InvalidInput:
                judged = (certificate, False)
            self._certificates[id(certificate)] = judged
        return judged[1]


class HostSurroundings(Protocol):
    """The simulated environment in which a host runs."""

    now: int
    judge: CoreChecker
    door: CachingVerifier

    def signing(self, host: "Host") -> None:
        """Note that the host is about to sign a vote. May raise to crash the host."""

    def writing(self, host: "Host", writes: list[LedgerWrite]) -> None:
        """Note that the host is about to write. May raise to crash the host, or make the write fail."""

    def broadcast(self, host: "Host", wire: Wire) -> None:
        """Send a message to all other hosts."""

    def send(self, host: "Host", to: ValidatorId, wire: Wire) -> None:
        """Send a message to one validator."""

    def set_timer(self, host: "Host", timer: do.SetTimer) -> None:
        """Schedule a timer, which fires unless the host crashes first."""

    def build(self, host: "Host", order: do.BuildProposal) -> None:
        """Send the host a ProposalBuilt event once there is something to propose."""

    def obtain(self, host: "Host", block_hash: BlockHash, answer: on.Event) -> bool:
        """Return whether the host gets a block immediately. If not, send it `answer` later if a peer has the block."""

    def sync(self, host: "Host", certificate: Certificate) -> None:
        """Let the host catch up from a reachable peer."""

    def wrote(self, host: "Host", writes: list[LedgerWrite]) -> None:
        """Note that the writes are durable. May raise to crash the host."""


class Host:
    """One simulated validator, or one of the two copies of a validator that runs twice.

    Its store survives a crash; its replica does not.
    """

    def __init__(self, index: int, seat: int, founding: VerifiedGenesis, environment: HostSurroundings) -> None:
        self.index = index
        self.seat = seat
        self.founding = founding
        self.id = founding.validators.members[seat].id
        self.is_honest = True
        self.incarnation = 0
        self.is_running = False
        self.store = MemoryLedgerStore(founding.chain, founding.header.hash)
        self.held: set[BlockHash] = set()
        """The blocks whose bodies this host has."""
        self.timers: dict[str, int] = {}
        """The latest generation requested for each timer."""
        self.order: do.BuildProposal | None = None
        """A request to build a proposal, waiting until there is work."""
        self.on_event: Callable[[on.Event], None] | None = None
        """Sees each event from outside before the replica does."""
        self._around = environment
        self.settled = Height(0)
        """The height that another copy of this validator has reached (P25)."""
        self._journalled: dict[tuple[int, int, int, int], Message] = {}
        """Every message ever journalled here. It is kept separately because the store prunes its journal."""
        self._evidence: set[ValidatorId] = set()
        self._asked_at: dict[ValidatorId, int] = {}
        self.replica = Replica(first_epoch_config(founding), self.id)

    @property
    def is_superseded(self) -> bool:
        """Whether another copy of this validator has become the active one."""
        return False

    # Starting and stopping

    def start(self) -> None:
        """Restore the replica from its journal and start it. It begins by querying its peers (P20)."""
        self.incarnation += 1
        self.is_running = True
        self.timers, self.order = {}, None
        self.replica = Replica(first_epoch_config(self.founding), self.id)
        if not self.is_honest:
            disable_rollback_detection(self.replica)
        tip = self.store.tip()
        records = self.store.journal()
        self.held = self.kept([record.header.hash for record in records if isinstance(record, BlockRecord)])
        self.held.update(self.ledger())
        self.replica.restore(records, self.store.block(tip) if tip else None, lambda each: each.hash in self.held)
        self.replica.recovery.settled = self.settled
        self._evidence = {record.first.message.author for record in records if isinstance(record, EvidenceRecord)}
        self.perform([], self.replica.start())

    def kept(self, journalled: list[BlockHash]) -> set[BlockHash]:
        """Return the uncommitted blocks whose bodies this host has: every block in its vote journal (P16b)."""
        return {*journalled}

    def stop(self) -> None:
        """Crash the host. Only its store survives."""
        self.incarnation += 1
        self.is_running = False
        self.store = self.store.reopened()

    def empty_disk(self) -> None:
        """Erase everything that the host has written."""
        self.store = MemoryLedgerStore(self.founding.chain, self.founding.header.hash)
        self._journalled.clear()

    def ledger(self) -> list[BlockHash]:
        """Return the hashes of the committed blocks, starting at height 1."""
        return [self.store.committed_hash(Height(height)) for height in range(1, self.store.tip() + 1)]

    # Incoming events

    def receive(self, author: ValidatorId, wire: Wire) -> None:
        """Handle a message from `author`."""
        match wire:
            case Signed():
                if self.replica.wants_message(wire):
                    received = self._around.door.received(wire)
                    if received is not None:
                        self.turn(received)
            case do.SendStatus():
                if self._around.now - self._asked_at.get(author, -STATUS_MS) >= STATUS_MS:
                    self._asked_at[author] = self._around.now
                    self.turn(on.PeerStatus(author, wire.epoch, wire.view, wire.is_active, wire.committed))
            case Certificate():
                if wire.height > self.replica.committed and self._around.door.is_good(wire):
                    self.turn(on.CertificateReceived(wire))
            case HostInquiry():
                own = tuple(self.replica.latest_messages_of(author))[:8]
                self._around.send(self, author, HostAnswer(wire.serial, own))
            case HostAnswer():
                if wire.serial == self.incarnation and self.replica.recovery.is_waiting:
                    self.turn(
                        on.RestartQueryAnswered(author, tuple(self._around.door.verified(own) for own in wire.own))
                    )
            case _:
                assert_never(wire)

    def turn(self, event: on.Event) -> None:
        """Pass an event to the replica, and perform the resulting effects."""
        if self.on_event is not None:
            self.on_event(event)
        effects = self.replica.handle(event)
        if effects:
            self.perform([], effects)

    def perform(self, events: list[on.Event], effects: list[do.Effect]) -> None:
        """Perform effects, and handle the events that result from them, until none is left."""
        self._perform(effects, events)
        for following in events:  # the list grows during the loop
            assert len(events) < TURN_EVENTS_MAX, "the replica keeps producing events within one turn"
            self._perform(self.replica.handle(following), events)

    # Effects

    def _perform(self, effects: Iterable[do.Effect], events: list[on.Event]) -> None:  # noqa: PLR0915
        writes = self._writes(effects)
        if writes:
            self.write(writes)
        for effect in effects:
            match effect:
                case do.Persist():
                    pass  # written
                case do.SetTimer():
                    self.timers[effect.timer] = effect.generation
                    self._around.set_timer(self, effect)
                case do.StopTimer():
                    self.timers.pop(effect.timer, None)
                case do.Broadcast():
                    events += self.say(effect.message)
                case do.CommitBlock() | do.ViewEntered() | do.ViewLeft():
                    pass
                case do.SendSigned():
                    self._send(effect.to, effect.signed)
                case do.SendCertificate():
                    self._send(effect.to, effect.certificate)
                case do.SendStatus():
                    self._around.broadcast(self, effect)
                case do.SendInquiry():
                    self._around.broadcast(self, HostInquiry(self.incarnation))
                case do.BuildProposal():
                    self._around.build(self, effect)
                case do.CheckProposal():
                    height, block_hash = effect.header.height, effect.header.hash
                    if block_hash not in self._around.judge.bad or not self.is_honest:
                        answer = on.ProposalChecked(effect.epoch, effect.view, height, block_hash)
                        self._need(block_hash, answer, events)
                case do.FetchHeader():
                    header = self._around.judge.blocks.get(effect.block_hash)
                    if header is not None:
                        self._need(effect.block_hash, on.HeaderLearned(header), events)
                case do.FetchBodies():
                    self._need(effect.header.hash, on.BlockHeld(effect.header), events)
                case do.SyncBlocks():
                    self._around.judge.reached["sync started"] += 1
                    self._around.sync(self, effect.certificate)
                case do.ReportEquivocation():
                    self._around.judge.reached["equivocation seen"] += 1
                case do.ReportRollback():
                    self._around.judge.reached["rollback seen"] += 1
                    if self.is_honest and not self.is_superseded:
                        raise InvariantBroken(
                            "4: others hold a message signed by an honest validator that is missing from its journal"
                        )
                case do.Halt():
                    if self.is_honest:
                        raise InvariantBroken(f"an honest replica stopped itself: {effect.reason}")
                    self.is_running = False
                case _:
                    assert_never(effect)

    def _writes(self, effects: Iterable[do.Effect]) -> list[LedgerWrite]:
        writes: list[LedgerWrite] = []
        for effect in effects:
            if isinstance(effect, do.Persist):
                writes.append(PutJournal(effect.record))
            elif isinstance(effect, do.CommitBlock):
                writes.append(AppendBlock(effect.record))
            elif isinstance(effect, do.ReportEquivocation) and effect.first.message.author not in self._evidence:
                self._evidence.add(effect.first.message.author)
                writes.append(PutJournal(EvidenceRecord(effect.first, effect.second)))
        return writes

    def write(self, writes: list[LedgerWrite]) -> None:
        """Apply the writes durably, and report appended blocks to the checker."""
        self._around.writing(self, writes)
        self.store.apply(writes)
        for write in writes:
            if isinstance(write, AppendBlock):
                self._appended(write.record)
            elif isinstance(write, PutJournal) and isinstance(write.record, VoteRecord):
                self._journalled[slot(write.record.message)] = write.record.message
        self._around.wrote(self, writes)

    def _appended(self, record: CommittedRecord) -> None:
        self.held.add(record.header.hash)
        if self.is_honest:
            self._around.judge.committed(record.header, record.certificate is not None)

    def say(self, message: Message) -> list[on.Event]:
        """Sign a message that is in the vote journal, report it to the checker, and broadcast it.

        Return the event that delivers the message to this host's own replica.
        """
        self._around.signing(self)
        said = statement(self.founding.chain, message)
        if self.is_honest:
            if not self.replica.may_sign:
                raise InvariantBroken(
                    f"P20: validator {self.seat} signed {slot(message)} while it was not allowed to sign"
                )
            durable = self._journalled.get(slot(message))
            if durable is not message and (durable is None or statement(self.founding.chain, durable) != said):
                raise InvariantBroken(
                    f"4: validator {self.seat} signed a message that it had not journalled: {slot(message)}"
                )
        signed = Signed(message, self._around.door.signatures.sign(self.seat, said))
        self._around.judge.said(message, said)
        self._around.broadcast(self, signed)
        return [on.Received(on.Verified(signed))]

    def _send(self, to: ValidatorId | None, wire: Wire) -> None:
        if to is None:
            self._around.broadcast(self, wire)
        else:
            self._around.send(self, to, wire)

    def _need(self, block_hash: BlockHash, answer: on.Event, events: list[on.Event]) -> None:
        if block_hash in self.held or self._around.obtain(self, block_hash, answer):
            events.append(answer)


__getattr__ = names_of(__name__)
