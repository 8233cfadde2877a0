"""Compute the handles by which consents refer to upstream records. Records in a vault have the same handles.

Only the custodian can compute a handle, so the custodian service is asked for those that are not cached yet. Handles
depend on the records that the upstream server returned, never on the search that found them.
"""

from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import suppress
from dataclasses import replace
from datetime import UTC, datetime
from functools import lru_cache, partial
from typing import TypeAlias, get_args

from cachetools import LRUCache
from msgspec import structs

from p2pledger.custodian.ingest.exclusions import excluded, excluded_months
from p2pledger.custodian.ingest.seal import compartment_name
from p2pledger.gateway.labels.belonging import Surroundings
from p2pledger.gateway.labels.lookup import LabelLookup
from p2pledger.gateway.labels.origins import Origins
from p2pledger.gateway.precheck.chart import NamedByConsents
from p2pledger.gateway.single_flight import SingleFlight
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.consent.contracts import Consent, PolicyException
from p2pledger.health.consent.record_versions import explained
from p2pledger.health.fhir.belonging import ChartGraph
from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.health.fhir.compartments import CLASSES, RELATED_CLASSES, ResourceClass, class_of, further_classes
from p2pledger.health.fhir.origins import IN_THE_NAME_OF, NO_ENCOUNTER, UNKNOWN, OriginResolver
from p2pledger.health.fhir.sensitivity import UNRESOLVED, Label
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.records.commitments import AUTHORS_MAX, RecordRef, record_handle
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.codec import Value
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Rejected
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.consent_names import upstream_ref
from p2pledger.records.manifest import LASTING, copies_name, encounter_name
from p2pledger.records.wholes import Whole, class_among, denied_classes
from p2pledger.records.wire.custodian_wire import HANDLE_NAME_MAX, HandleKind

_CHARTS_MAX = 4_096
HandleName: TypeAlias = tuple[HandleKind, str]
DUMMY_NAME: HandleName = ("class", "dummy")
"""A dummy name that is requested when no handle is missing, so that every record causes exactly one request."""
_COMMON: tuple[HandleName, ...] = (
    *(("compartment", one) for one in CLASSES),
    *(("class", one) for one in CLASSES),
    *(("label", one) for one in (*get_args(Label), UNRESOLVED) if one != "N"),
)
"""The handles that suffice to check any record against plain consents."""
_PREFETCHED: HandleName = ("class", "")
"""The entry that marks a chart whose common handles are cached."""
_NOTHING_NAMED = NamedByConsents.of(())
MakeHandles: TypeAlias = Callable[[bytes, Sequence[HandleName]], Awaitable[Sequence[bytes]]]
"""Returns the handles for a pid and some names, in the order of the names."""


