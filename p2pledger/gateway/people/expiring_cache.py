"""Remember the results of lookups, each for its own time."""

from collections.abc import Awaitable, Callable, Hashable
from typing import Generic, TypeVar

from cachetools import LRUCache

from p2pledger.gateway.single_flight import SingleFlight

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")
_CACHED_MAX = 10_000


class ExpiringCache(Generic[K, V]):
    """A cache in which each value has its own expiry time, and concurrent misses share one lookup."""

    def __init__(self) -> None:
        self._values = LRUCache[K, tuple[int, V]](_CACHED_MAX)
        self._flights = SingleFlight()

    async def get(self, key: K, now_ms: int, ask: Callable[[], Awaitable[tuple[int, V]]]) -> V:
        """Return the cached value, or else call `ask`, which returns the expiry time and the value."""
        until_ms, value = self._values.get(key, (0, None))
        if until_ms > now_ms and value is not None:
            return value
        return await self.renew(key, ask)

    async def renew(self, key: K, ask: Callable[[], Awaitable[tuple[int, V]]]) -> V:
        """Replace a value, even if it has not expired."""
        until_ms, found = await self._flights.run(key, ask)
        self._values[key] = until_ms, found
        return found

    def forget(self, key: K) -> None:
        """Drop a value that is known to be outdated."""
        self._values.pop(key, None)
