"""The buckets of the state tree, which become small subtrees when the tree is deeper than six levels.

A bucket's record is either a *leaf*, the sorted (key hash ‖ value hash) pairs, or a *node*, 0x01 ‖ the hashes of eight
children. Only a leaf's length is a multiple of 64. A child's record key is its parent's plus one byte, so a bucket's
records lie together on disk. Where there are no keys there is no record at any depth, so deepening costs nothing for
empty buckets. Nothing here is kept in memory, which is why a deeper tree needs no more of it.
"""

from collections.abc import Callable, Iterable, Sequence
from hashlib import sha256
from itertools import groupby
from typing import TypeAlias

from p2pledger.primitives import merkle
from p2pledger.state.tree_shape import DEPTH_MIN

PAIR_BYTES = 64
NODE = b"\x01"
_NO_CHILDREN = NODE + merkle.EMPTY_ROOT * 8
_KEY_BYTES = 4

Read: TypeAlias = Callable[[bytes], bytes | None]
"""A function that reads a record of the tree."""
Change: TypeAlias = tuple[bytes, bytes | None]
"""A key hash with its new value hash, or with None if the key is deleted."""


def bucket_of(hashed: bytes, depth: int = DEPTH_MIN) -> int:
    """Return a key hash's position at a depth: three bits for each level, so its first 18 bits are its bucket."""
    return int.from_bytes(hashed[:4], "big") >> 32 - 3 * depth


def bucket_key(bucket: int) -> bytes:
    """Return the key of a bucket's top record."""
    return b"b" + bucket.to_bytes(3, "big")


def is_node(record: bytes) -> bool:
    """Tell whether a record holds the hashes of children, rather than pairs."""
    return len(record) % PAIR_BYTES != 0


def bucket_hash(record: bytes) -> bytes:
    """Return a record's hash. A leaf is hashed as a whole, because every proof includes all of it."""
    if not record:
        return merkle.EMPTY_ROOT
    return sha256(record).digest() if is_node(record) else merkle.leaf_hash(record)


def _child(node: bytes, place: int) -> bytes:
    return node[1 + 32 * place : 33 + 32 * place]


def pairs_under(read: Read, key: bytes) -> bytes:
    """Return the concatenated pairs in and below a record, in ascending order."""
    record = read(key) or b""
    if not is_node(record):
        return record
    used = [place for place in range(8) if _child(record, place) != merkle.EMPTY_ROOT]
    return b"".join([pairs_under(read, key + bytes([place])) for place in used])


def rebuilt_hash(read: Read, key: bytes) -> bytes:
    """Return a record's hash, which is only the expected one if the record and all records below it are intact."""
    record = read(key) or b""
    if not is_node(record):
        return bucket_hash(record)
    rebuilt = b"".join([NODE, *(rebuilt_hash(read, key + bytes([place])) for place in range(8))])
    return bucket_hash(record if rebuilt == record else record + rebuilt)


def descend(read: Read, hashed: bytes) -> list[bytes]:
    """Return the records from a key hash's bucket down to its leaf. The leaf is b"" if the path ends without keys."""
    key = bucket_key(bucket_of(hashed))
    records = [read(key) or b""]
    while is_node(records[-1]):
        key += bytes([bucket_of(hashed, DEPTH_MIN + len(records)) & 7])
        records.append(read(key) or b"")
    return records


def as_dict(pairs: bytes) -> dict[bytes, bytes]:
    """Return concatenated pairs as a mapping from key hash to value hash."""
    return {pairs[at : at + 32]: pairs[at + 32 : at + PAIR_BYTES] for at in range(0, len(pairs), PAIR_BYTES)}


class BucketWriter:
    """Changes one bucket of a given depth, and collects the records to store in `writes`."""

    __slots__ = ("_key", "_leaf_key_bytes", "_read", "writes")

    def __init__(self, read: Read, bucket: int, depth: int) -> None:
        self.writes: dict[bytes, bytes | None] = {}
        self._read = read
        self._key = bucket_key(bucket)
        self._leaf_key_bytes = _KEY_BYTES + depth - DEPTH_MIN

    def change(self, changes: Sequence[Change]) -> bytes:
        """Apply ascending changes to a bucket that already has this depth, and return its new hash."""
        return self._write(self._key, self._read(self._key) or b"", changes)

    def deepen(self, changes: Iterable[Change]) -> bytes:
        """Apply changes to a bucket that is stored at a lower depth, and return its new hash."""
        stored = as_dict(pairs_under(self._read, self._key))
        return self._write(self._key, b"", sorted({**stored, **dict(changes)}.items()))

    def replace(self, pairs: bytes) -> bytes:
        """Replace the contents of a bucket that is stored at this depth or a lower one, and return its new hash."""
        if len(self._key) == self._leaf_key_bytes:
            return self._write(self._key, pairs, ())
        deleted = dict.fromkeys(as_dict(pairs_under(self._read, self._key)))
        return self._write(self._key, b"", sorted({**deleted, **as_dict(pairs)}.items()))

    def _write(self, key: bytes, record: bytes, changes: Iterable[Change]) -> bytes:
        if len(key) == self._leaf_key_bytes:
            for hashed, value in changes:
                record = _changed(record, hashed, value)
        else:
            record = self._node(key, record or _NO_CHILDREN, changes)
        self.writes[key] = record or None
        return bucket_hash(record)

    def _node(self, key: bytes, node: bytes, changes: Iterable[Change]) -> bytes:
        below = DEPTH_MIN + len(key) - _KEY_BYTES + 1
        for place, own in groupby(changes, lambda change: bucket_of(change[0], below) & 7):
            child = key + bytes([place])
            record = b"" if _child(node, place) == merkle.EMPTY_ROOT else self._read(child) or b""
            node = node[: 1 + 32 * place] + self._write(child, record, own) + node[33 + 32 * place :]
        return b"" if node == _NO_CHILDREN else node


def _changed(record: bytes, hashed: bytes, value: bytes | None) -> bytes:
    """Return a leaf with one key's pair of hashes set, or removed if `value` is None."""
    place, end = 0, len(record)
    while place < end:  # bisect would need a function call for each comparison
        middle = (place + end) // (2 * PAIR_BYTES) * PAIR_BYTES
        if record[middle : middle + 32] < hashed:
            place = middle + PAIR_BYTES
        else:
            end = middle
    after = place + PAIR_BYTES if record[place : place + 32] == hashed else place
    return record[:place] + (b"" if value is None else hashed + value) + record[after:]
