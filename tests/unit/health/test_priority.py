"""Which transactions are urgent, what they must not overtake, and what they lack (docs/protocol.md, "Priority")."""

from collections.abc import Sequence

import pytest
from msgspec.structs import replace

from p2pledger.chain.transaction import parse
from p2pledger.execution.priority import Urgency
from p2pledger.health.access.leases import LeaseClose
from p2pledger.health.consent.blocks import ReaderBlock
from p2pledger.health.consent.contracts import ConsentGrant, ConsentRevoke, PolicyException
from p2pledger.health.consent.proxies import DeceasedMark, ProxyGrant, ProxyRevoke
from p2pledger.health.consent.proxy_limits import ProxyLimit
from p2pledger.health.consent.restrictions import ChartPart, NamedReader, PermissionGrant, Restrict
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.identity.credentials import CredentialRevoke
from p2pledger.health.identity.directory import IdentitySuspend, KeyRotate
from p2pledger.health.identity.membership import OrganisationKeyRotate, OrganisationResume
from p2pledger.health.policies.conditions import Condition, ConsentGrantIf
from p2pledger.health.priority import HealthPriorityRules
from p2pledger.health.pruning import Prune
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import enrol_patients
from tests.support.health.enrolled import ANN, ANN_KEY, CLERK, CUSTODIAN, TWIN, Enrolled
from tests.support.health.policy_world import ALWAYS, Governed
from tests.support.health.world import BERG, DOCTOR, FOREVER_MS, NURSE, PATIENT, PID, TAL, account, batch, registration
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.consent.test_restrictions import upgraded
from tests.unit.health.records.test_versions import revised

RULES = HealthPriorityRules()
SON, NOBODY, CONDITION = key("son"), id16("nobody"), Condition("always", ())
RESTRICTION = Restrict(id16("restriction"), ANN, "patient", 0, FOREVER_MS)
BLOCK = ReaderBlock(id16("block"), ANN, "patient", "person", id16("nurse"), FOREVER_MS)
DISMISSAL, LIMIT = ProxyRevoke(ANN, id16("son")), ProxyLimit(ANN, id16("son"), "withheld")
APPOINTMENT = ProxyGrant(ANN, id16("son"), "attorney", ("consent",), 0, FOREVER_MS, hash32("deed"))


def terms(name: str = "new", pid: bytes = ANN, **changes) -> ConsentGrant:
    """Return a permission for one named reader, which denies nothing."""
    scope = ((hash32("reader"),), ("TREAT",), None, None, 0, FOREVER_MS, 0, ())
    plain = ConsentGrant(id16(name), pid, "patient", "permit", *scope, "policy", hash32("text"), hash32("evidence"))
    return replace(plain, **changes)


def objection(name: str = "new", pid: bytes = ANN, **changes) -> ConsentGrant:
    return terms(name, pid, base="deny", actor_commits=(), **changes)


def on_paper(consent: ConsentGrant) -> PaperConsent:
    return PaperConsent(consent, id16("clerk"), hash32("scan"))


def revocation(name: str) -> ConsentRevoke:
    return ConsentRevoke(id16(name), "withdrawn")


def emergency(world: Enrolled, reader: SigningKey = DOCTOR, **changes) -> Record:
    return world.request("emergency", reader, **{"pid": ANN, "purpose": "BTG"} | changes)


def urgency(world: Enrolled, signers: Sequence[SigningKey], *operations: Record) -> Urgency | None:
    body = parse(world.signed(signers[0], *operations, cosigners=signers[1:])).body
    return RULES.urgency(operations, body, world.now_ms, world.state)


@pytest.fixture
def world() -> Governed:
    """Ann has a merged duplicate, her son as a proxy, a permission and an objection."""
    world = upgraded(Governed()).merged()
    world.register("son", "patient", BERG, "Berg")
    assert world.submit(ANN_KEY, APPOINTMENT, terms("permission"), objection("objection")) == Code.OK
    return world


# What is urgent


def test_breaking_the_glass_is_the_only_urgent_access(world):
    assert urgency(world, [DOCTOR], emergency(world)).lane == "emergency"
    assert urgency(world, [DOCTOR], emergency(world, purpose="ETREAT")) is None


def test_every_form_of_a_no_is_urgent_and_no_form_of_a_yes(world):
    exceptions = (PolicyException(purposes=("ETREAT",)),)
    bans = [terms(btg="never"), terms(btg="named")]
    denials = [objection(), terms(exceptions=exceptions), *bans]
    withdrawal = PaperWithdraw(id16("form"), "withdrawn", id16("clerk"), hash32("note"))
    noes = [revocation("permission"), withdrawal, RESTRICTION, BLOCK, DISMISSAL, LIMIT, *map(PermissionGrant, bans)]
    for no in (*noes, *denials, *map(on_paper, denials), *(ConsentGrantIf(one, CONDITION) for one in denials)):
        assert urgency(world, [ANN_KEY], no).lane == "objection", no
    listing = PermissionGrant(objection(exceptions=exceptions))  # Its exceptions list what it permits.
    permissions = [terms(), on_paper(terms()), ConsentGrantIf(terms(), CONDITION), PermissionGrant(terms()), listing]
    for yes in (*permissions, APPOINTMENT, replace(LIMIT, sensitive="included"), batch()):
        assert urgency(world, [ANN_KEY], yes) is None, yes


