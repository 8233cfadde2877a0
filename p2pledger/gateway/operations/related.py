"""Fetch the records that a reader's records refer to, or that refer to them, for includes and chains.

Nothing of this is passed upstream as it is. Each step is an ordinary search by the same reader, so consents and scopes
apply to related records exactly as they do to any other.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Collection, Iterable, Sequence
from contextlib import nullcontext
from dataclasses import dataclass, replace
from functools import partial

from p2pledger.client.concurrency import gather
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.definitions import PARAMETERS, patient_filter
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import WHOLE, Parameters
from p2pledger.gateway.search.references import (
    Name,
    filters_for,
    is_canonical,
    name_of,
    names_of_record,
    referring_to,
    short_searches,
)
from p2pledger.gateway.sources.merged import MergedReader, upstream_source
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, is_outage, responses_within
from p2pledger.gateway.upstream.notices import outage_warning
from p2pledger.health.fhir.directory_types import EQUIPMENT
from p2pledger.service.http.errors import RequestError

SEARCHES_AT_ONCE = 8


@dataclass(frozen=True, slots=True)
class Related:
    """Some related records, which the gate has selected."""

    records: Sequence[GrantedRecord] = ()
    warnings: Sequence[str] = ()
    skipped: Sequence[str] = ()
    """The types that cannot be searched for this reader here. An empty name stands for unknown types."""

    @staticmethod
    def of(*parts: "Related | Page") -> "Related":
        """Join the results of several searches, in their order."""
        return Related(
            [record for one in parts for record in one.records],
            [text for one in parts for text in one.warnings],
            [kind for one in parts if isinstance(one, Related) for kind in one.skipped],
        )


@dataclass(frozen=True, slots=True)
class RelatedRecords:
    """Follows references for one request. All methods raise RequestError.

    Where a method takes a `patient`, it searches that patient's chart. With None, it searches across charts.
    """

    interface: Interface
    records: RecordSource
    query: RecordQuery
    base: str | None
    """The base URL of the records' absolute references."""
    skips_outages: bool = False
    """Whether the answer can do without a type that fails. The matches of a chained search cannot."""

    @property
    def _may_list(self) -> bool:
        is_for_one = self.query.caller.patient is not None or self.query.named_purpose == "BTG"
        return self.interface.searches_across_charts and not is_for_one

    def by_chart(
        self, records: Sequence[GrantedRecord], patient: str | None
    ) -> dict[str | None, Sequence[GrantedRecord]]:
        """Group the results of a search for this patient, or for none, by where their related records are found."""
        if patient is None and self._may_list:
            return {None: records}
        found = defaultdict[str | None, list[GrantedRecord]](list)
        for record in records:  # A record may belong to a merged duplicate.
            found[record.patient or patient or self.query.caller.patient].append(record)
        return {**found}

    async def unless_outage(self, kind: str, search: Callable[[], Awaitable[Related]]) -> Related:
        """Search for the related records of one type. In an emergency, a failure of the server becomes a warning."""
        try:
            with responses_within(time_left_s() / 2) if self.skips_outages else nullcontext():
                return await search()
        except RequestError as failure:
            if not (self.skips_outages and is_outage(failure)):
                raise
            return Related(warnings=[outage_warning(kind or "Some")])

    # Forwards

    async def targets(
        self, referrers: Sequence[GrantedRecord], names: Iterable[Name], patient: str | None, filters: Parameters = ()
    ) -> Related:
        """Return the matching records with these names, which the referrers refer to."""
        sent = {name_of(item): (one, item) for one in referrers for item in one.referenced}
        by_type, attached = defaultdict[str, list[str]](list), list[GrantedRecord]()
        for kind, name in sorted(set(names)):
            if (pair := sent.get(f"{kind}/{name}")) is None or not self._types(kind):
                by_type[kind].append(name)
            elif LocalSearch.of(kind, filters).results([pair[1]], lambda item: item.resource):
                attached.append(pair[0].attach(pair[1]))
        steps = [
            partial(self.unless_outage, kind, partial(self._targets, referrers, kind, some, patient, filters))
            for kind, some in by_type.items()
        ]
        return Related.of(gate.select_granted(self.query, attached), *await gather(steps, SEARCHES_AT_ONCE))

    async def equipment(
        self, referrers: Sequence[GrantedRecord], kind: str, ids: Collection[str], filters: Parameters = ()
    ) -> Related:
        """Return those of these devices or schedules that belong to no patient."""
        source = upstream_source(self.records)
        if source is None or kind not in EQUIPMENT or not ids:
            return Related()
        search = partial(source.referenced, self.query, referrers, kind, ids, filters)
        return await self.unless_outage(kind, partial(_if_possible, search))

    async def _targets(
        self, referrers: Sequence[GrantedRecord], kind: str, names: list[str], patient: str | None, filters: Parameters
    ) -> Related:
        ids, source = [one for one in names if not is_canonical(one)], self._source_of(kind)
        if not self._types(kind) or source not in ("chart", "directory"):
            return Related(skipped=[kind])
        if source == "directory":
            urls = {(kind, one) for one in names if is_canonical(one)}
            by_id = await _attempt(kind, partial(self.records.referenced, self.query, referrers, kind, ids, filters))
            return Related.of(by_id, await self._by_url(kind, urls, filters))
        if patient is None:
            found = await self._across_charts(referrers, kind, [*filters_for(ids), *filters]) if ids else Related()
        elif kind == "Patient":
            found = await self._patients(patient, ids, filters)
        else:
            found = await self._in_chart(kind, patient, [*filters_for(ids), *filters]) if ids else Related()
            found = _preferring_chart(patient, found)
        shared = await self.equipment(referrers, kind, _missing(ids, found), filters)
        found = Related.of(found, shared)
        if not (left := _missing(ids, found)):
            return Related(found.records, found.warnings)
        if patient is None or not kind:
            return found
        return Related.of(found, await self._in_other_charts(kind, [*filters_for(left), *filters]))

    async def _patients(self, patient: str, ids: Sequence[str], filters: Parameters) -> Related:
        """Return the Patients with these ids in one chart, which has one for each vault that holds a part of it."""
        if patient not in ids and (not ids or upstream_source(self.records) is not None):
            return Related()
        found = await self._in_chart("Patient", patient, filters)
        named = [one for one in found.records if one.item.resource.get("id") in ids]
        return found if patient in ids and not named else replace(found, records=named)

    async def _by_url(self, kind: str, urls: set[Name], filters: Parameters) -> Related:
        if not urls or "url" not in PARAMETERS[kind]:
            return Related()
        parameters = [*filters_for(url for _, url in urls), *filters]
        found = await _attempt(kind, partial(self.records.search_directory, self.query, kind, parameters, WHOLE))
        named = [one for one in found.records if not urls.isdisjoint(names_of_record(one.item))]
        return Related(named, found.warnings, found.skipped)

    # Backwards

    async def referrers(
        self, targets: Sequence[GrantedRecord], kind: str, name: str, patient: str | None, filters: Parameters = ()
    ) -> Related:
        """Return the matching records of one type that refer to the targets by the search parameter `name`."""
        parameter = PARAMETERS[kind][name]
        targets = [one for one in targets if parameter.may_refer_to(one.item.resource_type)]
        if not targets:
            return Related()
        if not self.query.caller.scopes.cover(kind, "s"):  # A read scope does not allow listing.
            return Related(skipped=[kind])
        parameters = [(name, ",".join(referring_to((one.item for one in targets), parameter))), *filters]
        in_directory = partial(self.records.search_directory, self.query, kind, parameters, WHOLE)
        if self._source_of(kind) == "directory":
            return await _attempt(kind, in_directory)
        has_patients = any(one.item.resource_type == "Patient" for one in targets)
        if patient is None and has_patients and isinstance(self.records, MergedReader):
            found = await self._in_each_chart(targets, kind, parameters)  # Other sources answer about one patient only.
            return Related.of(found, await self._outside_charts(targets, kind, parameters))
        if patient is None and self._may_list:
            return await self._across_charts(targets, kind, parameters)
        found = Related(skipped=[kind]) if patient is None else await self._in_chart(kind, patient, parameters)
        if kind in EQUIPMENT and self.interface.searches_across_charts and not (has_patients or self._may_list):
            return Related.of(found, await _if_possible(in_directory))
        return Related.of(found, await self._outside_charts(targets, kind, parameters))

    async def whole_charts(self, patients: Sequence[GrantedRecord]) -> Related:
        """Return all records of these Patients, with one search for each."""
        kinds, scopes = self.interface.chart_types, self.query.caller.scopes
        types = [
            one for one in kinds if scopes.cover(one, "s") and "search-type" in self.interface.types[one].interactions
        ]
        search = partial(self.records.search, self.query, types)
        steps = [
            partial(_attempt, "", partial(search, one.patient, (), WHOLE)) for one in patients if one.patient and types
        ]
        return Related.of(Related(skipped=[""] * (len(types) < len(kinds))), *await gather(steps, SEARCHES_AT_ONCE))

    def in_lists(self, records: Sequence[GrantedRecord]) -> "tuple[RelatedRecords, list[GrantedRecord]]":
        """Return our own server alone, with those of these records whose referrers it can list across charts."""
        source, merged = upstream_source(self.records), self.records
        if source is None or not self._may_list:
            return self, []
        own = [one for one in records if not isinstance(merged, MergedReader) or merged.is_own(one.item)]
        return replace(self, records=source), own

    # Searching

    async def _in_chart(self, kind: str, patient: str, parameters: Parameters) -> Related:
        search = partial(self.records.search, self.query, self._types(kind), patient)
        return Related.of(*[await _attempt(kind, partial(search, some, WHOLE)) for some in short_searches(parameters)])

    async def _in_each_chart(self, records: Sequence[GrantedRecord], kind: str, parameters: Parameters) -> Related:
        patients = dict.fromkeys(one.patient for one in records if one.patient is not None)
        steps = [partial(self._in_chart, kind, patient, parameters) for patient in patients]
        return Related.of(*await gather(steps, SEARCHES_AT_ONCE))

    async def _across_charts(self, records: Sequence[GrantedRecord], kind: str, parameters: Parameters) -> Related:
        """Search all charts at once, or those of these records one by one if the server insists on a patient."""
        if not self._may_list:
            return Related(skipped=[kind])
        try:
            return Related.of(await self.records.across_charts(self.query, kind, parameters, WHOLE))
        except RequestError as failure:
            if failure.fault in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM) and any(one.patient for one in records):
                return await self._in_each_chart(records, kind, parameters)
            if failure.fault.status not in (403, 404):
                raise
            return Related(skipped=[kind])

    async def _outside_charts(self, targets: Sequence[GrantedRecord], kind: str, parameters: Parameters) -> Related:
        """Return the referrers that do not name the targets' patients, such as a worklist or a newborn's stay."""
        own, listed = self.in_lists(targets)
        source, name = upstream_source(own.records), parameters[0][0]
        is_complete = name in ("patient", patient_filter(kind, "")[0]) or (kind, name) == ("Provenance", "target")
        is_complete |= name == "subject" and all(one.item.resource_type == "Patient" for one in targets)
        if source is None or not listed or is_complete or not source.upstream.traits.can_search(kind, name):
            return Related()
        patients = {one.patient for one in listed if one.patient is not None}
        return await _if_possible(partial(source.outside_charts, self.query, kind, parameters, patients))

    async def _in_other_charts(self, kind: str, parameters: Parameters) -> Related:
        source = upstream_source(self.records)
        if source is None or not self._may_list:
            return Related()
        return await _if_possible(partial(source.across_charts, self.query, kind, parameters, WHOLE))

    def _types(self, kind: str) -> list[str]:
        """Return this type, or every chart type if it is empty, as far as the token covers them."""
        named = (kind,) if kind else self.interface.chart_types
        return [one for one in named if self.query.caller.scopes.show_type(one)]

    def _source_of(self, kind: str) -> str | None:
        served = self.interface.types.get(kind)
        return "chart" if not kind else None if served is None else served.source


def _preferring_chart(patient: str, found: Related) -> Related:
    """Leave out a merged chart's record if the referrers' own chart has one with that id, as it can in a vault."""
    own = {name_of(one.item) for one in found.records if one.patient == patient}
    return replace(found, records=[x for x in found.records if x.patient == patient or name_of(x.item) not in own])


def _missing(ids: Sequence[str], found: Related) -> list[str]:
    present = {one.item.resource.get("id") for one in found.records}
    return [one for one in ids if one not in present]


async def _attempt(kind: str, search: Callable[[], Awaitable[Page]]) -> Related:
    """Run a search, and note its type as skipped if it is not allowed or not served."""
    try:
        return Related.of(await search())
    except RequestError as failure:
        if failure.fault.status not in (403, 404):
            raise
        return Related(skipped=[kind])


async def _if_possible(search: Callable[[], Awaitable[Page]]) -> Related:
    """Run a search without a patient, which finds nothing on a server that searches only within charts."""
    try:
        return Related.of(await search())
    except RequestError as failure:
        if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM) and failure.fault.status != 404:
            raise
        return Related()
