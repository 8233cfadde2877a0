"""Protocol version 1, from release 0.1.0.

This version is closed. It consists of the `CONTRACTS` tables of the modules listed here, so never add to those tables.
"""

from collections.abc import Set as AbstractSet

from p2pledger.chain.epoch_config import NextEpochConfig
from p2pledger.execution.contract import Contracts, LedgerHistory
from p2pledger.health import pruning, upgrade
from p2pledger.health.access import break_glass, emergency
from p2pledger.health.access import contracts as access_contracts
from p2pledger.health.application import HealthApplication
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxies
from p2pledger.health.identity import credentials, directory, guardians, membership, recovery, stolen_keys
from p2pledger.health.key_release import deposits, release_receipts
from p2pledger.health.records import batches, erasure, integrity
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives.ids import Height
from p2pledger.state.view import StateView

_TOPICS: tuple[Contracts, ...] = (
    access_contracts.CONTRACTS,
    break_glass.CONTRACTS,
    consent_contracts.CONTRACTS,
    deposits.CONTRACTS,
    credentials.CONTRACTS,
    directory.CONTRACTS,
    emergency.CONTRACTS,
    erasure.CONTRACTS,
    guardians.CONTRACTS,
    integrity.CONTRACTS,
    threshold_key_contracts.CONTRACTS,
    membership.CONTRACTS,
    proxies.CONTRACTS,
    pruning.CONTRACTS,
    batches.CONTRACTS,
    recovery.CONTRACTS,
    release_receipts.CONTRACTS,
    stolen_keys.CONTRACTS,
)
CONTRACTS: Contracts = {kind: contract for topic in _TOPICS for kind, contract in topic.items()}


class FirstApplication(HealthApplication):
    """The application for protocol version 1, whose only possible reconfiguration is the upgrade to version 2."""

    def quoted(self, state: StateView) -> AbstractSet[Height]:
        """Return the heights of the blocks in which organisations and nodes have signed for a protocol upgrade."""
        return upgrade.quoted(state)

    def next_charter(self, state: StateView, past: LedgerHistory) -> NextEpochConfig | None:
        """Return the epoch configuration for protocol version 2, once the members have adopted it."""
        return upgrade.next_charter(state, past)


RULES = FirstApplication(CONTRACTS)
