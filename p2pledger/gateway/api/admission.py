"""Limit how many requests are in progress at once, for each caller and in total.

An application opens a chart with a dozen parallel requests, and SMART clients do not retry. So a caller's further
requests wait for their turn, and are refused only when the queue is full or the wait is too long.
"""

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from contextvars import ContextVar
from weakref import WeakValueDictionary

import trio

from p2pledger.gateway.config import LimitsSection
from p2pledger.service.http.errors import BUSY, RequestError

WAITING_PER_CALLER_MAX = 100
"""A browser sends at most about this many requests at once over HTTP/2."""
_has_turn: ContextVar[bool] = ContextVar("has_turn", default=False)


class Admission:
    """Counts a gateway's running requests, and queues those that are over a caller's limit."""

    def __init__(self, limits: LimitsSection) -> None:
        self._limits = limits
        self._running = self._waiting = 0
        self._turns: WeakValueDictionary[bytes, trio.Semaphore] = WeakValueDictionary()

    @asynccontextmanager
    async def admit(self, caller: bytes) -> AsyncIterator[None]:
        """Wait until a request of this caller may run. Raise BUSY."""
        # The entries of a batch run in the batch's own turn. If they queued behind it, they would wait for ever.
        turns = None if _has_turn.get() else await self._wait_for_turn(caller)
        marker = _has_turn.set(True)
        self._running += 1
        try:
            if self._running > self._limits.requests:
                raise RequestError(BUSY)
            yield
        finally:
            self._running -= 1
            _has_turn.reset(marker)
            if turns is not None:
                turns.release()

    async def _wait_for_turn(self, caller: bytes) -> trio.Semaphore:
        """Acquire the caller's semaphore and return it. Raise BUSY."""
        turns = self._turns.setdefault(caller, trio.Semaphore(self._limits.requests_of_one))
        if turns.value:
            turns.acquire_nowait()
            return turns
        if self._waiting >= self._limits.requests or turns.statistics().tasks_waiting >= WAITING_PER_CALLER_MAX:
            raise RequestError(BUSY)
        self._waiting += 1
        try:
            with trio.move_on_after(self._limits.request_s):
                await turns.acquire()
                return turns
            raise RequestError(BUSY)
        finally:
            self._waiting -= 1
