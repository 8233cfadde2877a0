"""Which organisations vote, whom a new validator's card admits, and which validators must stay."""

import pytest
from msgspec.structs import replace

from p2pledger.execution import keys as ledger_keys
from p2pledger.execution import validator_set
from p2pledger.execution.contract import Call
from p2pledger.health.identity import directory
from p2pledger.health.identity.electorate import Organisations
from p2pledger.health.identity.membership import OrganisationKeyRotate, OrganisationSuspend
from p2pledger.primitives.errors import Code, Refused
from tests.support.health.charts import Chart
from tests.support.health.one_time import OneTimeChart
from tests.support.health.world import BERG, SEE, TAL, World, account
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import newcomer

ELECTORATE = Organisations()


@pytest.fixture
def world():
    return World(rules=2)


def admitted(world, card):
    call = Call(world.chain, world.height + 1, world.now_ms, hash32("transaction"), account("Berg"), ())
    return ELECTORATE.admitted(card, call, world.state)


def test_only_active_organisations_vote(world):
    assert world.submit(BERG, OrganisationSuspend(id16("Wald")), cosigners=[TAL, SEE]) == Code.OK
    names = ("Berg", "Wald", "doctor", "nobody")
    assert [ELECTORATE.organisation_of(account(name), world.state) for name in names] == [id16("Berg"), *[None] * 3]
    assert [ELECTORATE.may_vote(id16(name), world.state) for name in names] == [True, *[False] * 3]


def test_a_new_organisation_is_active_and_has_an_account(world):
    world.state.apply(admitted(world, newcomer("Feld")))
    assert ELECTORATE.organisation_of(account("Feld"), world.state) == id16("Feld")
    assert ledger_keys.account_number(account("Feld"), world.state) is not None
    assert directory.key_period(id16("Feld"), 1, world.state).since == world.height + 1


def test_a_known_organisation_may_show_a_card_with_its_former_key(world):
    rotate = OrganisationKeyRotate(account("new"), hash32("box"))
    assert world.submit(TAL, rotate, cosigners=[key("new")]) == Code.OK
    assert admitted(world, newcomer("Tal", 2)) == {}


@pytest.mark.parametrize(
    ("name", "changes", "code"),
    [
        ("Feld", {"node": account("doctor")}, Code.E_DUP),
        ("Feld", {"validator": account("Berg")}, Code.E_DUP),
        ("Feld", {"account": account("doctor")}, Code.E_DUP),
        ("Feld", {"name": "Tal"}, Code.E_DUP),
        ("Tal", {"account": account("nobody")}, Code.E_ROLE),
        ("Tal", {"account": account("Berg")}, Code.E_ROLE),
        ("Tal", {"name": "Feld"}, Code.E_ROLE),
        ("Tal", {"kind": "insurer"}, Code.E_ROLE),
    ],
)
def test_a_card_takes_nobody_elses_name_or_key_and_changes_no_member(world, name, changes, code):
    with pytest.raises(Refused) as refused:
        admitted(world, replace(newcomer(name, 2), **changes))
    assert refused.value.code == code


def assert_three_must_stay(world, code):
    validators = tuple(validator_set.members(world.state))
    ELECTORATE.require_records(validators[:3], world.state)
    with pytest.raises(Refused) as refused:
        ELECTORATE.require_records(validators[:2], world.state)
    assert refused.value.code == code


def test_enough_holders_of_a_threshold_key_must_stay(world):
    assert_three_must_stay(Chart(world).world, Code.E_NO_SHARE)


def test_enough_holders_of_a_records_one_time_secret_must_stay(world):
    OneTimeChart(world).deposit()
    assert_three_must_stay(world, Code.E_DEAL)
