"""Find the records in a vault that belong to an excluded visit or record, by links that their leaves cannot express.

The rules are in `fhir.belonging`. A manifest has no references, so the records are decrypted and their links cached.
Nothing is opened for a patient who has excluded no visit, no record and no class of results.
"""

import threading
from collections.abc import Callable, Collection, Hashable, Iterable, Iterator, Mapping, Sequence
from dataclasses import replace
from functools import cache, partial
from weakref import WeakValueDictionary

from cachetools import LRUCache
from msgspec import structs

from p2pledger.client.ledger import LedgerClient
from p2pledger.custodian.reads.linked_records import LinkedRecord, has_unreadable_visit, with_carried_links, with_link
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.reads.related_classes import RelatedClasses
from p2pledger.custodian.reads.whole_marks import Wholes, joined, marked_wholes
from p2pledger.health.consent.contracts import Consent
from p2pledger.health.fhir.belonging import RecordTies, with_refiled_visits
from p2pledger.health.fhir.compartments import RESULT_TYPES
from p2pledger.health.fhir.editing import parsed
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.fhir.inheritance import Link
from p2pledger.health.fhir.origins import UNKNOWN
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.ties import Tie
from p2pledger.health.records.commitments import FHIR_JSON, RecordRef, record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.errors import Rejected
from p2pledger.records.loss_copies import Copies, leaf_wholes, loss_copies, shared_wholes
from p2pledger.records.manifest import Manifest, ManifestEntry, copies_name, copies_of, encounter_name
from p2pledger.records.vault import Vault
from p2pledger.records.version_history import Lineage
from p2pledger.records.wholes import Whole, denied_classes, denied_scopes
from p2pledger.wallet.keyring import Custodian

_RECORDS_MAX = 100_000
"""How many records' links are cached, at about a kilobyte each."""
_CHARTS_MAX = 256
_OTHERS = "~"
"""A prefix that no FHIR id has."""


