"""The examples of docs/consents.md on a chain of protocol version 4, with a reader who tries every basis."""

from itertools import count

import pytest
from msgspec.structs import replace

from p2pledger.applications.trials.consents import objects
from p2pledger.chain.genesis import Parameters
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import older_form
from p2pledger.health.consent.contracts import ConsentRevoke, PolicyException, actor_commit, role_handle
from p2pledger.health.consent.restrictions import ChartPart, DefaultRestore, NamedReader, PermissionGrant, Restrict
from p2pledger.health.enrolment import decisions
from p2pledger.health.policies.conditions import Condition
from p2pledger.health.protocol_versions import four
from p2pledger.primitives.errors import Code
from p2pledger.state.memory import FREQUENT_USES
from p2pledger.wallet.consent_entries import ConsentDocument, entries_of
from p2pledger.wallet.consents import RepresentedPatient, grant_consent
from tests.support.health.enrolled import ANN, ANN_KEY, SHAM, TWIN, Enrolled
from tests.support.health.policy_world import ALWAYS, NEVER, WINDOW, Governed, requiring
from tests.support.health.world import (
    ALLERGY,
    DAY_MS,
    DOCTOR,
    FOREVER_MS,
    NOTES,
    NURSE,
    PATIENT,
    PID,
    TAL,
    World,
    opening,
)
from tests.support.ledger.ledger import id16

HIM, HOSPITAL = opening("person", id16("doctor")), opening("organisation", id16("Tal"))
VISIT, OTHER_VISIT, PSY = id16("visit"), id16("other visit"), id16("psy")


class Ward(World):
    def __init__(self, policy="basic-normal"):
        super().__init__(Parameters(default_policy=policy), 4)
        self.register("nurse", "practitioner", TAL, "Tal")
        self.credential("nurse", TAL, role="nurse")
        self.numbers = count()

    def terms(self, name, *named, **changes):
        commits = tuple(map(actor_commit, named))
        return self.consent(**{"consent_id": id16(name), "actor_commits": commits, "compartments": None} | changes)

    def sign(self, *operations):
        assert self.submit(PATIENT, *operations) == Code.OK

    def revoke(self, name):
        self.sign(ConsentRevoke(id16(name), "withdrawn"))

    def decide(self, reader=DOCTOR, **changes):
        request = self.request(f"r{next(self.numbers)}", reader, **{"basis": None, "actor_opening": None} | changes)
        return self.decided(request, reader)

    def gets_in(self, reader=DOCTOR, **changes):
        """Whether any choice of basis and card is allowed."""
        bases = [None, *(one.terms.consent_id for one in consent_contracts.load_all(PID, self.state))]
        tries = [{"basis": basis, "actor_opening": card} for basis in bases for card in (None, HIM, HOSPITAL)]
        return any(self.decide(reader, **one, **changes).is_allowed for one in tries)


def restriction(name="restriction", **fields):
    return Restrict(id16(name), PID, "patient", 0, FOREVER_MS, **fields)


@pytest.mark.parametrize("wrap", [PermissionGrant, lambda terms: terms])
def test_a_permission_for_research_leaves_treatment_alone(wrap):
    ward = Ward()
    ward.sign(wrap(ward.terms("research", purposes=("HRESCH",))))
    assert (ward.decide().basis, ward.decide(purpose="HRESCH").basis) == ("policy", "consent")
    ward.revoke("research")
    assert ward.decide().is_allowed and ward.decide(purpose="HRESCH").decision == Code.E_REVOKED


def test_further_permissions_cost_an_access_nothing_and_a_restriction_holds_at_once(monkeypatch):
    ward, scans = Ward(), []
    scan = decisions.scan_matching
    monkeypatch.setattr(decisions, "scan_matching", lambda *arguments: scans.append(1) or scan(*arguments))
    ward.sign(ward.terms("his", HIM))
    for number in range(decisions.FEW_CONSENTS + 2 * FREQUENT_USES):  # At first her consents are read again.
        ward.sign(PermissionGrant(ward.terms(f"other {number}", HOSPITAL)))
        assert ward.decide(basis=id16("his"), actor_opening=HIM).is_allowed
    assert len(scans) == FREQUENT_USES
    ward.sign(restriction())
    assert ward.decide(basis=id16("his"), actor_opening=HIM).decision == Code.E_OBJECTION


