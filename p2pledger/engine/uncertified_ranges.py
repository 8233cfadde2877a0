"""Which stretches of the ledger have no certificates: each is read once, however often somebody asks for blocks in it.

Ranges that release 0.1.0 took in have one on their last block only, and a question costs a read for each height up to
the next one.
"""

from bisect import bisect_left, bisect_right

from p2pledger.consensus.journal import CommittedRecord
from p2pledger.engine.ports import LedgerStore
from p2pledger.primitives.ids import Height


class BareStretches:
    """Those of one ledger that were come across."""

    def __init__(self, ledger: LedgerStore) -> None:
        self._ledger = ledger
        self._starts: list[int] = []
        self._ends: list[int] = []
        """Of each stretch, in order: its first height, and the one after its last."""
        self._filled = 0

    def certified_from(self, height: Height) -> CommittedRecord | None:
        """The first block at or above `height` that has its own commit certificate."""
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
        """A certificate for this block is about to be written: until it is there, nothing is noted about its height."""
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
        """One stretch together with those that it touches."""
        first, beyond = bisect_left(self._ends, start), bisect_right(self._starts, end)
        self._starts[first:beyond] = [min([start, *self._starts[first:beyond]])]
        self._ends[first:beyond] = [max([end, *self._ends[first:beyond]])]
