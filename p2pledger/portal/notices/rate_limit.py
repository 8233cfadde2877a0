"""Limit rates with fixed windows. This module reads no clock; the caller passes the time."""

from collections import OrderedDict
from collections.abc import Hashable

from p2pledger.moved import names_of

KEYS_MAX = 100_000


class WindowRateLimiter:
    """Allows each key a number of uses per period. A key's period starts with its first use."""

    def __init__(self, times: int, period_s: float) -> None:
        self._times = times
        self._period_s = period_s
        self._used: OrderedDict[Hashable, tuple[float, int]] = OrderedDict()
        """Each key's period start and number of uses, oldest period first."""

    def take(self, key: Hashable, now_s: float) -> bool:
        """Count one use and return True, or return False if the limit has been reached."""
        while self._used and next(iter(self._used.values()))[0] + self._period_s <= now_s:
            self._used.popitem(last=False)
        since_s, times = self._used.get(key, (now_s, 0))
        if times >= self._times:
            return False
        self._used[key] = since_s, times + 1
        if len(self._used) > KEYS_MAX:
            self._used.popitem(last=False)
        return True


__getattr__ = names_of(__name__)
