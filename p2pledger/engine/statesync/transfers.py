"""Route state sync messages to the side that serves our state or the side that downloads one (P21)."""

from collections.abc import Iterator

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import (
    GroupsRequest,
    HeaderRequest,
    PairsRequest,
    PastRequest,
    RowsRequest,
    Transfer,
)
from p2pledger.engine.ports import LedgerStore, StagingStore
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.statesync.fetch import StateFetcher
from p2pledger.engine.statesync.serve import SCANS_MAX, StateServer
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import Height, NodeId


class Transfers:
    """The serving and downloading sides of state sync."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        executor: Executor,
        ledger: LedgerStore,
        staging: StagingStore | None,
        router: Router,
        timers: Timers,
        limit: RateLimit,
    ) -> None:
        """Without a staging store (`staging`), the node serves its state but never downloads one."""
        self._showing = StateServer(executor, ledger, timers, limit)
        self._taking = None if staging is None else StateFetcher(founding, executor, ledger, router, timers, staging)
        self._router = router
        self._limit = limit

    def shown(self) -> Height | None:
        """Return the checkpoint that we are currently serving, if any."""
        return self._showing.height

    def due(self, is_stuck: bool) -> Iterator[EngineEffect]:
        """Do any state sync work that is due. Download only if `is_stuck`: no peer has the blocks that we need next."""
        self._showing.close_due()
        if is_stuck and self._taking is not None:
            yield from self._taking.ask()

    def hear(self, node: NodeId, message: Transfer | HeaderRequest) -> Iterator[EngineEffect]:
        """Handle a rate-limited request (P23) or a reply. Only direct peers are served, as relaying a state
        is costly.
        """
        if node not in self._router.links and node not in self._router.served:
            return
        match message:
            case HeaderRequest():
                if self._limit.allows_request(node, message):
                    yield from self._answer(node, None)
            case Transfer(part=PastRequest() | PairsRequest() | GroupsRequest() | RowsRequest() as request):
                if self._limit.allows_request(node, message) and self._has_room(node, request):
                    yield from self._limit.paid(node, self._answer(node, request))
            case Transfer(part=answer) if self._taking is not None:
                yield from self._taking.hear(node, answer)  # type: ignore[arg-type]

    def _has_room(self, node: NodeId, request: PastRequest | PairsRequest | GroupsRequest | RowsRequest) -> bool:
        """Tell whether a node may download rows. Observers get half the slots, because members need a state to vote."""
        observers = self._router.served.keys()
        if node not in observers or not isinstance(request, RowsRequest):
            return True
        return self._showing.count_downloading(observers - {node}) < SCANS_MAX // 2

    def _answer(
        self, node: NodeId, request: PastRequest | PairsRequest | GroupsRequest | RowsRequest | None
    ) -> Iterator[EngineEffect]:
        answer = self._showing.shown() if request is None else self._showing.answer(node, request)
        if answer is not None:
            yield from transmit(self._router.send(node, Transfer(answer)))
