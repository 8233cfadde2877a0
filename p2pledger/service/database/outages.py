"""A store whose readers can go on from a local copy (`local_copy.py`) while its server is down.

Nothing falls back by itself. A caller hands a whole piece of work to `despite_outage`, which runs it again on the copy
if the server fails. So no work mixes the two, and a background job never acts on a copy.
"""

import time
from collections.abc import Awaitable, Callable, Iterable, Iterator
from contextlib import AbstractAsyncContextManager, AbstractContextManager, contextmanager
from contextvars import ContextVar
from functools import cached_property
from typing import TypeVar
from weakref import WeakValueDictionary

import trio

from p2pledger.home.store_settings import Location
from p2pledger.service.database import change_log
from p2pledger.service.database.change_log import ChangedKeys
from p2pledger.service.database.errors import StoreUnavailable, StoreUnreachable
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.local_copy import CopyRules, LocalCopy
from p2pledger.service.database.locks import Locks
from p2pledger.service.database.rows import DryRunRows, LockedRows, Rows
from p2pledger.service.database.store import Store

T = TypeVar("T")
_DOWN_S = 15.0
"""For how long work goes straight to the copy after a failure. Whoever updates the copy renews this, or ends it."""

_in_use: ContextVar[tuple[Location, LocalCopy] | None] = ContextVar("copy_in_use", default=None)
_down_until_s: dict[Location, float] = {}
"""This and `_copies` are by location, because a process opens the same store several times."""
_copies = WeakValueDictionary[Location, LocalCopy]()


class CopiedStore(Store):
    """A store that logs its changes while it is on a server. Without `rules`, or in a file, it is a plain store."""

    def __init__(self, location: Location, keys: StoreKeys, rules: CopyRules | None) -> None:
        """Raises ConfigError."""
        super().__init__(location, keys)
        self._rules = rules if self.is_shared else None
        if self._rules is not None:
            self.locks = _LocksInUse(self, self.locks)

    @cached_property
    def copy(self) -> LocalCopy:
        """This machine's copy. Only a store on a server has one."""
        assert self._rules is not None, "only a store on a server is copied"
        return _copies.setdefault(self.location, LocalCopy(Store(self.location, self.keys), self._rules))

    @property
    def is_on_copy(self) -> bool:
        """Whether the calling task or thread is reading the copy."""
        return self.copy_in_use() is not None

    def copy_in_use(self) -> LocalCopy | None:
        """Return the copy if the calling task or thread is reading it."""
        found = _in_use.get()
        return found[1] if found is not None and found[0] == self.location else None

    # Outages

    @property
    def is_down(self) -> bool:
        """Whether the server has failed recently. This does no I/O."""
        return time.monotonic() < _down_until_s.get(self.location, 0.0)

    def note_server(self, *, is_down: bool) -> None:
        """Tell this process's readers whether the server is worth trying."""
        _down_until_s[self.location] = time.monotonic() + _DOWN_S if is_down else 0.0

    async def despite_outage(self, work: Callable[[], Awaitable[T]]) -> T:
        """Run `work`, and run it again on the copy if the server is down. It must be safe to repeat.

        Raises StoreUnreachable if the copy is unusable too, or if `work` changes anything but recomputed tables there.
        """
        if self._rules is None or self.is_on_copy:
            return await work()
        if not self.is_down:
            with self._noting_outage():
                return await work()
        with self._on_copy(await trio.to_thread.run_sync(self.copy.why_unusable)):
            return await work()

    def read_despite_outage(self, work: Callable[[], T]) -> T:
        """Like `despite_outage`, for work that blocks."""
        if self._rules is None or self.is_on_copy:
            return work()
        if not self.is_down:
            with self._noting_outage():
                return work()
        with self._on_copy(self.copy.why_unusable()):
            return work()

    @contextmanager
    def _noting_outage(self) -> Iterator[None]:
        """Suppress the errors of a server that is down. Those who waited for a connection to it are told it is busy."""
        try:
            yield
        except StoreUnreachable:
            self.note_server(is_down=True)
        except StoreUnavailable:
            if not self.is_down:
                raise

    @contextmanager
    def _on_copy(self, why_unusable: str) -> Iterator[None]:
        if why_unusable:
            raise StoreUnreachable(f"{self.location} is down, and {why_unusable}")
        outer = _in_use.set((self.location, self.copy))
        try:
            with self.copy.held_still():
                yield
        finally:
            _in_use.reset(outer)

    # Rows

    def get(self, table: str, name: bytes) -> bytes | None:
        return Store.get(self.copy_in_use() or self, table, name)

    def get_many(self, table: str, names: Iterable[bytes]) -> dict[bytes, bytes]:
        return Store.get_many(self.copy_in_use() or self, table, names)

    def count(self, table: str) -> int:
        return Store.count(self.copy_in_use() or self, table)

    def all(self, table: str) -> Iterator[tuple[bytes, bytes]]:
        return Store.all(self.copy_in_use() or self, table)

    def reading(self) -> AbstractContextManager[Rows]:  # type: ignore[override]
        return Store.reading(self.copy_in_use() or self)

    @contextmanager
    def dry_run(self) -> Iterator[Rows]:
        """Try out changes on a snapshot, and discard them. This works while the database accepts no writes."""
        store = self.copy_in_use() or self
        with self.reading() as rows:
            mark = rows.backup_mark()  # A snapshot would look restored as soon as somebody else commits.
        with store.snapshot() as connection:
            yield DryRunRows(store, connection, mark)

    def transaction(self) -> AbstractContextManager[Rows]:  # type: ignore[override]
        if (copy := self.copy_in_use()) is not None:
            return copy.transaction()
        return super().transaction() if self._rules is None else self._logged(self._rules.left_out)

    @contextmanager
    def _logged(self, left_out: frozenset[str]) -> Iterator[Rows]:
        changed = ChangedKeys()

        def note(table: str, name: bytes) -> None:
            if table not in left_out:
                changed.add(table, self.keys.hashed(table, name))

        with super().transaction() as rows:
            assert isinstance(rows, LockedRows), "a transaction has the write lock"
            with rows.watched(note):
                yield rows
            if changed:
                change_log.append(rows, changed.listed(), self.now_ms())


class _LocksInUse(Locks):
    """The server's locks, or else the copy's, which guard only the copy's recomputed tables."""

    def __init__(self, store: CopiedStore, shared: Locks) -> None:
        super().__init__()
        self._store, self._shared = store, shared

    async def _try(self, kind: str, name: bytes) -> AbstractAsyncContextManager[None] | None:
        copy = self._store.copy_in_use()
        return await (self._shared if copy is None else copy.locks)._try(kind, name)
