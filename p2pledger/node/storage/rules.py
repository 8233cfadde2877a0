"""Decide which writes a store accepts and what it drops. The LMDB and in-memory stores share these rules.

A `LedgerChanges` processes the writes of one `apply` in order, before the store is touched. It either raises StoreError
or lists the rows to change. The little that it needs to know (votes and headers above the tip) is kept in memory as
`StoreFacts`.

- Double-sign guard: a vote is refused if its slot already holds a different statement. The certificates attached to a
  VIEW-CHANGE are not compared; the first ones are kept.
- Committed heights: at or below the tip, a vote for the committed block is accepted but not stored, and any other vote
  is refused (P2).
- Appending: the block must have height tip + 1 and the tip as its parent, all its bodies must be stored, and a
  certificate must be its own commit certificate.
- Archiving (`LetGo`): blocks up to a height lose their batches, and blocks appended up to that height need none.
- Thinning (`Thin`): only archived blocks below the tip are thinned, each once (`header_packs.py`).
- Clean-up: an append drops the votes and headers up to the new tip, and their bodies unless the chain or a higher
  header uses them (P16b). Entering a view drops the VIEW-CHANGE and NEW-VIEW votes of lower views, and such votes are
  refused from then on.
"""

from collections.abc import Iterator, Mapping, Sequence
from collections.abc import Set as AbstractSet
from dataclasses import dataclass
from struct import Struct
from typing import Protocol, assert_never

from p2pledger.chain.batch import batch_id
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import position_of
from p2pledger.consensus.journal import (
    BlockRecord,
    ClosedRecord,
    CommittedRecord,
    EvidenceRecord,
    ForkRecord,
    HaltRecord,
    JournalRecord,
    LockRecord,
    ViewRecord,
    VoteRecord,
)
from p2pledger.consensus.messages import (
    Certificate,
    Commit,
    Message,
    NewView,
    Prepare,
    PrePrepare,
    ViewChange,
    same_statement,
    slot,
)
from p2pledger.engine.ports import (
    AppendBlock,
    KeepCertificate,
    KeepCharter,
    LedgerWrite,
    LetGo,
    LiftHalt,
    PutBody,
    PutJournal,
    PutPruned,
    ReserveSerials,
    StateFlush,
    TakeBack,
    TakeJournal,
    Thin,
)
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Epoch, Height, View

FORMAT = 5
"""The on-disk format of both stores (docs/reference/formats.md). A store with an unknown format is refused."""
PROMISED_FORMAT = 6
"""The format of a ledger store that release 0.1.0 must not vote with again, and therefore refuses (A2)."""
THINNED_FORMAT = 7
"""The format of a ledger store with packed headers, which releases 0.1.0 and 0.2.0 cannot read."""
LOGGED_FORMAT = 8
"""The format of a ledger store while it has a write-ahead log: as long as its node runs, and after a crash."""

VIEW_KEY = b"view"
HALT_KEY = b"halt"
CLOSED_KEY = b"closed"
_SLOT = Struct(">BQQQ")
_HEIGHT = Struct(">Q")


def journal_key(record: JournalRecord) -> bytes:
    """Return a record's key in the journal. A later record with the same key replaces it, unless it is a vote."""
    match record:
        case ViewRecord():
            return VIEW_KEY
        case LockRecord():
            return b"lock"
        case HaltRecord():
            return HALT_KEY
        case EvidenceRecord():
            return b"f" + record.first.message.author
        case ForkRecord():
            return b"fork"
        case ClosedRecord():
            return CLOSED_KEY
        case BlockRecord():
            return b"b" + _HEIGHT.pack(record.header.height) + record.header.hash
        case VoteRecord():
            return b"s" + _SLOT.pack(*slot(record.message))
        case _:
            assert_never(record)


