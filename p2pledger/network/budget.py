"""Limit how many bytes and frames a connection may send per second, with a token bucket that reads no clock.

How often a peer may ask for blocks is limited separately, in `engine/rate_limit.py`.
"""

from dataclasses import dataclass

from p2pledger.moved import names_of


@dataclass(frozen=True, slots=True)
class Rates:
    """The sustained rates that a sender may use, plus a burst of `burst_s` seconds' worth."""

    bytes_per_s: float
    frames_per_s: float
    burst_s: float = 2.0


class TokenBucket:
    """One connection's token bucket. It may go negative, and the reader then pauses until it has refilled."""

    __slots__ = ("_bytes", "_frames", "_now", "_rates")

    def __init__(self, rates: Rates, now: float) -> None:
        self._rates = rates
        self._now = now
        self._bytes = rates.bytes_per_s * rates.burst_s
        self._frames = rates.frames_per_s * rates.burst_s

    def spend(self, size: int, frames: int, now: float) -> float:
        """Charge for what was just read. Return how many seconds to pause reading, or 0.0 if within the budget."""
        rates, passed = self._rates, now - self._now
        self._now = now
        self._bytes = min(self._bytes + passed * rates.bytes_per_s, rates.bytes_per_s * rates.burst_s) - size
        self._frames = min(self._frames + passed * rates.frames_per_s, rates.frames_per_s * rates.burst_s) - frames
        return max(0.0, -self._bytes / rates.bytes_per_s, -self._frames / rates.frames_per_s)


__getattr__ = names_of(__name__)
