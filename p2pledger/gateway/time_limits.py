"""Limit the time of a request and of its steps, and allow more to one that has to go through a long chart."""

from collections.abc import AsyncIterator, Awaitable, Callable, Iterator
from contextlib import asynccontextmanager, contextmanager, suppress
from contextvars import ContextVar
from functools import partial
from itertools import chain
from typing import TypeAlias, TypeVar

import trio

from p2pledger.primitives.errors import P2PLedgerError

T = TypeVar("T")
_Extend: TypeAlias = Callable[[float], None]
RECORD_S = 0.001
"""The time that is allowed for going through one more record."""
EXTRA_S_MAX = 60.0
_ASK_EVERY_S = 0.5
_GRACE_S = 10.0
"""A service answers nothing while it encodes the longest list, and sending that takes seconds too."""
_limits: ContextVar[tuple[_Extend, ...]] = ContextVar("time_limits", default=())
"""For each limit that the current task runs under, the function that extends it."""


@contextmanager
def time_limit(seconds: float) -> Iterator[trio.CancelScope]:
    """Work like `trio.move_on_after`, except that a long chart puts off the deadline, and those around it."""

    def extend(extra_s: float) -> None:
        scope.deadline = min(scope.deadline + extra_s, latest_s)

    with trio.move_on_after(seconds) as scope, _under(extend):
        latest_s = scope.deadline + EXTRA_S_MAX
        yield scope


@contextmanager
def fail_after_limit(seconds: float) -> Iterator[None]:
    """Work like `time_limit`, but raise trio.TooSlowError when the time is up."""
    with time_limit(seconds) as scope:
        yield
    if scope.cancelled_caught:
        raise trio.TooSlowError


def allow_time_for(records: int) -> None:
    """Give the current request the time to search so many more records, so that no chart is too long to open."""
    _extend(records * RECORD_S)


async def wait_while_busy(work: Callable[[], Awaitable[T]], needs_time: Callable[[], Awaitable[bool]]) -> T:
    """Wait for a service's work of unknown size. That time does not count while the service says that it needs it."""

    async def extend() -> None:
        since_s = trio.current_time() - _GRACE_S
        with suppress(P2PLedgerError):  # The service is down, or too old to say.
            while True:
                await trio.sleep(_ASK_EVERY_S)
                if await needs_time():
                    _extend(trio.current_time() - since_s)
                    since_s = trio.current_time()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(extend)
        try:
            return await work()
        except Exception as error:  # The nursery would wrap it in a group.
            failure = error
        finally:
            nursery.cancel_scope.cancel()
    raise failure


class ExtraTimeLock:
    """A lock whose waiters get the same extra time as its holder, since they wait for the same long chart."""

    def __init__(self) -> None:
        self._lock, self._extra_s = trio.Lock(), 0.0
        self._users = list[tuple[_Extend, ...]]()
        """The limits of the holder and of each waiter. The searches of one request share one, which must grow once."""

    def locked(self) -> bool:
        return self._lock.locked()

    @asynccontextmanager
    async def held(self) -> AsyncIterator[None]:
        """Hold the lock for the block."""
        limits = _limits.get()
        for extend in {*limits}.difference(*self._users):
            extend(self._extra_s)
        self._users.append(limits)
        try:
            async with self._lock:
                try:
                    with _under(partial(self._share, limits)):
                        yield
                finally:
                    self._extra_s = 0.0
        finally:
            self._users.remove(limits)

    def _share(self, holder: tuple[_Extend, ...], seconds: float) -> None:
        self._extra_s += seconds
        for extend in {*chain(*self._users)}.difference(holder):
            extend(seconds)


@contextmanager
def _under(limit: _Extend) -> Iterator[None]:
    outer = _limits.set((*_limits.get(), limit))
    try:
        yield
    finally:
        _limits.reset(outer)


def _extend(seconds: float) -> None:
    for extend in _limits.get():
        extend(seconds)


def time_left_s() -> float:
    """Return the time until the nearest deadline of the current task."""
    return max(trio.current_effective_deadline() - trio.current_time(), 0)
