"""Limit the time of a request, and allow more to one that has to go through a long chart."""

from collections.abc import Iterator
from contextlib import contextmanager
from contextvars import ContextVar

import trio

_RECORD_S = 0.001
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
    if (limit := _limit.get()) is not None:
        scope, latest_s = limit
        scope.deadline = min(scope.deadline + records * _RECORD_S, latest_s)
