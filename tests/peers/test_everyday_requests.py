"""The requests of a hospital's everyday applications get the same answers from the gateway as from HAPI's JPA server.

Every patient consents to everything.
"""

import json
from collections.abc import AsyncIterator
from pathlib import Path

import pytest
import trio

from p2pledger.gateway.operations.joins import CONTAINED_SKIPPED
from p2pledger.gateway.search.definitions import values_at
from p2pledger.wallet.consents import Scope
from tests.peers import ward
from tests.peers.jpa_server import Server, load
from tests.peers.ward import HEIGHT, LOINC, MRN, POTASSIUM, PRESSURE, PULSE, RXNORM, WEIGHT
from tests.unit.gateway.place import place_in

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

_WEIGHTS = f"Observation?patient=bea&code={WEIGHT}"
_STAYS = "Encounter?location=Location/north&status=in-progress"
_IN_A_PERIOD = "Patient/bea/$everything?start=2024-01-01&end=2024-12-31&_type=Immunization"
"""Neither server applies the period. The gateway says so in a warning, and adds the Patient, which HAPI leaves out."""
READS = {
    "apps": {
        f"Observation?patient=bea&code={LOINC}|{WEIGHT},{LOINC}|{HEIGHT},{LOINC}|{PRESSURE}&_count=100": 8,
        f"{_WEIGHTS}&_sort:desc=date": 4,
        f"{_WEIGHTS}&_sort=date&_count=2&_offset=2": 2,
        f"{_WEIGHTS}&_total=none": 4,
        f"{_WEIGHTS}&_elements=code,value,effective": 4,
        f"{_WEIGHTS}&date=ap2022-01-11": 400,
        "Observation?patient=bea&combo-code=8480-6": 2,
        f"Observation?patient=bea&code-value-quantity={LOINC}|{WEIGHT}$gt71": 2,
        "Observation?patient=bea&encounter:missing=true": 7,
        "Observation?patient=bea&_tag=urn:example:tag|lis": 1,
        "Observation?patient=bea&code:in=urn:example:heights": 2,
        f"Patient/bea/Observation?code={WEIGHT}": 400,
        "Patient/bea?_summary=true": 1,
        "Patient/bea/_history?_count=1": 1,
        _IN_A_PERIOD: 2,
        "Composition/letter/$document": 5,
        "ImagingStudy?patient=bea&_include=ImagingStudy:endpoint": 2,
        "Questionnaire?url=urn:example:intake": 1,
        "ValueSet/heights/$expand": 400,
    },
    "prefetch": {
        "MedicationRequest?patient=bea&status=active&_include=MedicationRequest:medication"
        "&_include=MedicationRequest:requester": 5,
        "ServiceRequest?_id=bea-xray&_include=ServiceRequest:patient&_include=ServiceRequest:performer": 3,
        "PractitionerRole?_id=night&_include=PractitionerRole:practitioner": 2,
        "DiagnosticReport?_id=of-panel&_include=DiagnosticReport:result&_include:iterate=Observation:has-member": 3,
        "Patient?_id=dora&_include=Patient:general-practitioner&_include=Patient:organization": 3,
        "Encounter?_id=bea-stay&_revinclude=*": 6,
        "MedicationAdministration?request=MedicationRequest/amlodipine": 1,
        "DiagnosticReport?result=Observation/potassium": 1,
    },
    "lists": {
        _STAYS: 3,
        f"{_STAYS}&_include=Encounter:patient&_sort=date&_count=2": 6,
        "Encounter?class=IMP&status=in-progress&_summary=count": 1,
        "Encounter?patient=bea,carl,dora&status=in-progress": 3,
        "Patient?_id=bea,carl,dora": 3,
        "Patient?organization=Organization/north&active=true": 1,
        "Task?owner=Practitioner/north&status=requested&_sort=-authored-on": 3,
        "ServiceRequest?performer=Organization/north&status=active": 3,
        "CareTeam?participant=Practitioner/north&status=active": 3,
        "Observation?encounter=Encounter/bea-stay,Encounter/carl-stay": 3,
        "List?source=Practitioner/north": 1,
        "Location?partof=Location/north": 1,
        "Patient?phone=555-0100": 1,
        "Patient?address-postalcode=11111&gender=female": 1,
    },
    "schedules": {
        "Appointment?location=Location/north&date=ge2025-02-03&status=booked&_include=Appointment:patient": 6,
        "Appointment?patient=bea&date=ge2025-03-01": 1,
        "Appointment/class": 1,
        "Schedule/clinic": 1,
        "Slot/at-10": 1,
        "Slot?schedule=Schedule/clinic&status=free": 2,
    },
    "chains": {
        f"MedicationRequest?patient=bea&medication.code={RXNORM}|197361": 1,
        f"DiagnosticReport?patient=bea&result.code={POTASSIUM}": 1,
        f"Encounter?subject:Patient.identifier={MRN}|M-bea&status=in-progress": 1,
        "Patient?_has:Encounter:patient:location=Location/north": 3,
        "PractitionerRole?practitioner.name=North": 2,
        "Location?partof.name=North": 1,
    },
    "shapes": {
        "Observation?patient=dora&code=2951-2": 1,
        f"Observation?patient=dora&code={PULSE}": 1,
        "Observation?patient=dora&code=2345-7": 1,
        "Observation?patient=dora&code=777-3": 1,
        f"Observation?patient=dora&code={PULSE}&_include=Observation:device": 2,
        "AllergyIntolerance?patient=dora": 1,
        "DocumentReference?patient=dora&type=18748-4": 1,
        "Immunization?patient=dora": 1,
        "Coverage?patient=dora": 1,
        "Encounter/?patient=dora": 1,
    },
}
"""Each request with the number of resources in HAPI's answer, or with the status of its refusal."""
FURTHER_READS = (
    *(f"{_WEIGHTS}&{one}" for one in ("_sort:asc=date", "_sort=-date&_count=1", "_sort=-value-quantity", "_=1234")),
    *(f"Observation?patient=bea&{one}" for one in ("component-code=8480-6", "date=sa2022-06&date=eb2024-02")),
    *(f"Observation?patient=bea&{one}" for one in ("_tag:not=urn:example:tag|lis", "_summary=data", "_text=x")),
    "Observation?patient=bea&component-code-value-quantity=8480-6$gt120",
    "Observation?patient=bea&code:not-in=urn:example:heights",
    "Observation/potassium/$meta",
    "Practitioner/north/_history",
    "Patient/bea/_history?_since=2001-01-01T00:00:00Z",
    "Encounter/bea-stay/$everything",
    "Encounter/bea-stay/Observation",
    "?_type=Observation&patient=bea",
    "Patient?name:contains=alk",
    "Encounter?_id=bea-stay&_include=*",
    "Patient?_id=bea&_revinclude=Encounter:patient&_revinclude:iterate=Observation:encounter",
    "MedicationAdministration?patient=bea&_include=MedicationAdministration:request"
    "&_include:iterate=MedicationRequest:medication",
    "Location?_id=north&_revinclude=Encounter:location",
    "Patient?general-practitioner=Practitioner/north",
    f"Patient?identifier={MRN}|M-bea,{MRN}|M-carl",
    "Group?_id=panel&_include=Group:member",
    "Device?identifier=urn:example:serial|m1",
    "Appointment?actor=Practitioner/north&_include=Appointment:actor",
    "Slot?schedule.actor=Practitioner/north&status=free&_include=Slot:schedule&_include:iterate=Schedule:actor",
    "Schedule?_id=clinic&_revinclude=Slot:schedule",
    "Observation?encounter.location=Location/north",
    "Encounter?location.name=North",
    "Patient?_has:Group:member:_id=panel",
    f"Patient?_has:Encounter:patient:_has:Observation:encounter:code={POTASSIUM}",
    "Task?owner:Practitioner.identifier=urn:example:staff|north",
)
"""More requests of the same kinds. HAPI finds something for each, or refuses it."""
EXPORTS = {
    "_type=Patient,Task": {"Patient/bea", "Patient/carl", "Task/bea-task", "Task/carl-task"},
    "_type=CareTeam&_outputFormat=application/fhir+ndjson": {"CareTeam/bea-team", "CareTeam/carl-team"},
    "_type=Patient&_until=2099-01-01T00:00:00Z": {"Patient/bea", "Patient/carl"},
}
"""The exports of a Group. HAPI needs minutes for each, so it is not asked."""


