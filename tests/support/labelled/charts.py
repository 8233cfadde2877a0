"""Turn the short notation of the labelled charts into FHIR resources.

A line that starts with `#` begins a chart. Every other line is a record, whose fields are separated by `|`:

    PSY Condition d1 | icd:F05 Delirium; "acute confusion" | reasonReference=d0

The first field has the right label (`N` for an ordinary record), the type, and an id if others refer to it. The second
is the main concept: codings as `system:code display`, and the text in quotes. An indented record belongs to the last
Encounter. Further fields are `ELEMENT=ID` for a reference, `security=system:code`, or in `_CONCEPTS` or `_TEXTS`.
"""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import Any

_SYSTEMS = {
    "icd": "http://hl7.org/fhir/sid/icd-10-cm",
    "icd9": "http://hl7.org/fhir/sid/icd-9-cm",
    "sct": "http://snomed.info/sct",
    "loinc": "http://loinc.org",
    "rx": "http://www.nlm.nih.gov/research/umls/rxnorm",
    "ndc": "http://hl7.org/fhir/sid/ndc",
    "atc": "http://www.whocc.no/atc",
    "cvx": "http://hl7.org/fhir/sid/cvx",
    "cpt": "http://www.ama-assn.org/go/cpt",
    "conf": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality",
    "act": "http://terminology.hl7.org/CodeSystem/v3-ActCode",
    "local": "https://hospital.example/codes",
}
_MAIN = {
    **dict.fromkeys(("MedicationRequest", "MedicationAdministration"), "medicationCodeableConcept"),
    **dict.fromkeys(("MedicationStatement", "MedicationDispense"), "medicationCodeableConcept"),
    **dict.fromkeys(("DocumentReference", "Specimen", "Device"), "type"),
    "Encounter": "type[]",
    "Appointment": "serviceType[]",
    "Immunization": "vaccineCode",
    "ImagingStudy": "procedureCode[]",
    "Claim": "item[].productOrService",
    "CarePlan": "category[]",
}
_PATIENT = {
    **dict.fromkeys(("AllergyIntolerance", "Immunization", "Claim", "Device", "FamilyMemberHistory"), "patient"),
    "Appointment": "participant[].actor",
}
_ENCOUNTER = {
    **dict.fromkeys(("MedicationAdministration", "MedicationStatement", "MedicationDispense"), "context"),
    "DocumentReference": "context.encounter[]",
    "Claim": "item[].encounter[]",
}
_CONCEPTS = {
    "reason": "reasonCode[]",
    "category": "category[]",
    "service": "serviceType",
    "value": "valueCodeableConcept",
    "reaction": "reaction[].manifestation[]",
    "diagnosis": "diagnosis[].diagnosisCodeableConcept",
    "warning": "dosageInstruction[].additionalInstruction[]",
}
_TEXTS = {
    "description": "description",
    "title": "content[].attachment.title",
    "ward": "location[].location.display",
    "note": "note[].text",
    "conclusion": "conclusion",
}
_SINGLE = ("medicationReference", "Observation.specimen")


@dataclass(frozen=True)
class LabelledRecord:
    line: str
    label: str
    resource: dict[str, Any]


def charts(text: str) -> Iterator[list[LabelledRecord]]:
    for chart in f"\n{text}".split("\n#")[1:]:
        yield list(_records([line for line in chart.splitlines()[1:] if line]))


def _records(lines: list[str]) -> Iterator[LabelledRecord]:
    heads = [[*line.split("|")[0].split(), f"r{number}"][:3] for number, line in enumerate(lines)]
    references = {name: {"reference": f"{kind}/{name}"} for _, kind, name in heads}
    visit = ""
    for line, (label, kind, name) in zip(lines, heads, strict=True):
        _, main, *fields = (field.strip() for field in line.split("|"))
        found: dict[str, Any] = {"resourceType": kind, "id": name}
        if kind not in ("Medication", "Binary"):
            _put(found, _PATIENT.get(kind, "subject"), {"reference": "Patient/p"})
        if main:
            _put(found, _MAIN.get(kind, "code"), _concept(main))
        if line.startswith(" "):
            _put(found, _ENCOUNTER.get(kind, "encounter"), references[visit])
        for element, _, value in (field.partition("=") for field in fields):
            _add(found, element, value, references)
        visit = name if kind == "Encounter" else visit
        yield LabelledRecord(line.strip(), label, found)


def _add(found: dict[str, Any], element: str, value: str, references: dict[str, dict[str, str]]) -> None:
    if element in _CONCEPTS:
        _put(found, _CONCEPTS[element], _concept(value))
    elif element in _TEXTS:
        _put(found, _TEXTS[element], value)
    elif element == "security":
        found["meta"] = {"security": _concept(value)["coding"]}
    elif element == "file":
        _put(found, "content[].attachment.url", references[value]["reference"])
    elif element in _SINGLE or f"{found['resourceType']}.{element}" in _SINGLE:
        found[element] = references[value]
    else:
        found[element] = [references[name] for name in value.split(",")]


def _concept(text: str) -> dict[str, Any]:
    concept: dict[str, Any] = {}
    for part in text.split("; "):
        if part.startswith('"'):
            concept["text"] = part.strip('"')
        else:
            name, _, display = part.partition(" ")
            system, code = name.split(":")
            coding = {"system": _SYSTEMS[system], "code": code} | ({"display": display} if display else {})
            concept.setdefault("coding", []).append(coding)
    return concept


def _put(found: dict[str, Any], path: str, value: Any) -> None:
    """Set an element. `[]` marks a list, of which only the first item is used."""
    *parents, last = path.split(".")
    for name in parents:
        found = found.setdefault(name[:-2], [{}])[0] if name.endswith("[]") else found.setdefault(name, {})
    found[last.removesuffix("[]")] = [value] if last.endswith("[]") else value
