"""Give each other hospital, or an optional check, one time limit for all the searches of a request.

A summary makes eight searches in turn. If each waited anew for a slow hospital, no time would be left for our own
records.
"""

from collections.abc import Hashable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass, field
from math import inf

import trio

from p2pledger.gateway.time_limits import time_limit


@dataclass(slots=True)
class _Budgets:
    spent_s: dict[Hashable, float] = field(default_factory=dict)
    is_open: bool = True
    """An export inherits the context of the request that starts it, but must not inherit its budgets."""


_budgets: ContextVar[_Budgets | None] = ContextVar("time_budgets", default=None)


@contextmanager
def sharing_budgets() -> Iterator[None]:
    """Add up the waits for each source while the block runs."""
    outer = _budgets.set(budgets := _Budgets())
    try:
        yield
    finally:
        budgets.is_open = False
        _budgets.reset(outer)


@contextmanager
def waiting_for(source: Hashable, timeout_s: float) -> Iterator[None]:
    """Wait for what this request has left of `timeout_s`, and a long chart's extra time. Raises trio.TooSlowError."""
    budgets = _budgets.get()
    spent_s = budgets.spent_s if budgets is not None and budgets.is_open and timeout_s < inf else {}
    if (left_s := timeout_s - spent_s.get(source, 0)) <= 0:
        raise trio.TooSlowError
    with time_limit(left_s) as limit:
        try:
            yield
        finally:
            spent_s[source] = timeout_s - (limit.deadline - trio.current_time())
    if limit.cancelled_caught:
        spent_s[source] = inf
        raise trio.TooSlowError
