"""Check all logs against their heads in the background, so that damage is found while other members have the lines.

A check begins at every start, and again after a rest. It runs slowly as long as the store is known to be in order.
After state sync or once damage was found, nobody knows how much is missing, and it runs at full speed.
"""

from collections import OrderedDict
from itertools import islice

from p2pledger.engine.executor import Executor
from p2pledger.engine.lines.gaps import LogWalk, gaps_of
from p2pledger.engine.lines.table import LineTable
from p2pledger.execution.logs import LogFormat

STEP_LINES = 256
"""The number of lines that one step verifies. A step runs on the thread that votes."""
ROUTINE_MS, URGENT_MS = 100, 8
"""The interval between two steps of a routine check, and of an urgent one."""
REST_MS_MIN, REST_MS_MAX, REST_FACTOR = 600_000, 24 * 3_600_000, 10
"""Within these limits, the rest after a check is ten times as long as the check took."""
SUSPECTS_MAX = 4_096


class LineChecker:
    """Walks through one log after another, and records their gaps."""

    def __init__(self, executor: Executor, table: LineTable, *, is_counted: bool) -> None:
        self.is_counted = is_counted
        """Whether all gaps are recorded, as far as this node can know."""
        self.checked_ms: int | None = None
        """The monotonic time at which the last check of all logs ended."""
        self.has_found = False
        """Set when a new gap is recorded, for whoever fetches the lines."""
        self.step_ms = 0
        """When the next step is due."""
        self._executor = executor
        self._table = table
        self._walks: OrderedDict[bytes, LogWalk] = OrderedDict()
        self._next: bytes | None = None
        """The log at which the check of all logs continues, or None if it has reached the last log."""
        self._began_ms: int | None = None
        """When the current check of all logs began, or None between two checks."""
        self._suspects: set[bytes] = set()
        self._begin_ms = 0

    @property
    def is_busy(self) -> bool:
        return self._began_ms is not None or bool(self._walks)

    def check_now(self) -> None:
        """Check all logs again, at full speed."""
        self.is_counted, self._began_ms, self._begin_ms, self.step_ms = False, None, 0, 0

    def suspect(self, logs: LogFormat, log: bytes) -> None:
        """Check this log before the others, because a reader has missed one of its lines."""
        if log not in self._suspects and len(self._suspects) < SUSPECTS_MAX:
            self._suspects.add(log)
            self._walks[log] = LogWalk(logs.end(log, self._executor.state))
            self._walks.move_to_end(log, last=False)
            self.step_ms = 0

    def step(self, logs: LogFormat, now_ms: int) -> set[bytes]:
        """Verify some lines, if it is time. Return the suspected logs whose check has ended."""
        if self._began_ms is None and now_ms >= self._begin_ms:
            self._began_ms, self._next = now_ms, b""
        if not self.is_busy or now_ms < self.step_ms or self._table.is_full:
            return set()
        suspects = set(self._suspects)
        self._walk(logs)
        self.step_ms = now_ms + (ROUTINE_MS if self.is_counted and not self._suspects else URGENT_MS)
        if self._began_ms is not None and self._next is None and not self._walks:
            rest_ms = min(REST_MS_MAX, max(REST_MS_MIN, REST_FACTOR * (now_ms - self._began_ms)))
            self.is_counted, self.checked_ms, self._began_ms, self._begin_ms = True, now_ms, None, now_ms + rest_ms
        return suspects - self._suspects

    def _walk(self, logs: LogFormat) -> None:
        if not self._walks and self._next is not None:
            ends = logs.ends(self._executor.state, self._next)
            self._walks |= {end.log: LogWalk(end) for end in islice(ends, STEP_LINES)}
            self._next = next((end.log for end in ends), None)
        store, elsewhere, work = self._table.store(logs), self._executor.unstored_lines(), 0
        while self._walks and work < STEP_LINES:
            walk = next(iter(self._walks.values()))
            left, present = walk.left, walk.step(logs, store, elsewhere) if walk.left else 0
            work += 1 + present + (left - walk.left - present) // 4  # An absent line is cheap to check.
            if not walk.left:
                del self._walks[walk.log]
                self._suspects.discard(walk.log)
                missing = self._table.count.missing
                self._table.set_gaps(store, walk.log, walk.gaps(gaps_of(store, walk.log)))
                if self._table.count.missing > missing:
                    self._on_found()

    def _on_found(self) -> None:
        self.has_found = True
        if self.is_counted:  # The disk has damaged a row, and may have damaged others.
            self.check_now()