class ChartWholes:
    """Follows the links in one vault's charts. It is thread-safe."""

    def __init__(self, vault: Vault, *, can_decrypt: bool, lost: LostRecords | None = None) -> None:
        """A failover replica cannot decrypt, and withholds whatever might be a part of something excluded."""
        self._vault, self._can_decrypt, self._lock = vault, can_decrypt, threading.Lock()
        self._lost = lost
        self._ties = LRUCache[bytes, RecordTies](_RECORDS_MAX)
        self._charts = LRUCache[Hashable, tuple[object, Wholes]](_CHARTS_MAX)
        self._turns: WeakValueDictionary[bytes, threading.Lock] = WeakValueDictionary()
        """The readers of one chart take turns, so that it is decrypted once."""

    async def lacks_links(self, ledger: LedgerClient, pid: bytes) -> bool:
        """Return whether a chart may lack a batch. A failover replica cannot know that it has received them all."""
        return self._lost is None or await self._lost.may_lack_batch(ledger, pid)

    def under(
        self, pid: bytes, consents: Sequence[Consent], handles: RelatedClasses | None, *, lacks_links: bool = False
    ) -> Wholes:
        """Return what `of` does for all that consents exclude, with the classes if there are `handles` for them."""
        excluded, denied = Whole.excluded_by(consents), denied_classes(consents)
        found = self.of(pid, excluded, lacks_links=lacks_links) if excluded else {}
        if handles is None or not denied:
            return found
        by_class = self._cached(("classes", pid), [pid], denied, partial(self._by_class, pid, handles, denied))
        return joined(found, by_class)

    def of_copies(self, pid: bytes, consents: Sequence[Consent]) -> Wholes:
        """Return the class, authors and month that a record has through a copy of it (`loss_copies`). It blocks."""
        periods = {one.months for one in denied_scopes(consents) if one.months}
        return self._cached(("copies", pid), [pid], periods, partial(self._by_copies, pid, periods))

    def of(self, pid: bytes, excluded: Whole, *, lacks_links: bool = False) -> Wholes:
        """Return what each record belongs to, out of what is excluded. Blocks, and raises as `Vault.chart` does."""
        return self._cached(pid, [pid], (excluded, lacks_links), partial(self._follow, pid, excluded, lacks_links))

    def across(
        self, pid: bytes, other: bytes, excluded: Whole, custodian: Custodian | None, *, lacks_links: bool
    ) -> Collection[RecordRef]:
        """Return a chart's records that belong to what a former duplicate has excluded, or that a lost link may add."""
        find = partial(self._follow_across, pid, other, excluded, custodian, lacks_links=lacks_links)
        return self._cached((pid, other), [pid, other], (excluded, lacks_links), find).keys()

    def uncovered_without(self, pid: bytes, excluded: Whole, gone: Collection[RecordRef]) -> list[RecordRef]:
        """Return the latest versions of the records that are excluded only by way of those that are `gone`."""
        manifests, found = [*self._vault.chart(pid)], self.of(pid, excluded)
        lineage = Lineage(manifests)
        # The repair of a damaged file may show that some of them are excluded, and with them their parts.
        firsts = (lineage.first(ref) for ref in gone if any(one.is_by_loss for one in found.get(ref, ())))
        doubted = {record_handle(one.batch_id, one.index) for one in firsts}
        excluded = structs.replace(excluded, records=excluded.records | doubted)
        before = self.of(pid, excluded)
        left = _without(manifests, gone)
        stored = self._chart(left)
        after = marked_wholes(stored, Lineage(left), _handles_in(left), excluded)
        remaining = (one.ref for one in stored if one.ref in before and lineage.later(one.ref) is None)
        return [ref for ref in remaining if not _covers(after.get(ref, ()), before[ref])]

    def uncovered_across(
        self, pid: bytes, other: bytes, excluded: Whole, custodian: Custodian, gone: Collection[RecordRef]
    ) -> list[RecordRef]:
        """Return the latest versions that `across` finds only by way of records that are `gone`, in either chart."""
        before = self.across(pid, other, excluded, custodian, lacks_links=False)
        after, _ = self._follow_across(pid, other, excluded, custodian, gone=gone)
        lineage = Lineage(self._vault.chart(pid))
        return [ref for ref in before if ref not in after and ref not in gone and lineage.later(ref) is None]

    def _cached(
        self,
        key: Hashable,
        pids: Sequence[bytes],
        asked: object,
        find: Callable[[], tuple[Wholes, Sequence[LinkedRecord]]],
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

    def _follow(self, pid: bytes, excluded: Whole, lacks_links: bool) -> tuple[Wholes, Sequence[LinkedRecord]]:
        manifests = [*self._vault.chart(pid)]
        stored = self._chart(manifests)
        return marked_wholes(
            stored, Lineage(manifests), _handles_in(manifests), excluded, lacks_links=lacks_links
        ), stored

    def _follow_across(
        self,
        pid: bytes,
        other: bytes,
        excluded: Whole,
        custodian: Custodian | None,
        *,
        lacks_links: bool = False,
        gone: Collection[RecordRef] = (),
    ) -> tuple[Wholes, Sequence[LinkedRecord]]:
        manifests, others = (_without(self._vault.chart(one), gone) for one in (pid, other))
        own, theirs = self._chart(manifests), self._chart(others)
        handles, by_id = _handles_in(others), {(one.ties.kind, one.ties.id): one for one in theirs}
        if custodian is not None:  # The other chart's manifests lack a visit that has been erased.
            named = {encounter_name(one.entry.encounter) for one in own if one.entry.encounter}
            handles |= {name: custodian.handle(other, "encounter", name) for name in named}
        if custodian is not None and lacks_links:  # A lost batch may have the hidden original of a moved record.
            handles |= {name: custodian.handle(other, "author", name) for name in (copies_of(x.entry) for x in own)}
        taken = {(one.ties.kind, one.ties.id) for one in own} & by_id.keys()
        for place, one in enumerate(own):
            if (twin := by_id.get((one.ties.kind, one.ties.id))) is not None and _may_be_same(one, twin):
                own[place] = replace(one, moved_from=twin.ref)
                taken.discard((one.ties.kind, one.ties.id))
        for name in (x for kind, x in taken if kind == "Encounter" and encounter_name(x) in handles):
            handles[encounter_name(_OTHERS + name)] = handles.pop(encounter_name(name))
        handles |= dict.fromkeys((copies_name(f"{kind}/{name}") for kind, name in taken), b"")
        stored = [*own, *(_renamed(one, taken) for one in theirs)]
        tied = with_refiled_visits([one.ties for one in stored])
        stored = [replace(one, ties=ties) for one, ties in zip(stored, tied, strict=True)]
        if lacks_links or has_unreadable_visit(stored):
            stored = [*map(_with_unknown_namesake, stored)]
        found = marked_wholes(stored, Lineage([*manifests, *others]), handles, excluded, lacks_links=lacks_links)
        batches = {one.batch_id for one in manifests}
        stated = (ref for ref, wholes in found.items() if any(one.may_be_stated for one in wholes))
        return {ref: found[ref] for ref in stated if ref.batch_id in batches}, stored

    def _by_class(
        self, pid: bytes, handles: RelatedClasses, denied: Collection[bytes]
    ) -> tuple[Wholes, Sequence[LinkedRecord]]:
        """Find the denied classes that each result has beside its own. One that cannot be decrypted may have any."""
        by_labels = cache(partial(handles.denied_results, denied))

        def may_be_denied(entry: ManifestEntry) -> bool:
            return entry.resource_type in RESULT_TYPES and bool(by_labels(entry.labels).keys() - {entry.resource_class})

        def wholes_of(one: LinkedRecord) -> frozenset[Whole]:
            classes = by_labels(one.entry.labels)
            if one.is_readable:
                return frozenset(whole for name in one.ties.classes for whole in classes.get(name, ()))
            return frozenset(whole.by_lost_link() for wholes in classes.values() for whole in wholes)

        manifests = [*self._vault.chart(pid)]
        stored = self._chart(manifests, may_be_denied)
        found = {one.ref: wholes for one in stored if (wholes := wholes_of(one))}
        return joined(found, shared_wholes(self._copies(manifests), manifests, found)), stored

    def _by_copies(self, pid: bytes, periods: Collection[Months]) -> tuple[Wholes, Sequence[LinkedRecord]]:
        copies = self._copies(manifests := [*self._vault.chart(pid)])
        return shared_wholes(copies, manifests, leaf_wholes(copies, periods)), ()

    def _copies(self, manifests: Sequence[Manifest]) -> list[Copies]:
        return loss_copies(manifests, self._vault if self._can_decrypt else None)

    def _chart(
        self, manifests: Sequence[Manifest], is_wanted: Callable[[ManifestEntry], bool] = bool
    ) -> list[LinkedRecord]:
        stored = [one for manifest in manifests for one in self._stored(manifest, is_wanted)]
        return with_carried_links(stored, manifests, self._copies(manifests))

    def _stored(self, manifest: Manifest, is_wanted: Callable[[ManifestEntry], bool]) -> Iterator[LinkedRecord]:
        addresses, sources = manifest.links, manifest.sources
        for entry in (one for one in manifest.entries if one.original is None and is_wanted(one)):
            with self._lock:
                ties = self._ties.get(entry.object)
            if ties is None and (ties := self._read(manifest, entry, addresses.get(entry.index, {}))) is not None:
                with self._lock:
                    self._ties[entry.object] = ties
            source = sources.get(entry.index, "")
            yield LinkedRecord(manifest.ref(entry.index), entry, ties or _by_manifest(entry), ties is not None, source)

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
        links = tuple((tie, structs.replace(one, name=meant.get(one.name, one.name))) for tie, one in ties.links)
        return replace(ties, id=stated.id, names=ties.names | stated.names, links=links)


def _without(manifests: Iterable[Manifest], gone: Collection[RecordRef]) -> list[Manifest]:
    if not gone:
        return [*manifests]
    return [one.without([x.index for x in one.entries if one.ref(x.index) in gone]) for one in manifests]


def _by_manifest(entry: ManifestEntry) -> RecordTies:
    name, visits = entry.resource_id or "", [(Tie.VISIT, Link("Encounter", entry.encounter))] if entry.encounter else []
    return RecordTies(entry.resource_type, name, frozenset([name]), tuple(visits))


def _with_unknown_namesake(record: LinkedRecord) -> LinkedRecord:
    """Tie a visit that may have a number to an unknown visit, because a lost or damaged one may share that number."""
    if record.ties.kind != "Encounter" or (record.is_readable and not record.ties.numbers):
        return record
    return with_link(record, Tie.VISIT, Link("Encounter", UNKNOWN))


def _may_be_same(one: LinkedRecord, other: LinkedRecord) -> bool:
    """Return whether two charts' records with one id count as one record.

    Two servers can have counted to the same id, so they must also share an identifier, unless those cannot be read.
    """
    if is_globally_unique(one.ties.id) or not (one.is_readable and other.is_readable):
        return True
    return any("|" in name for name in one.ties.names & other.ties.names)


def _renamed(record: LinkedRecord, taken: Collection[tuple[str, str]]) -> LinkedRecord:
    """Return a record of another chart, with new names for the types and ids that mean other records in ours."""

    def name(kind: str | None, old: str) -> str:
        return _OTHERS + old if (kind, old) in taken else old

    ties, visit = record.ties, record.entry.encounter
    links = tuple((tie, structs.replace(one, name=name(one.kind, one.name))) for tie, one in ties.links)
    ties = replace(
        ties, id=name(ties.kind, ties.id), names=frozenset(name(ties.kind, x) for x in ties.names), links=links
    )
    return replace(record, ties=ties, entry=structs.replace(record.entry, encounter=visit and name("Encounter", visit)))


def _covers(after: Collection[Whole], before: Collection[Whole]) -> bool:
    """Return whether a record keeps its exclusions, or has been excluded as a record since."""

    def handles(wholes: Collection[Whole]) -> set[bytes]:
        return {x for one in wholes for x in (*one.encounters, *one.records, *one.compartments)}

    def lasting(wholes: Collection[Whole]) -> set[bytes]:
        return handles([one for one in wholes if not one.is_by_loss])  # That doubt ends with the repair.

    is_kept = handles(before) <= handles(after) and lasting(before) <= lasting(after)
    return is_kept or any(one.records and not one.is_in_doubt for one in after)


def _handles_in(manifests: Sequence[Manifest]) -> dict[str, bytes]:
    return {one.name: one.handle for manifest in manifests for one in manifest.handles if one.kind != "label"}
