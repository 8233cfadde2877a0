"""Decide whose file a new Binary is, and who may attach a file that no record points to yet."""

from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, replace

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import DENIED, NO_SCOPE, NOT_FOUND
from p2pledger.gateway.files.uploader import is_uploaded_by, with_uploader, without_uploader
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.r4 import OVERLAY
from p2pledger.gateway.search.references import name_of, target_of
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.writes.stored import BAD_REFERENCE
from p2pledger.health.fhir.editing import editable, edited
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import attached_to
from p2pledger.service.http.errors import Fault, RequestError

_NO_PATIENT = Fault(422, "invalid", "A file must belong to a patient's record. Put other content into its attachment.")


@dataclass(frozen=True, slots=True)
class FileRules:
    """Checks the files of one writer. All methods raise RequestError."""

    records: OverlayReader
    directory: MemberDirectory
    query: RecordQuery

    async def check_create(
        self, binary: ExtractedResource, siblings: Mapping[str, str | None]
    ) -> tuple[ExtractedResource, str | None]:
        """Return a new Binary as it is to be stored, and its patient if that is known yet.

        `siblings` has the patients of the other records in the same transaction.
        """
        caller, resource = self.query.caller, without_uploader(editable(binary))
        if not caller.scopes.permit("c", binary.resource):
            raise RequestError(NO_SCOPE)
        if not caller.is_patient:
            await self.directory.member(caller)
        context = next(attached_to(binary.resource), None)
        if context is not None and context in siblings:
            if siblings[context] is None:
                raise RequestError(_NO_PATIENT)
            return edited(resource), siblings[context]
        if "securityContext" in resource:
            patient: str | None = await self._patient_of(context)
        elif (patient := caller.patient) is not None:
            resource["securityContext"] = {"reference": f"Patient/{patient}"}
        return edited(with_uploader(resource, caller)), patient

    async def _patient_of(self, context: str | None) -> str:
        """Return the patient that a `securityContext` names, or whose visible record it names."""
        upstream = self.records.upstream
        target = target_of(context, upstream.base)
        if target is None or target[0] not in OVERLAY.chart_types:
            raise RequestError(BAD_REFERENCE)
        if target[0] == "Patient":
            is_unknown = not self.query.caller.is_patient and await self.directory.pid(target[1]) is None
            if is_unknown or not self.query.is_about(target[1]):
                raise RequestError(self.query.unknown_patient_fault)
            return target[1]
        try:
            owners = upstream.owners((await self.records.read(self.query, *target)).items[0])
        except RequestError as failure:
            raise (RequestError(BAD_REFERENCE) if failure.fault in (NOT_FOUND, DENIED) else failure) from failure
        if len(owners) != 1:
            raise RequestError(_NO_PATIENT)
        return min(owners)

    async def own_upload(self, identifier: str) -> ExtractedResource | None:
        """Return a Binary without its data if the writer has uploaded it. A search spares the download."""
        upstream, found = self.records.upstream, list[ExtractedResource]()
        if upstream.traits.can_search("Binary", "_id"):
            with suppress(RequestError):
                search = replace(upstream, records_max=1).search
                found += await search(("Binary",), [("_id", identifier), ("_summary", "true")])
        try:
            found = found or [await FileDownload(upstream, identifier).labelled(None, needs_security_labels=True)]
        except RequestError as failure:
            if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
        own = (one for one in found if is_uploaded_by(one.resource, self.query.caller))
        return next((one for one in own if name_of(one) == f"Binary/{identifier}"), None)