class CompartmentHandles:
    """Computes the index entries of one organisation's records."""

    def __init__(
        self,
        organisation: bytes,
        make: MakeHandles,
        upstream: Upstream | None = None,
        tells_reasons: Callable[[], bool] = bool,
    ) -> None:
        """`tells_reasons` says whether the chain distinguishes implied labels (`sensitivity.by_reason`)."""
        self._tells_reasons = tells_reasons
        self._organisation, self._make, self._upstream = organisation, make, upstream
        self._charts = LRUCache[bytes, dict[HandleName, bytes]](_CHARTS_MAX)
        """The cached handles, by pid. A handle never changes."""
        self._ordinary = LRUCache[tuple[bytes, str, int], ChartIndex](_CHARTS_MAX)
        self._flights = SingleFlight()

    async def index(
        self,
        pid: bytes,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
        lookup: LabelLookup | None = None,
    ) -> ChartIndex:
        """Return an entry for each record, in order, given their labels. Errors of the custodian service propagate.

        The records' `lookup` is needed if the consents name visits or exclude records.
        """
        handles, named = self._handles(pid), NamedByConsents.of(consents)
        origins, hidden, around = Origins(OriginResolver.of(items)), Whole.excluded_by(consents), None
        if hidden or named.encounters:
            assert lookup is not None, "these consents cannot be applied to a record by itself"
            around = await lookup.surroundings(items, hidden)
        if self._upstream is not None and named.authors:
            refused = await origins.fetch_roles(self._upstream, items)
            if lookup is not None:
                lookup.refused_roles |= refused
        builder = _EntryBuilder(
            handles,
            set(),
            excluded(consents),
            excluded_months(consents),
            _denials(consents),
            origins,
            limits_classes(consents),
            denied_classes(consents),
            named,
            self._tells_reasons(),
            around,
            hidden,
        )
        entries = builder.entries(items, labels, self._organisation)
        if not builder.missing:
            await self._make(pid, [DUMMY_NAME])
        while names := sorted(builder.missing):  # Which handles a record needs can depend on other handles.
            handles.update(zip(names, await self._make(pid, names), strict=True))
            builder.missing.clear()
            entries = builder.entries(items, labels, self._organisation)
        return ChartIndex(pid, self._organisation, entries)

    async def belonging_to(
        self, pid: bytes, hidden: Whole, items: Sequence[ExtractedResource], lookup: LabelLookup
    ) -> set[int]:
        """Return the positions of another chart's records that belong to what this patient hides.

        A record whose visit is merely unclear is not among them, unless a correction or a failed lookup is the cause.
        """
        around, handles = await lookup.surroundings(items, hidden, is_separated=True), self._handles(pid)
        builder = structs.replace(self._plain_builder(pid, ()), hidden=hidden)
        wholes = builder.wholes(around)
        if names := sorted(builder.missing):
            handles.update(zip(names, await self._make(pid, names), strict=True))
            wholes = structs.replace(builder, handles=handles).wholes(around)
        return {at for at in range(len(items)) if at in around.incomplete or any(x.may_be_stated for x in wholes[at])}

    def without_doubt(self, index: ChartIndex) -> ChartIndex:
        """Return an index as it would be if every unclear visit and author had turned out not to be excluded."""
        known = self._handles(index.pid).get
        return index.without_doubt(known(("author", UNKNOWN), b""), known(("encounter", encounter_name(UNKNOWN)), b""))

    def with_author(self, index: ChartIndex, roles: Collection[str], author: bytes) -> ChartIndex:
        """Return an index as it would be if these roles had turned out to be this author's."""
        known = self._handles(index.pid).get
        unresolved = {known(("author", one)) for one in roles}

        def resolved(entry: IndexEntry) -> IndexEntry:
            if unresolved.isdisjoint(entry.authors):
                return entry
            others = (one for one in entry.authors if one not in unresolved and one != known(("author", UNKNOWN)))
            return replace(entry, authors=tuple(sorted({author, *others})))

        return replace(index, entries=tuple(map(resolved, index.entries)))

    async def of_type(self, pid: bytes, resource_type: str) -> ChartIndex:
        """Return the index of an imaginary normal record, so that a request that finds nothing can be logged."""
        return await self.index(pid, [_ordinary(resource_type)], (), [("N",)])

    # For plain consents (see `is_plain`)

    def has(self, pid: bytes) -> bool:
        """Return whether a chart's common handles are cached, so that `prefetch` would make no request."""
        return _PREFETCHED in self._charts.get(pid, ())

    async def prefetch(self, pid: bytes) -> None:
        """Fetch the handles that every chart has. The request is the same whatever this chart contains."""
        if not self.has(pid):
            made = await self._flights.run(pid, partial(self._make, pid, _COMMON))
            self._handles(pid).update([*zip(_COMMON, made, strict=True), (_PREFETCHED, b"")])

    async def classes(self, pid: bytes) -> list[tuple[bytes, bytes]]:
        """Return the handles of each class's normal compartment, and of the class itself."""
        await self.prefetch(pid)
        handles = self._handles(pid)
        return [(handles["compartment", one], handles["class", one]) for one in CLASSES]

    def draft_index(
        self,
        pid: bytes,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
    ) -> ChartIndex:
        """Return entries that suffice to predict decisions, without any request. Call `prefetch` first.

        Sensitive compartments may have placeholders, because fetching a hidden record's handle would reveal it.
        """
        builder = self._plain_builder(pid, consents)
        entries = builder.entries(items, labels, self._organisation)
        assert all(kind == "compartment" and "/" in name for kind, name in builder.missing), (
            "a deciding handle is missing"
        )
        return ChartIndex(pid, self._organisation, entries)

    async def plain_index(
        self,
        pid: bytes,
        items: Sequence[ExtractedResource],
        consents: Sequence[Consent],
        labels: Sequence[Sequence[str]],
    ) -> ChartIndex:
        """Return entries without placeholders, for records that the reader may see."""
        await self.prefetch(pid)
        builder = self._plain_builder(pid, consents)
        entries = builder.entries(items, labels, self._organisation)
        if names := sorted(builder.missing):
            builder.handles.update(zip(names, await self._make(pid, names), strict=True))
            entries = builder.entries(items, labels, self._organisation)
        return ChartIndex(pid, self._organisation, entries)

    async def plain_of_type(self, pid: bytes, resource_type: str) -> ChartIndex:
        """Return the index of an imaginary normal record, like `of_type`."""
        await self.prefetch(pid)
        key = pid, resource_type, _this_month()[0]
        if (index := self._ordinary.get(key)) is None:
            index = self._ordinary[key] = await self.plain_index(pid, [_ordinary(resource_type)], (), [("N",)])
        return index

    def _plain_builder(self, pid: bytes, consents: Sequence[Consent]) -> "_EntryBuilder":
        handles, denials, is_limited = self._handles(pid), _denials(consents), limits_classes(consents)
        denied, tells_reasons = denied_classes(consents), self._tells_reasons()
        return _EntryBuilder(handles, set(), (), (), denials, None, is_limited, denied, _NOTHING_NAMED, tells_reasons)

    def _handles(self, pid: bytes) -> dict[HandleName, bytes]:
        return self._charts.setdefault(pid, {})


