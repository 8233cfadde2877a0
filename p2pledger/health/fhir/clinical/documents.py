"""Choose the documents whose allergies, medicines and problems a summary quotes. `document_sections` reads them."""

import math
from collections.abc import Sequence
from dataclasses import dataclass

from p2pledger.health.fhir.authorship import reporter_of
from p2pledger.health.fhir.clinical.codes import CODES
from p2pledger.health.fhir.clinical.elements import concept_text, has_code, matches, objects, span_ms, texts
from p2pledger.health.fhir.clinical.status import is_invalid
from p2pledger.health.fhir.file_contents import may_be_examined
from p2pledger.health.fhir.spans import Resource

QUOTED = {"48765-2": "allergySection", "10160-0": "medicineSection", "11450-4": "problemSection"}
"""The sections of a summary that quote documents, each with the table of the codes that documents use for it."""
DATES = ("content.attachment.creation", "date", "context.period.start")
NEWEST_READ = 3
"""More than one, because the newest may lack a section. Few, because each file can be an access on the chain."""


@dataclass(frozen=True, slots=True)
class DocumentFacts:
    """What decides whether a document that may have coded sections is read."""

    time_ms: float
    is_summary: bool


def document_facts(resource: Resource) -> DocumentFacts | None:
    """Describe a clinician's valid document that may have sections to quote. Return None for any other record."""
    if is_invalid(resource) or reporter_of(resource):
        return None
    codes = texts(resource, "section.code.coding.code", "section.section.code.coding.code")
    if not structured_attachments(resource) and not any(quoted_under(one) for one in codes):
        return None
    span = span_ms(resource, *DATES)
    return DocumentFacts(span[0] if span else -math.inf, is_summary(resource))


def is_summary(resource: Resource) -> bool:
    """Return whether a document calls itself a summary of a patient's care, whatever its format."""
    names = [concept_text(resource, "type"), *texts(resource, "title", "description", "content.attachment.title")]
    return has_code(resource, "type", "summaryLoinc") or any(matches("summaryText", one) for one in names)


def structured_attachments(resource: Resource) -> list[Resource]:
    """Return the attachments of a DocumentReference that may be CDA or FHIR documents."""
    return [one for one in objects(resource, "content.attachment") if may_be_examined(one.get("contentType"))]


def quoted_under(code: str) -> str | None:
    """Return the code of the summary's section that quotes a document's section with this code."""
    return next((ours for ours, table in QUOTED.items() if code in CODES[table]), None)


def places_to_read(documents: Sequence[DocumentFacts | None]) -> list[int]:
    """Return the positions of one hospital's newest documents, and of its newest summary however old that is."""
    newest = sorted(((place, one) for place, one in enumerate(documents) if one), key=lambda pair: -pair[1].time_ms)
    summaries = [pair for pair in newest if pair[1].is_summary]
    return list(dict(newest[:NEWEST_READ] + summaries[:1]))
