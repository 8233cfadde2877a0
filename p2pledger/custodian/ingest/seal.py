"""Turn FHIR files into record batches, in which every record is encrypted and committed to, or none is.

Every fault in a file is found before anything is stored. Preparing changes nothing, `Vault.put_batch` stores the batch,
and only then is the RecordBatch submitted, so the chain never commits to records that nobody holds. After a crash in
between, `batch_operation` rebuilds the same RecordBatch from the stored manifest.
"""

import secrets
import warnings
from collections import Counter
from collections.abc import Callable, Collection, Iterable, Iterator, Mapping, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field, replace
from datetime import UTC, datetime
from functools import cache, partial

from p2pledger.client.encryption import new_key
from p2pledger.client.plurals import counted
from p2pledger.custodian.ingest.file_owners import FileOwners
from p2pledger.custodian.ingest.labelling import LabellingPolicy, LabellingResult
from p2pledger.custodian.ingest.split_by_patient import ChartPart, LeftOutCount, OnLeftOut
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.fhir.bundle_links import LinkTarget
from p2pledger.health.fhir.clinical_dates import clinical_date, months_of
from p2pledger.health.fhir.compartments import class_of
from p2pledger.health.fhir.identity import BY_BYTES, is_server_id, name_of, source_of
from p2pledger.health.fhir.inheritance import EarlierRecord
from p2pledger.health.fhir.origins import OriginResolver
from p2pledger.health.fhir.paging import missing_pages
from p2pledger.health.fhir.resources import organisation_references
from p2pledger.health.fhir.spans import (
    BundleEnd,
    ExtractedResource,
    FileItem,
    LeftOut,
    Resource,
    bundle_resources,
    read_whole,
)
from p2pledger.health.fhir.subjects import SEVERAL, UNKNOWN, PatientResolver, subjects_inside
from p2pledger.health.key_release.deposits import DepositTable
from p2pledger.health.key_release.policy import label_of
from p2pledger.health.records.batches import CompartmentCount, RecordBatch
from p2pledger.health.records.commitments import AUTHORS_MAX, FHIR_JSON, SALT_BYTES, RecordRef, commit
from p2pledger.health.threshold.key_release import KeyRelease
from p2pledger.health.threshold.long_term import LongTerm, ThresholdKey
from p2pledger.health.threshold.one_time import ONE_TIME_EPOCH
from p2pledger.health.vocabulary import Months
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import ChainId
from p2pledger.records.manifest import (
    DURING_LOSS,
    JUDGE,
    LABELLED_BUNDLE,
    LASTING,
    HandleKind,
    HandleName,
    Manifest,
    ManifestEntry,
    copies_name,
    encounter_name,
    label_handle,
    link_name,
    revision_name,
    seal_manifest,
    seal_record,
    skip_names,
    source_names,
)
from p2pledger.records.multi_month import excluded_from, marks
from p2pledger.records.vault import Progress, silent
from p2pledger.records.wholes import Whole, restricts_by_origin
from p2pledger.wallet.keyring import Custodian, Patient

_BUNDLE_SCHEMA, _NDJSON_SCHEMA, _OTHER_SCHEMA = 1, 2, 255
_SCHEMAS = {"application/dicom": 3, "application/pdf": 4}


@dataclass(frozen=True, slots=True)
class PreparedBatch:
    """A batch that is ready to be stored and submitted."""

    operation: RecordBatch
    manifest: Manifest
    sealed_manifest: bytes
    objects: Mapping[bytes, bytes]
    """The encrypted records and their key capsules, by object name. There are no capsules if none were requested."""
    unjudged: int = 0
    """The number of records that have clinical codes, none of which is in any sensitivity code table."""


