"""Collect the records of an International Patient Summary, by ordinary searches in the reader's name."""

from collections import defaultdict
from collections.abc import Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio

from p2pledger.fhir.resources import local_id
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.responses.bundles import remarks_of
from p2pledger.gateway.api.responses.ips import SECTIONS, Section, SectionContent, Summary, references_of
from p2pledger.gateway.disclosure.query import WHOLE, RecordQuery, RecordReading, Slice, Visible
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.references import comma_lists, target_of
from p2pledger.http.errors import RequestError

_ESSENTIAL = tuple(one for one in SECTIONS if one.most is None)
"""These sections are fetched together, in one access. A failure of the longer ones must not cost them."""
_SPARE_S = 1.0
"""The time that is kept for writing the summary, however slow a source is."""
_FAILED = "Some records for this section could not be retrieved."
_NO_SCOPE = "Your access token does not allow all record types of this section."


@dataclass(frozen=True, slots=True)
class SummaryRecords:
    """The searches for one summary."""

    interface: Interface
    records: RecordReading
    query: RecordQuery
    patient: str
    base: str | None
    """The base URL of the records' absolute references."""

    async def collect(self, author: Mapping[str, object]) -> tuple[Summary, bool]:
        """Return the summary, and whether an access is only journalled so far. Raises RequestError as a search does."""
        types = ["Patient", *(kind for section in _ESSENTIAL for kind in self._allowed(section))]
        essential = await self.records.search(self.query, types, self.patient, (), WHOLE)
        referenced = await self._referenced([item for one in _ESSENTIAL for item in one.select(essential.items)])
        found = dict.fromkeys(SECTIONS, essential)
        for section in (one for one in SECTIONS if one not in _ESSENTIAL):
            found[section] = await self._optional(self._allowed(section), section.filters, Slice(0, section.most))
        results = (*found.values(), *referenced)
        summary = Summary(
            self.patient,
            self._patient_in(essential),
            [self._content(section, shown) for section, shown in found.items()],
            [item for one in referenced for item in one.items],
            [item for one in results for item in one.provenance],
            author,
            self.query.now_ms,
        )
        return summary, any(one.is_journalled for one in results)

    def _patient_in(self, shown: Visible) -> ExtractedResource | None:
        """Return the Patient that was asked for. A chart may also have that of a merged duplicate or another vault."""
        patients = [one for one in shown.items if one.resource_type == "Patient"]
        return min(patients, key=lambda one: one.resource.get("id") != self.patient, default=None)

    def _allowed(self, section: Section) -> list[str]:
        return [one for one in section.types if self.query.caller.scopes.cover(one, "s")]

    def _content(self, section: Section, shown: Visible) -> SectionContent:
        items = section.select(shown.items)
        warnings = [issue["details"]["text"] for remark in shown.remarks for issue in remark.resource["issue"]]
        if len(self._allowed(section)) < len(section.types):
            warnings.append(_NO_SCOPE)
        if section.most is not None and shown.total > section.most:
            warnings.append(f"Only the newest {section.most} records were considered.")
        return SectionContent(section, items, [*dict.fromkeys(warnings)])

    async def _optional(self, types: Sequence[str], filters: Sequence[tuple[str, str]], part: Slice) -> Visible:
        """Search for records that the summary can do without. A failure becomes a warning."""
        if not types:
            return Visible((), 0)
        with trio.move_on_at(trio.current_effective_deadline() - _SPARE_S), suppress(RequestError):
            if self.interface.types[types[0]].source == "directory":
                return await self.records.shared(self.query, types[0], filters, part)
            return await self.records.search(self.query, types, self.patient, filters, part)
        return Visible((), 0, remarks=remarks_of([_FAILED]))

    async def _referenced(self, items: Sequence[ExtractedResource]) -> list[Visible]:
        """Fetch the medications and devices that these records refer to."""
        ids, scopes = defaultdict[str, list[str]](list), self.query.caller.scopes
        for item in items:
            kind = "Device" if item.resource_type == "DeviceUseStatement" else "Medication"
            for address in references_of(item.resource):
                is_local = address.startswith("urn:uuid:") or target_of(address, self.base) is not None
                if is_local and (scopes.cover(kind, "r") or scopes.cover(kind, "s")):
                    ids[kind].append(local_id(address))
        return [
            await self._optional([kind], [("_id", some)], WHOLE)
            for kind in sorted(ids)
            for some in comma_lists(ids[kind])
        ]
