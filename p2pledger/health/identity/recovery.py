"""The contracts that replace a patient's lost or stolen key with the approval of guardians.

1. `RecoveryStart`: enough guardians have approved the new keys. Everybody who subscribes to the patient's events is
   told.
2. During the delay, measured in block time, the current key can cancel the recovery with `RecoveryVeto`.
3. `RecoveryFinalize`: the new keys replace the old ones, which are invalid from this block on.

A thief who has the key can veto too. So after two vetoes, guardians can start a recovery that takes longer and cannot
be vetoed. It needs one more guardian than usual (or all of them), and the signature of the custodian, who has checked
the patient's identity in person.

The set of guardians is fixed when a recovery starts. A later change of guardians does not affect the recovery, and is
discarded when the recovery becomes final.
"""

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.identity import directory, guardian_state, guardians
from p2pledger.health.identity.directory import KeyOwner
from p2pledger.health.identity.guardian_state import (
    Guardianship,
    PatientRecovery,
    RecoveryFinalize,
    RecoveryStart,
    RecoveryVeto,
    start_bytes,
)
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Millis
from p2pledger.state.view import StateView


class RecoveryStarted(Record, frozen=True, tag=51):
    """Guardians approved new keys for a patient.

    Unless `is_beyond_veto` is set, the patient's current key can veto the recovery until it is finalised.
    """

    pid: Bytes16
    recovery: Bytes16
    due_ms: Millis
    """The earliest block time at which the recovery can be finalised."""
    is_beyond_veto: bool


class RecoveryVetoed(Record, frozen=True, tag=52):
    """The patient's current key cancelled a recovery."""

    pid: Bytes16
    recovery: Bytes16
    vetoes: U64
    """How many recoveries started by these guardians the patient's key has vetoed, including this one."""


class RecoveryFinalized(Record, frozen=True, tag=53):
    """A recovery gave a patient a new key. The old key is no longer valid."""

    pid: Bytes16
    recovery: Bytes16
    old: AccountKey
    new: AccountKey


VETOES = 2
"""After this many vetoes, guardians may start a recovery that cannot be vetoed."""


def start(operation: RecoveryStart, call: Call, state: StateView) -> Outcome:
    """Execute `RecoveryStart`; see that class for the refusal codes."""
    held = _require_approved(operation, call, state)
    if directory.key_owner(operation.key, state) is not None:
        raise Refused(Code.E_DUP)  # This also stops approvals from being replayed.
    if guardian_state.recovery_of(operation.recovery, state) is not None:
        raise Refused(Code.E_DUP)
    delay_ms = held.terms.delay_ms
    if operation.is_beyond_veto:
        delay_ms = max(delay_ms, parameters.of(state).recovery_long_ms)
    recovery = PatientRecovery(
        operation.pid,
        operation.key,
        operation.box,
        call.time_ms,
        Millis(call.time_ms + delay_ms),
        operation.is_beyond_veto,
        "pending",
        held.terms,
    )
    # Register the new key as retired: it cannot act yet, and can never be reused even if the recovery fails.
    event = RecoveryStarted(operation.pid, operation.recovery, recovery.due_ms, operation.is_beyond_veto)
    return Outcome(
        writes={
            **_replaced(held, state),
            **guardian_state.writes_of(operation.pid, replace(held, pending=operation.recovery)),
            **guardian_state.recovery_writes(operation.recovery, recovery),
            state_keys.key_owner(operation.key): encode(KeyOwner("identity", operation.pid, call.height)),
        },
        events=[encode(event)],
    )


def _require_approved(operation: RecoveryStart, call: Call, state: StateView) -> Guardianship:
    """Check the sender, the guardians' approvals and, if needed, the custodian's signature. Raises Refused."""
    if operation.key != call.author:
        raise Refused(Code.E_ROLE)
    held = guardians.require_guardianship(operation.pid, call, state)
    if operation.not_after_ms <= call.time_ms:
        raise Refused(Code.E_EXPIRED)
    waiting = _pending(held, state)
    if waiting is not None and waiting.is_beyond_veto and not operation.is_beyond_veto:
        raise Refused(Code.E_STATE)
    needed = held.terms.threshold
    if operation.is_beyond_veto:
        _require_beyond_veto(operation, held, call, state)
        needed = min(needed + 1, len(held.terms.guardians))
    guardians.require_approvals(held.terms, operation.approvals, start_bytes(operation, call.chain), needed)
    return held


