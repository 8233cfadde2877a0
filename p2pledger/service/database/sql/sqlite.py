"""The embedded database: one SQLite file, which any number of processes on one machine can use.

The file is created, and upgraded from an earlier format, when it is opened.
"""

import json
import math
import os
import sqlite3
import time
from collections.abc import Callable, Iterable, Mapping
from contextlib import closing, suppress
from functools import cache
from itertools import chain
from pathlib import Path
from threading import Lock
from typing import Any

import sqlalchemy as sa
from sqlalchemy.dialects import sqlite

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.service.database.errors import DatabaseError, StoreUnavailable
from p2pledger.service.database.files import is_moved
from p2pledger.service.database.folder_lock import FolderLock, shared_lock
from p2pledger.service.database.sql import connection as connections
from p2pledger.service.database.sql.connection import Connection, Row
from p2pledger.service.database.sql.formats import format_of, migrate
from p2pledger.service.database.sql.schema import FORMAT
from p2pledger.service.database.sql.statements import Statement, Statements

_DIRTY_KIB_MAX, _CACHE_KIB = 32 * 1024, 2 * 1024
"""The page cache during a write, and otherwise. SQLite syncs its journal whenever the changed pages outgrow it."""
_HAS_TABLE = Statement("SELECT 1 FROM sqlite_master WHERE type = 'table' AND name = :name", is_change=False)
_ITEMS_BY_ID = "FROM items WHERE kind || '' = :kind AND id IN (SELECT value FROM json_each(:ids))"
_creating = Lock()


class _OnIds(Statement):
    """A statement for `run_each` that takes all ids as one JSON array, and returns any ids as another.

    Each step of SQLite gives up the GIL. With a step for each id, a busy process would keep the write lock for long.
    """


class SqliteStatements(Statements):
    """The statements in SQLite's dialect."""

    lock_items = _OnIds(f"SELECT json_group_array(id) {_ITEMS_BY_ID}", is_change=False)
    delete_items = _OnIds(f"DELETE {_ITEMS_BY_ID}", is_change=True)

    def _insert(self, table: sa.Table) -> Any:
        return sqlite.insert(table)

    def _each(self, column: sa.Column[Any]) -> sa.ColumnElement[Any]:
        return sa.bindparam(column.name)

    def _among(self, column: sa.Column[Any]) -> sa.ColumnElement[bool]:
        return column == self._each(column)

    def _limit_size(self, page: sa.Select[Any]) -> sa.Select[Any]:
        return page


@cache
def _statements() -> Statements:
    return SqliteStatements(sqlite.dialect(paramstyle="named"))


class SqliteDriver:
    """Opens one file."""

    def __init__(self, location: Location) -> None:
        self._path, self._journal = location.file.absolute(), location.journal
        self._folder_lock: FolderLock | None = None

    def open(self) -> Connection:
        connection = self.connect()
        try:
            if format_of(connection, self._path) < FORMAT:
                self._upgrade(connection)
        except BaseException:
            connection.close()
            raise
        return connection

    def upgrade(self) -> int:
        with closing(self.connect()) as connection:
            return self._upgrade(connection)

    def last_refusal_s(self) -> float:
        return -math.inf

    def require_no_outage_since(self, began_s: float) -> None:
        """Do nothing, because a file has no outages."""

    def _upgrade(self, connection: "SqliteConnection") -> int:
        connection.begin(None)
        before = format_of(connection, self._path)
        is_new = not connection.has_table("entries")
        for statement in connection.sql.create_tables if is_new else ():
            connection.run(statement)
        connection.commit()
        if is_new or before == FORMAT:
            return before
        with closing(self.connect()) as own:
            return migrate(own, "sqlite", self._path)

    def connect(self, timeout_s: int = 0) -> "SqliteConnection":
        try:
            self._folder_lock = shared_lock(self._path.parent)
            if is_moved(self._path):
                raise UnusableStore(f"{self._path} was moved to PostgreSQL. Set store.url, and start again")
            _create(self._path)
            connection = SqliteConnection(self._path)
        except (sqlite3.Error, OSError) as error:
            raise StoreError(f"{self._path}: {error}") from error
        try:
            connection.configure(self._journal)
        except BaseException:
            connection.close()
            raise
        return connection


