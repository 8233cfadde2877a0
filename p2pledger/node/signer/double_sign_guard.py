"""Decide what a key may sign, whichever copy of its node asks (P25). This keeps the key's journal but does not sign.

One copy is active at a time. A copy that takes over receives the key's whole journal and continues as if after a crash.
The journal follows the same rules as a node's (`storage/rules.py`): one statement per slot, and none at or below the
settled height. So even a copy that is Byzantine, or was restored from an old backup, cannot get two signatures for one
slot.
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
from p2pledger.node.storage.rules import VIEW_KEY, LedgerChanges, StoreFacts, journal_key
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height, ValidatorId

_UNKNOWN = BlockHash(bytes(32))
"""The hash of no block, so that every vote at a settled height is refused."""


class _NoBlocks:
    """An empty ledger, because the guard stores no blocks."""

    def committed_hash(self, height: Height) -> BlockHash:
        return _UNKNOWN

    def block(self, height: Height) -> CommittedRecord | None:
        return None

    def has_body(self, batch: BatchId) -> bool:
        return False


@dataclass
class DoubleSignGuard:
    """The double-sign guard of one key."""

    chain: ChainId
    validator: ValidatorId
    speaker: bytes = b""
    """The run id of the node copy that is active or was active last. Empty if no copy has ever been active."""
    certificate: Certificate | None = None
    """The commit certificate of the settled height, at and below which the key signs nothing more."""
    facts: StoreFacts = field(default=StoreFacts(Height(0), _UNKNOWN, {}, frozenset()))

    def __post_init__(self) -> None:
        assert self.facts.tip_hash == _UNKNOWN, "the double-sign guard stores no blocks"

    @classmethod
    def of(cls, chain: ChainId, validator: ValidatorId, speaker: bytes, journal: KeyJournal) -> "DoubleSignGuard":
        """Restore a guard from its stored journal."""
        records = {journal_key(record): record for record in journal.records}
        facts = StoreFacts(journal.settled, _UNKNOWN, records, frozenset())
        return cls(chain, validator, speaker, journal.certificate, facts)

    @property
    def journal(self) -> KeyJournal:
        """Everything that the key has signed above the height that its node has reported as committed."""
        return KeyJournal(self.facts.tip, self.certificate, tuple(self.facts.journal))

    def set_active_run(self, life: bytes) -> KeyJournal | None:
        """Make the node process with the run id `life` the only one that may sign.

        Return the key's journal if this process takes over from another, or else None.
        """
        is_heir = self.speaker not in (b"", life)
        self.speaker = life
        return self.journal if is_heir else None

    def take(
        self, life: bytes, settled: Height, certificate: Certificate | None, records: Sequence[JournalRecord]
    ) -> Mapping[bytes, JournalRecord | None]:
        """Add the active copy's new journal records, and return the rows to make durable before anything is signed.

        Raises Rejected, with nothing changed, if `life` is not the active run or a record contradicts the journal.
        """
        if life != self.speaker:
            raise Rejected(Code.E_STATE, "another copy of this node is the active one")
        facts, writes = self.facts, list[LedgerWrite]()
        if settled > facts.tip:
            writes.append(TakeJournal(facts.journal))
            facts = replace(facts, tip=settled)
        for record in records:
            self._check(record)
            writes.append(PutJournal(record))
        try:
            turn = LedgerChanges(facts, _NoBlocks(), self.chain, writes)
        except StoreError as error:
            raise Rejected(Code.E_DUP, str(error)) from error
        if settled > self.facts.tip:
            self.certificate = certificate
        self.facts = turn.after
        return turn.changed

    def holds(self, message: Message) -> bool:
        """Return whether the key's journal has exactly this statement.

        If so, the statement may be signed any number of times.
        """
        known = self.facts.records.get(journal_key(VoteRecord(message)))
        return isinstance(known, VoteRecord) and same_statement(known.message, message)

    def _check(self, record: JournalRecord) -> None:
        match record:
            case VoteRecord(message=message):
                if message.author != self.validator:
                    raise Rejected(
                        Code.E_ROLE, f"this signer does not hold the key of validator {message.author.hex()}"
                    )
                self._check_view(message)
            case ViewRecord() | LockRecord() | BlockRecord():
                pass
            case _:
                raise Rejected(Code.E_FORMAT, f"a {type(record).__name__} does not belong in the signer's journal")

    def _check_view(self, message: Message) -> None:
        """Refuse a new vote on a block in a view that the key has already left (P9)."""
        left = self.facts.records.get(VIEW_KEY)
        if not isinstance(message, PrePrepare | Prepare | Commit) or not isinstance(left, ViewRecord):
            return
        if (message.epoch, message.view) < (left.epoch, left.view) and not self.holds(message):
            raise Rejected(
                Code.E_DUP,
                f"the key has left view {message.view} for {left.view}, so it must not sign a new message in the "
                "earlier view",
            )
