"""Show the checker whatever an honest node accepts from its peers, in worlds that have a Byzantine validator (I23).

A replica trusts its events, so they are where every lie about consensus must have been stopped. Whatever an engine
has signed itself is left out, which saves most of the time.
"""

from typing import TYPE_CHECKING

from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.messages import Ballot, Certificate, PrePrepare, Signed
from p2pledger.consensus.replica import Replica
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import BatchVerified
from p2pledger.engine.gossip import Transmission
from p2pledger.engine.messages import Relay
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import BatchId, BlockHash, NodeId
from p2pledger.sim.checker.proposals import Approval
from p2pledger.sim.checker.validity import Validity
from p2pledger.sim.checker.violations import VIEWS_KEPT, InvariantBroken

if TYPE_CHECKING:
    from p2pledger.sim.node import SimNode
    from p2pledger.sim.world import World


class AcceptedEvents:
    """Passes the messages and certificates in replicas' events to the checker, each of them once."""

    def __init__(self, validity: Validity) -> None:
        self._validity = validity
        self.known: set[Signed | tuple[Certificate, int] | BatchId] = set()

    def check(self, node: int, epoch: int, event: on.Event) -> None:
        """Raise InvariantBroken if a replica of this epoch must not be given the event."""
        match event:
            case on.Received():
                self._check_message(node, event.verified.signed)
            case on.RestartQueryAnswered():
                for verified in event.own:
                    self._check_message(node, verified.signed)
            case on.CertificateReceived() | on.CaughtUp() if (event.certificate, epoch) not in self.known:
                self._validity.check_commit_certificate(node, encode(event.certificate), epoch)
                self.known.add((event.certificate, epoch))

    def _check_message(self, node: int, signed: Signed) -> None:
        if signed not in self.known:
            self._validity.check_message(node, encode(signed))
            self.known.add(signed)


class EngineWatch:
    """Stands between one honest engine and its replica and router, and changes nothing."""

    def __init__(self, world: "World", node: "SimNode", engine: Engine) -> None:
        self._world, self._node, self._engine = world, node, engine
        self._proposals: dict[BlockHash, do.CheckProposal] = {}
        self._liars = {other.id for other in world.nodes if other.adversary is not None}
        self._origins = frozenset(other.id for other in world.nodes)
        self._on_relay = engine.router.on_relay
        engine.router.on_relay = self._relay  # type: ignore[method-assign]
        self._watch_replica()

    def follow_epoch(self) -> None:
        """Watch the engine's replica, if it has a new one."""
        if self._replica is not self._engine.replica:
            self._watch_replica()

    def _watch_replica(self) -> None:
        self._replica = self._engine.replica
        self._replica.handle = self._handle  # type: ignore[method-assign]

    def check_batch(self, batch: BatchVerified) -> None:
        """Check a batch that has passed the node's verification."""
        known = self._world.accepted.known
        if batch.node in self._liars and batch.id not in known:
            self._world.observer.validity.check_batch(self._node.index, batch.data, self._origins)
            known.add(batch.id)

    def _relay(self, sender: NodeId, relay: Relay) -> tuple[bytes | None, list[Transmission]]:
        content, onward = self._on_relay(sender, relay)
        if sender in self._liars and (content is not None or onward):
            self._world.observer.validity.check_relay(self._node.index, encode(relay))
        return content, onward

    def _handle(self, event: on.Event) -> list[do.Effect]:
        replica = self._replica
        self._world.accepted.check(self._node.index, replica.epoch, event)
        if isinstance(event, on.ProposalChecked) and event.block_hash in self._proposals:
            self._check_proposal(self._proposals.pop(event.block_hash))
        entered = replica.view if replica.is_active else None
        kept = len(replica.ballots) if _is_out_of_range(event, replica) else None
        effects = type(replica).handle(replica, event)
        if kept is not None and len(replica.ballots) > kept:
            raise InvariantBroken(f"8, I10: node {self._node.index} keeps a vote for a distant height or view")
        for effect in effects:
            if isinstance(effect, do.ViewEntered) and effect.view == entered:
                raise InvariantBroken(f"I23: node {self._node.index} accepted a second NEW-VIEW for view {entered}")
            if isinstance(effect, do.CheckProposal) and replica.validators.node_of(replica.primary) in self._liars:
                self._proposals[effect.header.hash] = effect
        return effects

    def _check_proposal(self, asked: do.CheckProposal) -> None:
        node, pool = self._node, self._engine.pool
        found = [pooled.data if (pooled := pool.get(key)) else node.ledger.body(key) for key in asked.header.batches]
        batches = [data for data in found if data is not None]
        if len(batches) == len(found):  # Otherwise a block of this turn has taken some, and they are not written yet.
            approval = Approval(node.index, encode(asked.header), encode(asked.parent), batches, node.moment().wall_ms)
            self._world.observer.proposals.check(approval)


def _is_out_of_range(event: on.Event, replica: Replica) -> bool:
    """Tell whether an event brings a vote or a proposal that the replica must not keep (P23)."""
    if not isinstance(event, on.Received) or not isinstance(vote := event.verified.signed.message, Ballot | PrePrepare):
        return False
    is_in_window = 0 < vote.height - replica.committed <= replica.parameters.window
    return not is_in_window or abs(vote.view - replica.view) > VIEWS_KEPT
