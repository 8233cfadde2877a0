"""A block shuts out a person or an organisation, and a personal group names a person on all their devices."""

from typing import Any

import pytest

from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ActorOpening, ConsentRevoke, actor_commit, load_all
from p2pledger.health.identity.credentials import Group
from p2pledger.health.identity.personal_groups import personal_among, personal_handle
from p2pledger.health.key_release.policy import ReleaseClock, judge_access
from p2pledger.primitives.errors import Code
from p2pledger.wallet.consent_replacement import contradicted
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN, Enrolled
from tests.support.health.world import BERG, DOCTOR, FOREVER_MS, NURSE, TAL
from tests.support.ledger.ledger import hash32, id16, key

WEBER = Group(personal_handle(id16("Berg"), hash32("Weber")), is_break_glass=False)


def block(kind: Any, name: str) -> ReaderBlock:
    return ReaderBlock(id16("block"), ANN, "patient", kind, id16(name), FOREVER_MS)


def add_device(world: Enrolled, name: str) -> None:
    world.register(name, "practitioner", BERG, "Berg")
    assert world.credential(name, BERG, groups=(WEBER,)) == Code.OK


@pytest.mark.parametrize("blocked", [block("person", "doctor"), block("organisation", "Tal")])
def test_a_block_overrides_the_policy_and_every_consent_until_it_is_lifted(blocked: ReaderBlock) -> None:
    world = Enrolled("basic-normal").claimed()
    assert world.submit(ANN_KEY, blocked) == Code.OK
    assert (world.code(DOCTOR), world.code(NURSE), world.break_glass()) == (Code.E_OBJECTION, Code.OK, Code.OK)
    assert world.submit(ANN_KEY, world.terms("everybody")) == Code.OK
    assert world.code(DOCTOR) == world.code(DOCTOR, basis=id16("everybody")) == Code.E_OBJECTION
    assert world.submit(ANN_KEY, ConsentRevoke(blocked.consent_id, "withdrawn")) == Code.OK
    assert world.code(DOCTOR) == Code.OK


def test_a_block_stops_the_keys_of_an_earlier_access_and_holds_for_a_merged_record() -> None:
    world = Enrolled("basic-normal").merged().claimed()
    access = world.read(DOCTOR)
    assert access.is_allowed and world.submit(ANN_KEY, block("person", "doctor")) == Code.OK
    now = ReleaseClock(world.now_ms, world.now_ms, 0, 0)
    assert judge_access(world.state, access.access_id, now) == Code.E_OBJECTION
    assert (world.code(DOCTOR, TWIN), world.code(NURSE, TWIN)) == (Code.E_OBJECTION, Code.OK)


def test_only_the_patient_blocks_and_only_somebody_who_exists() -> None:
    world = Enrolled().claimed()
    assert world.submit(BERG, block("person", "doctor")) == Code.E_NOT_OWNER
    for unknown in (block("person", "nobody"), block("person", "Ann"), block("organisation", "nowhere")):
        assert world.submit(ANN_KEY, unknown) == Code.E_UNKNOWN_ACTOR


def test_consents_and_blocks_follow_a_person_to_a_later_device() -> None:
    world, weber = Enrolled().claimed(), ActorOpening(hash32("salt"), "group", WEBER.handle)
    assert world.submit(ANN_KEY, world.terms("Weber", actor_commits=(actor_commit(weber),))) == Code.OK
    add_device(world, "laptop")
    assert world.code(key("laptop"), actor_opening=weber) == Code.OK
    assert world.code(NURSE, actor_opening=weber) == Code.E_NO_CONSENT
    assert world.submit(ANN_KEY, block("person", "laptop")) == Code.OK
    add_device(world, "tablet")
    assert world.code(key("tablet"), actor_opening=weber) == Code.E_OBJECTION


def test_another_organisation_cannot_issue_a_personal_group() -> None:
    assert Enrolled().credential("doctor", TAL, role="nurse", groups=(WEBER,)) == Code.E_ROLE


def test_a_wallet_does_not_revoke_a_block_as_superseded() -> None:
    world = Enrolled().claimed()
    assert world.submit(ANN_KEY, block("person", "doctor")) == Code.OK
    assert contradicted(world.terms("nobody", base="deny"), load_all(ANN, world.state), world.now_ms) == []


def test_an_employers_personal_groups_are_listed_in_order_and_once() -> None:
    """The order enters a block's commitments, so it must be the same on every node."""
    own = sorted(personal_handle(id16("Berg"), hash32(str(number))) for number in range(16))
    foreign = personal_handle(id16("Tal"), hash32("Weber"))
    assert personal_among([*reversed(own), foreign, *own], id16("Berg")) == tuple(own)
