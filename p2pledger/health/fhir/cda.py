"""Read what labelling and filing need from an HL7 CDA document: its header, confidentiality codes and coded entries.

The XML is streamed (`xml_text`), so a document of any size takes little memory. As in a FHIR resource (`concepts`),
narrative text and the descriptions of people are not read. `file_contents` turns the result into labels.
"""

import re
from collections.abc import Iterable, Mapping
from dataclasses import dataclass, field
from itertools import chain

from p2pledger.health.fhir.code_systems import readings, split_code, url_of_oid
from p2pledger.health.fhir.concepts import Concept
from p2pledger.health.fhir.xml_text import SEPARATOR, check_size, parse_xml
from p2pledger.primitives.errors import InvalidInput

_NAME_MAX = 300
_HEAD_BYTES = 64 * 1024
_ROOT = "ClinicalDocument"
_CONFIDENTIALITY = "urn:oid:2.16.840.1.113883.5.25"
_HL7_VOCABULARY = "urn:oid:2.16.840.1.113883.5."
"""The code systems for statuses, roles and the like. Only Confidentiality and ActCode can be sensitive."""
_NULL_FLAVOR = "http://terminology.hl7.org/CodeSystem/v3-NullFlavor"
_PEOPLE = frozenset(
    {"recordTarget", "author", "informant", "custodian", "informationRecipient", "legalAuthenticator", "authenticator"}
    | {"dataEnterer", "performer", "assignedEntity", "associatedEntity"}
)
_NAMED_THINGS = frozenset({"manufacturedMaterial", "manufacturedLabeledDrug", "playingEntity"})
_TIME = re.compile(r"(\d{4})(\d\d)?(\d\d)?(?:(\d\d)(\d\d)?(\d\d)?(?:\.\d+)?)?(?:([+-]\d\d)(\d\d))?")

Coding = tuple[str, str, str]
"""A system, a code and a display name."""
Identifier = tuple[str, str]
"""A system and a value."""


@dataclass(slots=True)
class ClinicalDocument:
    """What was read from one CDA document."""

    title: str = ""
    kind: Coding | None = None
    date: str = ""
    """When it was written, as a FHIR dateTime. Empty if it does not say."""
    identifier: Identifier | None = None
    patients: list[list[Identifier]] = field(default_factory=list)
    """The identifiers of each patient whom it is about."""
    birth_date: str = ""
    """The date of birth of the last of these patients. Empty if it does not say."""
    authors: list[Identifier | None] = field(default_factory=list)
    encounter: Identifier | None = None
    confidentiality: dict[tuple[str, str], None] = field(default_factory=dict)
    """The system and code of each confidentiality code: of the document, its sections and its entries."""
    concepts: dict[Concept, None] = field(default_factory=dict)
    has_entries: bool = False
    has_embedded_files: bool = False
    is_unstructured: bool = False
    """Whether its whole body is a file, so that only its header has codes."""


def names_cda_root(start: bytes) -> bool:
    """Return whether the first bytes of a file have the start tag of a CDA document."""
    return re.search(rb"<(?:[\w.-]+:)?ClinicalDocument\b", start[:_HEAD_BYTES].replace(b"\0", b"")) is not None


def read_cda(chunks: Iterable[bytes], *, is_whole: bool = True) -> ClinicalDocument | None:
    """Read the CDA document in an XML file, even from inside an envelope. Return None for any other file.

    Raises InvalidInput if the file is meant to be a CDA document, but cannot be read as far as it is given.
    """
    reader, rest = _Reader(), iter(chunks)
    start = next(rest, b"")
    try:
        parse_xml(chain([start], rest), reader, is_whole=is_whole)
    except InvalidInput as error:
        if reader.is_cda or names_cda_root(start):
            raise InvalidInput(f"the CDA document cannot be read: {error}") from error
        return None
    return reader.finish() if reader.is_cda else None


@dataclass(slots=True)
class _Code:
    """A coded element, while its translations and its original text are being read."""

    codings: list[Coding]
    text: str = ""
    reference: str = ""
    """The ID of the narrative element that has its original text."""


