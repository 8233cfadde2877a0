"""What observers get from this node: they ask for the next block before it is there, and have it as soon as it is."""

from collections.abc import Callable, Iterator

from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, ObserverLinked
from p2pledger.engine.ports import LedgerStore
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.timers import Timers
from p2pledger.gossip import Router, Transmission
from p2pledger.messages import RangeReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height, NodeId

DEADLINE = "observers"
SOON_MS = 5
"""After a block: by then it is in the ledger, and blocks that follow each other closely go out together."""


class Serving:
    """The observers that are linked to this node. Each costs a reply per block, made once for all."""

    def __init__(self, router: Router, ledger: LedgerStore, timers: Timers, limit: RateLimit) -> None:
        self._router = router
        self._ledger = ledger
        self._timers = timers
        self._limit = limit
        self._waiting: dict[NodeId, Height] = {}

    def link(self, event: ObserverLinked) -> Iterator[EngineEffect]:
        """It may ask from now on, or is gone."""
        if event.is_up:
            self._router.served[event.node] = Height(0)
        else:
            self._router.served.pop(event.node, None)
            self._waiting.pop(event.node, None)
        return iter(())

    def wait(self, node: NodeId, start: Height) -> None:
        """There is nothing to tell yet from this block on. Members hear of new blocks by themselves.

        Who asks may be a little ahead, by what another source gave it.
        """
        if node in self._router.served and 0 < start <= self._ledger.tip() + 1 + limits.WINDOW_MAX:
            self._waiting[node] = start
            self._router.served[node] = Height(start - 1)

    def block_came(self) -> None:
        """It is being written."""
        if self._waiting and not self._timers.is_set(DEADLINE):
            self._timers.after(DEADLINE, SOON_MS)

    def due(self, reply_from: Callable[[Height], RangeReply | None]) -> Iterator[EngineEffect]:
        """Tell everybody who waits for what is there now."""
        for start in sorted(set(self._waiting.values())):
            reply = reply_from(start)
            if reply is None:
                continue
            body = encode(reply)
            for node in [node for node, waited in self._waiting.items() if waited == start]:
                del self._waiting[node]
                yield from self._limit.paid(node, transmit([Transmission((node,), body)]))
