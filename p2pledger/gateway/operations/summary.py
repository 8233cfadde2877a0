"""Collect the records of an International Patient Summary, by ordinary searches in the reader's name."""

from collections.abc import Collection, Mapping, Sequence
from contextlib import AbstractContextManager, suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf

import trio

from p2pledger.client.times import instant
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page, Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.operations.summary_documents import Quotation, SummaryDocuments
from p2pledger.gateway.operations.summary_results import UNFINISHED, ResultScan
from p2pledger.gateway.operations.summary_sections import (
    NEWEST_MAX,
    SECTIONS,
    Search,
    Section,
    SummaryChart,
    SummaryRecord,
    SummaryRow,
    product_target,
)
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.paging import PAGE_MAX, WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.sources.merged import upstream_source
from p2pledger.gateway.sources.source import RecordSource, damage_among
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.gateway.upstream.client import is_outage, responses_within
from p2pledger.gateway.upstream.notices import incomplete_warning, outage_warning
from p2pledger.health.fhir.clinical.codes import CODES, LOINC, SNOMED
from p2pledger.health.fhir.clinical.documents import QUOTED
from p2pledger.health.fhir.clinical.elements import text
from p2pledger.health.fhir.clinical.results import contained_results
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.primitives.durations import DAY_MS
from p2pledger.service.http.errors import RequestError

_ESSENTIAL = (
    "Condition", "AllergyIntolerance", "MedicationStatement", "MedicationRequest", "Immunization", "DeviceUseStatement",
    "Device", "Flag", "Consent",
)  # fmt: skip
"""These types are fetched together in one access, so that a failure in a longer search cannot lose them."""
_DIRECTIVE_TYPES = ",".join(
    f"{system}|{code}"
    for system, table in ((LOINC, "directiveLoinc"), (SNOMED, "directiveSnomed"))
    for code in sorted(CODES[table])
)
_SUMMARY_TYPES = ",".join(f"{LOINC}|{code}" for code in sorted(CODES["summaryLoinc"]))
_NEWEST_FIRST = ("_sort", "-date")
_RECENT_MS = 30 * DAY_MS
_SPARE_S = 1.0
"""The time that is reserved for writing the summary, however slow a source is."""
_FAILED = "Some records for this section could not be retrieved."
_NO_SCOPE = "Your access token does not allow all record types of this section."
_NO_DOCUMENTS = "Your access token does not allow documents, which may have further entries."
_SAME_ID = "Some records could not be listed, because others have the same id."


@dataclass(frozen=True, slots=True)
class SectionContent:
    """The records and warnings that were found for one section."""

    section: Section
    rows: Sequence[SummaryRow]
    warnings: Sequence[str]
    quotations: Sequence[Quotation] = ()


@dataclass(frozen=True, slots=True)
class ReleasedSummary:
    """The released records of one summary, and the sections that they belong to."""

    released: Released
    patient: str
    sections: Sequence[SectionContent]
    author: Mapping[str, object]
    """A Reference to the gateway's organisation."""
    now_ms: int


