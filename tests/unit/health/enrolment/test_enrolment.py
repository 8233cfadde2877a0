"""Enrolment without a wallet, paper consents, claims and merges, as honest hospitals and patients use them."""

from itertools import pairwise

import pytest
from msgspec.structs import replace

from p2pledger.health import chain_recovery, queries, state_keys
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException
from p2pledger.health.consent.proxies import ProxyRevoke
from p2pledger.health.enrolment.claims import decode_code
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientConvert, PatientsEnrolled
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.policy import PaperConsentVote, policy_of
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.event_topics import person_of, topics_of
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import KeyRotate
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, CUSTODIAN, TWIN, Enrolled
from tests.support.health.world import (
    ALLERGY,
    BERG,
    DAY_MS,
    DOCTOR,
    NOTES,
    PATIENT,
    PID,
    SEE,
    TAL,
    WALD,
    World,
    account,
)
from tests.support.health.world import batch as record_batch
from tests.support.ledger.ledger import hash32, id16, key


@pytest.mark.parametrize(("policy", "code"), [("deny", Code.E_NO_CONSENT), ("basic-normal", Code.OK)])
def test_an_enrolled_patient_has_the_default_policy_a_log_records_and_emergency_care(policy, code: Code) -> None:
    world = Enrolled(policy)
    assert (world.code(), world.break_glass()) == (code, Code.OK)
    assert [(line.sequence, line.decision) for line in world.lines()] == [(1, code), (2, Code.OK)]
    assert world.submit(BERG, record_batch(pid=ANN, author_org=id16("Berg"))) == Code.OK


def test_a_full_enrolment_fits_into_one_transaction_and_can_be_repeated() -> None:
    world = Enrolled()
    pids = [ANN, PID, *(id16(str(number)) for number in range(limits.ENROL_PATIENTS_MAX - 2))]
    operation = enrol_patients(CUSTODIAN, pids)
    assert world.events(BERG, operation) == [PatientsEnrolled(id16("Berg"), len(pids) - 2)]
    assert world.events(BERG, operation) == [PatientsEnrolled(id16("Berg"), 0)]
    assert queries.pid_owner(PID, world.state) == PATIENT.public


def test_protocol_version_2_does_not_know_enrolment() -> None:
    assert World(rules=2).submit(BERG, enrol_patients(CUSTODIAN, [ANN])) == Code.E_UNKNOWN_KIND


def test_a_paper_consent_is_marked_in_the_log_and_the_history() -> None:
    world = Enrolled()
    assert (world.paper(), world.code()) == (Code.OK, Code.OK)
    assert [(line.basis, line.consent_id) for line in world.lines()] == [("paper", id16("form"))]
    (entry,) = world.history()
    assert (entry.kind, entry.clerk, entry.document) == ("paper-consent", id16("clerk"), hash32("scan of form"))
    assert (world.withdraw("form"), world.code(), world.withdraw("form")) == (Code.OK, Code.E_REVOKED, Code.E_STATE)


def test_a_paper_consent_leaves_other_organisations_with_the_default_policy() -> None:
    world = Enrolled("basic-normal")
    world.paper()
    assert (world.read(DOCTOR).basis, world.code(DOCTOR, labels=(NOTES,))) == ("policy", Code.E_NO_CONSENT)


def test_a_form_recorded_in_error_leaves_no_effect() -> None:
    world = Enrolled("basic-normal")
    assert (world.paper(purposes=("HRESCH",)), world.code()) == (Code.OK, Code.E_PURPOSE)
    assert (world.withdraw("form", "error"), world.code()) == (Code.OK, Code.OK)


def test_an_objection_denies_only_what_it_names_and_only_while_it_is_in_force() -> None:
    world = Enrolled("all-normal")
    assert world.objects(purposes=("HRESCH",)) == Code.OK
    assert (world.code(purpose="CLINTRCH"), world.code()) == (Code.E_OBJECTION, Code.OK)
    assert world.objects("notes", compartments=(NOTES,)) == Code.OK
    assert (world.code(compartments=(ALLERGY, NOTES)), world.code()) == (Code.E_OBJECTION, Code.OK)
    assert (world.withdraw("objection"), world.code(purpose="HRESCH")) == (Code.OK, Code.OK)


def test_the_newer_of_a_paper_consent_and_an_objection_wins_but_the_glass_can_be_broken() -> None:
    world = Enrolled("basic-normal")
    world.paper("first")
    world.objects()
    assert (world.code(), world.break_glass()) == (Code.E_OBJECTION, Code.OK)
    world.paper("second")
    assert (world.read().consent_id, world.code(DOCTOR)) == (id16("second"), Code.E_OBJECTION)


