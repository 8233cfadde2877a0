"""Pack the line store's old lines, a few at a time."""

from p2pledger.engine.lines.store import LineStore, Rows, chunk_start
from p2pledger.execution.logs import LogFormat, line_key, split_line_key
from p2pledger.primitives.limits import LOG_CHUNK_LINES
from p2pledger.state.scans import scan_lazily
from p2pledger.state.view import StateView

PACK_AFTER_MS = 24 * 3_600_000
"""The age at which a line is packed. Younger lines are read most often, and their logs are likely to grow again."""
STEP_LINES = 256
"""The number of lines that one step reads or packs. A step runs on the thread that votes."""


def pack_step(logs: LogFormat, rows: StateView, start: bytes, now_ms: int) -> tuple[Rows, bytes | None]:
    """Pack old loose lines from the key `start` on. Return the changes, and the next start or None at the end."""
    store, work, chunk = LineStore(logs, rows), 0, None
    for key, _ in scan_lazily(rows, logs.prefixes, start):
        log, number = split_line_key(key)
        if chunk != (log, chunk_start(number)):
            if work >= STEP_LINES:
                return store.changes, key
            chunk = log, chunk_start(number)
            work += _pack_chunk(logs, store, key, now_ms - PACK_AFTER_MS)
        work += 1
    return store.changes, None


def _pack_chunk(logs: LogFormat, store: LineStore, loose: bytes, until_ms: int) -> int:
    """Extend a chunk's pack with its old lines, given the key of its first loose line. Return the pack's length."""

    def old_line(key: bytes) -> bytes | None:
        line = store.get(key)
        return line if line is not None and logs.time_ms(line) <= until_ms else None

    if old_line(loose) is None:
        return 0
    log, number = split_line_key(loose)
    first = chunk_start(number)
    lines = list(store.lines(log, first, first + len(store.packed(log, first)) - 1).values())
    while len(lines) < LOG_CHUNK_LINES and (line := old_line(line_key(log, first + len(lines)))) is not None:
        lines.append(line)
    if number < first + len(lines):  # Otherwise earlier lines of the chunk have yet to be fetched.
        store.put_chunk(log, first, lines)
    return len(lines)
