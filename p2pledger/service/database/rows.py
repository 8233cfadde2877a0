"""A store's tables of named values, as seen through one connection."""

from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from itertools import chain
from typing import TYPE_CHECKING, NamedTuple

from p2pledger.primitives.codec import decode, encode
from p2pledger.service.database import restores
from p2pledger.service.database.queues import InTransaction, Queue
from p2pledger.service.database.restores import BackupMark, RevisionFile

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection
    from p2pledger.service.database.store import Store

_PAGE_ROWS, _PAGE_BYTES = 1_000, 512 * 1024
_BUFFER_BYTES = 16 * 1024 * 1024
_ROW_OVERHEAD_BYTES = 250
"""Roughly what Python needs for a buffered row, besides its name and value."""
_PURGED_MAX = 1_000
"""How many expired rows one statement deletes."""
_COUNTER_BYTES_MAX = 9
_READ_ONLY = "rows can be changed only inside Store.transaction"


class Rows:
    """The tables of a store. Those of `Store.reading` can only be read. An expired row counts as missing."""

    def __init__(self, store: "Store", connection: "Connection") -> None:
        self._store, self._connection, self._sql = store, connection, connection.sql
        self._keys, self._location, self._now_ms = store.keys, store.location, store.now_ms()

    def get(self, table: str, name: bytes) -> bytes | None:
        """Return the value stored under a name, or None."""
        key, kind = self._keys.hashed(table, name), self._location.kind(table)
        found = self._connection.run(self._sql.get_row, kind=kind, name=key, now_ms=self._now_ms)
        return self._keys.open(found[0][0], key, self._location)[1] if found else None

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the values of those names that exist, in their order. A server is asked for them all at once."""
        keys, kind = {self._keys.hashed(table, name): name for name in names}, self._location.kind(table)
        wanted = ({"name": key} for key in keys)
        found = dict[bytes, bytes](
            self._connection.run_each(self._sql.get_rows, wanted, kind=kind, now_ms=self._now_ms)
        )
        return dict(self._keys.open(found[key], key, self._location) for key in keys if key in found)

    def has_any(self, table: str) -> bool:
        """Return whether a table has a row."""
        return bool(self._connection.run(self._sql.any_row, kind=self._location.kind(table), now_ms=self._now_ms))

    def count(self, table: str) -> int:
        """Return the number of rows in a table."""
        found = self._connection.run(self._sql.count_rows, kind=self._location.kind(table), now_ms=self._now_ms)
        return int(found[0][0])

    def all(self, table: str) -> Iterator[tuple[bytes, bytes]]:
        """Yield every (name, value) of a table, in no particular order."""
        after: bytes | None = b""
        while after is not None:
            page, after = self.page(table, after)
            yield from page

    def page(self, table: str, after: bytes) -> tuple[Iterator[tuple[bytes, bytes]], bytes | None]:
        """Return some rows of a table, and the `after` for the next ones, or None. The first `after` is empty."""
        kind = self._location.kind(table)
        found = self._connection.page(
            self._sql.page_of_rows, _PAGE_ROWS, _PAGE_BYTES, kind=kind, after=after, now_ms=self._now_ms
        )
        return (self._keys.open(sealed, key, self._location) for key, sealed in found), found[-1][0] if found else None

    def counter(self, table: str, name: bytes) -> int:
        """Return the value of a counter, which is 0 until it is first incremented."""
        data = self.get(table, name)
        return 0 if data is None else decode(int, data, _COUNTER_BYTES_MAX)

    def increment(self, table: str, name: bytes, by: int = 1, expires_ms: int | None = None) -> int:
        """Add to a counter, and return its new value. After `expires_ms` it starts at 0 again."""
        number = self.counter(table, name) + by
        self.put(table, {name: encode(number)}, expires_ms)
        return number

    def put(self, table: str, rows: Mapping[bytes, bytes], expires_ms: int | None = None) -> None:
        """Insert or replace rows, which disappear at `expires_ms` if that is given."""
        raise AssertionError(_READ_ONLY)

    def delete(self, table: str, names: Iterable[bytes]) -> None:
        """Remove the rows with these names, if they exist."""
        raise AssertionError(_READ_ONLY)

    def purge(self, table: str) -> None:
        """Delete a table's expired rows from the database. Writing rows that expire does this too, bit by bit."""
        raise AssertionError(_READ_ONLY)

    def queue(self, name: str) -> Queue:
        """Return a queue whose changes are part of this transaction."""
        raise AssertionError(_READ_ONLY)

    def backup_mark(self) -> BackupMark | None:
        """Return when this store was copied, or None if it is the original or has been compared with the chain."""
        if not self._location.detects_restores:
            return None
        is_behind = RevisionFile(self._location).has_lost(self._connection)
        return restores.UNKNOWN_AGE if is_behind else restores.oldest_mark(self._connection)

    def incarnation(self) -> bytes:
        """Return a value that changes whenever the store may have gone back in time.

        A server's changes with every restart, failover and loaded dump, whether or not anything was lost.
        """
        if self._location.server is None:
            return repr(self.backup_mark()).encode()
        return str(self._connection.run(self._connection.server_sql.incarnation)[0][0]).encode()

    def add_backup_mark(self, mark: BackupMark) -> None:
        """Note that this store has been restored."""
        raise AssertionError(_READ_ONLY)

    def remove_backup_mark(self) -> None:
        """Note that a restored store has been compared with the chain."""
        raise AssertionError(_READ_ONLY)