@lru_cache(maxsize=256)
def _ordinary(resource_type: str) -> ExtractedResource:
    """Return a record that no consent names. An Encounter without an id would count as an unknown visit."""
    return ExtractedResource(0, resource_type.encode(), {"resourceType": resource_type, "id": "(none)"})


def is_plain(consents: Sequence[Consent]) -> bool:
    """Return whether these consents decide only by a record's class, month and labels."""
    if NamedByConsents.of(consents) != _NOTHING_NAMED or excluded(consents) or excluded_months(consents):
        return False
    terms = (one.terms for one in consents if one.revoked is None)
    return all(one.compartments is None or (one.base == "permit" and one.labels == ()) for one in terms)


def has_readable_date(item: ExtractedResource) -> bool:
    """Return False if the record has a clinical date that is malformed or out of range."""
    try:
        months_of(item.resource)
    except Rejected:
        return False
    return True


def limits_classes(consents: Sequence[Consent]) -> bool:
    """Return whether a consent that is not revoked, or one of its exceptions, names classes or compartments."""
    terms = [one.terms for one in consents if one.revoked is None]
    named = [(one.classes, one.compartments) for one in terms]
    named += [(part.classes, part.compartments) for one in terms for part in one.exceptions]
    return any(limits != (None, None) for limits in named)


def _class_and_months(item: ExtractedResource) -> tuple[ResourceClass, tuple[int, int] | None]:
    """Return the record's class, and its first and last month if it has a readable date."""
    with suppress(Rejected):
        return class_of(item.resource), months_of(item.resource)
    return class_of(item.resource), None


def _ref_by_content(item: ExtractedResource) -> RecordRef:
    return RecordRef(sha256(item.data)[:16], 0)


