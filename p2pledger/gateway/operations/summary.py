"""Collect the records of an International Patient Summary, by ordinary searches in the reader's name."""

from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio

from p2pledger.fhir.resources import local_id
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page, Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.operations.summary_sections import SECTIONS, Section, references_of
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.paging import WHOLE, Slice
from p2pledger.gateway.search.references import name_of, target_of
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.http.errors import RequestError

_ESSENTIAL = tuple(one for one in SECTIONS if one.count_max is None)
"""These sections are fetched together in one access, so that a failure in a longer section cannot lose them."""
_SPARE_S = 1.0
"""The time that is reserved for writing the summary, however slow a source is."""
_FAILED = "Some records for this section could not be retrieved."
_NO_SCOPE = "Your access token does not allow all record types of this section."


@dataclass(frozen=True, slots=True)
class SectionContent:
    """The records and warnings that were found for one section."""

    section: Section
    names: Sequence[str]
    """The `Type/id` of its records."""
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class ReleasedSummary:
    """The released records of one summary, and the sections that they belong to."""

    released: Released
    patient: str
    sections: Sequence[SectionContent]
    referenced: Sequence[str]
    """The `Type/id` of the medications and devices that the sections' records refer to."""
    author: Mapping[str, object]
    """A Reference to the gateway's organisation."""
    now_ms: int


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
        types = ["Patient", *(kind for section in _ESSENTIAL for kind in self._allowed(section))]
        essential = await self.records.search(self.query, types, self.patient, (), WHOLE)
        referenced = await self._referenced(
            [one for section in _ESSENTIAL for one in section.select(essential.records)]
        )
        found = dict.fromkeys(SECTIONS, essential)
        for section in (one for one in SECTIONS if one not in _ESSENTIAL):
            found[section] = await self._optional(section)
        listed = {section: section.select(page.records) for section, page in found.items()}
        shown = (*self._patient_in(essential), *(one for some in listed.values() for one in some), *referenced)
        page = gate.select_granted(self.query, [*{name_of(one.item): one for one in shown}.values()])
        return ReleasedSummary(
            await gate.release(self.query, LogEntry("operation"), page),
            self.patient,
            [self._content(section, found[section], records) for section, records in listed.items()],
            [name_of(one.item) for one in referenced],
            author,
            self.query.now_ms,
        )

    def _patient_in(self, page: Page) -> list[GrantedRecord]:
        """Return the Patient that was asked for. A chart may also have that of a merged duplicate or another vault."""
        patients = [one for one in page.records if one.item.resource_type == "Patient"]
        return sorted(patients, key=lambda one: one.item.resource.get("id") != self.patient)[:1]

    def _allowed(self, section: Section) -> list[str]:
        return [one for one in section.types if self.query.caller.scopes.cover(one, "s")]

    def _content(self, section: Section, page: Page, records: Sequence[GrantedRecord]) -> SectionContent:
        warnings = list(page.warnings)
        if len(self._allowed(section)) < len(section.types):
            warnings.append(_NO_SCOPE)
        if section.count_max is not None and page.total > section.count_max:
            warnings.append(f"Only the newest {section.count_max} records were considered.")
        return SectionContent(section, [name_of(one.item) for one in records], warnings)

    async def _optional(self, section: Section) -> Page:
        """Search for a section that the summary can do without. A failure becomes a warning."""
        nothing, types = gate.select_granted(self.query, ()), self._allowed(section)
        if not types:
            return nothing
        with _in_spare_time(), suppress(RequestError):
            return await self.records.search(
                self.query, types, self.patient, section.filters, Slice(0, section.count_max)
            )
        return nothing.with_warnings([_FAILED])

    async def _referenced(self, records: Sequence[GrantedRecord]) -> list[GrantedRecord]:
        """Fetch the medications and devices that these records refer to, as far as that succeeds."""
        targets, included = (
            list[tuple[str, str]](),
            IncludedRecords(self.interface, self.records, self.query, self.base),
        )
        for item in (one.item for one in records):
            kind = "Device" if item.resource_type == "DeviceUseStatement" else "Medication"
            for address in references_of(item.resource):
                if address.startswith("urn:uuid:") or target_of(address, self.base) is not None:
                    targets.append((kind, local_id(address)))
        for kind in ("Device", "Medication"):
            with _in_spare_time(), suppress(RequestError):
                await included.add_by_id(records, [one for one in targets if one[0] == kind], self.patient)
        return [*included.found.values()]


def _in_spare_time() -> trio.CancelScope:
    return trio.move_on_at(trio.current_effective_deadline() - _SPARE_S)
