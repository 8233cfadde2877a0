"""Let all of a gateway's worker processes notice that a chart in a vault has changed."""

import mmap
from secrets import token_bytes

_STAMP_BYTES, _SLOTS = 8, 2**18


class ChartChanges:
    """A stamp for each chart, in memory that forked workers share. A collision only costs a new listing."""

    def __init__(self) -> None:
        self._stamps = mmap.mmap(-1, _STAMP_BYTES * _SLOTS)

    def stamp(self, pid: bytes) -> bytes:
        """Return a value that is different after each `note`."""
        return self._stamps[_slot(pid)]

    def note(self, pid: bytes) -> None:
        self._stamps[_slot(pid)] = token_bytes(_STAMP_BYTES)  # Unlike a counter, this needs no lock.


def _slot(pid: bytes) -> slice:
    start = int.from_bytes(pid) % _SLOTS * _STAMP_BYTES
    return slice(start, start + _STAMP_BYTES)
