"""A copy of a shared store's rows in a file on this machine, which follows the store's change log.

The rows are copied as they are, so they stay encrypted. `outages.py` reads from the copy while the server is down.
A copy is always the whole store as it was at one moment, except for the tables that its rules leave out. Reading one of
those is an error, so that a missing table cannot be mistaken for an empty one.
"""

import threading
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from pathlib import Path
from typing import TYPE_CHECKING

from msgspec.structs import replace

from p2pledger.home.store_settings import Location
from p2pledger.primitives.codec import Record, Shape, decode, encode
from p2pledger.service.database import change_log
from p2pledger.service.database.change_log import ChangedKeys, Changes, Head, LogGap
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.service.database.keys import ROW_BYTES_MAX
from p2pledger.service.database.rows import LockedRows, Rows
from p2pledger.service.database.store import Store

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection

TRUSTED_MS = 60_000
"""For how long a copy may be used after it was found to be current, or after `extend`."""
AGE_MS_MAX = 3 * 24 * 3_600_000
"""The longest outage that a copy bridges. It covers a weekend, during which nobody can be taken off a staff list."""
_NOTED_EVERY_MS = 10_000
"""How often a copy of an idle store notes that it is still current. Each time costs a sync."""
_PAGE_ROWS, _PAGE_BYTES = 1_000, 1024 * 1024
_STATE, _POSITION, _OWN_CHANGES = "local copy", b"position", b"own changes"
_CHANGES: Shape[Changes | None] = Shape(Changes | None)


@dataclass(frozen=True, slots=True)
class CopyRules:
    """Which of a store's tables a copy has. All programs that write to the store must agree on `left_out`."""

    left_out: frozenset[str] = frozenset()
    recomputed: frozenset[str] = frozenset()
    """The tables in which a read stores what it has worked out. A copy accepts such changes, and later undoes them."""


class Position(Record, frozen=True):
    """How current a copy is."""

    head: Head
    confirmed_ms: int
    """When the store was last seen to end at `head`."""
    usable_until_ms: int
    is_outdated: bool = False
    """Whether another machine has seen later changes."""


@dataclass(frozen=True, slots=True)
class _CopyLocation(Location):
    left_out: frozenset[str] = frozenset()

    def kind(self, table: str) -> str:
        if table in self.left_out:
            raise StoreUnreachable(f"the database is down, and this machine has no copy of the table {table!r}")
        return Location.kind(self, table)


def local_copy_file(source: Location) -> Path:
    """Return where this machine keeps its copy of a store."""
    return source.file.with_name(f"{source.name}-copy.db")


class LocalCopy(Store):
    """The copy of one store. Several processes can read it and keep it current. All calls block."""

    def __init__(self, source: Store, rules: CopyRules) -> None:
        location = _CopyLocation(local_copy_file(source.location), journal="wal", left_out=rules.left_out)
        super().__init__(location, source.keys, lambda: source.now_ms() / 1000)
        self._source, self._rules = source, rules
        self._readers, self._counting = 0, threading.Lock()

    def position(self) -> Position | None:
        """Return how current the copy is, or None if there is none yet. Raises StoreError."""
        with self.reading() as rows:
            return _position(rows)

    def why_unusable(self) -> str:
        """Return why the copy must not be read now, or nothing if it may. Raises StoreError."""
        position = self.position()
        if position is None:
            return "this machine has no copy of it yet"
        if position.is_outdated:
            return "another machine has a newer copy of it than this one"
        return "" if self.now_ms() < position.usable_until_ms else "this machine's copy of it is too old"

    @contextmanager
    def held_still(self) -> Iterator[None]:
        """Keep this process from updating the copy, which would undo the changes of a read that is under way."""
        with self._counting:
            self._readers += 1
        try:
            yield
        finally:
            with self._counting:
                self._readers -= 1

    @contextmanager
    def transaction(self) -> Iterator[Rows]:
        """Change the recomputed tables until the next update. Any other change raises StoreUnreachable."""
        with self.begin(self.location.name) as connection:
            rows = LockedRows(self, connection)
            changed = ChangedKeys(_own_changes(rows))

            def note(table: str, name: bytes) -> None:
                if table not in self._rules.recomputed:
                    raise StoreUnreachable(f"{self._source.location} is down, so nothing can be changed now")
                changed.add(table, self.keys.hashed(table, name))

            with rows.watched(note):
                yield rows
            rows.put(_STATE, {_OWN_CHANGES: encode(changed.listed())})
            rows.finish()

    # Following the store

    def update(self, progress: Callable[[int], None] = lambda _: None) -> None:
        """Bring the copy up to date, in one transaction. Raises StoreError, and whatever `progress` raises.

        If the whole store has to be copied, `progress` gets the number of rows so far.
        """
        with self._source.reading() as rows:
            head = change_log.head_of(rows)
        if head is None:
            with self._source.transaction() as rows:
                change_log.append(rows, None, self.now_ms())
        known = self.position()
        is_current = known is not None and known.head == head and not known.is_outdated
        if self._readers or (known and is_current and 0 <= self.now_ms() - known.confirmed_ms < _NOTED_EVERY_MS):
            return
        with self.begin(self.location.name) as writer:
            own, now_ms = LockedRows(self, writer), self.now_ms()
            with self._source.snapshot() as reader:
                head = _Update(self._source, reader, self, writer).run(own, self._rules, progress)
            own.put(_STATE, {_POSITION: encode(Position(head, now_ms, self.now_ms() + TRUSTED_MS))})
            own.delete(_STATE, [_OWN_CHANGES])
            own.finish()

    def extend(self) -> None:
        """Let the copy be read for a further while, although the store cannot confirm it. Raises StoreError."""
        known, now_ms = self.position(), self.now_ms()
        if known is not None:
            until_ms = min(now_ms + TRUSTED_MS, known.confirmed_ms + AGE_MS_MAX)
            if until_ms - known.usable_until_ms >= _NOTED_EVERY_MS:
                self._replace(known, replace(known, usable_until_ms=until_ms))

    def mark_outdated(self, known: Position) -> None:
        """Keep the copy from being read until its next update, unless it has had one since. Raises StoreError."""
        self._replace(known, replace(known, is_outdated=True))

    def _replace(self, known: Position, new: Position) -> None:
        with Store.transaction(self) as rows:
            if _position(rows) == known:
                rows.put(_STATE, {_POSITION: encode(new)})


