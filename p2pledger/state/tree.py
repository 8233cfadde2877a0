"""The state's Merkle tree: one root for the whole state, with proofs that a key is present or absent.

Keys go into 2^18 buckets by the first 18 bits of their hash. Above the buckets is a full tree of six levels, with eight
children per node. Hashing spreads the keys evenly, so a proof is one bucket and 42 sibling hashes, and a complete
bucket without the key proves its absence. When the members raise the depth (`tree_shape.py`), each bucket becomes a
subtree (`buckets.py`), and a proof holds only one leaf of it. Whoever stores the state also stores the tree's records.

There are three kinds of record. `b"b" ‖ bucket` starts the keys of a bucket's records. `b"d"` is a copy of the shape.
`b"n" ‖ level ‖ row` holds 64 neighbouring nodes of level 1, 3 or 5. Level 0 is the bucket hashes and level 6 is the
root. The other levels are computed from these. Empty buckets and rows have no record, so equal states have equal
records whatever their history. docs/reference/formats.md defines the hashes.
"""

from collections.abc import Iterable, Iterator, Mapping
from functools import cache
from hashlib import sha256
from itertools import groupby, pairwise
from typing import Annotated, Any, Protocol

from msgspec import Meta

from p2pledger import USES_NATIVE
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import Domain, hash_prefix
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import Bytes32
from p2pledger.state.buckets import (
    NODE,
    PAIR_BYTES,
    BucketWriter,
    Read,
    as_dict,
    bucket_hash,
    bucket_key,
    bucket_of,
    descend,
    pairs_under,
    rebuilt_hash,
)
from p2pledger.state.tree_shape import BUCKETS, DEPTH_MAX, DEPTH_MIN, SHAPE_KEY, TreeShape

LEVELS = DEPTH_MIN
"""The levels above the buckets. With eight children per node, a checkpoint needs a quarter of a binary
tree's hashes.
"""
_WIDTH = 8
SIBLINGS = LEVELS * (_WIDTH - 1)
PATH_LENGTHS = tuple(depth * (_WIDTH - 1) for depth in range(DEPTH_MIN, DEPTH_MAX + 1))
SHAPE_RECORD = b"d"
_UNRAISED = TreeShape()
STORED = (1, 3, 5)
"""The levels that are stored. Bucket hashes are not: they are most of the nodes and change with every bucket, so a
proof computes them from eight buckets. The other unstored levels cost a proof 16 hashes.
"""
ROW = 64
"""The number of tree nodes in one stored record: the descendants of one node of the next stored level. A checkpoint
changes most nodes, so a record per node would mean a write per transaction.
"""

PART_LEVEL = 3
PARTS = BUCKETS >> 3 * PART_LEVEL
"""The number of subtrees, called parts, in which state sync transfers a state. Each part is proven separately. With ten
million keys, a part holds 20,000.
"""
GROUP = _WIDTH
"""The number of buckets below one node of level 1. A part consists of ROW such groups."""


class StateProof(Record, frozen=True):
    """A Merkle proof for a state key: the key's complete hash bucket, and the path from there to the state root."""

    leaves: tuple[tuple[Bytes32, Bytes32], ...]
    """The (key hash, value hash) of every key in the bucket, ascending. This proves absence as well as presence."""
    path: Annotated[tuple[Bytes32, ...], Meta(min_length=SIBLINGS, max_length=PATH_LENGTHS[-1])]
    """The sibling hashes: seven for each level from the bucket up, from left to right. There are 42 at depth 6."""

    @property
    def depth(self) -> int:
        """The number of levels between the listed keys and the root."""
        return len(self.path) // (_WIDTH - 1)


def _empty_hashes() -> tuple[bytes, ...]:
    hashes = [merkle.EMPTY_ROOT]
    for _ in range(LEVELS):
        hashes.append(_node_hash(hashes[-1] * _WIDTH))
    return tuple(hashes)


def _node_hash(children: bytes) -> bytes:
    return sha256(NODE + children).digest()


EMPTY = _empty_hashes()
"""The hash of an empty subtree on each level. EMPTY[6] is the root of the empty state."""


_KEY_PREFIX = hash_prefix(Domain.STATE_KEY)


def key_hash(key: bytes) -> bytes:
    """Return the hash that places a key in the tree. Its first 18 bits are the bucket number."""
    return sha256(_KEY_PREFIX + key).digest()


