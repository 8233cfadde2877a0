"""Find the lines that a node lacks, by following each log's hashes back from its head, and record them as gaps.

The gaps of each log are a row of the line store. They thus take no memory, however many there are, and a restart does
not forget them.
"""

from collections.abc import Iterator, Sequence
from typing import TypeAlias

from msgspec.structs import replace

from p2pledger.engine.lines.store import GAPS, LineSource, LineStore, chunk_start, unchecked
from p2pledger.engine.messages import LineNumber
from p2pledger.execution.logs import LogEnd, LogFormat, line_key
from p2pledger.primitives.codec import Record, Shape, Value, decode, encode
from p2pledger.state.view import StateView


class Gap(Record, frozen=True):
    """Consecutive lines that a node lacks."""

    first: LineNumber
    last: LineNumber
    hash: bytes
    """The hash of line `last`, from the following line or the log's head."""
    is_lost: bool = False
    """Whether the operator has accepted that no copy is left. The node still takes the lines if they turn up."""


Gaps: TypeAlias = tuple[Gap, ...]
"""The gaps of one log, newest first."""
_GAPS: Shape[Gaps] = Shape(Gaps)


class GapCount(Value, frozen=True):
    """The size of some gaps."""

    missing: int = 0
    """The number of lines that are still to be fetched."""
    lost: int = 0
    """The number of lines whose loss the operator has accepted."""
    logs: int = 0
    """The number of logs with lines to be fetched."""

    def changed(self, before: Sequence[Gap], after: Sequence[Gap]) -> "GapCount":
        """Return the count after one log's gaps have changed."""
        missing, lost, logs = self.missing, self.lost, self.logs
        for sign, gaps in ((-1, before), (1, after)):
            wanted = sum(gap.last - gap.first + 1 for gap in gaps if not gap.is_lost)
            missing, logs = missing + sign * wanted, logs + sign * bool(wanted)
            lost += sign * sum(gap.last - gap.first + 1 for gap in gaps if gap.is_lost)
        return GapCount(missing, lost, logs)


def gaps_of(store: LineStore, log: bytes) -> Gaps:
    """Return the recorded gaps of a log."""
    return _decoded(store.read(GAPS + log))


def put_gaps(store: LineStore, log: bytes, gaps: Gaps) -> None:
    """Record the gaps of a log, in place of its earlier ones."""
    store.put(GAPS + log, encode(gaps) if gaps else None)


def recorded_gaps(rows: StateView, start: bytes = b"") -> Iterator[tuple[bytes, Gaps]]:
    """Yield (log, gaps) from the log `start` on. A damaged row has no gaps, until its log is checked again."""
    for key, data in rows.scan(GAPS, start):
        yield key[len(GAPS) :], _decoded(unchecked(key, data))


def count_gaps(rows: StateView) -> GapCount:
    """Add up all recorded gaps."""
    count = GapCount()
    for _, gaps in recorded_gaps(rows):
        count = count.changed((), gaps)
    return count


def _decoded(data: bytes | None) -> Gaps:
    return () if data is None else decode(_GAPS, data, len(data))


class LogWalk:
    """The check of one log, a chunk at a time, from its head back to its first line.

    Below a gap, no hash connects the lines to the head. They still count as present, because they were executed or
    verified when they were stored, and their rows have checksums.
    """

    def __init__(self, end: LogEnd) -> None:
        self.log = end.log
        self.left = end.count
        """The number of lines that have not been checked yet."""
        self._hash: bytes | None = end.hash
        """The hash of line `left`, or None within a gap."""
        self._gaps: list[Gap] = []

    def step(self, logs: LogFormat, store: LineStore, elsewhere: LineSource) -> int:
        """Check the next chunk, and return how many lines it has. `elsewhere` has the lines that are not stored."""
        first, last, wanted = chunk_start(self.left), self.left, self._hash
        lines, present = store.lines(self.log, first, last), 0
        for number in range(last, first - 1, -1):
            line = lines.get(number) or elsewhere(line_key(self.log, number))
            if line is not None and wanted in (None, logs.hash(self.log, line)):
                if wanted is None:
                    self._gaps[-1] = replace(self._gaps[-1], first=number + 1)
                wanted, present = logs.previous(line), present + 1
            elif wanted is not None:
                self._gaps.append(Gap(1, number, wanted))
                wanted = None
        self.left, self._hash = first - 1, wanted
        return present

    def gaps(self, known: Gaps) -> Gaps:
        """Return the gaps at the end of the walk. Those within a loss in `known` stay accepted."""
        return with_losses(self._gaps, known)


def with_losses(gaps: Sequence[Gap], known: Gaps) -> Gaps:
    """Return these gaps, with those accepted as lost that lie within a loss in `known`."""
    lost = [gap for gap in known if gap.is_lost]
    return tuple(
        replace(gap, is_lost=True) if any(one.first <= gap.first and gap.last <= one.last for one in lost) else gap
        for gap in gaps
    )


def find_gaps(logs: LogFormat, state: StateView, store: LineStore) -> Iterator[tuple[bytes, Gaps]]:
    """Check all logs of a state at once, and yield (log, gaps) for each, even if it has no gaps."""
    for end in logs.ends(state):
        walk = LogWalk(end)
        while walk.left:
            walk.step(logs, store, state.get)
        yield end.log, walk.gaps(gaps_of(store, end.log))


def spans(first: int, last: int) -> Iterator[tuple[int, int]]:
    """Split a range of lines at the borders of chunks, and yield (first, last) for each part, newest first."""
    while last >= first:
        yield max(first, chunk_start(last)), last
        last = chunk_start(last) - 1
