"""Follow up on emergency ("break the glass") accesses: raise an alert, track the review, and monitor the rate.

Each emergency access enters an index sorted by review deadline, so overdue reviews can be found without scanning
anything else. A review removes the entry. Allowed accesses are also counted per organisation and per person, in windows
of block time. If an organisation breaks the glass too often, the consortium is alerted, at most once per window.
"""

from collections.abc import Iterator

from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.identity import credentials, directory, successors
from p2pledger.health.vocabulary import Verdict
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value, decode, encode, state_decoder
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView


class BtgReview(Record, frozen=True, tag=31):
    """Record whether an emergency access was justified. A late review is accepted and marked as late.

    Sent by the reader's organisation, the patient's custodian, or an auditor of either, but never by anyone who signed
    the access itself.

    Refused with:
    - E_NOT_FOUND: there is no emergency access with this id.
    - E_STATE: the access has already been reviewed.
    - E_ROLE: the sender may not review this access.
    - E_CONSENT_INCOMPLETE: `note_commit` is all zeros.
    """

    access_id: Bytes16
    verdict: Verdict
    note_commit: Bytes32
    """Commitment to the reviewer's written findings."""


class BreakGlassReviewed(Record, frozen=True, tag=31):
    """An emergency access was reviewed."""

    access_id: Bytes16
    pid: Bytes16
    verdict: Verdict
    is_late: bool


class BreakGlassUsed(Record, frozen=True, tag=32):
    """Alert for the patient and the custodian: a reader was given emergency access without a consent."""

    access_id: Bytes16
    pid: Bytes16
    organisation: Bytes16
    """The reader's organisation."""
    sequence: U64
    """The number of this access's entry in the patient's access log."""
    review_due_ms: Millis
    """The block time from which the review is overdue."""


class BreakGlassRateExceeded(Record, frozen=True, tag=33):
    """Alert for the consortium: an organisation's emergency accesses have reached the alarm threshold."""

    organisation: Bytes16
    window: U64
    """Number of the counting window: block time divided by `break_glass_window_ms`."""
    broken: U64
    """The organisation's emergency accesses in this window."""
    accesses: U64
    """All of the organisation's allowed accesses in this window."""


_ZERO = bytes(32)


class Review(Record, frozen=True):
    """The result of reviewing an emergency access."""

    reviewer: AccountKey
    verdict: Verdict
    note_commit: Bytes32
    height: Height
    is_late: bool


class EmergencyAccess(Record, frozen=True):
    """The state value of one emergency access, with its review once there is one."""

    access_id: Bytes16
    pid: Bytes16
    organisation: Bytes16
    """The reader's organisation."""
    signers: tuple[AccountKey, ...]
    """The reader and the cosigners of the request, none of whom may review the emergency access."""
    due_ms: Millis
    """The block time from which the review is overdue."""
    review: Review | None = None


class AccessCounts(Record, frozen=True):
    """The number of allowed accesses in one window of block time, and how many of them were emergency accesses."""

    window: U64 = 0
    accesses: U64 = 0
    broken: U64 = 0
    is_reported: bool = False
    """Whether `BreakGlassRateExceeded` has already been emitted for this counting window."""


_stored_counts = state_decoder(AccessCounts)


class AllowedAccess(Value, frozen=True):
    """An allowed access, with the did of its reader."""

    request: AccessRequest
    did: bytes
    sequence: int
    """The number of this access's entry in the patient's access log."""

    @property
    def is_broken_glass(self) -> bool:
        return self.request.purpose == "BTG"


# Queries


def emergency_access_of(access_id: bytes, state: StateView) -> EmergencyAccess | None:
    """Return the emergency access with this id, or None."""
    data = state.get(state_keys.broken_glass(access_id))
    return None if data is None else decode_emergency_access(data)


def decode_emergency_access(data: bytes) -> EmergencyAccess:
    """Decode the state value of an emergency access. Raises InvalidInput."""
    return decode(EmergencyAccess, data, limits.STATE_VALUE_BYTES_MAX)


def pending(state: StateView) -> Iterator[EmergencyAccess]:
    """Yield the emergency accesses that have not been reviewed, earliest deadline first."""
    for key, _ in state.scan(state_keys.REVIEW_DUE):
        found = emergency_access_of(key[-16:], state)
        assert found is not None, "the review index refers to a missing access"
        yield found


def overdue(time_ms: int, state: StateView) -> Iterator[EmergencyAccess]:
    """Yield the emergency accesses whose review is overdue at this block time."""
    for used in pending(state):
        if used.due_ms > time_ms:
            return
        yield used


