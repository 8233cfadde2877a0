"""Remember a bounded number of values for a limited time."""

from collections import OrderedDict
from collections.abc import Hashable
from typing import Generic, TypeVar

K = TypeVar("K", bound=Hashable)
V = TypeVar("V")

DENIAL_EVERY_MS = 10 * 60_000
"""In a merged chart, how often a reader's denial at one source is logged. The chain limits each reader's denials, and
one chart view makes a dozen searches, so logging all of them would soon shut the reader out of every chart.
"""


class Recent(Generic[K, V]):
    """Values that expire. If there are too many, those that were stored first are forgotten."""

    def __init__(self, for_ms: int, most: int) -> None:
        self._for_ms, self._most = for_ms, most
        self._kept: OrderedDict[K, tuple[int, V]] = OrderedDict()

    def get(self, key: K, now_ms: int) -> V | None:
        until_ms, value = self._kept.get(key, (0, None))
        return value if now_ms < until_ms else None

    def put(self, key: K, value: V, now_ms: int) -> None:
        self._kept[key] = now_ms + self._for_ms, value
        self._kept.move_to_end(key)
        while self._kept and (len(self._kept) > self._most or next(iter(self._kept.values()))[0] <= now_ms):
            self._kept.popitem(last=False)

    def drop(self, key: K) -> None:
        self._kept.pop(key, None)
