"""Versions of a record (F-28): what is taken in again, changed or with other labels, supersedes what was there.

    version 1 ◀──▶ version 2 ◀──▶ version 3        the last one is read; the others only for records and courts

That one record is a version of another is its custodian's word, as everything else is that a leaf says. A new version
may have lost sensitive labels. So each change is a line of the patient's log, by the custodian and for records
management, and its labels are those that were lost: two leaves convict a custodian that has kept silent about one.

Whoever names a record means all its versions. Consents and requests call it by the handle of its first version, which
never changes, because only records of the same block become new versions.
"""

from collections.abc import Iterable, Iterator, Sequence
from itertools import islice, pairwise
from typing import Annotated, Literal

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.execution.contract import Call, Contracts, Outcome
from p2pledger.health import state_keys
from p2pledger.health.access import log
from p2pledger.health.access.contracts import AccessDecided
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.identity import directory
from p2pledger.health.records import batches, erasure
from p2pledger.health.records.batches import RecordedBatch
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.health.records.erasure import ErasedPart, RecordIndex
from p2pledger.health.vocabulary import Handle, Labels
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, Refused
from p2pledger.primitives.ids import U64, Bytes16
from p2pledger.state.view import StateView

KEEPING: frozenset[Purpose] = frozenset({"RECORDMGT", "HLEGAL"})
"""For what earlier versions are still read."""
Change = Literal["revised", "relabelled"]
"""Its source has changed the record; or its bytes are the same, and its custodian judges its sensitivity anew."""


class Revision(Record, frozen=True):
    """A record, and which one of the new batch takes its place."""

    batch_id: Bytes16
    index: RecordIndex
    new: RecordIndex


class RecordSupersede(Record, frozen=True, tag=11):
    """Records of a batch are new versions of earlier ones. It travels with the RecordBatch that commits to them."""

    batch_id: Bytes16
    change: Change
    revisions: Annotated[tuple[Revision, ...], Meta(min_length=1, max_length=limits.REVISIONS_MAX)]
    """By `new`, ascending."""
    lost: Labels
    """The sensitive labels that a new version lacks and the one before it has."""


class RecordsSuperseded(Record, frozen=True, tag=11):
    """Records have new versions."""

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    change: Change
    n: U64
    lost: Labels


class Version(Record, frozen=True):
    """One version of a record that has several."""

    first: RecordRef
    number: U64
    """From 1."""
    earlier: RecordRef | None
    later: RecordRef | None = None
    is_erased: bool = False
    """Said of the first one, about all."""


# Looking up


def version_of(ref: RecordRef, state: StateView) -> Version | None:
    """None for a record with one version."""
    data = state.get(state_keys.version(ref.batch_id, ref.index))
    return None if data is None else decode_version(data)


def decode_version(data: bytes) -> Version:
    """From its state value; raises InvalidInput."""
    return decode(Version, data, 256)


def is_erased(ref: RecordRef, state: StateView) -> bool:
    """Whether this record, in any of its versions, is erased or being erased."""
    if erasure.is_erased(ref.batch_id, ref.index, state):
        return True
    version = version_of(ref, state)
    first = None if version is None else version_of(version.first, state)
    return first is not None and first.is_erased


def is_outdated(ref: RecordRef, purpose: Purpose, state: StateView) -> bool:
    """Whether this is an earlier version, and the purpose none for which those are read."""
    version = version_of(ref, state)
    return version is not None and version.later is not None and purpose not in KEEPING


def first_of(ref: RecordRef, state: StateView) -> RecordRef:
    """The first version of the same record."""
    version = version_of(ref, state)
    return ref if version is None else version.first


def by_first(handles: Sequence[Handle], state: StateView) -> tuple[Handle, ...]:
    """The records of these handles, each once, by the handle of its first version."""
    return tuple(dict.fromkeys(state.get(state_keys.first_version(handle)) or handle for handle in handles))


# Superseding


def supersede(operation: RecordSupersede, call: Call, state: StateView) -> Outcome:
    """Enter new versions, and a line into the patient's log.

    Refused: E_ROLE unless by the batch's custodian, E_NOT_FOUND (no such batch or record), E_FORMAT (order), E_SCOPE
    (another patient's record), E_ERASED, E_STATE (the batch is from an earlier block, the old record has a later
    version already, or the new one an earlier).
    """
    custodian = directory.require_organisation(call, state)
    batch = batches.batch_of(operation.batch_id, state)
    if batch is None:
        raise Refused(Code.E_NOT_FOUND)
    if batch.terms.custodian != custodian.id:
        raise Refused(Code.E_ROLE)
    if batch.height != call.height:
        raise Refused(Code.E_STATE)
    if any(a.new >= b.new for a, b in pairwise(operation.revisions)):
        raise Refused(Code.E_FORMAT)
    succession = _Succession(batch, state)
    for revision in operation.revisions:
        succession.add(revision)
    written, line = _logged(operation, batch, call, state)
    terms, count = batch.terms, len(operation.revisions)
    event = RecordsSuperseded(terms.batch_id, terms.pid, custodian.id, operation.change, count, operation.lost)
    return Outcome({**succession.writes(), **written}, [encode(line), encode(event)])


