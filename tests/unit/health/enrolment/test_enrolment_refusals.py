"""Who may enrol, convert, claim, merge and record forms for whom, and up to which limit."""

import pytest
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.consent.contracts import Consent, ConsentRevoke, ConsentTotals, PolicyException
from p2pledger.health.consent.proxies import DeceasedMark, ProxyGrant, ProxyRevoke
from p2pledger.health.enrolment.claims import ClaimOffer
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientConvert
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate, PatientsMerged, PatientsSeparated
from p2pledger.health.enrolment.policy import PaperConsentVote, PaperConsentVoted, policy_of
from p2pledger.health.enrolment.status import status_of
from p2pledger.health.identity import directory
from p2pledger.health.identity.directory import IdentitySuspend, KeyRotate
from p2pledger.health.identity.guardian_state import GuardianSet
from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.identity.stolen_keys import KeyRevoke
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.health.registry import decode_event
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import enrol_patients
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, CUSTODIAN, TWIN, Enrolled
from tests.support.health.world import (
    BERG,
    DAY_MS,
    FOREVER_MS,
    NOTES,
    PATIENT,
    PID,
    SEE,
    TAL,
    WALD,
    account,
    registration,
)
from tests.support.ledger.ledger import hash32, id16, key
from tests.support.ledger.members import NAMES, Members
from tests.unit.health.identity.test_frozen_keys import Robbed

OK = Code.OK
EARLY, EARLY_KEY = id16("early"), key("early")


@pytest.fixture
def world():
    return Enrolled()


def attorney(pid, valid_to_ms=FOREVER_MS):
    return ProxyGrant(pid, PID, "attorney", ("consent",), 0, valid_to_ms, hash32("deed"))


# Enrolling and converting


@pytest.mark.parametrize("name", ["Berg", "Tal", "nurse"])
def test_no_patient_is_enrolled_under_the_id_of_an_organisation_or_employee(world, name):
    assert world.submit(BERG, enrol_patients(CUSTODIAN, [id16(name)])) == Code.E_DUP


def test_only_an_enrolled_record_without_a_claim_is_unclaimed(world):
    world.claimed()
    assert [status_of(pid, world.state).is_unclaimed for pid in (TWIN, ANN, PID)] == [True, False, False]


@pytest.fixture
def custodial(world):
    """Berg holds the key of one more patient."""
    declared = replace(registration("early", "patient", "Berg"), attestation_commit=CUSTODIAL)
    assert world.submit(EARLY_KEY, declared, cosigners=[BERG]) == OK
    return world


def convert(world, signer=EARLY_KEY):
    return world.submit(BERG, PatientConvert(EARLY), cosigners=[signer])


def test_a_key_that_has_replaced_the_custodial_one_is_not_converted(custodial):
    assert custodial.submit(EARLY_KEY, KeyRotate(EARLY, account("own"), hash32("box")), cosigners=[key("own")]) == OK
    assert convert(custodial, key("own")) == Code.E_NOT_OWNER


def test_a_key_that_has_appointed_guardians_is_not_converted(custodial):
    guardians = GuardianSet(EARLY, 2, (bytes([1]) * 32, bytes([2]) * 32), DAY_MS, None, 0)
    assert (custodial.submit(EARLY_KEY, guardians), convert(custodial)) == (OK, Code.E_STATE)


@pytest.mark.parametrize(("left_ms", "code"), [(1, Code.E_STATE), (0, OK)])
def test_a_key_is_not_converted_until_its_attorneys_period_ends(custodial, left_ms, code):
    end_ms = custodial.now_ms + DAY_MS
    assert custodial.submit(EARLY_KEY, attorney(EARLY, end_ms)) == OK
    custodial.now_ms = end_ms - left_ms
    assert convert(custodial) == code


def test_a_dismissed_attorney_does_not_prevent_a_conversion(custodial):
    assert custodial.submit(EARLY_KEY, attorney(EARLY), ProxyRevoke(EARLY, PID)) == OK
    assert convert(custodial) == OK


def test_a_proxy_whom_organisations_registered_does_not_prevent_a_conversion(custodial):
    assert (custodial.submit(BERG, attorney(EARLY), cosigners=[TAL]), convert(custodial)) == (OK, OK)


# Claiming