def value_hash(value: bytes) -> bytes:
    """Return the hash that the tree stores for a value."""
    return sha256(value).digest()


def shape_of(read: Read) -> TreeShape:
    """Return the shape of the stored tree."""
    return TreeShape.from_bytes(read(SHAPE_RECORD))


def update(read: Read, changes: Mapping[bytes, bytes | None]) -> tuple[bytes, dict[bytes, bytes | None]]:
    """Apply state changes, where None deletes a key, and return the new root and the tree records that changed."""
    TreeShape.from_bytes(changes.get(SHAPE_KEY))  # The rows may come from a file that is not verified yet.
    nodes = inner_nodes(read)
    nodes.note(changes)
    return nodes.settle(read)


class InnerNodes(Protocol):
    """The nodes above a tree's buckets, kept in memory (at most 11 MB) so that many changes can be hashed together."""

    def note(self, changes: Mapping[bytes, bytes | None]) -> None:
        """Record changed state keys and their new values, with None for a deleted key.

        Hashing waits until `settle`, because a key such as a nonce window changes in every block and only its last
        value matters.
        """

    def settle(self, read: Read) -> tuple[bytes, dict[bytes, bytes | None]]:
        """Hash all recorded changes, and return the new root and the tree records that changed.

        `read` must see the records from before the changes. The caller stores the new ones together with the state.
        """

    def learn(self, read: Read) -> None:
        """Load the hash of every bucket of the state tree now, instead of when each bucket first changes."""


def inner_nodes(read: Read) -> InnerNodes:
    """Load the inner nodes of a stored tree, using the native implementation if it is installed."""
    native = _native_code()
    return PythonNodes(read) if native is None else native(read, _KEY_PREFIX)


