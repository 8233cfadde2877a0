"""A patient's enrolment status, and the history of what was recorded for them outside the access log.

Only patients who were enrolled by a hospital, merged or given a recovery code have a status. The status counts the
entries of the history, so a client with proofs of the status and of each entry knows that none is missing.
"""

from typing import Literal

from msgspec.structs import replace

from p2pledger.execution.contract import Call
from p2pledger.health import state_keys
from p2pledger.health.identity import credentials, directory
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, cached_state_decoder, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView

NO_KEY = AccountKey(bytes(32))
"""The signing key of a patient who has none. It is a point of small order, for which no signature is ever accepted."""

HistoryKind = Literal[
    "paper-consent",
    "objection",
    "paper-withdrawn",
    "code-issued",
    "claimed",
    "merged",
    "separated",
    "recovery-code",
    "recovered",
]


class Merge(Record, frozen=True):
    """Another identity of the same person, and the height since which the two have been merged."""

    pid: Bytes16
    height: Height


class PatientStatus(Record, frozen=True):
    """Whether a patient was enrolled by a hospital and has claimed the record, and what it is merged with."""

    enrolled_ms: Millis | None = None
    """When the hospital enrolled the patient. None if the patient registered with their own key."""
    claimed_ms: Millis | None = None
    history: U64 = 0
    """The number of entries in the patient's history."""
    paper: tuple[Bytes16, ...] = ()
    """The ids of the consents and objections that the hospital recorded."""
    merged: tuple[Merge, ...] = ()
    """All other identities of this person, merged directly or through others, sorted by pid."""
    direct: tuple[Bytes16, ...] = ()
    """The identities with which this one was merged directly, sorted."""
    code_key: AccountKey | None = None
    """The public key of the newest claim code, until the record is claimed."""
    owner: Bytes16 | None = None
    """If this is a duplicate that was claimed with the key of a merged identity: that identity."""
    first_box: tuple[Bytes32, Bytes32] | None = None
    """After a claim: the public box key that the patient had before it, and `PatientClaim.wrapped_box`."""

    @property
    def is_unclaimed(self) -> bool:
        """Whether the hospital enrolled the patient, and nobody has claimed the record yet."""
        return self.enrolled_ms is not None and self.claimed_ms is None


class HistoryEntry(Record, frozen=True):
    """One change to a patient's enrolment: a paper form, a claim code, the claim, a merge or a separation."""

    kind: HistoryKind
    time_ms: Millis
    height: Height
    author: AccountKey
    """The key that sent the transaction."""
    is_by_patient: bool = False
    """Whether a patient sent the transaction. Otherwise the custodian did."""
    clerk: Bytes16 | None = None
    """The staff member who cosigned."""
    document: Bytes32 | None = None
    """The hash of the paper form."""
    consent_id: Bytes16 | None = None
    other: Bytes16 | None = None
    """The identity that was merged or separated."""


NO_STATUS = PatientStatus()


_stored_status = cached_state_decoder(PatientStatus)


def status_of(pid: bytes, state: StateView) -> PatientStatus:
    """Return a patient's status, which is `NO_STATUS` if they have their own key and were never merged."""
    data = state.get(state_keys.patient_status(pid))
    return NO_STATUS if data is None else _stored_status(data)


def decode_status(data: bytes | None) -> PatientStatus:
    """Decode the state value under `state_keys.patient_status`, which may be absent. Raises InvalidInput."""
    return NO_STATUS if data is None else decode(PatientStatus, data, limits.STATE_VALUE_BYTES_MAX)


def decode_entry(data: bytes) -> HistoryEntry:
    """Decode the state value under `state_keys.patient_history`. Raises InvalidInput."""
    return decode(HistoryEntry, data, limits.STATE_VALUE_BYTES_MAX)


def new_entry(kind: HistoryKind, call: Call) -> HistoryEntry:
    """Return a history entry for this call, without the details that depend on its kind."""
    return HistoryEntry(kind, call.time_ms, call.height, call.author)


def status_writes(pid: bytes, status: PatientStatus, *entries: HistoryEntry) -> dict[bytes, bytes | None]:
    """Return the writes that store a patient's status and append entries to their history."""
    numbered = enumerate(entries, start=status.history + 1)
    writes: dict[bytes, bytes | None] = {state_keys.patient_history(pid, n): encode(entry) for n, entry in numbered}
    writes[state_keys.patient_status(pid)] = encode(replace(status, history=status.history + len(entries)))
    return writes


def is_duplicate_of(pid: bytes, account: AccountKey, state: StateView) -> bool:
    """Return whether `pid` is a duplicate of the patient with this key: claimed by them, or merged and unclaimed."""
    identity = directory.identity_by_key(account, state)
    if identity is None:
        return False
    status = status_of(pid, state)
    is_merged = any(merge.pid == identity.did for merge in status.merged)
    return status.owner == identity.did or (status.is_unclaimed and is_merged)


# Authorisation checks


def require_patient(pid: bytes, state: StateView) -> Identity:
    """Return the patient with this id. Raises Refused(E_NOT_FOUND)."""
    patient = directory.identity_of(pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    return patient


def require_custodian(pid: bytes, call: Call, state: StateView) -> Identity:
    """Return the patient, after checking that their custodian sent the call. Raises Refused(E_ROLE, E_NOT_FOUND)."""
    organisation = directory.require_organisation(call, state)
    patient = require_patient(pid, state)
    if patient.organisation != organisation.id:
        raise Refused(Code.E_ROLE)
    return patient


def require_clerk(did: bytes, custodian: bytes, call: Call, state: StateView) -> None:
    """Check that a staff member of the custodian with a valid credential has cosigned, so that none is named falsely.

    Raises Refused with E_UNKNOWN_ACTOR, E_SUSPENDED, E_CREDENTIAL or E_COSIGNERS.
    """
    clerk = directory.identity_of(did, state)
    if clerk is None or clerk.kind == "patient" or clerk.organisation != custodian or clerk.revoked is not None:
        raise Refused(Code.E_UNKNOWN_ACTOR)
    if clerk.is_suspended:
        raise Refused(Code.E_SUSPENDED)
    if not any(held.is_valid(call.time_ms) for held in credentials.credentials_of(did, state)):
        raise Refused(Code.E_CREDENTIAL)
    if clerk.key not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