class Capsules:
    """Encrypts content keys to the validators jointly, so that they can release a key to a permitted reader."""

    def __init__(self, release: KeyRelease, key_epoch: int, chain: ChainId) -> None:
        self.key_epoch, self.chain = key_epoch, chain
        self._release = release

    @staticmethod
    def to_key(key: ThresholdKey, chain: ChainId) -> "Capsules":
        """Return a `Capsules` for a threshold key. Raises InvalidInput if one of its commitments is not a
        curve point.
        """
        return Capsules(LongTerm(key), key.key_epoch, chain)

    @staticmethod
    def one_time(table: DepositTable, chain: ChainId) -> "Capsules":
        """Return a `Capsules` that splits each record's key separately among the validators in a deposit table.

        Raises InvalidInput if the table has too few validators.
        """
        return Capsules(table.release, ONE_TIME_EPOCH, chain)

    @property
    def is_one_time(self) -> bool:
        """Whether the validators must acknowledge their shares before any key can be released."""
        return self.key_epoch == ONE_TIME_EPOCH

    def seal(self, content_key: bytes, ref: RecordRef, pid: bytes, custodian: bytes) -> bytes:
        """Return the capsule for a record's key. The capsule is bound to this record."""
        label = label_of(ref, pid, custodian, self.chain, self.key_epoch)
        return self._release.wrap(content_key, label, secrets.token_bytes)


def _nothing(pid: bytes) -> tuple[EarlierRecord, ...]:
    return ()


def _no_stays(pid: bytes) -> Mapping[str, str]:
    return {}


@dataclass(frozen=True, slots=True)
class IngestContext:
    """The context in which records are ingested: the custodian, how keys are protected, and how labels are found."""

    custodian: Custodian
    author_org: bytes | None = None
    """The organisation that wrote the records, or None for the custodian itself."""
    received: datetime | None = None
    """The time whose month undated records are assigned to, or None for now."""
    capsules: Capsules | None = None
    """Encrypts record keys to the validators. If None, only the custodian and the patient can ever get the keys."""
    judges: LabellingPolicy = field(default_factory=LabellingPolicy)
    """The tables and the program that decide which codes are sensitive."""
    earlier: Callable[[bytes], Iterable[EarlierRecord]] = _nothing
    """Returns the sensitive records that are already in a patient's chart, by id."""
    identified: Callable[[bytes], Iterable[EarlierRecord]] = _nothing
    """A function that returns the sensitive records already in a patient's chart, by FHIR identifier.

    This is slower than `earlier`, because the records must be decrypted.
    """
    stays: Callable[[bytes], Mapping[str, str]] = _no_stays
    """Returns, for each encounter already in a patient's chart, the id of the encounter that it is part of."""
    tells_reasons: bool = False
    """Whether the chain's protocol version distinguishes implied labels (`sensitivity.by_reason`)."""
    source: str = ""
    """The address of the FHIR server that the files came from, for files that do not state it."""
    excluded: Mapping[bytes, Collection[bytes]] = field(default_factory=dict)
    """By pid, the handles of records that consents exclude in all their copies (`exclusions.excluded`)."""
    excluded_months: Mapping[bytes, Collection[Months]] = field(default_factory=dict)
    """By pid, the periods that consents exclude (`exclusions.excluded_months`)."""
    consents: Mapping[bytes, Sequence[Consent]] = field(default_factory=dict)
    """By pid, the consents from which those two follow."""
    merged_consents: Mapping[bytes, Sequence[Consent]] = field(default_factory=dict)
    """By pid, the consents of the identities that she is merged with, or whose restrictions she inherits."""
    merged: Mapping[bytes, Sequence[bytes]] = field(default_factory=dict)
    """By pid, the other identities whose records count as part of the chart when labels are inherited."""
    hidden_by_separated: Mapping[bytes, Mapping[bytes, Whole]] = field(default_factory=dict)
    """By pid, her former duplicates who exclude visits or records, with what they exclude."""
    lacking_links: Collection[bytes] = ()
    """The pids whose charts may lack a batch."""
    note_damaged: Callable[[bytes, Collection[RecordRef]], None] | None = None
    """Is told, with a pid, of the records that could not be read while her chart was labelled."""

    @property
    def month(self) -> int:
        """The month for undated records, as YYYYMM."""
        received = self.received or datetime.now(UTC)
        return received.year * 100 + received.month

    def binding_consents(self, pid: bytes) -> list[Consent]:
        """Return the consents whose restrictions hold for a chart: its own, and those of merged identities."""
        return [*self.consents.get(pid, ()), *self.merged_consents.get(pid, ())]

    def is_restricted(self, pid: bytes) -> bool:
        """Return whether an update could take a record of this chart out of a restriction."""
        return bool(self.hidden_by_separated.get(pid)) or restricts_by_origin(self.binding_consents(pid))

    def as_stored(self, judged: LabellingResult) -> LabellingResult:
        """Return the result with its `labels` in the form that the chain's protocol version has."""
        return replace(judged, labels=judged.by_reason) if self.tells_reasons else judged

    def known_by(self, item: ExtractedResource, pid: bytes) -> str:
        """Return the identifier by which a record is recognised if it is ingested again, or a keyed hash of
        its bytes.
        """
        return name_of(item) or self.substitute_name(sha256(item.data), pid)

    def substitute_name(self, digest: bytes, pid: bytes) -> str:
        """Return the name of a record that has no id or identifier, given the SHA-256 of its bytes."""
        return BY_BYTES + self.custodian.derived(b"record" + pid + digest).hex()

    def capsule_of(self, key: bytes, ref: RecordRef, pid: bytes) -> bytes | None:
        """Return the capsule for a record's content key, or None if this context makes no capsules."""
        if self.capsules is None:
            return None
        return self.capsules.seal(key, ref, pid, self.custodian.organisation)


