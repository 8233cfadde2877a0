"""The locks of a shared store: rows with the holder's random token, which end by the database's clock.

PostgreSQL's session locks would not do, because a frozen holder keeps them and a failover drops them silently. A row
lasts `LIFETIME_S` and is renewed from a thread, so that a holder which blocks its event loop keeps it. If renewals
fail, the holder is cancelled before the row ends. A holder that was frozen may wake up later than that, so every
transaction that it begins under the lock also checks the token before it commits.
"""

import secrets
import time
from collections.abc import AsyncIterator, Iterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from threading import Event
from typing import TYPE_CHECKING

import trio

from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import LockLost
from p2pledger.service.database.locks import Locks

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection
    from p2pledger.service.database.sql.database import Database
    from p2pledger.service.database.store import Store

LIFETIME_S = 10.0
"""How long a dead or frozen holder blocks the others. A failover that takes less than 7 s costs nobody a lock."""
_RENEW_AT, _GIVE_UP_AT, _TICK = 0.2, 0.9, 0.025
"""As shares of the lifetime: when a lock is renewed, when its holder is cancelled, and how often that is checked."""

_held: ContextVar[tuple["LockRow", ...]] = ContextVar("held_locks", default=())
"""The locks of this task. Its child tasks and the threads of `trio.to_thread` inherit them."""


def held_locks(database: "Database") -> list["LockRow"]:
    """Return the locks in a database under which the calling task or thread works."""
    return [lock for lock in _held.get() if lock.database is database and not lock.is_released]


@contextmanager
def unfenced() -> Iterator[None]:
    """Write regardless of the calling task's locks, as a group commit must, which carries other tasks' changes too."""
    outer = _held.set(())
    try:
        yield
    finally:
        _held.reset(outer)


class RowLocks(Locks):
    """The locks of a store on a server."""

    def __init__(self, store: "Store", database: "Database") -> None:
        super().__init__()
        self._store, self._database, self._has_swept = store, database, False

    async def _try(self, kind: str, name: bytes) -> AbstractAsyncContextManager[None] | None:
        key = self._store.keys.hashed(f"locks of {kind}", name)
        lock = LockRow(self._database, self._store.location.kind(kind), key)
        return lock.holding() if await trio.to_thread.run_sync(self._take, lock) else None

    def _take(self, lock: "LockRow") -> bool:
        with self._store.connect() as connection:
            if not self._has_swept:  # A process that died has left its rows behind.
                connection.run(connection.server_sql.sweep_locks)
                self._has_swept = True
            return lock.take(connection)


class LockRow:
    """One attempt to take a lock, and the time for which it is then held."""

    def __init__(self, database: "Database", kind: str, key: bytes) -> None:
        self.database, self.is_released = database, False
        self._row = {"kind": kind, "name": key, "token": secrets.token_bytes(16)}
        self._lifetime_s, self._is_lost, self._is_renewing = LIFETIME_S, False, False
        self._renewed_s = 0.0
        """When the last successful renewal was sent, on the monotonic clock. The row lasts a lifetime from later on."""

    def take(self, connection: "Connection") -> bool:
        """Take the lock unless somebody else holds it."""
        self._renewed_s = time.monotonic()
        return bool(connection.run(connection.server_sql.take_lock, for_ms=int(self._lifetime_s * 1000), **self._row))

    def fence(self, connection: "Connection") -> None:
        """Raise LockLost unless the lock is still ours. Nobody can then take it until this transaction has ended."""
        if self._is_lost or not connection.run(connection.server_sql.fence_lock, **self._row):
            self._is_lost = True
            raise self._loss()

    @asynccontextmanager
    async def holding(self) -> AsyncIterator[None]:
        """Renew the lock while the block runs, cancel the block if that fails, and release the lock afterwards."""
        scope, has_ended, loop = trio.CancelScope(), Event(), trio.lowlevel.current_trio_token()

        def watch() -> None:
            if not self._renew_until(has_ended):
                with suppress(trio.RunFinishedError):
                    loop.run_sync_soon(scope.cancel)

        outer = _held.set((*_held.get(), self))
        try:
            trio.lowlevel.start_thread_soon(watch, lambda _: None)
            with scope:
                yield
        finally:
            has_ended.set()
            _held.reset(outer)
            self.is_released = not self._is_lost
            if not self._is_lost:  # In an outage, a holder of many locks would wait for the server once for each.
                with trio.CancelScope(shield=True), suppress(StoreError):  # The row ends by itself.
                    await trio.to_thread.run_sync(self._release)
        if scope.cancelled_caught:
            raise self._loss()

    def _renew_until(self, has_ended: Event) -> bool:
        """Return whether the lock was kept. Renewals get their own thread, since one may hang past the deadline."""
        while not has_ended.wait(_TICK * self._lifetime_s):
            age = (time.monotonic() - self._renewed_s) / self._lifetime_s
            if self._is_lost or age >= _GIVE_UP_AT:
                self._is_lost = True
                return False
            if age >= _RENEW_AT and not self._is_renewing:
                self._is_renewing = True
                trio.lowlevel.start_thread_soon(lambda: self._renew(has_ended), lambda _: None)
        return True

    def _renew(self, has_ended: Event) -> None:
        try:
            with suppress(StoreError), self.database.connect_for_renewal() as connection:
                sent_s = time.monotonic()
                if connection.run(connection.server_sql.renew_lock, for_ms=int(self._lifetime_s * 1000), **self._row):
                    self._renewed_s = sent_s
                elif not has_ended.is_set():
                    self._is_lost = True
        finally:
            self._is_renewing = False

    def _release(self) -> None:
        with self.database.connect() as connection:
            connection.run(connection.server_sql.release_lock, **self._row)

    def _loss(self) -> LockLost:
        return LockLost(f"the lock for {self._row['kind']!s} was not renewed in time; another process may have it now")
