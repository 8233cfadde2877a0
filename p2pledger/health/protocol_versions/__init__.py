"""The protocol versions ("rules"): which operations each one has, and which contract executes each operation.

A released version never changes. A contract is a function defined next to its operation in `health/`, and a protocol
version is a table of contracts. Two versions of a contract can thus exist side by side, and no contract has to ask
which version is in force. Every block is executed under the protocol version of its own epoch
(`chain/epoch_config.py`).
"""

from collections.abc import Mapping

from p2pledger.execution.contract import Contracts, Rulebook
from p2pledger.health.protocol_versions import four, one, three, two
from p2pledger.primitives.codec import Record

KNOWN: Rulebook = {1: one.RULES, 2: two.RULES, 3: three.RULES, 4: four.RULES}
"""The protocol versions that this release can execute, by number."""
_CONTRACTS: Mapping[int, Contracts] = {1: one.CONTRACTS, 2: two.CONTRACTS, 3: three.CONTRACTS, 4: four.CONTRACTS}


def have(rules: int, operation: type[Record]) -> bool:
    """Return whether protocol version `rules` has this operation. Unknown later versions are treated as the newest."""
    return operation in _CONTRACTS[min(rules, max(_CONTRACTS))]
