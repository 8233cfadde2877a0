"""Invent two recent years for the demo's sample patient, whose generated chart is old and uneventful.

One hospital treats his blood pressure with drugs that raise his potassium. The other has treated a pneumonia.
"""

import json
import math
from base64 import b64encode
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from typing import Any
from uuid import uuid4

from p2pledger.demo.records import bundle_of, numbered

Resource = dict[str, Any]
_TERMS = "http://terminology.hl7.org/CodeSystem"
_LOINC, _SNOMED, _RXNORM = "http://loinc.org", "http://snomed.info/sct", "http://www.nlm.nih.gov/research/umls/rxnorm"
_CLINIC_DAYS, _WARD_DAYS = (640, 520, 400, 270, 150, 60, 2), (205, 203, 201, 198)
"""How many days ago the values of a series were measured."""


@dataclass(frozen=True, slots=True)
class _Test:
    category: str
    code: str
    name: str
    unit: str
    low: float
    high: float
    critical: float = math.inf

    def interpret(self, value: float) -> str:
        """Return the code with which the laboratory flags a value."""
        if value > self.critical:
            return "HH"
        return "H" if value > self.high else "L" if value < self.low else "N"


_POTASSIUM = _Test("laboratory", "2823-3", "Potassium", "mmol/L", 3.5, 5.1, critical=5.8)
_CREATININE = _Test("laboratory", "2160-0", "Creatinine", "mg/dL", 0.7, 1.3)
_CRP = _Test("laboratory", "1988-5", "C-reactive protein", "mg/L", 0, 5)
_PULSE = _Test("vital-signs", "8867-4", "Heart rate", "/min", 60, 100)
_TEMPERATURE = _Test("vital-signs", "8310-5", "Body temperature", "Cel", 36.1, 37.5)

_CLINIC_LETTER = """Dear colleague,

Mr Bins's blood pressure is now well controlled. However, his potassium has risen to 5.9 mmol/L, and his creatinine \
is rising too. We have stopped spironolactone.

Please repeat both tests in three days. He should avoid ibuprofen and similar drugs.
"""
_DISCHARGE_LETTER = """Dear colleague,

We treated Mr Bins for a pneumonia of the right lower lobe. After the first dose of amoxicillin he had an \
anaphylactic reaction, which needed adrenaline and a difficult intubation. He must not be given penicillins again.

He recovered on doxycycline, and went home after a week.
"""


def clinic_bundle() -> bytes:
    """Return the outpatient records of the hospital that also has the generated chart."""
    pressures = ((168, 102), (158, 98), (154, 96), (151, 94), (139, 88), (132, 84), (128, 80))
    return _bundle(
        _condition("59621000", "Essential hypertension", "active", 640),
        _penicillin_allergy(150),
        _allergy("387458008", "Aspirin", "refuted", 400),
        _medicine("314077", "Lisinopril 20 mg tablet", "One tablet every morning", "active", 640),
        _medicine("313096", "Spironolactone 25 mg tablet", "One tablet every morning", "stopped", 270),
        *_series(_POTASSIUM, _CLINIC_DAYS, (4.1, 4.3, 4.4, 4.4, 4.9, 5.3, 5.9)),
        *_series(_CREATININE, _CLINIC_DAYS, (0.9, 1.0, 1.0, 1.1, 1.2, 1.3, 1.6)),
        *_series(_PULSE, _CLINIC_DAYS, (82, 78, 80, 76, 74, 72, 64)),
        *(_blood_pressure(days, *pair) for days, pair in zip(_CLINIC_DAYS, pressures, strict=True)),
        _letter("11488-4", "Letter from the hypertension clinic", _CLINIC_LETTER, 2),
    )


def ward_bundle(number: str = "2001") -> bytes:
    """Return the whole chart at the second hospital, where the patient has this number."""
    return _bundle(
        {
            key: value
            for key, value in numbered(_patient(), number).items()
            if key in ("resourceType", "id", "identifier", "name", "gender", "birthDate")
        },
        _condition("233604007", "Pneumonia", "resolved", 205),
        _penicillin_allergy(205),
        _flag("718447001", "Difficult intubation", 205),
        _medicine("1649988", "Doxycycline 100 mg capsule", "Twice a day for seven days", "completed", 205),
        *_series(_CRP, _WARD_DAYS, (184, 142, 61, 14)),
        *_series(_POTASSIUM, _WARD_DAYS, (4.8, 4.6, 4.7, 4.7)),
        *_series(_TEMPERATURE, _WARD_DAYS, (39.4, 38.6, 37.7, 36.9)),
        _letter("18842-5", "Discharge summary", _DISCHARGE_LETTER, 198),
    )


