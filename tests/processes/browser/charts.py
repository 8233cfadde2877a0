"""Synthetic charts with the entries that a clinical summary must not get wrong."""

import json
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from typing import Any

from fpdf import FPDF

from tests.support.cda import cda

Resource = dict[str, Any]
TERMS = "http://terminology.hl7.org/CodeSystem/"
NATIONAL_NUMBERS = "https://nation.example/people"
NEWEST = datetime(2026, 5, 6, 8, 15, tzinfo=UTC)
HTML_LETTER = """<html><head><title/><link rel="stylesheet" href="/from-letter.css"></head>
<body onload="window.letterRan = true"><h1>Cardiology clinic</h1><script>window.letterRan = true</script>
<p>Sinus rhythm. <a href="javascript:window.letterRan = true">Review in six months</a>.</p>
<img src="/from-letter.png" alt="ECG" onerror="window.letterRan = true">
<table><tr><th>Measure</th><th>Value</th></tr><tr><td>Ejection fraction</td><td><s>35</s> 55 %</td></tr></table>"""


def coded(system: str, code: str, text: str = "") -> Resource:
    return {"coding": [{"system": system, "code": code}], **({"text": text} if text else {})}


def person(identifier: str, number: str, family: str = "Müller") -> Resource:
    national = [{"system": NATIONAL_NUMBERS, "value": "756.1234"}] if family == "Müller" else []
    return {
        "resourceType": "Patient",
        "id": identifier,
        "identifier": [{"system": "https://hospital.example/numbers", "value": number}, *national],
        "name": [{"family": family, "given": ["Erika"]}],
        "gender": "female",
        "birthDate": "1956-03-04",
    }


def record(kind: str, identifier: str, **fields: Any) -> Resource:
    about = "patient" if kind in ("AllergyIntolerance", "Consent") else "subject"
    return {"resourceType": kind, "id": identifier, about: {"reference": "Patient/erika"}, **fields}


def allergy(name: str, verified: str = "confirmed", **fields: Any) -> Resource:
    status = coded(f"{TERMS}allergyintolerance-verification", verified)
    return record(
        "AllergyIntolerance", name, code={"text": name}, verificationStatus=status, recordedDate="1998-06-02", **fields
    )


def prescription(identifier: str, status: str, milligrams: float, times: int, **drug: Any) -> Resource:
    timing = {"repeat": {"frequency": times, "period": 1, "periodUnit": "d"}}
    dosage = [{"timing": timing, "doseAndRate": [{"doseQuantity": {"value": milligrams, "unit": "mg"}}]}]
    return record(
        "MedicationRequest",
        identifier,
        status=status,
        intent="order",
        authoredOn="2019-02-11",
        dosageInstruction=dosage,
        **drug,
    )


def observation(category: str, code: str, name: str, hours_ago: int, **fields: Any) -> Resource:
    return record(
        "Observation",
        f"{code}-{hours_ago}",
        status="final",
        category=[coded(f"{TERMS}observation-category", category)],
        code=coded("http://loinc.org", code, name),
        effectiveDateTime=(NEWEST - timedelta(hours=hours_ago)).isoformat(),
        **fields,
    )


def results(count: int) -> list[Resource]:
    """Return laboratory values of three tests, oldest first. The newest potassium is critical."""
    tests = [("2823-3", "Potassium", "mmol/L", 3.5, 5.1), ("2951-2", "Sodium", "mmol/L", 135, 145)]
    tests.append(("2160-0", "Creatinine", "mg/dL", 0.5, 1.1))
    found = []
    for at in range(count):
        code, name, unit, low, high = tests[at % 3]
        value = {0: 6.8, 2: 1.9}.get(at, round(low + (high - low) * (at * 5 % 11) / 11, 1))
        normal = [{"low": {"value": low, "unit": unit}, "high": {"value": high, "unit": unit}}]
        found.append(
            observation(
                "laboratory",
                code,
                name,
                at // 3 * 6,
                valueQuantity={"value": value, "unit": unit},
                referenceRange=normal,
            )
        )
    found[0]["interpretation"] = [coded(f"{TERMS}v3-ObservationInterpretation", "HH")]
    return found[::-1]


