"""The ledger store in LMDB: blocks, certificates, batch bodies and the vote journal (P19).

They share one store so that a single write makes a whole turn of the driver durable. In a running node, most turns go
to the log of `write_ahead_log.py` first.

Only one thread may call `apply`. Any thread may call the other methods, and sees what was durable at that moment.

Integers in keys are big-endian. *Sealed* means SHA-256 ‖ canonical bytes.

| table     | key                     | value                                                                        |
|-----------|-------------------------|------------------------------------------------------------------------------|
| `meta`    | `kind`, `chain`, `node` | `ledger`, chain id, node id                                                  |
|           | `format`                | 5; or 6, which 0.1.0 refuses, after a promise (A2), archiving or a new epoch |
|           | `identity`              | 16 random bytes, also recorded in the sign floor                             |
|           | `relay serial`          | highest serial reserved for relays (8); absent at first                      |
|           | `gone`                  | height up to which batches may be missing (8); absent at first               |
|           | `charter` and its epoch | sealed epoch configuration (P18); none for epoch 0                           |
| `blocks`  | height (8)              | sealed CommittedRecord                                                       |
| `bodies`  | batch id                | the batch as sent on the wire; after pruning, a sealed PrunedBatch           |
| `loose`   | batch id                | empty; marks bodies that belong to no committed block yet                    |
| `journal` | `rules.journal_key`     | sealed JournalRecord (`consensus/journal.py`)                                |

Thinning sets format 7, and moves old blocks from `blocks` to two more tables. `old headers` has the packs of
`header_packs.py`, each under its last height. `old certificates` has the rows of the blocks that keep a certificate.
"""

from collections.abc import Callable, Iterator, Sequence
from itertools import count
from pathlib import Path
from secrets import token_bytes
from typing import TYPE_CHECKING

import lmdb

from p2pledger.chain.batch import batch_id
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.consensus.journal import CommittedRecord, JournalRecord, VoteRecord
from p2pledger.engine.ports import AppendBlock, LedgerWrite, PutBody, PutJournal
from p2pledger.home.address_space import address_space
from p2pledger.moved import names_of
from p2pledger.node.storage.block_tables import OLD_CERTIFIED, OLD_HEADERS, BlockTables, committed_record, height_key
from p2pledger.node.storage.environment import (
    MAP_SIZE,
    META,
    Environment,
    copied,
    decoded,
    failed,
    sealed_record,
    unseal,
)
from p2pledger.node.storage.rules import (
    FORMAT,
    LOGGED_FORMAT,
    PROMISED_FORMAT,
    THINNED_FORMAT,
    LedgerChanges,
    StoreFacts,
)
from p2pledger.node.storage.sizes import opened
from p2pledger.node.storage.write_ahead_log import (
    LogContents,
    Rows,
    WriteAheadLog,
    complete_copy,
    put_rows,
    reading_with_log,
)
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height, NodeId

if TYPE_CHECKING:
    from lmdb import Transaction, _Database

