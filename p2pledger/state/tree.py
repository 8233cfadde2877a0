"""The state's Merkle tree: one root for the whole state, with proofs that a key is present or absent.

Keys go into 2^18 buckets by the first 18 bits of their hash. Above the buckets is a full tree of six levels, with eight
children per node. Hashing spreads the keys evenly, so a proof is always one bucket and 42 sibling hashes, and a
complete bucket without the key proves its absence. The tree's records are stored by whoever stores the state.

There are two kinds of record. `b"b" ‖ bucket` holds a bucket's sorted (key hash ‖ value hash) pairs.
`b"n" ‖ level ‖ row` holds 64 neighbouring nodes of level 1, 3 or 5. Level 0 is the bucket hashes and level 6 is the
root. The other levels are computed from these. Empty buckets and rows have no record, so equal states have equal
records whatever their history. docs/reference/formats.md defines the hashes.
"""

from collections.abc import Callable, Iterable, Iterator, Mapping
from functools import cache
from hashlib import sha256
from itertools import pairwise
from typing import Annotated, Any, Protocol, TypeAlias

from msgspec import Meta

from p2pledger import USES_NATIVE
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import Domain, hash_prefix
from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.ids import Bytes32

LEVELS = 6
"""The levels above the buckets. With eight children per node, a checkpoint needs a quarter of a binary
tree's hashes.
"""
_WIDTH = 8
SIBLINGS = LEVELS * (_WIDTH - 1)
BUCKETS = _WIDTH**LEVELS
"""The number of buckets over which the state keys are spread. With ten million keys, each bucket holds 38 keys in 2.4
KB. After two million transactions a bucket fills a quarter of a database page, so changing a key changes only one page
of the tree.
"""
PAIR_BYTES = 64
_UNUSED_BITS = 6
"""The bits in the first three bytes of a key hash that are not part of the bucket number."""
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

Read: TypeAlias = Callable[[bytes], bytes | None]
"""A function that reads a record of the tree."""


class StateProof(Record, frozen=True):
    """A Merkle proof for a state key: the key's complete hash bucket, and the path from there to the state root."""

    leaves: tuple[tuple[Bytes32, Bytes32], ...]
    """The (key hash, value hash) of every key in the bucket, ascending. This proves absence as well as presence."""
    path: Annotated[tuple[Bytes32, ...], Meta(min_length=SIBLINGS, max_length=SIBLINGS)]
    """The 42 sibling hashes: seven for each level from the bucket up, from left to right."""


_NODE = b"\x01"


def _empty_hashes() -> tuple[bytes, ...]:
    hashes = [merkle.EMPTY_ROOT]
    for _ in range(LEVELS):
        hashes.append(_node_hash(hashes[-1] * _WIDTH))
    return tuple(hashes)


def _node_hash(children: bytes) -> bytes:
    return sha256(_NODE + children).digest()


EMPTY = _empty_hashes()
"""The hash of an empty subtree on each level. EMPTY[6] is the root of the empty state."""


_KEY_PREFIX = hash_prefix(Domain.STATE_KEY)


def key_hash(key: bytes) -> bytes:
    """Return the hash that places a key in the tree. Its first 18 bits are the bucket number."""
    return sha256(_KEY_PREFIX + key).digest()


def value_hash(value: bytes) -> bytes:
    """Return the hash that the tree stores for a value."""
    return sha256(value).digest()


def bucket_hash(record: bytes) -> bytes:
    """Return a bucket's hash. The record is hashed as a whole, because every proof includes all of it."""
    return merkle.leaf_hash(record) if record else merkle.EMPTY_ROOT


def update(read: Read, changes: Mapping[bytes, bytes | None]) -> tuple[bytes, dict[bytes, bytes | None]]:
    """Apply state changes, where None deletes a key, and return the new root and the tree records that changed."""
    nodes = inner_nodes(read)
    nodes.note(changes)
    return nodes.settle(read)


class InnerNodes(Protocol):
    """All inner nodes of one tree, kept in memory (at most 11 MB) so that many changes can be hashed together."""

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
        nodes.note({b"one": b"1", b"two": b"2", b"gone": None})
        found.append(nodes.settle(_nothing))
    return Native if found[0] == found[1] else None


def _nothing(key: bytes) -> bytes | None:
    """Read from an empty tree."""
    return None


class PythonNodes(InnerNodes):
    """The pure Python implementation of `InnerNodes`."""

    def __init__(self, read: Read) -> None:
        """Load the stored tree through `read`."""
        self._nodes = [[_NODE + EMPTY[level] * _WIDTH] * (BUCKETS >> 3 * level + 3) for level in range(LEVELS)]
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
        parents = self._nodes[0]
        records: dict[int, bytes] = {}
        for key, value in noted.items():
            hashed = sha256(_KEY_PREFIX + key).digest()
            bucket = int.from_bytes(hashed[:3], "big") >> _UNUSED_BITS
            record = records.get(bucket)
            if record is None:
                if not parents[bucket >> 3]:
                    self._learn(read, bucket >> 3)
                record = read(b"b" + bucket.to_bytes(3, "big")) or b""
            records[bucket] = _changed(record, hashed, None if value is None else sha256(value).digest())
        return self._written(records, self._put(0, _hashed(records)))

    def replace(self, records: Mapping[int, bytes]) -> tuple[bytes, dict[bytes, bytes | None]]:
        """Replace buckets, and return the new root and the tree records that changed.

        The buckets are given by number, in whole groups of eight siblings.
        """
        for parent in {bucket >> 3 for bucket in records}:
            self._nodes[0][parent] = _NODE + EMPTY[0] * _WIDTH
        self._put(0, _hashed(records))
        return self._written(records, sorted(records))

    def _written(self, records: Mapping[int, bytes], changed: list[int]) -> tuple[bytes, dict[bytes, bytes | None]]:
        writes: dict[bytes, bytes | None] = {_bucket_key(bucket): records[bucket] or None for bucket in changed}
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
        self._nodes[0][parent] = b"".join(
            [_NODE, *(bucket_hash(read(_bucket_key(bucket)) or b"") for bucket in buckets)]
        )


