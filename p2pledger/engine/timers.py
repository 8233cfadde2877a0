"""The engine's clock and timers: the time of the current event, and when the engine wants to be woken."""

from p2pledger.engine.events import Now


class Timers:
    """Named deadlines on the monotonic clock. Setting a deadline again replaces it."""

    def __init__(self, now: Now) -> None:
        self.now = now
        self._deadlines: dict[str, int] = {}
        self._is_late = False

    @property
    def monotonic_ms(self) -> int:
        return self.now.monotonic_ms

    def at(self, name: str, monotonic_ms: int) -> None:
        """Set a deadline at a monotonic time."""
        self._deadlines[name] = monotonic_ms

    def after(self, name: str, delay_ms: int) -> None:
        """Set a deadline `delay_ms` from now."""
        self._deadlines[name] = self.now.monotonic_ms + delay_ms

    def is_set(self, name: str) -> bool:
        return name in self._deadlines

    def cancel(self, name: str) -> None:
        self._deadlines.pop(name, None)

    def postpone(self, name: str, delay_ms: int) -> None:
        """Move an existing deadline to `delay_ms` from now. Do nothing if it is not set."""
        if name in self._deadlines:
            self.after(name, delay_ms)

    def extend(self, name: str, by_ms: int) -> None:
        """Move an existing deadline back by `by_ms`. Do nothing if it is not set."""
        if name in self._deadlines:
            self._deadlines[name] += by_ms

    def woke_up_late(self, by_ms: int) -> bool:
        """Tell whether this wake-up is more than `by_ms` late although the previous one was on time.

        That means that the process or its machine was paused. A node that is late repeatedly is merely slow, and gets
        no extra time.
        """
        is_late = self.now.monotonic_ms - (self.next() or self.now.monotonic_ms) > by_ms
        was_late, self._is_late = self._is_late, is_late
        return is_late and not was_late

    def next(self) -> int | None:
        """Return the earliest deadline, or None."""
        return min(self._deadlines.values(), default=None)

    def take_due(self) -> list[str]:
        """Remove the deadlines that have passed, and return their names in sorted order."""
        due = sorted(name for name, at in self._deadlines.items() if at <= self.now.monotonic_ms)
        for name in due:
            del self._deadlines[name]
        return due