class LeftOutWarning(UserWarning):
    """Part of the input did not become a record, and the caller passed no `on_left_out` to hear about it."""


@contextmanager
def _reporting(on_left_out: OnLeftOut | None) -> Iterator[OnLeftOut]:
    """Provide the caller's callback, or one that issues a single LeftOutWarning for each reason at the end."""
    places: dict[str, list[str]] = {}
    yield on_left_out or (lambda why, place: places.setdefault(why, []).append(place))
    for why, found in places.items():
        message = f"left out: {why}: {LeftOutCount(len(found), found[:1])}"
        warnings.warn(message, LeftOutWarning, stacklevel=4)  # Point at the caller of prepare_*, past contextlib.


def _check_complete(files: Mapping[str, Sequence[FileItem]], on_left_out: OnLeftOut, allow_partial: bool) -> None:
    """Report the entries that hold no record, and refuse a search of which pages are missing."""
    everything = [(name, one) for name, seen in files.items() for one in seen]
    for message in missing_pages([(name, one) for name, one in everything if isinstance(one, BundleEnd)]):
        if not allow_partial:
            raise Rejected(
                Code.E_FHIR_INVALID,
                f"{message}. Pass the entries of all pages, or set allow_partial=True to ingest only these",
            )
        on_left_out("the other pages of a search", message)
    for name, one in everything:
        if isinstance(one, LeftOut):
            on_left_out(one.reason, f"{name}, {one.place}")


def prepare_bundle(
    data: bytes,
    origin: IngestContext,
    patient: Patient,
    progress: Progress = silent,
    *,
    allow_partial: bool = False,
    on_left_out: OnLeftOut | None = None,
) -> PreparedBatch:
    """Prepare one batch from a Bundle about one patient. Shared resources such as an Organization become records too.

    The same bytes for the same patient give the same batch id, so ingesting a file twice ends in E_DUP.

    A Bundle that is one page of a longer search result is refused unless `allow_partial` is set. An OperationOutcome,
    in which a server may say that it withheld data, is not a record: it is passed to `on_left_out` with its place, or
    else reported as a `LeftOutWarning`. Raises Rejected(E_FHIR_INVALID) naming the entry and the rule.
    """
    seen = read_whole(data, "bundle")
    items = bundle_resources(seen)
    _check_one_patient(items)
    with _reporting(on_left_out) as report:
        _check_complete({"the Bundle": seen}, report, allow_partial)
    return prepare_part(ChartPart(items, OriginResolver.of(items), sha256(data), True), origin, patient, progress)


