"""Show readers the state as if the lines of its logs were still in it. Contracts never get this view."""

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass

from p2pledger.engine.lines.store import LineSource
from p2pledger.execution.logs import LogEnd, LogFormat, line_key, split_line_key
from p2pledger.primitives.errors import Unavailable
from p2pledger.state.view import StateView


class LinesMissing(Unavailable):
    """A log's head counts a line that this node does not have."""


@dataclass(frozen=True, slots=True)
class StateWithLines:
    """A `StateView` with exactly the lines that the heads in `state` count. A missing line raises LinesMissing."""

    logs: LogFormat
    state: StateView
    lines: LineSource
    on_missing: Callable[[bytes], None]
    """Called with the name of a log that lacks a line."""

    def get(self, key: bytes) -> bytes | None:
        """Return a state value or a line, or None if there is none."""
        log, number = split_line_key(key)
        if len(log) != self.logs.name_bytes or not log.startswith(self.logs.prefixes):
            return self.state.get(key)
        return self._line(log, number) if 1 <= number <= self.logs.end(log, self.state).count else None

    def scan(self, prefix: bytes, start: bytes = b"") -> Iterator[tuple[bytes, bytes]]:
        """Scan like `StateView.scan`. Stored lines are included only if the prefix selects lines."""
        if not prefix.startswith(self.logs.prefixes):
            return self.state.scan(prefix, start)
        if len(prefix) < self.logs.name_bytes:
            return self._scan(self.logs.ends(self.state), prefix, prefix + start)
        return self._scan([self.logs.end(prefix[: self.logs.name_bytes], self.state)], prefix, prefix + start)

    def _scan(self, ends: Iterable[LogEnd], prefix: bytes, lowest: bytes) -> Iterator[tuple[bytes, bytes]]:
        for end in ends:
            log, first = split_line_key(lowest)
            for number in range(max(first, 1) if log == end.log else 1, end.count + 1):
                key = line_key(end.log, number)
                if key >= lowest and key.startswith(prefix):
                    yield key, self._line(end.log, number)

    def _line(self, log: bytes, number: int) -> bytes:
        line = self.lines(line_key(log, number))
        if line is None:
            self.on_missing(log)
            raise LinesMissing(
                f"this node lacks line {number} of the log and is fetching it from other members; try again soon, or "
                "ask another node"
            )
        return line