def test_an_excluded_visit_holds_against_older_permissions_and_outlasts_its_own():
    ward = Ward()
    ward.sign(ward.terms("older", HIM))
    terms = ward.terms("newer", exceptions=(PolicyException(encounters=(VISIT,)),))
    excluded, permission = entries_of(ConsentDocument(terms, ()))
    ward.sign(excluded, permission)
    assert ward.gets_in(encounters=(OTHER_VISIT,))
    assert not ward.gets_in(encounters=(VISIT,)) and not ward.gets_in()
    denied = ward.decide(basis=id16("older"), actor_opening=HIM, encounters=(VISIT,))
    assert (denied.decision, denied.consent_id) == (Code.E_OBJECTION, excluded.consent_id)
    ward.revoke("newer")
    assert not ward.gets_in(encounters=(VISIT,))
    ward.sign(ConsentRevoke(excluded.consent_id, "withdrawn"))
    assert ward.decide(encounters=(VISIT,)).is_allowed


def test_an_excluded_doctor_cannot_read_under_his_hospitals_name():
    ward = Ward("deny")
    terms = ward.terms("hospital", HOSPITAL, exceptions=(PolicyException(actor_commits=(actor_commit(HIM),)),))
    assert ward.submit(PATIENT, terms) == Code.E_UNENFORCEABLE
    ward.sign(*entries_of(ConsentDocument(terms, (HIM, HOSPITAL))))
    assert ward.gets_in(NURSE) and not ward.gets_in(DOCTOR)


def test_only_a_permission_that_lists_a_restriction_sets_it_aside():
    ward = Ward()
    ward.sign(restriction(parts=(ChartPart(labels=(PSY,)),)), PermissionGrant(ward.terms("later", HOSPITAL)))
    assert not ward.gets_in(labels=(PSY,)) and ward.gets_in(labels=(id16("another label"),))
    ward.sign(PermissionGrant(ward.terms("psychiatrist", HIM), (id16("restriction"),)))
    assert ward.gets_in(labels=(PSY,)) and not ward.gets_in(NURSE, labels=(PSY,))


def test_turning_the_default_off_leaves_permissions_alone():
    ward = Ward()
    ward.sign(restriction(against="default"), ward.terms("doctor", HIM))
    assert ward.gets_in(DOCTOR) and not ward.gets_in(NURSE)


def test_a_restriction_for_a_role_and_purpose_covers_no_other():
    ward = Ward("all-normal")
    ward.sign(restriction(readers=(NamedReader("role", role_handle("nurse")),), purposes=("HRESCH",)))
    assert not ward.gets_in(NURSE, purpose="BIORCH")
    assert ward.gets_in(NURSE) and ward.gets_in(DOCTOR, purpose="BIORCH")


def test_a_consent_that_opens_some_records_to_all_takes_the_defaults_place():
    for split in (lambda terms: (terms,), lambda terms: entries_of(ConsentDocument(terms, ()))):
        ward = Ward()
        ward.sign(*split(ward.terms("allergies", compartments=(ALLERGY,))))
        assert ward.gets_in() and not ward.gets_in(compartments=(NOTES,))


def test_a_dissent_with_an_exception_shuts_out_everybody_else():
    ward = Ward()
    ward.sign(ward.terms("hospital", HOSPITAL))
    terms = ward.terms("dissent", base="deny", exceptions=(PolicyException(actor_commits=(actor_commit(HIM),)),))
    ward.sign(*entries_of(ConsentDocument(terms, (HIM,), is_dissent=True)))
    assert ward.gets_in(DOCTOR) and not ward.gets_in(NURSE)


@pytest.mark.parametrize(
    ("make", "code"),
    [
        (lambda _: restriction(readers=(NamedReader("person", id16("nobody")),)), Code.E_UNKNOWN_ACTOR),
        (lambda _: restriction(readers=(NamedReader("role", role_handle("doctor")),)), Code.E_UNKNOWN_ACTOR),
        (lambda _: restriction(parts=(ChartPart(labels=()),)), Code.E_CONSENT_INCOMPLETE),
        (lambda _: restriction(parts=(ChartPart(months=(202402, 202401)),)), Code.E_CONSENT_INCOMPLETE),
        (lambda _: replace(restriction(), pid=id16("doctor")), Code.E_NOT_FOUND),
        (lambda ward: PermissionGrant(ward.terms("p", base="deny")), Code.E_FORMAT),
        (lambda ward: PermissionGrant(ward.terms("p", exceptions=(PolicyException(labels=(PSY,)),))), Code.E_FORMAT),
        (lambda ward: PermissionGrant(ward.terms("p"), (id16("a future restriction"),)), Code.E_NOT_FOUND),
        (lambda ward: ward.terms("p", HIM, base="deny"), Code.E_UNENFORCEABLE),
        (lambda _: DefaultRestore(id16("nothing"), "patient"), Code.E_NOT_FOUND),
    ],
)
def test_what_would_not_mean_what_it_says_is_refused(make, code):
    ward = Ward()
    assert ward.submit(PATIENT, make(ward)) == code


