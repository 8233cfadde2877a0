"""Open each hospital's newest CDA and FHIR documents, and select what a summary's sections quote from them."""

import json
import math
from collections.abc import Awaitable, Callable, Iterator, Sequence
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.files.content import IN_MEMORY_MAX
from p2pledger.gateway.operations.summary_sections import SummaryChart, SummaryRecord, SummaryRow, product_reference
from p2pledger.gateway.search.references import target_of
from p2pledger.health.fhir.clinical.document_sections import DocumentContent, DocumentSection, of_cda, of_fhir
from p2pledger.health.fhir.clinical.documents import (
    DATES,
    document_facts,
    is_summary,
    places_to_read,
    structured_attachments,
)
from p2pledger.health.fhir.clinical.elements import objects, span_ms, text
from p2pledger.health.fhir.clinical.narratives import tree_of
from p2pledger.health.fhir.clinical.status import is_invalid
from p2pledger.health.fhir.file_contents import decoded
from p2pledger.health.fhir.spans import Resource
from p2pledger.health.fhir.xml_text import looks_like_xml
from p2pledger.primitives.errors import InvalidInput, PeerFault, Unavailable
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class Quotation:
    """A document's section, as a summary shows it."""

    record: SummaryRecord
    title: str
    date: str
    section: DocumentSection | None = None
    """None if the document was not read, although it may have this section."""
    rows: Sequence[SummaryRow] = ()
    other_birth_date: str = ""
    """The date of birth in the document, if it is not the patient's."""


@dataclass(slots=True)
class SummaryDocuments:
    """Reads documents. Whatever it has not read when it fails or is cancelled is reported as not read."""

    chart: SummaryChart
    read_binary: Callable[[str], Awaitable[Page]]
    files: dict[SummaryRecord, GrantedRecord] = field(default_factory=dict)
    _contents: dict[SummaryRecord, DocumentContent] = field(default_factory=dict)

    async def read(self) -> None:
        """Open the documents that the summary may quote."""
        for documents in self._by_hospital():
            for place in places_to_read([document_facts(one.resource) for one in documents]):
                await self._read(documents[place])

    def quotations(self, code: str) -> Iterator[Quotation]:
        """Yield each hospital's newest statement for a section, and the newest later document that was not read."""
        for documents in self._by_hospital():
            has_unread = False
            for record in sorted(documents, key=self._written, reverse=True):
                content = self._contents.get(record)
                if content is not None:
                    sections = [one for one in content.sections if one.quoted_under == code]
                    yield from (self._quotation(record, content, one) for one in sections)
                    if not all(one.is_empty for one in sections):
                        break
                elif not has_unread and (is_summary(record.resource) or document_facts(record.resource)):
                    has_unread = True
                    yield Quotation(record, "", self._date(record))

    def _by_hospital(self) -> list[list[SummaryRecord]]:
        valid = [one for one in self.chart.of_types("DocumentReference", "Composition") if not is_invalid(one.resource)]
        return [[one for one in valid if one.hospital == name] for name in sorted({one.hospital for one in valid})]

    def _date(self, record: SummaryRecord) -> str:
        return (record in self._contents and self._contents[record].date) or text(record.resource, *DATES)

    def _written(self, record: SummaryRecord) -> tuple[float, str]:
        span = span_ms({"date": self._date(record)}, "date")
        return span[0] if span else -math.inf, self._contents[record].clock if record in self._contents else ""

    async def _read(self, record: SummaryRecord) -> None:
        with suppress(InvalidInput, RequestError, Unavailable, PeerFault):  # `quotations` names an unread document.
            if record.resource["resourceType"] == "Composition":
                self._contents[record] = of_fhir(record.resource)
            elif data := await self._file(record, structured_attachments(record.resource)[0]):
                self._contents[record] = await trio.to_thread.run_sync(content_of, data, abandon_on_cancel=True)

    async def _file(self, record: SummaryRecord, attachment: Resource) -> bytes | None:
        url = text(attachment, "url").partition("?")[0]
        contained = next((one for one in objects(record.resource, "contained") if f"#{one.get('id')}" == url), None)
        if data := text(attachment, "data") or text(contained, "data"):
            return decoded(data)
        target = target_of(url.replace("urn:uuid:", "Binary/"), self.chart.base)
        if target is None or target[0] != "Binary":
            return None
        for found in (await self.read_binary(target[1])).records:
            if found.file and found.file.content and found.file.content.size <= IN_MEMORY_MAX:
                self.files[record] = found
                return b"".join(found.file.content.chunks())
        return None

    def _quotation(self, record: SummaryRecord, content: DocumentContent, section: DocumentSection) -> Quotation:
        rows = [row for one in section.references if (row := self._row(record, content, one))]
        known, born = [text(one.resource, "birthDate") for one in self.chart.of_types("Patient")], content.birth_date
        is_hers = not known or any(one.startswith(born) or born.startswith(one) for one in known)
        return Quotation(record, content.title, self._date(record), section, rows, "" if is_hers else born)

    def _row(self, document: SummaryRecord, content: DocumentContent, reference: str) -> SummaryRow | None:
        """Resolve a section's entry: within its file, or among the records of a stored Composition's hospital."""
        if document.resource["resourceType"] == "Composition":
            name = "/".join(target_of(reference, self.chart.base) or ())
            own = (one for one in self.chart.records if one.hospital == document.hospital)
            found = next((x for x in own if x.name == name or reference == f"urn:uuid:{x.resource.get('id')}"), None)
            return None if found is None else SummaryRow(found, self.chart.product_of(found.resource))
        if (resource := content.resources.get(reference)) is None:
            return None
        address = product_reference(resource)
        product = self.chart.product_of(resource) if address.startswith("#") else content.resources.get(address)
        return SummaryRow(SummaryRecord(document.name, resource, document.hospital), product)


def content_of(data: bytes) -> DocumentContent:
    """Read a file, whatever media type it claims. Raises InvalidInput unless it is a document with sections."""
    from p2pledger.gateway.formats import fhir_xml  # Most gateways never need to load lxml.

    if looks_like_xml(data) and (root := next(tree_of(data).iter("ClinicalDocument"), None)) is not None:
        if root.find("component/structuredBody") is None:
            raise InvalidInput("the CDA document has no sections")
        return of_cda(root)
    try:
        return of_fhir(json.loads(fhir_xml.to_json(data) if looks_like_xml(data) else data))
    except (ValueError, RecursionError, fhir_xml.NotConvertible) as error:
        raise InvalidInput("the file is neither a CDA nor a FHIR document") from error
