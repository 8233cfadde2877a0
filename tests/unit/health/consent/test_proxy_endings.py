"""However an appointment ends or changes, what a limited proxy has granted opens no sensitive records."""

import pytest
from msgspec.structs import replace

from p2pledger.client.patients import decode_consent_state
from p2pledger.health import state_keys
from p2pledger.health.consent import signers
from p2pledger.health.consent.contracts import PolicyException
from p2pledger.health.consent.evaluator import EvaluationContext, Reader
from p2pledger.health.consent.proxies import DeceasedMark, ProxyRevoke
from p2pledger.health.consent.proxy_limits import starts_ms
from p2pledger.health.consent.proxy_rules import NoConfidentialAge
from p2pledger.health.consent.restrictions import PermissionGrant
from p2pledger.health.enrolment.decisions import decide
from p2pledger.health.enrolment.merges import PatientSeparate
from p2pledger.health.wire.patient_api import GetConsentState
from p2pledger.node.client_port.merged_consents import consent_state
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN
from tests.support.health.world import BERG, DAY_MS, FOREVER_MS, NURSE, TAL, account
from tests.support.ledger.ledger import hash32, id16
from tests.unit.health.consent.test_proxy_limits import FATHER, FOURTEEN, MOTHER, OK, PSY, Family
from tests.unit.health.consent.test_restrictions import upgraded

NARROWED, WHOLE = (OK, Code.E_LABEL), (OK, OK)


def opens(family, name="consent", pid=TWIN):
    """Return the decisions about normal and about sensitive records under one consent."""
    return tuple(family.code(pid=pid, basis=id16(name), labels=labels) for labels in ((), PSY))


def signed(kind, is_limited_first=False):
    """Return a family in which the mother has consented for the twin, and is limited."""
    family = Family()
    assert family.appoint("mother", pid=TWIN) == OK
    if kind != "older":
        upgraded(family)
    if is_limited_first:
        family.limit(pid=TWIN)
    if kind == "paper":
        assert family.paper("consent", TWIN, capacity="proxy") == OK
    else:
        assert family.submit(MOTHER, family.for_her("consent", pid=TWIN)) == OK
    return (upgraded(family) if kind == "older" else family).limit(pid=TWIN)


def resign(family):
    assert family.submit(MOTHER, ProxyRevoke(TWIN, id16("mother"))) == OK


def appoint_anew(family):
    resign(family)
    assert family.appoint("mother", "attorney", TWIN, powers=("read",)) == OK


def die(family):
    assert family.submit(BERG, DeceasedMark(TWIN, True, hash32("certificate")), cosigners=[TAL]) == OK


def merge_and_claim(family):
    family.merged().claimed(TWIN)


@pytest.mark.parametrize("change", [resign, appoint_anew, die, merge_and_claim])
@pytest.mark.parametrize("kind", ["ordinary", "older", "paper"])
def test_a_consent_stays_narrowed_when_the_appointment_ends(kind, change):
    family = signed(kind)
    change(family)
    assert opens(family) == NARROWED


def test_a_parents_form_stays_narrowed_when_the_patient_comes_of_age_and_keeps_the_parent_as_attorney():
    family = upgraded(Family()).vote(FOURTEEN)
    adult_ms = family.now_ms + DAY_MS
    assert family.paper("consent", TWIN, capacity="proxy") == family.paper("hers", TWIN) == OK
    assert family.appoint("mother", pid=TWIN, valid_to_ms=adult_ms) == OK
    family.now_ms = adult_ms
    assert opens(family) == NARROWED
    assert family.paper("late", TWIN, capacity="proxy") == OK  # It may have been signed the day before.
    assert family.appoint("mother", "attorney", TWIN, valid_to_ms=FOREVER_MS) == OK
    assert family.paper("as attorney", TWIN, capacity="proxy") == OK
    found = [opens(family, name) for name in ("consent", "late", "hers", "as attorney")]
    assert found == [NARROWED, NARROWED, WHOLE, WHOLE]


@pytest.mark.parametrize("kind", ["ordinary", "paper"])
@pytest.mark.parametrize(("is_limited_first", "expected"), [(True, NARROWED), (False, WHOLE)])
def test_lifting_a_limit_restores_only_what_was_granted_before_it(kind, is_limited_first, expected):
    assert opens(signed(kind, is_limited_first).limit(sensitive="included", pid=TWIN)) == expected


def test_abolishing_the_age_widens_nothing_that_a_limited_parent_has_granted():
    family = upgraded(Family()).vote(FOURTEEN)
    family.now_ms = family.birthday_ms
    listing = family.for_her("listing", base="deny", exceptions=(PolicyException(),))
    assert family.submit(MOTHER, family.for_her("first"), listing) == OK
    assert family.vote(NoConfidentialAge()).submit(MOTHER, family.for_her("later")) == OK
    assert [opens(family, name, ANN) for name in ("first", "later")] == [NARROWED, WHOLE]
    assert family.code(basis=id16("listing"), labels=PSY) != OK == family.code(basis=id16("listing"))


def test_every_node_stores_the_narrowed_consents_in_the_same_order():
    family, names = upgraded(Family()).limit(), "abcdefghij"
    assert family.submit(MOTHER, *map(family.for_her, names)) == OK
    assert family.state.get(state_keys.narrowed(ANN)) == encode(sorted(map(id16, names)))


def test_a_separation_widens_nothing_that_was_granted_under_a_limit_of_the_other_identity():
    family = upgraded(Family()).merged().limit()
    assert family.appoint("mother", pid=TWIN) == family.submit(MOTHER, family.for_her("consent", pid=TWIN)) == OK
    assert family.submit(BERG, PatientSeparate(ANN, TWIN)) == OK
    assert opens(family) == NARROWED


