"""Cache which ranges of the ledger have no certificates, so that each is scanned once however often peers ask.

Release 0.1.0 stored a certificate only for the last block of a synced range, and finding the next certificate costs one
read per height.
"""

from bisect import bisect_left, bisect_right

from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.ports import LedgerStore
from p2pledger.primitives.ids import Height


class UncertifiedRanges:
    """The ranges without certificates that have been found so far in one ledger."""

    def __init__(self, ledger: LedgerStore) -> None:
        self._ledger = ledger
        self._starts: list[int] = []
        self._ends: list[int] = []
        """The exclusive end of each range, in order. `_starts` has the first heights."""
        self._filled = 0

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """Return the first block at or above `height` that has its own commit certificate, or None."""
        at, found = self._beyond(height), None
        while found is None and at <= self._ledger.tip():
            record = self._ledger.block(Height(at))
            if record is not None and record.certificate is not None:
                found = record
            else:
                at = self._beyond(at + 1)
        if height < at and not height <= self._filled < at:
            self._note(height, at)
        return found

    def fill(self, height: Height) -> None:
        """Take a height out of the cache, and keep it out, because its certificate is about to be written."""
        self._filled = height
        place = bisect_right(self._starts, height) - 1
        if place >= 0 and height < self._ends[place]:
            start, end = self._starts[place], self._ends[place]
            self._starts[place : place + 1] = [start, height + 1]
            self._ends[place : place + 1] = [height, end]

    def _beyond(self, height: int) -> int:
        place = bisect_right(self._starts, height) - 1
        return max(height, self._ends[place]) if place >= 0 else height

    def _note(self, start: int, end: int) -> None:
        """Add a range, merging it with any that it touches."""
        first, beyond = bisect_left(self._ends, start), bisect_right(self._starts, end)
        self._starts[first:beyond] = [min([start, *self._starts[first:beyond]])]
        self._ends[first:beyond] = [max([end, *self._ends[first:beyond]])]
