"""Find the lines that this node lacks, by following each log's hashes back from its head."""

from collections import OrderedDict
from collections.abc import Iterator
from itertools import islice

from p2pledger.engine.lines.store import LineSource, read_chunk, verify_chunk
from p2pledger.execution.logs import LogEnd, LogFormat
from p2pledger.state.view import StateView

STEP_LINES = 256
"""The number of lines that one step verifies. A step runs on the thread that votes."""
OPEN_LOGS_MAX = 4_096
"""The search pauses while this many logs are incomplete. Logs that readers ask for may add as many again."""


class GapFinder:
    """Tracks how far back each log has been verified. A restart begins the search again."""

    def __init__(self) -> None:
        self.gaps: OrderedDict[bytes, LogEnd] = OrderedDict()
        """For each incomplete log, the end of the newest chunk that is missing. The first ones are fetched first."""
        self._unverified: OrderedDict[bytes, LogEnd] = OrderedDict()
        """The logs that are being verified, each with the end of the next chunk."""
        self._next: bytes | None = None
        """The log at which the search of all logs continues, or None if there is no such search."""

    @property
    def has_work(self) -> bool:
        """Whether `step` can make progress without any new lines."""
        return bool(self._unverified) or (self._next is not None and len(self.gaps) < OPEN_LOGS_MAX)

    @property
    def is_done(self) -> bool:
        return not self.gaps and not self.has_work

    def search_all(self) -> None:
        """Begin to verify every log."""
        self._next = b""

    def suspect(self, end: LogEnd) -> None:
        """Deal with this log before the others, because a reader has missed one of its lines."""
        if end.log in self.gaps:
            self.gaps.move_to_end(end.log, last=False)
        elif len(self.gaps) + len(self._unverified) < 2 * OPEN_LOGS_MAX:
            self._unverified.setdefault(end.log, end)  # A reader who keeps asking must not undo the progress.
            self._unverified.move_to_end(end.log, last=False)

    def step(self, logs: LogFormat, state: StateView, lines: LineSource) -> None:
        """Verify some of the lines that this node has."""
        work = 0
        if self._next is not None and self.has_work and not self._unverified:
            self._take(logs.ends(state, self._next))
        while self._unverified and work < STEP_LINES:
            _, end = self._unverified.popitem(last=False)
            before = verify_chunk(logs, end, read_chunk(lines, end.log, end.count))
            if before is None:
                self.gaps[end.log] = end
            elif before.count:
                self._unverified[end.log] = before
            work += 1 if before is None else end.count - before.count

    def _take(self, ends: Iterator[LogEnd]) -> None:
        self._unverified |= {end.log: end for end in islice(ends, STEP_LINES) if end.log not in self.gaps}
        self._next = next((end.log for end in ends), None)

    def take_turn(self, most: int) -> list[LogEnd]:
        """Return the first gaps and move them to the back, so that a log which nobody has holds up no other."""
        ends = [self.gaps.pop(log) for log in list(islice(self.gaps, most))]
        self.gaps |= {end.log: end for end in ends}
        return ends

    def filled(self, before: LogEnd) -> None:
        """Record that a log's missing chunk has arrived, given the end of the chunk before it."""
        del self.gaps[before.log]
        if before.count:
            self._unverified[before.log] = before
