"""Send the replica's output to other nodes, choosing the wire message and the recipients."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeAlias, assert_never

from p2pledger.consensus import effects as do
from p2pledger.consensus.messages import Signed
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, OwnSigned, Transmit
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import AWAITED, Agreement, Certified, HeaderRequest, PeerMessage, Status
from p2pledger.engine.restart_queries import RestartQueries
from p2pledger.primitives.ids import NodeId, ValidatorId

Spoken: TypeAlias = do.SendSigned | do.SendCertificate | do.SendStatus | do.SendInquiry


@dataclass(frozen=True, slots=True)
class MessageSender:
    """Sends the replica's messages that are already signed or need no signature."""

    replica: Replica
    router: Router
    inquiries: RestartQueries
    is_stopped: Callable[[], bool]

    def say(self, effect: Spoken) -> Iterator[EngineEffect]:
        """Perform one of the replica's send effects, to one validator or to all."""
        match effect:
            case do.SendSigned():
                return self._send(effect.to, Agreement(effect.signed))
            case do.SendCertificate():
                return self._send(effect.to, Certified(effect.certificate))
            case do.SendStatus():
                return self._send_status(None, Status(effect.epoch, effect.view, effect.is_active, effect.committed))
            case do.SendInquiry():
                return self._send(None, self.inquiries.own)
            case _:
                assert_never(effect)

    def directly(self, signed: Signed) -> Transmit | None:
        """Return the effect that sends our signed message to all members, or None if it would need a relay."""
        if self.is_stopped() or not self.router.reaches_all:
            return None
        [transmission] = self.router.broadcast(Agreement(signed))
        return Transmit(transmission)

    def own(self, event: OwnSigned) -> Iterator[EngineEffect]:
        """Broadcast our signed message, unless the driver has already sent it through `directly`."""
        return iter(()) if event.is_sent else self._route(None, Agreement(event.signed))

    def greet(self, node: NodeId) -> Iterator[EngineEffect]:
        """Send a newly connected peer our status, and then any open inquiry about what we signed before a restart.

        In this order, the peer shows us its progress before it answers the inquiry (P20).
        """
        replica = self.replica
        yield from self._send_status(node, Status(replica.epoch, *replica.status()))
        if replica.recovery.is_waiting:
            yield from transmit(self.router.send(node, self.inquiries.own))

    def _send_status(self, to: NodeId | None, status: Status) -> Iterator[EngineEffect]:
        """Send our status and, if we are silenced, the height that we need before we can vote again (P15)."""
        yield from self._route(to, status)
        height = self.replica.awaited_height()
        if height is not None:
            yield from self._route(to, HeaderRequest(height, AWAITED))

    def _send(self, to: ValidatorId | None, message: PeerMessage) -> Iterator[EngineEffect]:
        return self._route(None if to is None else self.replica.validators.node_of(to), message)

    def _route(self, to: NodeId | None, message: PeerMessage) -> Iterator[EngineEffect]:
        """Send a message to one node, or to all if `to` is None."""
        return transmit(self.router.broadcast(message) if to is None else self.router.send(to, message))
