"""Write an International Patient Summary (IPS 2.0) from the records that a reader may see.

The gateway cannot know that a patient has no allergy, problem or medication: a consent may withhold a record, and must
not be seen to. So every section says that it may be incomplete, and an empty one is `unavailable`, never `nilknown`.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from html import escape
from secrets import token_hex
from typing import Any

import msgspec

from p2pledger.client.times import instant
from p2pledger.fhir.clinical_dates import clinical_date
from p2pledger.fhir.resources import local_id
from p2pledger.fhir.spans import ExtractedResource, Resource
from p2pledger.gateway.api.responses.bundles import Writer
from p2pledger.gateway.disclosure.query import name_of
from p2pledger.gateway.editing import editable, objects_in
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.ranking import Ranking
from p2pledger.gateway.search.references import target_of
from p2pledger.primitives.errors import InvalidInput

COMPOSITION_PROFILE = "http://hl7.org/fhir/uv/ips/StructureDefinition/Composition-uv-ips"
BUNDLE_PROFILE = "http://hl7.org/fhir/uv/ips/StructureDefinition/Bundle-uv-ips"
_LOINC = "http://loinc.org"
_UNAVAILABLE = {"system": "http://terminology.hl7.org/CodeSystem/list-empty-reason", "code": "unavailable"}
_ABSENT = {"extension": [{"url": "http://hl7.org/fhir/StructureDefinition/data-absent-reason", "valueCode": "unknown"}]}
_NOTICE = "This section has only the records that you may see and that could be retrieved. There may be others."
_EMPTY = "No information is available. This does not mean that there is nothing to report."
_VOID = frozenset({"entered-in-error", "refuted", "not-done", "not-taken", "cancelled", "draft"})
_NOT_XML = re.compile("[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]")


@dataclass(frozen=True, slots=True)
class Section:
    """One section of the summary, and the records that belong in it."""

    title: str
    code: str
    """Its LOINC code."""
    types: tuple[str, ...]
    ended: frozenset[str] = frozenset()
    """The statuses of records that are no longer current, and are left out."""
    most: int | None = None
    """If given, only this many of the newest records are listed."""
    filters: tuple[tuple[str, str], ...] = ()

    def select(self, items: Iterable[ExtractedResource]) -> list[ExtractedResource]:
        """Return the records that belong in this section, the newest first."""
        ranking, left_out = Ranking(), _VOID | self.ended
        found = [
            one for one in items if one.resource_type in self.types and left_out.isdisjoint(_statuses(one.resource))
        ]
        return ranking.merged(found, lambda one: ranking.rank(one.resource))


_OVER = frozenset({"completed", "stopped"})
_LABORATORY, _NEWEST = ("category", "laboratory"), ("_sort", "-date")
SECTIONS = (
    Section("Active problems", "11450-4", ("Condition",), frozenset({"inactive", "resolved"})),
    Section("Allergies and intolerances", "48765-2", ("AllergyIntolerance",)),
    Section("Current medication", "10160-0", ("MedicationStatement", "MedicationRequest"), _OVER),
    Section("Immunizations", "11369-6", ("Immunization",)),
    Section("Medical devices", "46264-8", ("DeviceUseStatement",)),
    Section("Procedures", "47519-4", ("Procedure",), most=50, filters=(_NEWEST,)),
    Section("Laboratory results", "30954-2", ("Observation",), most=50, filters=(_LABORATORY, _NEWEST)),
)


@dataclass(frozen=True, slots=True)
class SectionContent:
    """What was found for one section."""

    section: Section
    items: Sequence[ExtractedResource]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class Summary:
    """The content of one summary."""

    patient_id: str
    patient: ExtractedResource | None
    """None if the reader may not see the Patient resource."""
    sections: Sequence[SectionContent]
    referenced: Sequence[ExtractedResource]
    """The medications and devices that the sections' records refer to."""
    provenance: Sequence[ExtractedResource]
    author: Mapping[str, object]
    """A Reference to the gateway's organisation."""
    now_ms: int

    @property
    def records(self) -> list[ExtractedResource]:
        """Everything from a chart that the summary shows."""
        listed = (item for one in self.sections for item in one.items)
        return [*{name_of(one): one for one in (*filter(None, [self.patient]), *listed, *self.referenced)}.values()]

    def document(self, writer: Writer) -> bytes:
        """Return the summary as a FHIR document."""
        names = {name_of(one) for one in self.records}
        custodians = {_target(one): one for one in self.provenance if _target(one) in names}
        resources = [editable(one) for one in (*self.records, *custodians.values())]
        if self.patient is None:
            resources.insert(0, {"resourceType": "Patient", "id": self.patient_id})
        resources[0].setdefault("name", [{"text": "(not available)"}])  # IPS requires a name and a birth date.
        if "birthDate" not in resources[0]:
            resources[0].setdefault("_birthDate", _ABSENT)
        by_id = {str(one.get("id")): f"{one['resourceType']}/{one.get('id')}" for one in resources}
        for resource in resources:
            _resolve_references(resource, by_id)
        composition = self._composition(f"Patient/{resources[0]['id']}", custodians)
        entries = [
            {"fullUrl": writer.url((one["resourceType"], str(one.get("id")))), "resource": one}
            for one in (composition, *resources)
        ]
        bundle = {
            "resourceType": "Bundle",
            "meta": {"profile": [BUNDLE_PROFILE]},
            "identifier": {"system": "urn:p2pledger:summary", "value": composition["id"]},
            "type": "document",
            "timestamp": instant(self.now_ms),
            "entry": entries,
        }
        return writer.resource(ExtractedResource(0, msgspec.json.encode(bundle), bundle))

    def _composition(self, subject: str, custodians: Mapping[str, ExtractedResource]) -> dict[str, Any]:
        return {
            "resourceType": "Composition",
            "id": token_hex(16),
            "meta": {"profile": [COMPOSITION_PROFILE]},
            "text": _narrative("<p>This summary was generated from the records. No clinician has reviewed it.</p>"),
            "status": "final",
            "type": {"coding": [{"system": _LOINC, "code": "60591-5"}]},
            "subject": {"reference": subject},
            "date": instant(self.now_ms),
            "author": [self.author],
            "title": "International Patient Summary",
            "section": [self._section(one, custodians) for one in self.sections],
        }

    def _section(self, content: SectionContent, custodians: Mapping[str, ExtractedResource]) -> dict[str, Any]:
        rows = "".join(_row("td", self._cells(item, custodians.get(name_of(item)))) for item in content.items)
        table = f"<table>{_row('th', ('Record', 'Status', 'Date', 'Source'))}{rows}</table>" if rows else ""
        notes = "".join(f"<p>{_text(one)}</p>" for one in (_NOTICE if rows else _EMPTY, *content.warnings))
        found = {
            "title": content.section.title,
            "code": {"coding": [{"system": _LOINC, "code": content.section.code}]},
            "text": _narrative(notes + table),
        }
        if not rows:
            return {**found, "emptyReason": {"coding": [_UNAVAILABLE], "text": _EMPTY}}
        return {**found, "entry": [{"reference": name_of(item)} for item in content.items]}

    def _cells(self, item: ExtractedResource, described: ExtractedResource | None) -> tuple[str, ...]:
        resource = item.resource
        wanted = {local_id(one) for one in references_of(resource)}
        inner = [
            one for one in values_at(resource, ["contained"]) if isinstance(one, dict) and f"#{one.get('id')}" in wanted
        ]
        named = [resource, *inner, *(one.resource for one in self.referenced if one.resource.get("id") in wanted)]
        label = next((text for one in named for text in _labels(one)), f"(unnamed {item.resource_type})")
        source = self.author if described is None else described.resource["agent"][0]["who"]
        return (
            ": ".join([label, *_details(resource)]),
            ", ".join(_statuses(resource)),
            _date(resource),
            str(source["display"]),
        )