def test_a_proxy_of_a_merged_identity_may_have_signed_a_form_but_no_other_consent():
    family = Family()
    assert family.appoint("nurse", pid=TWIN) == family.appoint("father", pid=TWIN) == OK
    assert family.submit(FATHER, family.for_her("older", pid=TWIN)) == OK
    assert upgraded(family).paper("consent", TWIN, capacity="proxy") == family.paper("hers", TWIN) == OK
    assert family.submit(FATHER, family.for_her("his", pid=TWIN)) == OK
    family.merged().limit()
    for _ in range(2):
        found = [opens(family, name) for name in ("consent", "hers", "older", "his")]
        assert found == [NARROWED, WHOLE, WHOLE, WHOLE]
        assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother", "guardian") == OK


def test_the_age_limit_of_a_merged_identitys_parent_ends_leases_too():
    assert set(starts_ms(TWIN, (family := upgraded(Family()).vote(FOURTEEN).merged()).state)) == {family.birthday_ms}


def test_a_new_appointment_narrows_neither_her_consents_nor_another_proxys():
    family = upgraded(Family())
    assert family.submit(ANN_KEY, family.terms("hers")) == family.submit(FATHER, family.for_her("his")) == OK
    assert family.limit().submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother") == OK
    assert [opens(family, name, ANN) for name in ("hers", "his")] == [WHOLE, WHOLE]
    assert family.state.get(state_keys.narrowed(ANN)) is None


@pytest.mark.parametrize("kind", ["ordinary", "older", "paper"])
def test_a_new_appointment_of_a_proxy_who_is_not_limited_narrows_nothing_until_they_are(kind):
    family = signed(kind).limit(sensitive="default", pid=TWIN)
    appoint_anew(family)
    assert opens(family) == WHOLE
    assert opens(family.limit(pid=TWIN)) == NARROWED


@pytest.mark.parametrize(("sensitive", "expected"), [("withheld", NARROWED), ("default", WHOLE)])
def test_a_new_appointment_widens_nothing_that_its_limit_has_narrowed_under_a_merged_identity(sensitive, expected):
    family = signed("ordinary").limit(sensitive="default", pid=TWIN).merged().limit(sensitive=sensitive)
    resign(family)
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother", powers=("read",)) == OK
    assert opens(family) == expected


def test_a_new_appointment_narrows_nothing_for_good_that_another_limited_proxy_has_signed():
    family = upgraded(Family())
    assert family.submit(FATHER, family.for_her("his")) == OK
    assert family.submit(MOTHER, family.for_her("hers")) == OK
    family.vote(FOURTEEN).now_ms = family.birthday_ms
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother") == OK
    family.vote(NoConfidentialAge())
    assert [opens(family, name, ANN) for name in ("his", "hers")] == [WHOLE, NARROWED]


@pytest.mark.parametrize(("parent_of", "guardian_of"), [(ANN, TWIN), (TWIN, ANN)])
def test_a_new_appointment_narrows_nothing_for_good_where_only_one_of_two_is_limited(parent_of, guardian_of):
    family = upgraded(Family()).merged()
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == OK
    assert family.appoint("mother", "parent", parent_of) == family.appoint("mother", "guardian", guardian_of) == OK
    capacity = "proxy" if parent_of == TWIN else "guardian"
    assert family.submit(MOTHER, replace(family.for_her("consent", pid=TWIN), capacity=capacity)) == OK
    family.vote(FOURTEEN).now_ms = family.birthday_ms
    assert family.submit(MOTHER, ProxyRevoke(ANN, id16("mother"))) == family.appoint("mother") == OK
    assert opens(family.vote(NoConfidentialAge())) == WHOLE


def test_the_chain_and_its_readers_agree_on_a_narrowed_consent_of_a_merged_identity():
    family = upgraded(Family()).merged()
    listing = family.for_her("listing", pid=TWIN, base="deny", exceptions=(PolicyException(),))
    assert family.appoint("mother", pid=TWIN) == family.submit(MOTHER, listing) == OK
    assert family.submit(ANN_KEY, family.terms("hers")) == family.code(labels=PSY) == OK
    reply = consent_state(account("Berg"), GetConsentState(1, ANN), family.now_ms, family.limit().state)
    request = family.request("any", NURSE, pid=ANN, basis=None, actor_opening=None, labels=PSY)
    nurse = Reader(id16("nurse"), id16("Berg"), ("nurse",), (), may_break_glass=False)
    setting = EvaluationContext("deny", family.now_ms)
    predicted, decided = decide(request, nurse, decode_consent_state(reply), setting), family.read(labels=PSY)
    expected = (Code.E_OBJECTION, id16("listing"))
    assert (predicted.code, predicted.consent_id) == (decided.decision, decided.consent_id) == expected
    assert family.submit(ANN_KEY, PermissionGrant(family.terms("later"), (id16("listing"),))) == OK
    assert family.code(labels=PSY) == OK


@pytest.mark.parametrize(("count", "expected"), [(3_584, OK), (3_585, Code.E_QUOTA)])
def test_a_new_appointment_is_refused_before_what_the_proxy_may_have_signed_outgrows_the_state(
    count, expected, monkeypatch
):
    family = signed("ordinary")
    resign(family)
    monkeypatch.setattr(signers, "_signed_by", lambda *_: [number.to_bytes(16) for number in range(count)])
    assert family.limit(sensitive="default", pid=TWIN).appoint("mother", "attorney", TWIN) == expected
