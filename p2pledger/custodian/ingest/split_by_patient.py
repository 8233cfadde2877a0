"""Sort FHIR files of any size and CDA files into charts, each with one patient's records in their original order.

All files are read before anything is stored. Meanwhile the resources wait in an encrypted temporary file, so that only
one part of one chart is in memory at a time. Each resource ends up in a chart, or is counted with the reason why not.
"""

import hashlib
import json
import re
from array import array
from collections import defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from functools import partial
from io import BytesIO
from pathlib import Path
from typing import Any, BinaryIO, TypeAlias

from p2pledger.custodian.ingest.cda_files import CDA_MEDIA_TYPE, cda_record
from p2pledger.custodian.ingest.labelling import LabellingResult
from p2pledger.custodian.ingest.spool import LazySequence, Spool
from p2pledger.health.fhir.attachments import FileLinks, file_addresses, file_id
from p2pledger.health.fhir.cda import names_cda_root
from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.health.fhir.file_contents import patients_in
from p2pledger.health.fhir.identity import is_server, source_of
from p2pledger.health.fhir.origins import OriginResolver
from p2pledger.health.fhir.paging import missing_pages
from p2pledger.health.fhir.resources import server_of
from p2pledger.health.fhir.spans import BundleEnd, ExtractedResource, FileItem, LeftOut, Resource, read
from p2pledger.health.fhir.subjects import SEVERAL, PatientResolver, Subjects, attached_to, subjects_inside
from p2pledger.health.fhir.xml_text import looks_like_xml
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef
from p2pledger.health.records.versions import Change
from p2pledger.home.paths import exists, glob, is_dir, is_file
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.text import pieces_of
from p2pledger.records.vault import Progress, silent

_FHIR_FILE = re.compile(r"\.(json|ndjson|jsonl)(\.gz)?$", re.IGNORECASE)
_CDA_FILE = re.compile(r"\.(xml|cda|ccda)$", re.IGNORECASE)
_START_BYTES = 64 * 1024
_REFERENCE = re.compile(rb'"reference"\s*:\s*"([^"]+)"|"url"\s*:\s*"([^"]*Binary\\?/[^"]+)"')
_PLACES_SHOWN = 3
_JUDGED_TOGETHER_MAX = 100_000
"""The most records of one chart that are labelled together, which keeps all their references in memory."""
_KEPT_BYTES_MAX = 4 * limits.FHIR_RESOURCE_BYTES_MAX

OnLeftOut: TypeAlias = Callable[[str, str], object]
"""A callback for each part of the input that does not become a record. It receives the reason and the place."""


@dataclass(slots=True)
class LeftOutCount:
    """How many items were left out for one reason, and where the first few are."""

    count: int = 0
    places: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        more = self.count - len(self.places)
        return f"{self.count} ({'; '.join(self.places)}{f'; and {more} more' if more else ''})"


@dataclass(frozen=True, slots=True)
class ChartPart:
    """Records of one patient for one batch."""

    items: Sequence[ExtractedResource]
    """The records. They may be on disk, so read them in order and as seldom as possible."""
    origins: OriginResolver
    """The authors and encounters of everything that came with these records."""
    digest: bytes
    """The digest of the input, so that the same files give the same batch."""
    is_bundle: bool
    taken: Sequence[tuple[int, RecordRef | None]] | None = None
    """The positions of the items to ingest, each with the record that it supersedes. None means that all are new."""
    sources: Mapping[int, str] = field(default_factory=dict)
    """The source FHIR server by item position, for items that do not state it as clearly (`identity.source_of`)."""
    judged: LabellingResult | None = None
    """The items' labels, if they were already computed."""
    change: Change = "revised"
    """Why new versions of records are made: the source revised them, or they were relabelled."""
    chart: Sequence[ExtractedResource] = ()
    """All incoming records, if this part has only some. A record inherits the labels of those that it refers to."""
    first: int = 0
    """The position of this part's first item in `chart`."""
    skipped: Mapping[int, Sequence[RecordRef]] = field(default_factory=dict)
    """By item position, the lost versions that follow the superseded record on the chain."""


