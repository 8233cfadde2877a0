"""Empty blocks for a validator that votes again only above some height (P15, P20).

On a quiet chain it would wait for an hour. Nobody else needs these blocks, so each seat has an allowance: a liar buys
a few hundred, and then no more than a quiet chain has anyway.
"""

from dataclasses import dataclass, field

from p2pledger.engine.peer_activity import Pulse
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import Height, NodeId

EVERY_MS = 100
"""From one empty block to the next, without waiting for agreement on it: it may take as long on slow machines."""
AT_ONCE = 256
"""For one seat that has had none for long: a lost journal takes up to 74, and may be lost again."""
EACH_MS = 60_000
"""In the long run a seat gets one in so long."""


@dataclass(slots=True)
class AwaitedHeights:
    """What each seat has had lately. The primary asks."""

    pulse: Pulse
    timers: Timers
    _paid_ms: dict[NodeId, int] = field(default_factory=dict)
    """Until when the blocks count that were made for a validator: `EACH_MS` each."""
    _due_ms: int = 0

    def draw(self, height: Height) -> bool:
        """Whether to make an empty block now because somebody waits for this height; it is on that seat's account."""
        now = self.timers.monotonic_ms
        latest = now + (AT_ONCE - 1) * EACH_MS
        waiting = [one for one in self.pulse.waiting_for(height) if self._paid_ms.get(one, now) <= latest]
        if not waiting:
            return False
        if now < self._due_ms:
            self.timers.at("build", self._due_ms)
            return False
        self._due_ms = now + EVERY_MS
        for one in waiting:
            self._paid_ms[one] = max(now, self._paid_ms.get(one, now)) + EACH_MS
        return True
