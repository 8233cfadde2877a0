"""A process's connections to one database: their pool, and the transactions on them."""

import os
import time
import weakref
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager, suppress
from pathlib import Path
from threading import Lock
from typing import TYPE_CHECKING, Any, NamedTuple

import sqlalchemy as sa

from p2pledger.extras import how_to_install
from p2pledger.home.store_settings import Location, Server
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.database.sql import connection as connections
from p2pledger.service.database.sql.connection import Connection, Driver
from p2pledger.service.database.sql.sqlite import SqliteDriver

if TYPE_CHECKING:
    from p2pledger.service.database.sql.postgres import PostgresDriver


class _PoolLimits(NamedTuple):
    kept: int
    further: int
    """How many more may be open while they are in use; -1 means any number."""
    wait_s: float


_FILE_POOL = _PoolLimits(4, -1, 0)
_RENEWAL_POOL = _PoolLimits(2, 0, 1)


class Database:
    """One SQLite file or PostgreSQL schema. All calls block, and raise StoreError."""

    def __init__(self, name: str, driver: Driver, limits: _PoolLimits) -> None:
        self._name, self._driver, self._limits = name, driver, limits
        self._pools: list[sa.QueuePool] = []
        self.forget_connections()
        weakref.finalize(self, _close_idle, self._pools)

    def connect(self) -> AbstractContextManager[Connection]:
        """Borrow a connection on which each statement is committed by itself."""
        return self._borrow(self._pools[0])

    def connect_for_renewal(self) -> AbstractContextManager[Connection]:
        """Borrow a connection that is reserved for renewing locks, so that heavy load cannot cost a lock."""
        return self._borrow(self._pools[1])

    @contextmanager
    def transaction(self, turn: str | None) -> Iterator[Connection]:
        """Run a transaction that is committed unless the block raises. Those with the same `turn` never overlap."""
        with self._in_turn(turn), self.connect() as connection:
            connection.begin_small() if turn is None else connection.begin(turn)
            with _ending(connection):
                yield connection

    @contextmanager
    def snapshot(self) -> Iterator[Connection]:
        """Read the database as it is now."""
        with self.connect() as connection:
            connection.begin_snapshot()
            with _ending(connection):
                yield connection

    def has_refused_within(self, seconds: float) -> bool:
        """Return whether a server has recently refused one of this process's writes. This does no I/O."""
        return time.monotonic() - self._driver.last_refusal_s() < seconds

    def close_idle(self) -> None:
        """Close the connections that are not in use. Later calls open new ones."""
        _close_idle(self._pools)
        self._pools[:] = self._new_pools()

    def forget_connections(self) -> None:
        """Start without connections and locks, leaving any earlier ones to the parent process."""
        self._pools[:] = self._new_pools()
        self._turns: dict[str | None, Lock] = {}

    def _new_pools(self) -> list[sa.QueuePool]:
        creator: Any = self._driver.open  # A pool needs only `close` of what it holds.
        return [
            sa.QueuePool(creator, kept, further, wait_s, use_lifo=True, reset_on_return=None)
            for kept, further, wait_s in (self._limits, _RENEWAL_POOL)
        ]

    @contextmanager
    def _borrow(self, pool: sa.QueuePool) -> Iterator[Connection]:
        lent, connection = self._check_out(pool)
        try:
            yield connection
        finally:
            lent.invalidate() if connection.has_failed else lent.close()

    def _check_out(self, pool: sa.QueuePool) -> tuple[sa.PoolProxiedConnection, Connection]:
        while True:
            try:
                lent = pool.connect()
            except sa.exc.TimeoutError:
                raise StoreUnavailable(f"all connections to {self._name} are busy; raise store.connections") from None
            connection: Any = lent.dbapi_connection
            is_new, lent.info["is_known"] = "is_known" not in lent.info, True
            if is_new or connection.is_usable():
                return lent, connection
            lent.invalidate()

    @contextmanager
    def _in_turn(self, turn: str | None) -> Iterator[None]:
        """Make this process's writers wait here, where they neither poll a file nor use up a server's connections."""
        if isinstance(self._driver, SqliteDriver):
            turn = None  # A file has a single write lock.
        elif turn is None:
            yield
            return
        lock, began_s = self._turns.setdefault(turn, Lock()), time.monotonic()
        if not lock.acquire(timeout=connections.WAIT_S):
            raise StoreUnavailable(f"{self._name} has been locked by a transaction for {connections.WAIT_S:g} s")
        try:
            self._driver.require_no_outage_since(began_s)  # Otherwise each waiter would time out in turn.
            yield
        finally:
            lock.release()


@contextmanager
def _ending(connection: Connection) -> Iterator[None]:
    try:
        yield
    except BaseException:
        with suppress(StoreError):  # The connection is closed then, which rolls back too.
            connection.rollback()
        raise
    connection.commit()


def _close_idle(pools: list[sa.QueuePool]) -> None:
    for pool in pools:
        pool.dispose()


_databases: weakref.WeakValueDictionary[Path | Server, Database] = weakref.WeakValueDictionary()


def database_at(location: Location) -> Database:
    """Return the database of a store, which all its users in this process share. Raises ConfigError."""
    if location.server is not None:
        return server_database(location.server)
    path = location.file.absolute()
    return _databases.get(path) or _databases.setdefault(path, Database(str(path), driver_for(location), _FILE_POOL))


def server_database(server: Server) -> Database:
    """Return the database in a server's schema. Raises ConfigError."""
    limits = _PoolLimits(server.connections, 0, server.timeout_s + 2)  # A failed server has freed them by then.
    return _databases.get(server) or _databases.setdefault(server, Database(str(server), server_driver(server), limits))


def driver_for(location: Location) -> Driver:
    """Return a new driver for a store's database. Raises ConfigError."""
    return SqliteDriver(location) if location.server is None else server_driver(location.server)


def server_driver(server: Server) -> "PostgresDriver":
    """Return a new driver for a server's schema. Raises ConfigError."""
    try:
        from p2pledger.service.database.sql.postgres import PostgresDriver
    except ImportError as error:  # psycopg also raises this if it finds no libpq.
        raise ConfigError(f"store.url needs the library psycopg: {how_to_install('postgres')}") from error
    return PostgresDriver(server)


def _before_fork() -> None:
    """Close idle connections, because SQLite in a child would believe that it holds the parent's file locks."""
    for database in list(_databases.values()):
        database.close_idle()


def _in_child() -> None:
    for database in list(_databases.values()):
        database.forget_connections()


os.register_at_fork(before=_before_fork, after_in_child=_in_child)