def prepare_ndjson(
    files: Sequence[bytes],
    origin: IngestContext,
    find: Callable[[str], Patient | None],
    progress: Progress = silent,
    *,
    allow_partial: bool = False,
    on_left_out: OnLeftOut | None = None,
) -> dict[str, PreparedBatch]:
    """Prepare one batch per patient from the files of a bulk export, and return the batches by FHIR patient id.

    `find` returns the pid and box key for a FHIR patient id, or None to skip that patient. Resources that are about
    no patient (organisations, practitioners, locations) or about a group belong in no batch. Whatever is left out is
    reported, and a search with missing pages is refused, as in `prepare_bundle`.

    Raises Rejected(E_FHIR_INVALID) naming the file, the line and the rule.
    """
    read = {f"file {number}": _read_file(data, f"file {number}") for number, data in enumerate(files)}
    found = [item for name, seen in read.items() for item in _resources(name, seen)]
    origins, batches, done = OriginResolver.of(found), {}, 0
    with _reporting(on_left_out) as report:
        _check_complete(read, report, allow_partial)
        by_patient = _group_by_patient(found, report)
        total = sum(len(items) for items in by_patient.values())
        for about, items in by_patient.items():
            patient = find(about)
            if patient is None:
                for item in items:
                    report("records about somebody who is not among the given patients", item.place)
            else:
                digest = sha256(b"\n".join(item.data for item in items))
                batches[about] = prepare_part(ChartPart(items, origins, digest, False), origin, patient)
            done += len(items)
            progress(done, total)
    return batches


def _read_file(data: bytes, name: str) -> list[FileItem]:
    try:
        return read_whole(data, "file")
    except Rejected as error:
        raise Rejected(error.code, f"{name}, {error.detail}") from error


def _resources(name: str, seen: Sequence[FileItem]) -> list[ExtractedResource]:
    """Return a file's resources, each with its enclosing Bundle, whose security labels apply to it."""
    found: list[ExtractedResource] = []
    around: Resource = {}
    for one in reversed(seen):  # A Bundle's End follows its entries.
        if isinstance(one, BundleEnd) and "entry" not in one.place:
            around = one.head
        elif isinstance(one, ExtractedResource):
            found.append(replace(one, around=around if "entry" in one.place else {}, place=f"{name}, {one.place}"))
    return found[::-1]


def _group_by_patient(items: Sequence[ExtractedResource], on_left_out: OnLeftOut) -> dict[str, list[ExtractedResource]]:
    """Group resources by patient. Raises Rejected(E_FHIR_INVALID) if one contains another patient's record."""
    people, subjects = PatientResolver(), []
    for item in items:
        try:
            subjects.append(people.add(item.resource, item.full_url))
        except Rejected as error:
            raise Rejected(error.code, f"{item.place}: {error.detail}") from error
    by_patient: dict[str, list[ExtractedResource]] = {}
    for item, named in zip(items, subjects, strict=True):
        patients = people.who(named) - {SEVERAL}
        if not patients:
            on_left_out(f"{item.resource_type} that is not about a single patient", item.place)
            continue
        for inner in subjects_inside(item.resource, item.full_url):
            if people.who(inner) - patients:
                raise Rejected(
                    Code.E_FHIR_INVALID, f"{item.place}: it contains a record about somebody else, by {inner.element}"
                )
        for about in sorted(patients):
            by_patient.setdefault(about, []).append(item)
    return by_patient


def _check_one_patient(items: Sequence[ExtractedResource]) -> None:
    """Check that all entries, and all they contain, are about one patient. Raises Rejected(E_FHIR_INVALID)."""
    people = PatientResolver()
    subjects = [people.add(item.resource, item.full_url) for item in items]
    patients = [item for item in items if item.resource_type == "Patient"]
    if len(patients) > 1:
        raise Rejected(
            Code.E_FHIR_INVALID, f"bundle: {len(patients)} Patient resources, but a batch must be about one patient"
        )
    named = [people.who(found) for found in subjects]
    owner = next((who for item, who in zip(items, named, strict=True) if item in patients), None)
    owner = owner or next((who for who in named if who and UNKNOWN not in who), None)
    if owner is None:
        raise Rejected(Code.E_FHIR_INVALID, "bundle: 0 Patient resources, and no record that names a patient")
    for item, found in zip(items, subjects, strict=True):
        for one in (found, *subjects_inside(item.resource, item.full_url)):
            who = people.who(one)
            if who and not owner <= who:
                raise Rejected(
                    Code.E_FHIR_INVALID,
                    f"entry {item.index}: its {one.element} names a patient other than the bundle's",
                )


