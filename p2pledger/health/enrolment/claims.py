"""The contracts with which an enrolled patient claims their record, using a code from the hospital.

The code never reaches the chain. A signing key is derived from it (`wallet/claim_codes.py`), the hospital publishes the
public half, and the claim is cosigned with that key. Whoever sees the claim on its way can neither learn the code nor
put another key into the claim.

A wallet has one key at each hospital. A patient with a duplicate record therefore claims the second identity with the
key of the first, which becomes the duplicate's permanent proxy. That power follows every rotation and recovery.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.consent import proxies, record_versions
from p2pledger.health.consent.contracts import ConsentGrant
from p2pledger.health.consent.proxies import Proxy, ProxyGrant, ProxyRevoke
from p2pledger.health.enrolment.status import (
    NO_KEY,
    PatientStatus,
    is_duplicate_of,
    new_entry,
    require_clerk,
    require_custodian,
    require_patient,
    status_of,
    status_writes,
)
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.directory import Identity, KeyOwner, KeyPeriod
from p2pledger.health.records import erasure
from p2pledger.health.records.erasure import EraseRequest
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis
from p2pledger.state.view import StateView

_NO_END_MS = Millis(2**63 - 1)


class ClaimOffer(Record, frozen=True, tag=65):
    """Issue a code with which a patient can claim their record. Any earlier code stops working.

    Sent by the custodian, and cosigned by the clerk if one is named.

    Refused with E_ROLE or E_NOT_FOUND (the sender is not the custodian of such a patient), E_STATE (the patient already
    has a key), E_EXPIRED (`expires_ms` has passed), E_FORMAT (it is more than 90 days away), E_DUP (the code has been
    issued before), or like `PaperConsent` if the clerk is not valid.
    """

    pid: Bytes16
    code_key: AccountKey
    """The public signing key that is derived from the code."""
    expires_ms: Millis
    wrapped_box: Bytes32
    """The secret of the patient's box key, encrypted with the code."""
    clerk: Bytes16 | None = None
    """The staff member who checked the patient's identity. None for a letter."""


class PatientClaim(Record, frozen=True, tag=66):
    """Take over a patient identity that a hospital enrolled. From this block on, only the sender's key controls it.

    The patient's new key sends this as the only operation of its transaction, and the claim code's key cosigns. If the
    sender is already a patient, the two identities must have been merged first.

    Refused with:
    - E_NOT_FOUND: there is no such patient.
    - E_STATE: the patient already has a key.
    - E_COSIGNERS: the key of the newest code has not signed.
    - E_EXPIRED: the code has expired.
    - E_DUP: the sender's key belongs or belonged to an identity that is not merged with this one.
    - E_NOT_OWNER: the identity is merged with one that has a key other than the sender's.
    - E_FROZEN, E_DECEASED: guardians have frozen the sender's key, or the patient has died.
    """

    pid: Bytes16
    box: Bytes32
    """The patient's own X25519 key, to which later records are encrypted."""
    wrapped_box: Bytes32
    """The secret from the offer, encrypted with the secret of `box`, so that a restored wallet can recover it."""


class ClaimOffered(Record, frozen=True, tag=65):
    """The custodian issued a claim code for a patient."""

    pid: Bytes16
    expires_ms: Millis


class PatientClaimed(Record, frozen=True, tag=66):
    """A patient's record was claimed with this key."""

    pid: Bytes16
    key: AccountKey


class IssuedCode(Record, frozen=True):
    """The state value of a claim code. It is kept, so that the code's holder can learn why it no longer works."""

    pid: Bytes16
    custodian: Bytes16
    expires_ms: Millis
    wrapped_box: Bytes32
    replaced_ms: Millis | None = None
    used_ms: Millis | None = None


def decode_code(data: bytes) -> IssuedCode:
    """Decode the state value under `state_keys.claim_code`. Raises InvalidInput."""
    return decode(IssuedCode, data, limits.STATE_VALUE_BYTES_MAX)


def _issued(code_key: AccountKey, state: StateView) -> IssuedCode:
    data = state.get(state_keys.claim_code(code_key))
    assert data is not None, "a patient's status refers to a missing code"
    return decode_code(data)


def offer(operation: ClaimOffer, call: Call, state: StateView) -> Outcome:
    """Execute `ClaimOffer`; see that class for the refusal codes."""
    pid, expires_ms = operation.pid, operation.expires_ms
    custodian, status = require_custodian(pid, call, state).organisation, status_of(pid, state)
    if not status.is_unclaimed:
        raise Refused(Code.E_STATE)
    if operation.clerk is not None:
        require_clerk(operation.clerk, custodian, call, state)
    if expires_ms <= call.time_ms:
        raise Refused(Code.E_EXPIRED)
    if expires_ms > call.time_ms + limits.CLAIM_CODE_MS_MAX:
        raise Refused(Code.E_FORMAT)
    if state.get(state_keys.claim_code(operation.code_key)) is not None:
        raise Refused(Code.E_DUP)
    entry = replace(new_entry("code-issued", call), clerk=operation.clerk)
    writes = status_writes(pid, replace(status, code_key=operation.code_key), entry)
    issued = IssuedCode(pid, custodian, expires_ms, operation.wrapped_box)
    writes[state_keys.claim_code(operation.code_key)] = encode(issued)
    if status.code_key is not None:
        replaced = replace(_issued(status.code_key, state), replaced_ms=call.time_ms)
        writes[state_keys.claim_code(status.code_key)] = encode(replaced)
    return Outcome(writes, [encode(ClaimOffered(pid, expires_ms))])


