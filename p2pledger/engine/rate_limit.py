"""Per-node rate limits for requests that are expensive to answer (P23).

A syncing node sends its next request as soon as it has a reply, but at most once per `ASK_MS`. Requests can bunch up in
transit, so a small burst is answered, while a flood is not.

Replies are also limited by size, so that a node that requests blocks and batches without reading them cannot starve the
others. A node that is behind can always download faster than the chain grows.
"""

from collections.abc import Iterator

from p2pledger.engine.events import EngineEffect, Transmit
from p2pledger.engine.messages import HeaderRequest, RangeRequest, Status, Transfer
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import NodeId

ASK_MS = 20
"""The average interval between two expensive replies to one node."""
BURST = 8
"""The number of requests answered back to back for a node that has not asked for a while."""
ANSWER_BYTES_PER_MS = 4 * 1024
"""The average rate of blocks and batches for one node, in addition to what `PER_GROWTH` allows."""
PER_GROWTH = 2
"""The extra bytes that each node may download for every byte of new blocks."""
ANSWERS_AHEAD_MS = 1_000
"""How far a node may run ahead of its download allowance, in milliseconds' worth, before its requests are ignored."""
SAVING_MS = 2_000
"""How long a throttled node keeps accumulating its allowance. It normally asks again after one second."""


class RateLimit:
    """Tracks how many replies of each kind, and how many bytes, each node has received recently."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._paid_ms: dict[tuple[NodeId, type], int] = {}
        """The time until which a node's allowance for each kind of request is used up. Each reply adds `ASK_MS`."""
        self._drawn_ms: dict[NodeId, int] = {}
        """The time until which a node's byte allowance is used up, on a clock that new blocks move forward."""
        self._saves_ms: dict[NodeId, int] = {}
        self.grown = 0
        """The bytes of transactions committed since the node started."""

    def allows_request(self, node: NodeId, message: Status | RangeRequest | HeaderRequest | Transfer) -> bool:
        """Count a request against a node's allowance for its kind, and return whether to answer it."""
        key = (node, type(message))
        now = self._timers.monotonic_ms
        paid_ms = max(now, self._paid_ms.get(key, now)) + ASK_MS
        if paid_ms > now + BURST * ASK_MS:
            return False
        self._paid_ms[key] = paid_ms
        return True

    def chain_grew(self, size: int) -> None:
        """Record a new block with `size` bytes of transactions."""
        self.grown += size

    def paid(self, node: NodeId, answer: Iterator[EngineEffect]) -> Iterator[EngineEffect]:
        """Yield a reply and charge the node for its size. If the node is over its limit, the reply is never built."""
        now = self._timers.monotonic_ms + self.grown * PER_GROWTH // ANSWER_BYTES_PER_MS
        drawn_ms = self._drawn_ms.get(node, now)
        if self._timers.monotonic_ms >= self._saves_ms.get(node, 0):
            drawn_ms = max(now, drawn_ms)
        if drawn_ms > now + ANSWERS_AHEAD_MS:
            self._saves_ms[node] = self._timers.monotonic_ms + SAVING_MS
            return
        for effect in answer:
            if isinstance(effect, Transmit):
                drawn_ms += len(effect.transmission.body) // ANSWER_BYTES_PER_MS
            yield effect
        self._drawn_ms[node] = drawn_ms
