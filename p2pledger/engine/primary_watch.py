"""Detect a primary that censors or neglects waiting batches (P24)."""

from p2pledger.consensus.events import PrimaryUnfair
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import Dissemination
from p2pledger.engine.timers import Timers

PATIENCE_TIMEOUTS = 4
"""The number of timeouts for which a batch may stay unordered within one view."""


class PrimaryWatch:
    """Tracks how long the current primary has left a batch unordered."""

    def __init__(self, replica: Replica, batches: Dissemination, timers: Timers) -> None:
        self._replica = replica
        self._batches = batches
        self._timers = timers
        self._view_since_ms = timers.monotonic_ms

    def view_changed(self) -> None:
        """Restart the timeout, because a view was left or entered."""
        self._view_since_ms = self._timers.monotonic_ms

    def complaint(self) -> PrimaryUnfair | None:
        """Return a `PrimaryUnfair` event if the primary has left a batch unordered for four timeouts, or else None."""
        oldest = self._batches.oldest_neglected_ms()
        if oldest is None or not self._replica.is_active:
            return None
        patience_ms = PATIENCE_TIMEOUTS * self._batches.overload.timeout_ms
        if self._timers.monotonic_ms - max(oldest, self._view_since_ms) <= patience_ms:
            return None
        return PrimaryUnfair(self._replica.view)