@dataclass(frozen=True, slots=True)
class _Found:
    records: Sequence[GrantedRecord] = ()
    warnings: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class SummaryRecords:
    """Runs the searches for one summary."""

    interface: Interface
    records: RecordSource
    query: RecordQuery
    patient: str
    base: str | None
    """The base URL of the records' absolute references."""

    async def collect(self, author: Mapping[str, object]) -> ReleasedSummary:
        """Search for the records and release them. Raise RequestError as a search does."""
        essential = await self._search(["Patient", *filter(self._is_allowed, _ESSENTIAL)], (), WHOLE)
        included = IncludedRecords(self.interface, self.records, self.query, self.base)
        found: dict[Search, _Found] = {
            "essential": _Found(essential.records, essential.warnings),
            "devices": await self._fetch_products(included, essential.records, "Device"),
            "drugs": await self._fetch_products(included, essential.records, "Medication"),
            "orders": await self._optional("ServiceRequest", [("status", "active")], PAGE_MAX),
            "results": await self._results(),
            "directives": await self._optional("DocumentReference", [("type", _DIRECTIVE_TYPES)], NEWEST_MAX),
            "procedures": await self._optional("Procedure", [_NEWEST_FIRST], NEWEST_MAX),
            "documents": await self._documents(),
            "reports": await self._optional("DiagnosticReport", [_NEWEST_FIRST], NEWEST_MAX),
        }
        granted = {name_of(one.item): one for some in found.values() for one in some.records}
        products = self._products(included, essential.records)
        chart = self._chart([*granted.values()], products, str(author["display"]))
        charts = {one.grant.pid for one in granted.values()}
        documents = SummaryDocuments(chart, partial(self._binary, charts))
        with _in_spare_time(), self._sharing_time():
            await documents.read()
        quoted = {code: [*documents.quotations(code)] for code in QUOTED}
        sections = [
            SectionContent(one, one.rows(chart), self._warnings(one, found, granted), quoted.get(one.code, ()))
            for one in SECTIONS
        ]
        quotations = [one for some in quoted.values() for one in some]
        rows = [row for one in sections for row in one.rows] + [row for one in quotations for row in one.rows]
        targets = (product_target(row.record.resource, self.base) for row in rows)
        shown = [*self._patient_in(essential), *(granted[row.record.name] for row in rows)]
        shown += (granted[one.record.name] for one in quotations)
        shown += (documents.files[one.record] for one in quotations if one.record in documents.files)
        shown += (products[name] for name in map("/".join, filter(None, targets)) if name in products)
        page = gate.select_granted(self.query, [*{name_of(one.item): one for one in shown}.values()])
        released = await gate.release(self.query, LogEntry("operation"), page)
        return ReleasedSummary(released, self.patient, sections, author, self.query.now_ms)

    def _chart(
        self, records: Sequence[GrantedRecord], products: Mapping[str, GrantedRecord], ours: str
    ) -> SummaryChart:
        ranking = Ranking()
        described = [
            SummaryRecord(name_of(one.item), one.item.resource, _hospital_of(one) or ours)
            for one in ranking.merged(records, lambda one: ranking.rank(one.item.resource))
        ]
        described += [replace(one, resource=inner) for one in described for inner in contained_results(one.resource)]
        resources = {name: one.item.resource for name, one in products.items()}
        return SummaryChart(described, self.query.now_ms, resources, self.base)

    def _patient_in(self, page: Page) -> list[GrantedRecord]:
        """Return the Patient that was asked for. A chart may also have that of a merged duplicate or another vault."""
        patients = [one for one in page.records if one.item.resource_type == "Patient"]
        return sorted(patients, key=lambda one: one.item.resource.get("id") != self.patient)[:1]

    def _is_allowed(self, resource_type: str) -> bool:
        return self.query.caller.scopes.cover(resource_type, "s")

    def _warnings(
        self, section: Section, found: Mapping[Search, _Found], granted: Mapping[str, GrantedRecord]
    ) -> list[str]:
        warnings = [warning for search in section.searches for warning in found[search].warnings]
        if not all(map(self._is_allowed, section.types)):
            warnings.append(_NO_SCOPE)
        items = (one.item for search in section.searches for one in found[search].records)
        if any(one.resource_type in section.types and one.data != granted[name_of(one)].item.data for one in items):
            warnings.append(_SAME_ID)
        return list(dict.fromkeys(warnings))

    async def _search(self, types: Sequence[str], filters: Parameters, part: Slice) -> Page:
        return await self.records.search(self.query, types, self.patient, filters, part)

    async def _optional(self, resource_type: str, filters: Parameters, count_max: int) -> _Found:
        """Search for records that the summary can do without. A failure becomes a warning."""
        if not self._is_allowed(resource_type):
            return _Found()
        with _in_spare_time(), self._sharing_time():
            try:
                page = await self._search([resource_type], filters, Slice(0, count_max, enough=PAGE_MAX))
            except RequestError as failure:
                has_failed = failure.fault.status != 404 or await self._is_listed(resource_type)
                return _Found((), [_FAILED] if has_failed else [])
            cut = [f"Only {count_max} records were considered."] if page.is_cut or page.total > count_max else []
            return _Found(page.records, [*page.warnings, *cut])
        return _Found((), [_FAILED])

    async def _is_listed(self, resource_type: str) -> bool:
        """Return whether our upstream server says that it has a type. Otherwise, status 404 means that it has none."""
        source = upstream_source(self.records)
        return source is not None and resource_type in await source.upstream.listed_types()

    async def _documents(self) -> _Found:
        """Search for the newest documents and, if there are more, for the newest summaries among them."""
        if not self._is_allowed("DocumentReference"):
            return _Found((), [_NO_DOCUMENTS])
        found = [await self._optional("DocumentReference", [_NEWEST_FIRST], NEWEST_MAX)]
        if len(found[0].records) == NEWEST_MAX:
            found += [await self._optional("DocumentReference", [("type", _SUMMARY_TYPES), _NEWEST_FIRST], NEWEST_MAX)]
        if "Composition" in self.interface.types:
            found += [await self._optional("Composition", [_NEWEST_FIRST], NEWEST_MAX)]
        warnings = [f"Documents: {warning}" for one in found for warning in one.warnings]
        return _Found([record for one in found for record in one.records], warnings)

    async def _binary(self, charts: Collection[bytes | None], identifier: str) -> Page:
        """Read a file of this patient. A link to a file in another chart must not bring its allergies into hers."""
        if not self.query.caller.scopes.cover("Binary", "r"):
            raise RequestError(NOT_FOUND)
        page = await self.records.read(replace(self.query, chart=self.patient), "Binary", identifier)
        return replace(page, records=tuple(x for x in page.records if x.grant.pid in charts))

    async def _results(self) -> _Found:
        if not self._is_allowed("Observation"):
            return _Found()
        scan = ResultScan(partial(self._search, ["Observation"]), instant(self.query.now_ms - _RECENT_MS)[:10])
        with _in_spare_time(), self._sharing_time(), suppress(RequestError):
            await scan.run()
            return _Found([*scan.found.values()], [*scan.warnings, *([] if scan.is_complete else [UNFINISHED])])
        return _Found([*scan.found.values()], [*scan.warnings, _FAILED])

    async def _fetch_products(self, included: IncludedRecords, records: Sequence[GrantedRecord], kind: str) -> _Found:
        """Add to `included` the medications or devices that these records refer to. Return only a failure's warning."""
        targets = (product_target(one.item.resource, self.base) for one in records)
        if not (wanted := [one for one in targets if one and one[0] == kind]):
            return _Found()
        with _in_spare_time(), self._sharing_time():
            try:
                await included.add_by_id(records, wanted, self.patient)
            except RequestError as failure:
                return _Found((), [_FAILED] if is_outage(failure) else [])
            has_failed = outage_warning(kind) in included.warnings or incomplete_warning(kind) in included.warnings
            return _Found((), [_FAILED] if has_failed else damage_among(included.warnings))
        return _Found((), [_FAILED])

    def _products(self, included: IncludedRecords, records: Sequence[GrantedRecord]) -> dict[str, GrantedRecord]:
        """Return the fetched medications and devices, except those from another hospital than their record's."""
        found = dict(included.found)
        for one in records:  # Two vaults can use one id for different drugs.
            name = "/".join(product_target(one.item.resource, self.base) or ())
            if name in found and len({_hospital_of(one), _hospital_of(found[name])} - {""}) > 1:
                del found[name]
        return found

    def _sharing_time(self) -> AbstractContextManager[None]:
        """Keep a type that hangs from using up the time of an emergency's later searches."""
        return responses_within(time_left_s() / 2 if self.query.is_emergency_read else inf)


def _hospital_of(record: GrantedRecord) -> str:
    return "" if record.provenance is None else text(record.provenance.resource, "agent.who.display")


def _in_spare_time() -> trio.CancelScope:
    return trio.move_on_at(trio.current_effective_deadline() - _SPARE_S)