@dataclass(frozen=True, slots=True)
class StoreFacts:
    """An in-memory summary of a ledger store's durable contents. It is replaced as a whole after each write."""

    tip: Height
    tip_hash: BlockHash
    records: Mapping[bytes, JournalRecord]
    """The vote journal's records, by key."""
    loose: AbstractSet[BatchId]
    """The stored batch bodies that belong to no committed block."""
    reserved: int = 0
    """The highest serial number that this node may have used for a relayed message."""
    charters: tuple[NextEpochConfig, ...] = ()
    """The configurations of the epochs after the first."""
    gone: Height = Height(0)  # noqa: RUF009 - a NewType of int
    """Blocks up to this height may lack their batches."""
    thinned: Height = Height(0)  # noqa: RUF009 - a NewType of int
    """Blocks up to this height have been thinned."""

    @property
    def journal(self) -> list[JournalRecord]:
        """The vote journal's records, in the order of their keys."""
        return [self.records[key] for key in sorted(self.records)]


class LedgerLookups(Protocol):
    """The lookups for which a `LedgerChanges` needs the store itself."""

    def committed_hash(self, height: Height) -> BlockHash:
        """Return the hash of a committed block."""

    def block(self, height: Height) -> CommittedRecord | None:
        """Return the committed block at a height above the genesis."""

    def has_body(self, batch: BatchId) -> bool:
        """Return whether the store has a batch, whole or pruned."""