@dataclass(slots=True)
class _Element:
    name: str
    is_inside: bool = False
    """Whether it is part of a CDA document, and not of an envelope."""
    is_person: bool = False
    is_reaction: bool = False
    is_empty_section: bool = False
    code: _Code | None = None
    """The coded element that it is, or is part of."""
    text: str | None = None
    """Its text so far, if that is needed."""
    identifier: str = ""


class _Reader:
    """Receives expat's events, and collects a `ClinicalDocument`."""

    def __init__(self) -> None:
        self.is_cda = False
        self._document, self._open, self._count = ClinicalDocument(), [_Element("")], 0
        self._with_text: list[_Element] = []
        self._narrative: dict[str, str] = {}
        self._referring: dict[tuple[tuple[Coding, ...], str], None] = {}

    def start(self, qualified: str, attributes: Mapping[str, str]) -> None:
        name, parent = qualified.rpartition(SEPARATOR)[2], self._open[-1]
        self._count += 1
        check_size(len(self._open), self._count)
        element = _Element(
            name,
            is_inside=parent.is_inside or name == _ROOT,
            is_person=parent.is_person or name in _PEOPLE,
            is_reaction=parent.is_reaction or attributes.get("typeCode") == "MFST",
            is_empty_section=name == "section" and "nullFlavor" in attributes,
            code=parent.code,
        )
        self._open.append(element)
        if element.is_inside:
            self.is_cda = True
            self._read_header(attributes)
            self._read_content(element, parent, attributes)

    def _read_header(self, attributes: Mapping[str, str]) -> None:
        document = self._document
        if self._open[-1].name not in ("code", "effectiveTime", "id", "recordTarget", "birthTime", "author"):
            return
        match [one.name for one in self._open[-4:]]:
            case [*_, "ClinicalDocument", "code"] if "code" in attributes:
                document.kind = _coding(attributes)
            case [*_, "ClinicalDocument", "effectiveTime"]:
                document.date = _date_time(attributes.get("value", ""))
            case [*_, "ClinicalDocument", "id"]:
                document.identifier = _identifier(attributes)
            case [*_, "ClinicalDocument", "recordTarget"]:
                document.patients.append([])
            case ["ClinicalDocument", "recordTarget", "patientRole", "id"]:
                document.patients[-1] += filter(None, [_identifier(attributes)])
            case ["recordTarget", "patientRole", "patient", "birthTime"]:
                document.birth_date = _date_time(attributes.get("value", "")).partition("T")[0]
            case [*_, "ClinicalDocument", "author"]:
                document.authors.append(None)
            case ["ClinicalDocument", "author", "assignedAuthor", "id"]:
                document.authors[-1] = document.authors[-1] or _identifier(attributes)
            case ["ClinicalDocument", "componentOf", "encompassingEncounter", "id"]:
                document.encounter = document.encounter or _identifier(attributes)

    def _read_content(self, element: _Element, parent: _Element, attributes: Mapping[str, str]) -> None:
        document, name = self._document, element.name
        document.is_unstructured |= (name, parent.name, len(self._open)) == ("nonXMLBody", "component", 4)
        document.has_entries |= name == "entry"
        document.has_embedded_files |= name in ("nonXMLBody", "observationMedia") or (
            attributes.get("representation") == "B64"
        )
        if name == "confidentialityCode" or (name, parent.name) == ("translation", "confidentialityCode"):
            document.confidentiality[_confidentiality(attributes)] = None
        elif element.is_person or parent.is_empty_section:  # The heading of an empty section says nothing.
            return
        elif element.code is not None:
            if name == "translation":
                element.code.codings += _codings(attributes)
            elif (name, parent.name) == ("value", "qualifier"):  # "History of", say, which is qualified by the disease.
                self._keep_code(_Code(_codings(attributes)), has_names=not element.is_reaction)
            elif name == "reference":
                element.code.reference = attributes.get("value", "").removeprefix("#")
        elif name in ("code", "value") or "codeSystem" in attributes:
            element.code = _Code(_codings(attributes))
        element.identifier = attributes.get("ID", "")
        if element.identifier or name in ("title", "originalText") or (name == "name" and parent.name in _NAMED_THINGS):
            element.text = ""
            self._with_text.append(element)

    def text(self, data: str) -> None:
        for element in self._with_text:
            if element.text is not None and len(element.text) < _NAME_MAX:
                element.text += " " + " ".join(data[: 4 * _NAME_MAX].split())[:_NAME_MAX]

    def end(self, _: str) -> None:
        element, parent = self._open.pop(), self._open[-1]
        if element.text is not None:
            self._with_text.pop()
            self._keep_text(element, parent, " ".join(element.text.split()))
        if element.code is not None and parent.code is None:
            self._keep_code(element.code, has_names=not element.is_reaction)

    def _keep_text(self, element: _Element, parent: _Element, text: str) -> None:
        if element.identifier:
            self._narrative[element.identifier] = text
        if element.name == "originalText" and element.code is not None:
            element.code.text = text
        elif element.name in ("title", "name") and text and not element.is_reaction:
            self._document.concepts[Concept((), text)] = None
            if (parent.name, element.name) == (_ROOT, "title"):
                self._document.title = text

    def _keep_code(self, code: _Code, *, has_names: bool) -> None:
        """Keep a concept. The name of a reaction, such as "anxiety", is not what an allergy is about."""
        clinical = (one for one in code.codings if one[0] == _CONFIDENTIALITY or not one[0].startswith(_HL7_VOCABULARY))
        codings = tuple(one if has_names else (*one[:2], "") for one in clinical if one[1] or one[2])
        if has_names and code.reference and not code.text:
            self._referring[codings, code.reference] = None
        elif codings or (has_names and code.text):
            self._document.concepts[Concept(codings, code.text if has_names else "")] = None

    def finish(self) -> ClinicalDocument:
        """Return the document, once the narrative that its codes refer to has been read."""
        for codings, reference in self._referring:
            self._document.concepts[Concept(codings, self._narrative.get(reference, ""))] = None
        return self._document


