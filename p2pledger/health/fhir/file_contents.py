"""Examine the files in a record, so that the record has the labels of what they say.

CDA documents and FHIR documents have codes and confidentiality marks. Nothing else can be examined: not a scan, a PDF
or free text. The format is told from the content, because senders often state a wrong media type.

A file that is too large for a record is examined once, while it is streamed. A Binary without data then stands for it,
and carries the findings in an extension (`with_findings`).
"""

import binascii
import json
import re
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from itertools import chain
from typing import Any

from p2pledger.health.fhir.cda import ClinicalDocument, names_cda_root, read_cda
from p2pledger.health.fhir.code_tables import codings
from p2pledger.health.fhir.concepts import Concept, concepts
from p2pledger.health.fhir.patient_identity import PatientIdentity
from p2pledger.health.fhir.resources import local_id, objects_in
from p2pledger.health.fhir.sensitivity import coding_of
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.fhir.xml_documents import FHIR_NAMESPACE, read_xml_resource
from p2pledger.health.fhir.xml_text import looks_like_xml
from p2pledger.primitives import limits
from p2pledger.primitives.errors import InvalidInput

_FINDINGS, _PART = "urn:p2pledger:file-findings", "urn:p2pledger:file-part"
_PATIENT = "urn:p2pledger:file-patient"
"""An extension beside the findings, because release 0.4.0 cannot read findings with a further member."""
_ATTACHMENTS = ("attachment", "Attachment", "content", "presentedForm")
"""The ends of the names of the elements that hold a file. A portrait in `photo` says nothing about care."""
_CONFIDENTIALITY = coding_of("R")["system"]
_FHIR_ROOT = re.compile(
    rb"""<(?:\w+:)?[A-Z]\w+\s[^<>]*?xmlns(?::\w+)?\s*=\s*["']%s["']""" % re.escape(FHIR_NAMESPACE.encode())
)
_COMMENT = re.compile(rb"<!--.*?(?:-->|\Z)", re.DOTALL)
_ROOT_BYTES = 64 * 1024
_NOT_BASE64 = bytes(byte for byte in range(256) if not (bytes([byte]).isalnum() or byte in b"+/-_="))
_FROM_URL_SAFE = bytes.maketrans(b"-_", b"+/")
_PADDING = re.compile(rb"=+")


@dataclass(frozen=True, slots=True)
class Findings:
    """What one file says about its own sensitivity, and whom it is about."""

    coded: Resource = field(default_factory=dict)
    """Its marks and concepts, in the form in which `sensitivity.marks` and `code_tables.judge` read a resource."""
    is_examined: bool = False
    """False if it has no codes to judge it by, or embeds a file that has none."""
    problem: str = ""
    """Why a document that should have codes cannot be read. It then counts as restricted."""
    patient: PatientIdentity | None = None

    @staticmethod
    def of_cda(document: ClinicalDocument) -> "Findings":
        """Return the findings in a CDA document."""
        # Each code has a list of its own, or a reason in one section would explain away a bare R in another.
        coded = _coded(([one] for one in document.confidentiality), document.concepts)
        is_examined = document.has_entries and not document.has_embedded_files
        return Findings(coded, is_examined, patient=PatientIdentity.of_record_target(document))

    @staticmethod
    def of_unreadable(problem: str) -> "Findings":
        """Return the findings in a document that cannot be read."""
        return Findings(_coded([[(_CONFIDENTIALITY, "R")]], ()), problem=problem)


def examine(chunks: Iterable[bytes]) -> Findings:
    """Examine a file. No more than its first chunk is read, unless it is XML or JSON."""
    rest = iter(chunks)
    start = next(rest, b"")
    try:
        if _looks_like_fhir(start):
            return _of_fhir(chain([start], rest))
        if looks_like_xml(start):
            document = read_cda(chain([start], rest))
            return Findings() if document is None else Findings.of_cda(document)
    except InvalidInput as error:
        return Findings.of_unreadable(str(error))
    return Findings()


