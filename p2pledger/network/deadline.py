"""A deadline that is moved far more often than it comes; a cancel scope for each wait costs as much as a message."""

import math

import trio


class Alarm:
    """One task waits for it, and others move it. Moving it later costs an assignment."""

    def __init__(self, at: float = math.inf) -> None:
        self._at = at
        self._wakes_at = -math.inf
        """When the waiting task looks again."""
        self._scope = trio.CancelScope()

    def set(self, at: float) -> None:
        """To this moment of trio's clock, earlier or later; `math.inf`: never."""
        self._at = at
        if at < self._wakes_at:
            self._wakes_at = self._scope.deadline = at

    async def wait(self) -> None:
        """Return once the moment that was set last has come."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while True:
            self._wakes_at = self._at
            with trio.CancelScope(deadline=self._at) as self._scope:
                await trio.sleep_forever()
            if trio.current_time() >= self._at:
                self._wakes_at = -math.inf
                return