@pytest.fixture(scope="module")
def ward_url(jpa_url: str) -> str:
    load(jpa_url, ward.records())
    return jpa_url


@pytest.fixture
async def gateway(ward_url: str, tmp_path: Path) -> AsyncIterator[Server]:
    async with place_in(tmp_path, ward_url) as place:
        for patient in ward.PATIENTS:
            place.enrol(patient)
            place.consent(patient, scope=Scope(labels=None))
        yield Server(place.http, place.url, place.issuer.token("dr-weber", "user/*.cruds", for_s=3_600))


def _size(found: object) -> object:
    return len(found) if isinstance(found, list) else 1 if isinstance(found, dict) else found


@pytest.mark.parametrize("group", READS)
async def test_a_read_finds_what_hapi_finds(hapi: Server, gateway: Server, group: str) -> None:
    expected = {path: await hapi.get(path) for path in READS[group]}
    assert {path: _size(one) for path, one in expected.items()} == READS[group]
    found = {path: await gateway.get(path) for path in expected}
    if _IN_A_PERIOD in found:
        assert found[_IN_A_PERIOD].pop()["resourceType"] == "OperationOutcome"
        found[_IN_A_PERIOD].remove(await hapi.get("Patient/bea"))
    different = [path for path in expected if found[path] != expected[path]]
    assert not different, "\n".join(f"{path}: {found[path]!s:.300}, not {expected[path]!s:.300}" for path in different)


