"""Find a file among the records that a reader may open in a vault.

A vault has files in three forms: a Binary with its data; a Binary that lists the parts of a large file
(`writes/vault_files.py`); and a file by itself, from `record document` or `record ingest`, for which the gateway writes
a DocumentReference. The first two are served only with a visible record that points to them. The custodian has given
them the labels of all such records.
"""

import json
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import Any

from p2pledger.gateway.files.binary import BinaryFile, content_of
from p2pledger.gateway.files.content import FileContent, FileSpace, Scratch
from p2pledger.gateway.sources.vault_sessions import Readable, version_id
from p2pledger.health.fhir.attachments import FileLinks, file_addresses, whole_file_id
from p2pledger.health.fhir.cda import ClinicalDocument, read_cda
from p2pledger.health.fhir.editing import parsed
from p2pledger.health.fhir.file_contents import part_ids
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.resources import local_id
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.fhir.subjects import attached_to
from p2pledger.health.fhir.xml_text import looks_like_xml
from p2pledger.health.records.commitments import FHIR_JSON
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.reader import OpenedRecord
from p2pledger.records.wire.custodian_wire import AllowedRecord
from p2pledger.service.http.errors import Fault, RequestError

STORED_FILE = "stored file"
"""The `place` of a DocumentReference that the gateway has written for a file."""
_WITH_FILES = ("DocumentReference", "DiagnosticReport", "Media", "Communication")
_OPENED_AT_ONCE = 20
_UNIQUE = "file-"
_INCOMPLETE = Fault(503, "transient", "A part of this file cannot be read from the vault.", retry_s=10)
_MALFORMED = Fault(502, "exception", "The data of this stored Binary is not base64.")


@dataclass(frozen=True, slots=True)
class VaultFiles:
    """The files in one chart. All methods raise RequestError, and what `open` raises."""

    readable: Sequence[Readable]
    open: Callable[[Sequence[Readable]], Awaitable[list[OpenedRecord]]]
    source: Callable[[Readable], Awaitable[str]]
    """Asks the custodian which server a record came from."""
    is_within_limits: Callable[[ExtractedResource], bool]
    space: FileSpace

    async def find(self, identifier: str) -> list[tuple[Readable, BinaryFile]]:
        """Return the files with this id that the reader may see, each with its record."""
        found = list[tuple[Readable, BinaryFile]]()
        for one in self._named("Binary", identifier):
            (opened,) = await self.open([one])
            if opened.media_type == FHIR_JSON and await self._is_attached(one, binary := _parsed(opened)):
                content = await self._content(one, binary)
                found.append((one, await BinaryFile.of(_versioned(binary.resource, one), content)))
        for one in self._named("DocumentReference", identifier):
            (opened,) = await self.open([one])
            if opened.media_type != FHIR_JSON and self.is_within_limits(document_for(one, "", opened)):
                stated = {"resourceType": "Binary", "id": one.record.resource_id, "contentType": opened.media_type}
                content = FileContent(Scratch(self.space), opened.data)
                found.append((one, await BinaryFile.of(_versioned(stated, one), content)))
        return found

    def _named(self, kind: str, identifier: str, beside: Readable | None = None) -> Iterator[Readable]:
        of_type = (one for one in self.readable if one.record.resource_type == kind)
        named = (one for one in of_type if is_file_named(one.record, identifier))
        return (one for one in named if beside is None or one.custodian is beside.custodian)

    async def _is_attached(self, file: Readable, binary: ExtractedResource) -> bool:
        """Return whether the reader may see a record that points to a file, and the one that governs it, if any."""
        own = [one for one in self.readable if one.custodian is file.custodian]
        candidates = [one for one in own if one.record.resource_type in _WITH_FILES]
        context = next(attached_to(binary.resource), "")
        if context and not context.startswith("urn:") and "Patient/" not in context:
            governing = [one for one in own if context.endswith(f"{one.record.resource_type}/{one.record.resource_id}")]
            if not governing:
                return False
            if await self._point_to(governing, file):
                return True
        candidates.sort(key=lambda one: (one.record.resource_id != local_id(context), _is_apart(one, file)))
        for start in range(0, len(candidates), _OPENED_AT_ONCE):
            if await self._point_to(candidates[start : start + _OPENED_AT_ONCE], file):
                return True
        return False

    async def _point_to(self, records: Sequence[Readable], file: Readable) -> bool:
        target = ("Binary", file.record.resource_id)
        for one, opened in zip(records, await self.open(records), strict=True):
            if opened.media_type != FHIR_JSON or target not in RecordLinks.of(item := _parsed(opened)).references:
                continue
            if self.is_within_limits(item) and not await self._means_another(one, item, file):
                return True
        return False

    async def _means_another(self, record: Readable, item: ExtractedResource, file: Readable) -> bool:
        """Return whether a record means a file with the same id on another server."""
        if not _is_apart(record, file) and not any("://" in one for one in file_addresses(item.resource)):
            return False  # This spares the usual download two requests.
        links = FileLinks.of(item.resource, await self.source(record))
        return links.means_another(str(file.record.resource_id), await self.source(file))

    async def _content(self, file: Readable, binary: ExtractedResource) -> FileContent | None:
        """Return a Binary's data, or else its parts. Only one part is in memory at a time."""
        scratch, parts = Scratch(self.space), part_ids(binary.resource)
        if "data" in binary.resource or not parts:
            try:
                return content_of(binary.resource, {}, scratch)
            except InvalidInput as error:
                raise RequestError(_MALFORMED) from error
        content = FileContent(scratch)
        for name in parts:
            # Only the gateway stores a Binary that is not JSON, so a writer cannot list another file as a part.
            is_own = whole_file_id(name) == file.record.resource_id
            opened = await self.open([*self._named("Binary", name, file)][:1]) if is_own else []
            if not opened or opened[0].media_type == FHIR_JSON:
                raise RequestError(_INCOMPLETE)
            content.append(opened[0].data)
        return content


