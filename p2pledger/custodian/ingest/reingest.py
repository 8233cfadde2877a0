"""Compare incoming records with a patient's chart, to tell which are new, which have changed, and which are known.

A record is identified by its type, its FHIR id and the server that issued the id (see `fhir.identity`). If only one
side names the server, both count as the same, unless the chart has this id from several servers. A record without an id
is identified by an identifier that no other record has, or else by its bytes.

An unchanged record is not ingested twice. A changed one becomes a new version of the existing record if the chain's
protocol version supports record versions. Otherwise it is stored as a separate record.
"""

import json
from collections import Counter, defaultdict
from collections.abc import Collection, Iterator, Sequence
from dataclasses import dataclass, replace
from datetime import datetime
from functools import lru_cache, reduce
from typing import Any

from p2pledger.custodian.ingest.kept_labels import kept_labels
from p2pledger.custodian.ingest.labelling import LabellingResult
from p2pledger.custodian.ingest.seal import IngestContext
from p2pledger.custodian.ingest.split_by_patient import ChartPart
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.identity import are_several, is_server_id, may_be_same_source, more_informative, source_of
from p2pledger.health.fhir.sensitivity import Label, covers
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef, commit
from p2pledger.health.records.versions import RecordSupersede, Revision
from p2pledger.primitives import limits
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry
from p2pledger.records.vault import Vault

REVISIONS_IN_BATCH = 2 * limits.REVISIONS_MAX
"""The most new versions in a batch, so that the batch and what it supersedes fit into one transaction."""
OLDER_VERSION = "an older version of a record that the chart has"
"""The reason under which a record is left out because the chart has a newer version of it."""
ERASED_BEFORE = "a record that has left the chart since these files were ingested, as by an erasure"
"""The reason under which a record is left out because repeating an ingest must not bring it back."""
LOST_BEFORE = "a record from these files that the vault has lost; run 'p2pledger vault repair --restore'"
"""The reason under which a record is left out because the chain has its batch already."""
_CACHED_BATCHES = 4

Taken = tuple[int, RecordRef | None]
"""The position of an incoming record in a `ChartPart`, and the existing record that it supersedes, if any."""


@dataclass(frozen=True, slots=True)
class _StoredRecord:
    """A record that is already in the chart."""

    manifest: Manifest
    entry: ManifestEntry
    source: str

    @property
    def ref(self) -> RecordRef:
        return self.manifest.ref(self.entry.index)