def test_a_no_with_unrelated_operations_is_urgent_but_overtakes_nothing(world):
    with_document = urgency(world, [ANN_KEY], batch(pid=ANN), PermissionGrant(terms()), RESTRICTION)
    with_new_key = urgency(world, [ANN_KEY], KeyRotate(ANN, account("new key"), hash32("box")), RESTRICTION)
    assert (with_document.keeps_place, with_new_key.keeps_place) == (False, True)


# What it must not overtake

PENDING = {
    "Ann": [
        enrol_patients(CUSTODIAN, [ANN]),
        PatientMerge(PID, ANN),
        APPOINTMENT,
        KeyRotate(ANN, account("new key"), hash32("box")),
    ],
    "duplicate": [DeceasedMark(TWIN, True, hash32("certificate"))],
    "new consent": [
        terms("pending"),
        terms("pending", TWIN),
        on_paper(terms("pending")),
        PermissionGrant(terms("pending")),
        ConsentGrantIf(terms("pending"), CONDITION),
        replace(RESTRICTION, consent_id=id16("pending")),
        replace(BLOCK, consent_id=id16("pending")),
    ],
    "new ban": [terms("pending", btg="never"), PermissionGrant(terms("pending", TWIN, btg="named"))],
    "end of the permission": [revocation("permission")],
    "end of the objection": [revocation("objection")],
    "end of hers": [revocation("hers")],
    "record version": [revised((2, 0))],
    "son": [IdentitySuspend(id16("son"))],
    "doctor": [CredentialRevoke(id16("doctor"), "paramedic")],
    "nurse": [registration("nurse", "practitioner", "Berg")],
    "clerk": [CredentialRevoke(id16("clerk"), "clerk")],
    "Berg": [OrganisationResume(id16("Berg"))],
    "Berg's key": [OrganisationKeyRotate(account("Berg"), hash32("box"))],
    "Tal": [OrganisationResume(id16("Tal"))],
    "unrelated": [terms("other patient's", PID, btg="never"), registration("colleague", "practitioner", "Tal")],
}
"""Pending operations, grouped by what they change."""
HERS, CONSENTS = {"Ann", "Berg"}, {"new consent", "new ban"}
"""Whatever Ann signs depends on her and on her custodian."""


def waits_for(world: Enrolled, signers: Sequence[SigningKey], *operations: Record) -> set[str]:
    """Return the groups of pending operations that an urgent transaction stays behind, although it lacks nothing."""
    found = urgency(world, signers, *operations)
    assert not found.missing and not found.keeps_place
    held = {name: {bool(found.subjects & RULES.changed_by([one])) for one in some} for name, some in PENDING.items()}
    assert all(len(answers) == 1 for answers in held.values()), held
    return {name for name, answers in held.items() if True in answers}


RECORD = ChartPart(records=(id16("record"),))
WAITING = {
    "restriction": (RESTRICTION, HERS),
    "restriction of readers": (
        replace(RESTRICTION, readers=(NamedReader("person", id16("nurse")), NamedReader("organisation", id16("Tal")))),
        HERS | {"nurse", "Tal"},
    ),
    "restriction of months": (replace(RESTRICTION, parts=(ChartPart(months=(202001, 202012)),)), HERS),
    "restriction of a record": (replace(RESTRICTION, parts=(ChartPart(), RECORD)), HERS | {"record version"}),
    "block": (BLOCK, HERS | {"nurse"}),
    "objection": (objection(), HERS | CONSENTS),
    "objection to a record": (objection(records=RECORD.records), HERS | CONSENTS | {"record version"}),
    "exception for a record": (
        terms(exceptions=(PolicyException(records=RECORD.records),)),
        HERS | CONSENTS | {"record version"},
    ),
    "ban": (PermissionGrant(terms(btg="never")), HERS | CONSENTS),
    "end of a permission": (revocation("permission"), HERS | {"end of the permission"}),
    "end of an objection": (revocation("objection"), HERS | CONSENTS | {"end of the objection"}),
    "dismissal": (DISMISSAL, HERS | CONSENTS),
    "limit": (LIMIT, HERS | CONSENTS),
}


@pytest.mark.parametrize("kind", WAITING)
def test_a_no_waits_only_for_what_it_depends_on(world, kind):
    operation, expected = WAITING[kind]
    assert waits_for(world, [ANN_KEY], operation) == expected


def test_a_no_waits_for_everybody_who_signs_it(world):
    assert waits_for(world, [SON], replace(RESTRICTION, capacity="proxy")) == HERS | {"son"}
    assert waits_for(world, [BERG, CLERK], on_paper(objection())) == HERS | CONSENTS | {"clerk", "Berg's key"}
    assert waits_for(world, [BERG, TAL], DISMISSAL) == CONSENTS | {"Ann", "Berg", "Berg's key", "Tal"}


