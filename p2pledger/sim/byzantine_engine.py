"""A liar pays no attention to what it, or its twin, has said: the honest code would fall silent over it (P20)."""

from collections.abc import Iterator

from p2pledger.consensus.effects import Effect
from p2pledger.consensus.messages import Certificate
from p2pledger.consensus.recovery import Recovery
from p2pledger.consensus.replica import Replica


class Heedless(Recovery):
    """Looks past its own votes in certificates."""

    def weigh(self, certificate: Certificate, replica: Replica) -> Iterator[Effect]:
        """Whether it ends a silence, and nothing else."""
        self.lift(certificate.height, certificate.view)
        return iter(())


def make_heedless(replica: Replica) -> None:
    """Before its start."""
    replica.recovery = Heedless(replica.recovery.answers_needed, is_waiting=False)
