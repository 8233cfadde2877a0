"""States on their way from node to node: what this one shows to others, and what it takes when it has to (P21)."""

from collections.abc import Iterator

from p2pledger.chain.genesis import Founding
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import LedgerStore, Shelf
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.statesync.fetch import StateTaker
from p2pledger.engine.statesync.serve import SCANS_MAX, Showing
from p2pledger.engine.timers import Timers
from p2pledger.gossip import Router
from p2pledger.messages import (
    HeaderRequest,
    PairsRequest,
    PastRequest,
    RowsRequest,
    Transfer,
)
from p2pledger.primitives.ids import Height, NodeId


class Transfers:
    """Both sides."""

    def __init__(
        self,
        founding: Founding,
        executor: Executor,
        ledger: LedgerStore,
        shelf: Shelf | None,
        router: Router,
        timers: Timers,
        limit: RateLimit,
    ) -> None:
        """Without a shelf nothing is taken."""
        self._showing = Showing(executor, ledger, timers, limit)
        self._taking = None if shelf is None else StateTaker(founding, executor, ledger, router, timers, shelf)
        self._router = router
        self._limit = limit

    def shown(self) -> Height | None:
        """The checkpoint that others take from here now."""
        return self._showing.height

    def due(self, is_stuck: bool) -> Iterator[EngineEffect]:
        """`is_stuck`: nobody has the blocks that this node needs next."""
        self._showing.close_due()
        if is_stuck and self._taking is not None:
            yield from self._taking.ask()

    def hear(self, node: NodeId, message: Transfer | HeaderRequest) -> Iterator[EngineEffect]:
        """A question, within bounds (P23), or an answer. Over a link only: relaying a state would burden everybody."""
        if node not in self._router.links and node not in self._router.served:
            return
        match message:
            case HeaderRequest():
                if self._limit.may_ask(node, message):
                    yield from self._answer(node, None)
            case Transfer(part=PastRequest() | PairsRequest() | RowsRequest() as request):
                if self._limit.may_ask(node, message) and self._has_room(node, request):
                    yield from self._limit.paid(node, self._answer(node, request))
            case Transfer(part=answer) if self._taking is not None:
                yield from self._taking.hear(node, answer)  # type: ignore[arg-type]

    def _has_room(self, node: NodeId, request: PastRequest | PairsRequest | RowsRequest) -> bool:
        """Few get rows at a time. Observers leave half of the room for members, which cannot vote without a state."""
        observers = self._router.served.keys()
        if node not in observers or not isinstance(request, RowsRequest):
            return True
        return self._showing.rows_go_to(observers - {node}) < SCANS_MAX // 2

    def _answer(self, node: NodeId, request: PastRequest | PairsRequest | RowsRequest | None) -> Iterator[EngineEffect]:
        answer = self._showing.shown() if request is None else self._showing.answer(node, request)
        if answer is not None:
            yield from transmit(self._router.send(node, Transfer(answer)))
