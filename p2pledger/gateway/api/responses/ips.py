"""Write an International Patient Summary (IPS 2.0) from the records that a reader may see.

The gateway cannot know that a patient has no allergy, problem or medication: a consent may withhold a record, and the
summary must not reveal that. So every section says that it may be incomplete, and an empty one is `unavailable`, never
`nilknown`.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from html import escape
from secrets import token_hex
from typing import Any

import msgspec

from p2pledger.client.times import instant
from p2pledger.gateway.api.responses.ips_rows import COLUMNS, cells_of
from p2pledger.gateway.api.responses.reply import HttpReply, headers_of, tags_of
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.operations.summary import ReleasedSummary, SectionContent
from p2pledger.gateway.operations.summary_documents import Quotation
from p2pledger.gateway.operations.summary_sections import SummaryRow
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.urls import BaseUrls
from p2pledger.health.fhir.editing import editable
from p2pledger.health.fhir.resources import local_id, objects_in

COMPOSITION_PROFILE = "http://hl7.org/fhir/uv/ips/StructureDefinition/Composition-uv-ips"
BUNDLE_PROFILE = "http://hl7.org/fhir/uv/ips/StructureDefinition/Bundle-uv-ips"
_LOINC = "http://loinc.org"
_UNAVAILABLE = {"system": "http://terminology.hl7.org/CodeSystem/list-empty-reason", "code": "unavailable"}
_DATA_ABSENT = {
    "extension": [{"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}]
}
_NOTICE = "This section has only the records that you may see and that could be retrieved. There may be others."
_EMPTY = "No information is available. This does not mean that there is nothing to report."
_ONLY_TEXT = "There are no coded entries. Read this section's text, which draws on documents."
_NO_TEXT = "This section has no text. Open the document for its entries."
_RESULTS = "30954-2"
_NOT_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")


def summary_reply(urls: BaseUrls, summary: ReleasedSummary) -> HttpReply:
    """Return a summary as a FHIR document."""
    records = {name_of(one.item): one for one in summary.released.matches}
    assert all(x.record.name in records for one in summary.sections for x in one.quotations), "quoted, not released"
    return HttpReply(_Document(summary, records).encode(urls), headers_of(summary.released))


@dataclass(frozen=True, slots=True)
class _Document:
    summary: ReleasedSummary
    records: Mapping[str, GrantedRecord]
    """The released records by `Type/id`, beginning with the Patient if the reader may see it."""

    def encode(self, urls: BaseUrls) -> bytes:
        records = self._entries()
        custodians = {name: one.provenance for name, one in records.items() if one.provenance is not None}
        resources = [editable(one) for one in (*(one.item for one in records.values()), *custodians.values())]
        if not resources or resources[0]["resourceType"] != "Patient":
            resources.insert(0, {"resourceType": "Patient", "id": self.summary.patient})
        resources[0].setdefault("name", [{"text": "(not available)"}])  # IPS requires a name and a birth date.
        if "birthDate" not in resources[0]:
            resources[0].setdefault("_birthDate", _DATA_ABSENT)
        by_id = {str(one.get("id")): f"{one['resourceType']}/{one.get('id')}" for one in resources}
        for resource in resources:
            _resolve_references(resource, by_id)
        composition = self._composition(f"Patient/{resources[0]['id']}")
        entries = [
            {"fullUrl": urls.url((one["resourceType"], str(one.get("id")))), "resource": one}
            for one in (composition, *resources)
        ]
        tags = tags_of(self.summary.released)
        bundle = {
            "resourceType": "Bundle",
            "meta": {"profile": [BUNDLE_PROFILE], **({"tag": tags} if tags else {})},
            "identifier": {"system": "urn:p2pledger:summary", "value": composition["id"]},
            "type": "document",
            "timestamp": instant(self.summary.now_ms),
            "entry": entries,
        }
        return urls.rewritten(msgspec.json.encode(bundle))

    def _entries(self) -> dict[str, GrantedRecord]:
        """Leave out what is only quoted, because a document may have no record to which nothing refers."""
        listed = {row.record.name for one in self.summary.sections for row in one.rows if _is_entry(one, row)}
        products = (row.product for one in self.summary.sections for row in one.rows if row.product)
        listed |= {f"{one['resourceType']}/{one.get('id')}" for one in products}
        return {name: one for name, one in self.records.items() if name in listed or name.startswith("Patient/")}

    def _composition(self, subject: str) -> dict[str, Any]:
        return {
            "resourceType": "Composition",
            "id": token_hex(16),
            "meta": {"profile": [COMPOSITION_PROFILE]},
            "text": _narrative("<p>This summary was generated from the records. No clinician has reviewed it.</p>"),
            "status": "final",
            "type": {"coding": [{"system": _LOINC, "code": "60591-5"}]},
            "subject": {"reference": subject},
            "date": instant(self.summary.now_ms),
            "author": [self.summary.author],
            "title": "International Patient Summary",
            "section": [self._section(one) for one in self.summary.sections],
        }

    def _section(self, content: SectionContent) -> dict[str, Any]:
        assert all(one.record.name in self.records for one in content.rows), "the gate has released every row"
        table = _table(content.rows) + "".join(_quoted(one, content) for one in content.quotations)
        entries = dict.fromkeys(one.record.name for one in content.rows if _is_entry(content, one))
        warnings = "".join(f"<p>{_text(one)}</p>" for one in content.warnings)
        notes = f"<p>{_NOTICE if table else _EMPTY}</p>{warnings}"
        found = {
            "title": content.section.title,
            "code": {"coding": [{"system": _LOINC, "code": content.section.code}]},
            "text": _narrative(notes + table),
        }
        if not entries:
            return {**found, "emptyReason": {"coding": [_UNAVAILABLE], "text": _ONLY_TEXT if table else _EMPTY}}
        return {**found, "entry": [{"reference": one} for one in entries]}


def _is_entry(content: SectionContent, row: SummaryRow) -> bool:
    """Return whether a section may refer to a row's record. Only that of results accepts the report around one."""
    return content.section.code == _RESULTS or not row.record.name.startswith("DiagnosticReport/")


