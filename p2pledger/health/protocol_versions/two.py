"""Protocol version 2: version 1 with the contracts that are added or replaced here. Release 0.2.0 closed it."""

from collections.abc import Sequence

from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.execution import epoch_configs
from p2pledger.execution.contract import Call, Contracts, LedgerHistory
from p2pledger.execution.governance import Governance, Periods
from p2pledger.health import chain_recovery, parameters, trials, vitals
from p2pledger.health.application import HealthApplication
from p2pledger.health.consent import record_versions
from p2pledger.health.identity.electorate import Organisations
from p2pledger.health.key_release import deposit_usage
from p2pledger.health.medicines import contracts as medicines_contracts
from p2pledger.health.medicines import trade_keys
from p2pledger.health.medicines.trade_keys import TradeKeyOpen
from p2pledger.health.protocol_versions import one
from p2pledger.health.records import versions
from p2pledger.health.threshold_key import resharing
from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import AccountKey
from p2pledger.state.view import StateView, Writes


class GovernedApplication(HealthApplication):
    """The application for protocol version 2, in which members can vote to change the epoch configuration."""

    def genesis_writes(self, founding: VerifiedGenesis) -> Writes:
        """Return the initial state of version 1, plus the first epoch configuration."""
        return {**super().genesis_writes(founding), **epoch_configs.founding_writes(founding)}

    def opening_writes(self, state: StateView) -> Writes:
        """Return the writes for an upgrade from protocol version 1: the number of records per deposit table."""
        return {**super().opening_writes(state), **deposit_usage.opening_writes(state)}

    def continuing_writes(self, founding: VerifiedGenesis, state: StateView) -> Writes:
        """Return the writes for chain recovery: new members and parameters, and no threshold keys or deposit tables."""
        return chain_recovery.continuing_writes(founding, state)

    def epoch_writes(self, charter: EpochConfig, state: StateView) -> Writes:
        """Return the writes for a new epoch: its parameters, and a deposit table without former validators."""
        return {**parameters.genesis_writes(charter.parameters), **deposit_usage.table_of_epoch(charter, state)}

    def opens_account(self, operations: Sequence[Record], call: Call, state: StateView) -> bool:
        """Return whether a sender without an account may open one with this transaction.

        Besides the senders that protocol version 1 allows, a member's anonymous medicine trade key may.
        """
        first = operations[0] if operations else None
        if isinstance(first, TradeKeyOpen):
            return len(operations) == 1 and bool(trade_keys.open_key(first, call, state).writes)
        return super().opens_account(operations, call, state)

    def may_send(self, author: AccountKey, state: StateView) -> bool:
        """Return whether this key may send transactions: as in protocol version 1, or as a medicine trade key."""
        return super().may_send(author, state) or trade_keys.may_trade(author, state)

    def next_charter(self, state: StateView, past: LedgerHistory) -> NextEpochConfig | None:
        """Return the epoch configuration that the members have adopted most recently."""
        return epoch_configs.adopted(state)


PERIODS = Periods()
CONTRACTS: Contracts = {
    **one.CONTRACTS,
    **Governance(Organisations(), PERIODS).contracts,
    **resharing.CONTRACTS,
    **versions.CONTRACTS,
    **record_versions.CONTRACTS,
    **deposit_usage.CONTRACTS,
    **trade_keys.CONTRACTS,
    **medicines_contracts.CONTRACTS,
    **trials.CONTRACTS,
    **vitals.CONTRACTS,
}


def rules_with(periods: Periods) -> GovernedApplication:
    """Return protocol version 2 with other time periods for governance proposals, for use in tests."""
    return GovernedApplication({**CONTRACTS, **Governance(Organisations(), periods).contracts})


RULES = GovernedApplication(CONTRACTS)
