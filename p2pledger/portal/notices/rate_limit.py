"""How often somebody may do a thing. Pure: the caller brings the time."""

from collections import OrderedDict
from collections.abc import Hashable

REMEMBERED_MAX = 100_000


class Allowance:
    """So many times for each, in a period that begins with their first."""

    def __init__(self, times: int, period_s: float) -> None:
        self._times = times
        self._period_s = period_s
        self._used: OrderedDict[Hashable, tuple[float, int]] = OrderedDict()
        """Since when and how often, the oldest first."""

    def take(self, who: Hashable, now_s: float) -> bool:
        """Whether they may once more; then it is counted."""
        while self._used and next(iter(self._used.values()))[0] + self._period_s <= now_s:
            self._used.popitem(last=False)
        since_s, times = self._used.get(who, (now_s, 0))
        if times >= self._times:
            return False
        self._used[who] = since_s, times + 1
        if len(self._used) > REMEMBERED_MAX:
            self._used.popitem(last=False)
        return True

    def give_back(self, who: Hashable) -> None:
        """What they were allowed did not happen."""
        if who in self._used:
            since_s, times = self._used[who]
            self._used[who] = since_s, max(0, times - 1)