def batch_id_of(part: ChartPart, origin: IngestContext, patient: Patient) -> bytes:
    """Return a batch id that is the same for the same files, so that a repeated ingest is recognised."""
    return origin.custodian.derived(b"batch" + patient.pid + part.digest)


def judge(part: ChartPart, origin: IngestContext, patient: Patient) -> LabellingResult:
    """Assign security labels to incoming records, with what they inherit from the earlier records that they refer to.

    This is for callers that only prepare a batch. Whatever also stores it uses `chart_labels`, which follows references
    in both directions.
    """
    earlier, identified = partial(origin.earlier, patient.pid), partial(origin.identified, patient.pid)
    return origin.as_stored(origin.judges.label(part.items, earlier, identified))


def prepare_part(
    part: ChartPart, origin: IngestContext, patient: Patient, progress: Progress = silent
) -> PreparedBatch:
    """Prepare a batch of one patient's records. Raises Rejected(E_FHIR_INVALID) naming the entry and the rule."""
    custodian, items = origin.custodian, part.items
    if len(items) > limits.FHIR_ENTRIES_MAX:
        raise Rejected(
            Code.E_FHIR_INVALID, f"the batch would have {len(items)} records, the limit is {limits.FHIR_ENTRIES_MAX}"
        )
    batch_id, handles = batch_id_of(part, origin, patient), Handles(custodian, patient.pid)
    judged = part.judged or judge(part, origin, patient)
    stays = cache(partial(origin.stays, patient.pid))
    entries, sources = list[ManifestEntry](), list[str]()
    objects: dict[bytes, bytes] = {}
    taken = [(place, None) for place in range(len(items))] if part.taken is None else part.taken
    owners = FileOwners(part.chart or items)
    for index, (place, earlier) in enumerate(taken):
        item = items[place]
        name, filed = origin.known_by(item, patient.pid), owners.filed_as(item)
        encounter = part.origins.encounter(
            {**filed.resource, "id": name} if is_server_id(name) else filed.resource, stays
        )
        authors = part.origins.authors(filed.resource, AUTHORS_MAX)
        about = _read(filed, name, judged.labels[place], authors, encounter, origin.month)
        about = replace(about, resource_type=item.resource_type)
        for kind, named in about.named():
            handles.add(kind, named)
        _mark(handles, index, about, origin)
        _mark_file(handles, about, owners.of(item), origin)
        _link(handles, index, part.origins.links.of(item.resource), origin)
        if item.resource_type == "Encounter" and origin.judges.bundle_labels(item):
            handles.add("author", LABELLED_BUNDLE)
        if earlier is not None:
            handles.put(HandleName(earlier.batch_id, "author", revision_name(index, earlier, part.change)))
        for skip in skip_names(index, part.skipped.get(place, ())):
            handles.put(skip)
        sealed = Sealed.of(item.data, RecordRef(batch_id, index), origin, patient)
        objects |= sealed.objects
        entries.append(_entry(index, item, about, sealed, handles))
        sources.append(part.sources.get(place) or source_of(item, origin.source))
        progress(index + 1, len(taken))
    for name in (*(JUDGE + judge for judge in origin.judges.names), *source_names(sources)):
        handles.add("author", name)
    if patient.pid in origin.lacking_links:
        handles.add("author", DURING_LOSS)
    manifest = Manifest(
        batch_id=batch_id,
        pid=patient.pid,
        custodian=custodian.organisation,
        author_org=origin.author_org or custodian.organisation,
        entries=tuple(entries),
        handles=tuple(handles.names.values()),
        schema=_schema_of({entry.media_type for entry in entries}, part),
        key_epoch=0 if origin.capsules is None else origin.capsules.key_epoch,
    )
    unjudged = sum(place in judged.unjudged for place, _ in taken)
    return PreparedBatch(
        batch_operation(manifest), manifest, seal_manifest(manifest, custodian, patient), objects, unjudged
    )


