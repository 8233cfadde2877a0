"""The contract for record versions: a record that is ingested again, changed or relabelled, supersedes the old one.

    version 1 ◀──▶ version 2 ◀──▶ version 3

Readers get the latest version. Earlier ones can be read only for records management and legal purposes.

Like everything else in a leaf, the link between two versions is the custodian's claim. Because a new version may have
lost sensitive labels, each change adds a line to the patient's log, in the custodian's name and with the purpose
RECORDMGT, that lists the lost labels. If a custodian conceals a lost label, the two leaves prove it.

Naming a record means all of its versions. Consents and requests use the handle of its first version. That handle never
changes, because only records committed in the current block can become new versions.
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

OLD_VERSION_PURPOSES: frozenset[Purpose] = frozenset({"RECORDMGT", "HLEGAL"})
"""The purposes for which superseded versions can still be read."""
Change = Literal["revised", "relabelled"]
"""`revised`: the source changed the record. `relabelled`: same bytes, but the custodian reassessed its sensitivity."""


class Revision(Record, frozen=True):
    """An existing record, and the index of the record in the new batch that supersedes it."""

    batch_id: Bytes16
    index: RecordIndex
    new: RecordIndex


class RecordSupersede(Record, frozen=True, tag=11):
    """Declare that records in a new batch are new versions of earlier records (protocol version 2).

    Sent by the custodian, together with the `RecordBatch` that commits to the new records. It adds a line to the
    patient's access log.

    Refused with:
    - E_ROLE: the sender is not the batch's custodian.
    - E_NOT_FOUND: there is no such batch or record.
    - E_STATE: the batch is from an earlier block, the old record is already superseded, or the new one is already a
      version of a record.
    - E_FORMAT: the revisions are not strictly ascending.
    - E_SCOPE: an old record belongs to another patient.
    - E_ERASED: an old record has been erased.
    """

    batch_id: Bytes16
    """The new batch."""
    change: Change
    revisions: Annotated[tuple[Revision, ...], Meta(min_length=1, max_length=limits.REVISIONS_MAX)]
    """The pairs of old record and new version, in ascending order of the new version's index."""
    lost: Labels
    """The sensitive labels that an old version has and its new version lacks."""


class RecordsSuperseded(Record, frozen=True, tag=11):
    """`n` records were superseded by new versions."""

    batch_id: Bytes16
    pid: Bytes16
    custodian: Bytes16
    change: Change
    n: U64
    lost: Labels


class Version(Record, frozen=True):
    """The state value for one version of a record that has several."""

    first: RecordRef
    number: U64
    """The version number, counted from 1."""
    earlier: RecordRef | None
    later: RecordRef | None = None
    is_erased: bool = False
    """Whether all versions of the record are erased. This flag is set only on the first version."""


# Queries


def version_of(ref: RecordRef, state: StateView) -> Version | None:
    """Return a record's place in its version history, or None if it has only one version."""
    data = state.get(state_keys.version(ref.batch_id, ref.index))
    return None if data is None else decode_version(data)


def decode_version(data: bytes) -> Version:
    """Decode the state value of a version. Raises InvalidInput."""
    return decode(Version, data, 256)


def is_erased(ref: RecordRef, state: StateView) -> bool:
    """Return whether any version of this record is erased or being erased."""
    if erasure.is_erased(ref.batch_id, ref.index, state):
        return True
    version = version_of(ref, state)
    first = None if version is None else version_of(version.first, state)
    return first is not None and first.is_erased


def is_outdated(ref: RecordRef, purpose: Purpose, state: StateView) -> bool:
    """Return whether this version is superseded and so cannot be read for this purpose."""
    version = version_of(ref, state)
    return version is not None and version.later is not None and purpose not in OLD_VERSION_PURPOSES


def first_of(ref: RecordRef, state: StateView) -> RecordRef:
    """Return the first version of this record."""
    version = version_of(ref, state)
    return ref if version is None else version.first


def by_first(handles: Sequence[Handle], state: StateView) -> tuple[Handle, ...]:
    """Replace each record handle with the handle of the record's first version, and drop duplicates."""
    return tuple(dict.fromkeys(state.get(state_keys.first_version(handle)) or handle for handle in handles))


# Superseding


def supersede(operation: RecordSupersede, call: Call, state: StateView) -> Outcome:
    """Execute `RecordSupersede`; see that class for the refusal codes."""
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
    """Collects the version entries that one operation creates or changes."""

    def __init__(self, batch: RecordedBatch, state: StateView) -> None:
        self._terms, self._state = batch.terms, state
        self._versions: dict[tuple[bytes, int], Version] = {}
        self._batches = {batch.terms.batch_id: batch.terms}

    def add(self, revision: Revision) -> None:
        """Validate one revision and link its two versions. Raises Refused; see `RecordSupersede`."""
        old, new = RecordRef(revision.batch_id, revision.index), RecordRef(self._terms.batch_id, revision.new)
        self._require_record(old)
        self._require_record(new)
        before = self._version(old) or Version(old, 1, None)
        if before.later is not None or self._version(new) is not None or old == new:
            raise Refused(Code.E_STATE)
        if is_erased(old, self._state):
            raise Refused(Code.E_ERASED)
        self._versions[old.batch_id, old.index] = replace(before, later=new)
        self._versions[new.batch_id, new.index] = Version(before.first, before.number + 1, old)

    def _require_record(self, ref: RecordRef) -> None:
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
    """Return the writes for the line in the patient's log, and an event for it, so that feeds have no gaps."""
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
    """Return the writes that mark all versions of these records as erased. Raises Refused(E_TOO_LARGE) for too many."""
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
    assert first is not None, "a version refers to a missing first version"
    return encode(replace(first, is_erased=True))


CONTRACTS: Contracts = {
    RecordSupersede: supersede,
}
