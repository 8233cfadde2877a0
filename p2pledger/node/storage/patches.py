"""Compute and apply small patches to long rows of hashes, so that the rest need not be logged or held in memory.

A new key adds 64 bytes to its bucket in the state tree, and a bucket has about a thousand bytes at two million
transactions. A patch is a series of splices. Each gives a position, the number of cells removed and the number
inserted, followed by the inserted cells; a cell is 32 bytes. Consecutive patches are combined by concatenation.
"""

import struct
from bisect import bisect_left
from functools import lru_cache
from itertools import compress, count
from operator import ne

from p2pledger.primitives.native import native_or

CELL = 32
PATCHED_MIN = 8 * CELL
"""A stored row shorter than this is rewritten in full, because reading and patching it would cost more."""
_PATCHED_MAX = 2_048 * CELL
"""The longest row that is patched: ten times the size of a bucket at ten million transactions."""
_SPLICE = struct.Struct(">HHH")
_ONE = struct.Struct(f">HHH{CELL}s")
"""A splice that overwrites one cell."""


class Patch(bytes):
    """A patch for one version of one row. Applying it twice gives a wrong result."""

    __slots__ = ()

    def applied(self, row: bytes) -> bytes:
        """Return the row with this patch applied."""
        return _fastest_apply(self, row)


def _apply_patch(patch: bytes, row: bytes) -> bytes:
    changed, at = bytearray(row), 0
    while at + _SPLICE.size <= len(patch):
        place, going, coming = _SPLICE.unpack_from(patch, at)
        start = at + _SPLICE.size
        at = start + coming * CELL
        changed[place * CELL : (place + going) * CELL] = patch[start:at]
    if at != len(patch):
        raise ValueError("the patch is truncated")
    return bytes(changed)


def patch_between(old: bytes, new: bytes) -> bytes | None:
    """Return a patch that turns `old` into `new`, or None if either is too long or not a whole number of cells.

    Cells are inserted or removed at the first difference, and any that still differ are then overwritten.
    """
    return _fastest_between(old, new)


def _patch_between(old: bytes, new: bytes) -> bytes | None:
    if len(old) % CELL or len(new) % CELL or max(len(old), len(new)) > _PATCHED_MAX:
        return None
    first = b""
    if len(old) != len(new):
        ends = range(CELL, min(len(old), len(new)) + 1, CELL)
        place = bisect_left(ends, True, key=lambda end: old[:end] != new[:end])
        start, going, coming = place * CELL, max(0, len(old) - len(new)), max(0, len(new) - len(old))
        first = _SPLICE.pack(place, going // CELL, coming // CELL) + new[start : start + coming]
        old = new[: start + coming] + old[start + going :]
    if old == new:
        return first
    cut = _cutter(len(new) // CELL)
    cells = cut.unpack(new)
    others = compress(count(), map(ne, cut.unpack(old), cells, strict=False))
    return first + b"".join([_ONE.pack(place, 1, 1, cells[place]) for place in others])


@lru_cache(32)
def _cutter(cells: int) -> struct.Struct:
    return struct.Struct(f"{CELL}s" * cells)


_fastest_apply = native_or(_apply_patch, "apply_patch", _ONE.pack(1, 1, 1, b"cell"), bytes(3 * CELL))
_fastest_between = native_or(_patch_between, "patch_between", bytes(2 * CELL), bytes(range(3 * CELL)))