def test_the_end_of_a_duplicates_form_waits_for_the_duplicate():
    world = Enrolled()
    assert world.submit(BERG, on_paper(terms("hers", TWIN)), cosigners=[CLERK]) == Code.OK
    assert waits_for(world.merged().claimed(), [ANN_KEY], revocation("hers")) == HERS | {"duplicate", "end of hers"}


def test_a_ban_is_not_lifted_before_its_replacement_is_in_force(world):
    assert world.submit(ANN_KEY, terms("hers", btg="never")) == Code.OK
    assert waits_for(world, [ANN_KEY], revocation("hers")) == HERS | CONSENTS | {"end of hers"}


def test_only_a_restriction_with_a_condition_waits_for_the_end_of_another_condition(world):
    world.template("always", ALWAYS)
    assert world.submit(ANN_KEY, replace(RESTRICTION, consent_id=id16("hers"), condition=CONDITION)) == Code.OK
    assert waits_for(world, [ANN_KEY], RESTRICTION) == HERS
    assert waits_for(world, [ANN_KEY], replace(RESTRICTION, condition=CONDITION)) == HERS | {"end of hers"}


def test_an_emergency_waits_for_ordinary_consents_only_if_they_could_end_a_ban(world):
    always = {"doctor", "Tal", "Ann", "duplicate", "new ban"}
    assert waits_for(world, [DOCTOR], emergency(world)) == always
    assert world.submit(ANN_KEY, terms("hers", btg="never")) == Code.OK
    assert waits_for(world, [DOCTOR], emergency(world)) == always | {"new consent", "end of hers"}


def test_accesses_and_new_records_hold_nothing_back(world):
    close = LeaseClose(id16("access"), 1, 1, hash32("head"), world.now_ms)
    assert RULES.changed_by([emergency(world), close, batch(pid=ANN), Prune(1, (), None)]) == set()


# What it lacks


def test_a_no_lacks_its_unknown_patient_reader_consent_or_proxy(world):
    for signer, operation, lacking in (
        (BERG, objection(pid=NOBODY), NOBODY),
        (BERG, replace(RESTRICTION, pid=NOBODY), NOBODY),
        (BERG, replace(BLOCK, pid=NOBODY), NOBODY),
        (ANN_KEY, replace(BLOCK, handle=NOBODY), NOBODY),
        (ANN_KEY, revocation("unknown"), id16("unknown")),
        (ANN_KEY, replace(DISMISSAL, proxy=NOBODY), ANN),  # An appointment changes its patient.
        (PATIENT, replace(RESTRICTION, capacity="proxy"), ANN),
    ):
        assert urgency(world, [signer], operation).missing == {lacking}, operation
    assert urgency(world, [ANN_KEY], RESTRICTION, batch(pid=NOBODY)).missing == {NOBODY}


def test_a_no_does_not_lack_what_its_own_transaction_provides(world):
    assert not urgency(
        world, [BERG, CLERK], enrol_patients(CUSTODIAN, [NOBODY]), on_paper(objection(pid=NOBODY))
    ).missing
    assert not urgency(world, [ANN_KEY], terms("brief"), revocation("brief")).missing


def test_an_emergency_lacks_its_unknown_patient_or_the_readers_right_to_break_the_glass(world):
    assert urgency(world, [DOCTOR], emergency(world, pid=NOBODY)).missing == {NOBODY}
    assert urgency(world, [NURSE], emergency(world, NURSE, organisation=id16("Berg"))).missing == {id16("nurse")}
    assert urgency(world, [key("stranger")], emergency(world, key("stranger"))).missing == {account("stranger")}


def attempt(world: Enrolled, sender: SigningKey, operation: Record, cosigners: Sequence[SigningKey] = ()):
    """Return what the priority rules find missing, and then the chain's answer."""
    return urgency(world, [sender, *cosigners], operation).missing, world.submit(sender, operation, cosigners=cosigners)


def test_a_paper_objection_and_a_withdrawal_need_their_clerks_credential() -> None:
    world, clerk, signers = Enrolled(), id16("new clerk"), [key("new clerk")]
    assert world.paper() == Code.OK
    forms = [
        replace(world.form("objection", base="deny", purposes=()), clerk=clerk),
        PaperWithdraw(id16("form"), "withdrawn", clerk, hash32("note")),
    ]
    assert [attempt(world, BERG, one, signers) for one in forms] == 2 * [({clerk}, Code.E_UNKNOWN_ACTOR)]
    world.register("new clerk", "practitioner", BERG, "Berg")
    assert [attempt(world, BERG, one, signers) for one in forms] == 2 * [({clerk}, Code.E_CREDENTIAL)]
    assert world.credential("new clerk", BERG, role="clerk") == Code.OK
    assert [attempt(world, BERG, one, signers) for one in forms] == 2 * [(set(), Code.OK)]


def test_a_patient_needs_no_appointment_to_revoke_her_duplicates_form() -> None:
    world = Enrolled()
    assert world.paper(pid=TWIN) == Code.OK
    world.merged().claimed()
    assert attempt(world, PATIENT, revocation("form")) == ({TWIN}, Code.E_NOT_OWNER)
    assert attempt(world, ANN_KEY, revocation("form")) == (set(), Code.OK)