class Handles:
    """The handles used in a record batch, with the readable names that its manifest stores for them."""

    def __init__(self, custodian: Custodian, pid: bytes) -> None:
        self._custodian, self.pid = custodian, pid
        self.names: dict[tuple[str, str], HandleName] = {}

    def add(self, kind: HandleKind, name: str, made_from: str | None = None) -> bytes:
        """Derive the handle for a class, label or other name, add both to the manifest, and return the handle."""
        if (kind, name) not in self.names:
            self.names[kind, name] = HandleName(self.of(kind, made_from or name), kind, name)
        return self.names[kind, name].handle

    def put(self, named: HandleName) -> None:
        """Add a handle and its readable name to the manifest, for a handle that is not derived from the name."""
        self.names[named.kind, named.name] = named

    def of(self, kind: HandleKind, name: str) -> bytes:
        """Return the handle for a class, label or other name, without adding it to the manifest."""
        if kind == "label":
            return label_handle(self._custodian, self.pid, name)
        return self._custodian.handle(self.pid, kind, name)


def _mark(handles: Handles, index: int, about: "_Facts", origin: IngestContext) -> None:
    """Mark a record that an existing consent excludes: a further copy, or one that lasts into an excluded period."""
    copies = copies_name(f"{about.resource_type}/{about.resource_id or ''}")
    if handles.of("author", copies) in origin.excluded.get(handles.pid, ()):
        handles.add("author", copies)
    mark_lasting(handles, index, (about.month, about.last_month), origin)


def _mark_file(handles: Handles, about: "_Facts", owners: Iterable[ExtractedResource], origin: IngestContext) -> None:
    """Give a new file of an excluded record the handle of that record's copies."""
    for owner in owners:
        copies = copies_name(f"{owner.resource_type}/{origin.known_by(owner, handles.pid)}")
        if handles.of("author", copies) in origin.excluded.get(handles.pid, ()):
            handles.add("author", copies_name(f"Binary/{about.resource_id}"), made_from=copies)


def _link(handles: Handles, index: int, links: Sequence[tuple[str, LinkTarget]], origin: IngestContext) -> None:
    """Note what a record's `urn:` references mean, since the `fullUrl`s of its Bundle are not stored."""
    for address, target in links:
        name = target.name if isinstance(target.name, str) else origin.substitute_name(target.name, handles.pid)
        handles.add("author", link_name(index, address, f"{target.resource_type}/{name}"))


def mark_lasting(
    handles: Handles, index: int, lasted: Months, origin: IngestContext, before: Collection[int] = ()
) -> None:
    """Mark a multi-month record for each period that a consent excludes and that the record lasted into.

    `before` holds the marks of the record's previous version. See `records/multi_month.py`.
    """
    times, named = origin.excluded_months.get(handles.pid, ()), origin.excluded.get(handles.pid, ())
    into = excluded_from(handles.of("author", LASTING), lasted, times, named)
    for mark in marks(origin.custodian, handles.pid, index, into.union(before)):
        handles.put(mark)


@dataclass(frozen=True, slots=True)
class Sealed:
    """One encrypted record, as the vault receives it."""

    name: bytes
    objects: Mapping[bytes, bytes]
    capsule: bytes | None
    """The object name of the record's key capsule, if it has one."""

    @staticmethod
    def of(data: bytes, ref: RecordRef, origin: IngestContext, patient: Patient) -> "Sealed":
        """Encrypt a record under a fresh key."""
        key = new_key()
        name, sealed = seal_record(data, ref, origin.custodian, patient, key)
        capsule = origin.capsule_of(key, ref, patient.pid)
        if capsule is None:
            return Sealed(name, {name: sealed}, None)
        return Sealed(name, {name: sealed, sha256(capsule): capsule}, sha256(capsule))


