"""FHIR files of any size, sorted into charts: what they say about one patient, in the order in which they say it.

Everything is read before anything is kept. Meanwhile it lies in a spool, so that memory holds one part of one chart at
a time. Each resource ends up in a chart, or is counted with the reason why it does not.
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

from p2pledger.custodian.ingest.labelling import Judged
from p2pledger.custodian.ingest.spool import OneByOne, Spool
from p2pledger.fhir.clinical_dates import months_of
from p2pledger.fhir.origins import Origins
from p2pledger.fhir.paging import missing_pages
from p2pledger.fhir.spans import End, Extracted, LeftOut, Resource, Seen, read
from p2pledger.fhir.subjects import SEVERAL, People, Subjects, attached_to, subjects_inside
from p2pledger.health.records.commitments import RecordRef
from p2pledger.health.records.versions import Change
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.text import pieces_of
from p2pledger.records.vault import Progress, silent

_FHIR_FILE = re.compile(r"\.(json|ndjson|jsonl)(\.gz)?$", re.IGNORECASE)
_REFERENCE = re.compile(rb'"reference"\s*:\s*"([^"]+)"|"url"\s*:\s*"([^"]*Binary\\?/[^"]+)"')
_PLACES_SHOWN = 3
_JUDGED_TOGETHER_MAX = 100_000
"""Records of one chart that are judged together: what each refers to is in memory then."""
_KEPT_BYTES_MAX = 2 * limits.FHIR_RESOURCE_BYTES_MAX

OnLeftOut: TypeAlias = Callable[[str, str], object]
"""A callback for each part of the input that does not become a record. It receives the reason and the place."""


@dataclass(slots=True)
class Reason:
    """How many things are left out for it, and where the first of them stand."""

    count: int = 0
    places: list[str] = field(default_factory=list)

    def __str__(self) -> str:
        more = self.count - len(self.places)
        return f"{self.count} ({'; '.join(self.places)}{f'; and {more} more' if more else ''})"


@dataclass(frozen=True, slots=True)
class Part:
    """Records of one patient for one batch."""

    items: Sequence[Extracted]
    """Each is looked at one after the other, and as seldom as can be: it may lie on disk."""
    origins: Origins
    """Of everything that came with them."""
    digest: bytes
    """Of what it is made from: the same files give the same batch."""
    is_bundle: bool
    taken: Sequence[tuple[int, RecordRef | None]] | None = None
    """The places of the items that are to be taken in, and of which record each is a new version; None: all are new."""
    sources: Mapping[int, str] = field(default_factory=dict)
    """By place from where items come that do not say it as clearly (`identity.source_of`)."""
    judged: Judged | None = None
    """Their labels, if somebody has asked for them before."""
    change: Change = "revised"
    """What makes the new versions."""
    chart: Sequence[Extracted] = ()
    """All records that came, if these are a part of them: what refers to a sensitive one is as sensitive."""
    first: int = 0
    """The place of the first item among them."""


class _Kept(Record, frozen=True):
    place: str
    data: bytes
    full_url: str | None
    bundle: int | None
    """Where in `_around` stands what is around it."""


@dataclass(frozen=True, slots=True)
class _Shared:
    """A resource about nobody, like an organisation: it belongs to the charts whose records name it."""

    at: int
    kind: str
    place: str
    is_bundled: bool


def _forget(why: str, place: str) -> None:
    """For those to whom the counts are enough."""


class Charts:
    """What was read so far."""

    def __init__(self, folder: Path | None = None, on_left_out: OnLeftOut = _forget) -> None:
        """`folder` is where the spool takes its room; by default where temporary files go.

        `on_left_out` is told of everything that is left out: why, and where it stands.
        """
        self._on_left_out = on_left_out
        self.left_out: dict[str, Reason] = {}
        self._pages: list[tuple[str, End]] = []
        """The Bundles that may be pages of a longer result, each with the name of its file."""
        self._spool = Spool(folder)
        self._around: list[Resource] = []
        self._people = People()
        self._about: dict[Subjects, array[int]] = {}
        """Where the records lie that name their patients in the same way."""
        self._inside: list[tuple[str, Subjects, Subjects]] = []
        """Places of records that contain some about others, perhaps; whom they and the contained ones are about."""
        self._own: dict[str, array[int]] = {}
        """Where the records about each patient lie."""
        self._described: set[str] = set()
        """Patients who have a resource of their own here."""
        self._shared: list[_Shared] = []
        self._names: dict[str, int] = {}
        """Which shared resource each reference means."""
        self._attached: dict[str, list[int]] = defaultdict(list)
        """Shared resources that belong to whatever this reference means."""
        self._wanted: set[int] = set()
        self._bundle: bytes | None = None
        """The digest of the only file, where that is one Bundle."""

    @property
    def patients(self) -> list[str]:
        """Whom the files are about, by FHIR id, or by the name that records give who is not described here."""
        return list(self._own)

    @property
    def described(self) -> list[str]:
        """Those of them who have a resource of their own here."""
        return sorted(self._described)

    def records(self, patient: str) -> int:
        """How many are about one."""
        return len(self._own[patient])

    def server(self, patient: str) -> str:
        """Whose id a patient has; empty where the files do not say it."""
        return self._people.server(patient)

    # Reading

    def read(self, paths: Sequence[Path], progress: Progress = silent) -> None:
        """Take in files and folders. Raises InvalidInput, or Rejected(E_FHIR_INVALID) with file, line and rule."""
        found = list(self._files_in(paths))
        total, before = sum(path.stat().st_size for path in found), 0
        for path in found:
            try:
                with path.open("rb") as file:
                    bundle = self._read_file(file, path.name, str(path), partial(_added, progress, before, total))
            except Rejected as error:
                raise Rejected(error.code, f"{path}, {error.detail}") from error
            except OSError as error:
                raise InvalidInput(f"{path} cannot be taken in: {error.strerror}") from error
            self._bundle = bundle if len(found) == 1 else None
            before += path.stat().st_size
        self._sort()

    def read_data(self, data: bytes, name: str) -> None:
        """Take in one file that is in memory. Raises as `read` does, with places that begin with the name."""
        self._bundle = self._read_file(BytesIO(data), name, name, lambda done: None)
        self._sort()

    def _read_file(self, file: BinaryIO, name: str, where: str, done: Callable[[int], None]) -> bytes | None:
        """The digest of a file that is one Bundle; `done` is told how far it is."""
        hashed, places = hashlib.sha256(), 0
        for seen in read(_hashed(pieces_of(file, where), hashed)):
            self._take(name, seen)
            places += "entry" not in seen.place
            done(file.tell())
        return hashed.digest() if places == 1 and isinstance(seen, End) else None

    def _files_in(self, paths: Sequence[Path]) -> Iterator[Path]:
        for path in paths:
            if not path.exists():
                raise InvalidInput(f"{path} does not exist")
            if not path.is_dir():
                yield path
                continue
            found = sorted(path.rglob("*"))
            if not any(_FHIR_FILE.search(one.name) for one in found if one.is_file()):
                raise InvalidInput(f"{path} has no file that ends in .json, .ndjson or .jsonl, packed with gzip or not")
            for one in found:
                if one.is_file() and _FHIR_FILE.search(one.name) and _has_resources(one):
                    yield one
                elif one.is_file():
                    self.leave_out("a file without FHIR resources", str(one))
                elif one.is_symlink() or not one.is_dir():
                    self.leave_out("a link or device, which is not followed", str(one))

    def _take(self, name: str, seen: Seen) -> None:
        match seen:
            case LeftOut():
                self.leave_out(seen.reason, f"{name}, {seen.place}")
            case End():
                if "link" in seen.head or "total" in seen.head:
                    self._pages.append((name, seen))
                if "entry" not in seen.place:
                    self._around.append({name: seen.head.get(name) for name in ("meta", "link", "type")})
            case Extracted():
                try:
                    months_of(seen.resource)  # before anything is kept
                    self._keep(seen, f"{name}, {seen.place}")
                except Rejected as error:
                    raise Rejected(error.code, f"{seen.place}: {error.detail}") from error

    def _keep(self, found: Extracted, place: str) -> None:
        bundle = len(self._around) if "entry" in found.place else None
        at = self._spool.put(encode(_Kept(place, found.data, found.full_url, bundle)))
        subjects = self._people.add(found.resource, found.full_url)
        self._inside += [(place, subjects, one) for one in subjects_inside(found.resource, found.full_url) if one]
        if subjects:
            self._about.setdefault(subjects, array("Q")).append(at)
            return
        for name in _names_of(found):
            self._names.setdefault(name, len(self._shared))
        for reference in attached_to(found.resource):
            self._attached[_plain(reference)].append(len(self._shared))
        self._shared.append(_Shared(at, found.resource_type, place, bundle is not None))

    def _sort(self) -> None:
        """Now that all patients are known: who is meant by whatever records call them."""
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
        """Count something as left out."""
        self._on_left_out(why, place)
        reason = self.left_out.setdefault(why, Reason())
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

    def parts(self, patient: str) -> Iterator[Part]:
        """All that belongs to a patient, in batches that fit into memory and into the ledger's limits."""
        own, digest = self._own[patient], hashlib.sha256()
        is_alone = len(self._own) == 1
        wanted = {index for index, one in enumerate(self._shared) if one.is_bundled} if is_alone else set()
        self._add(self._attached.get(f"Patient/{patient}", ()), wanted)
        for number, at in enumerate(own):
            data = self._kept(at).data
            digest.update(b"\n" + data if number else data)
            self._add_named(data, wanted)
            if self._attached:
                resource = json.loads(data)
                self._add(self._attached.get(f"{resource['resourceType']}/{resource.get('id')}", ()), wanted)
        self._wanted |= wanted
        cuts = list(self._cut(sorted([*own, *(self._shared[index].at for index in wanted)])))
        everything = [at for places in cuts for at in places]
        chart = OneByOne(partial(self._extracted, everything), len(everything))
        origins, first = Origins.of(chart), 0
        is_cut = len(cuts) > 1 and len(chart) <= _JUDGED_TOGETHER_MAX
        whole = self._bundle if self._bundle is not None and is_alone else digest.digest()
        for number, places in enumerate(cuts):
            part = whole if len(cuts) == 1 else hashlib.sha256(whole + number.to_bytes(4)).digest()
            items = OneByOne(partial(self._extracted, places), len(places))
            yield Part(items, origins, part, self._bundle is not None, chart=chart if is_cut else (), first=first)
            first += len(places)

    def leave(self, patient: str, why: str) -> None:
        """Count the records about a patient as left out."""
        for at in self._own[patient]:
            self.leave_out(why, self._kept(at).place)

    def leave_unnamed(self) -> None:
        """Count what is about nobody and was named by no record of the charts that were made."""
        for index, one in enumerate(self._shared):
            if index not in self._wanted:
                self.leave_out(f"{one.kind} that no record of these patients names", one.place)

    def _add_named(self, data: bytes, wanted: set[int]) -> None:
        """The shared resources to which one refers, and to which those refer."""
        for match in _REFERENCE.finditer(data):
            address = (match[1] or match[2].partition(b"?")[0]).decode().replace("\\/", "/")
            index = self._names.get(_plain(address))
            self._add(() if index is None else (index,), wanted)

    def _add(self, shared: Iterable[int], wanted: set[int]) -> None:
        for index in shared:
            if index not in wanted:
                wanted.add(index)
                self._add_named(self._kept(self._shared[index].at).data, wanted)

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

    def _extracted(self, places: Sequence[int], index: int) -> Extracted:
        kept = self._kept(places[index])
        resource: Resource = json.loads(kept.data, parse_float=str)
        around = {} if kept.bundle is None else self._around[kept.bundle]
        return Extracted(index, kept.data, resource, kept.full_url, around, kept.place)


def _added(progress: Progress, before: int, total: int, done: int) -> None:
    progress(before + done, total)


def _has_resources(path: Path) -> bool:
    """Whether a file of a folder is one to read: exports come with logs and lists of their files."""
    with path.open("rb") as file:
        return '"resourceType"' in next(pieces_of(file, str(path)), "")


def _names_of(found: Extracted) -> Iterator[str]:
    """How other resources refer to one."""
    kind = found.resource_type
    yield f"{kind}/{found.resource.get('id')}"
    if found.full_url is not None:
        yield _plain(found.full_url)
    identifiers = found.resource.get("identifier")
    for one in identifiers if isinstance(identifiers, list) else [identifiers]:
        if isinstance(one, dict):
            yield f"{kind}?identifier={one.get('system', '')}|{one.get('value')}"


def _plain(reference: str) -> str:
    """Type and id, without server and version; what is no address stays as it is."""
    if "?" in reference or "/" not in reference:
        return reference
    return "/".join(reference.split("/_history/", maxsplit=1)[0].rsplit("/", 2)[-2:])


def _hashed(pieces: Iterable[str], into: Any) -> Iterator[str]:
    for piece in pieces:
        into.update(piece.encode())
        yield piece
