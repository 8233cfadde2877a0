"""The ledger store in LMDB: blocks, certificates, batch bodies and the vote journal in one environment (P19).

One environment, because one transaction with one sync then makes a whole turn durable. `apply` belongs to one writer
thread; everything else may be called from any thread and sees what was durable when it was called.

Integers in keys are big-endian. *Sealed* means SHA-256 ‖ canonical bytes.

| table     | key                     | value                                                                        |
|-----------|-------------------------|------------------------------------------------------------------------------|
| `meta`    | `kind`, `chain`, `node` | `ledger`, chain id, node id                                                  |
|           | `format`                | 5; 6 after a promise (A2) or without old batches, which 0.1.0 refuses        |
|           | `identity`              | 16 random bytes, which the sign floor knows                                  |
|           | `relay serial`          | highest serial reserved for relays (8); none before the first                |
|           | `gone`                  | height up to which batches may be missing (8); none before the first         |
|           | `charter` and its epoch | sealed charter (P18); none of epoch 0                                        |
| `blocks`  | height (8)              | sealed CommittedRecord                                                       |
| `bodies`  | batch id                | the batch as it travelled; after a pruning a sealed PrunedBatch              |
| `loose`   | batch id                | empty; marks bodies that belong to no committed block yet                    |
| `journal` | `rules.journal_key`     | sealed JournalRecord (`consensus/journal.py`)                                |
"""

from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from secrets import token_bytes

from p2pledger.chain.batch import batch_id
from p2pledger.chain.epoch_config import NextCharter
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.consensus.journal import CommittedRecord, JournalRecord, VoteRecord
from p2pledger.engine.ports import LedgerWrite
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height, NodeId
from p2pledger.storage.environment import MAP_SIZE, META, Environment, decoded, sealed_record, unseal
from p2pledger.storage.rules import FORMAT, PROMISED_FORMAT, StoreFacts, Turn, certified

BLOCKS, BODIES, LOOSE, JOURNAL = "blocks", "bodies", "loose", "journal"
RESERVED = "relay serial"
"""In the meta table, where a program that does not know it looks past it."""
GONE = "gone"
"""There, too; with it the format is one that programs of 0.1.0 refuse: they miss the batches."""
_FORMATS = (str(FORMAT).encode(), str(PROMISED_FORMAT).encode())
TAIL = 100
"""Blocks whose hash chain is checked at every start: a tenth of a second even when they are full."""