class _Change(NamedTuple):
    value: bytes | None
    """None deletes the row."""
    expires_ms: int | None = None


class LockedRows(Rows):
    """The tables under the write lock. Nobody else can change a row, so rows are read once and written together."""

    def __init__(self, store: "Store", connection: "Connection") -> None:
        super().__init__(store, connection)
        self._known: dict[tuple[str, bytes], bytes | None] = {}
        self._unwritten: dict[tuple[str, bytes], _Change] = {}
        self._expiring: dict[str, int] = defaultdict(int)
        """How many rows that expire have been written to each table."""
        self._bytes = 0
        self._watcher: Callable[[str, bytes], None] | None = None

    @contextmanager
    def watched(self, watcher: Callable[[str, bytes], None]) -> Iterator[None]:
        """Pass the table and name of each row that is put or deleted within the block to `watcher`."""
        self._watcher = watcher
        try:
            yield
        finally:
            self._watcher = None

    def get(self, table: str, name: bytes) -> bytes | None:
        if (table, name) in self._known:
            return self._known[table, name]
        value = super().get(table, name)
        self._remember(table, name, value)
        return value

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        values = {name: self._known.get((table, name)) for name in names}
        unknown = [name for name in values if (table, name) not in self._known]
        values.update(super().get_many(table, unknown))
        for name in unknown:
            self._remember(table, name, values[name])
        return {name: value for name, value in values.items() if value is not None}

    def has_any(self, table: str) -> bool:
        self._flush_table(table)
        return super().has_any(table)

    def count(self, table: str) -> int:
        self._flush_table(table)
        return super().count(table)

    def page(self, table: str, after: bytes) -> tuple[Iterator[tuple[bytes, bytes]], bytes | None]:
        self._flush_table(table)
        return super().page(table, after)

    def put(self, table: str, rows: Mapping[bytes, bytes], expires_ms: int | None = None) -> None:
        is_expired = expires_ms is not None and expires_ms <= self._now_ms
        if expires_ms is not None:
            self._expiring[table] += len(rows)
        for name, value in rows.items():
            self._change(table, name, _Change(None) if is_expired else _Change(value, expires_ms))

    def delete(self, table: str, names: Iterable[bytes]) -> None:
        for name in names:
            self._change(table, name, _Change(None))

    def purge(self, table: str) -> None:
        self._flush_table(table)
        while self._purge_some(table) == _PURGED_MAX:
            pass

    def queue(self, name: str) -> Queue:
        return Queue(self._store, name, InTransaction(self._connection))

    def add_backup_mark(self, mark: BackupMark) -> None:
        assert self._location.detects_restores
        restores.add_mark(self._connection, mark)

    def remove_backup_mark(self) -> None:
        assert self._location.detects_restores
        restores.remove_marks(self._connection)

    def finish(self) -> None:
        """Write what is left, and delete at least as many expired rows as were added, so that they cannot pile up."""
        self._flush()
        for table, written in self._expiring.items():
            for _ in range(0, written, _PURGED_MAX):
                self._purge_some(table)

    def _purge_some(self, table: str) -> int:
        kind = self._location.kind(table)
        found = self._connection.run(self._sql.expired_rows, kind=kind, now_ms=self._now_ms, rows_max=_PURGED_MAX)
        self._connection.run_each(self._sql.delete_rows, ({"name": key} for (key,) in found), kind=kind)
        return len(found)

    def _change(self, table: str, name: bytes, change: _Change) -> None:
        if self._watcher is not None:
            self._watcher(table, name)
        self._unwritten[table, name] = change
        self._remember(table, name, change.value)

    def _remember(self, table: str, name: bytes, value: bytes | None) -> None:
        self._known[table, name] = value
        self._bytes += _ROW_OVERHEAD_BYTES + len(name) + len(value or b"")
        if self._bytes > _BUFFER_BYTES:
            self._flush()
        self._connection.keep_alive()

    def _flush_table(self, table: str) -> None:
        if any(changed == table for changed, _ in self._unwritten):
            self._flush()

    def _flush(self) -> None:
        """Hand the changes to the database, and empty the buffer. In key order, it visits each page only once."""
        hashed, kind_of, seal = self._keys.hashed, self._location.kind, self._keys.seal
        changes = sorted((hashed(table, name), table, name, *one) for (table, name), one in self._unwritten.items())
        self._known, self._unwritten, self._bytes = {}, {}, 0
        stored = (
            {"kind": kind_of(table), "name": key, "expires_ms": expires_ms, "value": seal(name, value, key)}
            for key, table, name, value, expires_ms in changes
            if value is not None
        )
        self._connection.run_each(self._sql.put_rows, stored)
        deleted = defaultdict[str, list[dict[str, bytes]]](list)
        for key, table, _, value, _ in changes:
            if value is None:
                deleted[table].append({"name": key})
        for table, keys in deleted.items():
            self._connection.run_each(self._sql.delete_rows, keys, kind=kind_of(table))