def examine_start(start: bytes) -> Findings | None:
    """Examine the first chunk of a file. Return None if the rest may have further codes."""
    if _looks_like_fhir(start):
        return None
    if not looks_like_xml(start):
        return Findings()
    try:
        document = read_cda([start], is_whole=False)
    except InvalidInput as error:
        return Findings.of_unreadable(str(error))
    return Findings.of_cda(document) if document is not None and document.is_unstructured else None


def _looks_like_fhir(start: bytes) -> bool:
    """Return whether a file with these first bytes is a FHIR resource, in JSON or XML and in any encoding."""
    if looks_like_xml(start):
        head = _COMMENT.sub(b"", start[:_ROOT_BYTES].replace(b"\0", b""))  # A converter may name its source there.
        return not names_cda_root(head) and _FHIR_ROOT.search(head) is not None
    is_object = start[:1024].lstrip(b"\xef\xbb\xbf\xfe\xff\0 \t\r\n").startswith(b"{")
    return is_object and b'"resourceType"' in start.replace(b"\0", b"")


def may_be_examined(media_type: object) -> bool:
    """Return whether this stated type is that of a file with codes, or says nothing."""
    stated = media_type.partition(";")[0].lower() if isinstance(media_type, str) else ""
    return not stated or any(word in stated for word in ("xml", "json", "cda", "hl7", "octet-stream"))


def files_that_may_have_codes(records: Iterable[ExtractedResource]) -> set[str]:
    """Return the ids of the files that records point to, except those that they say are scans or the like."""
    attachments = (one for item in records for one, _ in objects_in(item.resource) if isinstance(one.get("url"), str))
    return {local_id(one["url"].partition("?")[0]) for one in attachments if may_be_examined(one.get("contentType"))}


def with_findings(binary: Resource, findings: Findings, parts: Sequence[str] = ()) -> dict[str, Any]:
    """Return a Binary that has the findings in place of its data, and the ids of the `parts` that hold that data.

    The findings are one string, so that nothing takes a reference in the file for one of the record's own.
    """
    text = json.dumps([findings.coded, findings.is_examined, findings.problem], separators=(",", ":"))
    listed: list[Resource] = [{"url": _PART, "valueReference": {"reference": f"Binary/{one}"}} for one in parts]
    if (patient := findings.patient) is not None:
        listed.append({"url": _PATIENT, "valueString": json.dumps([sorted(patient.identifiers), patient.birth_date])})
    return {**without_content(binary), "_data": {"extension": [{"url": _FINDINGS, "valueString": text}, *listed]}}


def part_ids(binary: Resource) -> list[str]:
    """Return the `parts` that `with_findings` was given."""
    references = (one for one, element in objects_in(binary.get("_data")) if element == "valueReference")
    return [str(one.get("reference")).removeprefix("Binary/") for one in references]


def without_content(binary: Resource) -> dict[str, Any]:
    """Return a Binary with neither data nor findings."""
    return {name: value for name, value in binary.items() if name not in ("data", "_data")}


def findings_in(item: ExtractedResource) -> tuple[Findings, ...]:
    """Return the findings in each file that a record has: as a Binary, as a contained one, or in an attachment."""
    if item.media_type != "application/fhir+json":  # The record is a file, and `resource` describes it.
        return (*_in_resource(item.resource.get("contained")),)
    return (*_in_resource(item.resource),) if item.resource_type == "Binary" or b'data"' in item.data else ()


def patients_in(item: ExtractedResource) -> list[PatientIdentity]:
    """Return whom the documents in a record are about, as far as they say."""
    if item.media_type != "application/fhir+json":
        return [*filter(None, [examine([item.data]).patient])]
    return [one.patient for one in item.derived(findings_in) if one.patient is not None]