BLOCKS, BODIES, LOOSE, JOURNAL = "blocks", "bodies", "loose", "journal"
RESERVED = "relay serial"
"""The metadata key of the highest serial number reserved for relayed messages. Older releases ignore it."""
GONE = "gone"
"""The metadata key of the height up to which batches may have been dropped. Setting it also raises the store's format
number, because release 0.1.0 cannot handle missing batches.
"""
_FORMATS = tuple(b"%d" % number for number in (FORMAT, PROMISED_FORMAT, THINNED_FORMAT, LOGGED_FORMAT))
_ROW_BYTES = 1_000
"""About what a vote, a header or a small certificate takes in the log."""
TAIL = 100
"""How many of the last blocks have their hash chain checked at each start. It takes 0.1 s even if they are full."""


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
        """Open or create one node's ledger store. `genesis` is the hash of the header at height `base`.

        Pass `may_create=False` if the node has signed before, so that a lost journal is not silently replaced with an
        empty one. Raises ConfigError if the store is missing or has another chain, node or format, and UnusableStore if
        it is damaged.
        """
        labels: dict[str, bytes | tuple[bytes, ...]] = {
            "kind": b"ledger",
            "format": _FORMATS,
            "chain": chain,
            "node": node,
        }
        birthmarks = {"identity": token_bytes(16)}
        tables = (BLOCKS, BODIES, LOOSE, JOURNAL)
        later = (OLD_HEADERS, OLD_CERTIFIED)
        self._environment = Environment(path, labels, tables, birthmarks, map_size, may_create, later)
        self._blocks = BlockTables(*(self._environment.tables[name] for name in (BLOCKS, *later)))
        self._chain = chain
        self._genesis = genesis
        self._base = base
        try:
            identity = self._environment.meta("identity")
            if identity is None or len(identity) != 16:
                raise UnusableStore(f"{path} has no journal identity")
            self.identity = identity
            """A random value created with the journal. The sign floor records it to detect a replaced journal."""
            self._facts = self._load()
        except BaseException:
            self._environment.close()
            raise

    def start_log(self) -> None:
        """Send small writes to a write-ahead log until the store is closed. Raises StoreError."""
        self._log.start()

    def settle(self) -> None:
        """Move the write-ahead log into LMDB and remove it. Raises StoreError."""
        self._log.settle()

    def is_quick(self, writes: Sequence[LedgerWrite]) -> bool:
        """Estimate whether `apply` would only append to the log, on a disk that syncs within a millisecond."""
        size = sum(_ROW_BYTES + (len(write.data) if isinstance(write, PutBody) else 0) for write in writes)
        return self._log.is_fast and self._log.takes(size) and _may_be_logged(writes)

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """Apply `writes` in order, atomically and durably. Raises StoreError."""
        turn = LedgerChanges(self._facts, self, self._chain, writes)
        after = turn.after
        if self._log.is_started and _may_be_logged(writes):
            self._check_new(turn)
            self._log.write(self._rows(turn, after))
        else:
            with self._log.transaction() as txn:
                self._check_new(turn)
                put_rows(txn, self._environment.tables, self._rows(turn, after))
                self._put_rest(txn, turn, after)
        self._facts = after

    def _check_new(self, turn: LedgerChanges) -> None:
        """Refuse to overwrite a vote or block. `LedgerChanges` saw none, so another process must have written it."""
        for key, record in turn.changed.items():
            if isinstance(record, VoteRecord) and key not in turn.retaken and self._get(JOURNAL, key) is not None:
                raise StoreError(
                    f"the journal holds a vote at {key.hex()} that this process has not written; is a second node "
                    "using the same stores?"
                )
        for block in turn.blocks:
            if self._get(BLOCKS, height_key(block.header.height)) is not None:
                raise StoreError(f"block {block.header.height} is already in the store")

    def _rows(self, turn: LedgerChanges, after: StoreFacts) -> Rows:
        rows: Rows = {(JOURNAL, key): None if one is None else sealed_record(one) for key, one in turn.changed.items()}
        for batch, data in turn.bodies.items():
            rows[BODIES, batch] = data
        for batch, left in turn.pruned.items():
            rows[BODIES, batch] = sealed_record(left)
        for batch in turn.dropped:
            rows[BODIES, batch] = None
        for batch in after.loose ^ self._facts.loose:
            rows[LOOSE, batch] = b"" if batch in after.loose else None
        for block in turn.blocks:
            rows[BLOCKS, height_key(block.header.height)] = sealed_record(block)
        return rows

    def _put_rest(self, txn: "Transaction[bytes]", turn: LedgerChanges, after: StoreFacts) -> None:
        """Make the rare changes, which never go to the log."""
        meta = self._environment.tables[META]
        for certificate in turn.certificates.values():
            self._blocks.certify(txn, certificate)
        for heights in turn.packs:
            self._blocks.thin(txn, heights)
            txn.put(b"format", self._later_format(after), db=meta)
        for charter in after.charters[len(self._facts.charters) :]:
            txn.put(_charter_name(charter.epoch).encode(), sealed_record(charter), db=meta)
            txn.put(b"format", self._later_format(after), db=meta)
        if after.reserved != self._facts.reserved:
            txn.put(RESERVED.encode(), after.reserved.to_bytes(8, "big"), db=meta)
        if after.gone != self._facts.gone:
            txn.put(GONE.encode(), after.gone.to_bytes(8, "big"), db=meta)
            txn.put(b"format", self._later_format(after), db=meta)

    def _get(self, table: str, key: bytes) -> bytes | None:
        if (table, key) in (logged := self._log.rows):
            return logged[table, key]
        with self._environment.reading() as txn:
            return txn.get(key, db=self._environment.tables[table])

    def _later_format(self, facts: StoreFacts) -> bytes:
        """Return the format of a store that release 0.1.0 must not open."""
        return _FORMATS[2 if facts.thinned > self._base else 1]

    def tip(self) -> Height:
        """Return the last committed height, which for a new chain is that of the genesis."""
        return self._facts.tip

    def block(self, height: Height) -> CommittedRecord | None:
        """Return a committed block, or None for the genesis or beyond the tip. Raises UnusableStore if it
        is damaged.
        """
        tip = self._facts.tip
        return self._committed(height, tip) if self._base < height <= tip else None

    def _committed(self, height: Height, tip: Height) -> CommittedRecord:
        if logged := self._log.rows.get((BLOCKS, height_key(height))):
            return committed_record(height, logged)
        with self._environment.reading() as txn:
            record = self._blocks.read(txn, height)
        if record is None:
            raise UnusableStore(f"{self._environment.path} is damaged: block {height} is missing below the tip {tip}")
        return record

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """Return the first block at or above `height` that has its own commit certificate."""
        tip, thinned = self._facts.tip, self._facts.thinned
        if height <= thinned:
            with self._environment.reading() as txn:
                if (kept := self._blocks.kept_from(txn, height)) is not None:
                    return kept
        for candidate in range(max(height, thinned + 1), tip + 1):
            record = self._committed(Height(candidate), tip)
            if record.certificate is not None:
                return record
        return None

    def body(self, batch: BatchId) -> bytes | None:
        """Return a batch's bytes, or None if it is absent or pruned. Raises UnusableStore if it is damaged."""
        data = self._get(BODIES, batch)
        if data is not None and batch_id(data) != batch:
            self._left(batch, data)  # raises unless it is a valid pruned batch
            return None
        return data

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """Return what remains of a pruned batch, or None. Raises UnusableStore if it is damaged."""
        data = self._get(BODIES, batch)
        return None if data is None or batch_id(data) == batch else self._left(batch, data)

    @staticmethod
    def _left(batch: BatchId, data: bytes) -> PrunedBatch:
        """Decode a body that does not hash to its batch id. It is either a sealed PrunedBatch or damaged."""
        if sha256(data[32:]) != data[:32]:
            raise UnusableStore(f"the body of batch {batch.hex()} is damaged: its bytes do not match its hash")
        return decoded(PrunedBatch, data[32:], f"the pruned batch {batch.hex()}")

    def journal(self) -> list[JournalRecord]:
        """Return the journal's records in key order. Votes and headers at or below the tip have been dropped."""
        return self._facts.journal

    def charters(self) -> Sequence[NextEpochConfig]:
        """Return the configurations of all epochs after the first, in order."""
        return self._facts.charters

    def promise(self) -> None:
        """Mark the store durably so that release 0.1.0 can never vote with this journal again (A2)."""
        with self._log.transaction() as txn:
            txn.put(b"format", self._later_format(self._facts), db=self._environment.tables[META])

    @property
    def has_promised(self) -> bool:
        """Whether the store is marked so that release 0.1.0 refuses to open it, and so cannot vote with its journal."""
        return self._log.format != _FORMATS[0]

    def reserved_serial(self) -> int:
        """Return the highest serial number that this node may have used for a relayed message, or 0 if none."""
        return self._facts.reserved

    def gone(self) -> Height:
        """Return the height up to which blocks may have only their headers and certificates."""
        return self._facts.gone

    def thinned(self) -> Height:
        """Return the height up to which headers are packed, and most certificates have been dropped."""
        return self._facts.thinned

    def batch_bytes(self) -> int:
        """Return the disk space that batches use."""
        return self._environment.bytes_of(BODIES)

    def has_body(self, batch: BatchId) -> bool:
        """Return whether the store has a batch, whole or pruned."""
        return self._get(BODIES, batch) is not None

    def committed_hash(self, height: Height) -> BlockHash:
        """Return the hash of the committed block, or of the genesis header, at a height."""
        if height == self._base:
            return self._genesis
        return self._committed(height, self._facts.tip).header.hash

    def room(self) -> int:
        """Return how many bytes can still be written."""
        return self._environment.room()

    def close(self) -> None:
        """Close the store."""
        self._log.close()
        self._environment.close()

    def abandon(self) -> None:
        """Close the store as a crash would, leaving its write-ahead log behind."""
        self._log.abandon()
        self.close()

    def _load(self) -> StoreFacts:
        table = self._environment.tables
        with self._environment.handle() as handle, reading_with_log(handle) as (txn, logged):
            journal = logged.table(txn, JOURNAL, table[JOURNAL])
            records = {key: journal_record(key, value) for key, value in journal.items()}
            loose = set(map(BatchId, logged.table(txn, LOOSE, table[LOOSE])))
            tip = last_height(txn, table[BLOCKS], logged) or self._base
            thinned = max(self._base, self._blocks.thinned(txn))
            blocks = txn.stat(db=table[BLOCKS])["entries"] + len(logged.of(BLOCKS)) + thinned - self._base
        self._log = WriteAheadLog(self._environment, logged)
        if blocks != tip - self._base:
            path = self._environment.path
            raise UnusableStore(f"{path} is damaged: it has {blocks} blocks, but its last one is {tip}")
        reserved, gone = (int.from_bytes(self._environment.meta(name) or b"", "big") for name in (RESERVED, GONE))
        charters = tuple(self._kept_charters())
        return StoreFacts(
            tip, self._check_tail(tip), records, loose, reserved, charters, max(self._base, Height(gone)), thinned
        )

    def _kept_charters(self) -> Iterator[NextEpochConfig]:
        for epoch in count(1):
            name = _charter_name(epoch)
            value = self._environment.meta(name)
            if value is None:
                return
            yield decoded(NextEpochConfig, unseal(value, name), name)

    def _check_tail(self, tip: Height) -> BlockHash:
        """Check that the last blocks link to each other and belong to this chain, and return the tip's hash."""
        first = max(self._base + 1, tip - TAIL + 1)
        parent = self._genesis if first == self._base + 1 else None
        for number in range(first, tip + 1):
            header = self._committed(Height(number), tip).header
            if header.chain != self._chain:
                raise UnusableStore(f"block {number} of {self._environment.path} belongs to another chain")
            if parent is not None and header.parent != parent:
                raise UnusableStore(f"block {number} of {self._environment.path} does not follow block {number - 1}")
            parent = header.hash
        return self._genesis if parent is None else parent