class LedgerChanges:
    """The changes that one `apply` makes to a ledger store."""

    def __init__(self, before: StoreFacts, held: LedgerLookups, chain: ChainId, writes: Sequence[LedgerWrite]) -> None:
        self.blocks: list[CommittedRecord] = []
        self.bodies: dict[BatchId, bytes] = {}
        """Bodies to add."""
        self.dropped: dict[BatchId, None] = {}
        """Stored bodies to delete."""
        self.pruned: dict[BatchId, PrunedBatch] = {}
        """Pruned batches that replace their bodies."""
        self.changed: dict[bytes, JournalRecord | None] = {}
        """Journal rows; None deletes."""
        self.retaken: set[bytes] = set()
        """Journal rows, including votes, to delete first because the remote signer's journal replaces them (P25)."""
        self.certificates: dict[Height, Certificate] = {}
        """Certificates to add to blocks that lack their own."""
        self.packs: list[range] = []
        """The runs of heights to thin, after all other changes."""
        self._thinned = before.thinned
        self._reserved = before.reserved
        self._charters = before.charters
        self._gone = before.gone
        self._held = held
        self._chain = chain
        self._tip = before.tip
        self._tip_hash = before.tip_hash
        self._records = dict(before.records)
        self._loose = set(before.loose)
        self._hashes: dict[Height, BlockHash] = {}
        for write in writes:
            self._take(write)

    @property
    def after(self) -> StoreFacts:
        """The summary of the store's contents once these changes are durable."""
        return StoreFacts(
            self._tip,
            self._tip_hash,
            self._records,
            self._loose,
            self._reserved,
            self._charters,
            self._gone,
            self._thinned,
        )

    def _take(self, write: LedgerWrite) -> None:
        match write:
            case PutJournal():
                self._journal(write.record)
            case PutBody():
                self._keep(write)
            case PutPruned():
                self._prune_body(write)
            case AppendBlock():
                self._append(write.record)
            case LiftHalt():
                if HALT_KEY in self._records:
                    self._drop_record(HALT_KEY)
            case KeepCertificate():
                self._certify(write.certificate)
            case KeepCharter():
                self._keep_charter(write.charter)
            case LetGo():
                self._let_go(write)
            case Thin():
                self._thin(write.upto)
            case TakeBack():
                self._take_back(write.first)
            case ReserveSerials():
                self._reserved = max(self._reserved, write.upto)
            case TakeJournal():
                self._take_over(write.records)
            case _:
                assert_never(write)

    def _journal(self, record: JournalRecord) -> None:
        closed = self._records.get(CLOSED_KEY)
        if closed is not None and isinstance(record, ViewRecord | VoteRecord | LockRecord):
            raise StoreError("this validator has closed its journal, so it can never vote on this chain again")
        match record:
            case ViewRecord():
                self._enter_view(record)
            case VoteRecord():
                self._vote(record)
            case BlockRecord():
                if record.header.height > self._tip:  # at or below the tip, the ledger has the block
                    self._put(journal_key(record), record)
            case LockRecord() | HaltRecord() | EvidenceRecord() | ForkRecord():
                self._put(journal_key(record), record)
            case ClosedRecord():
                if closed not in (None, record):
                    raise StoreError("this journal is already closed with a different claim")
                self._put(CLOSED_KEY, record)
            case _:
                assert_never(record)

    def _take_over(self, records: Sequence[JournalRecord]) -> None:
        if CLOSED_KEY in self._records:
            raise StoreError("this validator has closed its journal, so it cannot take over another")
        taken = {journal_key(record): record for record in records if not is_settled(record, self._tip)}
        lost: list[BatchId] = []
        for key, known in list(self._records.items()):
            if isinstance(known, ViewRecord | VoteRecord | LockRecord | BlockRecord) and taken.get(key) != known:
                self._drop_record(key)
                self.retaken.add(key)
                lost += known.header.batches if isinstance(known, BlockRecord) else ()
        for key, record in taken.items():
            if key not in self._records:
                self._put(key, record)
        self._release(lost)

    def _vote(self, record: VoteRecord) -> None:
        message = record.message
        key = journal_key(record)
        known = self._records.get(key)
        if isinstance(known, VoteRecord):
            if not same_statement(known.message, message):
                raise StoreError(f"{_named(message)} contradicts the one already in the journal")  # P19
            return
        match message:
            case PrePrepare() | Prepare() | Commit():
                if message.height <= self._tip:
                    if message.block_hash != self._hash_at(message.height):
                        raise StoreError(f"{_named(message)} is not for the block committed there (P2)")
                    return  # the committed block stands for this vote
            case ViewChange() | NewView():
                # Votes of earlier views have been dropped, so we could not compare a second one with the first.
                standing = self._current_view()
                if (message.epoch, message.view) < standing:
                    raise StoreError(
                        f"{_named(message)} is older than the journal's epoch {standing[0]} view {standing[1]} (P9)"
                    )
            case _:
                assert_never(message)
        self._put(key, record)

    def _enter_view(self, record: ViewRecord) -> None:
        before, now = self._current_view(), (record.epoch, record.view)
        if now < before:
            raise StoreError(
                f"the vote journal cannot go back: epoch {now[0]} view {now[1]} does not follow epoch {before[0]} view "
                f"{before[1]} (P9)"
            )
        if now > before:
            for key, known in list(self._records.items()):
                if isinstance(known, VoteRecord) and _is_of_earlier_view(known.message, now):
                    self._drop_record(key)
        self._put(VIEW_KEY, record)

    def _current_view(self) -> tuple[Epoch, View]:
        record = self._records.get(VIEW_KEY)
        return (record.epoch, record.view) if isinstance(record, ViewRecord) else (Epoch(0), View(0))

    def _keep(self, body: PutBody) -> None:
        if batch_id(body.data) != body.id:
            raise StoreError(
                f"body for batch {body.id.hex()} has hash {batch_id(body.data).hex()}, but a batch's id must be the "
                "hash of its body"
            )
        if self._has_body(body.id):
            return
        if body.id in self.dropped:
            del self.dropped[body.id]
        else:
            self.bodies[body.id] = body.data
        self._loose.add(body.id)

    def _prune_body(self, write: PutPruned) -> None:
        """Prune a batch of a block that is committed or appended in this turn. Open blocks need their bodies whole."""
        if write.id in self._loose or write.id in self.bodies:
            raise StoreError(f"batch {write.id.hex()} belongs to no committed block, so it cannot be pruned")
        if all(one.operations is not None for one in write.left.transactions):
            raise StoreError(f"cannot store a pruned form: nothing of batch {write.id.hex()} was pruned")
        self.pruned[write.id] = write.left

    def _has_body(self, batch: BatchId) -> bool:
        if batch in self._loose or batch in self.bodies or batch in self.pruned:
            return True
        return batch not in self.dropped and self._held.has_body(batch)

    def _certify(self, certificate: Certificate) -> None:
        height = certificate.height
        if certificate.kind != "commit" or not 0 < height <= self._tip:
            raise StoreError(f"a {certificate.kind} certificate of height {height} belongs to no committed block")
        if certificate.block_hash != self._hash_at(height):
            raise StoreError(f"block {height} is not the one that its certificate names")
        self.certificates[height] = certificate

    def _keep_charter(self, charter: NextEpochConfig) -> None:
        last = self.blocks[-1] if self.blocks else self._held.block(self._tip)
        if last is None:
            raise StoreError(f"the configuration of epoch {charter.epoch} comes without the block that names it")
        try:
            charter.after(last.header)
        except InvalidInput as error:
            raise StoreError(f"the configuration of epoch {charter.epoch} cannot be stored: {error}") from error
        if charter not in self._charters:
            self._charters += (charter,)

    def _let_go(self, write: LetGo) -> None:
        if write.upto <= self._gone:
            raise StoreError(
                f"cannot drop the batches up to block {write.upto}: those up to {self._gone} are already dropped"
            )
        for header in self._headers(Height(self._gone + 1), min(write.upto, self._tip)):
            for batch in header.batches if header.height not in write.quoted else ():
                if self._has_body(batch):
                    self.pruned.pop(batch, None)
                    self._drop_body(batch)
        self._gone = write.upto

    def _thin(self, upto: Height) -> None:
        if not self._thinned < upto <= min(self._gone, self._tip - 1):
            raise StoreError(
                f"cannot thin the blocks up to {upto}: those up to {self._thinned} are thinned, those up to "
                f"{self._gone} are archived, and the tip is {self._tip}"
            )
        self.packs.append(range(self._thinned + 1, upto + 1))
        self._thinned = upto

    def _take_back(self, first: Height) -> None:
        for header in self._headers(first, self._gone):
            missing = [batch.hex() for batch in header.batches if not self._has_body(batch)]
            if missing:
                raise StoreError(f"block {header.height} was archived, and batch {missing[0]} has not been restored")
            self._loose.difference_update(header.batches)
        self._gone = min(self._gone, Height(first - 1))

    def _headers(self, first: Height, last: Height) -> Iterator[Header]:
        appended = {block.header.height: block.header for block in self.blocks}
        for height in map(Height, range(first, last + 1)):
            record = None if height in appended else self._held.block(height)
            if height in appended or record is not None:
                yield appended[height] if record is None else record.header

    def _append(self, record: CommittedRecord) -> None:
        header = record.header
        self._check_follows(header)
        missing = [batch.hex() for batch in header.batches if not self._has_body(batch)]
        if missing and header.height > self._gone:
            raise StoreError(f"block {header.height} lacks {len(missing)} of its bodies, first {missing[0]}")
        block_hash = header.hash
        certificate = record.certificate
        if certificate is not None and (certificate.kind, certificate.height, certificate.block_hash) != (
            "commit",
            header.height,
            block_hash,
        ):
            raise StoreError(
                f"block {header.height} {block_hash.hex()} comes with a {certificate.kind} certificate of "
                f"{certificate.height} {certificate.block_hash.hex()}"
            )
        self.blocks.append(record)
        self._tip, self._tip_hash = header.height, block_hash
        self._hashes[header.height] = block_hash
        self._loose.difference_update(header.batches)
        self._prune()

    def _check_follows(self, header: Header) -> None:
        if header.chain != self._chain:
            raise StoreError(f"block {header.height} belongs to chain {header.chain.hex()}, not {self._chain.hex()}")
        if header.height != self._tip + 1:
            raise StoreError(f"block {header.height} does not follow the tip {self._tip}")
        if header.parent != self._tip_hash:
            raise StoreError(f"block {header.height} has parent {header.parent.hex()}, not {self._tip_hash.hex()}")

    def _prune(self) -> None:
        """Drop the journal records at or below the new tip (P2, P19), and the bodies of blocks that lost (P16b)."""
        lost: list[BatchId] = []
        for key, record in list(self._records.items()):
            if is_settled(record, self._tip):
                lost += record.header.batches if isinstance(record, BlockRecord) else ()
                self._drop_record(key)
        self._release(lost)

    def _release(self, lost: Sequence[BatchId]) -> None:
        """Drop the bodies of abandoned blocks, unless a committed or still open block uses them."""
        open_blocks = (record.header for record in self._records.values() if isinstance(record, BlockRecord))
        wanted = {batch for header in open_blocks for batch in header.batches} if lost else set()
        for batch in lost:
            if batch in self._loose and batch not in wanted:
                self._drop_body(batch)

    def _drop_body(self, batch: BatchId) -> None:
        self._loose.discard(batch)
        if self.bodies.pop(batch, None) is None:
            self.dropped[batch] = None

    def _hash_at(self, height: Height) -> BlockHash:
        if height == self._tip:
            return self._tip_hash
        return self._hashes.get(height) or self._held.committed_hash(height)

    def _put(self, key: bytes, record: JournalRecord) -> None:
        self._records[key] = record
        self.changed[key] = record

    def _drop_record(self, key: bytes) -> None:
        del self._records[key]
        self.changed[key] = None


