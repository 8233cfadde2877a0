"""Find the records in a vault that belong to an excluded visit or record, by links that their leaves cannot express.

The rules are in `fhir.belonging`. A manifest has no references, so the records are decrypted and their links cached.
Nothing is opened for a patient who has excluded no visit, no record and no class of results.
"""

import threading
from collections.abc import Callable, Collection, Hashable, Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from functools import cache, partial
from typing import NamedTuple
from weakref import WeakValueDictionary

from cachetools import LRUCache

from p2pledger.custodian.reads.related_classes import RelatedClasses
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.fhir.belonging import ChartGraph, RecordTies, may_follow, may_have_part
from p2pledger.health.fhir.compartments import RESULT_TYPES
from p2pledger.health.fhir.editing import parsed
from p2pledger.health.fhir.inheritance import Link
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.ties import Tie, possible_ties
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef, record_handle
from p2pledger.primitives.errors import Rejected
from p2pledger.records.manifest import Manifest, ManifestEntry, copies_of, encounter_name
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import Whole, denied_classes

_RECORDS_MAX = 100_000
"""How many records' links are cached, at about a kilobyte each."""
_CHARTS_MAX = 256
Wholes = Mapping[RecordRef, frozenset[Whole]]


@dataclass(frozen=True, slots=True)
class _Stored:
    ref: RecordRef
    entry: ManifestEntry
    ties: RecordTies
    is_readable: bool


class _Shape(NamedTuple):
    """What a manifest tells about the links that a record could have."""

    kind: str
    names_visit: bool
    has_known_links: bool


class ChartWholes:
    """Follows the links in one vault's charts. It is thread-safe."""

    def __init__(self, vault: Vault, *, can_decrypt: bool) -> None:
        """A failover replica cannot decrypt, and withholds whatever might be a part of something excluded."""
        self._vault, self._can_decrypt, self._lock = vault, can_decrypt, threading.Lock()
        self._ties = LRUCache[bytes, RecordTies](_RECORDS_MAX)
        self._charts = LRUCache[Hashable, tuple[object, Wholes]](_CHARTS_MAX)
        self._turns: WeakValueDictionary[bytes, threading.Lock] = WeakValueDictionary()
        """The readers of one chart take turns, so that it is decrypted once."""

    def under(self, pid: bytes, consents: Sequence[Consent], handles: RelatedClasses | None) -> Wholes:
        """Return what `of` does for all that consents exclude, with the classes if there are `handles` for them."""
        excluded, denied = Whole.excluded_by(consents), denied_classes(consents)
        found = self.of(pid, excluded) if excluded else {}
        if handles is None or not denied:
            return found
        by_class = self._cached(("classes", pid), [pid], denied, partial(self._by_class, pid, handles, denied))
        return {**found, **{ref: found.get(ref, frozenset()) | wholes for ref, wholes in by_class.items()}}

    def of(self, pid: bytes, excluded: Whole) -> Wholes:
        """Return what each record belongs to, out of what is excluded. Blocks, and raises as `Vault.chart` does."""
        return self._cached(pid, [pid], excluded, partial(self._follow, pid, excluded))

    def _cached(
        self, key: Hashable, pids: Sequence[bytes], asked: object, find: Callable[[], tuple[Wholes, Sequence[_Stored]]]
    ) -> Wholes:
        """Return what `find` works out, or its last result if neither the question nor these charts have changed."""
        with self._lock:
            turn = self._turns.setdefault(pids[0], threading.Lock())
        with turn:
            version = asked, [*map(self._vault.chart_version, pids)]
            with self._lock:
                known = self._charts.get(key)
            if known is not None and known[0] == version:
                return known[1]
            found, stored = find()
            if not self._can_decrypt or all(one.is_readable for one in stored):  # A damaged record may be repaired.
                with self._lock:
                    self._charts[key] = version, found
            return found

    def _follow(self, pid: bytes, excluded: Whole) -> tuple[Wholes, Sequence[_Stored]]:
        manifests = [*self._vault.chart(pid)]
        stored = [one for manifest in manifests for one in self._stored(manifest)]
        return _wholes(stored, manifests, excluded), stored

    def _by_class(
        self, pid: bytes, handles: RelatedClasses, denied: Collection[bytes]
    ) -> tuple[Wholes, Sequence[_Stored]]:
        """Find the denied classes that each result has beside its own. One that cannot be decrypted may have any."""
        by_labels = cache(partial(handles.denied_results, denied))

        def may_be_denied(entry: ManifestEntry) -> bool:
            return entry.resource_type in RESULT_TYPES and bool(by_labels(entry.labels).keys() - {entry.resource_class})

        def wholes_of(one: _Stored) -> frozenset[Whole]:
            classes = by_labels(one.entry.labels)
            if one.is_readable:
                return frozenset(whole for name in one.ties.classes for whole in classes.get(name, ()))
            return frozenset(whole.in_doubt() for wholes in classes.values() for whole in wholes)

        stored = [one for manifest in self._vault.chart(pid) for one in self._stored(manifest, may_be_denied)]
        return {one.ref: wholes for one in stored if (wholes := wholes_of(one))}, stored

    def _stored(self, manifest: Manifest, is_wanted: Callable[[ManifestEntry], bool] = bool) -> Iterator[_Stored]:
        addresses = manifest.links
        for entry in (one for one in manifest.entries if one.original is None and is_wanted(one)):
            with self._lock:
                ties = self._ties.get(entry.object)
            if ties is None and (ties := self._read(manifest, entry, addresses.get(entry.index, {}))) is not None:
                with self._lock:
                    self._ties[entry.object] = ties
            yield _Stored(manifest.ref(entry.index), entry, ties or _by_manifest(entry), ties is not None)

    def _read(self, manifest: Manifest, entry: ManifestEntry, addresses: Mapping[str, str]) -> RecordTies | None:
        """Return a record's links, with its `urn:` addresses resolved, or None if it cannot be decrypted."""
        stated = _by_manifest(entry)
        if entry.media_type != FHIR_JSON or entry.resource_type == "Binary":
            return stated
        if not self._can_decrypt:
            return None
        try:
            data = self._vault.open_entry(manifest, entry)
        except Rejected:
            return None
        ties = RecordTies.of(parsed(data))
        meant = {local_id(address): target.partition("/")[2] for address, target in addresses.items()}
        links = tuple((tie, replace(one, name=meant.get(one.name, one.name))) for tie, one in ties.links)
        return replace(ties, id=stated.id, names=ties.names | stated.names, links=links)


