"""Questions that draw costly answers, and how often each node may ask them (P23).

Who asks range by range asks again as soon as it has an answer, and no sooner than `ASK_MS` after its last question. On
their way two questions may come closer together than they were asked, so a few at once are answered; a flood is not.
What a node draws is paid for by its size as well: blocks and batches for one that does not read them must not cost the
others their blocks. Who is behind may draw faster than the chain grows, however fast that is.
"""

from collections.abc import Iterator

from p2pledger.engine.events import EngineEffect, Transmit
from p2pledger.engine.timers import Timers
from p2pledger.messages import HeaderRequest, RangeRequest, Status, Transfer
from p2pledger.primitives.ids import NodeId

ASK_MS = 20
"""Between two costly answers to one node, in the long run."""
BURST = 8
"""Answered at once to who has not asked for a while."""
ANSWER_BYTES_PER_MS = 4 * 1024
"""Of blocks and batches for one node, in the long run, beside what `PER_GROWTH` grants."""
PER_GROWTH = 2
"""Bytes that each node may draw in addition for every byte of new blocks."""
ANSWERS_AHEAD_MS = 1_000
"""Drawn beyond that, before further questions go unanswered."""
SAVING_MS = 2_000
"""Who went unanswered asks again a second later, and keeps for so long what it could have drawn meanwhile."""


class RateLimit:
    """When each node last drew an answer of each kind, and how much."""

    def __init__(self, timers: Timers) -> None:
        self._timers = timers
        self._paid_ms: dict[tuple[NodeId, type], int] = {}
        """Until when the answers of each kind count that a node has had: `ASK_MS` each."""
        self._drawn_ms: dict[NodeId, int] = {}
        """Until when the bytes count that a node has had, by a clock that new blocks put forward."""
        self._saves_ms: dict[NodeId, int] = {}
        self.grown = 0
        """Bytes of blocks since the start."""

    def may_ask(self, node: NodeId, message: Status | RangeRequest | HeaderRequest | Transfer) -> bool:
        """Whether a node may draw another costly answer of this kind already; a flood of questions goes unanswered."""
        key = (node, type(message))
        now = self._timers.monotonic_ms
        paid_ms = max(now, self._paid_ms.get(key, now)) + ASK_MS
        if paid_ms > now + BURST * ASK_MS:
            return False
        self._paid_ms[key] = paid_ms
        return True

    def chain_grew(self, size: int) -> None:
        """By a block with so many bytes of transactions."""
        self.grown += size

    def paid(self, node: NodeId, answer: Iterator[EngineEffect]) -> Iterator[EngineEffect]:
        """An answer with blocks or batches, unless the node has drawn too many lately: then it is not even made."""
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
