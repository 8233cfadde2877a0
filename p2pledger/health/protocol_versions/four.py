"""Protocol version 4: version 3 with the contracts that are added or replaced here.

This version is final. `tests/releases/protocol_versions` replays its recorded chains, and any change belongs in the
next version.
"""

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from functools import partial

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import Transaction
from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.execution.governance import Governance, Periods, Propose, Ready
from p2pledger.health import standing
from p2pledger.health.access import break_glass, emergency_sequences, leases, quotas
from p2pledger.health.consent import granting, proxy_contracts
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.deployed import readers
from p2pledger.health.deployed.proposals import ContractPropose, ContractVoting
from p2pledger.health.enrolment import desk_recovery
from p2pledger.health.identity import directory, unique_ids
from p2pledger.health.medicines import holders
from p2pledger.health.policies import named_purposes
from p2pledger.health.policies.steps import has_hooks, steps_of_requests
from p2pledger.health.protocol_versions import three, two
from p2pledger.health.registry import Operation
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.health.threshold_key import holder_rules
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView, Writes


class FourthApplication(three.ThirdApplication):
    """The application for protocol version 4."""

    def genesis_writes(self, founding: VerifiedGenesis) -> Writes:
        """Return the initial state of a chain that enforces restrictions from its first block."""
        return {**super().genesis_writes(founding), **granting.OPENING_WRITES}

    def opening_writes(self, state: StateView) -> Writes:
        """Return the writes for an upgrade from protocol version 3. Those of the upgrade to 3 are not repeated."""
        return {**granting.OPENING_WRITES, **named_purposes.opening_writes(state)}

    def continuing_writes(self, founding: VerifiedGenesis, state: StateView) -> Writes:
        """Return the writes for chain recovery. Raises InvalidInput also if a new member has an identity's id."""
        unique_ids.check_new_members(founding, state)
        return super().continuing_writes(founding, state)

    def may_send(self, author: AccountKey, state: StateView) -> bool:
        """Return whether this key may send transactions: as before, or as a proxy whose employer is suspended."""
        return super().may_send(author, state) or standing.is_proxy(author, state)

    def may_report(self, operations: Sequence[Record], author: AccountKey, state: StateView) -> bool:
        """Return whether a suspended member's gateway closes one of its open leases. A close is always alone."""
        return standing.closes_own_lease(operations[0], author, state)

    def execute(self, operation: Operation, call: Call, state: StateView) -> Outcome:
        """Execute one operation with its contract, unless its sender is suspended or replaced. Raises Refused."""
        standing.require_standing(operation, call.author, state)
        return self._contracts[type(operation)](operation, call, state)

    def steps_by_state(self, transactions: Iterable[Transaction], state: StateView) -> int:
        """Return the most steps of the policies and conditions that judge the access requests among these."""
        if not has_hooks(None, state):
            return 0
        return steps_of_requests(self._requests_in(transactions), state)

    def _requests_in(self, transactions: Iterable[Transaction]) -> Iterator[tuple[AccessRequest, AccountKey]]:
        for transaction in transactions:
            with suppress(Rejected):  # A malformed operation never runs.
                first = transaction.operations_by(self.decode)[0]  # An access request is always the only operation.
                if isinstance(first, AccessRequest):
                    yield first, transaction.body.sender


def rules_with(periods: Periods) -> FourthApplication:
    """Return protocol version 4 with other time periods for governance proposals, for use in tests."""
    return FourthApplication(_contracts(periods))


def _contracts(periods: Periods) -> Contracts:
    return {
        **three.CONTRACTS,
        threshold_key_contracts.LtsActivate: threshold_key_contracts.activate_unless_all_cancel,
        **holders.CONTRACTS,
        **_governance_contracts(periods),
        **unique_ids.CONTRACTS,
        directory.KeyRotate: quotas.rotate_key_with_count,
        leases.LeaseClose: leases.close_with_current_key,
        **holder_rules.CONTRACTS,
        **granting.CONTRACTS,
        **proxy_contracts.CONTRACTS,
        **emergency_sequences.CONTRACTS,
        break_glass.BtgReview: break_glass.review_unless_signer,
        **readers.CONTRACTS,
        desk_recovery.DeskRecoverySet: desk_recovery.set_allowed_unless_frozen,
    }


def _governance_contracts(periods: Periods) -> Contracts:
    """Return the contracts for proposals and votes of version 3, with the newer contract language.

    `Ready` also waits for key shares.
    """
    governance = Governance(holder_rules.ProvingOrganisations(), periods)
    voting = ContractVoting(governance, {Ready: holder_rules.GuardedChanges(governance).ready}, language=2)
    return {
        **three.governance_contracts(periods),
        Propose: partial(unique_ids.propose_change, governance),
        ContractPropose: voting.propose,
        Ready: voting.ready,
    }


CONTRACTS: Contracts = _contracts(two.PERIODS)
RULES = FourthApplication(CONTRACTS)
