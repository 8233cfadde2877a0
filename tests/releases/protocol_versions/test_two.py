"""Protocol version 2 gives the results that release 0.2.0 gave: its recorded chains reach the same roots, block by
block.
"""

import pytest

from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.health.protocol_versions import two
from p2pledger.primitives.errors import Code
from tests.releases.protocol_versions.replay import reached, recorded
from tests.releases.protocol_versions.test_one import NOT_OF_CONTRACTS

NEW_NOT_OF_CONTRACTS = {Code.E_SUPERSEDED}
"""Said by validators before they release a share."""
NOW_OF_CONTRACTS = {Code.E_ERASED, Code.E_NO_SHARE}
"""Codes of the release that no contract of rules 1 gives."""


@pytest.mark.slow
def test_every_block_comes_to_the_same_root() -> None:
    """The root is over all receipts, events and changes of the state; each chain ends in the same state, too."""
    assert reached("two", 2).total() > 1_000


def test_the_chains_carry_out_every_operation_of_rules_2() -> None:
    """This includes those of version 1. A new operation belongs to version 3, because nodes of 0.2.0 would
    reject it.
    """
    done = {kind for kind in reached("two", 2) if isinstance(kind, type)}
    assert done == {*two.CONTRACTS, ValidatorEvidence}


def test_the_chains_give_every_code_that_contracts_have() -> None:
    """Those of the release, and all that have come since."""
    codes = {code for code in reached("two", 2) if isinstance(code, Code)}
    of_version_three = {Code.E_CONTRACT, Code.E_OBJECTION, Code.E_POLICY}
    others = (NEW_NOT_OF_CONTRACTS, *NOT_OF_CONTRACTS.values(), of_version_three)
    assert codes == set(Code).difference(*others) | NOW_OF_CONTRACTS


def test_the_chains_open_epochs() -> None:
    """What an epoch's first block writes is part of the rules."""
    assert any(block.opening for chain in recorded("two") for block in chain.blocks)