def last_height(txn: "Transaction[bytes]", blocks: "_Database", logged: LogContents) -> Height:
    """Return the height of the last block in the table or the log, or 0."""
    with txn.cursor(db=blocks) as cursor:
        return Height(int.from_bytes(max([cursor.key() if cursor.last() else b"", *logged.of(BLOCKS)]), "big"))


def copy_ledger(path: Path, target: Path, pace: Callable[[int], None]) -> None:
    """Copy the ledger store of another process, which may be writing. The copy has a new identity and no log."""
    with opened(path) as original, reading_with_log(original) as (_, logged):
        pass
    copied(path, target, pace, "identity")
    try:
        with lmdb.open(str(target), address_space(target, MAP_SIZE), max_dbs=5) as copy:
            complete_copy(copy, logged)
    except lmdb.Error as error:
        raise failed(f"writing {target}", error) from error


def _may_be_logged(writes: Sequence[LedgerWrite]) -> bool:
    return all(isinstance(write, (PutJournal, PutBody, AppendBlock)) for write in writes)


def _charter_name(epoch: int) -> str:
    """Return the meta table's key for an epoch's configuration."""
    return f"charter {epoch}"


def journal_record(key: bytes, value: bytes) -> JournalRecord:
    """Decode a row of the `journal` table. Raises UnusableStore if it is damaged."""
    what = f"journal record {key.hex()}"
    record: JournalRecord = decoded(JournalRecord, unseal(value, what), what)  # type: ignore[arg-type]
    return record


__getattr__ = names_of(__name__)
