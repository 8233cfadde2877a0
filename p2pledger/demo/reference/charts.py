"""Synthetic charts. Each begins with its Patient, whose FHIR id is `p` followed by the record number."""

import json
from base64 import b64encode
from datetime import UTC, datetime, timedelta
from itertools import chain, count, cycle, islice
from typing import Any
from uuid import uuid4

Resource = dict[str, Any]
Chart = list[Resource]

WARD = "ward-3"
"""The id of the ward's Location."""
_TERMS, _LOINC, _SNOMED = "http://terminology.hl7.org/CodeSystem", "http://loinc.org", "http://snomed.info/sct"
_TESTS = (("2823-3", "Potassium", 4.1), ("2951-2", "Sodium", 139.0), ("2075-0", "Chloride", 102.0))
_RECORDS_PER_VISIT = 100
_CDA = """<?xml version="1.0" encoding="UTF-8"?>
<ClinicalDocument xmlns="urn:hl7-org:v3">
  <typeId root="2.16.840.1.113883.1.3" extension="POCD_HD000040"/>
  <templateId root="2.16.840.1.113883.10.20.22.1.2"/>
  <id root="2.999.8" extension="{number}"/><code code="34133-9" codeSystem="2.16.840.1.113883.6.1"/>
  <title>Continuity of care document</title><effectiveTime value="{day}"/>
  <confidentialityCode code="N" codeSystem="2.16.840.1.113883.5.25"/>
  <recordTarget><patientRole><id root="2.999.7" extension="{number}"/>
    <patient><name><given>Sofia</given><family>Sample</family></name><birthTime value="19800314"/></patient>
  </patientRole></recordTarget>
  <component><structuredBody>{sections}</structuredBody></component>
</ClinicalDocument>"""
_SECTIONS = (
    ("48765-2", "Allergies", "Penicillin: anaphylaxis"),
    ("10160-0", "Medications", "Warfarin 5 mg daily"),
    ("11450-4", "Problems", "Atrial fibrillation"),
)


def plain(number: str, given: str = "Pat", born: str = "1980-03-14") -> Chart:
    """Return a chart with one visit, `NUMBER-visit-0`, and its potassium, `NUMBER-result-0-0`."""
    name = {"family": "Sample", "given": [given]}
    patient = {"resourceType": "Patient", "id": f"p{number}", "identifier": [{"value": number}], "name": [name]}
    return [patient | {"gender": "female", "birthDate": born}, *visit(number, 0)]


def visit(number: str, serial: int, results: int = 1) -> list[Resource]:
    """Return an Encounter and its results. Each serial number lies a week before the previous one."""
    when, subject, name = _ago(1 + 7 * serial), {"reference": f"Patient/p{number}"}, f"{number}-visit-{serial}"
    encounter: Resource = {"resourceType": "Encounter", "id": name, "status": "finished", "subject": subject}
    encounter |= {"class": {"system": f"{_TERMS}/v3-ActCode", "code": "AMB"}, "period": {"start": when, "end": when}}
    return [
        encounter,
        *(
            {
                "resourceType": "Observation",
                "id": f"{number}-result-{serial}-{at}",
                "status": "final",
                "category": [_concept(f"{_TERMS}/observation-category", "laboratory", "Laboratory")],
                "code": _concept(_LOINC, code, text),
                "subject": subject,
                "encounter": {"reference": f"Encounter/{name}"},
                "effectiveDateTime": when,
                "valueQuantity": {"value": round(value + serial % 5 / 10, 1), "unit": "mmol/L"},
            }
            for at, (code, text, value) in zip(range(results), cycle(_TESTS))
        ),
    ]


def inpatient(number: str) -> Chart:
    """Return the chart of somebody who is on the ward now."""
    patient, stay, result = plain(number, f"Bed{number[-2:]}")
    stay |= {"status": "in-progress", "class": stay["class"] | {"code": "IMP"}, "period": {"start": _ago(2)}}
    stay["location"] = [{"location": {"reference": f"Location/{WARD}"}, "status": "active"}]
    flag = {"resourceType": "Flag", "id": f"{number}-flag", "status": "active", "subject": stay["subject"]}
    flag |= {"code": _concept(_SNOMED, "129839007", "At risk for falls"), "encounter": result["encounter"]}
    return [patient, {"resourceType": "Location", "id": WARD, "name": "Ward 3"}, stay, result, flag]


def long(number: str, records: int) -> Chart:
    """Return a chart with this many records besides the Patient."""
    visits = (visit(number, serial, _RECORDS_PER_VISIT - 1) for serial in count())
    return [plain(number, "Lena", "1951-06-02")[0], *islice(chain.from_iterable(visits), records)]


def summarised(number: str) -> Chart:
    """Return a chart whose allergy, medicine and problem are only in the narrative of a C-CDA and an IPS document."""
    chart = plain(number, "Sofia")
    sections = "".join(
        f'<component><section><code code="{code}" codeSystem="2.16.840.1.113883.6.1"/><title>{title}</title>'
        f"<text>{text}</text></section></component>"
        for code, title, text in _SECTIONS
    )
    cda = _CDA.format(number=number, day=_ago(30)[:10].replace("-", ""), sections=sections)
    documents = (
        ("ccda", _concept(_LOINC, "34133-9", "Continuity of care document"), "application/xml", cda),
        ("ips", _concept(_LOINC, "60591-5", "Patient summary"), "application/fhir+json", json.dumps(_ips(chart[0]))),
    )
    return chart + [
        {
            "resourceType": "DocumentReference",
            "id": f"{number}-{name}",
            "status": "current",
            "type": kind,
            "subject": {"reference": f"Patient/p{number}"},
            "date": _ago(30),
            "content": [{"attachment": {"contentType": media, "data": b64encode(text.encode()).decode()}}],
        }
        for name, kind, media, text in documents
    ]


def _ips(patient: Resource) -> Resource:
    url, xhtml = uuid4().urn, '<div xmlns="http://www.w3.org/1999/xhtml">{}</div>'
    composition = {
        "resourceType": "Composition",
        "status": "final",
        "type": _concept(_LOINC, "60591-5", "Patient summary"),
        "subject": {"reference": url},
        "date": _ago(30),
        "author": [{"display": "A family practice"}],
        "title": "International patient summary",
        "section": [
            {
                "title": title,
                "code": _concept(_LOINC, code, title),
                "text": {"status": "additional", "div": xhtml.format(text)},
            }
            for code, title, text in _SECTIONS
        ],
    }
    entries = [{"fullUrl": uuid4().urn, "resource": composition}, {"fullUrl": url, "resource": patient}]
    identifier = {"system": "urn:ietf:rfc:3986", "value": uuid4().urn}
    return {
        "resourceType": "Bundle",
        "type": "document",
        "identifier": identifier,
        "timestamp": _ago(30),
        "entry": entries,
    }


def _concept(system: str, code: str, text: str) -> Resource:
    return {"coding": [{"system": system, "code": code}], "text": text}


def _ago(days: int) -> str:
    return (datetime.now(UTC) - timedelta(days)).isoformat(timespec="seconds")
