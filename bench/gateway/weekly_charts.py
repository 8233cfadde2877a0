"""Generate charts of any length: weekly visits of 25 ordinary records, as for a patient on dialysis."""

import json
from collections.abc import Iterable, Sequence
from datetime import date, timedelta
from typing import Any, TypeAlias
from uuid import NAMESPACE_OID, uuid5

Resource: TypeAlias = dict[str, Any]
LONG_AGO = {"versionId": "1", "lastUpdated": "2020-01-01T00:00:00Z"}
_LOINC, _SNOMED, _HL7 = "http://loinc.org", "http://snomed.info/sct", "http://terminology.hl7.org/CodeSystem"
_VITALS = ("29463-7", "8302-2", "55284-4", "8867-4", "9279-1", "8310-5")
_PANELS = {
    "51990-0": ("6298-4", "2947-0", "2069-3", "38483-4", "2339-0", "6299-2", "49765-1"),
    "58410-2": ("718-7", "6690-2", "789-8", "777-3", "4544-3", "787-2", "785-6"),
}
_VISIT_RECORDS = 25


def weekly_chart(name: str, records: int) -> list[Resource]:
    """Return a Patient, her one allergy, and so many records of her visits, oldest first."""
    chart = _Chart(name)
    for weeks_ago in reversed(range(records // _VISIT_RECORDS)):
        chart.add_visit(weeks_ago)
    return chart.records


def on_ward(chart: list[Resource], ward: str) -> list[Resource]:
    """Turn a chart's last visit into a current stay at this Location."""
    stay = next(one for one in reversed(chart) if one["resourceType"] == "Encounter")
    stay.update(status="in-progress", location=[{"location": {"reference": f"Location/{ward}"}}])
    return chart


def bundle_of(records: Iterable[Resource]) -> bytes:
    """Return the records as a collection."""
    entries = [{"resource": one} for one in records]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


class _Chart:
    def __init__(self, name: str) -> None:
        self._name, self.records = name, list[Resource]()
        self._patient = self._add("Patient", name=[{"family": "Example"}], birthDate="1950-01-01")
        self._add("AllergyIntolerance", patient=self._patient, code=_coded(_SNOMED, "91936005"), recordedDate="2010")

    def add_visit(self, weeks_ago: int) -> None:
        when = f"{date(2019, 12, 1) - timedelta(weeks=weeks_ago)}T09:00:00Z"
        visit = {"class": {"system": f"{_HL7}/v3-ActCode", "code": "AMB"}, "period": {"start": when, "end": when}}
        own = {"subject": self._patient}
        own["encounter"] = self._add("Encounter", status="finished", **own, **visit)
        final = {"status": "final", "effectiveDateTime": when, **own}

        def results(category: str, codes: Sequence[str]) -> list[Resource]:
            kinds, value = [_coded(f"{_HL7}/observation-category", category)], {"value": 4 + weeks_ago % 10 / 10}
            shared = {"category": kinds, "valueQuantity": value, **final}
            return [self._add("Observation", code=_coded(_LOINC, code), **shared) for code in codes]

        results("vital-signs", _VITALS)
        for panel, codes in _PANELS.items():
            self._add("DiagnosticReport", code=_coded(_LOINC, panel), result=results("laboratory", codes), **final)
        self._add("Procedure", status="completed", code=_coded(_SNOMED, "265764009"), performedDateTime=when, **own)
        if weeks_ago % 5 == 1:
            self._add("Condition", code=_coded(_SNOMED, "38341003"), onsetDateTime=when, **own)
        else:
            drug = _coded("http://www.nlm.nih.gov/research/umls/rxnorm", "197361")
            order = {"status": "completed" if weeks_ago else "active", "intent": "order", "authoredOn": when}
            self._add("MedicationRequest", medicationCodeableConcept=drug, **order, **own)

    def _add(self, kind: str, **elements: object) -> Resource:
        """Add a record, and return a reference to it."""
        identifier = str(uuid5(NAMESPACE_OID, f"{self._name} {len(self.records)}"))
        self.records.append({"resourceType": kind, "id": identifier, "meta": LONG_AGO, **elements})
        return {"reference": f"{kind}/{identifier}"}


def _coded(system: str, code: str) -> Resource:
    return {"coding": [{"system": system, "code": code}]}
