"""A restriction's period, its reach over devices and merged identities, and the limits on restrictions."""

import pytest
from msgspec.structs import replace

from p2pledger.health.consent.contracts import ConsentRevoke, consent_totals_of
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, Restrict, encoded_details
from p2pledger.health.policies.conditions import Condition
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.policy_world import ALWAYS, Governed
from tests.support.health.world import FOREVER_MS, NOTES, NURSE
from tests.support.ledger.ledger import id16, key
from tests.unit.health.consent.test_blocks import add_device
from tests.unit.health.consent.test_restrictions import upgraded

EVERYTHING = Restrict(id16("restriction"), ANN, "patient", 0, FOREVER_MS)
HOUR_MS = 3_600_000


@pytest.fixture
def world():
    return upgraded(Governed())


def test_a_restriction_holds_only_within_its_period(world):
    begins_ms = world.now_ms + HOUR_MS
    assert (
        world.submit(ANN_KEY, replace(EVERYTHING, valid_from_ms=begins_ms, valid_to_ms=begins_ms + HOUR_MS)) == Code.OK
    )
    for code in (Code.OK, Code.E_OBJECTION, Code.OK):
        assert world.code() == code
        world.now_ms += HOUR_MS


def test_a_restriction_follows_a_person_to_another_device(world):
    add_device(world, "laptop")
    add_device(world, "tablet")
    assert world.submit(ANN_KEY, replace(EVERYTHING, readers=(NamedReader("person", id16("laptop")),))) == Code.OK
    assert (world.code(key("tablet")), world.code(NURSE)) == (Code.E_OBJECTION, Code.OK)


def test_a_restriction_on_some_records_closes_all_those_of_a_merged_identity(world):
    assert world.submit(ANN_KEY, replace(EVERYTHING, parts=(ChartPart(compartments=(NOTES,)),))) == Code.OK
    assert world.code(pid=TWIN) == Code.OK
    assert (world.merged().code(), world.code(pid=TWIN)) == (Code.OK, Code.E_OBJECTION)


def test_no_restriction_prevents_breaking_the_glass(world):
    assert world.submit(ANN_KEY, EVERYTHING) == world.break_glass() == Code.OK


def test_four_restrictions_can_have_a_condition_and_none_of_them_has_parts(world):
    world.template("always", ALWAYS)
    *four, fifth = (replace(EVERYTHING, consent_id=id16(name), condition=Condition("always")) for name in "abcde")
    assert world.submit(ANN_KEY, replace(fifth, parts=(ChartPart(compartments=(NOTES,)),))) == Code.E_FORMAT
    assert (world.submit(ANN_KEY, *four), world.submit(ANN_KEY, fifth)) == (Code.OK, Code.E_QUOTA)
    assert world.submit(ANN_KEY, ConsentRevoke(id16("a"), "withdrawn"), fifth) == Code.OK


def test_the_parts_of_a_restriction_count_towards_her_room_for_consents(world):
    part = ChartPart(compartments=tuple(id16(f"compartment {number}") for number in range(64)))
    assert world.submit(ANN_KEY, replace(EVERYTHING, parts=(part,))) == Code.OK
    ((_, detail),) = encoded_details(ANN, world.state)
    assert consent_totals_of(ANN, world.state).size > len(detail) > 64 * 16