def test_a_majority_opens_and_closes_paper_consents_and_old_votes_lapse() -> None:
    world = Enrolled()
    world.paper()

    def vote(opens: bool, *voters) -> bool:
        assert {world.submit(voter, PaperConsentVote(opens)) for voter in voters} == {Code.OK}
        return policy_of(world.state).opens

    assert not vote(True, BERG, TAL, BERG)
    assert not vote(False, TAL) and not vote(True, SEE)
    world.now_ms += limits.PROPOSAL_VOTE_MS
    assert not vote(True, WALD, TAL)
    assert vote(True, SEE) and world.read(DOCTOR).basis == "paper"
    assert world.submit(SEE, PaperConsentVote(True)) == Code.E_DUP
    assert not vote(False, TAL, SEE, WALD) and world.code(DOCTOR) == Code.E_NO_CONSENT


def test_after_a_claim_the_patient_sees_everything_and_decides() -> None:
    world = Enrolled()
    world.paper()
    world.code()
    assert not queries.may_see_patient(account("Ann"), ANN, world.state)
    world.claimed()
    assert queries.may_see_patient(account("Ann"), ANN, world.state)
    assert queries.may_read_state(account("Ann"), state_keys.patient_history(ANN, 1), world.state)
    assert not queries.may_read_state(account("patient"), state_keys.patient_history(ANN, 1), world.state)
    assert [entry.kind for entry in world.history()] == ["paper-consent", "code-issued", "claimed"]
    assert world.code() == Code.OK, "care continues under the paper consent"
    assert (world.submit(ANN_KEY, ConsentRevoke(id16("form"), "withdrawn")), world.code()) == (Code.OK, Code.E_REVOKED)
    assert (world.submit(ANN_KEY, world.terms("own")), world.read(DOCTOR).basis) == (Code.OK, "consent")
    assert world.submit(ANN_KEY, KeyRotate(ANN, account("next"), hash32("b")), cosigners=[key("next")]) == Code.OK
    assert len(world.lines()) == 4


def test_only_its_holder_can_look_a_code_up_and_it_lives_for_at_most_90_days() -> None:
    world = Enrolled()
    assert (world.offer(lasts_ms=91 * DAY_MS), world.offer(lasts_ms=0)) == (Code.E_FORMAT, Code.E_EXPIRED)
    assert (world.offer(), world.offer()) == (Code.OK, Code.E_DUP)
    where = state_keys.claim_code(account("code"))
    assert decode_code(world.state.get(where)).pid == ANN
    assert [queries.may_read_state(account(name), where, world.state) for name in ("code", "patient")] == [True, False]


def test_a_custodial_key_of_version_2_is_retired_and_its_consents_become_the_hospitals() -> None:
    world, pid = Enrolled(), id16("early")
    held = custodial_persona(CUSTODIAN, pid)
    assert world.submit(held.signing, held.registration("patient", CUSTODIAL), cosigners=[BERG]) == Code.OK
    assert (world.submit(held.signing, world.terms("early", pid)), world.code(DOCTOR, pid)) == (Code.OK, Code.OK)
    converted = [world.submit(BERG, PatientConvert(pid), cosigners=[held.signing]) for _ in range(2)]
    assert converted == [Code.OK, Code.E_DUP]
    assert (world.code(DOCTOR, pid), world.read(pid=pid).basis) == (Code.E_NO_CONSENT, "paper")
    assert world.submit(held.signing, world.terms("late", pid)) == Code.E_NOT_OWNER
    world.claimed(pid)
    assert [directory.key_period(pid, number, world.state).key for number in (1, 2)] == [held.account, ANN_KEY.public]
    assert len(world.lines(pid)) == 3


# Merges


def test_an_objection_holds_for_both_identities_until_they_are_separated() -> None:
    world = Enrolled("basic-normal")
    assert (world.objects(pid=TWIN), world.code()) == (Code.OK, Code.OK)
    assert (world.merged().code(), world.code(pid=TWIN), world.break_glass()) == (*[Code.E_OBJECTION] * 2, Code.OK)
    assert (world.paper(), world.code()) == (Code.OK, Code.E_OBJECTION), "paper is not the patient's own decision"
    assert world.submit(BERG, PatientSeparate(TWIN, ANN)) == Code.OK
    assert (world.code(), world.code(pid=TWIN)) == (Code.OK, Code.E_OBJECTION)
    assert (len(world.lines()), len(world.lines(TWIN))) == (5, 2)
    assert [(entry.kind, entry.other) for entry in world.history(TWIN)[1:]] == [("merged", ANN), ("separated", ANN)]


def test_only_a_consent_after_the_merge_overrides_the_other_identitys_objection() -> None:
    world = Enrolled().claimed()
    world.objects(pid=TWIN)
    assert (world.submit(ANN_KEY, world.terms("before")), world.merged().code()) == (Code.OK, Code.E_OBJECTION)
    assert world.submit(ANN_KEY, world.terms("after", compartments=(ALLERGY,))) == Code.OK
    assert (world.code(), world.code(compartments=(NOTES,))) == (Code.OK, Code.E_OBJECTION)


def test_a_denied_label_under_one_identity_denies_all_sensitive_records_under_the_other() -> None:
    world = Enrolled()
    world.paper()
    world.paper("twin", TWIN, exceptions=(PolicyException(labels=(id16("the duplicate's psychiatry"),)),))
    world.merged()
    assert (world.code(), world.code(labels=(id16("Ann's psychiatry"),))) == (Code.OK, Code.E_OBJECTION)


