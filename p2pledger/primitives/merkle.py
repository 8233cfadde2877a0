"""Merkle trees as in RFC 9162, section 2.1: roots, inclusion proofs and their verification.

Leaves and inner nodes are hashed with different prefixes, so that one cannot be passed off as the other.
"""

from collections.abc import Sequence
from hashlib import sha256

from p2pledger.primitives.errors import ProofError
from p2pledger.primitives.native import native_or

LEAF = b"\x00"
"""The prefix with which a leaf is hashed."""
EMPTY_ROOT = sha256(b"").digest()


def leaf_hash(entry: bytes) -> bytes:
    """Return SHA-256(0x00 ‖ entry)."""
    return sha256(LEAF + entry).digest()


def node_hash(left: bytes, right: bytes) -> bytes:
    """Return SHA-256(0x01 ‖ left ‖ right)."""
    return sha256(b"\x01" + left + right).digest()


def root(entries: Sequence[bytes]) -> bytes:
    """Return the Merkle root of the entries, in order. The root of no entries is the hash of the empty string."""
    return root_of_hashes(leaf_hashes(entries))


def leaf_hashes(entries: Sequence[bytes]) -> list[bytes]:
    """Return the `leaf_hash` of each entry."""
    return hash_each(LEAF, [*entries])


def _hash_each(prefix: bytes, items: Sequence[bytes]) -> list[bytes]:
    return [sha256(prefix + item).digest() for item in items]


hash_each = native_or(_hash_each, "hash_each", LEAF, [b"", b"entry"])
"""Return SHA-256(prefix ‖ item) for each item."""


def root_of_hashes(leaves: Sequence[bytes]) -> bytes:
    """Return the root over leaf hashes. On each level, an odd last node moves up unchanged (RFC 9162 2.1.1)."""
    return _fastest_root(leaves)


def _root_of_hashes(leaves: Sequence[bytes]) -> bytes:
    level = leaves
    while len(level) > 1:
        level = _level_above(level)
    return level[0] if level else EMPTY_ROOT


def _level_above(level: Sequence[bytes]) -> list[bytes]:
    paired = [sha256(b"\x01" + left + right).digest() for left, right in zip(level[::2], level[1::2], strict=False)]
    if len(level) % 2:
        paired.append(level[-1])
    return paired


_fastest_root = native_or(_root_of_hashes, "root_of_hashes", [bytes([number]) * 32 for number in range(5)])


def inclusion_path(leaves: Sequence[bytes], index: int) -> tuple[bytes, ...]:
    """Return the sibling hashes from leaf `index` up to the root (RFC 9162 2.1.3.1)."""
    return Tree(leaves).path(index)


def root_from_path(leaf: bytes, index: int, size: int, path: Sequence[bytes]) -> bytes:
    """Compute the root from a leaf hash, its index, the tree size and an inclusion path (RFC 9162 2.1.3.2).

    Raise ProofError if the index is out of range or the path has the wrong length.
    """
    if not 0 <= index < size:
        raise ProofError(f"leaf index {index} lies outside a tree of {size} leaves")
    value, position, last = leaf, index, size - 1
    steps = iter(path)
    while last > 0:
        if position % 2 == 1 or position < last:
            sibling = next(steps, None)
            if sibling is None:
                raise ProofError(f"inclusion path of {len(path)} hashes is too short for {size} leaves")
            value = node_hash(sibling, value) if position % 2 else node_hash(value, sibling)
        position, last = position // 2, last // 2
    if next(steps, None) is not None:
        raise ProofError(f"inclusion path of {len(path)} hashes is too long for {size} leaves")
    return value


class Tree:
    """A Merkle tree with all its levels in memory, for producing many inclusion paths."""

    def __init__(self, leaves: Sequence[bytes]) -> None:
        self.size = len(leaves)
        self._levels = [list(leaves)]
        while len(self._levels[-1]) > 1:
            self._levels.append(_level_above(self._levels[-1]))

    @property
    def root(self) -> bytes:
        """The tree's Merkle root, which equals `root_of_hashes` of its leaves."""
        return self._levels[-1][0] if self.size else EMPTY_ROOT

    def path(self, index: int) -> tuple[bytes, ...]:
        """Return the inclusion path of a leaf (RFC 9162 2.1.3.1)."""
        assert 0 <= index < self.size, f"leaf {index} of a tree of {self.size}"
        path = []
        for level in self._levels[:-1]:
            sibling = index ^ 1
            if sibling < len(level):
                path.append(level[sibling])
            index //= 2
        return tuple(path)
