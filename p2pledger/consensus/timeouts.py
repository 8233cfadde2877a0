"""The replica's view change timeout (P8) and retransmission timer (P16), with exponential backoff.

This module only returns the effects that set and stop timers. The engine owns the clock.
"""

from collections.abc import Iterator
from dataclasses import dataclass, field

from p2pledger.chain.genesis import Parameters
from p2pledger.consensus import effects as do
from p2pledger.consensus.effects import Effect


@dataclass(slots=True)
class Timer:
    """One timer. Starting it again invalidates the earlier run."""

    generation: int = 0
    is_running: bool = False

    def start(self) -> int:
        """Start the timer, and return a generation number that tells this run from earlier ones."""
        self.generation += 1
        self.is_running = True
        return self.generation

    def stop(self) -> None:
        """Stop the timer, so that a late firing is ignored."""
        self.generation += 1
        self.is_running = False

    def fires(self, generation: int) -> bool:
        """Tell whether a firing belongs to the timer's current run, and end that run if it does."""
        if not self.is_running or generation != self.generation:
            return False
        self.is_running = False
        return True


def progress_delay_ms(base_ms: int, cap_ms: int, failures: int) -> int:
    """Return the view change timeout: the base doubled for each consecutive view without a commit, up to the cap."""
    return int(min(cap_ms, base_ms * 2 ** min(failures, 32)))


def retransmit_delay_ms(base_ms: int, cap_ms: int, repeats: int) -> int:
    """Return the retransmission delay: half the base timeout, doubled for each repeat, up to the cap."""
    return int(min(cap_ms, max(1, base_ms // 2) * 2 ** min(repeats, 32)))


@dataclass(slots=True)
class ViewTimers:
    """A replica's two timers and their backoff counters."""

    parameters: Parameters
    progress: Timer = field(default_factory=Timer)
    retransmit: Timer = field(default_factory=Timer)
    failures: int = 0
    """The number of consecutive views without a commit."""
    repeats: int = 0

    def demand_progress(self, is_wanted: bool) -> Iterator[Effect]:
        """Start or stop the view change timer, so that it runs exactly while the replica expects progress (P8)."""
        if is_wanted and not self.progress.is_running:
            base_ms, cap_ms = self.parameters.timeout_ms, self.parameters.timeout_cap_ms
            yield do.SetTimer("progress", self.progress.start(), progress_delay_ms(base_ms, cap_ms, self.failures))
        elif not is_wanted:
            yield from self.stop_progress()

    def stop_progress(self) -> Iterator[Effect]:
        """Stop the progress timer if it is running."""
        if self.progress.is_running:
            self.progress.stop()
            yield do.StopTimer("progress")

    def rearm(self) -> Iterator[Effect]:
        """Schedule the next retransmission, with backoff (P16)."""
        base_ms, cap_ms = self.parameters.timeout_ms, self.parameters.timeout_cap_ms
        yield do.SetTimer("retransmit", self.retransmit.start(), retransmit_delay_ms(base_ms, cap_ms, self.repeats))

    def height_committed(self) -> Iterator[Effect]:
        """Reset both timers and their backoff after a commit in which we took part."""
        self.failures = self.repeats = 0
        yield from self.stop_progress()
        yield from self.rearm()

    def others_committed(self) -> Iterator[Effect]:
        """Reset only the progress timer after a commit without our votes, so that we keep resending our
        status (P16).
        """
        self.failures = 0
        yield from self.stop_progress()

    def view_left(self) -> Iterator[Effect]:
        """Double the next timeout after a failed view, and restart retransmission."""
        self.failures += 1
        self.repeats = 0
        yield from self.stop_progress()
        yield from self.rearm()