def test_only_the_patient_restricts():
    assert Ward().submit(DOCTOR, restriction()) == Code.E_NOT_OWNER


def upgraded(world):
    world.state.apply(four.RULES.opening_writes(world.state))
    world.application = four.RULES
    return world


def test_the_upgrade_makes_an_earlier_exclusion_hold_against_every_basis():
    world = Governed()
    assert world.submit(ANN_KEY, world.terms("older")) == Code.OK
    assert world.submit(ANN_KEY, world.terms("newer", exceptions=(PolicyException(compartments=(NOTES,)),))) == Code.OK
    assert world.code(basis=id16("older"), compartments=(NOTES,)) == Code.OK
    assert upgraded(world).code(basis=id16("older"), compartments=(NOTES,)) == Code.E_OBJECTION
    assert world.code(basis=id16("older")) == Code.OK


def test_an_ended_consent_from_before_the_upgrade_keeps_the_default_off_until_she_restores_it():
    world, restore = Governed(), DefaultRestore(id16("old"), "patient")
    assert world.submit(ANN_KEY, world.terms("old"), ConsentRevoke(id16("old"), "withdrawn")) == Code.OK
    assert upgraded(world).code() == Code.E_REVOKED
    assert world.submit(DOCTOR, restore) == Code.E_NOT_OWNER
    assert world.code() == Code.E_REVOKED
    assert (world.submit(ANN_KEY, restore), world.code()) == (Code.OK, Code.OK)
    assert world.submit(ANN_KEY, restore) == Code.E_STATE


def test_a_paper_form_does_not_bring_back_a_default_that_she_has_turned_off():
    world = Enrolled("all-normal")
    assert world.paper() == Code.OK
    assert world.claimed().submit(ANN_KEY, world.terms("only notes", compartments=(NOTES,))) == Code.OK
    assert world.code(DOCTOR) == upgraded(world).code(DOCTOR) == Code.E_SCOPE


def test_no_older_operation_can_exclude_a_salted_name():
    world, evadable = upgraded(Governed()), {"exceptions": (PolicyException(actor_commits=(actor_commit(HIM),)),)}
    world.template("always", ALWAYS)
    assert world.grant_if("conditional", "always", **evadable) == Code.E_UNENFORCEABLE
    assert world.paper(pid=TWIN, **evadable) == Code.E_UNENFORCEABLE
    assert world.grant_if("conditional", "always") == world.paper(pid=TWIN) == Code.OK


def test_a_condition_on_everything_binds_the_default_and_other_permissions():
    world = upgraded(Governed())
    world.template("few", requiring("access.records < 5"))
    limit = replace(restriction(condition=Condition("few", ())), pid=ANN)
    assert world.submit(ANN_KEY, limit, PermissionGrant(world.terms("permission"))) == Code.OK
    assert world.code(n_records=4) == Code.OK
    assert world.code(n_records=5) == world.code(n_records=5, basis=id16("permission")) == Code.E_POLICY
    assert world.lines()[-1].consent_id == limit.consent_id


def test_a_named_reader_does_not_escape_a_consents_condition_by_the_default():
    world = upgraded(Governed())
    world.template("never", NEVER)
    assert world.code(DOCTOR, actor_opening=HIM) == Code.OK
    assert world.grant_if("conditional", "never", actor_commits=(actor_commit(HIM),)) == Code.OK
    assert world.code(DOCTOR, actor_opening=HIM) == Code.E_POLICY


def test_an_older_gateway_is_sent_to_the_node_when_the_default_is_turned_off():
    """A gateway of release 0.3.0 would otherwise show the chart by the default policy while there is no quorum."""
    ward = Ward()
    assert older_form.for_third_gateway(decisions.consents_of(PID, ward.state)).outage_rule is None
    ward.sign(restriction(against="default"))
    held = decisions.consents_of(PID, ward.state)
    assert older_form.is_beyond_version_three(held) and older_form.for_third_gateway(held).outage_rule == "deny"


