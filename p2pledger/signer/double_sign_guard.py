"""Decides what a key may say, whichever copy of its node asks (P25). It keeps the key's journal, and signs nothing.

One copy speaks at a time. Whoever follows it gets all that the key has said, and goes on as after a crash. The journal
is held to the rules for that of a node (`storage/rules.py`): one statement for each place, and none at or below what is
settled. So a copy that lies, or was put back to an old backup, gets no second signature for a place either.
"""

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace

from p2pledger.consensus.journal import (
    BlockRecord,
    CommittedRecord,
    JournalRecord,
    KeyJournal,
    LockRecord,
    ViewRecord,
    VoteRecord,
)
from p2pledger.consensus.messages import Certificate, Commit, Message, Prepare, PrePrepare, same_statement
from p2pledger.engine.ports import LedgerWrite, PutJournal, TakeJournal
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height, ValidatorId
from p2pledger.storage.rules import VIEW_KEY, StoreFacts, Turn, journal_key

_UNKNOWN = BlockHash(bytes(32))
"""No block has it, so no vote at a settled height is found to be for the right one."""


class _NoBlocks:
    """A notary has none."""

    def committed_hash(self, height: Height) -> BlockHash:
        return _UNKNOWN

    def block(self, height: Height) -> CommittedRecord | None:
        return None

    def has_body(self, batch: BatchId) -> bool:
        return False


@dataclass
class Notary:
    """The judge of one key."""

    chain: ChainId
    validator: ValidatorId
    speaker: bytes = b""
    """The life of a node that speaks, or spoke last; empty: nobody ever did."""
    certificate: Certificate | None = None
    """Of the settled height."""
    facts: StoreFacts = field(default=StoreFacts(Height(0), _UNKNOWN, {}, frozenset()))

    def __post_init__(self) -> None:
        assert self.facts.tip_hash == _UNKNOWN, "a notary knows no blocks"

    @classmethod
    def of(cls, chain: ChainId, validator: ValidatorId, speaker: bytes, journal: KeyJournal) -> "Notary":
        """Where it stopped."""
        records = {journal_key(record): record for record in journal.records}
        facts = StoreFacts(journal.settled, _UNKNOWN, records, frozenset())
        return cls(chain, validator, speaker, journal.certificate, facts)

    @property
    def journal(self) -> KeyJournal:
        """All that the key has said and that is not settled."""
        return KeyJournal(self.facts.tip, self.certificate, tuple(self.facts.journal))

    def entrust(self, life: bytes) -> KeyJournal | None:
        """From now on this life speaks and no other; what others have said, None if nobody else has."""
        is_heir = self.speaker not in (b"", life)
        self.speaker = life
        return self.journal if is_heir else None

    def take(
        self, life: bytes, settled: Height, certificate: Certificate | None, records: Sequence[JournalRecord]
    ) -> Mapping[bytes, JournalRecord | None]:
        """Hear what the speaker has journalled; the rows that change, to be durable before anything is signed.

        Raises Rejected for anybody else, and for what contradicts the journal; then nothing has changed.
        """
        if life != self.speaker:
            raise Rejected(Code.E_STATE, "another copy of this node speaks for the key")
        facts, writes = self.facts, list[LedgerWrite]()
        if settled > facts.tip:
            writes.append(TakeJournal(facts.journal))
            facts = replace(facts, tip=settled)
        for record in records:
            self._check(record)
            writes.append(PutJournal(record))
        try:
            turn = Turn(facts, _NoBlocks(), self.chain, writes)
        except StoreError as error:
            raise Rejected(Code.E_DUP, str(error)) from error
        if settled > self.facts.tip:
            self.certificate = certificate
        self.facts = turn.after
        return turn.changed

    def holds(self, message: Message) -> bool:
        """Whether the journal has this very statement: then it may be signed, now and again."""
        known = self.facts.records.get(journal_key(VoteRecord(message)))
        return isinstance(known, VoteRecord) and same_statement(known.message, message)

    def _check(self, record: JournalRecord) -> None:
        match record:
            case VoteRecord(message=message):
                if message.author != self.validator:
                    raise Rejected(Code.E_ROLE, f"validator {message.author.hex()} has another key")
                self._check_view(message)
            case ViewRecord() | LockRecord() | BlockRecord():
                pass
            case _:
                raise Rejected(Code.E_FORMAT, f"a {type(record).__name__} is no matter of the key")

    def _check_view(self, message: Message) -> None:
        """P9: about a block in a view that the key has left it says nothing new."""
        left = self.facts.records.get(VIEW_KEY)
        if not isinstance(message, PrePrepare | Prepare | Commit) or not isinstance(left, ViewRecord):
            return
        if (message.epoch, message.view) < (left.epoch, left.view) and not self.holds(message):
            raise Rejected(Code.E_DUP, f"the key has left view {message.view} for {left.view}")
