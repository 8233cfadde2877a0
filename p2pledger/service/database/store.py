"""A store: tables of encrypted rows, queues and locks that all processes of a service share.

It behaves alike in an SQLite file and on a PostgreSQL server. All calls block, so run them in a thread; only the locks
are asynchronous. Any call can raise StoreError, and `errors.py` has the kinds that are worth another try.
"""

import time
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import AbstractContextManager, contextmanager
from typing import TYPE_CHECKING

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import UnusableStore
from p2pledger.service.database.file_locks import FileLocks
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.lock_rows import RowLocks, held_locks
from p2pledger.service.database.locks import Locks
from p2pledger.service.database.marker import note_first_use, require_known_schema
from p2pledger.service.database.queues import Queue
from p2pledger.service.database.restores import RevisionFile
from p2pledger.service.database.rows import LockedRows, Rows

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection


class Store:
    """One owner's store. It connects when it is first used, and a missing file is created then."""

    def __init__(self, location: Location, keys: StoreKeys, now_s: Callable[[], float] = time.time) -> None:
        """Raises ConfigError. `now_s` decides when rows expire, and is called from any thread."""
        from p2pledger.service.database.sql.database import (
            database_at,  # SQLAlchemy takes a third of a second to import.
        )

        self.location, self.keys, self._now_s = location, keys, now_s
        self._database = database_at(location)
        self._has_right_keys = False
        self.locks: Locks = FileLocks(location.file) if location.server is None else RowLocks(self, self._database)

    def __repr__(self) -> str:
        return f"{type(self).__name__}({self.location})"

    @property
    def is_shared(self) -> bool:
        """Whether the store is on a server, where other machines can use it too."""
        return self.location.server is not None

    def now_ms(self) -> int:
        """Return the time by which rows expire."""
        return int(self._now_s() * 1000)

    def check(self) -> None:
        """Raise StoreError unless the database answers, has a format that this release knows, and is ours."""
        with self.reading() as rows:
            rows.has_any("")

    def require_up(self) -> None:
        """Like `check`, but a server must also have just committed a write. One that has not is StoreUnreachable."""
        with self.connect() as connection:
            connection.require_writes()
        if not self.is_shared:
            self.check()

    def has_refused_within(self, seconds: float) -> bool:
        """Return whether a server has recently refused one of this process's writes. This does no I/O."""
        return self._database.has_refused_within(seconds)

    def get(self, table: str, name: bytes) -> bytes | None:
        """Return the value stored under a name, or None."""
        with self.connect() as connection:
            return Rows(self, connection).get(table, name)

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        """Return the values of those names that exist."""
        with self.connect() as connection:
            return Rows(self, connection).get_many(table, names)

    def count(self, table: str) -> int:
        """Return the number of rows in a table."""
        with self.connect() as connection:
            return Rows(self, connection).count(table)

    def all(self, table: str) -> Iterator[tuple[bytes, bytes]]:
        """Yield every (name, value) of a table, in no particular order.

        Rows are read in pages, and no lock is held between pages: a writer would wait for a slow reader, and every new
        reader for that writer. A row that is added meanwhile may or may not be yielded, but none is yielded twice.
        """
        after: bytes | None = b""
        while after is not None:
            with self.connect() as connection:
                page, after = Rows(self, connection).page(table, after)
            yield from page

    def put(self, table: str, rows: Mapping[bytes, bytes], expires_ms: int | None = None) -> None:
        """Durably insert or replace rows, which disappear at `expires_ms` if that is given."""
        with self.transaction() as stored:
            stored.put(table, rows, expires_ms)

    def delete(self, table: str, names: Iterable[bytes]) -> None:
        """Durably remove the rows with these names, if they exist."""
        with self.transaction() as stored:
            stored.delete(table, names)

    def queue(self, name: str) -> Queue:
        """Return a queue on which each call is a transaction of its own."""
        return Queue(self, name, self)

    @contextmanager
    def reading(self) -> Iterator[Rows]:
        """Read many rows over one connection, without taking the write lock. Each read sees the newest commit."""
        with self.connect() as connection:
            yield Rows(self, connection)

    @contextmanager
    def transaction(self) -> Iterator[Rows]:
        """Read and change rows while no other process can. Never wait for anything else inside the block.

        The changes are durable when the block ends, and are all discarded if it raises. If the calling task holds any
        of `locks`, they are committed only if it still does.
        """
        transaction = self.begin(self.location.name)
        if self.location.detects_restores:
            transaction = RevisionFile(self.location).counting(transaction)
        with transaction as connection:
            rows = LockedRows(self, connection)
            yield rows
            rows.finish()

    # Connections, for the other modules of this package

    def connect(self) -> "AbstractContextManager[Connection]":
        """Borrow a connection on which each statement is committed by itself."""
        self._check_keys()
        return self._database.connect()

    @contextmanager
    def begin(self, turn: str | None = None) -> "Iterator[Connection]":
        """Run a transaction that is fenced by the task's locks. Those that name the same `turn` run one at a time."""
        self._check_keys()
        with self._database.transaction(turn) as connection:
            yield connection
            if connection.has_changed:
                for lock in held_locks(self._database):
                    lock.fence(connection)

    def snapshot(self) -> "AbstractContextManager[Connection]":
        """Borrow a connection that sees no later commit."""
        self._check_keys()
        return self._database.snapshot()

    def begin_one_statement(self) -> "AbstractContextManager[Connection]":
        """Borrow a connection for a change that is one statement on PostgreSQL, and needs no BEGIN and COMMIT there."""
        return self.connect() if self.is_shared and not held_locks(self._database) else self.begin()

    def _check_keys(self) -> None:
        """Refuse a shared store in another database or of another owner. Either would look empty."""
        if self._has_right_keys or (server := self.location.server) is None:
            return
        from p2pledger.service.database.sql.placement import placement_of

        name, fingerprint = self.location.name, self.keys.fingerprint
        with self._database.connect() as connection:
            require_known_schema(server, schema_id := placement_of(connection, server).id)
            found = connection.run(connection.server_sql.store_fingerprint, name=name)
            if not found or found[0][0] is None:
                found = connection.run(connection.server_sql.register_store, name=name, fingerprint=fingerprint)
        if found[0][0] != fingerprint:
            raise UnusableStore(
                f"{self.location} was written with other keys. All machines that share it need the same box.key, or "
                "the same staff.secret; another organisation or gateway needs a store.schema of its own"
            )
        note_first_use(server, schema_id)
        self._has_right_keys = True