@cache
def _native_code() -> Any:
    """Return `p2pledger_native.InnerNodes` if it is installed and agrees with the Python version, or else None."""
    if not USES_NATIVE:
        return None
    try:
        from p2pledger_native import InnerNodes as Native
    except ImportError:
        return None
    found = []
    for nodes in (PythonNodes(_nothing), Native(_nothing, _KEY_PREFIX)):
        nodes.note({b"one": b"1", b"two": b"2", b"gone": None, SHAPE_KEY: TreeShape(6, 8, BUCKETS // 2).to_bytes()})
        found.append(nodes.settle(_nothing))
    return Native if found[0] == found[1] else None


def _nothing(key: bytes) -> bytes | None:
    """Read from an empty tree."""
    return None


class PythonNodes(InnerNodes):
    """The pure Python implementation of `InnerNodes`."""

    def __init__(self, read: Read) -> None:
        """Load the stored tree through `read`."""
        self._nodes = [[NODE + EMPTY[level] * _WIDTH] * (BUCKETS >> 3 * level + 3) for level in range(LEVELS)]
        """The hash input of each node, indexed by its children's level. Empty if its buckets are not loaded yet."""
        self._noted: dict[bytes, bytes | None] = {}
        """The changes since the last `settle`."""
        if read(_row_key(STORED[-1], 0)) is not None:
            self._take(read)

    def _take(self, read: Read) -> None:
        changed: list[int] = []
        for row in range(BUCKETS // _WIDTH // ROW):
            nodes = read(_row_key(1, row))
            if nodes is not None:
                changed += self._put(1, enumerate(_split(nodes, 32), ROW * row))
        for index in changed:
            self._nodes[0][index] = b""
        for _ in self._rise(2, changed):
            pass

    def note(self, changes: Mapping[bytes, bytes | None]) -> None:
        self._noted.update(changes)

    def settle(self, read: Read) -> tuple[bytes, dict[bytes, bytes | None]]:
        noted, self._noted = self._noted, {}
        shape = before = shape_of(read)
        writes: dict[bytes, bytes | None] = {}
        if SHAPE_KEY in noted:
            shape, writes[SHAPE_RECORD] = TreeShape.from_bytes(noted[SHAPE_KEY]), noted[SHAPE_KEY]
        pairs = sorted([(key_hash(key), None if value is None else value_hash(value)) for key, value in noted.items()])
        changes = {bucket: list(own) for bucket, own in groupby(pairs, lambda pair: bucket_of(pair[0]))}
        deepened = {bucket for span in shape.differences(before) for bucket in self._used(span)}
        changed: list[int] = []
        for bucket in sorted(changes.keys() | deepened):
            if not self._nodes[0][bucket >> 3]:
                self._learn(read, bucket >> 3)
            writer = BucketWriter(read, bucket, shape.depth_of(bucket))
            digest = writer.deepen(changes.get(bucket, ())) if bucket in deepened else writer.change(changes[bucket])
            if self._put(0, [(bucket, digest)]):
                changed.append(bucket)
                writes.update(writer.writes)
        return self._written(writes, changed)

    def _used(self, span: range) -> Iterator[int]:
        """Yield the buckets of a range, except those whose whole group is empty."""
        empty = NODE + EMPTY[0] * _WIDTH
        for group in range(span.start // GROUP, -(-span.stop // GROUP)):
            if self._nodes[0][group] != empty:
                yield from range(max(span.start, GROUP * group), min(span.stop, GROUP * (group + 1)))

    def replace(
        self, records: Mapping[int, bytes], shape: TreeShape = _UNRAISED, read: Read = _nothing
    ) -> tuple[bytes, dict[bytes, bytes | None]]:
        """Replace the pairs of buckets, and return the new root and the tree records that changed.

        The buckets are given by number, in whole groups of eight siblings. `read` must see the records from before.
        """
        for parent in {bucket >> 3 for bucket in records}:
            self._nodes[0][parent] = NODE + EMPTY[0] * _WIDTH
        writes: dict[bytes, bytes | None] = {}
        for bucket, pairs in records.items():
            if pairs or read(bucket_key(bucket)) is not None:
                writer = BucketWriter(read, bucket, shape.depth_of(bucket))
                self._put(0, [(bucket, writer.replace(pairs))])
                writes.update(writer.writes)
            else:
                writes[bucket_key(bucket)] = None
        return self._written(writes, sorted(records))

    def _written(
        self, writes: dict[bytes, bytes | None], changed: list[int]
    ) -> tuple[bytes, dict[bytes, bytes | None]]:
        for level, nodes in enumerate(self._rise(1, changed), 1):
            if level in STORED:
                rows = dict.fromkeys([index // ROW for index in nodes])
                writes.update((_row_key(level, row), self._row(level, row)) for row in rows)
        return sha256(self._nodes[-1][0]).digest(), writes

    def _put(self, level: int, hashes: Iterable[tuple[int, bytes]]) -> list[int]:
        """Store the hashes of buckets or nodes in their parents, and return the indexes of those that changed."""
        parents = self._nodes[level]
        changed = []
        for index, digest in hashes:
            parent, start = index >> 3, ((index & 7) << 5) + 1
            node, end = parents[parent], start + 32
            if node[start:end] != digest:
                parents[parent] = node[:start] + digest + node[end:]
                changed.append(index)
        return changed

    def _rise(self, level: int, changed: list[int]) -> Iterator[list[int]]:
        """Rehash the ancestors of changed buckets or nodes, and yield the changed nodes of each level from
        `level` up.
        """
        for nodes in range(level, LEVELS):
            own = self._nodes[nodes - 1]
            above = dict.fromkeys([index >> 3 for index in changed])
            changed = self._put(nodes, [(index, sha256(own[index]).digest()) for index in above])
            yield changed

    def _row(self, level: int, row: int) -> bytes | None:
        parents = ROW // _WIDTH
        nodes = b"".join([node[1:] for node in self._nodes[level][parents * row : parents * row + parents]])
        return None if nodes == _empty_row(level) else nodes

    def learn(self, read: Read) -> None:
        for parent, node in enumerate(self._nodes[0]):
            if not node:
                self._learn(read, parent)

    def _learn(self, read: Read, parent: int) -> None:
        """Compute the hashes of a node's buckets, which are not stored."""
        buckets = range(_WIDTH * parent, _WIDTH * (parent + 1))
        self._nodes[0][parent] = b"".join([NODE, *(bucket_hash(read(bucket_key(bucket)) or b"") for bucket in buckets)])


def root(read: Read) -> bytes:
    """Return the root of the stored tree."""
    return _node_hash(_row(read, STORED[-1], 0))


def bucket_pairs(read: Read, bucket: int) -> dict[bytes, bytes]:
    """Return a bucket's contents, as a mapping from key hash to value hash."""
    return as_dict(pairs_under(read, bucket_key(bucket)))


def stored_hash(read: Read, key: bytes) -> bytes | None:
    """Return the value hash that the tree has for a state key, or None."""
    hashed = key_hash(key)
    return as_dict(descend(read, hashed)[-1]).get(hashed)


def rebuilt_root(read: Read) -> bytes:
    """Recompute the root from the buckets alone, ignoring the stored inner nodes. This is for audits."""
    return _above(b"".join([rebuilt_hash(read, bucket_key(bucket)) for bucket in range(BUCKETS)]), LEVELS)


def part_of(hashed: bytes) -> int:
    """Return the state sync part to which a key hash belongs."""
    return bucket_of(hashed) >> 3 * PART_LEVEL


def part_hashes(read: Read) -> bytes:
    """Return the concatenated hashes of all parts (the subtrees that state sync transfers) of the stored tree."""
    return b"".join([_row(read, PART_LEVEL, row) for row in range(PARTS // ROW)])


def part_pairs(read: Read, part: int) -> bytes:
    """Return the concatenated (key hash ‖ value hash) pairs of one state sync part, in ascending order."""
    return b"".join([pairs_under(read, bucket_key(bucket)) for bucket in buckets_of(part)])


def part_records(pairs: Iterable[bytes], part: int) -> dict[int, bytes]:
    """Group the ascending (key hash ‖ value hash) pairs of a state sync part into the part's buckets.

    Raise ProofError if a pair is out of order or belongs to another part.
    """
    buckets = BUCKETS // PARTS
    records: list[list[bytes]] = [[] for _ in range(buckets)]
    before = b""
    for pair in pairs:
        place = bucket_of(pair) - part * buckets
        if len(pair) != PAIR_BYTES or pair[:32] <= before or not 0 <= place < buckets:
            raise ProofError(
                f"the hash pairs of state part {part} are malformed, belong to another part, or are not in strictly "
                "ascending order"
            )
        before = pair[:32]
        records[place].append(pair)
    return {part * buckets + place: b"".join(record) for place, record in enumerate(records)}


def part_hash(records: Mapping[int, bytes], shape: TreeShape = _UNRAISED) -> bytes:
    """Return the hash of the state sync part whose buckets have these pairs."""
    return hash_of_groups(group_hashes(records, shape))


def group_hashes(records: Mapping[int, bytes], shape: TreeShape) -> bytes:
    """Return the concatenated hashes of the whole groups whose buckets have these pairs."""
    hashes = [
        BucketWriter(_nothing, bucket, shape.depth_of(bucket)).replace(pairs) if pairs else EMPTY[0]
        for bucket, pairs in sorted(records.items())
    ]
    return _level_above(b"".join(hashes))


def stored_group_hashes(read: Read, part: int) -> bytes:
    """Return the concatenated hashes of the groups of a stored part."""
    return _row(read, 1, part)


def group_pairs(read: Read, part: int, group: int) -> bytes:
    """Return the concatenated pairs of one group of a part, in ascending order."""
    buckets = buckets_of(part)[GROUP * group : GROUP * (group + 1)]
    return b"".join([pairs_under(read, bucket_key(bucket)) for bucket in buckets])


def hash_of_groups(hashes: bytes) -> bytes:
    """Compute a part's hash from the concatenated hashes of its groups."""
    return _above(hashes, PART_LEVEL - 1)


def buckets_of(part: int) -> range:
    """Return the numbers of the state tree's buckets that make up a state sync part."""
    return range(part * (BUCKETS // PARTS), (part + 1) * (BUCKETS // PARTS))


def root_of_parts(hashes: bytes) -> bytes:
    """Compute the state root from the concatenated hashes of all state sync parts."""
    return _above(hashes, LEVELS - PART_LEVEL)


def _above(nodes: bytes, levels: int) -> bytes:
    for _ in range(levels):
        nodes = _level_above(nodes)
    return nodes


def prove(read: Read, key: bytes) -> StateProof:
    """Build the proof of a key's value, or of its absence, from the stored tree."""
    hashed = key_hash(key)
    *inner, leaf = descend(read, hashed)
    leaves = tuple((Bytes32(pair[:32]), Bytes32(pair[32:])) for pair in _split(leaf, PAIR_BYTES))
    path: list[Bytes32] = []
    for depth, node in enumerate(inner, LEVELS + 1):
        path[:0] = _siblings(node[1:], bucket_of(hashed, depth) % _WIDTH)
    index = bucket_of(hashed)
    first = index - index % _WIDTH
    nodes = b"".join([bucket_hash(read(bucket_key(bucket)) or b"") for bucket in range(first, first + _WIDTH)])
    path += _siblings(nodes, index - first)
    for level in STORED:
        row, place = divmod(index // _WIDTH**level, ROW)
        nodes = _row(read, level, row)
        path += _siblings(nodes, place)
        if level != STORED[-1]:
            path += _siblings(_level_above(nodes), place // _WIDTH)
    return StateProof(leaves, tuple(path))


def check_state_proof(proof: StateProof, key: bytes, value: bytes | None, root: bytes) -> None:
    """Raise ProofError unless the state with this root has `value` at `key`. Pass None to check for absence.

    The path is derived from the key's own hash, so another key's bucket proves nothing about this key. The caller
    need not know the tree's depth: leaves and nodes hash differently, so a path of any other length has another root.
    """
    hashed = key_hash(key)
    if len(proof.path) not in PATH_LENGTHS:
        raise ProofError(f"state proof with a path of {len(proof.path)} hashes instead of one of {PATH_LENGTHS}")
    index = bucket_of(hashed, proof.depth)
    # Strict order makes the proof unique, and rules out a key that occurs twice in its bucket.
    if any(left[0] >= right[0] for left, right in pairwise(proof.leaves)):
        raise ProofError("the leaves of the state proof are not in strictly ascending order")
    for leaf in proof.leaves:
        if len(leaf[0]) != 32 or len(leaf[1]) != 32 or bucket_of(leaf[0], proof.depth) != index:
            raise ProofError(f"a leaf of the state proof does not belong in bucket {index}")
    if proof_root(proof, index) != root:
        raise ProofError(f"the state proof does not lead to root {root.hex()}")
    found = dict(proof.leaves).get(hashed)
    wanted = None if value is None else value_hash(value)
    if found != wanted:
        said = "is absent" if found is None else f"has a value with hash {found.hex()}"
        claimed = "absence" if wanted is None else f"a value with hash {wanted.hex()}"
        raise ProofError(f"the state proof shows that the key {said}, not {claimed}")


def proof_root(proof: StateProof, index: int) -> bytes:
    """Compute the state root that a proof leads to, assuming that its bucket has the number `index`."""
    pairs = b"".join(hashed + digest for hashed, digest in proof.leaves)
    value = merkle.leaf_hash(pairs) if pairs else EMPTY[0]
    for start in range(0, len(proof.path), _WIDTH - 1):
        siblings, place = proof.path[start : start + _WIDTH - 1], index % _WIDTH
        index //= _WIDTH
        value = _node_hash(b"".join([*siblings[:place], value, *siblings[place:]]))
    return value


def estimate_keys(proof: StateProof) -> int:
    """Estimate the number of keys in the state from the proof of an absent key, to within a small factor.

    Keys are spread evenly, so the proof's leaf and the used siblings on each level are samples of the whole tree.
    """
    estimates: list[int] = [len(proof.leaves) * _WIDTH**proof.depth]
    for level in range(proof.depth):
        siblings = proof.path[(_WIDTH - 1) * level : (_WIDTH - 1) * (level + 1)]
        used = sum(sibling not in EMPTY for sibling in siblings)
        estimates.append(used * _WIDTH ** (proof.depth - level) // (_WIDTH - 1))
    return max(estimates)


def _row_key(level: int, row: int) -> bytes:
    return b"n" + bytes([level]) + row.to_bytes(2, "big")


def _row(read: Read, level: int, row: int) -> bytes:
    """Return the concatenated hashes of a stored row of nodes."""
    return read(_row_key(level, row)) or _empty_row(level)


def _empty_row(level: int) -> bytes:
    size: int = min(ROW, BUCKETS // _WIDTH**level)
    return EMPTY[level] * size


def _level_above(nodes: bytes) -> bytes:
    return b"".join([_node_hash(children) for children in _split(nodes, 32 * _WIDTH)])


def _siblings(nodes: bytes, index: int) -> list[Bytes32]:
    """Return the other seven children of a node's parent."""
    first = index - index % _WIDTH
    children = _split(nodes, 32)[first : first + _WIDTH]
    return [Bytes32(node) for place, node in enumerate(children, first) if place != index]


def _split(data: bytes, size: int) -> list[bytes]:
    return [data[start : start + size] for start in range(0, len(data), size)]