def _entry(index: int, item: ExtractedResource, about: "_Facts", sealed: Sealed, handles: Handles) -> ManifestEntry:
    salt = secrets.token_bytes(SALT_BYTES)
    return ManifestEntry(
        index=index,
        object=sealed.name,
        salt=salt,
        commitment=commit(salt, item.media_type, item.data),
        media_type=item.media_type,
        size=len(item.data),
        resource_type=item.resource_type,
        resource_id=about.resource_id,
        clinical_date=about.date,
        month=about.month,
        resource_class=about.resource_class,
        labels=about.labels,
        compartment=handles.add("compartment", compartment_name(about.resource_class, about.labels)),
        encounter=about.encounter,
        organisations=organisation_references(item.resource),
        capsule=sealed.capsule,
        authors=about.authors,
    )


def _schema_of(media_types: Collection[str], part: ChartPart) -> int:
    kind, *others = media_types
    if kind == FHIR_JSON or others:
        return _BUNDLE_SCHEMA if part.is_bundle else _NDJSON_SCHEMA
    return _SCHEMAS.get(kind, _OTHER_SCHEMA)


def compartment_name(resource_class: str, labels: Sequence[str]) -> str:
    """Return `class` for normal records, and `class/label+label` for sensitive ones."""
    sensitive = [label for label in labels if label != "N"]
    return f"{resource_class}/{'+'.join(sensitive)}" if sensitive else resource_class


@dataclass(frozen=True, slots=True)
class _Facts:
    resource_type: str
    resource_id: str | None
    date: str | None
    month: int
    last_month: int
    """The last month that the record covers."""
    resource_class: str
    labels: tuple[str, ...]
    authors: tuple[str, ...]
    encounter: str

    def named(self) -> Iterator[tuple[HandleKind, str]]:
        """Yield the kind and name of everything by which consents can select the record, except its compartment."""
        yield from (("label", label) for label in self.labels)
        yield "class", self.resource_class
        yield from (("author", author) for author in self.authors)
        yield "encounter", encounter_name(self.encounter)


def _read(
    item: ExtractedResource, name: str, labels: Sequence[str], authors: tuple[str, ...], encounter: str, received: int
) -> _Facts:
    try:
        date = clinical_date(item.resource)
        month, last_month = months_of(item.resource) or (received, received)
    except Rejected as error:
        raise Rejected(error.code, f"entry {item.index}: {error.detail}") from error
    return _Facts(
        resource_type=item.resource_type,
        resource_id=name,
        date=date,
        month=month,
        last_month=last_month,
        resource_class=class_of(item.resource),
        labels=tuple(labels),
        authors=authors,
        encounter=encounter,
    )


def batch_operation(manifest: Manifest) -> RecordBatch:
    """Return the operation that tells the chain about a batch: its handles, counts, months and root.

    Raises Rejected(E_ERASED) if any record of the batch was erased. Such a batch is on the chain and is not ingested
    again.
    """
    if manifest.erased:
        raise Rejected(
            Code.E_ERASED,
            f"batch {manifest.batch_id.hex()}: "
            f"{counted(len(manifest.erased), 'of its records was', 'of its records were')} erased, "
            "so it cannot be ingested again",
        )
    counts = Counter(entry.compartment for entry in manifest.entries)
    months = [entry.month for entry in manifest.entries]

    def handles(kind: str) -> tuple[bytes, ...]:
        return tuple(sorted(name.handle for name in manifest.handles if name.kind == kind))

    if len(counts) > 256:
        raise InvalidInput(f"{len(counts)} compartments in one batch, the limit is 256: split the file")
    return RecordBatch(
        batch_id=manifest.batch_id,
        pid=manifest.pid,
        custodian=manifest.custodian,
        author_org=manifest.author_org,
        n=len(manifest.entries),
        root=manifest.root(),
        compartments=tuple(CompartmentCount(handle, counts[handle]) for handle in sorted(counts)),
        classes=handles("class"),
        labels=handles("label"),
        months=(min(months), max(months)),
        schema=manifest.schema,
    )