class ChartComparison:
    """An index of a patient's current records, with counts of how incoming records compared with them.

    A chart may have millions of records, so only the location of each is held in memory, in about a hundred bytes.
    """

    def __init__(self, vault: Vault, pid: bytes, origin: IngestContext, *, knows_versions: bool) -> None:
        """Index the patient's chart. `origin` describes the incoming records."""
        self.unchanged = self.revised = self.beside = 0
        self.unclear = 0
        """The number of records that count as new because it is unknown which of several servers they came from."""
        self.older: list[str] = []
        """The places of the incoming records of which the chart has a newer version."""
        self.relied_on: set[bytes] = set()
        """The batches that hold the records which were not ingested again."""
        self.has_sensitive_visits = False
        self.has_erasures = False
        self.is_repeat = False
        """Whether all the incoming records were stored before. A dated version is then newer than an undated one."""
        self._vault, self._pid, self._origin = vault, pid, origin
        self._opened = lru_cache(_CACHED_BATCHES)(self._open_batch)
        self._knows_versions = knows_versions
        self._shared: frozenset[tuple[str, str]] = frozenset()
        """The types and identifiers that several records of the current part share."""
        self._sources: dict[int, str] = {}
        """By position in the current part, the server of each record for which the chart knows it."""
        self._batches: list[bytes] = []
        self._places: dict[int, tuple[int, ...] | int] = {}
        """By the hash of a record's name: its batch number and its index in the batch, packed into one integer."""
        self._superseded: set[tuple[bytes, int]] = set()
        for manifest in vault.chart(pid):
            self._enter(manifest)

    @property
    def is_empty(self) -> bool:
        """Whether the chart has no batch."""
        return not self._batches

    def has(self, batch_id: bytes) -> bool:
        """Check whether a batch is in the chart."""
        return batch_id in self._batches

    def has_later_versions(self, batch_id: bytes) -> bool:
        """Check whether any record of a batch has been superseded."""
        return any(one == batch_id for one, _ in self._superseded)

    def first_batches(self, items: Sequence[ExtractedResource]) -> set[bytes]:
        """Return the batches that have the first version of a record with the type and id of one of these."""
        found = set[bytes]()
        for item in items:
            for held in self._versions((item.resource_type, self._origin.known_by(item, self._pid))):
                found |= set() if held.entry.index in held.manifest.revisions else {held.ref.batch_id}
        return found

    def add(self, manifest: Manifest) -> None:
        """Add a batch that was just ingested."""
        self.revised += len(manifest.revisions)
        if self._knows_versions:
            self._enter(manifest)

    def add_relabelled(self, manifests: Sequence[Manifest]) -> None:
        """Add batches in which records of the chart were just relabelled."""
        for manifest in manifests:
            self._enter(manifest)

    def replaced_by(self, items: Sequence[ExtractedResource]) -> set[RecordRef]:
        """Return the records that incoming ones will certainly stand for, unchanged or as new versions."""
        found = set[RecordRef]()
        for item in items if self._knows_versions and not self.is_empty else ():
            name = self._origin.known_by(item, self._pid)
            for held in _of_source(list(self._held((item.resource_type, name))), source_of(item, self._origin.source)):
                if _has_bytes(held, item) or (is_server_id(name) and not self._is_newer(held, item)):
                    found.add(held.ref)
        return found

    def is_new(self, item: ExtractedResource) -> bool:
        """Return whether the chart has no record with the type and name of an incoming one."""
        return not any(self._held((item.resource_type, self._origin.known_by(item, self._pid))))

    def corrected_by(self, item: ExtractedResource) -> Iterator[tuple[Manifest, ManifestEntry]]:
        """Yield the stored records of which an incoming one may be a changed version."""
        name = self._origin.known_by(item, self._pid)
        named = list(self._held((item.resource_type, name))) if self._knows_versions else []
        found = _of_source(named, source_of(item, self._origin.source))
        if is_server_id(name) or (len(found) == 1 and self._is_alike(found[0], item)):
            # A file with the same bytes can come with another visit, author or date.
            changed = (one for one in found if item.media_type != FHIR_JSON or not _has_bytes(one, item))
            yield from ((one.manifest, one.entry) for one in changed if not self._is_newer(one, item))

    def _enter(self, manifest: Manifest) -> None:
        number = len(self._batches)
        self._batches.append(manifest.batch_id)
        self.has_erasures |= bool(manifest.erased)
        self._superseded |= {(ref.batch_id, ref.index) for ref in manifest.superseded}
        for entry in manifest.entries:
            self.has_sensitive_visits |= entry.resource_type == "Encounter" and entry.labels != ("N",)
            if entry.resource_id is None:
                continue
            name, place = hash((entry.resource_type, entry.resource_id)), number << 32 | entry.index
            known = self._places.get(name)
            if known is not None:
                self._places[name] = (*known, place) if isinstance(known, tuple) else (known, place)
            else:
                self._places[name] = place

    def _open_batch(self, batch_id: bytes) -> dict[int, _StoredRecord]:
        manifest = self._vault.manifest(batch_id)
        sources = manifest.sources
        return {entry.index: _StoredRecord(manifest, entry, sources.get(entry.index, "")) for entry in manifest.entries}

    def _held(self, name: tuple[str, str]) -> Iterator[_StoredRecord]:
        """Yield the records with this type and name that have not been superseded."""
        return self._versions(name, self._superseded)

    def _versions(self, name: tuple[str, str], skipped: Collection[tuple[bytes, int]] = ()) -> Iterator[_StoredRecord]:
        places = self._places.get(hash(name), ())
        for place in places if isinstance(places, tuple) else (places,):
            batch_id, index = self._batches[place >> 32], place & 0xFFFFFFFF
            if (batch_id, index) not in skipped:
                held = self._opened(batch_id).get(index)
                if held is not None and (held.entry.resource_type, held.entry.resource_id) == name:
                    yield held

    def portions(self, part: ChartPart, *, is_begun: bool = False) -> Iterator[ChartPart]:
        """Yield the incoming records that are new or changed, one record batch at a time.

        Call `add` with each batch before taking the next. The first batch gets the digest of the whole `ChartPart`, so
        that the same files are recognised later. Set `is_begun` if that batch already exists.
        """
        assert part.judged is not None, "labels are needed, since a more sensitive record counts as changed"
        labels, self._sources = part.judged.labels, {}
        for places in self._rounds(part.items):
            taken = [one for place in places for one in self._taken(place, part.items[place], labels[place])]
            for some in _cut(taken):
                digest = _digest(part, some) if is_begun else part.digest
                judged = self._with_inherited(part.judged, some)
                yield replace(part, taken=some, sources=self._sources, digest=digest, judged=judged)
                is_begun = True

    def _with_inherited(self, judged: LabellingResult, taken: Sequence[Taken]) -> LabellingResult:
        """Keep the labels that the superseded records have inherited. A file can lower only a record's own labels."""
        kept = defaultdict[int, set[Label]](set)
        for place, earlier in taken:
            held = None if earlier is None else self._opened(earlier.batch_id)[earlier.index]
            if held and held.entry.media_type == FHIR_JSON and not covers(judged.labels[place], held.entry.labels):
                resource = self._read(held)
                own = self._origin.judges.facts([edited(resource)])[0].own if resource else set()
                kept[place] |= kept_labels(self._vault, held.manifest, held.entry, own)
        return judged.with_labels(kept) if kept else judged

    def _rounds(self, items: Sequence[ExtractedResource]) -> Iterator[Sequence[int]]:
        """Yield all positions in rounds, so that each version of a record has its own round, oldest first."""
        if not self._knows_versions:
            yield range(len(items))
            return
        alike: dict[tuple[str, str], list[int]] = defaultdict(list)
        identifiers: Counter[tuple[str, str]] = Counter()
        for place, item in enumerate(items):
            name = self._origin.known_by(item, self._pid)
            alike[item.resource_type, name if is_server_id(name) else f"{place}|"].append(place)
            identifiers[item.resource_type, name] += not is_server_id(name)
        self._shared = frozenset(name for name, count in identifiers.items() if count > 1)
        for places in alike.values():
            places.sort(key=lambda place: _order(items[place], place))
        for number in range(max(map(len, alike.values()), default=0)):
            yield sorted(places[number] for places in alike.values() if number < len(places))

    def _taken(self, place: int, item: ExtractedResource, labels: Sequence[str]) -> list[Taken]:
        """Return what to ingest for one item, which is nothing if the chart already has it.

        If an earlier protocol version left several copies of the record in the chart, each copy gets a new version.
        """
        held = self._earlier(place, item)
        same = [one for one in held if covers(one.entry.labels, labels) and self._is_same(one, item)]
        if same:
            self.unchanged += 1
            self.relied_on.add(same[0].ref.batch_id)
        others = [one for one in held if one not in same]
        if not self._knows_versions:
            self.beside += bool(others) and not same
            return [] if same else [(place, None)]
        earlier = [one for one in others if not self._is_newer(one, item)]
        if len(earlier) < len(others) and not same:
            self.older.append(item.place)
        return [(place, one.ref) for one in earlier] if held else [(place, None)]

    def _earlier(self, place: int, item: ExtractedResource) -> list[_StoredRecord]:
        """Return the chart's existing copies of this record."""
        name = self._origin.known_by(item, self._pid)
        named, source = list(self._held((item.resource_type, name))), source_of(item, self._origin.source)
        found = _of_source(named, source)
        if not is_server_id(name) and found:
            is_shared = len(found) > 1 or (item.resource_type, name) in self._shared
            if is_shared or not self._is_alike(found[0], item):
                return [one for one in found if self._is_same(one, item)]
        if found:
            self._sources[place] = reduce(more_informative, (one.source for one in found), source)
            return found
        perhaps = [one for one in named if may_be_same_source(one.source, source)]
        same = [one for one in perhaps if self._is_same(one, item)]
        self.unclear += bool(perhaps) and not same
        return same

    def _is_alike(self, held: _StoredRecord, item: ExtractedResource) -> bool:
        """Check whether two records with the same identifier have the same code. All results of one order may share an
        identifier.
        """
        resource = self._read(held)
        return resource is None or resource.get("code") == item.resource.get("code")

    def _is_same(self, held: _StoredRecord, item: ExtractedResource) -> bool:
        if self._origin.capsules is not None and held.entry.capsule is None:
            return False
        return _has_bytes(held, item) or (item.media_type == FHIR_JSON and self._read(held) == item.resource)

    def _is_newer(self, held: _StoredRecord, item: ExtractedResource) -> bool:
        resource = self._read(held) if item.media_type == FHIR_JSON else None
        if self.is_repeat and _updated(item.resource) is None and _updated(resource) is not None:
            return True
        told = _version if _updated(item.resource) == _updated(resource) else _updated
        mine, its = told(item.resource), told(resource)
        return mine is not None and its is not None and its > mine

    def _read(self, held: _StoredRecord) -> Any:
        """Return a record's resource, or None if it is not FHIR or cannot be decrypted."""
        if held.entry.media_type != FHIR_JSON:
            return None
        try:
            return json.loads(self._vault.open_entry(held.manifest, held.entry), parse_float=str)
        except Rejected:  # Reading or auditing the record will report the damage.
            return None