def _in_resource(resource: object) -> Iterator[Findings]:
    for one, element in objects_in(resource):
        is_binary, data = one.get("resourceType") == "Binary", one.get("data")
        if isinstance(data, str) and (is_binary or element.endswith(_ATTACHMENTS)):
            yield examine([decoded(data)])
        elif is_binary:
            yield _stated(one)


def decoded(data: str) -> bytes:
    """Decode base64 as leniently as readers do, so that a flaw in it cannot hide a document from `examine`."""
    text = data.encode("ascii", "ignore").translate(_FROM_URL_SAFE, _NOT_BASE64)
    digits = _before_padding(text).replace(b"=", b"")
    if len(digits) % 4 == 1:  # One digit is less than a byte.
        digits = digits[:-1]
    return binascii.a2b_base64(digits + b"==")


def _before_padding(text: bytes) -> bytes:
    """Cut base64 at the first padding that completes a group of four. Python 3.11 stopped there, but 3.14 reads on."""
    strays = 0
    for padding in _PADDING.finditer(text):
        digits = (padding.start() - strays) % 4
        if digits >= 2 and digits + len(padding[0]) >= 4:
            return text[: padding.start()]
        strays += len(padding[0])
    return text


def _stated(binary: Mapping[str, Any]) -> Findings:
    for one, _ in objects_in(binary.get("_data")):
        if one.get("url") == _FINDINGS:
            try:
                coded, is_examined, problem = json.loads(one["valueString"])
                return Findings(dict(coded), bool(is_examined), str(problem), _stated_patient(binary))
            except KeyError, TypeError, ValueError, RecursionError:
                return Findings.of_unreadable("the stored findings are malformed")
    return Findings()


def _stated_patient(binary: Mapping[str, Any]) -> PatientIdentity | None:
    for one, _ in objects_in(binary.get("_data")):
        if one.get("url") == _PATIENT:
            identifiers, born = json.loads(one["valueString"])
            return PatientIdentity(frozenset((str(system), str(value)) for system, value in identifiers), str(born))
    return None


def _of_fhir(chunks: Iterable[bytes]) -> Findings:
    data = bytearray()
    for chunk in chunks:
        data += chunk
        if len(data) > limits.FHIR_RESOURCE_BYTES_MAX:
            raise InvalidInput(f"the FHIR document is longer than {limits.FHIR_RESOURCE_BYTES_MAX} bytes")
    try:
        document = read_xml_resource(bytes(data)) if looks_like_xml(bytes(data[:1024])) else json.loads(data)
        inner = [*_in_resource(document)]
        parts = [document, *(one.coded for one in inner)]
        bare = (Concept(((system, code, ""),)) for system, code in codings(parts))
        coded = _coded(_marks(parts), dict.fromkeys(chain(*map(concepts, parts), bare)))
    except InvalidInput as error:
        raise InvalidInput(f"the FHIR document cannot be read: {error}") from error
    except (ValueError, RecursionError) as error:
        raise InvalidInput("the FHIR document is not valid JSON") from error
    return Findings(coded, all(one.is_examined for one in inner), patient=PatientIdentity.of_fhir_document(document))


def _marks(value: object) -> Iterator[list[tuple[str, str]]]:
    """Yield the codings of each security element. One without a code is kept, since it restricts."""
    for one, element in objects_in(value):
        for stated in (one.get("security") if element == "meta" else None, one.get("securityLabel")):
            if stated:
                yield [*codings(stated)] or [("", "")]
        if "confidentiality" in one:
            yield [(_CONFIDENTIALITY, str(one["confidentiality"]))]


def _coded(marks: Iterable[Iterable[tuple[str, str]]], found: Iterable[Concept]) -> Resource:
    return {
        "marked": [{"securityLabel": [{"system": system, "code": code} for system, code in one]} for one in marks],
        "code": [
            {"coding": [dict(zip(("system", "code", "display"), each, strict=True)) for each in one.codings]}
            | {"text": one.text}
            for one in found
        ],
    }
