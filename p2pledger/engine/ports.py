"""The storage interfaces that the engine reads from, and the writes that it requests.

The `storage` package implements them twice, on LMDB and in memory.

The *ledger store* is the source of truth. It keeps committed blocks, certificates, batch bodies and the vote journal in
one database, so that one transaction with one fsync makes a whole turn durable (P19). The *state store* holds derived
data: the state, the receipts and the Merkle tree. It is flushed in the background together with its height, and after a
crash the blocks above that height are executed again. It can be deleted and rebuilt.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Protocol, TypeAlias

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.journal import CommittedRecord, JournalRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.moved import names_of
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import BatchId, Height
from p2pledger.state.view import StateView, Writes


class PutJournal(Value, frozen=True):
    """Write a journal record. A vote that contradicts a recorded one raises StoreError, and nothing is written."""

    record: JournalRecord


class PutBody(Value, frozen=True):
    """Store a batch body whose block is about to be prepared or committed."""

    id: BatchId
    data: bytes


class AppendBlock(Value, frozen=True):
    """Append the next committed block, and prune the journal up to its height.

    Raises StoreError unless the block directly follows the tip, and every body is in the store or in the same write.
    """

    record: CommittedRecord


class LiftHalt(Value, frozen=True):
    """Remove the halt record, because re-executing the whole chain gave matching roots (P22). Votes and locks stay."""


class PutPruned(Value, frozen=True):
    """Store a batch's pruned form, replacing the full batch body if that is stored.

    Raises StoreError if the pruned form is malformed. The caller must check that it belongs to this batch id
    (`check_batches`).
    """

    id: BatchId
    left: PrunedBatch


class KeepCertificate(Value, frozen=True):
    """Attach a commit certificate to a committed block that has none. An existing certificate is kept.

    Raises StoreError if the certificate is for a different block. The caller must verify its signatures.
    """

    certificate: Certificate


class KeepCharter(Value, frozen=True):
    """Store the next epoch's configuration, which an epoch's last block names (P18).

    Raises StoreError unless that block is the ledger's tip.
    """

    charter: NextEpochConfig


class LetGo(Value, frozen=True):
    """Drop the batches of all blocks up to a height, keeping their headers and certificates.

    A height above the tip also applies to blocks that are appended later. Raises StoreError unless the height is above
    that of every earlier LetGo.
    """

    upto: Height
    quoted: Sequence[int] = ()
    """The heights whose batches are kept, because the state refers to their transactions' signers."""


class Thin(Value, frozen=True):
    """Pack the headers above the last thinned one up to a height, and drop the certificates that no proof needs.

    Raises StoreError unless those blocks have lost their batches (`LetGo`) and lie below the tip.
    """

    upto: Height


class TakeBack(Value, frozen=True):
    """Record that archived blocks from this height on have their batches again.

    Raises StoreError if a batch is missing.
    """

    first: Height


class TakeJournal(Value, frozen=True):
    """Replace the journal's votes with those that this node's key has signed on another copy of the node (P25).

    This node's own evidence and halt records stay. Raises StoreError if the journal is closed.
    """

    records: Sequence[JournalRecord]


class ReserveSerials(Value, frozen=True):
    """Reserve serial numbers for relayed messages up to this one, so that the node resumes above it after a restart."""

    upto: int


LedgerWrite: TypeAlias = (
    PutJournal
    | PutBody
    | PutPruned
    | AppendBlock
    | LiftHalt
    | KeepCertificate
    | KeepCharter
    | LetGo
    | Thin
    | TakeBack
    | ReserveSerials
    | TakeJournal
)


class LedgerStore(Protocol):
    """The store of blocks, certificates, batch bodies and the vote journal."""

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """Apply the writes in order, atomically and durably. After a StoreError, the node must stop."""

    def tip(self) -> Height:
        """Return the last committed height, which is 0 for a new chain."""

    def block(self, height: Height) -> CommittedRecord | None:
        """Return the committed block at a height above 0, or None."""

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """Return the first block at or above `height` that has its own commit certificate, or None."""

    def body(self, batch: BatchId) -> bytes | None:
        """Return the bytes of an unpruned batch, or None."""

    def has_body(self, batch: BatchId) -> bool:
        """Return whether the store has a batch, whole or pruned, without checking its bytes."""

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """Return what remains of a pruned transaction batch, or None if the store has no such batch."""

    def gone(self) -> Height:
        """Return the height up to which blocks may have only a header and a certificate."""

    def thinned(self) -> Height:
        """Return the height up to which headers are packed, and most certificates have been dropped."""

    def batch_bytes(self) -> int:
        """Return the disk space used by batches."""

    def journal(self) -> list[JournalRecord]:
        """Return all journal records that have not been pruned by a commit."""

    def charters(self) -> Sequence[NextEpochConfig]:
        """Return the configurations of all epochs after the first, in order."""

    def reserved_serial(self) -> int:
        """Return the highest serial number that this node may have used for a relayed message, or 0 if none."""


