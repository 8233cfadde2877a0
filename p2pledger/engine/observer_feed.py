"""Feed blocks to observers. An observer asks for the next block in advance, and gets it as soon as it is committed."""

from collections.abc import Callable, Iterator

from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, ObserverLinked
from p2pledger.engine.gossip import Router, Transmission
from p2pledger.engine.messages import RangeReply
from p2pledger.engine.ports import LedgerStore
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height, NodeId

DEADLINE = "observers"
SOON_MS = 5
"""The delay between a commit and sending the block to observers. By then the block is in the ledger, and blocks in
quick succession are sent together.
"""


class ObserverFeed:
    """The observers that are connected to this node. Each gets one reply per block, which is built once for all."""

    def __init__(self, router: Router, ledger: LedgerStore, timers: Timers, limit: RateLimit) -> None:
        self._router = router
        self._ledger = ledger
        self._timers = timers
        self._limit = limit
        self._waiting: dict[NodeId, Height] = {}

    def link(self, event: ObserverLinked) -> Iterator[EngineEffect]:
        """Add an observer that has connected, or remove one that has disconnected."""
        if event.is_up:
            self._router.served[event.node] = Height(0)
        else:
            self._router.served.pop(event.node, None)
            self._waiting.pop(event.node, None)
        return iter(())

    def wait(self, node: NodeId, start: Height) -> None:
        """Remember that an observer wants the blocks from `start`, which do not exist yet. Ignore members.

        The observer may be slightly ahead of us, because it also has other sources.
        """
        if node in self._router.served and 0 < start <= self._ledger.tip() + 1 + limits.WINDOW_MAX:
            self._waiting[node] = start
            self._router.served[node] = Height(start - 1)

    def on_block(self) -> None:
        """Schedule the replies to waiting observers for a block that is being written."""
        if self._waiting and not self._timers.is_set(DEADLINE):
            self._timers.after(DEADLINE, SOON_MS)

    def due(self, reply_from: Callable[[Height], RangeReply | None]) -> Iterator[EngineEffect]:
        """Send the available blocks to every observer that is waiting for them."""
        for start in sorted(set(self._waiting.values())):
            reply = reply_from(start)
            if reply is None:
                continue
            body = encode(reply)
            for node in [node for node, waited in self._waiting.items() if waited == start]:
                del self._waiting[node]
                yield from self._limit.paid(node, transmit([Transmission((node,), body)]))
