"""The rules of a chain, by number: which operations there are, and what runs each. Released ones never change.

A contract is a function beside its operation, in `health/`. Rules are a table of them, so two versions of a contract
stand side by side, and none asks which rules hold. Every block is executed by the rules of its own epoch,
which `chain/epoch_config.py` knows.
"""

from collections.abc import Mapping

from p2pledger.execution.contract import Contracts, Rulebook
from p2pledger.primitives.codec import Record
from p2pledger.rules import one, two

KNOWN: Rulebook = {1: one.RULES, 2: two.RULES}
"""Those that a chain can have."""
_CONTRACTS: Mapping[int, Contracts] = {1: one.CONTRACTS, 2: two.CONTRACTS}


def have(rules: int, operation: type[Record]) -> bool:
    """Whether a chain with the rules of this number can carry out such an operation; later ones as the newest here."""
    return operation in _CONTRACTS[min(rules, max(_CONTRACTS))]