def _coding(attributes: Mapping[str, str]) -> Coding:
    system = system_of(attributes.get("codeSystem", "").strip())
    return system, attributes.get("code", "").strip()[:_NAME_MAX], attributes.get("displayName", "")[:_NAME_MAX]


def _confidentiality(attributes: Mapping[str, str]) -> tuple[str, str]:
    """Return the security label in a confidentiality code. A null flavour restricts until a hospital classifies it."""
    system, code, _ = _coding(attributes)
    if not code and "nullFlavor" in attributes:
        return _NULL_FLAVOR, attributes["nullFlavor"][:_NAME_MAX]
    return system or _CONFIDENTIALITY, code


def _codings(attributes: Mapping[str, str]) -> list[Coding]:
    """Return an element's coding. If only its `codeSystemName` tells what it is, return it under that name too."""
    system, code, display = coding = _coding(attributes)
    name = attributes.get("codeSystemName", "")[:_NAME_MAX]
    is_told_by_name = _is_readable(name, code) and not _is_readable(system, code)
    return [coding, (name, code, display)] if is_told_by_name else [coding]


def _is_readable(system: str, code: str) -> bool:
    return any(readings(system, split_code(system, code)[0]))


def system_of(root: str) -> str:
    """Return FHIR's name for an OID or a UUID."""
    if not root or ":" in root:
        return root
    return url_of_oid(root) or (f"urn:uuid:{root.lower()}" if "-" in root else f"urn:oid:{root}")


def _identifier(attributes: Mapping[str, str]) -> Identifier | None:
    root, extension = system_of(attributes.get("root", "").strip()), attributes.get("extension", "").strip()
    if not root or "nullFlavor" in attributes:
        return None
    return (root, extension) if extension else ("urn:ietf:rfc:3986", root)


def _date_time(value: str) -> str:
    """Convert a point in time. FHIR allows no time without a zone, so that is cut down to its date."""
    found = _TIME.fullmatch(value.strip())
    if found is None:
        return ""
    date = "-".join(filter(None, found.group(1, 2, 3)))
    if not (found[4] and found[7]):
        return date
    return f"{date}T{found[4]}:{found[5] or '00'}:{found[6] or '00'}{found[7]}:{found[8]}"
