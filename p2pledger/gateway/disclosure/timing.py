"""Even out response times, so that timing does not reveal whether a record is missing or hidden."""

from collections import deque
from random import SystemRandom

import trio


class DecisionTiming:
    """Delays a response that needs no decision by the duration of a recent one, as if the record were hidden."""

    def __init__(self) -> None:
        self._durations: deque[float] = deque([0.15], maxlen=64)
        self._random = SystemRandom()

    def record(self, seconds: float) -> None:
        """Record how long a decision by the chain took."""
        self._durations.append(seconds)

    async def wait(self) -> None:
        """Sleep for as long as a randomly chosen recent decision took."""
        await trio.sleep(self._random.choice(self._durations))