def certified(record: CommittedRecord, certificate: Certificate) -> CommittedRecord:
    """Return the block with this certificate added, unless it already has one."""
    return record if record.certificate is not None else CommittedRecord(record.header, certificate)


def is_settled(record: JournalRecord, tip: Height) -> bool:
    """Return whether a vote journal record is no longer needed once the ledger has committed up to this tip (P2)."""
    match record:
        case BlockRecord():
            return record.header.height <= tip
        case VoteRecord(message=PrePrepare() | Prepare() | Commit() as ballot):
            return ballot.height <= tip
        case _:
            return False


def _is_of_earlier_view(message: Message, standing: tuple[Epoch, View]) -> bool:
    return isinstance(message, ViewChange | NewView) and (message.epoch, message.view) < standing


def _named(message: Message) -> str:
    kind, epoch, view, height = slot(message)
    at = f" height {height}" if kind <= 3 else ""
    return f"{type(message).__name__} of epoch {epoch} view {view}{at}"


def check_flush(flush: StateFlush, done: Height | None) -> None:
    """Raise StoreError unless the flush is consistent and follows height `done`, which is None for a new store."""
    if done is not None and flush.height <= done:
        raise StoreError(
            f"flush to height {flush.height}, but the state is already at {done}: each flush must be for a higher "
            "height"
        )
    _check_forgetting(flush, done)
    if len(flush.receipts) != len(flush.receipt_keys):
        raise StoreError(
            f"flush of {len(flush.receipts)} receipts with {len(flush.receipt_keys)} keys is invalid: each receipt "
            "needs exactly one (account, nonce) index key"
        )
    floor = -1 if done is None else done
    places = [*map(position_of, flush.receipts)]
    heights = [height for height, _ in flush.effects]
    for named, rows in (("receipts", places), ("effects", [(height, 0) for height in heights])):
        if rows and not (floor < min(rows)[0] and max(rows)[0] <= flush.height and len(set(rows)) == len(rows)):
            raise StoreError(
                f"the {named} of a flush from {floor} to {flush.height} repeat or lie outside that range of heights"
            )
    for leaves in (leaves for _, leaves in flush.effects):
        if len(leaves) % 32:
            raise StoreError(f"{len(leaves)} bytes of effects leaves are not a multiple of 32")
    if b"" in flush.writes or b"" in flush.tree:
        raise StoreError("an empty key cannot be stored")


def check_drop_receipts(upto: Height, gone: Height, done: Height | None) -> None:
    """Raise StoreError unless receipts up to `upto` can be dropped. Heights above `done` may be executed again."""
    if done is None or not gone < upto <= done:
        raise StoreError(
            f"cannot drop the receipts up to {upto}: those up to {gone} are already dropped, and the state is at {done}"
        )


def _check_forgetting(flush: StateFlush, done: Height | None) -> None:
    """Check that only stored receipts are pruned, because heights above `done` may be executed again."""
    step = flush.forgetting
    if step is None:
        return
    beyond = [place for place in step.places if place[0] > step.upto]
    if done is None or step.upto > done or beyond or step.number < 1:
        raise StoreError(f"pruning {step.number} removes events up to {step.upto}, but the state is only at {done}")


__getattr__ = names_of(__name__)