def vital_signs() -> list[Resource]:
    found = []
    for at, systolic in enumerate((148, 152, 139, 144, 131, 135)):
        parts = [
            {"code": coded("http://loinc.org", code, name), "valueQuantity": {"value": value, "unit": "mm[Hg]"}}
            for code, name, value in (("8462-4", "Diastolic", 88 - at), ("8480-6", "Systolic", systolic))
        ]
        pulse = {"value": systolic // 2 + at, "unit": "/min"}
        found.append(observation("vital-signs", "85354-9", "Blood pressure", at * 700, component=parts))
        found.append(observation("vital-signs", "8867-4", "Heart rate", at * 700, valueQuantity=pulse))
    return found


def letters() -> list[Resource]:
    pdf = FPDF()
    pdf.set_font("helvetica", size=16)
    for text in ("Operation note: left hip replaced.", "No complications."):
        pdf.add_page()
        pdf.cell(text=text)
    attachments = {
        "Discharge summary": {"contentType": "text/plain", "data": b64encode(b"Never give <b>heparin</b>.").decode()},
        "Cardiology letter": {"contentType": "text/html", "data": b64encode(HTML_LETTER.encode()).decode()},
        "Operation note": {"contentType": "application/pdf", "url": "Binary/note"},
        "Transfer letter": {"contentType": "application/xml", "data": b64encode(cda()).decode()},
    }
    documents = [
        record(
            "DocumentReference",
            f"letter-{at}",
            status="current",
            date=f"202{5 - at}-09-12T10:00:00Z",
            type={"text": title},
            content=[{"attachment": attachment}],
        )
        for at, (title, attachment) in enumerate(attachments.items())
    ]
    binary = {"contentType": "application/pdf", "data": b64encode(pdf.output()).decode()}
    return [*documents, {"resourceType": "Binary", "id": "note", **binary}]


def chart(number: str, allergen: str) -> list[Resource]:
    """Return a chart with a single, old laboratory value. It has no vaccinations."""
    anaphylaxis = [{"manifestation": [{"text": "Anaphylaxis"}], "severity": "severe"}]
    active = coded(f"{TERMS}condition-clinical", "active")
    directive = coded(f"{TERMS}consentscope", "adr", "Do not resuscitate")
    problems = {"Atrial fibrillation": "2018-11", "Chronic kidney disease, stage 3": "2021-04-19"}
    return [
        person("erika", number),
        allergy(allergen, criticality="high", reaction=anaphylaxis),
        allergy("Aspirin", "refuted", criticality="high"),
        allergy("Peanut", "entered-in-error"),
        {"resourceType": "Medication", "id": "drug", "code": {"text": "Apixaban"}},
        prescription("current", "active", 2.5, 2, medicationReference={"reference": "Medication/drug"}),
        prescription("second", "active", 5, 1, medicationCodeableConcept={"text": "Ramipril"}),
        prescription("stopped", "stopped", 5, 1, medicationCodeableConcept={"text": "Warfarin"}),
        *(
            record("Condition", onset, code={"text": name}, clinicalStatus=active, onsetDateTime=onset)
            for name, onset in problems.items()
        ),
        record("Consent", "dnr", status="active", scope=directive, category=[directive]),
        observation("laboratory", "6301-6", "INR", 9000, valueQuantity={"value": 2.4}),
        *vital_signs(),
        *letters(),
    ]


def bundle(resources: list[Resource]) -> bytes:
    entries = [
        {"fullUrl": f"https://fhir.example/{one['resourceType']}/{one['id']}", "resource": one} for one in resources
    ]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()
