"""In-memory ledger and state stores, for the simulator and tests. They pass the same test suite as the LMDB stores.

Data counts as durable once `apply` or `flush` has returned. To simulate a crash, call `reopened`: it returns a new
object with the same contents and closes the old one.
"""

from collections.abc import Collection, Iterable, Iterator, Sequence
from dataclasses import dataclass, field, replace
from types import TracebackType

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.chain.receipt import Executed
from p2pledger.consensus.journal import CommittedRecord, JournalRecord
from p2pledger.engine.lines.store import VERIFIED
from p2pledger.engine.ports import LedgerWrite, PruningStep, StateFlush
from p2pledger.node.storage.header_packs import kept_certificates, pack_headers, unpack_headers
from p2pledger.node.storage.rules import LedgerChanges, StoreFacts, certified, check_drop_receipts, check_flush
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height
from p2pledger.state.ordered import OrderedMap
from p2pledger.state.view import StateView, Writes


class MemoryLedgerStore:
    """A `LedgerStore` in memory."""

    def __init__(
        self,
        chain: ChainId,
        genesis: BlockHash,
        identity: bytes = bytes(16),
        base: Height = Height(0),  # noqa: B008 - a NewType of int
    ) -> None:
        """Create an empty store. `base` is the height of the genesis."""
        self.identity = identity
        self.fail_next_apply = False
        """If set, the next write fails as on a full disk, and all later writes are refused."""
        self.keeps_failed_apply = False
        """Whether the failed write is stored anyway, as when a sync fails after the bytes have reached the disk."""
        self._chain = chain
        self._genesis = genesis
        self._base = base
        self._facts = StoreFacts(base, genesis, {}, frozenset(), gone=base, thinned=base)
        self._blocks: list[CommittedRecord] = []
        self._bodies: dict[BatchId, bytes] = {}
        self._pruned: dict[BatchId, PrunedBatch] = {}
        self._failure: str | None = None

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """Apply `writes` in order, atomically. Raises StoreError."""
        if self._failure is not None:
            raise StoreError(f"this store accepts no more writes: {self._failure}")
        turn = LedgerChanges(self._facts, self, self._chain, writes)
        if self.fail_next_apply:
            self._failure = "a write failed"
        if not self.fail_next_apply or self.keeps_failed_apply:
            self._bodies.update(turn.bodies)
            self._pruned.update(turn.pruned)
            for batch in turn.pruned:
                self._bodies.pop(batch, None)
            for batch in turn.dropped:
                self._bodies.pop(batch, None)
                self._pruned.pop(batch, None)
            self._blocks += turn.blocks
            for height, certificate in turn.certificates.items():
                place = height - self._base - 1
                self._blocks[place] = certified(self._blocks[place], certificate)
            for heights in turn.packs:
                self._thin(heights)
            self._facts = turn.after
        if self.fail_next_apply:
            raise StoreError("writing failed: this is a simulated disk failure")

    def _thin(self, heights: range) -> None:
        """Leave of these blocks what the store on disk would read back."""
        places = slice(heights.start - self._base - 1, heights.stop - self._base - 1)
        kept = {record.header.height: record.certificate for record in kept_certificates(self._blocks[places])}
        headers = unpack_headers(pack_headers([record.header for record in self._blocks[places]]), heights[-1])
        self._blocks[places] = [CommittedRecord(header, kept.get(header.height)) for header in headers]

    def tip(self) -> Height:
        """Return the last committed height, which for a new chain is that of the genesis."""
        return self._facts.tip

    def block(self, height: Height) -> CommittedRecord | None:
        """Return a committed block, or None for the genesis or beyond the tip."""
        return self._blocks[height - self._base - 1] if self._base < height <= self._facts.tip else None

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """Return the first block at or above `height` that has its own commit certificate."""
        start = max(height - self._base, 1) - 1
        return next((self._blocks[i] for i in range(start, len(self._blocks)) if self._blocks[i].certificate), None)

    def body(self, batch: BatchId) -> bytes | None:
        """Return a batch's bytes, or None if it is absent or pruned."""
        return self._bodies.get(batch)

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """Return what remains of a pruned batch, or None."""
        return self._pruned.get(batch)

    def journal(self) -> list[JournalRecord]:
        """Return the journal's records in key order. Votes and headers at or below the tip have been dropped."""
        return self._facts.journal

    def charters(self) -> Sequence[NextEpochConfig]:
        """Return the configurations of all epochs after the first, in order."""
        return self._facts.charters

    def reserved_serial(self) -> int:
        """Return the highest serial number that this node may have used for a relayed message."""
        return self._facts.reserved

    def gone(self) -> Height:
        """Return the height up to which blocks may have only their headers and certificates."""
        return self._facts.gone

    def thinned(self) -> Height:
        """Return the height up to which headers are packed, and most certificates have been dropped."""
        return self._facts.thinned

    def batch_bytes(self) -> int:
        """Return a lower bound for the disk space that the batches would use."""
        return sum(map(len, self._bodies.values()))

    def has_body(self, batch: BatchId) -> bool:
        """Return whether the store has a batch, whole or pruned."""
        return batch in self._bodies or batch in self._pruned

    def committed_hash(self, height: Height) -> BlockHash:
        """Return the hash of the committed block, or of the genesis header, at a height."""
        return self._genesis if height == self._base else self._blocks[height - self._base - 1].header.hash

    def close(self) -> None:
        """Refuse all further writes."""
        self._failure = "it is closed"

    def reopened(self) -> "MemoryLedgerStore":
        """Close this store, and return what a process would find on restarting after a crash."""
        twin = self.copied()
        self.close()
        return twin

    def copied(self) -> "MemoryLedgerStore":
        """Return a backup of the store, for example to simulate restoring an outdated one."""
        twin = MemoryLedgerStore(self._chain, self._genesis, self.identity, self._base)
        twin._facts, twin._blocks, twin._bodies = self._facts, self._blocks.copy(), self._bodies.copy()
        twin._pruned = self._pruned.copy()
        return twin

    def without_certificates(self, heights: Collection[Height]) -> "MemoryLedgerStore":
        """Return a copy in which these blocks lack their own certificates, as in ledgers written by release 0.1.0."""
        twin = self.copied()
        for place in (height - self._base - 1 for height in heights):
            twin._blocks[place] = CommittedRecord(twin._blocks[place].header, None)
        return twin


