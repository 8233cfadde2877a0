"""Keep a gateway recording while its database is down, by switching to a spool: a second store in its own folder.

Without `store.url` there is no spool, and every failure is the caller's. With one, a failed or slow write makes this
process use the spool until the database accepts writes again. A write that failed may have been stored all the same,
so whatever is then written to the spool must be safe to deliver twice.

A process also holds a lock named after its `owner` id in the store that it writes to, so that the others can tell when
it has died. It takes a new id whenever it returns to the database, because its leases there may have been closed.
"""

import math
import secrets
from collections import deque
from collections.abc import Callable
from contextlib import suppress
from functools import partial
from typing import TypeVar

import structlog
import trio

from p2pledger.node.environment import in_a_thread
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.service.database.continuity import FailoverWatch
from p2pledger.service.database.errors import CommitUnknown, LockBusy, LockLost, StoreUnreachable
from p2pledger.service.database.store import Store

T = TypeVar("T")
RETRY_S = 5.0
"""How long a process stays with the spool before it tries the database again. Each switch ends its leases."""
PROBE_EVERY_S = 1.0
_RUNNING, _PROBES = "running gateways", "probes"
_log = structlog.get_logger()


class Stores:
    """A gateway's store and its spool, and which of them this process writes to."""

    def __init__(self, main: Store, spool: Store | None = None) -> None:
        """With a spool, `main` is used only while `watch_always` runs."""
        self.main, self.spool = main, spool
        self.local_owner = secrets.token_bytes(16)
        """This process's id in the spool, or in `main` if there is no spool."""
        self.current, self.owner = spool or main, self.local_owner
        """The store that takes new writes, and this process's id there."""
        self.recent_owners = deque[bytes](maxlen=8)
        """Its last ids in the database. The lock of an earlier one may outlast a short outage."""
        self.problem = ""
        """Why the spool is in use, if it is."""
        self._has_failed, self._failovers = trio.Event(), FailoverWatch(main)
        self._counts: dict[Callable[[Store], int], int] = {}
        server = main.location.server
        # Calls that hang on the database must not use up the threads that the spool needs.
        self._threads = trio.CapacityLimiter(1 if server is None else server.connections)

    @property
    def is_degraded(self) -> bool:
        """Whether this process writes to the spool, because the database has failed."""
        return self.current is not self.main

    @property
    def usable(self) -> list[Store]:
        """The stores that are worth asking now, the current one first."""
        return [self.current] if self.spool in (None, self.current) else [self.main, self.spool]

    # Calls

    async def write(self, work: Callable[[Store], T]) -> T:
        """Run `work` on the current store, and again on the spool if the database fails. Raise StoreError."""
        store = self.current
        try:
            return await self.attempt(store, work)
        except StoreError:
            if self.current is store or store is self.spool:
                raise
        return await self.attempt(self.current, work)

    async def attempt(self, store: Store, work: Callable[[Store], T]) -> T:
        """Run work that a request waits for. Raise StoreError, after switching to the spool if the database failed."""
        try:
            return await self._in_time(store, work)
        except LockLost:  # That concerns the caller's own lock.
            raise
        except StoreError as error:
            if store is self.main:
                self._use_spool(error)
            raise

    async def run(self, store: Store, work: Callable[[Store], T]) -> T:
        """Run background work, which may take long. Raise StoreError; only an outage switches to the spool."""
        try:
            return await trio.to_thread.run_sync(work, store)
        except StoreUnreachable as error:
            if store is self.main:
                self._use_spool(error)
            raise

    def total(self, count: Callable[[Store], int]) -> int:
        """Add up a count over both stores, with the database's last one while it is down. Block; raise StoreError."""
        if self.spool is None:
            return count(self.main)
        if not self.is_degraded:
            with suppress(StoreUnreachable):
                self._counts[count] = count(self.main)
        return self._counts.get(count, 0) + count(self.spool)

    async def total_if_known(self, count: Callable[[Store], int]) -> int | None:
        """Return a `total` for a log event, or None if a store has failed."""
        with suppress(StoreError):
            return await trio.to_thread.run_sync(self.total, count)
        return None

    async def is_running(self, store: Store, owner: bytes) -> bool:
        """Return whether the process with this id still writes to a store. Raise StoreError."""
        try:
            async with store.locks.hold(_RUNNING, owner, wait_s=0):
                return False
        except LockBusy:
            return True

    async def _in_time(self, store: Store, work: Callable[[Store], T]) -> T:
        """Limit the wait for a server. The store's own limits add up, over hosts, the pool and the write lock."""
        if (server := store.location.server) is None:
            return await in_a_thread(partial(work, store))
        with trio.move_on_after(server.timeout_s + 1):
            return await trio.to_thread.run_sync(work, store, abandon_on_cancel=True, limiter=self._threads)
        raise CommitUnknown(f"{server} has not completed a request within {server.timeout_s + 1} s")

    # Switching

    async def watch_always(self, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Choose the store to write to, and return to the database after each outage, until cancelled.

        At the start, raise StoreError if the file is unusable, and UnusableStore if the database is.
        """
        local = self.spool or self.main
        await trio.to_thread.run_sync(local.check)
        async with local.locks.hold(_RUNNING, self.local_owner):
            if self.spool is None:
                task_status.started()
                await trio.sleep_forever()
            is_starting = True

            def on_chosen() -> None:
                nonlocal is_starting
                if is_starting:
                    task_status.started()
                is_starting = False

            while True:
                try:
                    await self._use_main(on_chosen)
                except StoreError as error:
                    if is_starting and isinstance(error, UnusableStore):
                        raise
                    self._use_spool(error)
                on_chosen()
                await trio.sleep(RETRY_S)

    async def _use_main(self, on_chosen: Callable[[], None]) -> None:
        """Write to the database until it fails."""
        await self._in_time(self.main, self._probe_main)
        owner = secrets.token_bytes(16)
        async with self.main.locks.hold(_RUNNING, owner):
            self.recent_owners.append(owner)
            if self.problem:
                _log.info("database_available")
            self.current, self.owner, self.problem, self._has_failed = self.main, owner, "", trio.Event()
            on_chosen()
            while not self._has_failed.is_set():
                with trio.move_on_after(PROBE_EVERY_S if self.main.is_shared else math.inf):
                    await self._has_failed.wait()
                    return
                with suppress(StoreError):  # An outage switches to the spool before a request has to find out.
                    await self.run(self.main, self._probe_main)

    def _probe_main(self, store: Store) -> None:
        probe(store)
        if store.is_shared:
            self._failovers.look()

    def _use_spool(self, error: StoreError) -> None:
        if self.spool is None:
            return
        if not self.problem:
            _log.error("database_unavailable", reason=str(error))
        self.current, self.owner, self.problem = self.spool, self.local_owner, str(error)
        self._has_failed.set()


def probe(store: Store) -> None:
    """Raise StoreError unless a store accepts a write. In a file, the row also shows whose keys it has."""
    if store.is_shared:
        store.require_up()
    else:
        store.put(_PROBES, {b"": b""})


def require_own_keys(store: Store) -> None:
    """Raise UnusableStore if a file was written with another `staff.secret`. A server checks that by itself.

    One row that cannot be decrypted would keep all later accesses and details from being sent.
    """
    if not store.count(_PROBES):
        probe(store)
    elif store.get(_PROBES, b"") is None:
        raise UnusableStore(
            f"{store.location} was written with another staff.secret. Put that one back. To start without what the "
            f"store holds, including accesses that no log has yet, move {store.location.file.name}* out of the folder"
        )
