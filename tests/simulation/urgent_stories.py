"""Short stories that end in an urgent transaction. Each step succeeds if, and only if, the steps run in order."""

from collections.abc import Callable
from dataclasses import replace as replace_field

from msgspec.structs import replace

from p2pledger.demo.population import Patient, PlannedTransaction, Population, Sender
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.consent.proxies import ProxyGrant, ProxyRevoke
from p2pledger.health.consent.restrictions import NamedReader, PermissionGrant, Restrict
from p2pledger.health.enrolment.contracts import PatientEnrol
from p2pledger.health.identity.credentials import CredentialIssue, Group
from p2pledger.primitives.codec import Record
from p2pledger.wallet.keyring import Wallet

Story = Callable[[Population, Patient], list[PlannedTransaction]]


def signed(people: Population, patient: Patient, *operations: Record) -> PlannedTransaction:
    return people._signed("consent", patient.session, patient.sender, operations)


def restriction(people: Population, patient: Patient, *readers: NamedReader) -> Restrict:
    terms = patient.basis
    return Restrict(people.rng.randbytes(16), terms.pid, "patient", terms.valid_from_ms, terms.valid_to_ms, readers)


def emergency(people: Population, patient: Patient) -> list[PlannedTransaction]:
    return [people.emergency(patient)]


def revocation(people: Population, patient: Patient) -> list[PlannedTransaction]:
    return [signed(people, patient, ConsentRevoke(patient.basis.consent_id, "withdrawn"))]


def plain_restriction(people: Population, patient: Patient) -> list[PlannedTransaction]:
    return [signed(people, patient, restriction(people, patient))]


def permission_with_restriction(people: Population, patient: Patient) -> list[PlannedTransaction]:
    permission = PermissionGrant(people._grant(patient.persona, patient.opening))
    return [signed(people, patient, permission, restriction(people, patient))]


def grant_then_revocation(people: Population, patient: Patient) -> list[PlannedTransaction]:
    grant = people._grant(patient.persona, patient.opening)
    return [signed(people, patient, one) for one in (grant, ConsentRevoke(grant.consent_id, "withdrawn"))]


def appointment_then_dismissal(people: Population, patient: Patient) -> list[PlannedTransaction]:
    terms, proxy = patient.basis, people.organisations[0].readers[0][0].did
    grant = ProxyGrant(terms.pid, proxy, "attorney", ("read",), terms.valid_from_ms, terms.valid_to_ms, b"e" * 32)
    return [signed(people, patient, one) for one in (grant, ProxyRevoke(terms.pid, proxy))]


def enrolment_then_emergency(people: Population, patient: Patient) -> list[PlannedTransaction]:
    hospital = people.organisations[patient.readers]
    arrival = Wallet(people.rng.randbytes(32)).at(hospital.id)
    enrolment = PatientEnrol(((arrival.did, arrival.box.public),))
    first = people._signed("identity", patient.readers, hospital.sender, [enrolment])
    return [first, people.emergency(replace_field(patient, persona=arrival))]


def credential_then_emergency(people: Population, patient: Patient) -> list[PlannedTransaction]:
    """The reader may break the glass already, so only the order of the receipts shows a fault here."""
    hospital, terms = people.organisations[patient.readers], patient.basis
    reader, sender = hospital.readers[0]
    team = (Group(people.rng.randbytes(16), True),)
    issue = CredentialIssue(reader.did, "nurse", b"l" * 32, terms.valid_from_ms, terms.valid_to_ms, groups=team)
    request = replace(people._request(patient, reader), basis=None, purpose="BTG", reason_commit=b"r" * 32)
    return [
        people._signed("credential", patient.readers, hospital.sender, [issue]),
        people._signed("access", patient.readers, sender, [request], [hospital.sender.key]),
    ]


def registration_then_restriction(people: Population, patient: Patient) -> list[PlannedTransaction]:
    doctor = Wallet(people.rng.randbytes(32)).at(people.organisations[patient.session].id)
    first = people._registration(patient.session, doctor, "practitioner", Sender(doctor.signing))
    return [first, signed(people, patient, restriction(people, patient, NamedReader("person", doctor.did)))]


INDEPENDENT: list[Story] = [emergency, revocation, plain_restriction, permission_with_restriction]
DEPENDENT: list[Story] = [
    grant_then_revocation,
    appointment_then_dismissal,
    enrolment_then_emergency,
    credential_then_emergency,
    registration_then_restriction,
]
