"""What a gateway expects of a request, from a patient's consents and the cases that policies have refused."""

import pytest
from msgspec.structs import replace

from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.consent.rule import ConsentRule
from p2pledger.primitives.errors import Code
from p2pledger.records.judge.chain_judge import AskedChain
from p2pledger.records.judge.patient_judge import PatientJudge, hospital_rule
from p2pledger.records.judge.readers import Applicant
from tests.support.health.consent_examples import (
    HIM,
    HIS_CARD,
    PSY,
    READER,
    WITH_DEFAULT,
    WITHOUT_DEFAULT,
    block,
    held,
    old_grant,
    permission,
    request,
    restriction,
)
from tests.support.health.world import ALLERGY
from tests.support.ledger.ledger import hash32

FIRST, SECOND = permission("first"), permission("second")
NO_ALLERGIES = old_grant("no allergies", exceptions=(PolicyException(compartments=(ALLERGY,)),))
EMERGENCY = request(purpose="BTG", reason_commit=hash32("reason"))


WHO = Applicant(bytes(32), READER)


def judge(consents, refused=(), setting=WITHOUT_DEFAULT):
    chain = AskedChain(ConsentRule.of(consents), None, 0, frozenset(refused))
    return PatientJudge(chain, hospital_rule(consents, [HIS_CARD]), setting, bool(refused))


def decided(consents, asked=None, refused=(), setting=WITHOUT_DEFAULT):
    return judge(consents, refused, setting).decide(asked or request(), WHO)


def on_chain(consents, asked):
    return judge(consents).on_chain(asked, WHO)


def by(entry, code=Code.OK):
    return Decision(code, "consent", entry.id)


def test_a_refused_consent_gives_way_to_the_next():
    consents, first, second = held(FIRST, SECOND), (FIRST.id, False), (SECOND.id, False)
    assert decided(consents) == decided(consents, refused=[second]) == by(FIRST)
    assert decided(consents, refused=[first]) == by(SECOND)
    assert decided(consents, refused=[first, second]) == by(FIRST, Code.E_POLICY)


@pytest.mark.parametrize("is_sensitive", [False, True])
def test_a_refusal_of_sensitive_records_says_nothing_about_normal_ones_or_the_reverse(is_sensitive):
    normal, sensitive = (
        decided(held(FIRST), request(labels=labels), [(FIRST.id, is_sensitive)]).code for labels in ((), (PSY,))
    )
    assert (normal, sensitive) == ((Code.OK, Code.E_POLICY) if is_sensitive else (Code.E_POLICY, Code.OK))


def test_policies_can_refuse_what_the_default_allows():
    assert decided(held(), setting=WITH_DEFAULT) == Decision(Code.OK, "policy")
    assert decided(held(), refused=[(None, False)], setting=WITH_DEFAULT) == Decision(Code.E_POLICY, "policy")


def test_the_policy_is_the_reason_if_no_other_consent_gets_past_a_restriction():
    despite = permission("despite", sets_aside=["restriction"])
    consents = held(restriction(), despite, SECOND)
    assert decided(consents, refused=[(despite.id, False)]) == by(despite, Code.E_POLICY)


def test_a_denial_by_the_consents_keeps_its_own_reason():
    assert decided(held(FIRST.revoked()), refused=[(FIRST.id, False)]) == by(FIRST, Code.E_REVOKED)
    assert decided(held(NO_ALLERGIES, version=3)) == by(NO_ALLERGIES, Code.E_SCOPE)


def test_neither_policies_nor_restrictions_stop_an_emergency():
    assert decided(held(restriction()), EMERGENCY, [(None, False)]) == Decision(Code.OK, "btg")


def test_a_gateway_enforces_an_exclusion_that_the_chain_misses_before_version_4():
    older = old_grant("older")
    asked, objection = request(basis=older.id), by(NO_ALLERGIES, Code.E_OBJECTION)
    third, fourth = (held(older, NO_ALLERGIES, version=version) for version in (3, 4))
    assert on_chain(third, asked) == by(older)
    assert decided(third, asked) == on_chain(fourth, asked) == objection


def test_a_gateway_enforces_an_objection_whose_reader_only_a_card_names():
    objection = old_grant("objection", base="deny", actor_commits=HIM)
    consents = held(FIRST, objection)
    assert on_chain(consents, request()) == by(FIRST)
    assert decided(consents) == by(objection, Code.E_OBJECTION)


def test_the_chain_of_version_3_knows_blocks_and_explained_labels():
    everything, no_psychiatry = old_grant(), old_grant(exceptions=(PolicyException(labels=(PSY,)),))
    assert on_chain(held(everything, block(), version=3), request()) == by(block(), Code.E_OBJECTION)
    sensitive = request(labels=(explained(PSY),))
    assert on_chain(held(no_psychiatry, version=3), sensitive) == by(no_psychiatry, Code.E_LABEL)


def test_claiming_emergency_treatment_passes_an_objection_only_with_her_permission():
    everybody, claimed = replace(WITH_DEFAULT, default_policy="all-normal"), request(purpose="ETREAT")
    objection, permitted = restriction(purposes=("TREAT",)), permission(purposes=("ETREAT",))
    assert judge(held(objection), setting=everybody).on_chain(claimed, WHO).code is Code.OK
    assert decided(held(objection), claimed, setting=everybody) == by(objection, Code.E_OBJECTION)
    assert decided(held(objection, permitted), claimed, setting=everybody) == by(permitted)
    assert decided(held(restriction(purposes=("HRESCH",))), claimed, setting=everybody).code is Code.OK
