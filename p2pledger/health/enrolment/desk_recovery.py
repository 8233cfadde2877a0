"""The contracts with which a hospital's desk replaces the key of a patient who has neither a backup nor guardians.

1. `DeskRecoverySet`: the patient allows this, while she still has her key. Without that, no hospital can start it.
2. `RecoveryOffer`: a clerk has checked her identity, and gives her a code of the same kind as a claim code.
3. During the chain's `recovery_delay_min_ms`, her current key sees the offer and can cancel it.
4. `PatientReclaim`: her new key, cosigned by the code, replaces the lost one.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.enrolment.status import (
    new_entry,
    require_clerk,
    require_custodian,
    require_patient,
    status_of,
    status_writes,
)
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.directory import KeyRotated
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import AccountKey, Bytes16, Bytes32, Millis
from p2pledger.state.view import StateView

USABLE_MS = 30 * 24 * 3600 * 1000
"""How long a recovery code works after the waiting time."""


class DeskRecoverySet(Record, frozen=True, tag=86):
    """Allow or forbid the custodian to replace the patient's lost key. Either way, a pending code is cancelled.

    Sent by the patient. Refused with E_NOT_FOUND, E_NOT_OWNER or E_SUSPENDED. From protocol version 4 on, also with
    E_FROZEN: her key is frozen, and would allow what is forbidden so far.
    """

    pid: Bytes16
    is_allowed: bool


class RecoveryOffer(Record, frozen=True, tag=87):
    """Issue a code that replaces a patient's lost key after a waiting time. Any earlier code stops working.

    Sent by the custodian and cosigned by the clerk.

    Refused with E_ROLE or E_NOT_FOUND (the sender is not the custodian of such a patient), E_NOT_OWNER (the patient has
    not allowed this), E_DUP (the code is pending already), or like `PaperConsent` if the clerk is not valid.
    """

    pid: Bytes16
    code_key: AccountKey
    clerk: Bytes16
    """The staff member who checked the patient's identity."""


class PatientReclaim(Record, frozen=True, tag=88):
    """Replace a patient's lost keys with the sender's. The old signing key is invalid from this block on.

    The new key sends this as the only operation of its transaction, and the recovery code's key cosigns.

    Refused with:
    - E_NOT_FOUND, E_DECEASED: the patient is unknown or has died.
    - E_COSIGNERS: no code is pending, or its key has not signed.
    - E_STATE: the patient's key has been replaced since the code was issued.
    - E_TIMELOCK, E_EXPIRED: the waiting time is not over, or the code has expired.
    - E_DUP: the sender's key has been used before.
    """

    pid: Bytes16
    box: Bytes32


class DeskRecoveryChanged(Record, frozen=True, tag=86):
    """A patient allowed or forbade recovery at the desk, and so cancelled any pending code."""

    pid: Bytes16
    is_allowed: bool


class RecoveryOffered(Record, frozen=True, tag=87):
    """The custodian issued a code that replaces a patient's key from `due_ms` on, unless that key cancels it."""

    pid: Bytes16
    due_ms: Millis


class RecoveryCode(Record, frozen=True):
    """A pending recovery code. It is stored under its key, for its holder, and in the patient's `DeskRecovery`."""

    pid: Bytes16
    custodian: Bytes16
    code_key: AccountKey
    lost_key: AccountKey
    due_ms: Millis
    expires_ms: Millis


class DeskRecovery(Record, frozen=True):
    """The state value of a patient who allows recovery at the desk."""

    pending: RecoveryCode | None = None


def desk_recovery_of(pid: bytes, state: StateView) -> DeskRecovery | None:
    """Return a patient's `DeskRecovery`, or None if she does not allow it."""
    data = state.get(state_keys.desk_recovery(pid))
    return None if data is None else decode(DeskRecovery, data, limits.STATE_VALUE_BYTES_MAX)


def _writes(pid: bytes, after: DeskRecovery | None, state: StateView) -> dict[bytes, bytes | None]:
    """Return the writes that store a patient's `DeskRecovery`, and remove the code that was pending before."""
    writes = {state_keys.desk_recovery(pid): None if after is None else encode(after)}
    before = desk_recovery_of(pid, state)
    if before is not None and before.pending is not None:
        writes[state_keys.recovery_code(before.pending.code_key)] = None
    if after is not None and after.pending is not None:
        writes[state_keys.recovery_code(after.pending.code_key)] = encode(after.pending)
    return writes


def set_allowed(operation: DeskRecoverySet, call: Call, state: StateView) -> Outcome:
    """Execute `DeskRecoverySet`; see that class for the refusal codes."""
    directory.require_owner(operation.pid, call, state)
    writes = _writes(operation.pid, DeskRecovery() if operation.is_allowed else None, state)
    return Outcome(writes, [encode(DeskRecoveryChanged(operation.pid, operation.is_allowed))])


def set_allowed_unless_frozen(operation: DeskRecoverySet, call: Call, state: StateView) -> Outcome:
    """Execute `DeskRecoverySet` in protocol version 4. Allowing it again only cancels a code, as a frozen key may."""
    outcome = set_allowed(operation, call, state)
    if operation.is_allowed and desk_recovery_of(operation.pid, state) is None:
        guardian_state.require_not_frozen(operation.pid, call.time_ms, state)
    return outcome


def offer(operation: RecoveryOffer, call: Call, state: StateView) -> Outcome:
    """Execute `RecoveryOffer`; see that class for the refusal codes."""
    pid = operation.pid
    patient = require_custodian(pid, call, state)
    if desk_recovery_of(pid, state) is None:
        raise Refused(Code.E_NOT_OWNER)
    require_clerk(operation.clerk, patient.organisation, call, state)
    if state.get(state_keys.recovery_code(operation.code_key)) is not None:
        raise Refused(Code.E_DUP)
    due_ms = Millis(call.time_ms + parameters.of(state).recovery_delay_min_ms)
    code = RecoveryCode(pid, patient.organisation, operation.code_key, patient.key, due_ms, Millis(due_ms + USABLE_MS))
    entry = replace(new_entry("recovery-code", call), clerk=operation.clerk)
    writes = _writes(pid, DeskRecovery(code), state) | status_writes(pid, status_of(pid, state), entry)
    return Outcome(writes, [encode(RecoveryOffered(pid, due_ms))])


def reclaim(operation: PatientReclaim, call: Call, state: StateView) -> Outcome:
    """Execute `PatientReclaim`; see that class for the refusal codes."""
    pid = operation.pid
    patient, code = require_patient(pid, state), (desk_recovery_of(pid, state) or DeskRecovery()).pending
    if code is None or code.code_key not in call.cosigners:
        raise Refused(Code.E_COSIGNERS)
    if patient.key != code.lost_key:
        raise Refused(Code.E_STATE)
    if call.time_ms < code.due_ms:
        raise Refused(Code.E_TIMELOCK)
    if call.time_ms >= code.expires_ms:
        raise Refused(Code.E_EXPIRED)
    if proxies.is_deceased(pid, state):
        raise Refused(Code.E_DECEASED)
    if directory.key_owner(call.author, state) is not None:
        raise Refused(Code.E_DUP)
    entry = replace(new_entry("recovered", call), is_by_patient=True)
    writes = directory.replaced_keys(patient, call.author, operation.box, call, state)
    writes |= _writes(pid, DeskRecovery(), state) | status_writes(pid, status_of(pid, state), entry)
    return Outcome(writes, [encode(KeyRotated(pid, patient.key, call.author))])


CONTRACTS: Contracts = {DeskRecoverySet: set_allowed, RecoveryOffer: offer, PatientReclaim: reclaim}
