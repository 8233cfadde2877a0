"""Keep overload from looking like a failed primary (P8, P24).

While a node executes blocks and verifies batches, it neither reads votes nor sends its own, and its peers have the same
work. A new primary would not help, so that time does not count against the present one. A node whose primary has really
failed runs out of work, and its timer then runs as usual. The same measurement keeps batches and blocks small on a
slow machine.
"""

from collections import deque

from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits

_DEADLINE = "overload"
PROBE_MS = 50
"""How often a node with a backlog asks to be woken. The delay of each wake-up is time in which it was busy."""
RECENT_BLOCKS = 8
EXTRA_TIMEOUTS_MAX = 3
"""The most base timeouts that are added between two blocks, so a faulty primary gains little by keeping us busy."""


class OverloadAllowance:
    """Extends the progress timer by the time for which a backlog keeps this node busy."""

    def __init__(self, timers: Timers, timeout_ms: int) -> None:
        self._timers = timers
        self._timeout_ms = timeout_ms
        self._due_ms: int | None = None
        self._extras_ms = deque([0], RECENT_BLOCKS)
        """The time that was added after each recent block."""
        self._sizes = deque([0], RECENT_BLOCKS)

    def follow(self, timeout_ms: int) -> None:
        """Use a new epoch's base timeout."""
        self._timeout_ms = timeout_ms

    def on_block(self, transactions: int) -> None:
        """Renew the allowance, because the chain has made progress."""
        self._extras_ms.append(0)
        self._sizes.append(transactions)

    def watch(self, pending: int) -> None:
        """Ask for a wake-up if this many pending transactions are a backlog."""
        if self._due_ms is None and pending >= limits.BACKLOG_TRANSACTIONS:
            self._due_ms = self._timers.monotonic_ms + PROBE_MS
            self._timers.at(_DEADLINE, self._due_ms)

    def on_wake_up(self) -> None:
        """Add twice the delay of our wake-up to the progress timer: our own work, and the same work at a peer."""
        if self._due_ms is None or self._timers.monotonic_ms < self._due_ms:
            return
        left_ms = max(0, EXTRA_TIMEOUTS_MAX * self._timeout_ms - self._extras_ms[-1])
        extra_ms = min(2 * (self._timers.monotonic_ms - self._due_ms), left_ms)
        self._timers.extend("progress", extra_ms)
        self._extras_ms[-1] += extra_ms
        self._due_ms = None

    @property
    def pause_ms(self) -> int:
        """How late a wake-up must be to count as a pause. Work must not keep restarting the watch on the primary."""
        return self._timeout_ms // 2 if self._due_ms is None else EXTRA_TIMEOUTS_MAX * self._timeout_ms

    @property
    def timeout_ms(self) -> int:
        """The base timeout, with the most that was added to it for a recent block."""
        return self._timeout_ms + max(self._extras_ms)

    def transactions_within(self, time_ms: int) -> int:
        """Estimate from the recent blocks how many transactions keep this node busy for `time_ms`."""
        busy_ms = sum(self._extras_ms) // 2
        if busy_ms < time_ms:
            return limits.BLOCK_TRANSACTIONS_MAX
        return max(sum(self._sizes) * time_ms // max(busy_ms, 1), limits.BLOCK_TRANSACTIONS_LEAST)