class DryRunRows(Rows):
    """The tables with changes that stay in memory, which needs no write lock."""

    def __init__(self, store: "Store", connection: "Connection", mark: BackupMark | None) -> None:
        super().__init__(store, connection)
        self._changed, self._mark = defaultdict[str, dict[bytes, bytes | None]](dict), mark

    def backup_mark(self) -> BackupMark | None:
        return self._mark

    def get(self, table: str, name: bytes) -> bytes | None:
        return self._changed[table][name] if name in self._changed[table] else super().get(table, name)

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        values = super().get_many(table, wanted := [*names]) | self._changed[table]
        return {name: value for name in wanted if (value := values.get(name)) is not None}

    def has_any(self, table: str) -> bool:
        return any(self.all(table)) if self._changed[table] else super().has_any(table)

    def count(self, table: str) -> int:
        return sum(1 for _ in self.all(table))

    def page(self, table: str, after: bytes) -> tuple[Iterator[tuple[bytes, bytes]], bytes | None]:
        (stored, last), changed = super().page(table, after), self._changed[table]
        added = [] if after else [(name, value) for name, value in changed.items() if value is not None]
        return chain(added, (one for one in stored if one[0] not in changed)), last

    def put(self, table: str, rows: Mapping[bytes, bytes], expires_ms: int | None = None) -> None:
        self._changed[table].update(rows)

    def delete(self, table: str, names: Iterable[bytes]) -> None:
        self._changed[table].update(dict.fromkeys(names))
