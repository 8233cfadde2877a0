"""Refuse a document that contradicts the patient under whom it is filed. In vault mode, the custodian does that."""

from collections.abc import Mapping
from dataclasses import dataclass

from p2pledger.gateway.files.binary import Files
from p2pledger.gateway.search.references import binaries_in
from p2pledger.gateway.upstream.charts import read_if_exists
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.writes.documents import OTHER_PERSON
from p2pledger.gateway.writes.unfiltered import UnfilteredRecords
from p2pledger.health.fhir.file_contents import patients_in
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class DocumentPatients:
    """Checks the documents of one request."""

    stored: UnfilteredRecords
    files: Files
    written: Mapping[str | None, ExtractedResource]
    """The Patient resources that the same request creates or updates."""

    async def check(self, patient: str, item: ExtractedResource, earlier: ExtractedResource | None) -> None:
        """Raise OTHER_PERSON. Only new files count, so that a misfiled letter can still be marked as an error."""
        if not (named := await self._named_in(item, earlier)):
            return
        records = [self.written[patient]] if patient in self.written else await self._patients(patient)
        known = [PatientIdentity.of_patient(one.data) for one in records]
        if any(one.contradiction_among(known) and not one.is_recognised_among(known) for one in named):
            self.stored.note(() if patient in self.written else records[:1])
            raise RequestError(OTHER_PERSON)

    async def _named_in(self, item: ExtractedResource, earlier: ExtractedResource | None) -> set[PatientIdentity]:
        upstream, file = self.stored.records.upstream, self.files.get(str(item.resource.get("data")))
        named, attached = {*patients_in(item if file is None else file.item)}, binaries_in(item.resource, upstream.base)
        if earlier is not None:
            named, attached = named - {*patients_in(earlier)}, attached - binaries_in(earlier.resource, upstream.base)
        for one in sorted(attached):
            named.update(patients_in(await FileDownload(upstream, one).labelled(None, needs_security_labels=False)))
        return named

    async def _patients(self, patient: str) -> list[ExtractedResource]:
        upstream, charts = self.stored.records.upstream, await self.stored.charts(patient)
        return [one for name in charts for one in await read_if_exists(upstream, f"Patient/{name}")]