@dataclass
class _Version:
    """The store's contents at one height. It is copied before a write if any snapshot refers to it."""

    done: Height | None = None
    state: OrderedMap[bytes] = field(default_factory=OrderedMap)
    lines: OrderedMap[bytes] = field(default_factory=OrderedMap)
    tree: dict[bytes, bytes] = field(default_factory=dict)
    index: dict[tuple[int, int], Executed] = field(default_factory=dict)
    receipts: dict[Height, list[Executed]] = field(default_factory=dict)
    effects: dict[Height, bytes] = field(default_factory=dict)
    forgotten: tuple[int, Height] = (0, Height(0))
    gone: Height = Height(0)  # noqa: RUF009 - a NewType of int
    snapshots: int = 0

    def copied(self) -> "_Version":
        return replace(
            self,
            state=self.state.copy(),
            lines=self.lines.copy(),
            tree=self.tree.copy(),
            index=self.index.copy(),
            receipts={height: executed.copy() for height, executed in self.receipts.items()},
            effects=self.effects.copy(),
            snapshots=0,
        )


class MemoryStateStore:
    """A `StateStore` in memory."""

    def __init__(self) -> None:
        self.fail_next_flush = False
        self._version = _Version()
        self._failure: str | None = None

    @property
    def is_new(self) -> bool:
        """Whether nothing has been flushed yet, not even the genesis state."""
        return self._version.done is None

    def height(self) -> Height:
        """Return the height of the stored state, or 0 for a new store."""
        return self._version.done or Height(0)

    def flush(self, flush: StateFlush) -> None:
        """Write a flush atomically. Raises StoreError."""
        if self._failure is not None:
            raise StoreError(f"this store accepts no more writes: {self._failure}")
        check_flush(flush, self._version.done)
        if self.fail_next_flush:
            self._failure = "a write failed"
            raise StoreError("writing failed: this is a simulated disk failure")
        version = self._version.copied() if self._version.snapshots else self._version
        _put(version.state, flush.writes)
        _put(version.lines, flush.lines)
        for key, value in flush.tree.items():
            if value is None:
                version.tree.pop(key, None)
            else:
                version.tree[key] = value
        for executed, (account, nonce) in zip(flush.receipts, flush.receipt_keys, strict=True):
            version.receipts.setdefault(executed.receipt.height, []).append(executed)
            if account:
                version.index.setdefault((account, nonce), executed)
        for height in {executed.receipt.height: None for executed in flush.receipts}:
            version.receipts[height].sort(key=lambda executed: executed.receipt.index)
        version.effects.update(flush.effects)
        if flush.forgetting is not None:
            _forget(version, flush.forgetting)
        version.done = flush.height
        self._version = version

    def write_lines(self, rows: Writes) -> None:
        """Change rows of the line store atomically. Raises StoreError."""
        if self._failure is not None:
            raise StoreError(f"this store accepts no more writes: {self._failure}")
        self._version = self._version.copied() if self._version.snapshots else self._version
        _put(self._version.lines, rows)

    def install(self, pieces: Iterable[StateFlush], gone: Height) -> None:
        """Install the state of a later height, given as pieces that all have that height."""
        self.write_lines({VERIFIED: None})
        self.flush(together(pieces))
        if gone:
            self._version.gone = gone

    def snapshot(self) -> "MemoryStateSnapshot":
        """Return a consistent read view. Close it after use."""
        return MemoryStateSnapshot(self._version)

    def drop_receipts(self, upto: Height, keys: Sequence[tuple[int, int]]) -> None:
        """Drop the receipts and effects trees of all blocks up to `upto`. Raises StoreError."""
        if self._failure is not None:
            raise StoreError(f"this store accepts no more writes: {self._failure}")
        version = self._version.copied() if self._version.snapshots else self._version
        check_drop_receipts(upto, version.gone, version.done)
        version.receipts = {height: kept for height, kept in version.receipts.items() if height > upto}
        version.effects = {height: leaves for height, leaves in version.effects.items() if height > upto}
        for key in keys:
            version.index.pop(key, None)
        version.gone = upto
        self._version = version

    def receipt_bytes(self) -> int:
        """Return the size of the receipts' hashes, as a lower bound for the disk space that receipts would use."""
        return sum(map(len, self._version.effects.values()))

    def close(self) -> None:
        """Refuse all further writes."""
        self._failure = "it is closed"

    def reopened(self) -> "MemoryStateStore":
        """Close this store, and return what a process would find on restarting after a crash."""
        twin = self.copied()
        self.close()
        return twin

    def copied(self) -> "MemoryStateStore":
        """Return a backup of the store."""
        twin = MemoryStateStore()
        twin._version = self._version.copied()
        return twin


