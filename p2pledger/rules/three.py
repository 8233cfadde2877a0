"""Protocol version 3: version 2 with the contracts that are added or replaced here.

This version is still open: its operations may change until a release closes it.
"""

from p2pledger.execution.contract import Contracts
from p2pledger.execution.governance import Governance, Periods
from p2pledger.health.identity.electorate import Organisations
from p2pledger.rules import two
from p2pledger.state.view import StateView, Writes


class ThirdApplication(two.GovernedApplication):
    """The application for protocol version 3."""

    def opening_writes(self, state: StateView) -> Writes:
        """Return the writes for an upgrade from protocol version 2. Those of the upgrade to 2 are not repeated."""
        return {}


CONTRACTS: Contracts = {
    **two.CONTRACTS,
}


def rules_with(periods: Periods) -> ThirdApplication:
    """Return protocol version 3 with other time periods for governance proposals, for use in tests."""
    return ThirdApplication({**CONTRACTS, **Governance(Organisations(), periods).contracts})


RULES = ThirdApplication(CONTRACTS)
