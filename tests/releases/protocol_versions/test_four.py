"""Protocol version 4 gives the results that release 0.4.0 gave: its recorded chains reach the same roots."""

import pytest

from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.errors import Code
from tests.releases.protocol_versions.replay import reached, recorded, versions_of
from tests.releases.protocol_versions.test_one import NOT_OF_CONTRACTS
from tests.releases.protocol_versions.test_two import NEW_NOT_OF_CONTRACTS, NOW_OF_CONTRACTS

pytestmark = pytest.mark.slow


def test_every_block_comes_to_the_same_root() -> None:
    """The root covers all receipts, events and writes. Each chain also ends in the same state."""
    assert reached("four", 4).total() > 1_000


def test_the_chains_carry_out_every_operation_of_version_4() -> None:
    """This includes those of earlier versions. A new operation belongs to version 5."""
    assert {kind for kind in reached("four", 4) if isinstance(kind, type)} == {*four.CONTRACTS, ValidatorEvidence}


def test_the_chains_give_every_code_that_contracts_have() -> None:
    """E_UNENFORCEABLE is now a receipt's code too, for a denial that its reader could evade."""
    codes = {code for code in reached("four", 4) if isinstance(code, Code)}
    expected = set(Code).difference(NEW_NOT_OF_CONTRACTS, *NOT_OF_CONTRACTS.values())
    assert codes == expected | NOW_OF_CONTRACTS | {Code.E_BUSY, Code.E_UNENFORCEABLE}


def test_some_chains_are_founded_with_version_4_and_some_are_upgraded_from_version_3() -> None:
    """What the genesis and the first block of version 4 write is part of its rules."""
    assert {frozenset(versions_of(chain)) for chain in recorded("four")} == {frozenset({4}), frozenset({3, 4})}