def _patient() -> Resource:
    return dict(json.loads(bundle_of("Fidel_Bins"))["entry"][0]["resource"])


def _bundle(*resources: Resource) -> bytes:
    patient = {"reference": f"Patient/{_patient()['id']}"}
    links: dict[str, Resource] = {"Patient": {}, "AllergyIntolerance": {"patient": patient}}
    linked = [{"id": str(uuid4()), **one, **links.get(one["resourceType"], {"subject": patient})} for one in resources]
    return json.dumps(
        {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in linked]}
    ).encode()


def _ago(days: int) -> str:
    return (datetime.now(UTC) - timedelta(days)).isoformat(timespec="seconds")


def _concept(system: str, code: str, text: str = "") -> Resource:
    return {"coding": [{"system": system, "code": code}]} | ({"text": text} if text else {})


def _quantity(value: float, unit: str) -> Resource:
    return {"value": value, "unit": unit, "system": "http://unitsofmeasure.org", "code": unit}


def _condition(code: str, name: str, status: str, days: int) -> Resource:
    return {
        "resourceType": "Condition",
        "code": _concept(_SNOMED, code, name),
        "clinicalStatus": _concept(f"{_TERMS}/condition-clinical", status),
        "onsetDateTime": _ago(days),
    }


def _flag(code: str, name: str, days: int) -> Resource:
    return {
        "resourceType": "Flag",
        "status": "active",
        "code": _concept(_SNOMED, code, name),
        "period": {"start": _ago(days)},
    }


def _allergy(code: str, name: str, verification: str, days: int) -> Resource:
    status = "active" if verification == "confirmed" else "inactive"
    return {
        "resourceType": "AllergyIntolerance",
        "code": _concept(_SNOMED, code, name),
        "clinicalStatus": _concept(f"{_TERMS}/allergyintolerance-clinical", status),
        "verificationStatus": _concept(f"{_TERMS}/allergyintolerance-verification", verification),
        "recordedDate": _ago(days),
    }


def _penicillin_allergy(days: int) -> Resource:
    reaction = {"manifestation": [_concept(_SNOMED, "39579001", "Anaphylaxis")], "severity": "severe"}
    return _allergy("764146007", "Penicillin", "confirmed", days) | {"criticality": "high", "reaction": [reaction]}


def _medicine(code: str, name: str, dose: str, status: str, days: int) -> Resource:
    return {
        "resourceType": "MedicationRequest",
        "status": status,
        "intent": "order",
        "medicationCodeableConcept": _concept(_RXNORM, code, name),
        "dosageInstruction": [{"text": dose}],
        "authoredOn": _ago(days),
    }


def _observation(category: str, code: str, name: str, days: int) -> Resource:
    return {
        "resourceType": "Observation",
        "status": "final",
        "category": [_concept(f"{_TERMS}/observation-category", category)],
        "code": _concept(_LOINC, code, name),
        "effectiveDateTime": _ago(days),
    }


def _series(test: _Test, days: Sequence[int], values: Sequence[float]) -> Iterator[Resource]:
    for day, value in zip(days, values, strict=True):
        yield _observation(test.category, test.code, test.name, day) | {
            "valueQuantity": _quantity(value, test.unit),
            "referenceRange": [{"low": _quantity(test.low, test.unit), "high": _quantity(test.high, test.unit)}],
            "interpretation": [_concept(f"{_TERMS}/v3-ObservationInterpretation", test.interpret(value))],
        }


def _blood_pressure(days: int, systolic: int, diastolic: int) -> Resource:
    parts = (("8480-6", "Systolic Blood Pressure", systolic), ("8462-4", "Diastolic Blood Pressure", diastolic))
    components = [
        {"code": _concept(_LOINC, code, name), "valueQuantity": _quantity(value, "mm[Hg]")}
        for code, name, value in parts
    ]
    return _observation("vital-signs", "55284-4", "Blood Pressure", days) | {"component": components}


def _letter(code: str, title: str, text: str, days: int) -> Resource:
    return {
        "resourceType": "DocumentReference",
        "status": "current",
        "type": _concept(_LOINC, code, title),
        "date": _ago(days),
        "content": [{"attachment": {"contentType": "text/plain", "data": b64encode(text.encode()).decode()}}],
    }
