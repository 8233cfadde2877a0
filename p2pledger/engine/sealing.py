"""Decide when an idle chain needs empty blocks to *seal* its results, that is, to publish their roots (P15).

Sealing takes two blocks, so it triples the cost of a transaction that travels alone. Protocol versions 1 and 2 always
seal. From version 3 on, the chain seals only when somebody wants a proof, or after `UNSEALED_MS_MAX`.

Requests need no allowance: a Byzantine node that keeps asking causes no more blocks than version 2 makes anyway.
"""

from collections.abc import Iterator

from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import Dissemination, transmit
from p2pledger.engine.events import EngineEffect
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import SealRequest
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, NodeId, View

ON_DEMAND_FROM_VERSION = 3
"""Nodes of release 0.2.0 replace a primary that does not seal. They cannot run version 3."""
UNSEALED_MS_MAX = 60_000
"""How long results may stay unsealed. This bounds what cannot be proven if the chain loses its quorum."""
_DEADLINE = "sealing"


class SealPolicy:
    """Tracks up to which height proofs are wanted, and passes that on to the other nodes. It lasts for one epoch."""

    def __init__(
        self, replica: Replica, executor: Executor, batches: Dissemination, router: Router, timers: Timers
    ) -> None:
        self._replica = replica
        self._executor = executor
        self._batches = batches
        self._router = router
        self._timers = timers
        self._is_on_demand = replica.charter.rules >= ON_DEMAND_FROM_VERSION
        self._wanted = Height(replica.charter.boundary.height + 1)
        """We want a checkpoint at or above this height. Every node wants one at the start of an epoch."""
        self._wanted_here = Height(0)
        """The same, counting only this node's own clients and observers."""
        self._asked: tuple[View, Height] | None = None
        """The view and the last checkpoint when we last sent a request."""
        self._retry_ms = 0
        self._unsealed: tuple[Height, int] | None = None
        """The last checkpoint, and since when there have been results above it."""
        self._idle: tuple[Height, int] | None = None
        """While the chain is idle and unsealed: its height, and when sealing may begin."""
        self._put_off = Height(0)

    def is_due(self, published: Height) -> bool:
        """Tell whether an empty block must follow a header that lists the roots up to the height `published`."""
        executor = self._executor
        if not executor.has_unpublished_roots(published):
            return False
        # A checkpoint's root is always published, because snapshots and state sync depend on it.
        return not self._is_on_demand or executor.checkpoint > published or self._wanted > executor.checkpoint

    def earliest_ms(self) -> int:
        """Return when a seal that is due may begin. After a lone transaction, no other is worth waiting for."""
        return self._batches.ordered_ms if self._is_on_demand and self._batches.was_alone else self._quiet_ms()

    def _quiet_ms(self) -> int:
        """Return when the chain will have been idle for long enough to be sealed.

        We wait as long as the last transactions took, because their clients send the next ones only then. The wait
        stays well below the view change timeout (P8).
        """
        waited_ms = min(self._batches.waited_ms, self._replica.parameters.timeout_ms // 4)
        return self._batches.ordered_ms + max(limits.QUIET_MS, waited_ms)

    def put_off(self, now_ms: int) -> Height:
        """Return the last height at which the chain was idle for long enough to be sealed, but had not been."""
        return self._idle[0] if self._idle is not None and self._idle[1] <= now_ms else self._put_off

    def needs_request(self, height: Height) -> bool:
        """Tell whether `want` would change anything."""
        return self._is_on_demand and height > max(self._wanted_here, self._executor.checkpoint) and self._is_unsealed

    def want(self, height: Height) -> None:
        """Record that a client of this node wants a proof of an executed height."""
        self._wanted_here = max(self._wanted_here, height)
        self._wanted = max(self._wanted, height)

    def hear(self, node: NodeId, request: SealRequest) -> None:
        """Record another node's request. It may be a little ahead of us, but cannot ask for the distant future."""
        height = Height(min(request.height, self._executor.executed + limits.WINDOW_MAX))
        if node in self._router.served:
            self.want(height)
        self._wanted = max(self._wanted, height)

    @property
    def _is_unsealed(self) -> bool:
        """Whether there are results above the last checkpoint. An empty block after them would be a checkpoint."""
        return not self._executor.last.is_empty and self._executor.checkpoint < self._executor.executed

    def update(self) -> Iterator[EngineEffect]:
        """Follow the chain's progress, and send a request if one is due. The engine calls this after every event."""
        if not self._is_on_demand:
            return
        executor, now_ms = self._executor, self._timers.monotonic_ms
        self._put_off, self._idle = self.put_off(now_ms), None
        if len(self._batches.pool) or not self._is_unsealed:  # Another block is coming anyway, or none is needed.
            self._asked = None
            self._timers.cancel(_DEADLINE)
            return
        self._idle = executor.executed, self._quiet_ms()
        if self._unsealed is None or self._unsealed[0] != executor.checkpoint:
            self._unsealed = executor.checkpoint, now_ms
        latest_ms = self._unsealed[1] + UNSEALED_MS_MAX
        if latest_ms <= now_ms:
            self._wanted = max(self._wanted, executor.executed)
        if self._wanted <= executor.checkpoint:
            self._timers.at(_DEADLINE, latest_ms)
        elif not self._replica.is_primary:
            yield from self._ask()

    def _ask(self) -> Iterator[EngineEffect]:
        """Send our request, and repeat it to everybody for as long as nothing happens.

        A request that we have only heard goes to the primary, because our view change timer now runs. Otherwise a
        Byzantine node could depose a correct primary by asking everybody else.
        """
        replica, checkpoint, now_ms = self._replica, self._executor.checkpoint, self._timers.monotonic_ms
        is_first = self._asked != (replica.view, checkpoint)
        if is_first or self._retry_ms <= now_ms:
            self._asked, self._retry_ms = (replica.view, checkpoint), now_ms + replica.parameters.timeout_ms // 2
            request = SealRequest(Height(checkpoint + 1))
            if is_first and self._wanted_here <= checkpoint:
                yield from transmit(self._router.send(replica.validators.node_of(replica.primary), request))
            else:
                yield from transmit(self._router.broadcast(request))
        self._timers.at(_DEADLINE, self._retry_ms)
