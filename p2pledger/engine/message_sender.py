"""How the replica's words reach other nodes: which message carries them, and to whom."""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from typing import TypeAlias, assert_never

from p2pledger.consensus import effects as do
from p2pledger.consensus.messages import Signed
from p2pledger.consensus.replica import Replica
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.events import EngineEffect, OwnSigned, Transmit
from p2pledger.engine.restart_queries import Inquiries
from p2pledger.gossip import Router
from p2pledger.messages import AWAITED, Agreement, Certified, HeaderRequest, PeerMessage, Status
from p2pledger.primitives.ids import NodeId, ValidatorId

Spoken: TypeAlias = do.SendSigned | do.SendCertificate | do.SendStatus | do.SendInquiry


@dataclass(frozen=True, slots=True)
class Speech:
    """What needs no signature any more, or never did."""

    replica: Replica
    router: Router
    inquiries: Inquiries
    is_stopped: Callable[[], bool]

    def say(self, effect: Spoken) -> Iterator[EngineEffect]:
        """To one validator, or to all."""
        match effect:
            case do.SendSigned():
                return self._send(effect.to, Agreement(effect.signed))
            case do.SendCertificate():
                return self._send(effect.to, Certified(effect.certificate))
            case do.SendStatus():
                return self._stand(None, Status(effect.epoch, effect.view, effect.is_active, effect.committed))
            case do.SendInquiry():
                return self._send(None, self.inquiries.own)
            case _:
                assert_never(effect)

    def directly(self, signed: Signed) -> Transmit | None:
        """What takes our statement to all members, if that needs no relay."""
        if self.is_stopped() or not self.router.reaches_all:
            return None
        [transmission] = self.router.broadcast(Agreement(signed))
        return Transmit(transmission)

    def own(self, event: OwnSigned) -> Iterator[EngineEffect]:
        """Our statement to all, unless it has gone `directly`."""
        return iter(()) if event.is_sent else self._pass(None, Agreement(event.signed))

    def greet(self, node: NodeId) -> Iterator[EngineEffect]:
        """A new neighbour hears where we stand, and then what we ask everybody: it shows us first what it has (P20)."""
        replica = self.replica
        yield from self._stand(node, Status(replica.epoch, *replica.status()))
        if replica.recovery.is_waiting:
            yield from transmit(self.router.send(node, self.inquiries.own))

    def _stand(self, to: NodeId | None, status: Status) -> Iterator[EngineEffect]:
        """Where we stand, and which height we need before we vote again, if we do (P15)."""
        yield from self._pass(to, status)
        height = self.replica.awaited_height()
        if height is not None:
            yield from self._pass(to, HeaderRequest(height, AWAITED))

    def _send(self, to: ValidatorId | None, message: PeerMessage) -> Iterator[EngineEffect]:
        return self._pass(None if to is None else self.replica.validators.node_of(to), message)

    def _pass(self, to: NodeId | None, message: PeerMessage) -> Iterator[EngineEffect]:
        """To one node, or to all."""
        return transmit(self.router.broadcast(message) if to is None else self.router.send(to, message))
