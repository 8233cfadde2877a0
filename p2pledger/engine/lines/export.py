"""Copy all lines of a state's logs out of a line store and into a new one, for snapshots and chain recovery."""

from collections.abc import Iterator, Mapping
from dataclasses import dataclass

from p2pledger.engine.lines.store import (
    LineSource,
    LineStore,
    Rows,
    chunk_start,
    read_chunk,
    verified_row,
    verify_chunk,
)
from p2pledger.execution.logs import LogEnd, LogFormat, line_key
from p2pledger.primitives.errors import ProofError
from p2pledger.state.view import NOTHING, StateView


@dataclass(slots=True)
class VerifiedLines:
    """The lines of a source that can be verified against the heads in a state."""

    logs: LogFormat
    state: StateView
    source: LineSource
    missing: int = 0
    """The number of lines that could not be verified so far, because they or later ones are absent or wrong."""

    def __iter__(self) -> Iterator[tuple[bytes, bytes]]:
        """Yield (key, line) for the verified lines that are not in the state itself."""
        for log, first, lines in self.chunks():
            rows = ((line_key(log, number), line) for number, line in enumerate(lines, first))
            yield from (row for row in rows if self.state.get(row[0]) is None)

    def chunks(self) -> Iterator[tuple[bytes, int, list[bytes]]]:
        """Yield (log, number of the first line, lines) for each verified chunk, the newest of each log first."""
        self.missing = 0
        for end in self.logs.ends(self.state):
            yield from self._chunks(end)

    def _chunks(self, end: LogEnd) -> Iterator[tuple[bytes, int, list[bytes]]]:
        while end.count:
            lines = read_chunk(lambda key: self.state.get(key) or self.source(key), end.log, end.count)
            before = verify_chunk(self.logs, end, lines)
            if lines is None or before is None:
                self.missing += end.count
                return
            yield end.log, chunk_start(end.count), lines
            end = before

    def count_missing(self) -> int:
        """Verify all lines, and return how many could not be verified."""
        for _ in self.chunks():
            pass
        return self.missing

    def packed(self) -> Rows:
        """Return the rows of a new line store with these lines. Its node fetches any others when it runs."""
        store = LineStore(self.logs, NOTHING)
        for chunk in self.chunks():
            store.put_chunk(*chunk)
        return store.changes if self.missing else store.changes | verified_row()


def check_lines(logs: LogFormat | None, state: StateView, lines: Mapping[bytes, bytes]) -> int:
    """Return how many lines a file lacks. Raise ProofError if the heads in `state` do not prove all that it has."""
    verified = None if logs is None else VerifiedLines(logs, state, lines.get)
    unproven = len(lines) - sum(1 for _ in verified or ())
    if unproven:
        raise ProofError(f"{unproven} log lines in the file do not match the heads of their logs")
    return 0 if verified is None else verified.missing
