"""A deadline that is cheap to move. A new cancel scope for each wait would cost as much as handling a message."""

import math

import trio


class MovableDeadline:
    """A deadline that one task waits for and others move. Postponing it costs only an assignment."""

    def __init__(self, at: float = math.inf) -> None:
        self._at = at
        self._wakes_at = -math.inf
        """When the waiting task next wakes to check the deadline."""
        self._scope = trio.CancelScope()

    def set(self, at: float) -> None:
        """Move the deadline to a time on trio's clock, earlier or later. `math.inf` means never."""
        self._at = at
        if at < self._wakes_at:
            self._wakes_at = self._scope.deadline = at

    async def wait(self) -> None:
        """Wait until the most recently set deadline has passed."""
        await trio.lowlevel.checkpoint_if_cancelled()
        while True:
            self._wakes_at = self._at
            with trio.CancelScope(deadline=self._at) as self._scope:
                await trio.sleep_forever()
            if trio.current_time() >= self._at:
                self._wakes_at = -math.inf
                return
