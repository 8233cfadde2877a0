"""The contracts for erasing records by destroying their keys: the request, the decision and the certificates.

    REQUESTED ── refuse ──▶ REFUSED
        └──── accept, partial ──▶ ERASING ── every holder has certified ──▶ ERASED

The chain never holds a record, salt, capsule or key, so it has nothing to delete. Instead, validators permanently
refuse to release shares for the records from the block of the decision on, and the chain tracks who has destroyed their
copies. Until the custodian accepts, the list of records is hidden in a salted commitment (docs/records.md).
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from itertools import islice, pairwise
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import parameters, state_keys
from p2pledger.health.consent import proxies
from p2pledger.health.identity import directory, guardian_state
from p2pledger.health.records import batches
from p2pledger.health.records.commitments import RecordRef, scope_commit
from p2pledger.health.vocabulary import ErasureBasis, ErasureVerdict
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, decode_cached, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16, Bytes32, Height, Millis
from p2pledger.state.view import StateView

Asker = Literal["patient", "proxy", "custodian"]
"""Who requests the erasure. A custodian does so when its retention period has ended."""


RecordIndex = Annotated[int, Meta(ge=0, le=limits.FHIR_ENTRIES_MAX - 1)]


class ErasedPart(Record, frozen=True):
    """The records to erase from one batch."""

    batch_id: Bytes16
    indices: Annotated[tuple[RecordIndex, ...], Meta(max_length=limits.FHIR_ENTRIES_MAX)]
    """The indices of the records to erase, in ascending order. Empty: the whole batch."""


class EraseRequest(Record, frozen=True, tag=56):
    """Ask a patient's custodian to erase records. Only the custodian is told which ones, outside the chain.

    Sent by the patient, a proxy with the power to erase, or the custodian, as stated in `asker`.

    Refused with:
    - E_NOT_FOUND: there is no such patient.
    - E_FROZEN: the patient is frozen, and the asker is not the custodian.
    - E_NOT_OWNER, E_SUSPENDED, E_DECEASED: the asker is "patient", but the patient is not the sender, is suspended or
      has died.
    - E_CAPACITY: the asker is "proxy", but the sender does not have the power to erase.
    - E_ROLE: the asker is "custodian", but the sender is not the patient's custodian.
    - E_DUP: the erasure id has been used.
    - E_QUOTA: too many of the patient's requests are awaiting a decision.
    """

    erase_id: Bytes16
    pid: Bytes16
    asker: Asker
    scope_commit: Bytes32
    """Salted commitment to the list of records, as in an access request."""
    n_records: Annotated[int, Meta(ge=1, le=limits.FHIR_ENTRIES_MAX)]


class EraseDecision(Record, frozen=True, tag=57):
    """Accept an erasure request, accept it in part, or refuse it. A late decision is marked as late.

    Sent by the custodian. From this block on, no shares are released for the accepted records.

    Refused with:
    - E_TOO_LARGE: the decision lists too many individual records or record versions. Split the request.
    - E_ROLE: the sender is not the custodian.
    - E_NOT_FOUND: there is no such request.
    - E_STATE: the request has already been decided.
    - E_BASIS: records are kept without a legal basis, or a basis is given although none are kept.
    - E_FORMAT: the parts or indices are not strictly ascending, or `parts` or `salt` does not fit the verdict.
    - E_SCOPE: the records do not match the request, or are not this patient's.
    """

    erase_id: Bytes16
    verdict: ErasureVerdict
    basis: ErasureBasis | None
    """The legal basis for keeping some or all of the records. None if all are erased."""
    parts: Annotated[tuple[ErasedPart, ...], Meta(max_length=limits.ERASED_BATCHES_MAX)]
    """The records to erase, sorted by batch id; empty for a refusal. Validators need them to refuse shares."""
    salt: Bytes32 | None
    """The salt of the request's commitment to its record list, given only with the verdict `accept`.

    With the salt, the chain checks that the decision covers every requested record.
    """
    reason_commit: Bytes32 | None = None
    """Commitment to the written answer to the patient."""


class EraseCertificate(Record, frozen=True, tag=58):
    """Certify that the sender has deleted the erased records from all of its stores and backups.

    Sent by the custodian, and by each organisation that held its replicas at the time of the decision.

    Refused with E_ROLE (the sender is not an active organisation), E_NOT_FOUND (no such request), E_STATE (the request
    has not been accepted), E_HOLDER (the sender is not one of its holders) or E_DUP (the sender has already certified).
    """

    erase_id: Bytes16
    report: Bytes32
    """Hash of the holder's report on what was deleted where."""
    finished_ms: Millis
    """When the deletion was completed, according to the holder."""


