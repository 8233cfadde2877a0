"""What the engine reads from its stores, and what it asks to be written. Storage implements these, twice.

The *ledger store* is the truth: committed blocks, certificates, batch bodies and the vote journal in one
environment, so that one transaction with one sync makes a whole turn durable (P19). The *state store* is derived:
state, receipts and the authenticated tree, flushed with their height in the background and re-executed above
it after a crash; it could be deleted and rebuilt.
"""

from collections.abc import Iterable, Iterator, Mapping, Sequence
from typing import Protocol, TypeAlias

from p2pledger.chain.epoch_config import NextCharter
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.journal import CommittedRecord, JournalRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.primitives.codec import Value
from p2pledger.primitives.ids import BatchId, Height
from p2pledger.state.view import StateView, Writes


class PutJournal(Value, frozen=True):
    """Write a journal record; a vote that contradicts a recorded one raises StoreError and nothing is written."""

    record: JournalRecord


class PutBody(Value, frozen=True):
    """Keep a batch body: its block is about to be prepared or committed."""

    id: BatchId
    data: bytes


class AppendBlock(Value, frozen=True):
    """Append the next committed block and prune the journal at and below it.

    Raises StoreError unless height = tip + 1, parent = tip's hash, and every body is in the store or this write.
    """

    record: CommittedRecord


class LiftHalt(Value, frozen=True):
    """Drop the halt mark: a fresh execution of the whole chain agrees with it (P22). Votes and locks stay."""


class PutPruned(Value, frozen=True):
    """Keep what is left of a batch in the place of its body, or of none: the members have approved it.

    Raises StoreError unless it is well formed; whether it is that batch is for the caller to know (`check_batches`).
    """

    id: BatchId
    left: PrunedBatch


class KeepCertificate(Value, frozen=True):
    """Put a commit certificate beside a committed block that has none; one that is there stays.

    Raises StoreError unless it is of that block; its signatures are for the caller to check.
    """

    certificate: Certificate


class KeepCharter(Value, frozen=True):
    """Keep the charter that an epoch's last block names (P18).

    Raises StoreError unless that block is the last one.
    """

    charter: NextCharter


class LetGo(Value, frozen=True):
    """Keep only headers and certificates of the blocks up to a height; above the tip it is said of those to come.

    Raises StoreError where that was said before, or of a higher one.
    """

    upto: Height
    quoted: Sequence[int] = ()
    """Blocks that keep their batches: the state names transactions of theirs, and who signed them may be asked for."""


class TakeBack(Value, frozen=True):
    """Blocks from this height on have their batches again; raises StoreError where one is missing."""

    first: Height


class TakeJournal(Value, frozen=True):
    """What the key of this node has said elsewhere takes the place of what the journal has of it (P25).

    Evidence and marks that are this node's own stay. Raises StoreError where the journal is closed.
    """

    records: Sequence[JournalRecord]


class ReserveSerials(Value, frozen=True):
    """Relays up to this serial may have been sent: the next life of this node goes on above. Never goes down."""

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
    | TakeBack
    | ReserveSerials
    | TakeJournal
)


class LedgerStore(Protocol):
    """Blocks, certificates, bodies and the vote journal."""

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """All of `writes` in order, durable when this returns, or none of them. StoreError is final: stop."""

    def tip(self) -> Height:
        """The last committed height; 0 for a new chain."""

    def block(self, height: Height) -> CommittedRecord | None:
        """The committed block at a height > 0."""

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """The first block at or above `height` that has its own commit certificate."""

    def body(self, batch: BatchId) -> bytes | None:
        """The bytes of a batch that is kept whole."""

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """What is left of a batch that was pruned."""

    def gone(self) -> Height:
        """Up to this height there may be nothing of a block but its header and certificate."""

    def batch_bytes(self) -> int:
        """What batches take of the disk."""

    def journal(self) -> list[JournalRecord]:
        """All journal records above the committed floor."""

    def charters(self) -> Sequence[NextCharter]:
        """Those of all epochs after the first, in their order."""

    def reserved_serial(self) -> int:
        """The highest serial that a relay of this node may have had; 0 where none was reserved."""


class Forgetting(Value, frozen=True):
    """A step in carrying out a pruning that was approved; docs/decisions.md."""

    number: int
    """Of the pruning, from 1."""
    upto: Height
    """Done with all heights up to this one."""
    places: Sequence[tuple[Height, int]]
    """(height, index) of receipts whose events go now."""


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
    forgetting: Forgetting | None = None


class StateStore(Protocol):
    """State, receipts and the authenticated tree up to one height."""

    def height(self) -> Height:
        """The height up to which this store has executed."""

    def flush(self, flush: StateFlush) -> None:
        """Write it all or nothing; snapshots taken before keep what they saw."""

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        """Have the state of a later height, which all of these name. Each is written by itself, and may be repeated.

        Up to `gone` there may be no receipts. After a crash on the way the store is torn: only installing the same
        state again mends it.
        """

    def snapshot(self) -> "StateSnapshot":
        """A consistent read view; close it after use."""

    def let_go(self, upto: Height, keys: Sequence[tuple[int, int]]) -> None:
        """Keep no receipts of the blocks up to a height, nor what proves them; snapshots taken before keep theirs.

        `keys`: (account number, nonce) by which these receipts are looked up.
        """

    def receipt_bytes(self) -> int:
        """What receipts, and what finds and proves them, take of the disk."""


class StateSnapshot(StateView, Protocol):
    """A read transaction over the state store."""

    @property
    def height(self) -> Height:
        """The height this snapshot shows."""

    def tree(self, key: bytes) -> bytes | None:
        """A record of the authenticated tree."""

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """The receipt of a sender's transaction."""

    def receipts_at(self, height: Height, first: int = 0) -> Iterator[Executed]:
        """All receipts of a height from an index on, in order."""

    def effects_leaves(self, height: Height) -> list[bytes]:
        """The leaf hashes of a height's effects tree; empty where nothing was executed."""

    def forgotten(self) -> tuple[int, Height]:
        """(number of the last pruning that was begun, height up to which it is done); (0, 0) where there was none."""

    def gone(self) -> Height:
        """Up to this height there are no receipts any more."""

    def close(self) -> None:
        """End the read transaction."""


class Shelf(Protocol):
    """What a node has taken of others' state so far, proven row by row; it outlives the process (P21)."""

    def put(self, rows: Mapping[bytes, bytes | None]) -> None:
        """Write these, None deletes; durable when this returns."""

    def get(self, key: bytes) -> bytes | None:
        """The value, or None."""

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """(key without the prefix, value) of all keys that begin with it, from `prefix + start` on, ascending."""

    def clear(self) -> None:
        """Forget everything."""