class PruningStep(Value, frozen=True):
    """One step of an approved pruning, as it applies to the state store (docs/decisions.md)."""

    number: int
    """The number of the pruning, from 1."""
    upto: Height
    """The height up to which the pruning is done after this step."""
    places: Sequence[tuple[Height, int]]
    """The (height, index) of each receipt whose events this step removes."""


class StateFlush(Value, frozen=True):
    """Everything executed since the last flush, to be written in one transaction with its height."""

    height: Height
    writes: Writes
    receipts: Sequence[Executed]
    receipt_keys: Sequence[tuple[int, int]]
    """(account number, nonce) of each receipt; (0, 0) for those of unknown senders, which are not indexed."""
    tree: Writes
    """Changed records of the authenticated tree."""
    effects: Sequence[tuple[Height, bytes]]
    """Per height: the concatenated 32-byte leaf hashes of its effects tree."""
    forgetting: PruningStep | None = None
    lines: Mapping[bytes, bytes | None] = {}
    """Changed rows of the line store (`lines/store.py`)."""


class StateStore(Protocol):
    """The store of the state, the receipts and the Merkle tree, as of one height."""

    def height(self) -> Height:
        """Return the last height whose execution is in the store."""

    def flush(self, flush: StateFlush) -> None:
        """Write a flush atomically. Existing snapshots are not affected."""

    def write_lines(self, rows: Writes) -> None:
        """Change rows of the line store atomically, between two flushes. Existing snapshots are not affected."""

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        """Replace the state with a downloaded state of a later height, given as pieces that all have that height.

        The pieces are written one by one. Receipts may be missing up to the height `gone`. A crash during the
        installation leaves the store inconsistent, and only installing the same state again repairs it. The line store
        keeps its lines, but no longer counts as verified unless the pieces say so.
        """

    def snapshot(self) -> "StateSnapshot":
        """Open a consistent read view. Close it after use."""

    def drop_receipts(self, upto: Height, keys: Sequence[tuple[int, int]]) -> None:
        """Drop the receipts and effects leaves of all blocks up to a height. Existing snapshots are not affected.

        `keys` lists the (account number, nonce) under which those receipts are indexed.
        """

    def receipt_bytes(self) -> int:
        """Return the disk space used by receipts, their index and their effects leaves."""


class StateSnapshot(StateView, Protocol):
    """A read transaction over the state store."""

    @property
    def height(self) -> Height:
        """The height this snapshot shows."""

    @property
    def lines(self) -> StateView:
        """The rows of the line store, which the state root does not cover."""

    def tree(self, key: bytes) -> bytes | None:
        """Return a record of the Merkle tree, or None."""

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """Return the receipt for an account number and nonce, or None."""

    def receipts_at(self, height: Height, first: int = 0) -> Iterator[Executed]:
        """Yield the receipts of a height from index `first` on, in order."""

    def effects_leaves(self, height: Height) -> list[bytes]:
        """Return the leaf hashes of a height's effects tree, which is empty if the block did nothing."""

    def forgotten(self) -> tuple[int, Height]:
        """Return the number of the last pruning started and the height that it has reached, or (0, 0)."""

    def gone(self) -> Height:
        """Return the height up to which receipts have been dropped."""

    def close(self) -> None:
        """End the read transaction."""


class StagingStore(Protocol):
    """The staging store for state sync. It holds the verified rows received so far, and survives a restart (P21)."""

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write rows durably. A row whose value is None is deleted."""

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value, or None."""

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key without the prefix, value) for the keys with `prefix`, ascending from `prefix + start`."""

    def clear(self) -> None:
        """Delete all rows."""


__getattr__ = names_of(__name__)
