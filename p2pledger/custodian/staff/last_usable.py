"""Keep the last usable staff list, and since when the file has been unusable, even while the database takes no writes.

A change goes to the database, or else to this machine's spool, or else stays in memory. It counts at once in all three
places, and `try_saving` moves it to the database later. From there it goes to the redo log, so that a restore brings
no older list back. `list_file.py` decides when the list is used.
"""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass
from functools import partial

import structlog

from p2pledger.custodian.access_log.spool import is_written_soon
from p2pledger.custodian.service.database import Rows, Tables
from p2pledger.custodian.staff.redo_log import LAST_USABLE
from p2pledger.primitives.errors import StoreError

TABLE = LAST_USABLE
_SEEN = "last usable staff list, as seen"
"""The spool's table with the rows that the database had when the spool's `TABLE` was written."""
TEXT, RULES, UNUSABLE_SINCE = b"text", b"rules", b"unusable since"
"""The rows: the list in UTF-8, staff.toml, and a time in decimal milliseconds that is empty while both are usable."""
STAMP = b"read at"
"""The row with a decimal number that is higher for a newer list."""
_NAMES = TEXT, RULES, UNUSABLE_SINCE, STAMP
_LIST_NAMES = TEXT, RULES, STAMP
_FAILURE = "failed staff export"
"""The redo log's subject for `UNUSABLE_SINCE`. It is apart, so that noting a failure cannot replace a newer list."""

ListRows = Mapping[bytes, bytes]

log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class _Change:
    """Rows that wait for the database, while other processes may save their lists or find the file unusable."""

    rows: ListRows
    seen: ListRows
    """The rows that this change was meant to replace."""

    def applied_to(self, stored: ListRows) -> ListRows:
        """Return our rows, unless newer ones were stored meanwhile. A failure that was noted since keeps its start."""
        changed = {name: value for name, value in stored.items() if value != self.seen.get(name)}
        if self._is_overtaken(changed):
            return stored
        return {**self.rows, UNUSABLE_SINCE: changed.get(UNUSABLE_SINCE) or self.rows.get(UNUSABLE_SINCE, b"")}

    def _is_overtaken(self, changed: ListRows) -> bool:
        if self.rows.get(STAMP) == self.seen.get(STAMP):  # We have no new list, so any other change is better informed.
            return bool(changed)
        if STAMP in changed:
            return int(changed[STAMP]) >= int(self.rows[STAMP])
        return TEXT in changed or RULES in changed  # Release 0.4.0 writes no stamp, but never saves a list late.


class LastUsableList:
    """One process's access to the last usable list. Its calls block, and raise StoreError if reading fails."""

    def __init__(self) -> None:
        self._unsaved: _Change | None = None
        """A change that neither the database nor the spool has accepted."""

    def rows(self, tables: Tables) -> ListRows:
        """Return the rows that count: those of the database, with the changes that still wait for it."""
        tables.redo_log.recover()
        spooled = _spooled(tables)  # This comes first, because a change leaves the spool only after it was saved.
        return _applied(tables.get_many(TABLE, _NAMES), spooled, self._unsaved)

    def replace(self, tables: Tables, seen: ListRows, rows: ListRows) -> None:
        """Replace what `rows()` has returned as `seen`. This never waits long for the database."""
        if rows != seen:
            earlier = self._unsaved
            self._unsaved = _Change(rows, seen if earlier is None or earlier.rows != seen else earlier.seen)
            self.try_saving(tables)

    def try_saving(self, tables: Tables) -> None:
        """Move the changes that wait to the database, or at least from memory to the spool."""
        if self._unsaved is None and _spooled(tables) is None:
            return
        with suppress(StoreError):
            if not tables.is_on_copy and is_written_soon(partial(self._save, tables)):
                return
        log.warning("staff_list_not_saved", reason="the vault service's database accepts no writes")
        with suppress(StoreError):  # A full disk must not lock staff out either.
            self._spool(tables)

    def _save(self, tables: Tables) -> None:
        tables.redo_log.recover()
        with tables.transaction() as rows:
            # Look only now, so that a write which has waited stores no older list.
            spooled, unsaved, stored = _spooled(tables), self._unsaved, rows.get_many(TABLE, _NAMES)
            rows.put(TABLE, new := _applied(stored, spooled, unsaved))
            if any(new.get(name) != stored.get(name) for name in _LIST_NAMES):
                tables.redo_log.add(rows, TABLE, [(TABLE, name, new.get(name)) for name in _LIST_NAMES])
            if new != stored:  # Also with every list, because release 0.4.0 ends a failure without an entry.
                tables.redo_log.add(rows, _FAILURE, [(TABLE, UNUSABLE_SINCE, new.get(UNUSABLE_SINCE))])
        self._forget(unsaved)
        if spooled is not None:
            with suppress(StoreError), tables.local.transaction() as local:  # Saving it twice changes nothing.
                if _change_in(local) == spooled:
                    _clear(local)

    def _spool(self, tables: Tables) -> None:
        if (unsaved := self._unsaved) is None:
            return
        with tables.local.transaction() as local:
            stored = tables.get_many(TABLE, _NAMES)
            rows = _applied(stored, _change_in(local), unsaved)
            _clear(local)
            local.put(TABLE, rows)
            local.put(_SEEN, stored)
        self._forget(unsaved)

    def _forget(self, kept: _Change | None) -> None:
        if self._unsaved is kept:
            self._unsaved = None


def _applied(stored: ListRows, *changes: _Change | None) -> ListRows:
    for change in filter(None, changes):
        stored = change.applied_to(stored)
    return stored


def _spooled(tables: Tables) -> _Change | None:
    """Return the change in this machine's spool. On a full disk, SQLite may fail even to open that file."""
    if tables.local.location.exists():
        with suppress(StoreError), tables.local.snapshot() as connection:
            return _change_in(Rows(tables.local, connection))
    return None


def _change_in(local: Rows) -> _Change | None:
    rows = local.get_many(TABLE, _NAMES)
    return _Change(rows, local.get_many(_SEEN, _NAMES)) if rows else None


def _clear(local: Rows) -> None:
    for table in (TABLE, _SEEN):
        local.delete(table, _NAMES)
