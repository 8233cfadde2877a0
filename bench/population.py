"""The kinds of transaction that a benchmark sends, and the populations that sign them before measurement starts."""

from collections.abc import Sequence

from bench.scenario import Stage
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.demo.population import HEALTH_MIX, PlannedTransaction, Population
from p2pledger.demo.workload_population import KIND, WorkloadPopulation, application_of
from p2pledger.execution.contract import Rulebook
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.primitives.codec import encode
from p2pledger.sim.workload import load_workload
from p2pledger.wallet.keyring import OrganisationWallet

__all__ = [
    "HEALTH_MIX",
    "KINDS",
    "PlannedTransaction",
    "Population",
    "WorkloadPopulation",
    "application_setting",
    "packed",
    "population_of",
    "rulebook_of",
]

KINDS = ("record", "access", "consent", "revoke", "identity", "credential", KIND, "lease", "close")


def population_of(
    stage: Stage, founding: VerifiedGenesis, members: Sequence[OrganisationWallet], seed: int, now_ms: int
) -> Population | WorkloadPopulation:
    """Return the senders of a stage's transactions. Only `organisation` and `account` of a member are used."""
    if stage.has_own_workload:
        return WorkloadPopulation(founding, members, load_workload(stage.workload), seed, now_ms)
    return Population(founding, members, max(stage.senders, len(members)), stage.patients, seed, now_ms)


def rulebook_of(stage: Stage) -> Rulebook:
    """Return the application that a stage's validators run, for each protocol version."""
    return load_workload(stage.workload).rulebook if application_setting(stage) else KNOWN


def application_setting(stage: Stage) -> str:
    """Return the setting `node.application` for a stage's validators, or "" if they run the health application."""
    return application_of(load_workload(stage.workload), stage.workload) if stage.has_own_workload else ""


def packed(number: int, planned: PlannedTransaction) -> bytes:
    """Encode a transaction for a load process's plan."""
    return encode((number, KINDS.index(planned.kind), planned.session, planned.account, planned.nonce, planned.data))
