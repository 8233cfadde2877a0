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
    """A `Recovery` that ignores the validator's own votes in certificates."""

    def weigh(self, certificate: Certificate, replica: Replica) -> Iterator[Effect]:
        """Let a certificate end a signing pause, but never start one."""
        self.lift(certificate.height, certificate.view)
        return iter(())


def disable_rollback_detection(replica: Replica) -> None:
    """Make a replica ignore its own earlier votes. Call this before it starts."""
    replica.recovery = RollbackBlindRecovery(replica.recovery.answers_needed, is_waiting=False)
