"""Read from vaults for a bulk export. Each record comes with the proof that its custodian committed to it."""

from collections.abc import Sequence
from dataclasses import dataclass
from functools import partial

from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NEEDS_PATIENT
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.sources.export_source import NO_PATIENT, Cohort, ExportLine, ExportTask
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class VaultExport:
    """The source of exports in vault mode."""

    records: VaultReader

    async def cohort(self, task: ExportTask) -> Cohort:
        """Refuse, because a vault can only be asked about one patient."""
        raise RequestError(NEEDS_PATIENT)

    async def includes(self, task: ExportTask, cohort: Cohort, patient: str) -> bool:
        """Return whether the reader could request any record of a merged identity."""
        return bool(await self.records.allowed_versions(task.query(), patient))

    async def write_chart(self, task: ExportTask, patient: str) -> Sequence[str]:
        """Write one patient's records from all custodians, and return the ids that she is merged with."""
        async for page in self.records.pages_with_proofs(task.query(), task.types, patient, partial(_matches, task)):
            await task.add(patient, page)
        return await self.records.duplicates(task.query(), patient)

    async def write_directory(self, task: ExportTask) -> None:
        """Write nothing, because every record in a vault belongs to a chart."""

    async def still_allowed(
        self, query: RecordQuery, patient: str, lines: Sequence[ExportLine], sensitive_groups: Sequence[str]
    ) -> list[bool]:
        """Ask the custodians which of these versions the reader could request now."""
        if patient == NO_PATIENT:
            return [True] * len(lines)
        allowed = await self.records.allowed_versions(query, patient)
        return [line.version in allowed for line in lines]


def _matches(task: ExportTask, record: GrantedRecord) -> bool:
    kind = record.item.resource_type
    searches = (LocalSearch.of(kind, one) for one in task.criteria.searches(kind))
    return any(search.results([record.item], lambda one: one.resource) for search in searches)
