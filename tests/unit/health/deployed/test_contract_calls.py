"""Who a deployed contract is told has called it, and how its rows count against its quota."""

from typing import get_args

import pytest

from p2pledger import contracts
from p2pledger.chain.genesis import Parameters
from p2pledger.health.deployed import calls, keys
from p2pledger.health.vocabulary import Role
from p2pledger.primitives.errors import Code, Refused
from tests.support.health.deployed_world import Chain
from tests.support.health.guarded import AUNT, BROTHER, Guarded
from tests.support.health.world import PATIENT, PID, TAL, account
from tests.support.ledger.ledger import HOUR_MS, id16

NUMBERS = """
numbers = Table[int, int]()
@action
def put(call: Call, index: int, number: int) -> None:
    numbers[index] = number
"""
ROW_BYTES = len(keys.rows("a") + b"numbers\0") + 2
"""With an index and a number below 128, which take one byte each. 200 takes two bytes, and 300 takes three."""


@pytest.fixture
def chain():
    return Chain(Parameters(recovery_delay_min_ms=HOUR_MS))


def test_a_patient_calls_without_an_organisation_or_roles(chain):
    assert calls.caller_of(account("patient"), 7, chain.state) == contracts.Call(PID, "patient", bytes(16), (), 7)


def test_staff_call_with_their_organisation_and_their_roles_in_sorted_order(chain):
    for role in set(get_args(Role)) - {"physician"}:
        assert chain.credential("doctor", TAL, role=role) == Code.OK
    expected = contracts.Call(id16("doctor"), "practitioner", id16("Tal"), tuple(sorted(get_args(Role))), 7)
    assert calls.caller_of(account("doctor"), 7, chain.state) == expected


def test_an_unknown_key_is_no_caller(chain):
    with pytest.raises(Refused, match="E_SUSPENDED"):
        calls.describe_caller(account("stranger"), 7, chain.state)


def test_a_frozen_key_cannot_call_until_the_freeze_ends(chain):
    chain.deploy("a", NUMBERS)
    assert Guarded(chain).freeze(AUNT, BROTHER, until_ms=chain.now_ms + HOUR_MS) == Code.OK
    assert chain.call(PATIENT, "a", "put", 0, 0) == Code.E_FROZEN
    chain.now_ms += HOUR_MS
    assert chain.call(PATIENT, "a", "put", 0, 0) == Code.OK


def test_rows_may_fill_the_quota_to_its_last_byte(chain):
    chain.deploy("a", NUMBERS, bytes_max=ROW_BYTES)
    assert [chain.call(TAL, "a", "put", 0, number) for number in (1, 200)] == [Code.OK, Code.E_QUOTA]
    assert chain.state.get(keys.size("a")) == ROW_BYTES.to_bytes(8, "big")


def test_a_contract_above_its_quota_still_takes_calls_that_add_nothing(chain):
    chain.deploy("a", NUMBERS)
    assert chain.call(TAL, "a", "put", 0, 300) == Code.OK
    chain.deploy("a", NUMBERS, bytes_max=1)
    assert [chain.call(TAL, "a", "put", 0, number) for number in (301, 200, 300)] == [Code.OK, Code.OK, Code.E_QUOTA]
