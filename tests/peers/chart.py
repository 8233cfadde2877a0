"""An invented patient's chart, with three records of each type that differ enough to show an ignored filter."""

from collections.abc import Iterator
from typing import Any

PATIENT = "ann"
ANN = {"reference": f"Patient/{PATIENT}"}
_HL7 = "http://terminology.hl7.org/CodeSystem/"
_YEARS = ("2022", "2019", "2025")
Resource = dict[str, Any]


def concept(code: str, system: str = "urn:example:code") -> Resource:
    return {"coding": [{"system": system, "code": code}]}


def patient() -> Resource:
    return {
        "resourceType": "Patient",
        "id": PATIENT,
        "identifier": [{"system": "urn:example:chart-number", "value": "4711"}],
        "name": [{"family": "Lindqvist", "given": ["Ann"]}],
        "gender": "female",
        "birthDate": "1961-02-03",
    }


def records() -> Iterator[Resource]:
    """Yield the records that both an upstream server and a vault can hold. The third of each type has ended."""
    for number, year in enumerate(_YEARS):
        for resource_type, elements in (_clinical(number) | _orders(number) | _administrative(number)).items():
            identifier = [{"system": "urn:example:id", "value": year}]
            yield {
                "resourceType": resource_type,
                "id": name(resource_type, number),
                "identifier": identifier,
            } | elements


def letter() -> Resource:
    """Return the file of the first document."""
    return {"resourceType": "Binary", "id": "letter", "contentType": "text/plain", "data": "RGVhciBjb2xsZWFndWU="}


def upstream_only() -> Iterator[Resource]:
    """Yield what a vault does not serve, or serves as part of a chart: attachments, provenance, the directory."""
    yield letter()
    for number, (place, city) in enumerate((("Harbour", "Malmö"), ("Orchard", "Lund"))):
        address = {"city": city, "postalCode": f"2{number}000"}
        yield {"resourceType": "Organization", "id": f"clinic-{number}", "name": place, "address": [address]}
        yield {"resourceType": "Location", "id": f"room-{number}", "name": place, "address": address}
        yield {"resourceType": "Practitioner", "id": f"doctor-{number}", "name": [{"family": place}]}
    agent = [{"who": {"reference": "Practitioner/doctor-0"}}]
    for record in (patient(), *(one for one in records() if one["id"].endswith("-0"))):
        target = [{"reference": f"{record['resourceType']}/{record['id']}"}]
        about = {"target": target, "recorded": "2022-06-15T10:00:00Z", "agent": agent}
        yield {"resourceType": "Provenance", "id": f"of-{record['id']}", **about}
    yield {"resourceType": "Group", "id": "registry", "type": "person", "actual": True, "member": [{"entity": ANN}]}


def name(resource_type: str, number: int) -> str:
    return f"ann-{resource_type.lower()}-{number}"


def _link(resource_type: str, number: int) -> Resource:
    return {"reference": f"{resource_type}/{name(resource_type, number)}"}


def _values(number: int) -> tuple[str, Resource, Resource, list[Resource]]:
    """Return the time, the period, the code and the categories of the records with this number."""
    when = f"{_YEARS[number]}-06-15T10:00:00Z"
    period = {"start": when, **({"end": f"{_YEARS[number]}-12-01T00:00:00Z"} if number else {})}
    return when, period, concept(f"c{number % 2}"), [concept(f"k{number // 2}")]


def _clinical(number: int) -> dict[str, Resource]:
    (when, period, code, category), has_ended = _values(number), number == 2
    visit = {"subject": ANN, "encounter": _link("Encounter", number)}
    result = {**visit, "status": "entered-in-error" if has_ended else "final", "code": code, "category": category}
    state, done = "resolved" if has_ended else "active", "not-done" if has_ended else "completed"
    attachment = {"contentType": "text/plain", "url": "Binary/letter"} if number == 0 else {"data": "AAAA"}
    return {
        "Encounter": {
            "subject": ANN, "status": "cancelled" if has_ended else "finished", "period": period, "type": [code],
            "class": {"system": f"{_HL7}v3-ActCode", "code": "EMER" if number else "AMB"},
        },
        "AllergyIntolerance": {
            "patient": ANN, "code": code, "recordedDate": when,
            "clinicalStatus": concept(state, f"{_HL7}allergyintolerance-clinical"),
        },
        "Condition": {
            **visit, "code": code, "category": category, "recordedDate": when, "onsetDateTime": when,
            "clinicalStatus": concept(state, f"{_HL7}condition-clinical"),
        },
        "Observation": {**result, "effectiveDateTime": when, "valueQuantity": {"value": 40 + 20 * number}},
        "DiagnosticReport": {**result, "effectiveDateTime": when, "result": [_link("Observation", number)]},
        "DocumentReference": {
            "subject": ANN, "status": "superseded" if has_ended else "current", "type": code, "category": category,
            "date": when, "context": {"period": period}, "content": [{"attachment": attachment}],
        },
        "Immunization": {"patient": ANN, "status": done, "vaccineCode": code, "occurrenceDateTime": when},
        "Procedure": {**visit, "status": done, "code": code, "performedDateTime": when},
        "Specimen": {"subject": ANN, "type": code, "collection": {"collectedDateTime": when}},
    }  # fmt: skip


def _orders(number: int) -> dict[str, Resource]:
    (when, period, code, category), status = _values(number), "completed" if number == 2 else "active"
    order = {"subject": ANN, "status": status, "intent": "plan" if number == 1 else "order", "category": category}
    drug = {"subject": ANN, "medicationCodeableConcept": code}
    return {
        "CarePlan": {**order, "period": period},
        "CareTeam": {"subject": ANN, "status": "inactive" if number else "active", "period": period},
        "Goal": {"subject": ANN, "lifecycleStatus": status, "description": code, "target": [{"dueDate": when[:10]}]},
        "MedicationRequest": {**order, **drug, "authoredOn": when},
        "MedicationDispense": {**drug, "status": "stopped" if number else "completed", "whenHandedOver": when},
        "MedicationStatement": {**drug, "status": status, "effectiveDateTime": when},
        "ServiceRequest": {
            **order, "code": code, "authoredOn": when, "occurrencePeriod": period,
            "specimen": [_link("Specimen", number)],
        },
    }  # fmt: skip


def _administrative(number: int) -> dict[str, Resource]:
    when, period, code, _ = _values(number)
    return {
        "Coverage": {"beneficiary": ANN, "status": "cancelled" if number else "active", "payor": [{"display": "Fund"}]},
        "Device": {"patient": ANN, "status": "inactive" if number else "active", "type": code},
        "Flag": {"subject": ANN, "status": "active", "code": code, "period": period},
        "RelatedPerson": {
            "patient": ANN, "active": number != 1, "birthDate": when[:10],
            "name": [{"family": ("Müller", "Miller", "Stone")[number]}],
        },
    }  # fmt: skip
