"""Decide whether this validator may release its key shares to a reader (docs/records.md, R4).

Each validator decides alone, from its own final state. It trusts neither the reader nor any other validator, and checks
everything that the reader sends against the chain. An allowed access is evaluated again at the time of release. So if a
consent has been revoked, has expired or is overridden, or if the reader has been suspended or their key revoked,
releases stop without any background job. Block time does not advance on an idle chain, so the validator's own clock can
also cause a refusal, though never a permission.

The caller must store the returned entries durably before it calls `share_of`. Otherwise a crash could leave a released
share out of the patient's accounting (invariant I-9).
"""

from collections.abc import Sequence
from dataclasses import dataclass
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health import state_keys
from p2pledger.health.access import contracts as access
from p2pledger.health.access import quotas
from p2pledger.health.access.contracts import Access
from p2pledger.health.consent import contracts as consent_contracts
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Decision
from p2pledger.health.identity import directory
from p2pledger.health.key_release import deposits
from p2pledger.health.key_release.scope_check import check_declared
from p2pledger.health.policies import judge
from p2pledger.health.policies.hooks import Question
from p2pledger.health.records import batches, versions
from p2pledger.health.records.commitments import RecordProof, RecordRef, check_record, scope_commit
from p2pledger.health.threshold import key_release
from p2pledger.health.threshold.capsule import Label
from p2pledger.health.threshold.encryption import Sealer
from p2pledger.health.threshold.group import Random
from p2pledger.health.threshold.key_release import ShareHolder
from p2pledger.health.threshold.one_time import ONE_TIME_BYTES_MAX, ONE_TIME_EPOCH, read_capsule
from p2pledger.health.threshold_key import contracts as threshold_key_contracts
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, ProofError, Refused
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Bytes32, ChainId
from p2pledger.state.overlay import Overlay
from p2pledger.state.view import StateView

HEARTBEATS_MAX = 2
"""The greatest age of a validator's last block, in heartbeat intervals, at which it still releases key shares.

With an older block, the validator may have missed a revocation or another decision.
"""


class RecordOpening(Record, frozen=True):
    """One requested record: the proof that it is in its batch, and its capsule."""

    batch_id: Bytes16
    proof: RecordProof
    key_epoch: U64
    """Epoch of the threshold key to which the capsule is encrypted; 0 for a one-time secret."""
    capsule: Annotated[bytes, Meta(max_length=ONE_TIME_BYTES_MAX)]


