"""Read the allergy, medicine and problem sections of a CDA or FHIR document.

A CDA section is quoted, and never converted: several vendors mark every coded medicine as completed, taken or not,
while the narrative is what the author has attested.
"""

import re
from collections.abc import Iterator, Mapping, Sequence
from dataclasses import dataclass, replace
from html import escape, unescape
from xml.etree.ElementTree import Element

from p2pledger.health.fhir.clinical.documents import quoted_under
from p2pledger.health.fhir.clinical.elements import concept_text, has_code, matches, objects, text, texts
from p2pledger.health.fhir.clinical.narratives import tree_of, xhtml_of
from p2pledger.health.fhir.spans import Resource
from p2pledger.primitives.errors import InvalidInput


@dataclass(frozen=True, slots=True)
class DocumentSection:
    """One section of a document, with its subsections."""

    quoted_under: str
    title: str
    xhtml: str
    is_empty: bool
    """Whether it states nothing, so that it does not replace an older document's section."""
    references: Sequence[str] = ()
    empty_reason: str = ""


@dataclass(frozen=True, slots=True)
class DocumentContent:
    """What a summary needs of a document."""

    title: str
    date: str
    birth_date: str
    sections: Sequence[DocumentSection]
    resources: Mapping[str, Resource]
    """The records of a FHIR document, by full URL and by `Type/id`."""
    clock: str = ""
    """The time of day as HHMMSS, which orders the CDA documents of one day."""


def of_cda(root: Element) -> DocumentContent:
    """Read a ClinicalDocument element."""
    born = _date(root.find("recordTarget/patientRole/patient/birthTime"))
    sections = [one for body in root.findall("component/structuredBody") for one in _cda_sections(body)]
    written = root.find("effectiveTime")
    clock = "" if written is None else written.get("value", "")[8:14]
    return DocumentContent(root.findtext("title", "").strip(), _date(written), born, sections, {}, clock)


def of_fhir(document: object) -> DocumentContent:
    """Read a document Bundle, or a Composition by itself. Raises InvalidInput for anything else."""
    entries = objects(document, "entry") or [{"resource": document}]
    named = [(text(entry, "fullUrl"), one) for entry in entries for one in objects(entry, "resource")]
    named = [(url, one) for url, one in named if isinstance(one.get("resourceType"), str)]
    composition = next((one for _, one in named if one["resourceType"] == "Composition"), None)
    if composition is None:
        raise InvalidInput("the file is neither a CDA nor a FHIR document")
    resources = {name: one for url, one in named for name in (url, f"{one['resourceType']}/{one.get('id')}") if name}
    born = text(resources.get(text(composition, "subject.reference")), "birthDate")
    sections = [
        replace(one, is_empty=all(_says_nothing(resources.get(x)) for x in one.references)) if one.references else one
        for one in _fhir_sections(composition, None)
    ]
    return DocumentContent(text(composition, "title"), text(composition, "date"), born, sections, resources)


def _says_nothing(resource: Resource | None) -> bool:
    """Return whether this is the entry with which version 1 of the IPS says "no information"."""
    return any(has_code(resource, path, "noInformation") for path in ("code", "medicationCodeableConcept"))


def _cda_sections(parent: Element) -> Iterator[DocumentSection]:
    for section in parent.findall("component/section"):
        code = section.find("code")
        if code is None or (ours := quoted_under(code.get("code", ""))) is None:
            yield from _cda_sections(section)
            continue
        xhtml = _cda_narrative(section)
        is_empty = (
            not xhtml
            or "nullFlavor" in section.attrib
            or matches("noInformationText", re.sub("<[^>]*>", "", xhtml).strip())
        )
        yield DocumentSection(ours, section.findtext("title", "").strip(), xhtml, is_empty)


def _cda_narrative(section: Element) -> str:
    inner = section.findall("component/section")
    titled = (f"<p><b>{escape(one.findtext('title', ''))}</b></p>{_cda_narrative(one)}" for one in inner)
    return "".join((*map(xhtml_of, section.findall("text")), *titled))


def _fhir_sections(parent: Resource, inherited: str | None) -> Iterator[DocumentSection]:
    for section in objects(parent, "section"):
        ours = inherited or next(filter(None, map(quoted_under, texts(section, "code.coding.code"))), None)
        if ours is not None:
            div, references = text(section, "text.div"), [text(one, "reference") for one in objects(section, "entry")]
            xhtml = div and xhtml_of(tree_of(_without_html_entities(div).encode(errors="replace")))
            reason, code = concept_text(section, "emptyReason"), text(section, "emptyReason.coding.code")
            is_empty = not references and (code != "nilknown" if reason else not xhtml)
            yield DocumentSection(ours, text(section, "title"), xhtml, is_empty, references, reason)
        yield from _fhir_sections(section, ours)


def _without_html_entities(div: str) -> str:
    """Replace entities such as `&micro;`, which XML does not define but many narratives have."""
    return re.sub(r"&\w+;", lambda found: escape(unescape(found[0])), div)


def _date(element: Element | None) -> str:
    found = re.match(r"(\d{4})(\d\d)?(\d\d)?", "" if element is None else element.get("value", ""))
    return "-".join(filter(None, found.groups())) if found else ""