def _require_beyond_veto(operation: RecoveryStart, held: Guardianship, call: Call, state: StateView) -> None:
    """Check that there were enough vetoes and the custodian has cosigned. Raises Refused(E_VETO, E_COSIGNERS)."""
    if held.vetoes < VETOES:
        raise Refused(Code.E_VETO)
    patient = directory.identity_of(operation.pid, state)
    assert patient is not None, "a guarded patient is registered"
    if not directory.has_signed(patient.organisation, call, state):
        raise Refused(Code.E_COSIGNERS)


def is_recovering(account: AccountKey, state: StateView) -> bool:
    """Return whether this is the new key of a pending recovery."""
    owner = directory.key_owner(account, state)
    if owner is None or owner.kind != "identity":
        return False
    held = guardian_state.guardianship_of(owner.id, state)
    waiting = None if held is None else _pending(held, state)
    return waiting is not None and waiting.key == account


def veto(operation: RecoveryVeto, call: Call, state: StateView) -> Outcome:
    """Execute `RecoveryVeto`; see that class for the refusal codes."""
    directory.require_owner(operation.pid, call, state)
    held, recovery = _require_pending(operation.pid, operation.recovery, call, state)
    if recovery.is_beyond_veto:
        raise Refused(Code.E_VETO)
    counted = replace(held, pending=None, vetoes=held.vetoes + 1)
    event = RecoveryVetoed(operation.pid, operation.recovery, counted.vetoes)
    return Outcome(
        writes={
            **guardian_state.writes_of(operation.pid, counted),
            **guardian_state.recovery_writes(operation.recovery, replace(recovery, progress="vetoed")),
        },
        events=[encode(event)],
    )


def finalize(operation: RecoveryFinalize, call: Call, state: StateView) -> Outcome:
    """Execute `RecoveryFinalize`; see that class for the refusal codes."""
    held, recovery = _require_pending(operation.pid, operation.recovery, call, state)
    if proxies.is_deceased(operation.pid, state):
        raise Refused(Code.E_DECEASED)
    if call.time_ms < recovery.due_ms:
        raise Refused(Code.E_TIMELOCK)
    patient = directory.identity_of(operation.pid, state)
    assert patient is not None, "a guarded patient is registered"
    after = Guardianship(recovery.terms, held.since, frozen_ms=held.frozen_ms)
    event = RecoveryFinalized(operation.pid, operation.recovery, patient.key, recovery.key)
    return Outcome(
        writes={
            **directory.replaced_keys(patient, recovery.key, recovery.box, call, state),
            **guardian_state.writes_of(operation.pid, after),
            **guardian_state.recovery_writes(operation.recovery, replace(recovery, progress="final")),
        },
        events=[encode(event)],
    )


def _pending(held: Guardianship, state: StateView) -> PatientRecovery | None:
    if held.pending is None:
        return None
    recovery = guardian_state.recovery_of(held.pending, state)
    assert recovery is not None, "a guardianship refers to a missing recovery"
    return recovery


def _replaced(held: Guardianship, state: StateView) -> dict[bytes, bytes | None]:
    waiting = _pending(held, state)
    if waiting is None or held.pending is None:
        return {}
    return guardian_state.recovery_writes(held.pending, replace(waiting, progress="replaced"))


def _require_pending(
    pid: bytes, identifier: bytes, call: Call, state: StateView
) -> tuple[Guardianship, PatientRecovery]:
    """Return the patient's guardianship and this recovery.

    Raises Refused with E_NOT_FOUND if the patient has no such recovery, and with E_STATE if it is not pending.
    """
    recovery = guardian_state.recovery_of(identifier, state)
    held = guardian_state.guardianship_of(pid, state)
    if recovery is None or held is None or recovery.pid != pid:
        raise Refused(Code.E_NOT_FOUND)
    if held.pending != identifier:
        raise Refused(Code.E_STATE)
    return held.at(call.time_ms, call.height), recovery


CONTRACTS: Contracts = {
    RecoveryStart: start,
    RecoveryVeto: veto,
    RecoveryFinalize: finalize,
}