class _Kept(Record, frozen=True):
    place: str
    data: bytes
    full_url: str | None
    bundle: int | None
    """The index of the enclosing Bundle in `Charts._around`."""
    description: bytes | None = None
    """For a CDA file, the resource that describes it."""


@dataclass(frozen=True, slots=True)
class _Shared:
    """A resource that is not about a patient, such as an organisation. It goes into each chart that refers to it."""

    at: int
    kind: str
    place: str
    is_bundled: bool


def _forget(why: str, place: str) -> None:
    """Do nothing. This is the default callback, for callers that need only the counts."""


class Charts:
    """The resources that were read so far, sorted by patient."""

    def __init__(self, folder: Path | None = None, on_left_out: OnLeftOut = _forget, source: str = "") -> None:
        """Start with no resources. The temporary file goes into `folder`, or into the system's default.

        `on_left_out` is called with the reason and the place of everything that is left out. `source` is the server
        that exported the files, for those that do not name it.
        """
        self._on_left_out, self._source = on_left_out, source
        self.left_out: dict[str, LeftOutCount] = {}
        self._pages: list[tuple[str, BundleEnd]] = []
        """The Bundles that may be pages of a longer result, each with the name of its file."""
        self._spool = Spool(folder)
        self._around: list[Resource] = []
        self._people = PatientResolver()
        self._about: dict[Subjects, array[int]] = {}
        """The spool positions of records, grouped by how they refer to their patients."""
        self._inside: list[tuple[str, Subjects, Subjects]] = []
        """For each contained resource: the place and subjects of its container, and its own subjects."""
        self._own: dict[str, array[int]] = {}
        """The spool positions of each patient's records."""
        self._described: set[str] = set()
        """The patients who have a Patient resource in the files."""
        self._identifying: set[int] = set()
        """The spool positions of Patient resources and CDA documents."""
        self.has_attached_documents = False
        """Whether a FHIR record holds a file that says whom it is about."""
        self._shared: list[_Shared] = []
        self._names: dict[str, int] = {}
        """The index of the shared resource that each reference resolves to."""
        self._files: dict[str, list[int]] = defaultdict(list)
        """By `Binary/id`, the indices of the shared resources with that id, which may be from different servers."""
        self._local_files: set[str] = set()
        """The ids of the files that a record links to without naming a server."""
        self._sources: dict[int, str] = {}
        """By spool position, the servers of the files and linking records that were looked at."""
        self._attached: dict[str, list[int]] = defaultdict(list)
        """By reference, the shared resources that are attached to its target, such as a Provenance."""
        self._wanted: set[int] = set()
        self._bundle: bytes | None = None
        """The digest of the input, if it is one file with one Bundle."""

    @property
    def patients(self) -> list[str]:
        """The patients in the files: by FHIR id, or as records refer to them if there is no Patient resource."""
        return list(self._own)

    @property
    def described(self) -> list[str]:
        """The patients who have a Patient resource in the files."""
        return sorted(self._described)

    def records(self, patient: str) -> int:
        """Return the number of records about a patient."""
        return len(self._own[patient])

    def identifying(self, patient: str) -> Sequence[ExtractedResource]:
        """Return a patient's Patient resources and CDA documents."""
        places = [at for at in self._own[patient] if at in self._identifying]
        return LazySequence(partial(self._extracted, places), len(places))

    def server(self, patient: str) -> str:
        """Return the server that issued a patient's id, or "" if the files do not say."""
        return self._people.server(patient)

    # Reading

    def read(self, paths: Sequence[Path], progress: Progress = silent) -> None:
        """Read files and folders. Raises InvalidInput, or Rejected(E_FHIR_INVALID) naming the file, line and rule.

        The files may be only some pages of a search; check `missing_pages` afterwards.
        """
        found = list(self._files_in(paths))
        total, before = sum(path.stat().st_size for path in found), 0
        for path in found:
            try:
                with path.open("rb") as file:
                    bundle = self._read_file(file, path.name, str(path), partial(_added, progress, before, total))
            except Rejected as error:
                raise Rejected(error.code, f"{path}, {error.detail}") from error
            except OSError as error:
                raise InvalidInput(f"{path} cannot be read: {error.strerror}") from error
            self._bundle = bundle if len(found) == 1 else None
            before += path.stat().st_size
        self._sort()

    def read_data(self, data: bytes, name: str) -> None:
        """Read one file from memory, as `read` does. Locations in messages begin with `name`."""
        self._bundle = self._read_file(BytesIO(data), name, name, lambda done: None)
        self._sort()

    def _read_file(self, file: BinaryIO, name: str, where: str, done: Callable[[int], None]) -> bytes | None:
        """Read a file, reporting its position to `done`. Return its digest if it is a single Bundle."""
        is_xml = looks_like_xml(file.read(_START_BYTES))
        file.seek(0)
        if is_xml:
            self._take(name, cda_record(file))
            done(file.tell())
            return None
        hashed, places = hashlib.sha256(), 0
        for seen in read(_hashed(pieces_of(file, where), hashed)):
            self._take(name, seen)
            places += "entry" not in seen.place
            done(file.tell())
        return hashed.digest() if places == 1 and isinstance(seen, BundleEnd) else None

    def _files_in(self, paths: Sequence[Path]) -> Iterator[Path]:
        for path in paths:
            if not exists(path):
                raise InvalidInput(f"{path} does not exist")
            if not is_dir(path):
                yield path
                continue
            found = sorted(glob(path, "**/*"))
            if not any(_FHIR_FILE.search(one.name) or _is_cda(one) for one in found if is_file(one)):
                raise InvalidInput(
                    f"{path} has no file that ends in .json, .ndjson or .jsonl, with or without .gz, "
                    "and no CDA document that ends in .xml"
                )
            for one in found:
                if is_file(one) and ((_FHIR_FILE.search(one.name) and _has_resources(one)) or _is_cda(one)):
                    yield one
                elif is_file(one):
                    self.leave_out("a file without FHIR resources", str(one))
                elif one.is_symlink() or not is_dir(one):
                    self.leave_out("a link or device, which is not followed", str(one))

    def _take(self, name: str, seen: FileItem) -> None:
        match seen:
            case LeftOut():
                self.leave_out(seen.reason, f"{name}, {seen.place}")
            case BundleEnd():
                if "link" in seen.head or "total" in seen.head:
                    self._pages.append((name, seen))
                if "entry" not in seen.place:
                    self._around.append({name: seen.head.get(name) for name in ("meta", "link", "type")})
            case ExtractedResource():
                try:
                    months_of(seen.resource)  # Find invalid dates before anything is stored.
                    self._keep(seen, f"{name}, {seen.place}")
                except Rejected as error:
                    raise Rejected(error.code, f"{seen.place}: {error.detail}") from error

    def _keep(self, found: ExtractedResource, place: str) -> None:
        bundle = len(self._around) if "entry" in found.place else None
        description = json.dumps(found.resource).encode() if found.media_type == CDA_MEDIA_TYPE else None
        at = self._spool.put(encode(_Kept(place, found.data, found.full_url, bundle, description)))
        if description is not None or found.resource_type == "Patient":
            self._identifying.add(at)
        elif not self.has_attached_documents:
            self.has_attached_documents = bool(patients_in(found))
        if b"Binary" in found.data:
            self._local_files.update(file_id(x) for x in file_addresses(found.resource) if x.startswith("Binary/"))
        subjects = self._people.add(found.resource, found.full_url)
        self._inside += [(place, subjects, one) for one in subjects_inside(found.resource, found.full_url) if one]
        if subjects:
            self._about.setdefault(subjects, array("Q")).append(at)
            return
        for name in _names_of(found):
            if name.startswith("Binary/"):
                self._files[name].append(len(self._shared))
            else:
                self._names.setdefault(name, len(self._shared))
        for reference in attached_to(found.resource):
            self._attached[_plain(reference)].append(len(self._shared))
        self._shared.append(_Shared(at, found.resource_type, place, bundle is not None))

    def _sort(self) -> None:
        """Assign records to patients. This must wait until all Patient resources have been read."""
        own: dict[str, array[int]] = defaultdict(lambda: array("Q"))
        for subjects, places in self._about.items():
            people = self._people.who(subjects)
            if not people or SEVERAL in people:
                for at in places:
                    self.leave_out("a list of people, which is in nobody's chart", self._kept(at).place)
                continue
            for person in people:
                own[person] += places
            if subjects.element == "Patient":
                self._described |= people
        self._own = {person: array("Q", sorted(places)) for person, places in own.items()}
        for place, subjects, inside in self._inside:
            others = self._people.who(inside) - self._people.who(subjects)
            if others and subjects:
                raise Rejected(
                    Code.E_FHIR_INVALID, f"{place}: it contains a record about somebody else, by {inside.element}"
                )

    def leave_out(self, why: str, place: str) -> None:
        """Count a part of the input as left out of the ingest, with the reason."""
        self._on_left_out(why, place)
        reason = self.left_out.setdefault(why, LeftOutCount())
        reason.count += 1
        if len(reason.places) < _PLACES_SHOWN:
            reason.places.append(place)

    def missing_pages(self) -> Iterator[str]:
        """Yield a message for each Bundle that is one page of a search whose other pages were not read."""
        return missing_pages(self._pages)

    def leave_missing_pages(self) -> None:
        """Count the pages of a search that were not read as left out."""
        for message in self.missing_pages():
            self.leave_out("the other pages of a search", message)

    # Charts

    def parts(self, patient: str) -> Iterator[ChartPart]:
        """Yield the FHIR resources of the given patient, including the shared resources that the patient's chart needs.

        A large chart is split into several parts, so that each fits into memory and into one record batch.
        """
        own, digest = self._own[patient], hashlib.sha256()
        is_alone = len(self._own) == 1
        wanted = {index for index, one in enumerate(self._shared) if one.is_bundled} if is_alone else set()
        self._add(self._attached.get(f"Patient/{patient}", ()), wanted)
        for number, at in enumerate(own):
            kept = self._kept(at)
            digest.update(b"\n" + kept.data if number else kept.data)
            data = kept.description or kept.data
            self._add_named(at, data, wanted)
            if self._attached:
                resource = json.loads(data)
                self._add(self._attached.get(f"{resource['resourceType']}/{resource.get('id')}", ()), wanted)
        self._wanted |= wanted
        cuts = list(self._cut(sorted([*own, *(self._shared[index].at for index in wanted)])))
        everything = [at for places in cuts for at in places]
        chart = LazySequence(partial(self._extracted, everything), len(everything))
        origins, first = OriginResolver.of(chart), 0
        is_cut = len(cuts) > 1 and len(chart) <= _JUDGED_TOGETHER_MAX
        whole = self._bundle if self._bundle is not None and is_alone else digest.digest()
        for number, places in enumerate(cuts):
            part = whole if len(cuts) == 1 else hashlib.sha256(whole + number.to_bytes(4)).digest()
            items = LazySequence(partial(self._extracted, places), len(places))
            yield ChartPart(items, origins, part, self._bundle is not None, chart=chart if is_cut else (), first=first)
            first += len(places)

    def whole(self, patient: str) -> Sequence[ExtractedResource]:
        """Return the resources of all of a patient's `parts`, however many there are."""
        parts = [*self.parts(patient)]

        def item(place: int) -> ExtractedResource:
            part = next(one for one in reversed(parts) if one.first <= place)
            return part.items[place - part.first]

        return LazySequence(item, sum(len(one.items) for one in parts))

    def leave(self, patient: str, why: str) -> None:
        """Count all records about a patient as left out of the ingest."""
        for at in self._own[patient]:
            self.leave_out(why, self._kept(at).place)

    def leave_unnamed(self) -> None:
        """Count as left out the shared resources, such as a Practitioner, that no yielded record refers to."""
        for index, one in enumerate(self._shared):
            if index not in self._wanted:
                self.leave_out(f"{one.kind} that no record of these patients names", one.place)

    def _add_named(self, at: int, data: bytes, wanted: set[int]) -> None:
        """Add the shared resources that a record refers to, directly or through each other, to `wanted`."""
        for match in _REFERENCE.finditer(data):
            address = (match[1] or match[2].partition(b"?")[0]).decode().replace("\\/", "/")
            index = self._file_at(address, at) if _plain(address) in self._files else self._names.get(_plain(address))
            self._add(() if index is None else (index,), wanted)

    def _file_at(self, address: str, record: int) -> int | None:
        """Return the Binary that a record's link means. One with the same id may be another patient's."""
        links, file = FileLinks((address,), self._source_at(record)), file_id(address)
        for index in self._files[_plain(address)]:
            source = self._source_at(self._shared[index].at)
            is_unclear = server_of(address) and not is_server(source) and not is_server(links.source)
            if not links.means_another(file, source) and not (is_unclear and file in self._local_files):
                return index
        return None

    def _source_at(self, at: int) -> str:
        if at not in self._sources:
            self._sources[at] = source_of(self._extracted([at], 0))
        return self._sources[at]

    def _add(self, shared: Iterable[int], wanted: set[int]) -> None:
        for index in shared:
            if index not in wanted:
                wanted.add(index)
                at = self._shared[index].at
                self._add_named(at, self._kept(at).data, wanted)

    def _cut(self, places: Sequence[int]) -> Iterator[Sequence[int]]:
        start = size = 0
        for number, at in enumerate(places):
            found = len(self._kept(at).data)
            if number - start == limits.FHIR_ENTRIES_MAX or size + found > limits.FHIR_FILE_BYTES_MAX:
                yield places[start:number]
                start, size = number, 0
            size += found
        yield places[start:]

    def _kept(self, at: int) -> _Kept:
        return decode(_Kept, self._spool.get(at), _KEPT_BYTES_MAX)

    def _extracted(self, places: Sequence[int], index: int) -> ExtractedResource:
        kept = self._kept(places[index])
        resource: Resource = json.loads(kept.description or kept.data, parse_float=str)
        around = {} if kept.bundle is None else self._around[kept.bundle]
        media_type = FHIR_JSON if kept.description is None else CDA_MEDIA_TYPE
        return ExtractedResource(
            index, kept.data, resource, kept.full_url, around, kept.place, media_type, self._source
        )


