"""How paper forms, merges and claims enter a decision (docs/consents.md), mostly under protocol version 3."""

import pytest

from p2pledger.health.consent.blocks import BLOCK_MARK, public_commit
from p2pledger.health.consent.contracts import PolicyException, actor_commit
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.enrolment import decisions
from p2pledger.health.enrolment.policy import PaperConsentVote
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, SHAM, TWIN, Enrolled
from tests.support.health.world import (
    BERG,
    DOCTOR,
    FOREVER_MS,
    NOTES,
    PATIENT,
    PID,
    SEE,
    TAL,
    World,
    account,
    opening,
)
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.consent.test_restrictions import upgraded
from tests.unit.health.identity.test_frozen_keys import Robbed

OK = Code.OK
THE_DOCTOR = opening("person", id16("doctor"))


def verdict(decided):
    return Code(decided.decision), decided.basis


# Paper forms


def test_a_paper_consent_narrows_the_default_policy_for_other_organisations_too():
    world = Enrolled("basic-normal")
    assert (world.paper(purposes=("HRESCH",)), verdict(world.read(DOCTOR))) == (OK, (Code.E_PURPOSE, "paper"))


@pytest.mark.parametrize("has_restrictions", [False, True])
def test_a_paper_consent_opens_records_to_others_once_the_members_have_voted_so(has_restrictions):
    world = upgraded(Enrolled()) if has_restrictions else Enrolled()
    assert (world.paper(), world.code(DOCTOR)) == (OK, Code.E_NO_CONSENT)
    assert {world.submit(voter, PaperConsentVote(opens=True)) for voter in (BERG, TAL, SEE)} == {OK}
    assert verdict(world.read(DOCTOR)) == (OK, "paper")


def test_only_a_consent_after_the_newest_objection_overrides_it():
    world = Enrolled()
    assert [world.objects("first"), world.paper(), world.code(), world.objects("second")] == [OK] * 4
    decided = world.read()
    assert (decided.decision, decided.consent_id) == (Code.E_OBJECTION, id16("second"))


def test_a_consent_in_the_same_block_does_not_override_an_objection():
    world = Enrolled()
    assert world.submit(BERG, world.form("objection", base="deny"), world.form(), cosigners=[CLERK]) == OK
    assert world.code() == Code.E_OBJECTION


def test_in_version_3_her_signed_objection_does_not_hold_against_a_named_consent():
    world = Enrolled()
    assert (world.paper(), world.claimed().submit(ANN_KEY, world.terms("objection", base="deny"))) == (OK, OK)
    assert world.code(basis=id16("form")) == OK
    assert upgraded(world).code(basis=id16("form")) == Code.E_OBJECTION


# Merged identities


def test_no_form_overrides_a_merged_objection_even_beside_one_of_its_own_identity():
    world = Enrolled().merged()
    assert [world.objects(), world.objects("twin's", TWIN), world.paper()] == [OK] * 3
    assert world.code() == Code.E_OBJECTION


def test_an_excluded_compartment_denies_the_other_identitys_normal_records_too():
    world = Enrolled().merged()
    assert (world.paper(), world.paper("twin's", TWIN, exceptions=(PolicyException(compartments=(NOTES,)),))) == (
        OK,
        OK,
    )
    assert world.code() == Code.E_OBJECTION


def test_a_merged_identitys_form_keeps_the_default_policy_only_for_the_custodians_staff():
    world = Enrolled("basic-normal")
    assert world.paper(pid=TWIN) == OK
    assert world.claimed(TWIN, SHAM).submit(SHAM, world.terms("research only", TWIN, purposes=("HRESCH",))) == OK
    assert (world.merged().code(), world.code(DOCTOR)) == (OK, Code.E_OBJECTION)


@pytest.mark.parametrize(("listing", "banning"), [("patient", "other"), ("other", "patient")])
def test_one_merged_identitys_emergency_list_does_not_lift_anothers_ban(listing, banning):
    world, emergency = Enrolled(), {"purpose": "BTG", "reason_commit": hash32("reason"), "actor_opening": THE_DOCTOR}
    world.register("other", "patient", BERG, "Berg")
    world.merged(ANN, id16(listing)).merged(ANN, id16(banning))
    named = world.terms("list", id16(listing), btg="named", btg_commits=(actor_commit(THE_DOCTOR),))
    assert (world.submit(key(listing), named), world.code(DOCTOR, **emergency)) == (OK, OK)
    assert world.submit(key(banning), world.terms("ban", id16(banning), btg="never")) == OK
    assert world.code(DOCTOR, **emergency) == Code.E_BTG_FORBIDDEN


# Who asks


def test_an_objection_stops_neither_the_patient_nor_a_proxy_on_the_staff():
    world = Enrolled()
    attorney = ProxyGrant(ANN, id16("doctor"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    assert (world.objects(), world.claimed().submit(ANN_KEY, attorney)) == (OK, OK)
    assert verdict(world.read(ANN_KEY, purpose="PATRQT")) == (OK, "owner")
    assert verdict(world.read(DOCTOR, purpose="PWATRNY")) == (OK, "proxy")


@pytest.mark.parametrize("has_restrictions", [False, True])
def test_a_form_opens_nothing_to_somebody_who_is_not_staff(has_restrictions):
    world = upgraded(Enrolled()) if has_restrictions else Enrolled()
    assert (world.paper(), verdict(world.read(PATIENT))) == (OK, (Code.E_UNKNOWN_ACTOR, "none"))


def test_a_freeze_takes_away_a_keys_right_to_read_its_duplicate():
    world = Robbed().merged().claimed().claimed(TWIN)
    assert verdict(world.read(ANN_KEY, TWIN, purpose="PWATRNY")) == (OK, "proxy")
    assert verdict(world.freeze().read(ANN_KEY, TWIN, purpose="PWATRNY")) == (Code.E_FROZEN, "none")
    assert world.code(ANN_KEY, TWIN) == Code.E_UNKNOWN_ACTOR, "it never had a right to read for treatment"


# Reading the state


def test_version_2_has_no_blocks_even_if_a_consent_looks_like_one():
    """Validators use this function to release keys, so it must agree with the chain of every version."""
    world = World(rules=2)
    named = (public_commit("person", id16("doctor")),)
    assert world.grant(consent_id=id16("odd"), base="deny", doc_commit=BLOCK_MARK, actor_commits=named) == OK
    assert (world.grant(), world.ask()) == (OK, OK)
    assert decisions.evaluate(world.request(), account("doctor"), world.now_ms, world.state).code == OK


def test_an_unknown_patient_has_no_consents():
    assert not decisions.consents_of(id16("nobody"), Enrolled().state).consents


def test_the_consents_for_one_basis_are_sorted_by_id():
    world, (first, second) = World(rules=3), sorted([id16("one"), id16("other")])
    assert (world.grant(consent_id=second, base="deny"), world.grant(consent_id=first)) == (OK, OK)
    assert [one.terms.consent_id for one in decisions.consents_of(PID, world.state, first).consents] == [first, second]
