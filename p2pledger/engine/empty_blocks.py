"""Produce empty blocks for a validator that lost its vote journal and can vote again only above a certain height.

On an idle chain that validator would otherwise wait an hour (P15, P20). Nobody else needs these blocks, so each
validator has an allowance: a Byzantine one can trigger a few hundred, and after that no more than an idle chain
produces anyway.
"""

from dataclasses import dataclass, field

from p2pledger.engine.peer_activity import PeerActivity
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import Height, NodeId

EVERY_MS = 100
"""The interval between empty blocks for a waiting validator. The primary does not wait for each to commit, which may
take just as long.
"""
AT_ONCE = 256
"""The burst of empty blocks that one validator may request. Recovering from a lost vote journal takes up to 74, and may
recur.
"""
EACH_MS = 60_000
"""Once its burst is used up, a validator may request one empty block in this interval."""


@dataclass(slots=True)
class EmptyBlockAllowance:
    """The primary's record of how many empty blocks each validator has requested, against its allowance."""

    peer_activity: PeerActivity
    timers: Timers
    _paid_ms: dict[NodeId, int] = field(default_factory=dict)
    """The time until which each validator's allowance is used up. Each block adds `EACH_MS`."""
    _due_ms: int = 0

    def draw(self, height: Height) -> bool:
        """Decide whether to propose an empty block at this height for waiting validators, and charge them if so."""
        now = self.timers.monotonic_ms
        latest = now + (AT_ONCE - 1) * EACH_MS
        waiting = [one for one in self.peer_activity.waiting_for(height) if self._paid_ms.get(one, now) <= latest]
        if not waiting:
            return False
        if now < self._due_ms:
            self.timers.at("build", self._due_ms)
            return False
        self._due_ms = now + EVERY_MS
        for one in waiting:
            self._paid_ms[one] = max(now, self._paid_ms.get(one, now)) + EACH_MS
        return True