def _plain_entry(item: ExtractedResource, of_class: bytes, compartment: bytes, month: int) -> IndexEntry:
    ref, resource_class = item.derived(_ref_by_content), item.derived(_class_and_months)[0]
    return IndexEntry(ref, resource_class, of_class, (compartment,), (), (), None, month)


def _this_month() -> tuple[int, int]:
    now = datetime.now(UTC)
    return (now.year * 100 + now.month,) * 2


def _denials(consents: Sequence[Consent]) -> list[PolicyException]:
    """Return the exceptions by which these consents exclude records."""
    permits = (one.terms for one in consents if one.revoked is None and one.terms.base == "permit")
    return [exception for terms in permits for exception in terms.exceptions]


class _EntryBuilder(Value, frozen=True):
    """Computes index entries from the cached handles, and collects the names of the handles that are missing."""

    handles: dict[HandleName, bytes]
    missing: set[HandleName]
    """The names whose handles were needed but not cached. If there are any, the entries must be computed again."""
    excluded: Collection[bytes]
    excluded_months: Collection[Months]
    denials: Sequence[PolicyException]
    origins: Origins | None
    """None for plain consents, which name no author, encounter, record or period."""
    limits_classes: bool
    denied_classes: Collection[bytes]
    named: NamedByConsents
    tells_reasons: bool
    around: Surroundings | None = None
    hidden: Whole = Whole()
    """The visits and records that the consents exclude."""

    def of(self, kind: HandleKind, name: str) -> bytes:
        if len(name) > HANDLE_NAME_MAX:
            name = sha256(name.encode()).hex()  # No consent can contain so long a name.
        found = self.handles.get((kind, name))
        if found is None:
            self.missing.add((kind, name))
        return found or sha256(name.encode())[:16]

    def entries(
        self, items: Sequence[ExtractedResource], labels: Sequence[Sequence[str]], organisation: bytes
    ) -> tuple[IndexEntry, ...]:
        """Return the entries in order, and collect all missing names on the way."""
        entries = tuple(self.entry(item, own, organisation) for item, own in zip(items, labels, strict=True))
        if (around := self.around) is None:
            return entries
        wholes = self.wholes(around)
        return tuple(
            replace(one, encounter=self._declared_visit(around.graph, place), wholes=one.wholes | wholes[place])
            for place, one in enumerate(entries)
        )

    def wholes(self, around: Surroundings) -> list[set[Whole]]:
        """Return the excluded visits and records that each record of a graph belongs to."""
        by_name, by_visit = partial(self._by_name, around), partial(self._by_visit, around)
        return around.graph.hidden_with(by_name, by_visit, lambda one: one.is_in_doubt)

    def entry(self, item: ExtractedResource, labels: Sequence[str], organisation: bytes) -> IndexEntry:
        resource_class, months = item.derived(_class_and_months)
        first, last = months or _this_month()
        if labels == ("N",) and self.origins is None and not self.limits_classes:  # Most records of most charts.
            handles = self.of("class", resource_class), self.of("compartment", resource_class)
            return item.derived(_plain_entry, *handles, first)
        # Consents name the compartments of upstream records by their labels in capitals.
        reasons, labels = labels, sorted(label.upper() for label in labels)
        compartment = self.of("compartment", compartment_name(resource_class, labels))
        further = list(self._exclusion_handles(item, first, last)) if self.excluded or self.excluded_months else []
        related = RELATED_CLASSES.get(item.resource_type, ()) if self.limits_classes else ()
        further += (self.of("compartment", compartment_name(one, labels)) for one in related)
        label_handles = {self._label(label) for label in reasons if label != "N"}
        if UNRESOLVED in labels:  # It could have any label, so every exception for a label or compartment applies.
            label_handles.update(one.labels[0] for one in self.denials if one.labels)
            further += (one.compartments[0] for one in self.denials if one.compartments)
        return IndexEntry(
            ref=self._ref(item),
            resource_class=resource_class,
            class_handle=self.of("class", resource_class),
            compartments=(compartment, *dict.fromkeys(further)),
            labels=tuple(sorted(label_handles)),
            authors=() if self.origins is None else self._authors(item, self.origins) or (organisation,),
            encounter=None if self.origins is None else self._visit(self.origins.resolver.encounter(item.resource)),
            month=first,
            related_classes=tuple(self.of("class", one) for one in related),
            wholes=frozenset(self._by_classes(item, labels) if self.denied_classes else ()),
        )

    def _by_classes(self, item: ExtractedResource, labels: Sequence[str]) -> Iterator[Whole]:
        for name in further_classes(item.resource):
            compartment = self.of("compartment", compartment_name(name, labels))
            yield from class_among(self.denied_classes, self.of("class", name), [compartment])

    def _label(self, label: str) -> bytes:
        """Return a label's handle. An implied label has one of its own, so that a permission for PSY needs no R."""
        handle = self.of("label", label.upper())
        return explained(handle) if self.tells_reasons and label.islower() else handle

    def _ref(self, item: ExtractedResource) -> RecordRef:
        """Return a reference for the record.

        If consents name records, all its versions get the reference that they use.
        """
        if not self.named.records:
            return item.derived(_ref_by_content)
        return upstream_ref(self.of("author", copies_name(f"{item.resource_type}/{item.resource.get('id') or ''}")))

    def _authors(self, item: ExtractedResource, origins: Origins) -> tuple[bytes, ...]:
        """Return the handles of a record's authors.

        A consent that names a person applies whoever employs them, so an employer is included only if a consent names
        it.
        """
        found = {name: self.of("author", name) for name in origins.resolver.authors(item.resource, AUTHORS_MAX)}
        return tuple(
            sorted({one for name, one in found.items() if one in self.named.authors or name[:1] != IN_THE_NAME_OF})
        )

    def _visit(self, name: str) -> bytes:
        return self.of("encounter", encounter_name(name))

    def _declared_visit(self, graph: ChartGraph, place: int) -> bytes:
        """Return the one handle that a request declares for a record's visit and those that enclose it."""
        nested = [*map(self._visit, graph.visits(place) or [NO_ENCOUNTER])]
        if graph.has_several_visits(place):  # A permission for one of them does not cover it.
            return self._visit(NO_ENCOUNTER)
        excluded = [one for one in nested if one in self.hidden.encounters]
        return next(iter(excluded or [one for one in reversed(nested) if one in self.named.encounters] or nested))

    def _by_visit(self, around: Surroundings, place: int) -> set[Whole]:
        visits = around.graph.visits(place) if self.hidden.encounters else []
        found = self.hidden.visits_among(self._visit(one) for one in visits if one != UNKNOWN)
        if UNKNOWN in visits:
            found.add(Whole(self.hidden.encounters).in_doubt(is_corrected=around.graph.is_corrected(place)))
        return found

    def _by_name(self, around: Surroundings, place: int) -> set[Whole]:
        record, found = around.graph.records[place], {self.hidden.in_doubt()} if place in around.incomplete else set()
        if self.hidden.records:
            ref = upstream_ref(copies := self.of("author", copies_name(f"{record.kind}/{record.id}")))
            found |= self.hidden.record_among(record_handle(ref.batch_id, ref.index), copies)
        return found

    def _exclusion_handles(self, item: ExtractedResource, first: int, last: int) -> Iterator[bytes]:
        """Yield the extra handles of a record that is excluded by name, or that lasts into an excluded period."""
        if self.excluded:
            name = copies_name(f"{item.resource_type}/{item.resource.get('id') or ''}")
            copies = self.of("author", name)
            if copies in self.excluded:
                yield copies
        if any(first < start <= last for start, _ in self.excluded_months):
            yield self.of("author", LASTING)
