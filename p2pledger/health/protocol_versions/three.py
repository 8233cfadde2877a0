"""Protocol version 3: version 2 with the contracts that are added or replaced here.

This version is final. `tests/releases/protocol_versions` replays its recorded chains, and any change belongs in the
next version.
"""

from collections.abc import Sequence

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfig
from p2pledger.execution import epoch_configs, tree_depth
from p2pledger.execution.addresses import Publishing
from p2pledger.execution.contract import Call, Contracts
from p2pledger.execution.governance import Governance, Periods, ProposeParameters
from p2pledger.health import parameters
from p2pledger.health.access import leases, migration
from p2pledger.health.access.log_format import PatientLogs
from p2pledger.health.consent import blocks
from p2pledger.health.deployed import calls
from p2pledger.health.deployed import proposals as contract_proposals
from p2pledger.health.enrolment import claims, desk_recovery, merges, paper, policy
from p2pledger.health.enrolment import contracts as enrolment_contracts
from p2pledger.health.identity import personal_groups
from p2pledger.health.identity.electorate import Organisations
from p2pledger.health.identity.organisation_proposals import Voting
from p2pledger.health.key_release import deposit_usage
from p2pledger.health.policies import contracts as policy_contracts
from p2pledger.health.protocol_versions import two
from p2pledger.primitives.codec import Record
from p2pledger.state.view import StateView, Writes


class ThirdApplication(two.GovernedApplication):
    """The application for protocol version 3."""

    line_store_format = PatientLogs()

    def opening_writes(self, state: StateView) -> Writes:
        """Return the writes for an upgrade from protocol version 2. Those of the upgrade to 2 are not repeated."""
        return migration.opening_writes(state)

    def epoch_writes(self, charter: EpochConfig, state: StateView) -> Writes:
        """Return the writes for a new epoch: its parameters, and a deposit table for its validators."""
        return {**parameters.genesis_writes(charter.parameters), **deposit_usage.table_for_validators(charter, state)}

    def closing_writes(self, header: Header, written: Writes, state: StateView) -> Writes:
        """Return the writes that end every block: expiry, and the next steps in moving lines and deepening the tree."""
        deepened = tree_depth.step_writes(epoch_configs.present(header.height, state).parameters, state)
        return {**migration.closing_writes(header, written, state), **deepened}

    def is_migrating(self, state: StateView) -> bool:
        """Tell whether old log lines are being moved, or the state tree is being deepened."""
        return migration.is_running(state) or tree_depth.is_changing(state)

    def own_proposals(self, state: StateView) -> Sequence[int]:
        """Return the numbers of the open proposals about deployments, which a node adopts after their notice period."""
        return contract_proposals.open_numbers(state)

    def opens_account(self, operations: Sequence[Record], call: Call, state: StateView) -> bool:
        """Return whether a sender without an account may open one with this transaction.

        Besides the senders that protocol version 2 allows, a patient with a valid claim or recovery code may.
        """
        first = operations[0] if operations else None
        if isinstance(first, claims.PatientClaim | desk_recovery.PatientReclaim):
            return len(operations) == 1 and bool(self.execute(first, call, state).writes)
        return super().opens_account(operations, call, state)


def governance_contracts(periods: Periods) -> Contracts:
    """Return the contracts for proposals and votes."""
    governance = Governance(Organisations(), periods)
    others: Contracts = {
        **governance.contracts,
        ProposeParameters: governance.propose_parameters,
        **Voting(governance).contracts,
    }
    return {**others, **contract_proposals.ContractVoting(governance, others).contracts}


CONTRACTS: Contracts = {
    **two.CONTRACTS,
    **enrolment_contracts.CONTRACTS,
    **paper.CONTRACTS,
    **policy.CONTRACTS,
    **claims.CONTRACTS,
    **desk_recovery.CONTRACTS,
    **blocks.CONTRACTS,
    **personal_groups.CONTRACTS,
    **merges.CONTRACTS,
    **policy_contracts.CONTRACTS,
    **leases.CONTRACTS,
    **calls.CONTRACTS,
    **governance_contracts(two.PERIODS),
    **Publishing(Organisations()).contracts,
}


def rules_with(periods: Periods) -> ThirdApplication:
    """Return protocol version 3 with other time periods for governance proposals, for use in tests."""
    return ThirdApplication({**CONTRACTS, **governance_contracts(periods)})


RULES = ThirdApplication(CONTRACTS)
