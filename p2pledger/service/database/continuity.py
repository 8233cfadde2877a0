"""Show that a store has not gone back in time between two transactions.

`restores.py` notices a loss only if a machine has seen the lost revision, and appends to a queue are not revisions.
Whoever asserts that nothing is missing needs the opposite: an id that stays the same only if nothing can be lost.
"""

import secrets
import time
from threading import Lock
from typing import TYPE_CHECKING, NamedTuple

from p2pledger.home.store_settings import Location
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection

_TABLE, _ID_BYTES = "continuity", 16
_FAILOVER_S_MAX = 120.0
"""After a longer silence, the old primary may have gone on without us and without its standby."""


def continuity_id(rows: Rows) -> bytes:
    """Return the id of the store's unbroken history, in a transaction. A store that counts as restored has none."""
    fresh = secrets.token_bytes(_ID_BYTES)
    if rows.backup_mark() is not None:
        return fresh
    stored, incarnation = rows.get(_TABLE, b""), rows.incarnation()
    if stored is not None and stored[_ID_BYTES:] == incarnation:
        return stored[:_ID_BYTES]
    rows.put(_TABLE, {b"": fresh + incarnation})
    return fresh


def break_continuity(connection: "Connection", location: Location) -> None:
    """Give a store a new id without its keys, as part of the caller's transaction."""
    kind = location.kind(_TABLE)
    found = connection.page(connection.sql.page_of_rows, 1, 1, kind=kind, after=b"", now_ms=0)
    connection.run_each(connection.sql.delete_rows, ({"name": row[0]} for row in found), kind=kind)


class _Sighting(NamedTuple):
    """A primary at one moment."""

    incarnation: str
    table_file: int
    """It changes when a dump is loaded."""
    written: int
    inherited: int
    """Positions in the write-ahead log: its end, and how far the server had replayed it when it became the primary."""
    is_mirrored: bool
    """Whether it has one standby, and waits for that. Of several, the one that is promoted might lag."""
    seen_s: float


class FailoverWatch:
    """Keeps a store's id across a failover that this process has seen to be clean.

    It is clean if the old primary waited for its only standby to the last, and the new one has the log that far.
    """

    def __init__(self, store: Store) -> None:
        self._store, self._lock = store, Lock()
        self._last: _Sighting | None = None
        self._confirmed: _Sighting | None = None
        """The sighting before the last. A commit has followed it, so a synchronous standby has its log."""

    def look(self) -> None:
        """Look at the server, after each committed probe. Blocks, and raises StoreError."""
        with self._lock:
            with self._store.connect() as connection:
                now = _Sighting._make([*connection.run(connection.server_sql.sighting)[0], time.monotonic()])
            last, confirmed = self._last, self._confirmed
            is_same = last is not None and last.incarnation == now.incarnation
            if not is_same and last and confirmed and last.is_mirrored and _follows(now, confirmed):
                self._carry_over(confirmed.incarnation.encode(), now.incarnation.encode())
            self._last, self._confirmed = now, last if is_same else None

    def _carry_over(self, old: bytes, new: bytes) -> None:
        with self._store.transaction() as rows:
            if (stored := rows.get(_TABLE, b"")) is not None and stored[_ID_BYTES:] == old:
                rows.put(_TABLE, {b"": stored[:_ID_BYTES] + new})


def _follows(new: _Sighting, old: _Sighting) -> bool:
    is_recent = new.seen_s - old.seen_s < _FAILOVER_S_MAX
    return is_recent and old.is_mirrored and new.table_file == old.table_file and new.inherited >= old.written