def _by_manifest(entry: ManifestEntry) -> RecordTies:
    name, visits = entry.resource_id or "", [(Tie.VISIT, Link("Encounter", entry.encounter))] if entry.encounter else []
    return RecordTies(entry.resource_type, name, frozenset([name]), tuple(visits))


def _wholes(stored: Sequence[_Stored], manifests: Sequence[Manifest], excluded: Whole) -> Wholes:
    lineage, places = Lineage(manifests), {one.ref: place for place, one in enumerate(stored)}
    handles = {one.name: one.handle for manifest in manifests for one in manifest.handles if one.kind != "label"}
    later = ((place, lineage.later(ref)) for ref, place in places.items())
    graph = ChartGraph([one.ties for one in stored], {x: places[ref] for x, ref in later if ref and ref in places})

    def by_name(place: int) -> set[Whole]:
        first, copies = lineage.first(stored[place].ref), handles.get(copies_of(stored[place].entry), b"")
        return excluded.record_among(record_handle(first.batch_id, first.index), copies)

    def by_visit(place: int) -> set[Whole]:
        in_leaf, visits = stored[place].entry.encounter or UNKNOWN, graph.visits(place)
        found = excluded.visits_among(handles.get(encounter_name(x), b"") for x in {in_leaf, *visits} - {UNKNOWN})
        if stored[place].entry.encounter == UNKNOWN and UNKNOWN in visits and excluded.encounters:
            found.add(Whole(excluded.encounters).in_doubt(is_corrected=graph.is_corrected(place)))
        return found

    marks = graph.hidden_with(by_name, by_visit)
    _mark_possible_parts(stored, marks)
    wholes = {one.ref: found for one, found in zip(stored, marks, strict=True)}
    wholes |= {copy: wholes[ref] | by_name(places[ref]) for copy, ref in lineage.originals.items() if ref in places}
    return {ref: frozenset(found) for ref, found in wholes.items() if found}


def _mark_possible_parts(stored: Sequence[_Stored], marks: Sequence[set[Whole]]) -> None:
    """Mark as in doubt all that could be hidden with an excluded record, by links that cannot be decrypted."""
    shapes = [_Shape(one.entry.resource_type, bool(one.entry.encounter), one.is_readable) for one in stored]
    doubts = {one: set[Whole]() for one in shapes}
    waiting = {(shape, whole.in_doubt()) for shape, found in zip(shapes, marks, strict=True) for whole in found}
    while waiting:
        shape, whole = waiting.pop()
        for other, found in doubts.items():
            if whole not in found and _may_pass_on(shape, other, whole):
                found.add(whole)
                waiting.add((other._replace(has_known_links=False), whole))  # The graph has not followed its links.
    for shape, found in zip(shapes, marks, strict=True):
        found.update(doubts[shape])


def _may_pass_on(hidden: _Shape, other: _Shape, whole: Whole) -> bool:
    if hidden.has_known_links and other.has_known_links:
        return False
    if may_follow(hidden.kind, other.kind):
        return True
    is_part = not hidden.has_known_links and may_have_part(hidden.kind, other.kind)
    ties = possible_ties(hidden.kind, other.kind)
    if whole.encounters:
        return not other.names_visit and (is_part or bool(ties))
    return is_part or Tie.WHOLE in ties
