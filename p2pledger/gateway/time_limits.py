"""Limit the time of a request, and allow more to one that has to go through a long chart."""

from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from typing import TypeVar

import trio

T = TypeVar("T")
RECORD_S = 0.001
"""The time that is allowed for going through one more record."""
_ASK_EVERY_S = 2.0
_EXTRA_S_MAX = 60.0
_limit: ContextVar[tuple[trio.CancelScope, float] | None] = ContextVar("time_limit", default=None)
"""The current request's scope, and the latest deadline that it can get."""


@contextmanager
def time_limit(seconds: float) -> Iterator[trio.CancelScope]:
    """Work like `trio.move_on_after`, except that `allow_time_for` can put the deadline off."""
    with trio.move_on_after(seconds) as scope:
        outer = _limit.set((scope, scope.deadline + _EXTRA_S_MAX))
        try:
            yield scope
        finally:
            _limit.reset(outer)


def allow_time_for(records: int) -> None:
    """Give the current request the time to search so many more records, so that no chart is too long to open."""
    _extend(records * RECORD_S)


async def wait_while_alive(work: Callable[[], Awaitable[T]], is_alive: Callable[[], Awaitable[bool]]) -> T:
    """Wait for a service's work of unknown size. That time does not count while the service answers other requests."""

    async def extend() -> None:
        since_s = trio.current_time()
        await trio.sleep(_ASK_EVERY_S)
        while await is_alive():
            _extend(trio.current_time() - since_s)
            since_s = trio.current_time()
            await trio.sleep(_ASK_EVERY_S)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(extend)
        try:
            return await work()
        except Exception as error:  # The nursery would wrap it in a group.
            failure = error
        finally:
            nursery.cancel_scope.cancel()
    raise failure


def _extend(seconds: float) -> None:
    if (limit := _limit.get()) is not None:
        scope, latest_s = limit
        scope.deadline = min(scope.deadline + seconds, latest_s)
