"""What has changed in a long row of hashes, so that the rest of it is neither logged nor held in memory.

A new key adds 64 bytes to its bucket, which has a thousand at two million transactions. A patch is a series of splices:
where, how much goes and how much comes, each in cells of 32 bytes, and then what comes. Patches that follow each other
are joined as bytes.
"""

import struct
from bisect import bisect_left
from functools import lru_cache
from itertools import compress, count
from operator import ne

CELL = 32
PATCHED_MIN = 8 * CELL
"""Bytes of a row; for a shorter one it does not pay to look what it was before."""
_PATCHED_MAX = 2_048 * CELL
"""Ten times a bucket at ten million transactions."""
_SPLICE = struct.Struct(">HHH")
_ONE = struct.Struct(f">HHH{CELL}s")
"""A splice that writes over one cell."""


class Patch(bytes):
    """It fits one row only, and only once."""

    __slots__ = ()

    def applied(self, row: bytes) -> bytes:
        """The row afterwards."""
        changed, at = bytearray(row), 0
        while at < len(self):
            place, going, coming = _SPLICE.unpack_from(self, at)
            start = at + _SPLICE.size
            at = start + coming * CELL
            changed[place * CELL : (place + going) * CELL] = self[start:at]
        return bytes(changed)


def patch_between(old: bytes, new: bytes) -> bytes | None:
    """What makes `new` of `old`; None for rows that are not made of cells, or too long.

    The length changes where the rows differ first; what differs then is written over.
    """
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
    others = compress(count(), map(ne, cut.unpack(old), cells))
    return first + b"".join([_ONE.pack(place, 1, 1, cells[place]) for place in others])


@lru_cache(32)
def _cutter(cells: int) -> struct.Struct:
    return struct.Struct(f"{CELL}s" * cells)
