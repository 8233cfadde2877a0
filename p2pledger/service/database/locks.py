"""Named locks that hold across all processes of a store, and jobs that only one of those processes runs.

Use a lock for a change that spans an `await`, such as a transaction on the chain. A change to the store alone needs
only `Store.transaction`. An embedded store's locks are files (`file_locks.py`), and a server's are rows
(`lock_rows.py`).
"""

import math
from abc import ABC, abstractmethod
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager, asynccontextmanager
from weakref import WeakValueDictionary

import structlog
import trio

from p2pledger.service.database.errors import LockBusy, StoreUnavailable

WAIT_S = 60.0
_POLL_FIRST_S, _POLL_MOST_S = 0.005, 0.5
_RESTART_S = 1.0
_log = structlog.get_logger()


class Locks(ABC):
    """The locks of one store. They are not reentrant."""

    def __init__(self) -> None:
        self._queues: WeakValueDictionary[tuple[str, bytes], trio.Lock] = WeakValueDictionary()
        """This process's tasks wait here in order, so that only one of them polls."""

    @asynccontextmanager
    async def hold(self, kind: str, name: bytes = b"", wait_s: float = WAIT_S) -> AsyncIterator[None]:
        """Hold a lock. Raises LockBusy if another process keeps it for longer than `wait_s`, or StoreError.

        With a `wait_s` of 0 this does not wait for another task of this process either. If the lock is lost, the block
        is cancelled, its transactions fail, and LockLost is raised.
        """
        queue = self._queues.setdefault((kind, name), trio.Lock())
        if not wait_s and queue.locked():
            raise LockBusy(f"this process already holds the lock for {kind}")
        async with queue:
            deadline, pause_s = trio.current_time() + wait_s, _POLL_FIRST_S
            while (holding := await self._try(kind, name)) is None:
                if trio.current_time() >= deadline:
                    raise LockBusy(f"another process has held the lock for {kind} for {wait_s:g} s; it may be hung")
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, _POLL_MOST_S)
            async with holding:
                yield

    async def run_single(self, kind: str, job: Callable[[], Awaitable[object]], name: bytes = b"") -> None:
        """Run `job` once no other process runs it, and return when it does.

        If the lock is lost or the store is unavailable, the job starts again, here or in another process, so each of
        its steps must be safe to repeat. Other errors propagate.
        """
        is_failing = False
        while True:
            try:
                async with self.hold(kind, name, math.inf):
                    is_failing = False
                    await job()
                    return
            except* StoreUnavailable as errors:
                if not is_failing:
                    _log.warning("job_interrupted", job=kind, reason=str(errors.exceptions[0]))
                is_failing = True
            await trio.sleep(_RESTART_S)

    @abstractmethod
    async def _try(self, kind: str, name: bytes) -> AbstractAsyncContextManager[None] | None:
        """Take a lock, and return a context that releases it. Return None if somebody else holds it."""
