"""Let concurrent requests share one lookup, as when an application opens a chart with a dozen searches."""

from collections.abc import Awaitable, Callable, Hashable
from dataclasses import dataclass, field
from typing import Any, TypeVar

import trio

T = TypeVar("T")


@dataclass(slots=True)
class _Flight:
    done: trio.Event = field(default_factory=trio.Event)
    result: tuple[Any] | None = None


class SingleFlight:
    """Runs at most one lookup for each key at a time, and shares its result with all callers."""

    def __init__(self) -> None:
        self._flights: dict[Hashable, _Flight] = {}

    async def run(self, key: Hashable, look_up: Callable[[], Awaitable[T]]) -> T:
        """Return the result of the lookup in progress, or start one. If a shared lookup fails, each caller retries."""
        if (flight := self._flights.get(key)) is not None:
            await flight.done.wait()
            return await look_up() if flight.result is None else flight.result[0]
        flight = self._flights[key] = _Flight()
        try:
            result = await look_up()
            flight.result = (result,)
            return result
        finally:
            del self._flights[key]
            flight.done.set()