class HolderRegister(Record, frozen=True, tag=59):
    """Record that an organisation keeps replicas for a custodian, or no longer does.

    The custodian registers a holder, but only the holder can deregister itself. A custodian therefore cannot drop a
    holder that still has copies.

    Refused with E_ROLE (wrong sender), E_FORMAT (the holder is the custodian), E_NOT_FOUND (no such organisation, or it
    is not a registered holder), E_DUP (already registered) or E_QUOTA (the custodian has too many holders).
    """

    custodian: Bytes16
    holder: Bytes16
    is_holding: bool


class ErasureRequested(Record, frozen=True, tag=56):
    """An erasure was requested. The custodian must decide before `due_ms`."""

    erase_id: Bytes16
    pid: Bytes16
    asker: Asker
    n_records: U64
    due_ms: Millis


class ErasureDecided(Record, frozen=True, tag=57):
    """A custodian decided an erasure request."""

    erase_id: Bytes16
    pid: Bytes16
    verdict: ErasureVerdict
    basis: ErasureBasis | None
    n_records: U64
    """The number of records to be erased."""
    holders: U64
    """The number of organisations that must certify the erasure."""
    is_late: bool


class ErasureCertified(Record, frozen=True, tag=58):
    """A holder certified that it has deleted the records. The last certificate completes the erasure."""

    erase_id: Bytes16
    pid: Bytes16
    holder: Bytes16
    is_last: bool


class HolderRegistered(Record, frozen=True, tag=59):
    """An organisation was registered or deregistered as a holder of a custodian's replicas."""

    custodian: Bytes16
    holder: Bytes16
    is_holding: bool


Status = Literal["requested", "refused", "erasing", "erased"]


class RecordedEraseDecision(Record, frozen=True):
    """A custodian's decision on an erasure request, and when it was made."""

    terms: EraseDecision
    height: Height
    time_ms: Millis
    is_late: bool
    """Whether the decision missed the deadline set by `erase_decision_ms`."""


class HolderCertificate(Record, frozen=True):
    """A holder's certificate of deletion, as stored."""

    holder: Bytes16
    report: Bytes32
    finished_ms: Millis
    height: Height


class Erasure(Record, frozen=True):
    """The state value of an erasure request, with its decision and certificates."""

    request: EraseRequest
    custodian: Bytes16
    requested: Height
    requested_ms: Millis
    due_ms: Millis
    """The deadline for the custodian's decision."""
    decided: RecordedEraseDecision | None = None
    holders: tuple[Bytes16, ...] = ()
    """The organisations that must certify the deletion, in ascending order.

    These are the custodian and its replica holders at the time of the decision.
    """
    certified: tuple[HolderCertificate, ...] = ()

    @property
    def status(self) -> Status:
        if self.decided is None:
            return "requested"
        if self.decided.terms.verdict == "refuse":
            return "refused"
        return "erased" if len(self.certified) == len(self.holders) else "erasing"

    @property
    def missing(self) -> tuple[bytes, ...]:
        """The organisations that have not yet certified that they deleted the records."""
        signed = {one.holder for one in self.certified}
        return tuple(holder for holder in self.holders if holder not in signed)