def claim(operation: PatientClaim, call: Call, state: StateView) -> Outcome:
    """Execute `PatientClaim`; see that class for the refusal codes."""
    pid = operation.pid
    patient, status = require_patient(pid, state), status_of(pid, state)
    if not status.is_unclaimed:
        raise Refused(Code.E_STATE)
    if status.code_key is None or status.code_key not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
    issued = _issued(status.code_key, state)
    if call.time_ms >= issued.expires_ms:
        raise Refused(Code.E_EXPIRED)
    if proxies.is_deceased(pid, state):
        raise Refused(Code.E_DECEASED)
    owner = _existing_identity(pid, call, state)
    if _is_merged_with_another_key(status, call.author, state):
        raise Refused(Code.E_NOT_OWNER)
    first_box = (patient.box, operation.wrapped_box)
    patient = replace(patient, box=operation.box)
    writes = _key_writes(patient, call, state) if owner is None else _proxy_writes(patient, owner, call)
    writes[state_keys.claim_code(status.code_key)] = encode(replace(issued, used_ms=call.time_ms))
    claimed = replace(status, claimed_ms=call.time_ms, code_key=None, owner=owner, first_box=first_box)
    writes |= status_writes(pid, claimed, replace(new_entry("claimed", call), is_by_patient=True))
    return Outcome(writes, [encode(PatientClaimed(pid, call.author))])


def _existing_identity(pid: bytes, call: Call, state: StateView) -> Bytes16 | None:
    """Return the merged identity whose key claims this duplicate, or None if the key is new. Raises Refused."""
    owner = directory.key_owner(call.author, state)
    if owner is None:
        return None
    if not is_duplicate_of(pid, call.author, state):
        raise Refused(Code.E_DUP)
    guardian_state.require_not_frozen(owner.id, call.time_ms, state)
    return owner.id


def _is_merged_with_another_key(status: PatientStatus, author: AccountKey, state: StateView) -> bool:
    """Return whether a merged identity has a key other than the sender's.

    A claim appears only in the duplicate's history, and hides that history from every other key. Without this check,
    the hospital could take over the duplicate of a patient who has a key, and override her objections unnoticed.
    """
    return any(require_patient(merge.pid, state).key not in (NO_KEY, author) for merge in status.merged)


def _key_writes(patient: Identity, call: Call, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that make the sender's key the patient's. A converted patient has a retired key before it."""
    pid = patient.did
    number = 1 if directory.key_period(pid, 1, state) is None else patient.periods + 1
    return {
        state_keys.identity(pid): encode(replace(patient, key=call.author, periods=number)),
        state_keys.key_owner(call.author): encode(KeyOwner("identity", pid)),
        state_keys.key_period(pid, number): encode(KeyPeriod(call.author, patient.box, call.height)),
    }


def _proxy_writes(duplicate: Identity, owner: Bytes16, call: Call) -> dict[bytes, bytes | None]:
    """Return the writes that give the owner every power over the duplicate, for good."""
    pid = duplicate.did
    terms = ProxyGrant(pid, owner, "attorney", ("consent", "read", "erase"), call.time_ms, _NO_END_MS, call.transaction)
    return {
        state_keys.identity(pid): encode(duplicate),
        state_keys.proxy(pid, owner): encode(Proxy(terms, call.height, is_by_patient=True)),
        state_keys.proxy_for(owner, pid): b"",
    }


# Earlier operations, as they apply to a claimed duplicate


def is_frozen_owner(pid: bytes, author: AccountKey, time_ms: int, state: StateView) -> bool:
    """Return whether this key has claimed the duplicate `pid`, and guardians have since frozen it as stolen."""
    owner = status_of(pid, state).owner
    if owner is None or not guardian_state.is_frozen(owner, time_ms, state):
        return False
    return require_patient(owner, state).key == author


def grant(operation: ConsentGrant, call: Call, state: StateView) -> Outcome:
    """Execute `ConsentGrant`, unless a frozen key sends it for a claimed duplicate (E_FROZEN)."""
    if is_frozen_owner(operation.pid, call.author, call.time_ms, state):
        raise Refused(Code.E_FROZEN)
    return record_versions.grant(operation, call, state)


def request_erasure(operation: EraseRequest, call: Call, state: StateView) -> Outcome:
    """Execute `EraseRequest`, unless a frozen key sends it for a claimed duplicate (E_FROZEN)."""
    if is_frozen_owner(operation.pid, call.author, call.time_ms, state):
        raise Refused(Code.E_FROZEN)
    return erasure.CONTRACTS[EraseRequest](operation, call, state)


def revoke_proxy(operation: ProxyRevoke, call: Call, state: StateView) -> Outcome:
    """Execute `ProxyRevoke`, unless it would leave a claimed duplicate without anybody to decide (E_STATE)."""
    if status_of(operation.pid, state).owner == operation.proxy:
        raise Refused(Code.E_STATE)
    return proxies.revoke(operation, call, state)


CONTRACTS: Contracts = {
    ClaimOffer: offer,
    PatientClaim: claim,
    ConsentGrant: grant,
    EraseRequest: request_erasure,
    ProxyRevoke: revoke_proxy,
}
