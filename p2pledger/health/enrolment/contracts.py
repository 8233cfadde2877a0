"""The contracts with which a hospital enrols patients who have no key.

An enrolled patient is an ordinary identity whose signing key is `NO_KEY`. Access requests, record batches and the
access log therefore work as for any other patient, and nobody can sign anything in the patient's name.
"""

from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent import proxies
from p2pledger.health.enrolment import paper
from p2pledger.health.enrolment.status import NO_KEY, PatientStatus, require_custodian, status_of, status_writes
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.directory import Identity, KeyOwner
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32
from p2pledger.state.view import StateView

CUSTODIAL = sha256(b"p2pl/custodial-key/1")
"""The `attestation_commit` with which a registration declares that the custodian, not the patient, holds the key."""


class PatientEnrol(Record, frozen=True, tag=61):
    """Enrol patients who have no key of their own.

    Sent by their custodian. Ids that are already its patients are skipped, so the operation can safely be repeated.

    Refused with E_ROLE (not sent by an active organisation) or E_DUP (an id belongs to somebody else).
    """

    patients: Annotated[tuple[tuple[Bytes16, Bytes32], ...], Meta(min_length=1, max_length=limits.ENROL_PATIENTS_MAX)]
    """Each patient's id, and the X25519 key to which their records are encrypted until they claim them."""


class PatientConvert(Record, frozen=True, tag=62):
    """Turn a patient whose key the custodian holds, as protocol version 2 required, into an enrolled patient.

    The key is retired, the access log is kept, and all consents count as recorded by the hospital. Sent by the
    custodian and cosigned by that key.

    Refused with:
    - E_ROLE, E_NOT_FOUND: the sender is not the custodian of such a patient.
    - E_DUP: the patient is already enrolled.
    - E_NOT_OWNER: the registration did not declare a custodial key, or the key has been replaced since.
    - E_COSIGNERS: the key has not signed.
    - E_STATE: the key has appointed guardians, or a proxy who can still act.
    """

    pid: Bytes16


class PatientsEnrolled(Record, frozen=True, tag=61):
    """An organisation enrolled patients."""

    organisation: Bytes16
    count: U64
    """The number of patients who were not enrolled before."""


def enrol(operation: PatientEnrol, call: Call, state: StateView) -> Outcome:
    """Execute `PatientEnrol`; see that class for the refusal codes."""
    custodian = directory.require_organisation(call, state).id
    status = encode(PatientStatus(enrolled_ms=call.time_ms))
    writes: dict[bytes, bytes | None] = {}
    for pid, box in operation.patients:
        if state.get(state_keys.identity(pid)) is not None or state.get(state_keys.organisation(pid)) is not None:
            _require_own_patient(pid, custodian, state)
            continue
        identity = Identity(pid, "patient", NO_KEY, box, custodian, bytes(32), False, call.height)
        writes[state_keys.identity(pid)] = encode(identity)
        writes[state_keys.patient_status(pid)] = status
    return Outcome(writes, [encode(PatientsEnrolled(custodian, len(writes) // 2))])


def _require_own_patient(pid: bytes, custodian: bytes, state: StateView) -> None:
    known = directory.identity_of(pid, state)
    if known is None or known.kind != "patient" or known.organisation != custodian:
        raise Refused(Code.E_DUP)


def convert(operation: PatientConvert, call: Call, state: StateView) -> Outcome:
    """Execute `PatientConvert`; see that class for the refusal codes."""
    pid = operation.pid
    patient, status = require_custodian(pid, call, state), status_of(pid, state)
    if status.enrolled_ms is not None:
        raise Refused(Code.E_DUP)
    if patient.attestation_commit != CUSTODIAL or patient.periods != 1:
        raise Refused(Code.E_NOT_OWNER)
    if patient.key not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
    if _has_delegated(pid, call.time_ms, state):
        raise Refused(Code.E_STATE)
    period = directory.key_period(pid, 1, state)
    assert period is not None, "a registered key has its period"
    recorded = [consent.terms for consent in consent_contracts.load_all(pid, state)]
    enrolled = replace(status, enrolled_ms=call.time_ms, paper=tuple(terms.consent_id for terms in recorded))
    writes = status_writes(pid, enrolled, *(paper.entry_for(terms, call) for terms in recorded))
    writes[state_keys.identity(pid)] = encode(replace(patient, key=NO_KEY))
    writes[state_keys.key_owner(patient.key)] = encode(KeyOwner("identity", pid, call.height))
    writes[state_keys.key_period(pid, 1)] = encode(replace(period, retired=call.height))
    return Outcome(writes, [encode(PatientsEnrolled(patient.organisation, 1))])


def _has_delegated(pid: bytes, time_ms: int, state: StateView) -> bool:
    """Return whether the patient's key has given others a power that would outlive the key."""
    appointed = (proxy for proxy in proxies.proxies_of(pid, state) if proxy.is_by_patient and proxy.ended is None)
    has_proxy = any(time_ms < proxy.terms.valid_to_ms for proxy in appointed)
    return has_proxy or guardian_state.guardianship_of(pid, state) is not None


CONTRACTS: Contracts = {
    PatientEnrol: enrol,
    PatientConvert: convert,
}
