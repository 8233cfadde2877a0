"""Read from vaults for a bulk export. Each record comes with the proof that its custodian committed to it."""

import json
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure.query import RecordQuery, name_of
from p2pledger.gateway.errors import NEEDS_PATIENT
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.sources.export_source import NO_PATIENT, OUTCOMES, PROOFS, Cohort, ExportLine, ExportTask
from p2pledger.gateway.sources.vault import VaultReading, version_id
from p2pledger.http.errors import RequestError
from p2pledger.records.lost_labels import dump
from p2pledger.records.reader import OpenedRecord


@dataclass(frozen=True, slots=True)
class VaultExport:
    """The source of exports in vault mode."""

    records: VaultReading

    async def cohort(self, task: ExportTask) -> Cohort:
        """Refuse, because a vault can only be asked about one patient."""
        raise RequestError(NEEDS_PATIENT)

    async def includes(self, task: ExportTask, cohort: Cohort, patient: str) -> bool:
        """Refuse, as `cohort` does."""
        raise RequestError(NEEDS_PATIENT)

    async def write_chart(self, task: ExportTask, patient: str) -> Sequence[str]:
        """Write one patient's records from all custodians."""
        async for part in self.records.committed(task.query(), task.types, patient):
            await task.write(NO_PATIENT, [ExportLine(OUTCOMES, item.data) for item, opened in part if opened is None])
            wanted = [(item, opened) for item, opened in part if opened is not None and _matches(task, item)]
            await task.record([item for item, _ in wanted])
            await task.write(patient, [line for item, opened in wanted for line in _lines(item, opened)])
        return ()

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


def _matches(task: ExportTask, item: ExtractedResource) -> bool:
    searches = (LocalSearch.of(item.resource_type, one) for one in task.criteria.searches(item.resource_type))
    return any(search.results([item], lambda one: one.resource) for search in searches)


def _lines(item: ExtractedResource, opened: OpenedRecord) -> Iterator[ExportLine]:
    """Yield a record, and its proof as `record get --proofs` writes it, with the bytes that were committed to."""
    assert opened.proof is not None and opened.salt is not None, "records from a vault come with both"
    proof = json.loads(dump([(opened.ref, opened.proof)]))
    proof |= {"resource": name_of(item), "mediaType": opened.media_type, "salt": opened.salt.hex()}
    if b" ".join(item.data.splitlines()) != opened.data:
        proof["data"] = opened.data.decode()
    yield ExportLine(item.resource_type, item.data, version_id(opened.ref))
    yield ExportLine(PROOFS, json.dumps(proof, ensure_ascii=False).encode(), version_id(opened.ref))