def _table(rows: Iterable[SummaryRow]) -> str:
    body = "".join(_row("td", cells_of(one)) for one in rows)
    return body and f"<table>{_row('th', COLUMNS)}{body}</table>"


def _quoted(quotation: Quotation, content: SectionContent) -> str:
    """Return a document's section with its source and date, unless the summary's table has all its entries."""
    record, section = quotation.record, quotation.section
    source = ", ".join(filter(None, [quotation.title, record.hospital, quotation.date[:10] or "undated", record.name]))
    if section is None:
        return f"<p><b>NOT READ: a document that may have further entries ({_text(source)}).</b></p>"
    listed = {one.record for one in content.rows}
    body = _table(one for one in quotation.rows if one.record not in listed)
    if not section.references or len(quotation.rows) < len(section.references):
        body += section.xhtml or f"<p>{_text(section.empty_reason) or _NO_TEXT}</p>"
    if born := quotation.other_birth_date:
        body = f"<p><b>CAUTION: this document gives another date of birth, {_text(born)}.</b></p>{body}"
    return body and f"<p><b>From a document ({_text(source)}): {_text(section.title)}</b></p>{body}"


def _resolve_references(resource: dict[str, Any], by_id: Mapping[str, str]) -> None:
    """Turn references that mean nothing outside their original Bundle into ones that do, or else into identifiers."""
    for element, _ in objects_in(resource):
        address = element.get("reference")
        if not isinstance(address, str):
            continue
        if address.startswith("urn:uuid:") and local_id(address) in by_id:
            element["reference"] = by_id[local_id(address)]
        elif address.startswith("urn:uuid:"):
            del element["reference"]
            element.setdefault("identifier", {"system": "urn:ietf:rfc:3986", "value": address})
        elif "?" in address:
            del element["reference"]
            element.setdefault("display", address)


def _text(text: str) -> str:
    return escape(_NOT_XML.sub("\ufffd", text))


def _row(cell: str, texts: Iterable[str]) -> str:
    return f"<tr>{''.join(f'<{cell}>{_text(one)}</{cell}>' for one in texts)}</tr>"


def _narrative(html: str) -> dict[str, str]:
    return {"status": "generated", "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{html}</div>'}