@pytest.mark.parametrize(
    ("fields", "is_left_out"),
    [
        ({"purposes": ("HRESCH",)}, True),
        ({}, True),
        ({"readers": (NamedReader("organisation", id16("Tal")),)}, True),
        ({"readers": (NamedReader("group", id16("study")),)}, True),
        ({"readers": (NamedReader("group", id16("other study")),)}, False),
        ({"purposes": ("TREAT",)}, False),
        ({"against": "default"}, False),
        ({"parts": (ChartPart(encounters=(VISIT,)),)}, False),
    ],
)
def test_a_trial_leaves_out_a_participant_who_has_objected(fields, is_left_out):
    ward, study = Ward(), (id16("study"), (), ("HRESCH",), 0, FOREVER_MS)
    patient = RepresentedPatient(PID, id16("Berg"))
    (first, card), (second, newer) = (grant_consent(patient, *study, kind="group") for _ in range(2))
    ward.sign(PermissionGrant(first), restriction(**fields), PermissionGrant(second, (id16("restriction"),)))
    held = decisions.consents_of(PID, ward.state)
    assert [objects(held, one, id16("Tal"), 1) for one in (card, newer)] == [is_left_out, False]


def test_a_denial_names_the_restriction_that_certainly_applies():
    """A request that names no visit could be about the excluded one, but that is not why he is refused."""
    ward = Ward()
    visits = [restriction(f"visit {number}", parts=(ChartPart(encounters=(VISIT,)),)) for number in range(4)]
    ward.sign(*visits, restriction("him", readers=(NamedReader("person", id16("doctor")),)))
    assert min(one.consent_id for one in visits) < id16("him") == ward.decide().consent_id


@pytest.mark.parametrize("wait_ms", [0, DAY_MS])
def test_no_key_is_released_for_an_access_that_a_condition_has_never_admitted(wait_ms):
    world = upgraded(Governed())
    world.template("few", requiring("access.records < 5", "admits"))
    limit = replace(restriction(condition=Condition("few", ())), pid=ANN)
    lasting = {"not_after_ms": world.now_ms + 2 * DAY_MS}
    if wait_ms:
        assert world.submit(ANN_KEY, replace(limit, valid_from_ms=world.now_ms + wait_ms)) == Code.OK
    earlier = world.read(n_records=5, **lasting)
    assert world.release(earlier) == Code.OK
    world.now_ms += wait_ms
    assert wait_ms or world.submit(ANN_KEY, limit) == Code.OK
    assert (world.release(earlier), world.release(world.read(n_records=4, **lasting))) == (Code.E_POLICY, Code.OK)


def test_a_condition_on_everything_is_counted_once_for_the_permission_and_the_default():
    world = upgraded(Governed())
    world.template("window", WINDOW)
    terms = world.terms("p", actor_commits=(actor_commit(HIM),))
    entries = entries_of(ConsentDocument(terms, (HIM,), condition=Condition("window", (1,))))
    assert world.submit(ANN_KEY, *entries) == Code.OK
    first = world.read(DOCTOR)
    assert (first.basis, world.release(first)) == ("policy", Code.OK)
    world.now_ms += DAY_MS // 12
    assert world.code(DOCTOR) == world.code(DOCTOR, basis=id16("p"), actor_opening=HIM) == Code.E_POLICY


def test_keys_are_released_under_a_permission_that_sets_a_condition_aside():
    world = upgraded(Governed())
    world.template("never", NEVER)
    first, second = sorted((world.terms(name) for name in "ab"), key=lambda one: one.consent_id)
    limit = replace(restriction(condition=Condition("never", ())), pid=ANN)
    assert world.submit(ANN_KEY, limit, PermissionGrant(first), PermissionGrant(second, (limit.consent_id,))) == Code.OK
    assert world.release(world.read()) == Code.OK


def test_a_restriction_does_not_lift_a_merged_identitys_ban_on_breaking_the_glass():
    world = upgraded(Enrolled().claimed().claimed(TWIN, SHAM))
    assert world.submit(SHAM, world.terms("ban", TWIN, btg="never")) == Code.OK
    objection = world.terms("objection", base="deny", purposes=("HRESCH",))
    assert world.merged().submit(ANN_KEY, replace(restriction(), pid=ANN), objection) == Code.OK
    assert world.break_glass() == Code.E_BTG_FORBIDDEN
    assert world.submit(ANN_KEY, PermissionGrant(world.terms("newer"))) == world.break_glass() == Code.OK
