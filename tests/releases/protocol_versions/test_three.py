"""Protocol version 3 gives the results that release 0.3.0 gave: its recorded chains reach the same roots."""

import pytest

from p2pledger.chain.genesis import parse_genesis
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.health.protocol_versions import three
from p2pledger.primitives.errors import Code
from tests.releases.protocol_versions.replay import reached, recorded
from tests.releases.protocol_versions.test_one import NOT_OF_CONTRACTS
from tests.releases.protocol_versions.test_two import NEW_NOT_OF_CONTRACTS, NOW_OF_CONTRACTS

pytestmark = pytest.mark.slow


def test_every_block_comes_to_the_same_root() -> None:
    """The root covers all receipts, events and writes. Each chain also ends in the same state."""
    assert reached("three", 3).total() > 1_000


def test_the_chains_carry_out_every_operation_of_version_3() -> None:
    """This includes those of earlier versions. A new operation belongs to version 4."""
    assert {kind for kind in reached("three", 3) if isinstance(kind, type)} == {*three.CONTRACTS, ValidatorEvidence}


def test_the_chains_give_every_code_that_contracts_have() -> None:
    """E_BUSY is now a receipt's code too, for a transaction beyond the block's budget of steps."""
    codes = {code for code in reached("three", 3) if isinstance(code, Code)}
    expected = set(Code).difference(NEW_NOT_OF_CONTRACTS, *NOT_OF_CONTRACTS.values())
    assert codes == expected | NOW_OF_CONTRACTS | {Code.E_BUSY}


def test_one_chain_is_upgraded_from_version_2() -> None:
    """The migration in the first blocks of version 3 is part of its rules."""
    with_epochs = [chain for chain in recorded("three") if any(block.opening for block in chain.blocks)]
    assert {parse_genesis(chain.genesis).genesis.version for chain in with_epochs} == {2, 3}