class SqliteConnection(Connection):
    """A connection to a file."""

    raw: sqlite3.Connection
    _has_large_cache = False

    def __init__(self, path: Path) -> None:
        self.sql, self._path, self._stamp = _statements(), path, _stamp(path)
        self.raw = sqlite3.connect(path, timeout=connections.WAIT_S, isolation_level=None, check_same_thread=False)

    def configure(self, journal: str) -> None:
        """Make commits durable, and overwrite what is deleted."""
        self._command("PRAGMA synchronous = FULL")
        self._command("PRAGMA secure_delete = ON")
        deadline_s = time.monotonic() + connections.WAIT_S
        while journal == "wal":
            try:
                self._command("PRAGMA journal_mode = WAL")
                return
            except StoreUnavailable:  # SQLite does not wait if two processes switch a new file at once.
                if time.monotonic() >= deadline_s:
                    raise
                self.has_failed = False
                time.sleep(0.005)

    def run(self, statement: Statement, /, **values: Any) -> list[Row]:
        self._require_sound()
        try:
            cursor = self.raw.execute(statement.text, values | statement.constants)
            self.has_changed |= statement.is_change and cursor.rowcount != 0
            return cursor.fetchall()
        except sqlite3.Error as error:
            raise self._failure(error) from error

    def run_each(self, statement: Statement, rows: Iterable[Mapping[str, Any]], /, **values: Any) -> list[Row]:
        if isinstance(statement, _OnIds):
            found = self.run(statement, ids=json.dumps([row["id"] for row in rows]), **values)
            return [(number,) for (array,) in found for number in json.loads(array)]
        self._require_sound()
        given = ({**row, **values, **statement.constants} for row in rows)
        try:
            if not statement.is_change:
                return [*chain.from_iterable(self.raw.execute(statement.text, row).fetchall() for row in given)]
            self.has_changed |= self.raw.executemany(statement.text, given).rowcount > 0
            return []
        except sqlite3.Error as error:
            raise self._failure(error) from error

    def page(self, statement: Statement, rows_max: int, bytes_max: int, /, **values: Any) -> list[Row]:
        self._require_sound()
        page, size = [], 0
        try:
            with closing(
                self.raw.execute(statement.text, values | statement.constants | {"rows_max": rows_max})
            ) as rows:
                for row in rows:
                    page.append(row)
                    size += len(row[-1])
                    if size >= bytes_max:
                        break
        except sqlite3.Error as error:
            raise self._failure(error) from error
        return page

    def has_table(self, name: str) -> bool:
        return bool(self.run(_HAS_TABLE, name=name))

    def now_ms(self, own_clock: Callable[[], int]) -> int:
        return own_clock()

    def begin(self, turn: str | None) -> None:
        self._has_large_cache = True
        self._command(f"PRAGMA cache_size = -{_DIRTY_KIB_MAX}")
        self.begin_small()

    def begin_small(self) -> None:
        self.has_changed = False
        self._command("BEGIN IMMEDIATE")

    def begin_snapshot(self) -> None:
        self.has_changed = False
        self._command("BEGIN")

    def probe(self) -> None:
        self.begin(None)
        self.run(Statement("INSERT INTO entries (name, kind, value) VALUES (x'', '', zeroblob(16384))", is_change=True))
        self.run(Statement("DELETE FROM entries WHERE name = x''", is_change=True))
        self.commit()

    def require_writes(self) -> None:
        pass

    def take_turn(self, turn: str) -> None:
        """Do nothing, because a transaction has the whole file to itself."""

    def keep_alive(self) -> None:
        """Do nothing, because a transaction may take any time."""

    def commit(self) -> None:
        self._end("COMMIT")
        stamp = _stamp(self._path) if self.has_changed else None
        if stamp is not None and self._stamp is not None and stamp[0] == self._stamp[0]:
            self._stamp = stamp

    def rollback(self) -> None:
        self._end("ROLLBACK")

    def is_usable(self) -> bool:
        """Return False if anybody else has touched the file, because SQLite would not notice that it was replaced."""
        return not self.raw.in_transaction and self._stamp is not None and self._stamp == _stamp(self._path)

    def close(self) -> None:
        self.raw.close()

    def _end(self, command: str) -> None:
        self._command(command)
        if self._has_large_cache:
            self._has_large_cache = False
            self._command(f"PRAGMA cache_size = -{_CACHE_KIB}")

    def _command(self, text: str) -> None:
        self._require_sound()
        try:
            self.raw.execute(text).fetchall()
        except sqlite3.Error as error:
            raise self._failure(error) from error

    def _require_sound(self) -> None:
        if self.has_failed:
            raise StoreError(f"{self._path}: an earlier statement has failed, so nothing is committed")

    def _failure(self, error: sqlite3.Error) -> StoreError:
        self.has_failed = True
        is_busy = getattr(error, "sqlite_errorcode", 0) & 0xFF == sqlite3.SQLITE_BUSY
        return (StoreUnavailable if is_busy else DatabaseError)(f"{self._path}: {error}")


def _stamp(path: Path) -> tuple[int, int, int] | None:
    """Return file metadata that changes when the file is written or replaced, as by a restore."""
    try:
        status = os.lstat(path)
    except OSError:
        return None
    return status.st_ino, status.st_size, status.st_ctime_ns


def _create(path: Path) -> None:
    """Create the file with mode 0600 if it does not exist. Raises OSError or StoreError.

    Only SQLite may open it after that, because closing any descriptor of a file releases all the process's locks on it.
    """
    with _creating, suppress(FileExistsError):
        os.close(os.open(path, os.O_CREAT | os.O_EXCL | os.O_CLOEXEC, 0o600))
    if path.is_symlink():
        raise StoreError(f"{path} is a symbolic link: put the file itself there")