class _Succession:
    """The versions that an operation makes or changes."""

    def __init__(self, batch: RecordedBatch, state: StateView) -> None:
        self._terms, self._state = batch.terms, state
        self._versions: dict[tuple[bytes, int], Version] = {}
        self._batches = {batch.terms.batch_id: batch.terms}

    def add(self, revision: Revision) -> None:
        """Raises Refused as `supersede` says."""
        old, new = RecordRef(revision.batch_id, revision.index), RecordRef(self._terms.batch_id, revision.new)
        self._demand(old)
        self._demand(new)
        before = self._version(old) or Version(old, 1, None)
        if before.later is not None or self._version(new) is not None or old == new:
            raise Refused(Code.E_STATE)
        if is_erased(old, self._state):
            raise Refused(Code.E_ERASED)
        self._versions[old.batch_id, old.index] = replace(before, later=new)
        self._versions[new.batch_id, new.index] = Version(before.first, before.number + 1, old)

    def _demand(self, ref: RecordRef) -> None:
        if ref.batch_id not in self._batches:
            found = batches.batch_of(ref.batch_id, self._state)
            if found is None:
                raise Refused(Code.E_NOT_FOUND)
            if (found.terms.pid, found.terms.custodian) != (self._terms.pid, self._terms.custodian):
                raise Refused(Code.E_SCOPE)
            self._batches[ref.batch_id] = found.terms
        if ref.index >= self._batches[ref.batch_id].n:
            raise Refused(Code.E_NOT_FOUND)

    def _version(self, ref: RecordRef) -> Version | None:
        return self._versions.get((ref.batch_id, ref.index)) or version_of(ref, self._state)

    def writes(self) -> dict[bytes, bytes | None]:
        found: dict[bytes, bytes | None] = {}
        for (batch_id, index), version in self._versions.items():
            found[state_keys.version(batch_id, index)] = encode(version)
            if version.earlier is not None:
                first = record_handle(version.first.batch_id, version.first.index)
                found[state_keys.first_version(record_handle(batch_id, index))] = first
        return found


def _logged(
    operation: RecordSupersede, batch: RecordedBatch, call: Call, state: StateView
) -> tuple[dict[bytes, bytes | None], AccessDecided]:
    """What a patient's log says of it, and the event by which a feed's lines stay without gaps."""
    pid, custodian = batch.terms.pid, batch.terms.custodian
    before = log.head(pid, state)
    line = log.LogLine(
        pid=pid,
        sequence=before.count + 1,
        previous=before.hash,
        height=call.height,
        time_ms=call.time_ms,
        transaction=call.transaction,
        access_id=record_handle(operation.batch_id, operation.revisions[0].new),
        reader=call.author,
        actor=custodian,
        organisation=custodian,
        purpose="RECORDMGT",
        decision=int(Code.OK),
        basis="none",
        consent_id=None,
        compartments=(),
        labels=operation.lost,
        n_records=len(operation.revisions),
        scope_commit=batch.terms.root,
        reason_commit=None,
    )
    writes, hashed = log.append(line, before)
    event = AccessDecided(line.access_id, pid, int(Code.OK), "none", None, "RECORDMGT", line.sequence, hashed)
    return writes, event


# Erasing


def erased(parts: Iterable[ErasedPart], state: StateView) -> dict[bytes, bytes | None]:
    """What marks the records of an erasure as erased in all versions. Raises Refused(E_TOO_LARGE) for too many."""
    found = list(islice(_versions_in(parts, state), limits.VERSIONS_ERASED_MAX + 1))
    if len(found) > limits.VERSIONS_ERASED_MAX:
        raise Refused(Code.E_TOO_LARGE)
    firsts = {(version.first.batch_id, version.first.index): version.first for version in found}
    return {state_keys.version(*place): _erased_first(first, state) for place, first in firsts.items()}


def _versions_in(parts: Iterable[ErasedPart], state: StateView) -> Iterator[Version]:
    for part in parts:
        if not part.indices:
            yield from (decode_version(data) for _, data in state.scan(state_keys.versions(part.batch_id)))
        for index in part.indices:
            version = version_of(RecordRef(part.batch_id, index), state)
            if version is not None:
                yield version


def _erased_first(ref: RecordRef, state: StateView) -> bytes:
    first = version_of(ref, state)
    assert first is not None, "a version names the first one"
    return encode(replace(first, is_erased=True))


CONTRACTS: Contracts = {
    RecordSupersede: supersede,
}