def _of_source(named: list[_StoredRecord], source: str) -> list[_StoredRecord]:
    """Return those of the records with one name that count as coming from this server."""
    is_ambiguous = are_several({source, *(one.source for one in named)})
    return [one for one in named if one.source == source] if is_ambiguous else named


def _has_bytes(held: _StoredRecord, item: ExtractedResource) -> bool:
    entry = held.entry
    return item.media_type == entry.media_type and commit(entry.salt, item.media_type, item.data) == entry.commitment


def _updated(resource: Any) -> float | None:
    """Return `meta.lastUpdated` as a timestamp, or None."""
    try:
        return datetime.fromisoformat(resource["meta"]["lastUpdated"]).timestamp()
    except KeyError, TypeError, ValueError:
        return None


def _version(resource: Any) -> int | None:
    """Return `meta.versionId` if it is a number, or else None."""
    try:
        return int(resource["meta"]["versionId"])
    except KeyError, TypeError, ValueError:
        return None


def _order(item: ExtractedResource, place: int) -> tuple[float, int, int]:
    """Return a key that sorts the versions of a record oldest first. A history Bundle lists the newest first."""
    is_history = item.around.get("type") == "history"
    return _updated(item.resource) or 0.0, _version(item.resource) or 0, -place if is_history else place


