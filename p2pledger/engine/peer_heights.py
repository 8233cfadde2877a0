"""Compare our height with peers' certificates and statuses, so that whoever is ahead helps the other catch up (P16)."""

from collections.abc import Iterator
from dataclasses import dataclass

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.events import CertificateReceived, PeerStatus
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.replica import Replica
from p2pledger.engine.catchup import Catchup
from p2pledger.engine.dissemination import transmit
from p2pledger.engine.epochs import end_of
from p2pledger.engine.events import EngineEffect
from p2pledger.engine.forks import check_certificate_for_fork
from p2pledger.engine.gossip import Router
from p2pledger.engine.messages import Certified, Status
from p2pledger.engine.ports import LedgerStore
from p2pledger.engine.proposer import Tell
from p2pledger.engine.view_follower import ViewFollower
from p2pledger.primitives.ids import NodeId


@dataclass(frozen=True, slots=True)
class PeerHeights:
    """Handles the certificates and statuses that peers send."""

    charters: EpochConfigs
    replica: Replica
    router: Router
    ledger: LedgerStore
    catchup: Catchup
    following: ViewFollower
    tell: Tell

    def on_certificate(self, node: NodeId, certificate: Certificate) -> Iterator[EngineEffect]:
        """Verify and act on a commit certificate that is news to us.

        Raise InvalidInput if it is forged, and ForkError if it contradicts a block that we have committed.
        """
        check_certificate_for_fork(certificate, self.charters, self.ledger)
        replica, syncer = self.replica, self.catchup.syncer
        if replica.wants_certificate(certificate):
            check_certificate(certificate, self.charters.chain, replica.validators)
            syncer.shows(node, certificate.height)
            if syncer.follows and certificate.height > replica.committed:
                yield from self.catchup.aim(certificate)
            else:
                yield from self.tell(CertificateReceived(certificate))
        elif syncer.follows and self._is_known(certificate):
            syncer.shows(node, certificate.height)

    def _is_known(self, certificate: Certificate) -> bool:
        record = self.ledger.block(certificate.height) if certificate.height <= self.ledger.tip() else None
        return record is not None and record.header.hash == certificate.block_hash

    def on_status(self, node: NodeId, status: Status) -> Iterator[EngineEffect]:
        """Handle a peer's status message, and send the peer a commit certificate if it is behind or is an observer."""
        replica, certificate = self.replica, self.replica.committed_certificate
        if node in self.router.served:
            self.router.served[node] = status.committed
        if status.epoch < replica.epoch:
            certificate = end_of(status.epoch, self.charters, self.ledger)
        elif (author := replica.validators.of_node(node)) is not None:
            self.following.on_peer_status(author, status)
            yield from self.tell(PeerStatus(author, status.epoch, status.view, status.is_active, status.committed))
            return
        elif status.committed >= replica.committed and node not in self.router.served:
            return
        if certificate is not None:
            yield from transmit(self.router.send(node, Certified(certificate)))
