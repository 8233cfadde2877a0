"""The line store as the line keeper sees it: with the changes that are not durable yet, and with its gaps counted."""

from collections.abc import Iterator
from dataclasses import dataclass

from p2pledger.engine.events import WriteLines
from p2pledger.engine.executor import Executor
from p2pledger.engine.lines.gaps import GapCount, Gaps, count_gaps, gaps_of, put_gaps
from p2pledger.engine.lines.store import LineStore, Rows
from p2pledger.execution.logs import LogFormat
from p2pledger.state.view import Values

UNWRITTEN_ROWS_MAX = 4_096
"""With this many rows waiting for the disk, checking, fetching and importing pause."""


class LineTable:
    """Collects changes while a write is in progress, and writes them together when it has ended."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor
        self._waiting: Rows = {}
        self._writing: Rows = {}
        self.count = self._count_written = self._count_writing = count_gaps(executor.line_rows)
        """The size of all gaps, including the changes that are not durable yet."""

    @property
    def is_full(self) -> bool:
        return len(self._waiting) >= UNWRITTEN_ROWS_MAX

    @property
    def is_written(self) -> bool:
        """Whether all changes are durable, and visible to readers."""
        return not self._waiting and not self._executor.is_writing_lines

    @property
    def reported(self) -> GapCount:
        """The size of all gaps. A gap counts as soon as it is found, and until its lines are durable."""
        written = self._count_written if self._executor.is_writing_lines else self._count_writing
        return max(self.count, written, key=lambda count: count.missing)

    def store(self, logs: LogFormat) -> LineStore:
        """Return the line store, which is valid until the next event. Changes to it go into the next write."""
        rows = self._executor.line_rows
        return LineStore(
            logs, _Layered(self._writing, rows) if self._executor.is_writing_lines else rows, self._waiting
        )

    def set_gaps(self, store: LineStore, log: bytes, gaps: Gaps) -> None:
        """Record a log's gaps."""
        before = gaps_of(store, log)
        if gaps != before:
            self.count = self.count.changed(before, gaps)
            put_gaps(store, log, gaps)

    def recount(self) -> None:
        """Count the gaps anew, because a damaged row has left the total too high. All changes must be written."""
        self.count = self._count_writing = count_gaps(self._executor.line_rows)

    def put(self, rows: Rows) -> None:
        """Add rows to the next write."""
        self._waiting |= rows

    def write(self) -> Iterator[WriteLines]:
        """Start writing the changes, unless there are none or a write is still in progress."""
        if self._executor.is_writing_lines:
            return
        self._writing, self._waiting = self._waiting, {}
        self._count_written, self._count_writing = self._count_writing, self.count
        if self._writing:
            self._executor.begin_line_write()
            yield WriteLines(self._writing)


@dataclass(frozen=True, slots=True)
class _Layered:
    upper: Rows
    lower: Values

    def get(self, key: bytes) -> bytes | None:
        return self.upper[key] if key in self.upper else self.lower.get(key)
