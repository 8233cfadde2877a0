"""Store the hash chain of each lease's answers until the lease is closed.

The tables are in the database of `detail_queue`, so one sync makes an answer's detail and its chains durable together.
They hold no patient's id and no record's name.
"""

import sqlite3
from dataclasses import dataclass
from hashlib import blake2b

from p2pledger.audit.leases import first_hash, leases_in, next_hash
from p2pledger.health.access.leases import LeaseClose
from p2pledger.vault.details_wire import AccessDetail

SCHEMA = """
CREATE TABLE IF NOT EXISTS leases (
    id BLOB PRIMARY KEY, ends_ms INTEGER, head BLOB, answers INTEGER, last_ms INTEGER, is_sealed INTEGER
) WITHOUT ROWID;
CREATE TABLE IF NOT EXISTS lease_records (lease BLOB, name BLOB, PRIMARY KEY (lease, name)) WITHOUT ROWID;
"""
_ROWS_AT_ONCE = 50


@dataclass(frozen=True, slots=True)
class EndedLease:
    """A lease whose hash chain is sealed, and accepts no more answers."""

    close: LeaseClose
    ends_ms: int


@dataclass(frozen=True, slots=True)
class LeaseChains:
    """The leases' hash chains, inside one database transaction. Every call blocks."""

    store: sqlite3.Connection
    key: bytes

    def begin(self, lease_id: bytes, ends_ms: int) -> None:
        """Start an empty hash chain for a new lease."""
        self.store.execute("INSERT INTO leases VALUES (?, ?, ?, 0, 0, 0)", (lease_id, ends_ms, first_hash(lease_id)))

    def accepts(self, answer: AccessDetail) -> bool:
        """Return whether an answer can be appended, which requires that none of its leases is sealed."""
        return all(self._head(one) is not None for one in leases_in(answer))

    def append(self, answer: AccessDetail) -> None:
        """Add an answer to the chains of its leases."""
        for lease_id in leases_in(answer):
            head = self._head(lease_id)
            assert head is not None, "a sealed chain must not grow"
            self.store.execute(
                "UPDATE leases SET head = ?, answers = answers + 1, last_ms = ? WHERE id = ?",
                (next_hash(head, answer), answer.time_ms, lease_id),
            )
            names = (blake2b(one.encode(), key=self.key, salt=lease_id, digest_size=12) for one in answer.records)
            digests = [one.digest() for one in names]
            for start in range(0, len(digests), _ROWS_AT_ONCE):  # `executemany` would give up the GIL for each row.
                some = digests[start : start + _ROWS_AT_ONCE]
                rows = ", ".join(["(?1, ?)"] * len(some))
                self.store.execute(f"INSERT OR IGNORE INTO lease_records VALUES {rows}", (lease_id, *some))  # noqa: S608

    def seal(self, ended_by_ms: int) -> list[EndedLease]:
        """Seal the chains of the leases that have ended by this time, and return all sealed ones, oldest first."""
        self.store.execute("UPDATE leases SET is_sealed = 1 WHERE ends_ms <= ? AND NOT is_sealed", (ended_by_ms,))
        rows = self.store.execute(
            "SELECT id, answers, (SELECT COUNT(*) FROM lease_records WHERE lease = id), head, last_ms, ends_ms "
            "FROM leases WHERE is_sealed ORDER BY ends_ms"
        )
        return [EndedLease(LeaseClose(*close), ends_ms) for *close, ends_ms in rows]

    def drop(self, lease_ids: list[bytes]) -> None:
        """Forget leases that need no further close."""
        rows = [(one,) for one in lease_ids]
        self.store.executemany("DELETE FROM leases WHERE id = ?", rows)
        self.store.executemany("DELETE FROM lease_records WHERE lease = ?", rows)

    def _head(self, lease_id: bytes) -> bytes | None:
        row = self.store.execute("SELECT head FROM leases WHERE id = ? AND NOT is_sealed", (lease_id,)).fetchone()
        return None if row is None else bytes(row[0])