@dataclass(frozen=True, slots=True)
class _Update:
    """One update, from a snapshot of the store into a transaction on the copy."""

    source: Store
    reader: "Connection"
    copy: Store
    writer: "Connection"

    def run(self, own: Rows, rules: CopyRules, progress: Callable[[int], None]) -> Head:
        """Copy what has changed, or else everything, and return the place in the log that the copy has reached."""
        rows, known, undone = Rows(self.source, self.reader), _position(own), _own_changes(own)
        if (head := change_log.head_of(rows)) is None:
            raise StoreUnreachable(f"{self.source.location} was replaced while it was being copied")
        try:
            if known is None or undone is None:
                raise LogGap
            for changes in change_log.between(rows, known.head, head):
                self._fetch(changes, own)
            self._fetch(undone, own)
        except LogGap:
            self._fetch_all(rules.left_out | {change_log.TABLE}, progress)
        return head

    def _fetch(self, changes: Changes, own: Rows) -> None:
        for table, keys in changes.tables:
            names = [{"name": key} for key in keys]
            found = self.reader.run_each(self.reader.sql.dump_rows, names, kind=self.source.location.kind(table))
            self.writer.run_each(self.writer.sql.delete_rows, names, kind=self.copy.location.kind(table))
            self._store(table, found)
            own.purge(table)  # The store deletes its expired rows without logging that.

    def _fetch_all(self, left_out: frozenset[str], progress: Callable[[int], None]) -> None:
        for table in [*_tables(self.writer, self.copy.location)]:
            self.writer.run(self.writer.sql.clear_rows, kind=self.copy.location.kind("") + table)
        done, dump = 0, self.reader.sql.dump["entries"]
        for table in (one for one in _tables(self.reader, self.source.location) if one not in left_out):
            kind, after = self.source.location.kind(table), b""
            while page := self.reader.page(dump, _PAGE_ROWS, _PAGE_BYTES, kind=kind, after=after):
                self._store(table, [row[1:] for row in page])
                after = page[-1][0]
                progress(done := done + len(page))

    def _store(self, table: str, found: "list[tuple[object, ...]]") -> None:
        kind = self.copy.location.kind(table)
        rows = ({"kind": kind, "name": key, "expires_ms": expires, "value": value} for key, expires, value in found)
        self.writer.run_each(self.writer.sql.put_rows, rows)


def _tables(connection: "Connection", location: Location) -> Iterator[str]:
    kind = prefix = location.kind("")
    while (kind := connection.run(connection.sql.next_kind["entries"], after=kind)[0][0]) and kind.startswith(prefix):
        yield kind.removeprefix(prefix)


def _position(rows: Rows) -> Position | None:
    data = rows.get(_STATE, _POSITION)
    return None if data is None else decode(Position, data, ROW_BYTES_MAX)


def _own_changes(rows: Rows) -> Changes | None:
    """Return the rows that were changed in the copy itself, or None if there were too many to list."""
    data = rows.get(_STATE, _OWN_CHANGES)
    return Changes() if data is None else decode(_CHANGES, data, ROW_BYTES_MAX)