class ErasedOf(Record, frozen=True):
    """The set of a batch's records that are erased or being erased."""

    is_whole: bool
    bits: bytes
    """A record is bit `index % 8` of byte `index // 8`. Empty if the whole batch is erased."""

    def has(self, index: int) -> bool:
        """Return whether this record is in the set."""
        place, bit = divmod(index, 8)
        return self.is_whole or (place < len(self.bits) and bool(self.bits[place] >> bit & 1))

    def indices(self) -> Iterator[int]:
        """Yield the indices of the erased records. Yields nothing if `is_whole` is set."""
        return (index for index in range(8 * len(self.bits)) if self.has(index))

    def joined(self, indices: Sequence[int]) -> "ErasedOf":
        """Return this set of erased records with more added. Empty `indices` mean the whole batch."""
        if self.is_whole or not indices:
            return ErasedOf(True, b"")
        bits = bytearray(self.bits.ljust(max(indices) // 8 + 1, b"\0"))
        for index in indices:
            bits[index // 8] |= 1 << index % 8
        return ErasedOf(False, bytes(bits))


NOTHING = ErasedOf(False, b"")


class Holder(Record, frozen=True):
    """The state value that marks an organisation as a holder of a custodian's replicas."""

    since: Height


# Queries


def is_erased(batch_id: bytes, index: int, state: StateView) -> bool:
    """Return whether this record is erased or being erased, in which case its shares are never released."""
    return erased_of(batch_id, state).has(index)


def erased_of(batch_id: bytes, state: StateView) -> ErasedOf:
    """Return the set of a batch's records that are erased or being erased."""
    data = state.get(state_keys.erased(batch_id))
    return NOTHING if data is None else decode_cached(ErasedOf, data, limits.STATE_VALUE_BYTES_MAX)


def erasure_of(erase_id: bytes, state: StateView) -> Erasure | None:
    """Return the erasure request with this id, whatever its status, or None."""
    data = state.get(state_keys.erasure(erase_id))
    return None if data is None else decode_erasure(data)


def decode_erasure(data: bytes) -> Erasure:
    """Decode the state value of an erasure request. Raises InvalidInput."""
    return decode(Erasure, data, limits.STATE_VALUE_BYTES_MAX)


def erasures_of(pid: bytes, state: StateView) -> Iterator[Erasure]:
    """Yield all erasure requests for a patient, sorted by id."""
    prefix = state_keys.patient_erasures(pid)
    for key, _ in state.scan(prefix):
        found = erasure_of(key[len(prefix) :], state)
        assert found is not None, "the patient's index refers to a missing erasure"
        yield found


def unfinished(state: StateView) -> Iterator[Erasure]:
    """Yield the erasure requests that await a decision or deletion certificates, earliest deadline first."""
    for key, _ in state.scan(state_keys.ERASURE_DUE):
        found = erasure_of(key[-16:], state)
        assert found is not None, "the deadline index refers to a missing erasure"
        yield found


@dataclass(frozen=True, slots=True)
class ErasureBacklog:
    """Counts of an organisation's outstanding erasure work."""

    unfinished: int
    """The number of unfinished erasure requests in the whole consortium."""
    overdue: int
    """The number of erasure requests that this organisation should already have decided."""
    uncertified: int
    """Accepted requests for which this organisation has not yet certified the deletion."""


def owed(organisation: bytes, time_ms: int, state: StateView, most: int) -> ErasureBacklog:
    """Count an organisation's outstanding erasure work at this block time, among the `most` earliest requests."""
    found = list(islice(unfinished(state), most))
    return ErasureBacklog(
        len(found),
        sum(one.decided is None and one.custodian == organisation and one.due_ms <= time_ms for one in found),
        sum(one.decided is not None and organisation in one.missing for one in found),
    )


def holders_of(custodian: bytes, state: StateView) -> list[bytes]:
    """Return the organisations that keep replicas for a custodian, in ascending order."""
    prefix = state_keys.holders(custodian)
    return [key[len(prefix) :] for key, _ in state.scan(prefix)]


# Contracts


def request(operation: EraseRequest, call: Call, state: StateView) -> Outcome:
    """Execute `EraseRequest`; see that class for the refusal codes."""
    custodian = _require_asker(operation, call, state)
    if erasure_of(operation.erase_id, state) is not None:
        raise Refused(Code.E_DUP)
    waiting = [one for one in erasures_of(operation.pid, state) if one.status == "requested"]
    if len(waiting) >= limits.ERASURES_WAITING_MAX:
        raise Refused(Code.E_QUOTA)
    due = Millis(call.time_ms + parameters.of(state).erase_decision_ms)
    asked = Erasure(operation, Bytes16(custodian), call.height, call.time_ms, due)
    return Outcome(
        writes={
            **_put(asked),
            state_keys.patient_erasure(operation.pid, operation.erase_id): b"",
            state_keys.erasure_due(due, operation.erase_id): b"",
        },
        events=[encode(ErasureRequested(operation.erase_id, operation.pid, operation.asker, operation.n_records, due))],
    )


def _require_asker(operation: EraseRequest, call: Call, state: StateView) -> bytes:
    """Check that the author is the patient, a proxy with the power to erase, or the custodian, as claimed.

    Return the custodian's id. Raises Refused with E_NOT_FOUND, E_NOT_OWNER, E_SUSPENDED, E_FROZEN, E_DECEASED,
    E_CAPACITY or E_ROLE.
    """
    patient = directory.identity_of(operation.pid, state)
    if patient is None or patient.kind != "patient":
        raise Refused(Code.E_NOT_FOUND)
    if operation.asker != "custodian":
        guardian_state.require_not_frozen(operation.pid, call.time_ms, state)
    match operation.asker:
        case "patient":
            proxies.require_capacity(operation.pid, "patient", call, state)
        case "proxy":
            if proxies.acting(operation.pid, call.author, "erase", call.time_ms, state) is None:
                raise Refused(Code.E_CAPACITY)
        case "custodian":
            if directory.require_organisation(call, state).id != patient.organisation:
                raise Refused(Code.E_ROLE)
    return patient.organisation


def decide(operation: EraseDecision, call: Call, state: StateView) -> Outcome:
    """Execute `EraseDecision`; see that class for the refusal codes."""
    if len(encode(operation)) > limits.ERASE_DECISION_BYTES_MAX:
        raise Refused(Code.E_TOO_LARGE)
    organisation = directory.require_organisation(call, state)
    asked = erasure_of(operation.erase_id, state)
    if asked is None:
        raise Refused(Code.E_NOT_FOUND)
    if asked.custodian != organisation.id:
        raise Refused(Code.E_ROLE)
    if asked.decided is not None:
        raise Refused(Code.E_STATE)
    if (operation.basis is None) != (operation.verdict == "accept"):
        raise Refused(Code.E_BASIS)
    count = _checked_scope(operation, asked, state)
    is_late = call.time_ms >= asked.due_ms
    is_refused = operation.verdict == "refuse"
    holders = () if is_refused else tuple(sorted({asked.custodian, *holders_of(asked.custodian, state)}))
    decided = replace(
        asked,
        decided=RecordedEraseDecision(operation, call.height, call.time_ms, is_late),
        holders=tuple(Bytes16(holder) for holder in holders),
    )
    writes = _put(decided)
    for part in operation.parts:
        writes[state_keys.erased(part.batch_id)] = encode(erased_of(part.batch_id, state).joined(part.indices))
    if is_refused:
        writes[state_keys.erasure_due(asked.due_ms, operation.erase_id)] = None
    event = ErasureDecided(
        operation.erase_id, asked.request.pid, operation.verdict, operation.basis, count, len(holders), is_late
    )
    return Outcome(writes=writes, events=[encode(event)])


def _checked_scope(operation: EraseDecision, asked: Erasure, state: StateView) -> int:
    """Check the decision's records against the request, and return their number.

    An acceptance must list exactly the requested records, and a partial one fewer. Raises Refused(E_FORMAT, E_SCOPE).
    """
    verdict, parts, wanted = operation.verdict, operation.parts, asked.request.n_records
    if any(a.batch_id >= b.batch_id for a, b in pairwise(parts)):
        raise Refused(Code.E_FORMAT)
    if bool(parts) == (verdict == "refuse") or (operation.salt is not None) != (verdict == "accept"):
        raise Refused(Code.E_FORMAT)
    sizes = [_checked_size(part, asked, state) for part in parts]
    count = sum(sizes)
    if (count != wanted) if verdict == "accept" else (count >= wanted):
        raise Refused(Code.E_SCOPE)
    if operation.salt is not None and scope_commit(operation.salt, _refs(parts, sizes)) != asked.request.scope_commit:
        raise Refused(Code.E_SCOPE)
    return count


def _refs(parts: Sequence[ErasedPart], sizes: Sequence[int]) -> list[RecordRef]:
    return [
        RecordRef(part.batch_id, index)
        for part, size in zip(parts, sizes, strict=True)
        for index in part.indices or range(size)
    ]


def _checked_size(part: ErasedPart, asked: Erasure, state: StateView) -> int:
    """Check that a part lists only this patient's records, and count them. Raises Refused(E_FORMAT, E_SCOPE)."""
    if any(a >= b for a, b in pairwise(part.indices)):
        raise Refused(Code.E_FORMAT)
    batch = batches.batch_of(part.batch_id, state)
    if batch is None or (batch.terms.pid, batch.terms.custodian) != (asked.request.pid, asked.custodian):
        raise Refused(Code.E_SCOPE)
    if part.indices and part.indices[-1] >= batch.terms.n:
        raise Refused(Code.E_SCOPE)
    return len(part.indices) or batch.terms.n


def certify(operation: EraseCertificate, call: Call, state: StateView) -> Outcome:
    """Execute `EraseCertificate`; see that class for the refusal codes."""
    organisation = directory.require_organisation(call, state)
    asked = erasure_of(operation.erase_id, state)
    if asked is None:
        raise Refused(Code.E_NOT_FOUND)
    if asked.status in ("requested", "refused"):
        raise Refused(Code.E_STATE)
    if organisation.id not in asked.holders:
        raise Refused(Code.E_HOLDER)
    if organisation.id not in asked.missing:
        raise Refused(Code.E_DUP)
    signed = HolderCertificate(organisation.id, operation.report, operation.finished_ms, call.height)
    after = replace(asked, certified=(*asked.certified, signed))
    is_last = after.status == "erased"
    writes = _put(after)
    if is_last:
        writes[state_keys.erasure_due(asked.due_ms, operation.erase_id)] = None
    event = ErasureCertified(operation.erase_id, asked.request.pid, organisation.id, is_last)
    return Outcome(writes=writes, events=[encode(event)])


def register_holder(operation: HolderRegister, call: Call, state: StateView) -> Outcome:
    """Execute `HolderRegister`; see that class for the refusal codes."""
    author = directory.require_organisation(call, state)
    if operation.custodian == operation.holder:
        raise Refused(Code.E_FORMAT)
    if author.id != (operation.custodian if operation.is_holding else operation.holder):
        raise Refused(Code.E_ROLE)
    if directory.organisation_of(operation.holder, state) is None:
        raise Refused(Code.E_NOT_FOUND)
    present = holders_of(operation.custodian, state)
    if operation.is_holding and operation.holder in present:
        raise Refused(Code.E_DUP)
    if not operation.is_holding and operation.holder not in present:
        raise Refused(Code.E_NOT_FOUND)
    if operation.is_holding and len(present) >= limits.HOLDERS_MAX:
        raise Refused(Code.E_QUOTA)
    held = encode(Holder(call.height)) if operation.is_holding else None
    return Outcome(
        writes={state_keys.holder(operation.custodian, operation.holder): held},
        events=[encode(HolderRegistered(operation.custodian, operation.holder, operation.is_holding))],
    )


def _put(erasure: Erasure) -> dict[bytes, bytes | None]:
    return {state_keys.erasure(erasure.request.erase_id): encode(erasure)}


CONTRACTS: Contracts = {
    EraseRequest: request,
    EraseDecision: decide,
    EraseCertificate: certify,
    HolderRegister: register_holder,
}
