"""Index access log entries by reader and by time. The chain orders them only by patient.

The SQLite file holds nothing that the organisation's node lacks: no names, and no patient numbers. It can be deleted
while the server is stopped, and is then rebuilt from the blocks that the node still has.
"""

import json
import sqlite3
from collections.abc import Collection, Iterable, Iterator
from contextlib import closing, contextmanager, suppress
from dataclasses import dataclass
from pathlib import Path

from msgspec.structs import replace

from p2pledger.custodian.access_log.explanations import staff_in
from p2pledger.custodian.staff.names import StaffId
from p2pledger.health.access import leases
from p2pledger.health.access.log import LogLine, decode_line
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import StoreError

_SCHEMA = """
PRAGMA journal_mode = WAL;
CREATE TABLE IF NOT EXISTS lines (
    pid TEXT, sequence INT, time_ms INT, reader TEXT, is_emergency INT, access BLOB, line BLOB, closing_line BLOB,
    UNIQUE (pid, sequence)
);
CREATE INDEX IF NOT EXISTS by_time ON lines (time_ms);
CREATE INDEX IF NOT EXISTS by_reader ON lines (reader, time_ms);
CREATE INDEX IF NOT EXISTS by_access ON lines (access, pid, sequence);
CREATE TABLE IF NOT EXISTS progress (id INT PRIMARY KEY, height INT, from_ms INT, until_ms INT);
"""
_CLOSE = """
UPDATE lines SET closing_line = ?
WHERE rowid = (SELECT rowid FROM lines WHERE access = ? AND pid = ? AND sequence < ? ORDER BY sequence DESC)
"""


@dataclass(frozen=True, slots=True)
class Progress:
    """The range of blocks that the index covers."""

    height: int = 0
    from_ms: int | None = 0
    """The time since which no block is missing: 0 for the whole chain, and None if the last block was missing."""
    until_ms: int = 0


@dataclass(frozen=True, slots=True)
class LogFilter:
    """The conditions that log entries must meet. A field that is None matches everything."""

    pids: Collection[bytes] | None = None
    readers: Collection[StaffId] | None = None
    from_ms: int | None = None
    before_ms: int | None = None
    is_emergency: bool | None = None
    sequence: int | None = None
    access: bytes | None = None

    def sql(self) -> tuple[str, list[object]]:
        """Return a WHERE condition and its parameters."""
        conditions = {
            "pid IN (SELECT value FROM json_each(?))": None
            if self.pids is None
            else json.dumps([one.hex() for one in self.pids]),
            "reader IN (SELECT value FROM json_each(?))": None
            if self.readers is None
            else json.dumps([_reader(one) for one in self.readers]),
            "time_ms >= ?": self.from_ms,
            "time_ms < ?": self.before_ms,
            "is_emergency = ?": self.is_emergency,
            "sequence = ?": self.sequence,
            "access = ?": self.access,
        }
        given = {text: value for text, value in conditions.items() if value is not None}
        return " AND ".join(given) or "1", list(given.values())


class LogIndex:
    """The index of one chain. All calls block, and may raise StoreError."""

    def __init__(self, path: Path) -> None:
        self._path = path
        with suppress(OSError):  # It exists, or SQLite will report the reason.
            path.touch(0o600, exist_ok=False)
        with self._connection() as store:
            store.executescript(_SCHEMA)

    def add(self, lines: Iterable[LogLine], progress: Progress | None = None) -> None:
        """Add the entries that are new, oldest first. The close of a lease is stored with the entry that opened it."""
        with self._connection() as store:
            for line in lines:
                pid, data, lease_id = line.pid.hex(), encode(line), leases.LEASE + line.access_id[len(leases.LEASE) :]
                if leases.is_close(line) and store.execute(_CLOSE, (data, lease_id, pid, line.sequence)).rowcount:
                    store.execute("DELETE FROM lines WHERE pid = ? AND sequence = ?", (pid, line.sequence))
                    continue
                row = pid, line.sequence, line.time_ms, _reader(staff_in(line)), line.purpose == "BTG", line.access_id
                store.execute("INSERT OR IGNORE INTO lines VALUES (?, ?, ?, ?, ?, ?, ?, NULL)", (*row, data))
            if progress is not None:
                store.execute(
                    "REPLACE INTO progress VALUES (0, ?, ?, ?)", (progress.height, progress.from_ms, progress.until_ms)
                )

    def progress(self) -> Progress:
        """Return which blocks have been indexed."""
        with self._connection() as store:
            return Progress(*store.execute("SELECT height, from_ms, until_ms FROM progress").fetchone() or ())

    def count(self, wanted: LogFilter) -> int:
        """Return the number of matching entries."""
        condition, values = wanted.sql()
        with self._connection() as store:
            return int(store.execute(f"SELECT COUNT(*) FROM lines WHERE {condition}", values).fetchone()[0])  # noqa: S608 -- constants

    def lines(self, wanted: LogFilter, start: int = 0, limit: int = -1) -> Iterator[LogLine]:
        """Yield matching entries, newest first. A closed lease has its final number of records."""
        condition, values = wanted.sql()
        query = f"SELECT line, closing_line FROM lines WHERE {condition} ORDER BY time_ms DESC, rowid DESC"  # noqa: S608 -- constants
        with self._connection() as store:
            for data, close in store.execute(f"{query} LIMIT ? OFFSET ?", (*values, limit, start)):
                line = decode_line(data)
                yield line if close is None else replace(line, n_records=decode_line(close).n_records)

    @contextmanager
    def _connection(self) -> Iterator[sqlite3.Connection]:
        try:
            with closing(sqlite3.connect(self._path, timeout=30)) as store, store:
                yield store
        except sqlite3.Error as error:
            raise StoreError(f"{self._path}: {error}") from error


def _reader(person: StaffId | None) -> str | None:
    return None if person is None else b"".join(person).hex()