def references_of(resource: Resource) -> list[str]:
    """Return a record's references to its medication or device, without which it says too little."""
    paths = (["medicationReference", "reference"], ["device", "reference"])
    found = (one for path in paths for one in values_at(resource, path) if isinstance(one, str))
    return [] if resource.get("resourceType") == "Observation" else list(found)


def _resolve_references(resource: dict[str, Any], by_id: Mapping[str, str]) -> None:
    """Turn references that mean nothing outside their original Bundle into ones that do, or else into identifiers."""
    for element in objects_in(resource):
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


def _target(described: ExtractedResource) -> str:
    return "/".join(target_of(described.resource["target"][0]["reference"], None) or ())


def _strings(resource: Resource, *paths: str) -> list[str]:
    return [str(one) for path in paths for one in values_at(resource, path.split(".")) if isinstance(one, str | int)]


def _statuses(resource: Resource) -> list[str]:
    return _strings(resource, "status", "clinicalStatus.coding.code", "verificationStatus.coding.code")


def _concept(resource: Resource, element: str) -> list[str]:
    return _strings(resource, f"{element}.text", f"{element}.coding.display", f"{element}.coding.code")[:1]


def _labels(resource: Resource) -> list[str]:
    coded = [text for one in ("code", "medicationCodeableConcept", "vaccineCode") for text in _concept(resource, one)]
    typed = _concept(resource, "type") if resource.get("resourceType") == "Device" else []
    return [*coded, *typed, *_strings(resource, "medicationReference.display", "device.display")]


def _details(resource: Resource) -> list[str]:
    """Return a result's value, a dosage, or how critical an allergy is."""
    quantity = " ".join(_strings(resource, "valueQuantity.comparator", "valueQuantity.value", "valueQuantity.unit"))
    texts = _strings(resource, "valueString", "valueInteger", "valueBoolean", "dosage.text", "dosageInstruction.text")
    critical = [f"criticality {one}" for one in _strings(resource, "criticality")]
    forbidden = ["DO NOT GIVE"] if resource.get("doNotPerform") is True else []
    return [*forbidden, *filter(None, [quantity]), *_concept(resource, "valueCodeableConcept"), *texts, *critical]


def _date(resource: Resource) -> str:
    try:
        return (clinical_date(resource) or "")[:10]
    except InvalidInput:
        return ""


def _text(text: str) -> str:
    return escape(_NOT_XML.sub("\ufffd", text))


def _row(cell: str, texts: Iterable[str]) -> str:
    return f"<tr>{''.join(f'<{cell}>{_text(one)}</{cell}>' for one in texts)}</tr>"


def _narrative(html: str) -> dict[str, str]:
    return {"status": "generated", "div": f'<div xmlns="http://www.w3.org/1999/xhtml">{html}</div>'}