class ReleaseRequest(Record, frozen=True, tag=1):
    """A reader's request for key shares, sent to each validator."""

    access_id: Bytes16
    salt: Bytes32
    """The salt of the access request's on-chain commitment to `scope`."""
    scope: Annotated[tuple[RecordRef, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]
    """All the records that the access covers."""
    openings: Annotated[tuple[RecordOpening, ...], Meta(min_length=1, max_length=limits.RELEASE_RECORDS_MAX)]
    """The records whose keys are requested now."""


class ReleaseEntry(Record, frozen=True):
    """The audit entry that a validator stores durably before it releases one key share."""

    access: key_release.AccessContext
    label: Label
    capsule: Bytes32
    """Hash of the capsule."""


@dataclass(frozen=True, slots=True)
class ReleaseClock:
    """The current time, according to the chain and to the local clock."""

    block_ms: int
    """The time of the last block of the state that is being evaluated."""
    wall_ms: int
    """The time on the local clock."""
    drift_ms: int
    """How far honest clocks may differ, a genesis parameter."""
    heartbeat_ms: int
    """The heartbeat interval. 0: the chain has no heartbeat, so the age of its last block means nothing."""

    @property
    def earliest_ms(self) -> int:
        """A lower bound on the current time on every honest clock."""
        return max(self.block_ms, self.wall_ms - self.drift_ms)

    @property
    def is_stale(self) -> bool:
        """Whether the last block is so old that this node has probably fallen behind."""
        return (
            bool(self.heartbeat_ms)
            and self.wall_ms - self.drift_ms > self.block_ms + HEARTBEATS_MAX * self.heartbeat_ms
        )


def may_release(
    state: StateView, chain: ChainId, request: ReleaseRequest, now: ReleaseClock
) -> Code | tuple[ReleaseEntry, ...]:
    """Return a release entry for each opening, in order, or the code that refuses the whole request.

    The codes are those of `judge_access`, and:
    - E_SCOPE: the salt, the record list or a record differs from what was requested on the chain.
    - E_NOT_FOUND: there is no such batch, threshold key or deposit table.
    - E_COMMIT_MISMATCH: the leaf is not in the batch.
    - E_LABEL: the record has a sensitive label that the request did not declare.
    - E_ERASED: the record is erased or being erased.
    - E_SUPERSEDED: the record has a newer version.
    - E_CAPSULE: the capsule is not the record's, or the record has none.
    - E_DEAL: fewer than t validators have acknowledged this one-time secret.

    Whether a capsule was made for its label is checked later, by `share_of`.
    """
    standing = judge_access(state, request.access_id, now)
    if standing != Code.OK:
        return standing
    decided = access.access_of(request.access_id, state)
    assert decided is not None, "judge_access found this access"
    if not _opens_scope(request, decided):
        return Code.E_SCOPE
    entries = []
    for opening in request.openings:
        entry = _entry(opening, decided, chain, state)
        if isinstance(entry, Code):
            return entry
        entries.append(entry)
    return tuple(entries)


def judge_access(state: StateView, access_id: bytes, now: ReleaseClock) -> Code:
    """Return OK if the access would still be allowed, both at block time and by the local clock (I-1, I-2).

    Otherwise return the first of: E_STALE (this node is behind), E_NOT_FOUND (no such access), the original denial
    code, E_EXPIRED (the request's `not_after_ms` has passed), or the denial code from evaluating the request again.
    """
    if now.is_stale:
        return Code.E_STALE
    decided = access.access_of(access_id, state)
    if decided is None:
        return Code.E_NOT_FOUND
    if decided.decision != Code.OK:
        return Code(decided.decision)
    if now.earliest_ms >= decided.request.not_after_ms:
        return Code.E_EXPIRED
    before = _without_own_use(decided, state)
    for time_ms in sorted({now.block_ms, now.earliest_ms}):
        code = judge.recheck(decided, time_ms, before)
        if code != Code.OK:
            return code
    return Code.OK


def foresee(state: StateView, request: AccessRequest, reader: AccountKey, now: ReleaseClock) -> Decision:
    """Predict how the chain would decide this access request if the reader sent it now.

    Only later blocks can make the prediction wrong.
    """
    if now.is_stale:
        return Decision(Code.E_STALE, "none")
    patient = directory.identity_of(request.pid, state)
    if patient is None or patient.kind != "patient":
        return Decision(Code.E_NOT_FOUND, "none")
    if quotas.is_used_up(reader, now.block_ms, state) and not access.is_emergency(
        (request,), reader, now.block_ms, state
    ):
        return Decision(Code.E_QUOTA, "none")
    named = replace(request, records=versions.by_first(request.records, state))
    first, *later = [
        judge.decide(Question(named, reader, time_ms), state).decision
        for time_ms in sorted({now.block_ms, now.earliest_ms})
    ]
    return next((decision for decision in later if decision.code != Code.OK), first)


def _without_own_use(decided: Access, state: StateView) -> StateView:
    """Return the state without this access's use of its consent, so that re-evaluating does not count it twice."""
    if decided.consent_id is None:
        return state
    basis = consent_contracts.load(decided.request.pid, decided.consent_id, state)
    if basis is None or not basis.uses:
        return state
    before = Overlay(state)
    fewer = replace(basis, uses=basis.uses - 1)
    before.apply({state_keys.consent(decided.request.pid, decided.consent_id): encode(fewer)})
    return before


def _opens_scope(request: ReleaseRequest, decided: Access) -> bool:
    """Return whether the record list opens the scope commitment, and each opening is in it and appears once."""
    scope = {(ref.batch_id, ref.index) for ref in request.scope}
    asked = [(opening.batch_id, opening.proof.leaf.index) for opening in request.openings]
    return (
        len(scope) == len(request.scope) == decided.request.n_records
        and scope_commit(request.salt, request.scope) == decided.request.scope_commit
        and len(set(asked)) == len(asked)
        and scope.issuperset(asked)
    )


def _entry(opening: RecordOpening, decided: Access, chain: ChainId, state: StateView) -> ReleaseEntry | Code:
    request = decided.request
    batch = batches.batch_of(opening.batch_id, state)
    if batch is None or not _has_holders(opening, state):
        return Code.E_NOT_FOUND
    if batch.terms.pid != request.pid:
        return Code.E_SCOPE
    if opening.proof.size != batch.terms.n:
        return Code.E_COMMIT_MISMATCH
    try:
        leaf = check_record(opening.proof, batch.terms.root)
    except ProofError:
        return Code.E_COMMIT_MISMATCH
    ref = RecordRef(opening.batch_id, leaf.index)
    declared = check_declared(request, versions.first_of(ref, state), leaf)
    if declared != Code.OK:
        return declared
    if versions.is_erased(ref, state):
        return Code.E_ERASED
    if versions.is_outdated(ref, request.purpose, state):
        return Code.E_SUPERSEDED
    capsule = sha256(opening.capsule)
    if capsule != leaf.capsule:
        return Code.E_CAPSULE
    label = label_of(ref, batch.terms.pid, batch.terms.custodian, chain, opening.key_epoch)
    deposit = _deposit(opening, state) if opening.key_epoch == ONE_TIME_EPOCH else Code.OK
    if deposit != Code.OK:
        return deposit
    return ReleaseEntry(key_release.AccessContext(request.access_id, request.reader_eph_x25519), label, capsule)


def _has_holders(opening: RecordOpening, state: StateView) -> bool:
    """Return whether the capsule's threshold key exists. A one-time capsule's table is checked by `_deposit`."""
    return (
        opening.key_epoch == ONE_TIME_EPOCH or threshold_key_contracts.active_key(opening.key_epoch, state) is not None
    )


def _deposit(opening: RecordOpening, state: StateView) -> Code:
    """Return OK if t members of the capsule's table have acknowledged their shares, and E_DEAL if fewer have."""
    try:
        number = read_capsule(opening.capsule).table
    except InvalidInput:
        return Code.E_CAPSULE
    table = deposits.table_of(number, state)
    if table is None:
        return Code.E_NOT_FOUND
    if not deposits.is_deposited(table, opening.batch_id, opening.proof.leaf.index, state):
        return Code.E_DEAL
    return Code.OK


def label_of(ref: RecordRef, pid: bytes, custodian: bytes, chain: ChainId, key_epoch: int) -> Label:
    """Return the `Label` that binds a capsule to its record. Writers, validators and readers all derive it this way."""
    return Label("record", chain, custodian, pid, ref.batch_id, ref.index, key_epoch)


def share_of(
    entry: ReleaseEntry, capsule: bytes, holder: ShareHolder, random: Random, sealer: Sealer | None = None
) -> bytes:
    """Compute the share for a stored entry and encrypt it to the reader.

    Pass a `sealer` for the reader's key when encrypting several shares to it. Raises Refused(E_CAPSULE) if the capsule
    was not made for this label and this holder's key, even if the chain commits to it.
    """
    assert sha256(capsule) == entry.capsule, "the entry is about another capsule"
    try:
        return holder.release(capsule, entry.label, entry.access, random, sealer)
    except (InvalidInput, ProofError) as error:
        raise Refused(Code.E_CAPSULE) from error


def shares_of(
    entries: Sequence[ReleaseEntry], capsules: Sequence[bytes], holder: ShareHolder, random: Random
) -> tuple[bytes, ...]:
    """Compute and encrypt this validator's key shares for the stored release entries of one access.

    Raises like `share_of`.
    """
    try:
        sealer = Sealer(entries[0].access.reader, random)
    except InvalidInput as error:
        raise Refused(Code.E_CAPSULE) from error
    return tuple(
        share_of(entry, capsule, holder, random, sealer) for entry, capsule in zip(entries, capsules, strict=True)
    )
