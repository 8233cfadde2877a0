"""Switch off rollback detection in a Byzantine validator's replica.

An honest replica stops signing when it sees a vote of its own that it does not remember (P20). A Byzantine validator
must carry on, whatever it or its twin has signed.
"""

from collections.abc import Iterator

from p2pledger.consensus.effects import Effect
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.recovery import Recovery
from p2pledger.consensus.replica import Replica


class RollbackBlindRecovery(Recovery):
    """A deliberately broken `Recovery`: it does not notice votes of its own that its restored journal lacks."""

    def weigh(self, certificate: Certificate, replica: Replica) -> Iterator[Effect]:
        """Resume signing if this certificate allows it, but never stop signing because of a certificate."""
        self.lift(certificate.height, certificate.view)
        return iter(())


def disable_rollback_detection(replica: Replica) -> None:
    """Make a replica ignore its own earlier votes. Call this before it starts."""
    replica.recovery = RollbackBlindRecovery(replica.recovery.answers_needed, is_waiting=False)