class LmdbLedgerStore:
    """A `LedgerStore` on disk."""

    def __init__(
        self,
        path: Path,
        chain: ChainId,
        node: NodeId,
        genesis: BlockHash,
        map_size: int = MAP_SIZE,
        may_create: bool = True,
        base: Height = Height(0),  # noqa: B008 - a NewType of int
    ) -> None:
        """Open or create the store of one node on one chain; `genesis` is the hash of the header at height `base`.

        Pass `may_create=False` when the node has signed before (T31). Raises ConfigError for a store of another
        chain, node or format, or a missing one, and UnusableStore when what it holds is damaged.
        """
        labels: dict[str, bytes | tuple[bytes, ...]] = {
            "kind": b"ledger",
            "format": _FORMATS,
            "chain": chain,
            "node": node,
        }
        birthmarks = {"identity": token_bytes(16)}
        tables = (BLOCKS, BODIES, LOOSE, JOURNAL)
        self._environment = Environment(path, labels, tables, birthmarks, map_size, may_create)
        self._chain = chain
        self._genesis = genesis
        self._base = base
        try:
            identity = self._environment.meta("identity")
            if identity is None or len(identity) != 16:
                raise UnusableStore(f"{path} has no journal identity")
            self.identity = identity
            """Made at random with the journal; the sign floor knows it."""
            self._facts = self._load()
        except BaseException:
            self._environment.close()
            raise

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """All of `writes` in order, durable when this returns, or none of them; raises StoreError."""
        table = self._environment.tables
        with self._environment.writing() as txn:
            turn = Turn(self._facts, self, self._chain, writes)
            after = turn.after
            for key in turn.retaken:
                txn.delete(key, db=table[JOURNAL])
            for key, record in turn.changed.items():
                if record is None:
                    txn.delete(key, db=table[JOURNAL])
                elif not txn.put(key, sealed_record(record), overwrite=not _is_vote(record), db=table[JOURNAL]):
                    # The rules saw no vote here, so somebody else has written: two daemons, one journal.
                    raise StoreError(f"the journal holds a vote at {key.hex()} that this process has not written")
            for batch, data in turn.bodies.items():
                txn.put(batch, data, db=table[BODIES])
            for batch, left in turn.pruned.items():
                txn.put(batch, sealed_record(left), db=table[BODIES])
            for batch in turn.dropped:
                txn.delete(batch, db=table[BODIES])
            for batch in after.loose - self._facts.loose:
                txn.put(batch, b"", db=table[LOOSE])
            for batch in self._facts.loose - after.loose:
                txn.delete(batch, db=table[LOOSE])
            for block in turn.blocks:
                key = height_key(block.header.height)
                if not txn.put(key, sealed_record(block), overwrite=False, db=table[BLOCKS]):
                    raise StoreError(f"block {block.header.height} is already in the store")
            for height, certificate in turn.certificates.items():
                key = height_key(height)
                bare = committed_record(height, txn.get(key, b"", db=table[BLOCKS]))
                txn.put(key, sealed_record(certified(bare, certificate)), db=table[BLOCKS])
            for charter in after.charters[len(self._facts.charters) :]:
                txn.put(_charter_name(charter.epoch).encode(), sealed_record(charter), db=table[META])
                txn.put(b"format", _FORMATS[1], db=table[META])
            if after.reserved != self._facts.reserved:
                txn.put(RESERVED.encode(), after.reserved.to_bytes(8, "big"), db=table[META])
            if after.gone != self._facts.gone:
                txn.put(GONE.encode(), after.gone.to_bytes(8, "big"), db=table[META])
                txn.put(b"format", _FORMATS[1], db=table[META])
        self._facts = after

    def tip(self) -> Height:
        """The last committed height; that of the genesis for a new chain."""
        return self._facts.tip

    def block(self, height: Height) -> CommittedRecord | None:
        """The committed block above the genesis, None beyond the tip; raises UnusableStore for one that is damaged."""
        tip = self._facts.tip
        return self._committed(height, tip) if self._base < height <= tip else None

    def _committed(self, height: Height, tip: Height) -> CommittedRecord:
        with self._environment.reading() as txn:
            value = txn.get(height_key(height), db=self._environment.tables[BLOCKS])
        if value is None:
            raise UnusableStore(f"{self._environment.path} is damaged: block {height} is missing below the tip {tip}")
        return committed_record(height, value)

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """The first block at or above `height` that has its own commit certificate."""
        tip = self._facts.tip
        for candidate in range(max(height, self._base + 1), tip + 1):
            record = self._committed(Height(candidate), tip)
            if record.certificate is not None:
                return record
        return None

    def body(self, batch: BatchId) -> bytes | None:
        """The bytes of a batch that is kept whole; raises UnusableStore when they are damaged."""
        data = self._kept(batch)
        if data is not None and batch_id(data) != batch:
            self._left(batch, data)  # raises for what is no remainder either
            return None
        return data

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """What is left of a batch that was pruned; raises UnusableStore when it is damaged."""
        data = self._kept(batch)
        return None if data is None or batch_id(data) == batch else self._left(batch, data)

    def _kept(self, batch: BatchId) -> bytes | None:
        with self._environment.reading() as txn:
            return txn.get(batch, db=self._environment.tables[BODIES])

    @staticmethod
    def _left(batch: BatchId, data: bytes) -> PrunedBatch:
        """What does not have the hash of its key is a sealed remainder, or damaged."""
        if sha256(data[32:]) != data[:32]:
            raise UnusableStore(f"the body of batch {batch.hex()} is damaged: its bytes have another hash")
        return decoded(PrunedBatch, data[32:], f"the pruned batch {batch.hex()}")

    def journal(self) -> list[JournalRecord]:
        """All journal records above the committed floor, in the order of their keys."""
        return self._facts.journal

    def charters(self) -> Sequence[NextCharter]:
        """Those of all epochs after the first, in their order."""
        return self._facts.charters

    def promise(self) -> None:
        """Make sure that no program of 0.1.0 ever votes with this journal again (A2); durable when it returns."""
        with self._environment.writing() as txn:
            txn.put(b"format", _FORMATS[1], db=self._environment.tables[META])

    @property
    def has_promised(self) -> bool:
        """Whether programs of 0.1.0 refuse this journal."""
        return self._environment.meta("format") == _FORMATS[1]

    def reserved_serial(self) -> int:
        """The highest serial that a relay of this node may have had; 0 where none was reserved."""
        return self._facts.reserved

    def gone(self) -> Height:
        """Up to this height there may be nothing of a block but its header and certificate."""
        return self._facts.gone

    def batch_bytes(self) -> int:
        """What batches take of the disk."""
        return self._environment.bytes_of(BODIES)

    def has_body(self, batch: BatchId) -> bool:
        """Whether a body is kept."""
        with self._environment.reading() as txn:
            return txn.get(batch, db=self._environment.tables[BODIES]) is not None

    def committed_hash(self, height: Height) -> BlockHash:
        """The hash of the committed block at a height; the genesis header's at its height."""
        if height == self._base:
            return self._genesis
        return self._committed(height, self._facts.tip).header.hash

    def room(self) -> int:
        """Bytes that can still be written."""
        return self._environment.room()

    def close(self) -> None:
        """Close the store."""
        self._environment.close()

    def _load(self) -> StoreFacts:
        table = self._environment.tables
        with self._environment.reading() as txn:
            records = {key: journal_record(key, value) for key, value in txn.cursor(db=table[JOURNAL])}
            loose = {BatchId(key) for key, _ in txn.cursor(db=table[LOOSE])}
            cursor = txn.cursor(db=table[BLOCKS])
            tip = Height(int.from_bytes(cursor.key(), "big")) if cursor.last() else self._base
            blocks = txn.stat(db=table[BLOCKS])["entries"]
        if blocks != tip - self._base:
            path = self._environment.path
            raise UnusableStore(f"{path} is damaged: it has {blocks} blocks, but its last one is {tip}")
        reserved, gone = (int.from_bytes(self._environment.meta(name) or b"", "big") for name in (RESERVED, GONE))
        charters = tuple(self._kept_charters())
        return StoreFacts(tip, self._check_tail(tip), records, loose, reserved, charters, max(self._base, Height(gone)))

    def _kept_charters(self) -> Iterator[NextCharter]:
        for epoch in count(1):
            name = _charter_name(epoch)
            value = self._environment.meta(name)
            if value is None:
                return
            yield decoded(NextCharter, unseal(value, name), name)

    def _check_tail(self, tip: Height) -> BlockHash:
        """The tip's hash, after the last blocks were found to be linked to each other and to this chain (T31)."""
        first = max(self._base + 1, tip - TAIL + 1)
        parent = self._genesis if first == self._base + 1 else None
        for number in range(first, tip + 1):
            header = self._committed(Height(number), tip).header
            if header.chain != self._chain or (parent is not None and header.parent != parent):
                raise UnusableStore(f"block {number} of {self._environment.path} does not follow block {number - 1}")
            parent = header.hash
        return self._genesis if parent is None else parent


def _is_vote(record: JournalRecord) -> bool:
    return isinstance(record, VoteRecord)


def _charter_name(epoch: int) -> str:
    """In the meta table, as what is reserved: only a chain that has changed has any."""
    return f"charter {epoch}"


def height_key(height: int) -> bytes:
    return height.to_bytes(8, "big")


def committed_record(height: Height, value: bytes) -> CommittedRecord:
    what = f"block {height}"
    record = decoded(CommittedRecord, unseal(value, what), what)
    if record.header.height != height:
        raise UnusableStore(f"{what} is damaged: it says that it is block {record.header.height}")
    return record


def journal_record(key: bytes, value: bytes) -> JournalRecord:
    """A row of a journal; raises UnusableStore."""
    what = f"journal record {key.hex()}"
    record: JournalRecord = decoded(JournalRecord, unseal(value, what), what)  # type: ignore[arg-type]
    return record