def rate_of(key: bytes, time_ms: int, state: StateView) -> AccessCounts:
    """Return the numbers of allowed and of emergency accesses in the counting window that contains this block time.

    `key` comes from `state_keys.organisation_rate` or `state_keys.person_rate`.
    """
    return counts_in(parameters.of(state).break_glass_window(time_ms), state.get(key))


def counts_in(window: int, data: bytes | None) -> AccessCounts:
    """Decode stored counts, or start anew if they belong to another window."""
    stored = None if data is None else _stored_counts(data)
    return stored if stored is not None and stored.window == window else AccessCounts(window)


# Contracts


def allowed(use: AllowedAccess, call: Call, state: StateView) -> Outcome:
    """Count an allowed access by a staff member. For an emergency access, also open a review and raise alerts."""
    chain = parameters.of(state)
    request, events = use.request, []
    person, key = state_keys.person_rate(use.did), state_keys.organisation_rate(request.organisation)
    window, is_broken = chain.break_glass_window(call.time_ms), use.is_broken_glass
    writes: dict[bytes, bytes | None] = {person: encode(_counted(window, state.get(person), is_broken))}
    rate = _counted(window, state.get(key), is_broken)
    if is_broken:
        due = Millis(call.time_ms + chain.break_glass_review_ms)
        signers = (call.author, *call.cosigners)
        used = EmergencyAccess(request.access_id, request.pid, request.organisation, signers, due)
        writes[state_keys.broken_glass(request.access_id)] = encode(used)
        writes[state_keys.review_due(due, request.access_id)] = b""
        alert = BreakGlassUsed(request.access_id, request.pid, request.organisation, use.sequence, due)
        events.append(encode(alert))
        if not rate.is_reported and chain.is_too_often(rate.broken, rate.accesses):
            rate = replace(rate, is_reported=True)
            events.append(encode(BreakGlassRateExceeded(request.organisation, rate.window, rate.broken, rate.accesses)))
    writes[key] = encode(rate)
    return Outcome(writes, events)


def _counted(window: int, data: bytes | None, is_broken: bool) -> AccessCounts:
    rate = counts_in(window, data)
    return AccessCounts(window, rate.accesses + 1, rate.broken + is_broken, rate.is_reported)


def review(operation: BtgReview, call: Call, state: StateView) -> Outcome:
    """Execute `BtgReview`; see that class for the refusal codes."""
    used = emergency_access_of(operation.access_id, state)
    if used is None:
        raise Refused(Code.E_NOT_FOUND)
    if used.review is not None:
        raise Refused(Code.E_STATE)
    if call.author in used.signers or not _may_review(used, call, state):
        raise Refused(Code.E_ROLE)
    if operation.note_commit == _ZERO:
        raise Refused(Code.E_CONSENT_INCOMPLETE)
    is_late = call.time_ms >= used.due_ms
    found = Review(call.author, operation.verdict, operation.note_commit, call.height, is_late)
    return Outcome(
        writes={
            state_keys.broken_glass(used.access_id): encode(replace(used, review=found)),
            state_keys.review_due(used.due_ms, used.access_id): None,
        },
        events=[encode(BreakGlassReviewed(used.access_id, used.pid, operation.verdict, is_late))],
    )


def review_unless_signer(operation: BtgReview, call: Call, state: StateView) -> Outcome:
    """Execute `BtgReview` in protocol version 4, which also recognises a signer of the access by a newer key."""
    outcome, used = review(operation, call, state), emergency_access_of(operation.access_id, state)
    assert used is not None, "the plain contract has found it"
    if any(successors.current_key(key, state) == call.author for key in used.signers):
        raise Refused(Code.E_ROLE)
    return outcome


def _may_review(used: EmergencyAccess, call: Call, state: StateView) -> bool:
    """Return whether the author is the reader's organisation, the patient's custodian, or an auditor of either."""
    patient = directory.identity_of(used.pid, state)
    assert patient is not None, "an emergency access refers to an unregistered patient"
    reviewers = {used.organisation, patient.organisation}
    organisation = directory.organisation_by_key(call.author, state)
    if organisation is not None:
        return organisation.is_active and organisation.id in reviewers
    identity = directory.identity_by_key(call.author, state)
    if identity is None or identity.is_suspended or identity.organisation not in reviewers:
        return False
    held = credentials.credentials_of(identity.did, state)
    return any(credential.role == "auditor" and credential.is_valid(call.time_ms) for credential in held)


CONTRACTS: Contracts = {
    BtgReview: review,
}