def test_a_wallet_patients_choices_hold_for_her_unclaimed_duplicate() -> None:
    world = Enrolled("basic-normal").merged(PID, ANN)
    assert world.submit(PATIENT, world.terms("own", PID, btg="never")) == Code.OK
    assert (world.code(), world.break_glass()) == (Code.OK, Code.E_BTG_FORBIDDEN)
    assert world.submit(PATIENT, ConsentRevoke(id16("own"), "withdrawn")) == Code.OK
    assert (world.code(), world.break_glass()) == (Code.E_OBJECTION, Code.OK)
    assert world.submit(PATIENT, PatientSeparate(PID, ANN)) == Code.OK
    assert world.code() == Code.OK and world.history()[-1].is_by_patient


def test_a_patient_can_end_a_duplicates_paper_consent_but_not_its_objection() -> None:
    world = Enrolled()
    world.paper(pid=TWIN)
    world.objects(pid=TWIN)
    world.merged().claimed()
    revoked = [world.submit(ANN_KEY, ConsentRevoke(id16(name), "withdrawn")) for name in ("form", "objection")]
    assert revoked == [Code.OK, Code.E_NOT_OWNER]


def test_one_key_claims_both_merged_identities_and_keeps_both_through_a_rotation() -> None:
    world = Enrolled().claimed()
    assert (world.offer(pid=TWIN), world.claim(pid=TWIN)) == (Code.OK, Code.E_DUP), "not merged yet"
    assert world.merged().claim(pid=TWIN) == Code.OK
    assert world.submit(ANN_KEY, KeyRotate(ANN, account("next"), hash32("b")), cosigners=[key("next")]) == Code.OK
    for_twin = world.terms("own", TWIN, capacity="proxy")
    assert (world.submit(ANN_KEY, for_twin), world.submit(key("next"), for_twin)) == (Code.E_CAPACITY, Code.OK)
    assert world.code(DOCTOR, TWIN) == Code.OK
    assert [queries.may_see_patient(account(name), TWIN, world.state) for name in ("Ann", "next")] == [False, True]
    assert world.submit(key("next"), ProxyRevoke(TWIN, ANN)) == Code.E_STATE


def test_groups_follow_the_direct_merges_and_are_limited() -> None:
    world = Enrolled()
    pids = [id16(str(number)) for number in range(limits.MERGED_PATIENTS_MAX)]
    world.submit(BERG, enrol_patients(CUSTODIAN, pids))
    assert world.submit(BERG, *(PatientMerge(*pair) for pair in pairwise(pids))) == Code.OK
    refused = [PatientMerge(pids[0], ANN), PatientMerge(pids[1], pids[0]), PatientMerge(ANN, ANN)]
    assert [world.submit(BERG, one) for one in refused] == [Code.E_QUOTA, Code.E_DUP, Code.E_FORMAT]
    assert world.submit(BERG, PatientSeparate(pids[0], pids[2])) == Code.E_NOT_FOUND
    events = world.events(BERG, PatientSeparate(pids[2], pids[3]))
    assert sorted(person_of(event) for event in events if topics_of(event) == {"consent"}) == sorted(pids)
    assert {merge.pid for merge in status_of(pids[0], world.state).merged} == set(pids[1:3])
    assert {merge.pid for merge in status_of(pids[3], world.state).merged} == set(pids[4:])


def test_a_chain_recovery_keeps_statuses_histories_codes_and_the_vote() -> None:
    world = Enrolled().merged()
    world.objects()
    world.offer()
    world.submit(TAL, PaperConsentVote(True))
    prefixes = (state_keys.PATIENT_STATUS, state_keys.PATIENT_HISTORY, state_keys.CLAIM_CODE, state_keys.PAPER_POLICY)
    before = [list(world.state.scan(prefix)) for prefix in prefixes]
    world.state.apply(chain_recovery.continuing_writes(world.founding, world.state))
    assert all(before) and [list(world.state.scan(prefix)) for prefix in prefixes] == before
    assert world.claim() == Code.OK


def test_a_clerk_must_be_on_the_custodians_staff_with_a_credential() -> None:
    world = Enrolled()
    world.register("temp", "practitioner", BERG, "Berg")
    by = {name: replace(world.form(), clerk=id16(name)) for name in ("doctor", "patient", "temp")}
    codes = [world.submit(BERG, form, cosigners=[key(name)]) for name, form in by.items()]
    assert codes == [Code.E_UNKNOWN_ACTOR, Code.E_UNKNOWN_ACTOR, Code.E_CREDENTIAL]
    blank = replace(world.form(), document=bytes(32))
    assert world.submit(BERG, blank, cosigners=[CLERK]) == Code.E_CONSENT_INCOMPLETE
    assert not queries.may_see_patient(AccountKey(CLERK.public), ANN, world.state)
