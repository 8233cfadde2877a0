"""The kinds of transaction that a benchmark sends, and the populations that sign them before measurement starts."""

from p2pledger.demo.population import HEALTH_MIX, PlannedTransaction, Population
from p2pledger.demo.workload_population import KIND, WorkloadPopulation
from p2pledger.primitives.codec import encode

__all__ = ["HEALTH_MIX", "KINDS", "PlannedTransaction", "Population", "WorkloadPopulation", "packed"]

KINDS = ("record", "access", "consent", "revoke", "identity", KIND)


def packed(number: int, planned: PlannedTransaction) -> bytes:
    """Encode a transaction for a load process's plan."""
    return encode((number, KINDS.index(planned.kind), planned.session, planned.account, planned.nonce, planned.data))