def unique_file_id(record: AllowedRecord) -> str:
    """Return an id for a file that no other file has, even if their own ids are the same."""
    return f"{_UNIQUE}{version_id(record.ref)}"


def is_file_named(record: AllowedRecord, identifier: str) -> bool:
    """Return whether a file is served under this id."""
    return record.resource_id == identifier or (identifier.startswith(_UNIQUE) and unique_file_id(record) == identifier)


def _is_apart(one: Readable, other: Readable) -> bool:
    """Return whether two records came in different batches. A file and its document usually come together."""
    return one.record.ref.batch_id != other.record.ref.batch_id


def _versioned(resource: Resource, one: Readable) -> dict[str, Any]:
    meta = resource.get("meta")
    return {**resource, "meta": {**(meta if isinstance(meta, dict) else {}), "versionId": version_id(one.record.ref)}}


def _parsed(opened: OpenedRecord) -> ExtractedResource:
    return parsed(opened.data)


def document_for(one: Readable, patient: str, opened: OpenedRecord) -> ExtractedResource:
    """Return a DocumentReference for a file that was stored by itself. Its Binary has the same id."""
    identifier, date, header = one.record.resource_id, one.record.clinical_date or "", _header(opened.data)
    attachment: dict[str, Any] = {"contentType": opened.media_type, "url": f"Binary/{identifier}"}
    attachment |= {"size": len(opened.data)} | ({"creation": date} if date else {})
    resource: dict[str, Any] = _versioned({"resourceType": "DocumentReference", "id": identifier}, one)
    system, value = header.identifier or ("urn:p2pledger:document", identifier)
    resource |= {"masterIdentifier": {"system": system, "value": value}, "status": "current"}
    if header.kind is not None:
        coding = zip(("system", "code", "display"), header.kind, strict=True)
        resource["type"] = {"coding": [{name: text for name, text in coding if text}]}
    resource["subject"] = {"reference": f"Patient/{patient}"}
    if "T" in date:  # `date` is an instant, so a mere day has to go into the period.
        resource["date"] = date
    elif date:
        resource["context"] = {"period": {"start": date, "end": date}}
    resource |= {"description": header.title} if header.title else {}
    resource["content"] = [{"attachment": attachment}]
    return ExtractedResource(0, json.dumps(resource).encode(), resource, place=STORED_FILE)


def _header(data: bytes) -> ClinicalDocument:
    with suppress(InvalidInput):
        return (read_cda([data]) if looks_like_xml(data) else None) or ClinicalDocument()
    return ClinicalDocument()