async def test_further_reads_find_what_hapi_finds(hapi: Server, gateway: Server) -> None:
    answers = {path: (await gateway.get(path), await hapi.get(path)) for path in FURTHER_READS}
    in_the_ward, _ = answers["Observation?encounter.location=Location/north"]
    # The warning comes if other tests have filled the server with observations.
    in_the_ward[:] = [one for one in in_the_ward if CONTAINED_SKIPPED not in str(one)]
    different = [f"{path}: {x!s:.300}, not {y!s:.300}" for path, (x, y) in answers.items() if x != y or not y]
    assert not different, "\n".join(different)


async def test_lastn_finds_what_a_sorted_search_finds_at_hapi(hapi: Server, gateway: Server) -> None:
    """HAPI's own `$lastn` needs a full-text index."""
    latest = (await hapi.get(f"{_WEIGHTS}&_sort=-date"))[:2]
    assert await gateway.get(f"Observation/$lastn?patient=bea&code={WEIGHT}&max=2") == latest[::-1]


async def test_pages_have_the_links_and_the_encoding_that_they_have_at_hapi(hapi: Server, gateway: Server) -> None:
    found = []
    for server in (hapi, gateway):
        first = (await server.send("GET", f"{_WEIGHTS}&_sort=date&_count=1")).json()
        second = await server.send("GET", next(one["url"] for one in first["link"] if one["relation"] == "next"))
        found.append(({one["relation"] for one in second.json()["link"]}, second.headers["content-encoding"]))
    assert found[0] == found[1]


async def test_an_operation_can_be_posted(hapi: Server, gateway: Server) -> None:
    parameters = {"resourceType": "Parameters", "parameter": [{"name": "_count", "valueInteger": 100}]}
    found = []
    for server in (hapi, gateway):
        answer = await server.send("POST", "Patient/carl/$everything", parameters)
        found.append({one["id"] for one in values_at(answer.json(), ["entry", "resource"])})
    assert {"carl", "carl-stay", "carl-task", "carl-booking"} <= found[0] & found[1]


async def test_a_group_is_exported(gateway: Server) -> None:
    for parameters, expected in EXPORTS.items():
        begun = await gateway.send("GET", f"Group/panel/$export?{parameters}", Prefer="respond-async")
        assert begun.status_code == 202, begun.text
        while (state := await gateway.send("GET", begun.headers["content-location"])).status_code == 202:
            await trio.sleep(0.1)
        files = [await gateway.send("GET", one["url"]) for one in state.json()["output"]]
        lines = [json.loads(line) for one in files for line in one.text.splitlines()]
        assert {f"{one['resourceType']}/{one['id']}" for one in lines} == expected, parameters