def _hashed(records: Mapping[int, bytes]) -> list[tuple[int, bytes]]:
    return [(bucket, bucket_hash(records[bucket])) for bucket in sorted(records)]


def _changed(record: bytes, hashed: bytes, value: bytes | None) -> bytes:
    """Return a bucket record with one key's pair of hashes set, or removed if `value` is None."""
    place, end = 0, len(record)
    while place < end:  # bisect would need a function call for each comparison
        middle = (place + end) // (2 * PAIR_BYTES) * PAIR_BYTES
        if record[middle : middle + 32] < hashed:
            place = middle + PAIR_BYTES
        else:
            end = middle
    after = place + PAIR_BYTES if record[place : place + 32] == hashed else place
    return record[:place] + (b"" if value is None else hashed + value) + record[after:]


def root(read: Read) -> bytes:
    """Return the root of the stored tree."""
    return _node_hash(_row(read, STORED[-1], 0))


def bucket_pairs(read: Read, bucket: int) -> dict[bytes, bytes]:
    """Return a bucket's contents, as a mapping from key hash to value hash."""
    return _as_dict(read(_bucket_key(bucket)) or b"")


def rebuilt_root(read: Read) -> bytes:
    """Recompute the root from the buckets alone, ignoring the stored inner nodes. This is for audits."""
    return _above(b"".join([bucket_hash(read(_bucket_key(bucket)) or b"") for bucket in range(BUCKETS)]), LEVELS)


def part_of(hashed: bytes) -> int:
    """Return the state sync part to which a key hash belongs."""
    return bucket_of(hashed) >> 3 * PART_LEVEL


def part_hashes(read: Read) -> bytes:
    """Return the concatenated hashes of all parts (the subtrees that state sync transfers) of the stored tree."""
    return b"".join([_row(read, PART_LEVEL, row) for row in range(PARTS // ROW)])


def part_pairs(read: Read, part: int) -> bytes:
    """Return the concatenated (key hash ‖ value hash) pairs of one state sync part, in ascending order."""
    buckets = BUCKETS // PARTS
    return b"".join([read(_bucket_key(bucket)) or b"" for bucket in range(part * buckets, (part + 1) * buckets)])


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


def part_hash(records: Mapping[int, bytes]) -> bytes:
    """Return the hash of the state sync part that consists of these buckets."""
    return _above(b"".join([bucket_hash(records[bucket]) for bucket in sorted(records)]), PART_LEVEL)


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
    index = bucket_of(key_hash(key))
    leaves = tuple(
        (Bytes32(pair[:32]), Bytes32(pair[32:])) for pair in _split(read(_bucket_key(index)) or b"", PAIR_BYTES)
    )
    first = index - index % _WIDTH
    nodes = b"".join([bucket_hash(read(_bucket_key(bucket)) or b"") for bucket in range(first, first + _WIDTH)])
    path = _siblings(nodes, index - first)
    for level in STORED:
        row, place = divmod(index // _WIDTH**level, ROW)
        nodes = _row(read, level, row)
        path += _siblings(nodes, place)
        if level != STORED[-1]:
            path += _siblings(_level_above(nodes), place // _WIDTH)
    return StateProof(leaves, tuple(path))


def check_state_proof(proof: StateProof, key: bytes, value: bytes | None, root: bytes) -> None:
    """Raise ProofError unless the state with this root has `value` at `key`. Pass None to check for absence.

    The path is derived from the key's own hash, so another key's bucket proves nothing about this key.
    """
    hashed = key_hash(key)
    index = bucket_of(hashed)
    if len(proof.path) != SIBLINGS:
        raise ProofError(f"state proof with a path of {len(proof.path)} hashes instead of {SIBLINGS}")
    # Strict order makes the proof unique, and rules out a key that occurs twice in its bucket.
    if any(left[0] >= right[0] for left, right in pairwise(proof.leaves)):
        raise ProofError("the leaves of the state proof are not in strictly ascending order")
    for leaf in proof.leaves:
        if len(leaf[0]) != 32 or len(leaf[1]) != 32 or bucket_of(leaf[0]) != index:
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
    value = bucket_hash(b"".join(hashed + digest for hashed, digest in proof.leaves))
    for start in range(0, len(proof.path), _WIDTH - 1):
        siblings, place = proof.path[start : start + _WIDTH - 1], index % _WIDTH
        index //= _WIDTH
        value = _node_hash(b"".join([*siblings[:place], value, *siblings[place:]]))
    return value


def bucket_of(hashed: bytes) -> int:
    """Return the bucket of a key hash, which is its first 18 bits."""
    return int.from_bytes(hashed[:3], "big") >> _UNUSED_BITS


def _bucket_key(bucket: int) -> bytes:
    return b"b" + bucket.to_bytes(3, "big")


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


def _as_dict(record: bytes) -> dict[bytes, bytes]:
    return {pair[:32]: pair[32:] for pair in _split(record, PAIR_BYTES)}
