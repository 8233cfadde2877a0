"""Patients without a wallet: paper forms, merges, claims and recovery at the desk."""

from p2pledger.health.enrolment.claims import ClaimOffer, PatientClaim
from p2pledger.health.enrolment.contracts import CUSTODIAL, PatientConvert
from p2pledger.health.enrolment.desk_recovery import DeskRecoverySet, PatientReclaim, RecoveryOffer
from p2pledger.health.enrolment.merges import PatientMerge, PatientSeparate
from p2pledger.health.enrolment.paper import PaperConsent, PaperWithdraw
from p2pledger.health.enrolment.policy import PaperConsentVote
from p2pledger.primitives.errors import Code
from p2pledger.wallet.enrolment import custodial_persona, enrol_patients
from tests.releases.chain import DAY_MS, Chain, consent
from tests.support.ledger.ledger import hash32, id16, key

PAPER_PATIENT = id16("patient on paper")


def record_paper_forms(chain: Chain) -> None:
    city, clerk, doctor, pid = chain.city, chain.people["clerk"], chain.people["doctor"], PAPER_PATIENT
    chain.run(city.account, enrol_patients(city.wallet.custodian, [pid]))
    for name, base, decision in (("form", "permit", Code.OK), ("objection", "deny", Code.E_OBJECTION)):
        form = PaperConsent(consent(name, pid, base=base), clerk.did, hash32(name))
        chain.run(city.account, form, cosigners=[clerk.signing])
        assert chain.ask(doctor, pid).decision == decision
    withdrawal = PaperWithdraw(id16("objection"), "withdrawn", clerk.did, hash32("note"))
    chain.run(city.account, withdrawal, cosigners=[clerk.signing])
    chain.run(city.account, PaperConsentVote(True))


def merge_and_claim(chain: Chain) -> None:
    city, pid, duplicate, code = chain.city, id16("claimed"), id16("duplicate"), key("claim code")
    chain.run(city.account, enrol_patients(city.wallet.custodian, [pid, duplicate]))
    chain.run(city.account, PatientMerge(pid, duplicate))
    chain.run(city.account, PatientSeparate(pid, duplicate))
    chain.run(city.account, ClaimOffer(pid, code.public, chain.now_ms + DAY_MS, hash32("wrapped")))
    chain.run(key("claimant"), PatientClaim(pid, hash32("box"), hash32("rewrapped")), cosigners=[code])


def convert_a_patient_whose_key_the_hospital_held(chain: Chain) -> None:
    patient = custodial_persona(chain.city.wallet.custodian, id16("custodial"))
    chain.run(patient.signing, patient.registration("patient", CUSTODIAL), cosigners=[chain.city.account])
    chain.run(chain.city.account, PatientConvert(patient.did), cosigners=[patient.signing])


def recover_at_the_desk(chain: Chain) -> None:
    ann, patient, clerk = chain.people["ann"], chain.register("lost her phone"), chain.people["clerk"]
    for person in (ann, patient):
        chain.run(person.signing, DeskRecoverySet(person.did, True))
    code = key("recovery code")
    chain.run(chain.city.account, RecoveryOffer(patient.did, code.public, clerk.did), cosigners=[clerk.signing])
    chain.wait(chain.charter.parameters.recovery_delay_min_ms)
    chain.run(key("new phone"), PatientReclaim(patient.did, hash32("new box")), cosigners=[code])
