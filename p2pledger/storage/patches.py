"""What has changed in a long row of hashes, so that the rest of it is neither logged nor held in memory.

A new key adds 64 bytes to its bucket, which has a thousand at two million transactions. A patch is a series of splices:
where, how much goes and how much comes, each in cells of 32 bytes, and then what comes. Patches that follow each other
are joined as bytes.
"""

import struct
from bisect import bisect_left
from collections.abc import Iterator
from itertools import compress, count
from operator import ne

CELL = 32
PATCHED_MIN = 8 * CELL
"""Bytes of a row; for a shorter one it does not pay to look what it was before."""
_PATCHED_MAX = 0xFFFF * CELL
_SPLICE = struct.Struct(">HHH")
_CELLS = struct.Struct(f"{CELL}s")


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
    """What makes `new` of `old`; None for rows that are not made of cells, or too long."""
    if len(old) % CELL or len(new) % CELL or max(len(old), len(new)) > _PATCHED_MAX:
        return None
    return b"".join(_splices(old, new))


def _splices(old: bytes, new: bytes) -> Iterator[bytes]:
    """The length changes where the rows differ first; what differs then is written over."""
    if len(old) != len(new):
        ends = range(CELL, min(len(old), len(new)) + 1, CELL)
        place = bisect_left(ends, True, key=lambda end: old[:end] != new[:end])
        start, going, coming = place * CELL, max(0, len(old) - len(new)), max(0, len(new) - len(old))
        yield _SPLICE.pack(place, going // CELL, coming // CELL) + new[start : start + coming]
        old = new[: start + coming] + old[start + going :]
    if old != new:
        for place in compress(count(), map(ne, _CELLS.iter_unpack(old), _CELLS.iter_unpack(new))):
            yield _SPLICE.pack(place, 1, 1) + new[place * CELL : (place + 1) * CELL]