class MemoryStateSnapshot:
    """A view of the store that later flushes do not change."""

    def __init__(self, version: _Version) -> None:
        version.snapshots += 1
        self._version = version
        self._is_open = True

    @property
    def height(self) -> Height:
        """The height this snapshot shows."""
        return self._version.done or Height(0)

    def get(self, key: bytes) -> bytes | None:
        """Return the value of a key, or None."""
        return self._open().state.get(key)

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, value) in ascending order for the keys that begin with `prefix`, from `prefix + start` on."""
        return self._open().state.scan(prefix, start)

    @property
    def lines(self) -> StateView:
        """The rows of the line store."""
        return self._open().lines

    def tree(self, key: bytes) -> bytes | None:
        """Return a record of the authenticated tree, or None."""
        return self._open().tree.get(key)

    def receipt(self, account: int, nonce: int) -> Executed | None:
        """Return the receipt for an account number and nonce, or None."""
        return self._open().index.get((account, nonce))

    def receipts_at(self, height: Height, first: int = 0) -> Iterator[Executed]:
        """Yield a height's receipts in order, from index `first` on."""
        return iter(self._open().receipts.get(height, ())[first:])

    def effects_leaves(self, height: Height) -> list[bytes]:
        """Return the leaf hashes of a height's effects tree. There are none if the block executed nothing."""
        leaves = self._open().effects.get(height, b"")
        return [leaves[i : i + 32] for i in range(0, len(leaves), 32)]

    def forgotten(self) -> tuple[int, Height]:
        """Return the number of the latest pruning, and the height up to which it has been carried out."""
        return self._open().forgotten

    def gone(self) -> Height:
        """Return the height up to which receipts have been dropped."""
        return self._open().gone

    def close(self) -> None:
        """Close this read-only view. Closing twice is harmless."""
        if self._is_open:
            self._is_open = False
            self._version.snapshots -= 1

    def __enter__(self) -> "MemoryStateSnapshot":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self.close()

    def _open(self) -> _Version:
        if not self._is_open:
            raise StoreError(f"the snapshot of height {self._version.done} is closed")
        return self._version


def together(pieces: Iterable[StateFlush]) -> StateFlush:
    """Merge the pieces of a downloaded state into a single `StateFlush`."""
    all_ = list(pieces)
    return StateFlush(
        height=all_[-1].height,
        writes={key: value for piece in all_ for key, value in piece.writes.items()},
        receipts=[executed for piece in all_ for executed in piece.receipts],
        receipt_keys=[key for piece in all_ for key in piece.receipt_keys],
        tree={key: value for piece in all_ for key, value in piece.tree.items()},
        effects=[found for piece in all_ for found in piece.effects],
        lines={key: value for piece in all_ for key, value in piece.lines.items()},
    )


def _put(table: OrderedMap[bytes], rows: Writes) -> None:
    for key, value in rows.items():
        if value is None:
            table.discard(key)
        else:
            table.put(key, value)


def _forget(version: _Version, step: PruningStep) -> None:
    version.forgotten = (step.number, step.upto)
    for height, index in step.places:
        kept = version.receipts.get(height, [])
        for at, executed in enumerate(kept):
            if executed.receipt.index == index:
                kept[at] = executed.pruned()
    gone = {*step.places}
    for key, executed in version.index.items():
        if (executed.receipt.height, executed.receipt.index) in gone:
            version.index[key] = executed.pruned()
