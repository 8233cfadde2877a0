"""Which state keys a patient's device and an auditor's console fetch, and who may read them."""

import pytest

from p2pledger.health import state_keys, watched_keys
from p2pledger.health.consent.proxies import ProxyGrant
from p2pledger.health.deployed import keys as deployed_keys
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.identity.directory import IdentitySuspend
from p2pledger.health.policies.conditions import Condition
from p2pledger.health.records.erasure import HolderRegister
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import Enrolled
from tests.support.health.guarded import AUNT, BROTHER, Guarded
from tests.support.health.world import BERG, DOCTOR, FOREVER_MS, PATIENT, PID, TAL, World, account, batch
from tests.support.ledger.ledger import hash32, id16
from tests.unit.health.records.test_erasure import TWO, accepted, asked

ALWAYS_WATCHED = [
    state_keys.RULES,
    state_keys.NEWEST_KEY,
    state_keys.joint_key(0),
    state_keys.identity(PID),
    state_keys.log_head(PID),
    state_keys.consent_count(PID),
    state_keys.guardianship(PID),
    state_keys.patient_status(PID),
    state_keys.desk_recovery(PID),
]
ERASURE = state_keys.erasure(id16("erasure"))


def watched(world):
    return list(watched_keys.of_patient(PID, world.state))


def break_glass(world):
    return world.read(DOCTOR, PID, purpose="BTG", reason_commit=hash32("reason")).access_id


def test_a_patient_watches_her_consents_her_proxies_and_last_her_erasures():
    world = World()
    assert watched(world) == ALWAYS_WATCHED
    proxy = ProxyGrant(PID, id16("doctor"), "attorney", ("read",), 0, FOREVER_MS, hash32("deed"))
    world.events(PATIENT, asked(TWO), proxy, world.consent())
    hers = [state_keys.consent(PID, id16("consent")), state_keys.proxy(PID, id16("doctor")), ERASURE]
    assert watched(world) == ALWAYS_WATCHED + hers


def test_a_patient_watches_a_recovery_while_it_is_pending():
    guarded = Guarded()
    assert watched(guarded.world) == ALWAYS_WATCHED
    assert guarded.start("new", AUNT, BROTHER) == Code.OK
    assert watched(guarded.world) == [*ALWAYS_WATCHED, state_keys.recovery(id16("recovery to new"))]


def test_a_patient_watches_each_template_of_her_conditions_once_in_order():
    world, names = World(), [f"template-{number}" for number in range(10)]
    conditions = [(id16(f"consent {number}"), Condition(name)) for number, name in enumerate(names[::-1] * 2)]
    world.state.apply({state_keys.conditions(PID): encode(conditions)})
    assert watched(world) == [*ALWAYS_WATCHED, state_keys.conditions(PID), *map(deployed_keys.deployment, names)]


def test_only_the_patient_and_members_read_about_her_consents_proxies_and_emergencies():
    world, names = Enrolled().claimed(), ("patient", "Berg", "Ann", "doctor", "stranger")

    def readers(key):
        return [name for name in names if watched_keys.may_read(account(name), key, world.state)]

    emergency, other = break_glass(world), id16("other")
    details = (state_keys.consent_detail, state_keys.consent_signer, state_keys.proxy_limit)
    for key in (state_keys.broken_glass(emergency), *(key_of(PID, other) for key_of in details)):
        assert readers(key) == ["patient", "Berg"]
    assert readers(state_keys.broken_glass(other)) == readers(state_keys.access(emergency)) == ["Berg"]


def test_a_patient_reads_about_the_emergencies_of_her_unclaimed_duplicate():
    world, arrival = Enrolled().claimed(), id16("arrival")
    world.events(BERG, PatientEnrol(((arrival, hash32("box")),)))
    key = state_keys.broken_glass(world.read(DOCTOR, arrival, purpose="BTG", reason_commit=hash32("reason")).access_id)
    assert not watched_keys.may_read(account("patient"), key, world.state)
    world.events(BERG, PatientMerge(PID, arrival))
    assert watched_keys.may_read(account("patient"), key, world.state)


def test_an_auditor_needs_a_valid_credential_and_must_not_be_suspended():
    world = World()
    end_ms = world.now_ms + 60_000

    def audited(name="doctor", time_ms=end_ms - 1):
        return watched_keys.audited_by(account(name), time_ms, world.state)

    assert (audited(), audited("stranger")) == (None, None)
    assert world.credential("doctor", TAL, role="auditor", valid_to_ms=end_ms) == Code.OK
    assert (audited(), audited(time_ms=end_ms)) == (id16("Tal"), None)
    world.events(TAL, IdentitySuspend(id16("doctor")))
    assert audited() is None


def test_an_organisation_watches_the_reviews_and_erasures_that_await_it():
    world = Enrolled()
    world.events(BERG, batch(), HolderRegister(id16("Berg"), id16("See"), True))
    world.events(PATIENT, asked(TWO))
    world.events(BERG, accepted(TWO))
    emergency = break_glass(world)
    signers = [state_keys.key_owner(account(name)) for name in ("doctor", "Tal")]
    review = [*signers, state_keys.access(emergency), state_keys.broken_glass(emergency)]
    awaiting = {"Berg": [*review, ERASURE], "Tal": review, "See": [ERASURE], "Wald": []}
    assert {name: list(watched_keys.of_organisation(id16(name), world.state)) for name in awaiting} == awaiting


@pytest.mark.parametrize("due", [state_keys.review_due, state_keys.erasure_due])
def test_an_auditor_is_told_if_more_is_due_than_was_searched(due, monkeypatch):
    world, told = World(), []
    monkeypatch.setattr(watched_keys, "DUE_MAX", 2)
    for due_ms in range(3):
        world.state.apply({due(due_ms, id16("due")): b""})
        told.append(watched_keys.has_unsearched(world.state))
    assert told == [False, False, True]
