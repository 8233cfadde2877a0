"""A busy node accepts a patient's no if it would succeed now, and otherwise knows what it is waiting for."""

from collections.abc import Sequence

from msgspec.structs import replace

from p2pledger.chain.transaction import parse
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.enrolment.paper import PaperWithdraw
from p2pledger.health.priority import HealthPriorityRules
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from tests.support.health.enrolled import ANN_KEY, TWIN, Enrolled
from tests.support.health.world import BERG, PATIENT
from tests.support.ledger.ledger import hash32, id16, key


def attempt(world: Enrolled, sender: SigningKey, operation: Record, cosigners: Sequence[SigningKey] = ()):
    """Return what the priority rules find missing, and then the chain's answer."""
    body = parse(world.signed(sender, operation, cosigners=cosigners)).body
    urgency = HealthPriorityRules().urgency([operation], body, world.now_ms, world.state)
    return urgency.missing, world.submit(sender, operation, cosigners=cosigners)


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
    world, revocation = Enrolled(), ConsentRevoke(id16("form"), "withdrawn")
    assert world.paper(pid=TWIN) == Code.OK
    world.merged().claimed()
    assert attempt(world, PATIENT, revocation) == ({TWIN}, Code.E_NOT_OWNER)
    assert attempt(world, ANN_KEY, revocation) == (set(), Code.OK)