def _added(progress: Progress, before: int, total: int, done: int) -> None:
    progress(before + done, total)


def _has_resources(path: Path) -> bool:
    """Check whether a file in a folder holds FHIR resources. Exports also come with logs and manifests."""
    with path.open("rb") as file:
        return '"resourceType"' in next(pieces_of(file, str(path)), "")


def _is_cda(path: Path) -> bool:
    """Check whether a file in a folder is a CDA document. Exports also come with style sheets and metadata in XML."""
    if not _CDA_FILE.search(path.name):
        return False
    with path.open("rb") as file:
        return names_cda_root(file.read(_START_BYTES))


def _names_of(found: ExtractedResource) -> Iterator[str]:
    """Yield the references by which other resources may refer to this one."""
    kind = found.resource_type
    yield f"{kind}/{found.resource.get('id')}"
    if found.full_url is not None:
        yield _plain(found.full_url)
    identifiers = found.resource.get("identifier")
    for one in identifiers if isinstance(identifiers, list) else [identifiers]:
        if isinstance(one, dict):
            yield f"{kind}?identifier={one.get('system', '')}|{one.get('value')}"


def _plain(reference: str) -> str:
    """Reduce a reference to type and id, without server and version. Anything that is not a URL stays as it is."""
    if "?" in reference or "/" not in reference:
        return reference
    return "/".join(reference.split("/_history/", maxsplit=1)[0].rsplit("/", 2)[-2:])


def _hashed(pieces: Iterable[str], into: Any) -> Iterator[str]:
    for piece in pieces:
        into.update(piece.encode())
        yield piece
