"""An invented ward with three patients, its staff, equipment and timetable, for the requests of everyday applications.

The patients are `bea`, `carl` and `dora`. Dora's records have the odd shapes that feeds from other systems produce.
"""

from base64 import b64encode
from collections.abc import Iterator

from tests.peers.chart import Resource, concept

PATIENTS = ("bea", "carl", "dora")
LOINC, RXNORM, MRN = "http://loinc.org", "http://www.nlm.nih.gov/research/umls/rxnorm", "urn:example:mrn"
WEIGHT, HEIGHT, PRESSURE, PULSE, POTASSIUM = "29463-7", "8302-2", "85354-9", "8867-4", "2823-3"
_WHEN = "2024-03-04T10:00:00Z"


def to(name: str) -> Resource:
    return {"reference": name}


def numbered(system: str, value: str) -> Resource:
    """Return a reference by identifier."""
    return {"identifier": {"system": f"urn:example:{system}", "value": value}}


def record(name: str, /, **elements: object) -> Resource:
    kind, _, identifier = name.partition("/")
    return {"resourceType": kind, "id": identifier, **elements}


def result(name: str, patient: str, code: str, **more: object) -> Resource:
    usual = {"status": "final", "subject": to(f"Patient/{patient}"), "effectiveDateTime": _WHEN}
    return record(f"Observation/{name}", **usual | more, code=concept(code, LOINC))


def records() -> Iterator[Resource]:
    yield from _directory()
    yield from _patients()
    for number, patient in enumerate(PATIENTS):
        yield from _stay(patient, number)
    yield from _measurements()
    yield from _laboratory()
    yield from _treatment()
    yield from _odd_shapes()
    yield from _shared()


def _directory() -> Iterator[Resource]:
    for name in ("North", "South"):
        key = name.lower()
        number = [{"system": "urn:example:staff", "value": key}]
        yield record(f"Organization/{key}", name=f"{name} Clinic")
        yield record(f"Location/{key}", name=f"{name} Ward")
        yield record(f"Practitioner/{key}", name=[{"family": name}], identifier=number)
    for role in ("day", "night"):
        yield record(f"PractitionerRole/{role}", practitioner=to("Practitioner/north"))
    yield record("Location/bed", name="Bed 1", partOf=to("Location/north"))
    yield record("Medication/amlodipine", code=concept("197361", RXNORM))
    yield record("Medication/metformin", code=concept("860975", RXNORM))
    yield record("Device/monitor", status="active", identifier=[{"system": "urn:example:serial", "value": "m1"}])
    yield record("Schedule/clinic", actor=[to("Practitioner/north")])
    for hour in (10, 11):
        times = {"start": f"2025-02-03T{hour}:00:00Z", "end": f"2025-02-03T{hour}:30:00Z"}
        yield record(f"Slot/at-{hour}", schedule=to("Schedule/clinic"), status="free", **times)
    yield record("Questionnaire/intake", url="urn:example:intake", status="active")
    codes = {"system": LOINC, "concept": [{"code": HEIGHT}]}
    yield record("ValueSet/heights", url="urn:example:heights", status="active", compose={"include": [codes]})
    archive = {"connectionType": {"code": "dicom-wado-rs"}, "payloadType": [{"text": "DICOM"}]}
    yield record("Endpoint/archive", status="active", address="https://pacs.example/wado", **archive)


def _patients() -> Iterator[Resource]:
    for number, name in enumerate(PATIENTS):
        yield record(
            f"Patient/{name}",
            active=True,
            identifier=[{"system": MRN, "value": f"M-{name}"}],
            name=[{"family": "Walker", "given": [name.title()]}],
            telecom=[{"system": "phone", "value": f"555-010{number}"}],
            gender="male" if name == "carl" else "female",
            address=[{"postalCode": "22222" if name == "dora" else "11111"}],
            generalPractitioner=[to("Practitioner/north")],
            managingOrganization=to("Organization/north" if name == "dora" else "Organization/south"),
        )


def _stay(name: str, number: int) -> Iterator[Resource]:
    patient, doctor, ward = to(f"Patient/{name}"), to("Practitioner/north"), to("Location/north")
    day, stay = f"2025-02-0{number + 3}", to(f"Encounter/{name}-stay")
    admitted = {"status": "in-progress", "class": {"code": "IMP"}, "period": {"start": day}}
    yield record(f"Encounter/{name}-stay", subject=patient, location=[{"location": ward}], **admitted)
    task = {"status": "requested", "intent": "order", "for": patient}
    yield record(f"Task/{name}-task", owner=doctor, authoredOn=day, encounter=stay, **task)
    order = {"status": "active", "intent": "order", "performer": [to("Organization/north")]}
    yield record(f"ServiceRequest/{name}-xray", subject=patient, encounter=stay, **order)
    yield record(f"CareTeam/{name}-team", status="active", subject=patient, participant=[{"member": doctor}])
    times = {"status": "booked", "start": f"{day}T09:00:00Z", "end": f"{day}T09:30:00Z"}
    people = [{"actor": one, "status": "accepted"} for one in (patient, doctor, ward)]
    yield record(f"Appointment/{name}-booking", participant=people, **times)