def _cut(taken: list[Taken]) -> Iterator[list[Taken]]:
    """Split the items into batches that each have no more new versions than fit into one transaction."""
    start = revisions = 0
    for number, (_, earlier) in enumerate(taken):
        if revisions == REVISIONS_IN_BATCH:
            yield taken[start:number]
            start, revisions = number, 0
        revisions += earlier is not None
    if taken:
        yield taken[start:]


def _digest(part: ChartPart, taken: Sequence[Taken]) -> bytes:
    """Return a digest that differs for each selection from the same files."""
    chosen = (f"{place} {earlier}" for place, earlier in taken)
    return sha256(part.digest + "\n".join(chosen).encode())


def supersede_operations(manifest: Manifest, vault: Vault) -> Iterator[RecordSupersede]:
    """Yield the operations that tell the chain which records of a batch are new versions, if any are."""
    leaves = {leaf.index: leaf for leaf in manifest.leaves()}
    revisions = sorted(manifest.revisions.items())
    latest = dict(revisions) | {new: lost[-1] for new, lost in manifest.skipped.items()}
    before = {batch_id: _labels(vault.manifest(batch_id)) for batch_id in {ref.batch_id for _, ref in revisions}}
    for start in range(0, len(revisions), limits.REVISIONS_MAX):
        some = revisions[start : start + limits.REVISIONS_MAX]
        lost = {one for new, old in some for one in before[old.batch_id].get(old.index, set()) - {*leaves[new].labels}}
        yield RecordSupersede(
            manifest.batch_id,
            manifest.change,
            tuple(Revision(latest[new].batch_id, latest[new].index, new) for new, _ in some),
            tuple(sorted(lost)),
        )


def _labels(manifest: Manifest) -> dict[int, set[bytes]]:
    return {leaf.index: set(leaf.labels) for leaf in manifest.leaves()}
