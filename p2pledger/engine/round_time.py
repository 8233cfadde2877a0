"""Tell whether consensus waits for the network or for the machines, from how long its rounds take.

Across regions the validators are idle for most of a round, so more and larger blocks cost no time. In one data centre,
or on busy machines, they only queue behind each other. This is local policy, and no vote depends on it.
"""

from dataclasses import dataclass

DISTANT_MS = 45
"""Rounds that can be faster than this, a round trip of 30 ms, gain too little from overlapping."""
ADAPTIVE_FROM_VERSION = 3
"""Earlier protocol versions keep their pacing, so that their simulations can be repeated from a seed."""


@dataclass(slots=True)
class RoundTime:
    """The fastest and the latest round of one view."""

    is_adaptive: bool = False
    fastest_ms: int | None = None
    latest_ms: int = 0

    def record(self, took_ms: int) -> None:
        """Record how long a block or a batch took until it was executed."""
        self.latest_ms = took_ms
        self.fastest_ms = took_ms if self.fastest_ms is None else min(self.fastest_ms, took_ms)

    def forget(self) -> None:
        """Start again, because another primary is at other distances."""
        self.fastest_ms = None

    @property
    def is_mostly_waiting(self) -> bool:
        """Whether even the fastest round is slow, and takes a third of the latest one or more."""
        fastest_ms = self.fastest_ms or 0
        return fastest_ms >= DISTANT_MS and self.latest_ms <= 3 * fastest_ms

    @property
    def is_network_bound(self) -> bool:
        """Whether even the fastest round is slow, and the present load adds less than half to it."""
        fastest_ms = self.fastest_ms or 0
        return self.is_adaptive and fastest_ms >= DISTANT_MS and 2 * self.latest_ms <= 3 * fastest_ms
