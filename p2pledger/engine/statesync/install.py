"""Install a downloaded state in the node's stores at startup. The staging store holds the download under these keys:

| key                   | value                                                        |
|-----------------------|--------------------------------------------------------------|
| `b` height (8)        | PastBlock                                                    |
| `c` height (8)        | the commit certificate of that block                         |
| `e` height (8)        | the configuration that the last block of an epoch names      |
| `r` height (8)        | the state root that a header lists for that checkpoint       |
| `g`                   | the height up to which blocks may be headers only            |
| `s`, `k`, `p`         | the state (`received.py`)                                    |
| `t`                   | StateShown: the download of this checkpoint is complete      |

However large the state is, only a small part of it is in memory at a time.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import chain

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs, NextEpochConfig
from p2pledger.chain.pruned import AnyBatch, PrunedBatch, prunable
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.messages import Certificate
from p2pledger.engine.epochs import entering
from p2pledger.engine.messages import PastBlock, PastReply, StateShown
from p2pledger.engine.ports import (
    AppendBlock,
    LedgerStore,
    LedgerWrite,
    LetGo,
    PutBody,
    PutPruned,
    StagingStore,
    StateFlush,
    StateSnapshot,
    StateStore,
)
from p2pledger.engine.statesync.pruned_blocks import receipt_keys
from p2pledger.engine.statesync.received import ROW, bucket_key, buckets_on, place_in
from p2pledger.moved import names_of
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import BatchId, Height, TransactionId
from p2pledger.state import tree
from p2pledger.state.buckets import PAIR_BYTES, bucket_of
from p2pledger.state.tree_shape import SHAPE_KEY, TreeShape

BLOCK, CERTIFICATE, CHARTER, ROOT, BARE, TARGET = b"b", b"c", b"e", b"r", b"g", b"t"
ROWS_EACH = 50_000
"""The number of state rows in one write."""
BLOCKS_EACH = 1_000
BYTES_EACH = 8 * 1024 * 1024
"""The size of the rows or blocks in one write. The last item may exceed it."""


def at(kind: bytes, height: int) -> bytes:
    """Return the staging store key for an item of this kind at a height."""
    return kind + height.to_bytes(8, "big")


def staging_rows(reply: PastReply) -> dict[bytes, bytes | None]:
    """Return the staging store rows for a verified reply."""
    rows: dict[bytes, bytes | None] = {at(BLOCK, block.header.height): encode(block) for block in reply.blocks}
    for header in (*(block.header for block in reply.blocks), *reply.tail):
        rows |= {at(ROOT, listed.height): listed.root for listed in header.state_roots}
    for passage in reply.passages:
        rows[at(CERTIFICATE, passage.last.height)] = encode(passage.certificate)
        rows[at(CHARTER, passage.last.height)] = encode(passage.charter)
    if not reply.blocks[-1].is_whole:
        rows[BARE] = reply.blocks[-1].header.height.to_bytes(8, "big")
    return {**rows, at(CERTIFICATE, reply.certificate.height): encode(reply.certificate)}


def add_staged_epochs(staging: StagingStore, charters: EpochConfigs) -> None:
    """Add the epochs that the staged blocks have begun. Peers prove each only once, with the block before it."""
    for height, data in staging.scan(CHARTER):
        following = decode(NextEpochConfig, data, limits.FRAME_BYTES_MAX)
        last = staging.get(BLOCK + height)
        if last is not None and following.epoch == charters.newest.epoch + 1:
            charters.add(following.after(decode(PastBlock, last, limits.FRAME_BYTES_MAX).header))


def install_staged_state(staging: StagingStore, ledger: LedgerStore, state: StateStore) -> Height | None:
    """Install a complete downloaded state in the stores. Return its checkpoint, or None if nothing was installed.

    Votes, the lock and the sign floor are kept. After a crash the staging store is still there, and the next start
    finishes the installation.
    """
    data = staging.get(TARGET)
    if data is None:
        if staging.get(at(BLOCK, ledger.tip() + 1)) is None:
            staging.clear()  # The node has caught up without the download.
        return None
    target = decode(StateShown, data, limits.FRAME_BYTES_MAX)
    is_taken = False
    if target.checkpoint > state.height():
        snapshot = state.snapshot()
        try:
            taken = _Taken(staging, snapshot, target)
            if taken.is_whole():
                bare = Height(int.from_bytes(staging.get(BARE) or b"", "big"))
                _append(staging, ledger, target.checkpoint, bare)
                state.install(taken.pieces(), bare)
                is_taken = True
        finally:
            snapshot.close()
    staging.clear()
    return target.checkpoint if is_taken else None


def _blocks(staging: StagingStore, first: int, last: int) -> Iterator[PastBlock]:
    for height in range(first, last + 1):
        data = staging.get(at(BLOCK, height))
        if data is None:
            raise UnusableStore(f"block {height} of the state that was downloaded from other members is damaged")
        yield decode(PastBlock, data, limits.FRAME_BYTES_MAX)


def batch_writes(ledger: LedgerStore, key: BatchId, batch: AnyBatch) -> Iterator[LedgerWrite]:
    """Yield the write that stores one batch of a downloaded block.

    If the ledger already has the full batch body because this node voted for it, that body is pruned later instead.
    """
    if isinstance(batch, bytes):
        yield PutBody(key, batch)
    elif ledger.body(key) is None:
        yield PutPruned(key, batch)


def block_writes(
    ledger: LedgerStore, header: Header, batches: Sequence[AnyBatch], append: AppendBlock | None = None
) -> list[LedgerWrite]:
    """Return the writes that store a downloaded block's batches, with `append` if the block is new.

    A header does not prove how its transactions are divided among pruned batches. A body that we hold therefore gives
    way to a pruned form with other transactions, since a mix of the two divisions would lose one or store it twice.
    """
    pairs = [*zip(header.batches, batches, strict=False)]
    writes = [write for key, batch in pairs for write in batch_writes(ledger, key, batch)]
    writes += [] if append is None else [append]
    for key, batch in pairs:  # Only a committed block's body can be pruned.
        if isinstance(batch, PrunedBatch) and (body := ledger.body(key)) and _ids(prunable(body)) != _ids(batch):
            writes.append(PutPruned(key, batch))
    return writes


def _ids(batch: PrunedBatch) -> list[TransactionId]:
    return [one.id for one in batch.transactions]


def _append(staging: StagingStore, ledger: LedgerStore, last: Height, bare: Height) -> None:
    """Append the staged blocks to the ledger, many per write, because each write costs an fsync."""
    tip = ledger.tip()
    if bare > ledger.gone():
        ledger.apply([LetGo(bare, range(tip + 1))])  # Keep the batches that we already have.
    writes: list[LedgerWrite] = []
    size = 0
    for block in _blocks(staging, tip + 1, last):
        height = block.header.height
        size += sum(len(one) if isinstance(one, bytes) else limits.BATCH_BYTES_MAX for one in block.batches)
        certificate, charter = staging.get(at(CERTIFICATE, height)), staging.get(at(CHARTER, height))
        proof = None if certificate is None else decode(Certificate, certificate, limits.FRAME_BYTES_MAX)
        writes += block_writes(ledger, block.header, block.batches, AppendBlock(CommittedRecord(block.header, proof)))
        if charter is not None:
            writes += entering(decode(NextEpochConfig, charter, limits.FRAME_BYTES_MAX), block.header)
        if charter is not None or height == last or height % BLOCKS_EACH == 0 or size > BYTES_EACH:
            ledger.apply(writes)
            writes, size = [], 0


def _together(rows: Iterable[tuple[bytes, bytes | None]]) -> Iterator[dict[bytes, bytes | None]]:
    """Group rows into chunks that each fit in one write."""
    writes: dict[bytes, bytes | None] = {}
    size = 0
    for key, value in rows:
        writes[key] = value
        size += len(value or b"")
        if len(writes) == ROWS_EACH or size > BYTES_EACH:
            yield writes
            writes, size = {}, 0
    yield writes


class _Taken:
    """The state at a checkpoint, made of the downloaded parts and this node's own copy of the unchanged parts."""

    def __init__(self, staging: StagingStore, own: StateSnapshot, target: StateShown) -> None:
        self._shelf = staging
        self._own = own
        self._target = target
        mine = tree.part_hashes(own.tree)
        self._parts = [part for part in range(tree.PARTS) if mine[32 * part : 32 * part + 32] != self._hash_of(part)]
        """The parts that are in the staging store."""
        self._is_shelved = [part in set(self._parts) for part in range(tree.PARTS)]
        self._shape = TreeShape.from_bytes(self.get(SHAPE_KEY))

    def _hash_of(self, part: int) -> bytes:
        return self._target.parts[32 * part : 32 * part + 32]

    def is_whole(self) -> bool:
        """Tell whether the staged parts are still complete and correct. The disk could have damaged them."""
        rows = 0
        for part in self._parts:
            buckets = buckets_on(self._shelf, part)
            if tree.part_hash(buckets, self._shape) != self._hash_of(part):
                return False
            rows += sum(map(len, buckets.values())) // PAIR_BYTES
        return rows == sum(1 for _ in self._rows())

    def _rows(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield the staged rows that belong to this checkpoint's state, in ascending order."""
        return ((key, value) for key, value in self._shelf.scan(ROW) if self._has(key, value))

    def _has(self, key: bytes, value: bytes) -> bool:
        hashed = tree.key_hash(key)
        if not self._is_shelved[tree.part_of(hashed)]:
            return False
        bucket = self._shelf.get(bucket_key(bucket_of(hashed))) or b""
        return place_in(bucket, hashed + tree.value_hash(value)) is not None

    def get(self, key: bytes) -> bytes | None:
        """Return a key's value in this state, or None."""
        if not self._is_shelved[tree.part_of(tree.key_hash(key))]:
            return self._own.get(key)
        value = self._shelf.get(ROW + key)
        return value if value is not None and self._has(key, value) else None

    # Installing

    def pieces(self) -> Iterator[StateFlush]:
        """Yield the flushes that install the state.

        The Merkle tree is written after the rows. An interrupted installation skips every range whose hash in the tree
        already matches, so writing the tree first could leave rows missing.
        """
        yield from (self._piece(writes=writes) for writes in _together(self._changes()))
        yield from self._outcomes()
        yield from (self._piece(records=records) for records in self._tree())
        listed = ((at(ROOT, int.from_bytes(key, "big")), root) for key, root in self._shelf.scan(ROOT))
        yield self._piece(records={key: root for key, root in listed if key <= at(ROOT, self._target.checkpoint)})

    def _tree(self) -> Iterator[dict[bytes, bytes | None]]:
        """Yield the tree records that change, in chunks of whole parts, so that a crash leaves no part half written."""
        nodes, root = tree.PythonNodes(self._own.tree), b""
        chunk, size = {tree.SHAPE_RECORD: self.get(SHAPE_KEY)}, 0
        for part in self._parts:
            root, records = nodes.replace(buckets_on(self._shelf, part), self._shape, self._own.tree)
            chunk |= {key: one for key, one in records.items() if one is not None or self._own.tree(key) is not None}
            size += sum(len(record or b"") for record in records.values())
            if len(chunk) >= ROWS_EACH or size > BYTES_EACH:
                yield chunk
                chunk, size = {}, 0
        yield chunk
        if self._parts and root != tree.root_of_parts(self._target.parts):
            raise UnusableStore("the parts of the state that this node has kept are damaged")

    def _piece(
        self,
        writes: dict[bytes, bytes | None] | None = None,
        records: dict[bytes, bytes | None] | None = None,
        blocks: list[PastBlock] | None = None,
    ) -> StateFlush:
        whole = [block for block in blocks or () if block.is_whole]
        return StateFlush(
            height=self._target.checkpoint,
            writes=writes or {},
            receipts=[executed for block in whole for executed in block.receipts],
            receipt_keys=[key for block in whole for key in receipt_keys(block, self)],
            tree=records or {},
            effects=[(block.header.height, block.leaves) for block in whole],
        )

    def _changes(self) -> Iterator[tuple[bytes, bytes | None]]:
        """Yield the differences from this node's own rows, in ascending order."""
        own = self._own.scan(b"")
        mine = next(own, None)
        for key, value in chain(self._rows(), ((None, b""),)):
            while mine is not None and (key is None or mine[0] < key):
                if self._is_shelved[tree.part_of(tree.key_hash(mine[0]))]:
                    yield mine[0], None
                mine = next(own, None)
            if key is not None and (mine is None or mine != (key, value)):
                yield key, value
            if mine is not None and mine[0] == key:
                mine = next(own, None)

    def _outcomes(self) -> Iterator[StateFlush]:
        blocks: list[PastBlock] = []
        size = 0
        for block in _blocks(self._shelf, self._own.height + 1, self._target.checkpoint):
            blocks.append(block)
            size += len(encode(block))
            if len(blocks) == BLOCKS_EACH or size > BYTES_EACH:
                yield self._piece(blocks=blocks)
                blocks, size = [], 0
        yield self._piece(blocks=blocks)


__getattr__ = names_of(__name__)
