"""A patient whom a hospital enrolled claims her record in the portal, and sees all that happened before."""

from pathlib import Path

import pytest

from p2pledger.demo.participants import A, enter, now_ms
from p2pledger.demo.reference.region import Plan
from p2pledger.health.enrolment.desk_recovery import RecoveryOffer
from p2pledger.health.enrolment.merges import PatientMerge
from p2pledger.health.enrolment.paper import PaperConsent
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Code
from p2pledger.wallet.claim_codes import ClaimCode
from p2pledger.wallet.consents import RepresentedPatient, grant_consent, issue_credential
from p2pledger.wallet.enrolment import enrol_patients, objection, offer_claim
from p2pledger.wallet.keyring import PersonKeys, Wallet
from tests.processes.browser.conftest import Visit
from tests.processes.browser.world import World, run, world_in
from tests.support.ledger.ledger import hash32, id16

pytestmark = pytest.mark.pages

ANN, TWIN = id16("Ann"), id16("duplicate")


def admits_twice(world: World) -> tuple[str, str]:
    """Enrol Ann and a duplicate, read under a paper consent, record an objection and merge. Return two codes."""
    keys = world.stage.organisations[A]
    hospital = PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box)
    doctor = world.stage.doctor = Wallet(hash32("doctor")).at(keys.organisation)

    def sends(*operations, cosigners=()) -> None:
        world.acts(hospital, lambda ledger: ledger.submit(*operations, cosigners=cosigners))

    run(enter, world.stage, doctor, "practitioner", A)
    sends(issue_credential(doctor.did, "physician", 0, 2**50), enrol_patients(keys.custodian, [ANN, TWIN]))
    terms, card = grant_consent(RepresentedPatient(ANN, keys.organisation), doctor.did, [], ["TREAT"], 0, 2**50)
    sends(PaperConsent(terms, doctor.did, hash32("consent")), cosigners=[doctor.signing])
    assert world.doctor_asks(ANN, card=card) == Code.OK
    sends(PaperConsent(objection(TWIN, hash32("no"), 0), doctor.did, hash32("no")), cosigners=[doctor.signing])
    assert world.doctor_asks(TWIN) == Code.E_NO_CONSENT
    sends(PatientMerge(ANN, TWIN))
    assert world.doctor_asks(ANN, card=card) == Code.E_OBJECTION
    (old, old_code), (new, new_code) = (offer_claim(keys.custodian, ANN, now_ms() + DAY_MS) for _ in range(2))
    sends(old, new)
    return str(old_code), str(new_code)


def test_a_patient_claims_her_record_with_a_code(visit: Visit, tmp_path: Path) -> None:
    with world_in(tmp_path, Plan(modes=["overlay"], rules=3, parameters={"default_policy": "deny"})) as world:
        replaced, code = admits_twice(world)
        patient = visit(world.address)
        patient.press("I have a code from my hospital")
        for typed, answer in ((code[1:], "has a typing mistake"), (replaced, "replaced this code")):
            patient.type("Your code", typed)
            patient.press("Continue")
            patient.can_use(answer)
        patient.type("Your code", code.lower())
        patient.press("Continue")
        patient.page.get_by_label("If I lose my phone").check()
        patient.unlocks("Claim my record")
        patient.can_use("What was recorded for you")
        for text in ("decided by a paper form", "stood in the way", "In the merged record", "Claimed this"):
            patient.sees(text)
        patient.sees(hash32("consent").hex())
        patient.go("Who may look")
        patient.can_use("The hospital recorded this from a paper form.")
        patient.ends("Stop access")
        patient.sees("You have stopped this.")
        patient.go("Who looked")
        patient.choose(f"Record {TWIN[:4].hex()} is not mine.")
        patient.press("Separate the records")
        patient.sees("Separated this record from another.")
        patient.misses("In the merged record")
        waits_with_a_recovery_code(world, visit)


def waits_with_a_recovery_code(world: World, visit: Visit) -> None:
    """This chain has the default waiting time of a day. The new phone remembers the code meanwhile."""
    keys, clerk, code = world.stage.organisations[A], world.stage.doctor, ClaimCode.generate()
    hospital = PersonKeys(keys.organisation, keys.organisation, keys.account, keys.custodian.box)
    offer = RecoveryOffer(ANN, code.signing.public, clerk.did)
    world.acts(hospital, lambda ledger: ledger.submit(offer, cosigners=[clerk.signing]))
    new = visit(f"{world.address}#claim={code}")
    new.unlocks()
    new.sees("Come back to this page after")
    new.follows(world.address)
    new.can_use("your old phone still works")
