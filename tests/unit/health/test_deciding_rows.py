"""Which rows a member's copy of the state has, and how it groups them (docs/reference/outages.md)."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.deciding_rows import SETTINGS, MemberRows, contracts_read, prefixes, subject_of
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.primitives.codec import encode
from tests.support.health.deployed_world import Chain
from tests.support.health.world import PID, TAL, World, account
from tests.support.ledger.ledger import hash32, id16

BOB, DOCTOR_ID, CONSENT = id16("Bob"), id16("doctor"), id16("consent")


@pytest.fixture
def world() -> World:
    """The usual patient is Berg's. Bob is Tal's patient, and the doctor works there."""
    world = World()
    world.register("Bob", "patient", TAL, "Tal")
    return world


def rows_about(name: str) -> list[tuple[bytes, bytes]]:
    """Return a row for each way in which a key or a value can name a person."""
    did, table = id16(name), deployed_keys.rows("quota") + b"seen\0"
    keys = [
        state_keys.identity(did),
        state_keys.consent(did, CONSENT),
        state_keys.key_owner(account(name)),
        state_keys.refusals(account(name)),
        table + encode(did),
        table + encode((DOCTOR_ID, did)),
    ]
    return [*((key, b"") for key in keys), (state_keys.consent_pid(CONSENT), did)]


@pytest.mark.parametrize(
    ("name", "holders"),
    [("patient", {"Berg"}), ("Bob", {"Tal"}), ("doctor", {"Berg", "Tal"}), ("unregistered", {"Berg", "Tal"})],
)
def test_a_copy_has_everybodys_rows_but_those_of_other_members_patients(world, name, holders):
    for member in ("Berg", "Tal"):
        selection = MemberRows(id16(member), {"quota": False}, world.state)
        assert {selection.include(*row) for row in rows_about(name)} == {member in holders}


def test_every_copy_gets_the_rules_the_members_and_the_deletion_of_a_consent(world):
    selection = MemberRows(id16("Berg"), {}, world.state)
    like_bobs_id = deployed_keys.program(encode(BOB).ljust(32))  # Only a contract's keys are searched for ids.
    for key in (*SETTINGS, state_keys.organisation(id16("Tal")), deployed_keys.size("quota"), like_bobs_id):
        assert selection.include(key, b"")
    assert selection.include(state_keys.consent_pid(CONSENT), None)


@pytest.mark.parametrize("contract", ["quota", "list"])
def test_only_a_contract_that_can_reach_all_rows_is_copied_whole(world, contract):
    """An index entry has its ids in another encoding, in which another member's patient would go unnoticed."""
    selection = MemberRows(id16("Berg"), {"quota": False, "list": True}, world.state)
    for key in (b"seen\0" + encode(BOB), b"by_day\1" + BOB):
        assert selection.include(deployed_keys.rows(contract) + key, b"") == (contract == "list")


# The contracts that policies read

HEAD = """
from typing import NamedTuple
from p2pledger.contracts import Access, Call, ForeignTable, Id, OrderedTable, Table, action, holds, require
class Visit(NamedTuple):
    day: int
    companion: Id
"""
HOOK = """
@holds
def rule(access: Access) -> None:
    require(access.records > 0, "no")
"""
ACTION = """
@action
def check(call: Call) -> None:
    require(call.time_ms > 0, "no")
"""


@pytest.mark.parametrize(
    ("table", "can_reach_all"),
    [
        ("Table[Id, bool]", False),
        ("Table[tuple[Id, Id], tuple[int, ...]]", False),
        ("Table[int, Id]", True),
        ("Table[Id, tuple[Id, ...]]", True),
        ("Table[Id, Visit]", True),
        ("OrderedTable[Id, bool]", True),
    ],
)
def test_a_policy_can_reach_all_rows_if_a_table_is_ordered_or_stores_ids(table, can_reach_all):
    chain = Chain(rules=4)
    chain.deploy("quota", f"{HEAD}counts = Table[Id, int]()\nother = {table}(){HOOK}", "policy")
    assert contracts_read(chain.state) == {"quota": can_reach_all}


def test_a_contract_is_read_as_far_as_any_of_its_readers_can_reach():
    chain = Chain(rules=4)
    tables = "counts = Table[Id, int](public=True)\nvisits = Table[Id, Visit](public=True)"
    chain.deploy("registry", HEAD + tables + ACTION)
    assert contracts_read(chain.state) == {}
    chain.deploy("quota", f'{HEAD}counts = ForeignTable[Id, int]("registry", "counts"){HOOK}', "policy")
    assert contracts_read(chain.state) == {"quota": False, "registry": False}
    chain.deploy("escort", f'{HEAD}visits = ForeignTable[Id, Visit]("registry", "visits"){HOOK}', "policy")
    assert contracts_read(chain.state) == {"escort": True, "quota": False, "registry": True}


def test_a_fill_scans_in_ascending_order_and_only_the_contracts_that_are_read():
    scanned = prefixes(["quota", "escort"])
    assert scanned == sorted(scanned)
    wanted = [key for key, _ in rows_about("patient")] + [*SETTINGS, deployed_keys.rows("escort")]
    unwanted = [deployed_keys.rows("quota-2"), state_keys.log_head(PID), state_keys.access(id16("access"))]
    assert [key for key in wanted + unwanted if key.startswith(tuple(scanned))] == wanted


# Subjects


def test_subjects_keep_the_names_under_which_stored_copies_have_their_rows():
    """An identity's rows are together, so are the rules, and every other row is alone under a name that is no id."""
    hers = (state_keys.identity(PID), state_keys.consents(PID), state_keys.consent(PID, CONSENT))
    assert {subject_of(key) for key in hers} == {PID}
    assert {subject_of(key) for key in SETTINGS} == {b""}
    assert subject_of(state_keys.consent_pid(PID)) == PID + 17 * state_keys.CONSENT_PID
    assert subject_of(deployed_keys.program(hash32("quota"))) == hash32("quota") + 17 * deployed_keys.PROGRAM
