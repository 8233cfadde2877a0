"""Rules 1 decide what release 0.1.0 decided: its recorded chains come to the same roots, block by block."""

from typing import get_args

import pytest

from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.health.protocol_versions import four, one, three, two
from p2pledger.health.registry import AnyOperation
from p2pledger.primitives.errors import Code
from tests.releases.protocol_versions.replay import reached

RELEASED = {*range(13), *range(20, 28), *range(40, 56), 58, *range(60, 64), 67, 70, 80, *range(85, 90), *range(96, 103)}
"""The codes of release 0.1.0."""
NOT_OF_CONTRACTS = {
    "turned away at a node's door": {Code.E_BUSY, Code.E_CHAIN},
    "a contract that breaks its own promises": {Code.E_INTERNAL},
    "said by validators before they release a share": {
        Code.E_CAPSULE,
        Code.E_COMMIT_MISMATCH,
        Code.E_ERASED,
        Code.E_NO_SHARE,
        Code.E_STALE,
    },
    "said by programs about records and documents": {
        Code.E_FHIR_INVALID,
        Code.E_UNAVAILABLE,
        Code.E_UNENFORCEABLE,
    },
    "kept with an access that was opened offline": {Code.E_OFFLINE_UNANCHORED},
}
"""Refusals that no receipt has, and no decision about an access."""


@pytest.mark.slow
def test_every_block_of_the_release_comes_to_the_same_root() -> None:
    """The root is over all receipts, events and changes of the state."""
    assert reached("one", 1).total() > 1_000


def test_the_chains_carry_out_every_operation_of_rules_1() -> None:
    """A new one belongs to rules 2 (`health/protocol_versions/two.py`): here it would change what nodes of the release
    make of a block.
    """
    done = {kind for kind in reached("one", 1) if isinstance(kind, type)}
    assert done == {*one.CONTRACTS, ValidatorEvidence}


def test_the_chains_give_every_code_that_contracts_have() -> None:
    """So a decision that changes shows as another root."""
    codes = {code for code in reached("one", 1) if isinstance(code, Code)}
    assert codes == RELEASED - set().union(*NOT_OF_CONTRACTS.values())


def test_every_operation_is_one_of_some_rules() -> None:
    """What `catalogue.py` lists can be read by clients, so some chain must be able to carry it out."""
    assert set(get_args(AnyOperation)) == {
        *one.CONTRACTS,
        *two.CONTRACTS,
        *three.CONTRACTS,
        *four.CONTRACTS,
        ValidatorEvidence,
    }
