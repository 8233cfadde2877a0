"""Evens out response times, so that timing does not reveal whether a record is missing or hidden."""

from collections import deque
from random import SystemRandom

import trio


class DecisionTiming:
    """What is not there takes as long as what is hidden: as one of the last decisions did."""

    def __init__(self) -> None:
        self._last: deque[float] = deque([0.15], maxlen=64)
        self._random = SystemRandom()

    def took(self, seconds: float) -> None:
        self._last.append(seconds)

    async def wait(self) -> None:
        await trio.sleep(self._random.choice(self._last))