def _measurements() -> Iterator[Resource]:
    for number in range(4):
        when = f"{2021 + number}-01-11T10:00:00Z"
        yield result(f"weight-{number}", "bea", WEIGHT, effectiveDateTime=when, valueQuantity={"value": 70 + number})
    for number in range(2):
        systolic = {"code": concept("8480-6", LOINC), "valueQuantity": {"value": 120 + number}}
        yield result(f"height-{number}", "bea", HEIGHT, valueQuantity={"value": 170})
        yield result(f"pressure-{number}", "bea", PRESSURE, component=[systolic], encounter=to("Encounter/bea-stay"))


def _laboratory() -> Iterator[Resource]:
    bea, tag = to("Patient/bea"), {"tag": [{"system": "urn:example:tag", "code": "lis"}]}
    yield result("potassium", "bea", POTASSIUM, meta=tag, encounter=to("Encounter/bea-stay"))
    yield result("panel", "bea", "51990-0", hasMember=[to("Observation/potassium")])
    for name in ("potassium", "panel"):
        about = {"subject": bea, "status": "final", "code": concept("51990-0", LOINC)}
        yield record(f"DiagnosticReport/of-{name}", result=[to(f"Observation/{name}")], **about)
    yield record("ImagingStudy/chest", status="available", subject=bea, endpoint=[to("Endpoint/archive")])
    head = {"status": "final", "type": concept("18842-5", LOINC), "date": _WHEN, "title": "Discharge letter"}
    section = {"title": "Results", "entry": [to("Observation/weight-0")]}
    yield record("Composition/letter", subject=bea, author=[to("Practitioner/north")], section=[section], **head)


def _treatment() -> Iterator[Resource]:
    bea = to("Patient/bea")
    order = {"subject": bea, "status": "active", "intent": "order", "requester": to("Practitioner/north")}
    for name in ("amlodipine", "metformin"):
        yield record(f"MedicationRequest/{name}", medicationReference=to(f"Medication/{name}"), **order)
    given = {"status": "completed", "effectiveDateTime": _WHEN, "medicationReference": to("Medication/amlodipine")}
    yield record("MedicationAdministration/dose", subject=bea, request=to("MedicationRequest/amlodipine"), **given)
    for year in (2022, 2024):
        shot = {"status": "completed", "vaccineCode": concept("140", "http://hl7.org/fhir/sid/cvx")}
        yield record(f"Immunization/flu-{year}", patient=bea, occurrenceDateTime=f"{year}-10-01", **shot)
    yield record("List/problems", status="current", mode="working", subject=bea, source=to("Practitioner/north"))


def _odd_shapes() -> Iterator[Resource]:
    dora, campus = to("Patient/dora"), {"security": [{"system": "urn:example:campus", "code": "north"}]}
    yield result("by-specimen-number", "dora", "2951-2", specimen=numbered("specimen", "S1"))
    yield result("from-monitor", "dora", PULSE, device=to("Device/monitor"))
    inner = record("Specimen/inner", subject=dora)
    yield result("with-specimen", "dora", "2345-7", contained=[inner], specimen=to("#inner"))
    yield result("tagged", "dora", "777-3", meta=campus)
    content = [{"attachment": {"contentType": "text/plain", "data": b64encode(b"No findings.").decode()}}]
    report = {"status": "current", "type": concept("18748-4", LOINC), "content": content}
    yield record("DocumentReference/by-accession", subject=dora, context={"related": [numbered("acc", "A1")]}, **report)
    yield record("AllergyIntolerance/in-words", patient=dora, code={"text": "Latex"}, recorder={"display": "A nurse"})
    shot = {"status": "completed", "vaccineCode": {"text": "Tetanus"}, "occurrenceString": "as a child"}
    yield record("Immunization/in-words", patient=dora, education=[{"reference": "https://leaflet.example/1"}], **shot)
    yield record("Coverage/fund", status="active", beneficiary=dora, subscriber=dora, payor=[to("Organization/south")])


def _shared() -> Iterator[Resource]:
    """Yield the records about several patients."""
    both = [to("Patient/bea"), to("Patient/carl")]
    times = {"status": "booked", "start": "2025-03-10T09:00:00Z", "end": "2025-03-10T10:00:00Z"}
    yield record("Appointment/class", participant=[{"actor": one, "status": "accepted"} for one in both], **times)
    yield record("Group/panel", type="person", actual=True, member=[{"entity": one} for one in both])