def test_a_claimed_key_comes_first_in_the_key_history_or_after_the_custodial_one(custodial):
    def history(pid):
        count = directory.identity_of(pid, custodial.state).periods
        return [directory.key_period(pid, number, custodial.state).key for number in range(1, count + 1)]

    assert convert(custodial) == OK
    custodial.claimed().claimed(EARLY, key("own"))
    assert (history(ANN), history(EARLY)) == ([account("Ann")], [account("early"), account("own")])


@pytest.mark.parametrize("name", ["nobody", "nurse"])
def test_codes_are_issued_only_for_patients(world, name):
    assert world.offer(pid=id16(name)) == Code.E_NOT_FOUND


def test_a_code_names_a_clerk_only_with_their_signature(world):
    offer = ClaimOffer(ANN, account("code"), world.now_ms + DAY_MS, hash32("wrapped"), id16("clerk"))
    assert (world.submit(BERG, offer), world.submit(BERG, offer, cosigners=[CLERK])) == (Code.E_COSIGNERS, OK)


@pytest.mark.parametrize(("left_ms", "code"), [(1, OK), (0, Code.E_EXPIRED)])
def test_a_code_can_last_90_days_and_its_end_is_exclusive(world, left_ms, code):
    end_ms = world.now_ms + 90 * DAY_MS
    assert world.offer(lasts_ms=90 * DAY_MS) == OK
    world.now_ms = end_ms - left_ms
    assert world.claim() == code


def test_a_record_that_has_a_key_is_not_claimed(world):
    assert (world.claimed().claim(), world.claim(pid=PID)) == (Code.E_STATE, Code.E_STATE)


def test_after_a_death_there_is_no_claim_and_no_new_form(world):
    assert world.offer() == OK
    assert world.submit(BERG, DeceasedMark(ANN, True, hash32("certificate")), cosigners=[TAL]) == OK
    assert (world.claim(), world.paper()) == (Code.E_DECEASED, Code.E_DECEASED)


def test_a_frozen_key_neither_claims_nor_separates_a_duplicate():
    world = Robbed().merged().claimed().freeze()
    assert (world.offer(pid=TWIN), world.claim(pid=TWIN)) == (OK, Code.E_FROZEN)
    assert world.submit(ANN_KEY, PatientSeparate(ANN, TWIN)) == Code.E_FROZEN


def test_a_frozen_key_asks_for_no_erasure_of_its_duplicate():
    world = Robbed().merged().claimed().claimed(TWIN)
    erase = EraseRequest(id16("erasure"), TWIN, "proxy", hash32("scope"), 1)
    assert world.submit(ANN_KEY, erase) == OK
    assert world.freeze().submit(ANN_KEY, replace(erase, erase_id=id16("the thief's"))) == Code.E_FROZEN


# Paper forms


def test_an_unknown_clerk_vouches_for_no_form(world):
    assert world.submit(BERG, replace(world.form(), clerk=id16("nobody")), cosigners=[CLERK]) == Code.E_UNKNOWN_ACTOR


@pytest.mark.parametrize(
    ("stop", "code"),
    [
        (IdentitySuspend(id16("clerk")), Code.E_SUSPENDED),
        (KeyRevoke(id16("clerk"), account("clerk")), Code.E_UNKNOWN_ACTOR),
    ],
)
def test_a_suspended_clerk_or_a_revoked_key_vouches_for_no_form(world, stop, code):
    assert (world.submit(BERG, stop), world.paper()) == (OK, code)


@pytest.mark.parametrize(
    ("count", "size", "code"), [(128, 128 * 1024, OK), (129, 4096, Code.E_QUOTA), (2, 128 * 1024 + 1, Code.E_QUOTA)]
)
def test_forms_may_fill_exactly_half_of_256_consents_and_256_kib(world, count, size, code):
    """The count and size are those that the new form would reach."""
    own = len(encode(Consent(world.terms("form"), world.height + 1)))
    world.state.apply({state_keys.consent_count(ANN): encode(ConsentTotals(count - 1, size - own))})
    assert world.paper() == code


def test_an_unknown_consent_is_neither_withdrawn_nor_revoked(world):
    assert world.withdraw("form") == world.submit(PATIENT, ConsentRevoke(id16("form"), "withdrawn")) == Code.E_NOT_FOUND


