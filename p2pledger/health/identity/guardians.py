"""The contracts that appoint a patient's recovery guardians, and that freeze and unfreeze a stolen key.

Guardians only approve. They never hold key material, and every action needs at least two of them.

A freeze temporarily blocks what a thief could do with the patient's key: granting consents, appointing proxies,
rotating the key and reading as the patient. Existing consents stay in force. Vetoes still work too; otherwise guardians
could freeze the key and then take over the identity without the patient being able to object. A freeze cannot be
extended, and a requested change of guardians takes effect when it ends, so guardians cannot stay in place against the
patient's will. From protocol version 4 on, a frozen key cannot widen access in any other way either (docs/protocol.md).
"""

from collections.abc import Sequence
from itertools import pairwise

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters
from p2pledger.health.consent import proxies
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.identity.guardian_state import (
    Approval,
    Freeze,
    GuardianSet,
    Guardianship,
    ProposedGuardians,
    Unfreeze,
    freeze_bytes,
    guardian_commit,
    unfreeze_bytes,
)
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import verify
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Millis
from p2pledger.state.view import StateView


class GuardiansChanged(Record, frozen=True, tag=50):
    """A patient appointed guardians."""

    pid: Bytes16
    threshold: U64
    guardians: U64
    """The number of guardians."""
    from_ms: Millis
    """The earliest block time at which the new guardians take over."""


class PatientFrozen(Record, frozen=True, tag=54):
    """Guardians reported a patient's key as stolen and froze it."""

    pid: Bytes16
    until_ms: Millis


class PatientUnfrozen(Record, frozen=True, tag=55):
    """Guardians lifted the freeze of a patient's key before it was due to end."""

    pid: Bytes16


THRESHOLD_MIN = 2
"""The lowest guardian threshold: no single key may replace or freeze a patient's key."""


def set_guardians(operation: GuardianSet, call: Call, state: StateView) -> Outcome:
    """Execute `GuardianSet`; see that class for the refusal codes."""
    proxies.require_capacity(operation.pid, "patient", call, state)
    _check_terms(operation, parameters.of(state).recovery_delay_min_ms)
    before = guardian_state.guardianship_of(operation.pid, state)
    if before is None:
        held = Guardianship(operation, call.height)
        from_ms = call.time_ms
    else:
        held = before.at(call.time_ms, call.height)
        from_ms = Millis(call.time_ms + held.terms.delay_ms)
        held = replace(held, proposed=ProposedGuardians(operation, from_ms))
    event = GuardiansChanged(operation.pid, operation.threshold, len(operation.guardians), from_ms)
    return Outcome(guardian_state.writes_of(operation.pid, held), [encode(event)])


def _check_terms(terms: GuardianSet, delay_min_ms: int) -> None:
    """Check that a guardian set is well formed. Raises Refused(E_GUARDIANS, E_TIMELOCK)."""
    named = terms.guardians
    is_sorted = all(one < other for one, other in pairwise(named))
    if not is_sorted or not THRESHOLD_MIN <= terms.threshold <= len(named):
        raise Refused(Code.E_GUARDIANS)
    if (terms.capsule is None) != (terms.key_epoch == 0):
        raise Refused(Code.E_GUARDIANS)
    if not delay_min_ms <= terms.delay_ms <= limits.RECOVERY_DELAY_MS_MAX:
        raise Refused(Code.E_TIMELOCK)


def require_approvals(terms: GuardianSet, approvals: Sequence[Approval], data: bytes, needed: int) -> None:
    """Check that at least `needed` of these guardians have signed exactly `data`.

    One invalid approval fails the whole check, so the list cannot be padded. Commitments are compared before signatures
    are verified, so a sender who cannot open them causes almost no work.

    Raises Refused with E_APPROVAL if an approval is not from a guardian, is a duplicate or signs something else, and
    with E_THRESHOLD if there are too few.
    """
    opened = {guardian_commit(terms.pid, one.salt, one.guardian) for one in approvals}
    guardians = {one.guardian for one in approvals}
    if not opened <= set(terms.guardians) or len(opened) < len(approvals) or len(guardians) < len(approvals):
        raise Refused(Code.E_APPROVAL)
    if len(approvals) < needed:
        raise Refused(Code.E_THRESHOLD)
    if not all(verify(one.guardian, data, one.signature) for one in approvals):
        raise Refused(Code.E_APPROVAL)


def require_guardianship(pid: bytes, call: Call, state: StateView) -> Guardianship:
    """Return the current guardianship of a living patient.

    Raises Refused with E_NOT_FOUND, E_DECEASED, or E_GUARDIANS if the patient has no guardians.
    """
    patient = directory.identity_of(pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if proxies.is_deceased(pid, state):
        raise Refused(Code.E_DECEASED)
    held = guardian_state.guardianship_of(pid, state)
    if held is None:
        raise Refused(Code.E_GUARDIANS)
    return held.at(call.time_ms, call.height)


def freeze(operation: Freeze, call: Call, state: StateView) -> Outcome:
    """Execute `Freeze`; see that class for the refusal codes."""
    held = require_guardianship(operation.pid, call, state)
    if held.frozen_at(call.time_ms):
        raise Refused(Code.E_STATE)
    if operation.until_ms <= max(call.time_ms, held.frozen_ms):
        raise Refused(Code.E_EXPIRED)
    if operation.until_ms > call.time_ms + parameters.of(state).freeze_max_ms:
        raise Refused(Code.E_TIMELOCK)
    data = freeze_bytes(call.chain, operation.pid, operation.until_ms)
    require_approvals(held.terms, operation.approvals, data, held.terms.threshold)
    frozen = replace(held, frozen_ms=operation.until_ms, is_frozen=True)
    event = PatientFrozen(operation.pid, operation.until_ms)
    return Outcome(guardian_state.writes_of(operation.pid, frozen), [encode(event)])


def unfreeze(operation: Unfreeze, call: Call, state: StateView) -> Outcome:
    """Execute `Unfreeze`; see that class for the refusal codes."""
    held = require_guardianship(operation.pid, call, state)
    if not held.frozen_at(call.time_ms) or held.frozen_ms != operation.until_ms:
        raise Refused(Code.E_STATE)
    data = unfreeze_bytes(call.chain, operation.pid, operation.until_ms)
    require_approvals(held.terms, operation.approvals, data, held.terms.threshold)
    thawed = replace(held, is_frozen=False)
    return Outcome(guardian_state.writes_of(operation.pid, thawed), [encode(PatientUnfrozen(operation.pid))])


CONTRACTS: Contracts = {
    GuardianSet: set_guardians,
    Freeze: freeze,
    Unfreeze: unfreeze,
}
