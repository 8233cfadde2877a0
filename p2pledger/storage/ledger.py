"""The ledger store in LMDB: blocks, certificates, batch bodies and the vote journal (P19).

They share one environment so that a single transaction, with a single sync, makes a whole turn of the driver durable.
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

from collections.abc import Iterator, Sequence
from itertools import count
from pathlib import Path
from secrets import token_bytes

from p2pledger.chain.batch import batch_id
from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.chain.pruned import PrunedBatch
from p2pledger.consensus.journal import CommittedRecord, JournalRecord, VoteRecord
from p2pledger.engine.ports import LedgerWrite
from p2pledger.moved import names_of
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.primitives.ids import BatchId, BlockHash, ChainId, Height, NodeId
from p2pledger.storage.block_tables import OLD_CERTIFIED, OLD_HEADERS, BlockTables, height_key
from p2pledger.storage.environment import MAP_SIZE, META, Environment, decoded, sealed_record, unseal
from p2pledger.storage.rules import FORMAT, PROMISED_FORMAT, THINNED_FORMAT, LedgerChanges, StoreFacts

BLOCKS, BODIES, LOOSE, JOURNAL = "blocks", "bodies", "loose", "journal"
RESERVED = "relay serial"
"""The metadata key of the highest serial number reserved for relayed messages. Older releases ignore it."""
GONE = "gone"
"""The metadata key of the height up to which batches may have been dropped. Setting it also raises the store's format
number, because release 0.1.0 cannot handle missing batches.
"""
_FORMATS = (str(FORMAT).encode(), str(PROMISED_FORMAT).encode(), str(THINNED_FORMAT).encode())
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

    def apply(self, writes: Sequence[LedgerWrite]) -> None:
        """Apply `writes` in order, atomically and durably. Raises StoreError."""
        table = self._environment.tables
        with self._environment.writing() as txn:
            turn = LedgerChanges(self._facts, self, self._chain, writes)
            after = turn.after
            for key in turn.retaken:
                txn.delete(key, db=table[JOURNAL])
            for key, record in turn.changed.items():
                if record is None:
                    txn.delete(key, db=table[JOURNAL])
                elif not txn.put(key, sealed_record(record), overwrite=not _is_vote(record), db=table[JOURNAL]):
                    # `LedgerChanges` saw no vote under this key, so another process is writing to this journal.
                    raise StoreError(
                        f"the journal holds a vote at {key.hex()} that this process has not written; is a second node "
                        "using the same stores?"
                    )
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
            for certificate in turn.certificates.values():
                self._blocks.certify(txn, certificate)
            for heights in turn.packs:
                self._blocks.thin(txn, heights)
                txn.put(b"format", self._later_format(after), db=table[META])
            for charter in after.charters[len(self._facts.charters) :]:
                txn.put(_charter_name(charter.epoch).encode(), sealed_record(charter), db=table[META])
                txn.put(b"format", self._later_format(after), db=table[META])
            if after.reserved != self._facts.reserved:
                txn.put(RESERVED.encode(), after.reserved.to_bytes(8, "big"), db=table[META])
            if after.gone != self._facts.gone:
                txn.put(GONE.encode(), after.gone.to_bytes(8, "big"), db=table[META])
                txn.put(b"format", self._later_format(after), db=table[META])
        self._facts = after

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
        data = self._kept(batch)
        if data is not None and batch_id(data) != batch:
            self._left(batch, data)  # raises unless it is a valid pruned batch
            return None
        return data

    def pruned(self, batch: BatchId) -> PrunedBatch | None:
        """Return what remains of a pruned batch, or None. Raises UnusableStore if it is damaged."""
        data = self._kept(batch)
        return None if data is None or batch_id(data) == batch else self._left(batch, data)

    def _kept(self, batch: BatchId) -> bytes | None:
        with self._environment.reading() as txn:
            return txn.get(batch, db=self._environment.tables[BODIES])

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
        with self._environment.writing() as txn:
            txn.put(b"format", self._later_format(self._facts), db=self._environment.tables[META])

    @property
    def has_promised(self) -> bool:
        """Whether the store is marked so that release 0.1.0 refuses to open it, and so cannot vote with its journal."""
        return self._environment.meta("format") != _FORMATS[0]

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
        with self._environment.reading() as txn:
            return txn.get(batch, db=self._environment.tables[BODIES]) is not None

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
        self._environment.close()

    def _load(self) -> StoreFacts:
        table = self._environment.tables
        with self._environment.reading() as txn:
            records = {key: journal_record(key, value) for key, value in txn.cursor(db=table[JOURNAL])}
            loose = {BatchId(key) for key, _ in txn.cursor(db=table[LOOSE])}
            cursor = txn.cursor(db=table[BLOCKS])
            tip = Height(int.from_bytes(cursor.key(), "big")) if cursor.last() else self._base
            thinned = max(self._base, self._blocks.thinned(txn))
            blocks = txn.stat(db=table[BLOCKS])["entries"] + thinned - self._base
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


def _is_vote(record: JournalRecord) -> bool:
    return isinstance(record, VoteRecord)


def _charter_name(epoch: int) -> str:
    """Return the meta table's key for an epoch's configuration."""
    return f"charter {epoch}"


def journal_record(key: bytes, value: bytes) -> JournalRecord:
    """Decode a row of the `journal` table. Raises UnusableStore if it is damaged."""
    what = f"journal record {key.hex()}"
    record: JournalRecord = decoded(JournalRecord, unseal(value, what), what)  # type: ignore[arg-type]
    return record


__getattr__ = names_of(__name__)