def test_what_a_duplicates_proxy_has_signed_is_not_ended_like_a_form(world):
    assert world.submit(BERG, attorney(TWIN), cosigners=[TAL]) == OK
    assert world.submit(PATIENT, world.terms("signed", TWIN, capacity="proxy")) == OK
    assert world.withdraw("signed") == Code.E_NOT_OWNER
    assert world.merged().claimed().submit(ANN_KEY, ConsentRevoke(id16("signed"), "withdrawn")) == Code.E_NOT_OWNER


@pytest.mark.parametrize(
    ("sender", "exceptions", "reason", "code"),
    [
        (ANN_KEY, (), "withdrawn", OK),
        (PATIENT, (), "withdrawn", Code.E_NOT_OWNER),
        (ANN_KEY, (PolicyException(compartments=(NOTES,)),), "withdrawn", Code.E_NOT_OWNER),
        (ANN_KEY, (), "error", Code.E_NOT_OWNER),
    ],
)
def test_only_the_patient_ends_a_duplicates_form_and_never_to_open_more(world, sender, exceptions, reason, code):
    """Ending an exclusion opens records. So does calling a form an error, which brings the default policy back."""
    assert world.paper(pid=TWIN, exceptions=exceptions) == OK
    assert world.merged().claimed().submit(sender, ConsentRevoke(id16("form"), reason)) == code


# The vote on paper consents


def vote(ledger, voter, opens=True):
    (receipt,) = ledger.run(ledger.signed(voter, PaperConsentVote(opens))).receipts
    (event,) = map(decode_event, receipt.events)
    return event


@pytest.mark.parametrize(("late_ms", "opens"), [(0, True), (1, False)])
def test_a_vote_counts_for_exactly_14_days(world, late_ms, opens):
    last_ms = world.now_ms + 14 * DAY_MS
    vote(world, BERG)
    vote(world, TAL)
    world.now_ms = last_ms + late_ms
    assert vote(world, SEE).is_adopted == policy_of(world.state).opens == opens


@pytest.mark.parametrize("has_voted", [False, True])
def test_a_suspended_member_counts_neither_for_nor_against(world, has_voted):
    if has_voted:
        vote(world, WALD)
    assert world.submit(BERG, OrganisationSuspend(id16("Wald")), cosigners=[TAL, SEE]) == OK
    assert [vote(world, voter).is_adopted for voter in (BERG, TAL)] == [False, True]


def test_votes_are_kept_sorted_and_withdrawing_one_adopts_nothing():
    """Not even if suspensions have meanwhile made a majority of the other votes."""
    members, voters = Members(*NAMES[:6], rules=3), sorted(NAMES[:3], key=id16)
    for name in reversed(voters):
        vote(members, key(name))
    assert [voter for voter, _ in policy_of(members.state).votes] == [*map(id16, voters)]
    suspensions = [OrganisationSuspend(id16(name)) for name in NAMES[3:6]]
    assert members.submit(BERG, *suspensions, cosigners=[TAL, SEE]) == OK
    assert vote(members, SEE, opens=False) == PaperConsentVoted(id16("See"), opens=False, is_adopted=False)
    assert policy_of(members.state).voters(members.now_ms).keys() == {id16("Berg"), id16("Tal")}


# Merges


def test_only_the_custodian_of_both_merges_and_no_stranger_separates(world):
    world.register("theirs", "patient", TAL, "Tal")
    pairs = [(ANN, id16("theirs")), (id16("theirs"), ANN)]
    assert {world.submit(BERG, PatientMerge(*pair)) for pair in pairs} == {Code.E_ROLE}
    world.merged()
    assert {world.submit(sender, PatientSeparate(ANN, TWIN)) for sender in (TAL, PATIENT)} == {Code.E_ROLE}


def test_a_group_is_kept_sorted_and_events_name_only_who_joins_or_leaves(world):
    low, middle, high = sorted([ANN, TWIN, PID])
    world.merged(high, middle)
    joined = [PatientsMerged(low, (middle, high)), PatientsMerged(middle, (low,)), PatientsMerged(high, (low,))]
    assert world.events(BERG, PatientMerge(high, low)) == joined
    assert status_of(high, world.state).direct == (low, middle)
    assert world.events(BERG, PatientSeparate(high, low)) == [PatientsSeparated(one.pid, one.others) for one in joined]


def test_the_custodian_separates_a_third_identity_from_two_that_one_patient_has_claimed(world):
    world.merged().claimed().claimed(TWIN).merged(TWIN, PID)
    assert world.submit(BERG, PatientSeparate(TWIN, PID)) == OK
