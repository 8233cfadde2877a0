"""The writes and formats of everyday applications have the same effect through the gateway as at HAPI's JPA server.

The patient consents to everything, the default policy lets staff read a new patient, results may be deleted, and
the directory may be written.
"""

import json
from base64 import b64encode
from collections.abc import AsyncIterator, Callable
from pathlib import Path
from uuid import uuid4

import httpx2
import pytest
from lxml import etree

from p2pledger.gateway.search.definitions import values_at
from p2pledger.wallet.consents import Scope
from tests.peers import ward
from tests.peers.chart import Resource, concept
from tests.peers.jpa_server import Server, load
from tests.peers.ward import LOINC, MRN, PULSE, numbered, to
from tests.unit.gateway.formats.test_fhir_xml import XML
from tests.unit.gateway.formats.test_patches import fhirpath_patch, operation
from tests.unit.gateway.place import place_in

pytestmark = [pytest.mark.system, pytest.mark.extended("peers")]

ERIK, FHIR_XML, JSON_PATCH = to("Patient/erik"), "application/fhir+xml", "application/json-patch+json"
AMEND = [{"op": "replace", "path": "/status", "value": "amended"}]
WRITES: list[Callable] = []


@pytest.fixture
async def gateway(jpa_url: str, tmp_path: Path) -> AsyncIterator[Server]:
    load(jpa_url, [*ward.records(), ward.record("Patient/erik", identifier=[{"system": MRN, "value": "M-erik"}])])
    settings = {"rules": 3, "parameters": {"default_policy": "basic-normal"}, "delete": {"types": ["Observation"]}}
    settings |= {"directory_writes": ["Device", "Medication", "Practitioner", "Slot"], "versioned_locations": True}
    async with place_in(tmp_path, jpa_url, **settings) as place:
        for patient in (*ward.PATIENTS, "erik"):
            place.enrol(patient)
            place.consent(patient, scope=Scope(labels=None))
        yield Server(place.http, place.url, place.issuer.token("dr-weber", "user/*.cruds", for_s=3_600))


def row(write: Callable) -> Callable:
    """Add a write to the table. It gets a server and a new key, and returns what an application would notice."""
    WRITES.append(write)
    return write


def new(kind: str, key: str, **elements: object) -> Resource:
    return {"resourceType": kind, "identifier": [{"system": "urn:example:key", "value": key}], **elements}


def result(key: str, **more: object) -> Resource:
    return new("Observation", key, status="final", code=concept(PULSE, LOINC), subject=ERIK) | more


def visit(key: str, patient: Resource) -> Resource:
    return new("Encounter", key, status="planned", subject=patient) | {"class": {"code": "AMB"}}


def entry(method: str, url: str, resource: Resource | None = None, full_url: str = "", **conditions: str) -> Resource:
    more = ({"resource": resource} if resource else {}) | ({"fullUrl": full_url} if full_url else {})
    return {"request": {"method": method, "url": url, **conditions}, **more}


async def created(server: Server, resource: Resource) -> str:
    return f"{resource['resourceType']}/{(await server.send('POST', resource['resourceType'], resource)).json()['id']}"


async def transact(server: Server, *entries: Resource, kind: str = "transaction") -> object:
    answer = await server.send("POST", "", {"resourceType": "Bundle", "type": kind, "entry": entries})
    assert answer.status_code == 200, answer.text
    return [one[:3] for one in values_at(answer.json(), ["entry", "response", "status"])]


async def stored(server: Server, key: str, kind: str = "Observation") -> object:
    """Return the records with this key, without what differs between two runs."""
    found = await server.get(f"{kind}?identifier={key}")
    assert isinstance(found, list), found
    return [{name: value for name, value in one.items() if name not in ("id", "identifier")} for one in found]


async def send_xml(server: Server, method: str, path: str, text: str, **headers: str) -> httpx2.Response:
    sent = {"Authorization": f"Bearer {server.token}", "Content-Type": FHIR_XML, **headers}
    return await server.http.request(method, f"{server.url}/{path}", content=text, headers=sent, timeout=None)


@row
async def update_without_a_version(server: Server, key: str) -> object:
    name = await created(server, result(key))
    answer = await server.send("PUT", name, result(key, status="amended", id=name.partition("/")[2]))
    return answer.status_code, answer.headers["content-location"].partition(name)[2], await stored(server, key)


@row
async def json_patch(server: Server, key: str) -> object:
    paths = [await created(server, result(key)), f"Observation?identifier={key}"]
    answers = [await server.send("PATCH", path, AMEND, Content_Type=JSON_PATCH) for path in paths]
    return [(one.status_code, one.json()["status"]) for one in answers], await stored(server, key)


@row
async def fhirpath_patch_of_a_task(server: Server, key: str) -> object:
    notes = [{"text": "a"}, {"text": "b"}]
    name = await created(server, new("Task", key, status="requested", intent="order", note=notes) | {"for": ERIK})
    patch = fhirpath_patch(
        operation("replace", "Task.status", {"valueCode": "accepted"}),
        operation("add", "Task", {"valueCode": "urgent"}, name="priority"),
        operation("insert", "Task.note", {"valueAnnotation": {"text": "c"}}, index=1),
        operation("delete", "Task.note.where(text = 'a')"),
        operation("move", "Task.note", source=1, destination=0),
    )
    return (await server.send("PATCH", name, patch)).status_code, await stored(server, key, "Task")


@row
async def conditional_update(server: Server, key: str) -> object:
    path = f"Observation?identifier=urn:example:key|{key}"
    answers = [await server.send("PUT", path, result(key, status=status)) for status in ("final", "amended")]
    return [one.status_code for one in answers], await stored(server, key)


@row
async def upsert_of_a_patient(server: Server, key: str) -> object:
    path = f"Patient?identifier=urn:example:key|{key}"
    return [(await server.send("PUT", path, new("Patient", key, active=one))).status_code for one in (False, True)]


@row
async def delete(server: Server, key: str) -> object:
    paths = [await created(server, result(key + "a")), f"Observation?identifier={key}"]
    await created(server, result(key))
    return [(await server.send("DELETE", path)).status_code for path in paths], await stored(server, f"{key},{key}a")


@row
async def creates_that_name_other_things(server: Server, key: str) -> object:
    times = {"status": "booked", "start": "2025-02-03T10:00:00Z", "end": "2025-02-03T10:30:00Z"}
    records = [
        result(key, basedOn=[numbered("order", key)]),
        result(key, device=to("Device/monitor")),
        new("Appointment", key, slot=[to("Slot/at-10")], participant=[{"actor": ERIK, "status": "accepted"}], **times),
        {"resourceType": "QuestionnaireResponse", "questionnaire": "urn:example:intake", "subject": ERIK},
        new("Practitioner", key),
        new("Device", key),
    ]
    return [(await server.send("POST", one["resourceType"], one)).status_code for one in records]


@row
async def slot_marked_busy(server: Server, key: str) -> object:
    name = await created(server, new("Slot", key, status="busy-tentative", schedule=to("Schedule/clinic")))
    patch = [{"op": "replace", "path": "/status", "value": "busy"}]
    answer = await server.send("PATCH", name, patch, Content_Type=JSON_PATCH)
    return answer.status_code, await stored(server, key, "Slot")


@row
async def new_patient_with_her_visit(server: Server, key: str) -> object:
    her, condition = f"urn:uuid:{uuid4()}", {"ifNoneExist": f"identifier=urn:example:key|{key}"}
    patient = entry("POST", "Patient", new("Patient", key), her, **condition)
    stay = entry("POST", "Encounter", visit(key, to(her)), **condition)
    return [await transact(server, patient, stay) for _ in "12"]


@row
async def result_with_its_provenance(server: Server, key: str) -> object:
    made, agent = f"urn:uuid:{uuid4()}", [{"who": to("Practitioner/north")}]
    provenance = {"resourceType": "Provenance", "target": [to(made)], "agent": agent}
    return await transact(
        server, entry("POST", "Observation", result(key), made), entry("POST", "Provenance", provenance)
    )


@row
async def conditional_references(server: Server, key: str) -> object:
    about = {"subject": to(f"Patient?identifier={MRN}|M-erik"), "device": to("Device?identifier=urn:example:serial|m1")}
    sent = result(key, performer=[to("Practitioner?identifier=urn:example:staff|north")], **about)
    return await transact(server, entry("POST", "Observation", sent)), await stored(server, key)


@row
async def every_method_in_one_bundle(server: Server, key: str) -> object:
    patch = {
        "resourceType": "Binary",
        "contentType": JSON_PATCH,
        "data": b64encode(json.dumps(AMEND).encode()).decode(),
    }
    found = []
    for kind in ("transaction", "batch"):
        first, second = [await created(server, result(key)) for _ in "12"]
        update = entry("PUT", first, result(key, status="cancelled", id=first.partition("/")[2]))
        others = entry("PATCH", second, patch), entry("POST", "Observation", result(key)), entry("GET", "Patient/erik")
        found.append(await transact(server, update, *others, kind=kind))
    return found, sorted(one["status"] for one in await stored(server, key))


@row
async def entries_that_are_named_like_stored_records(server: Server, key: str) -> object:
    stay, measured = visit(key, ERIK) | {"id": "bea-stay"}, result(key, encounter=to("Encounter/bea-stay"))
    statuses = await transact(
        server, entry("POST", "Encounter", stay, "Encounter/bea-stay"), entry("POST", "Observation", measured)
    )
    return statuses, [one["encounter"] == to("Encounter/bea-stay") for one in await stored(server, key)]


@row
async def prescription_with_its_medication(server: Server, key: str) -> object:
    drug = f"urn:uuid:{uuid4()}"
    order = new("MedicationRequest", key, subject=ERIK, medicationReference=to(drug))
    return await transact(
        server, entry("POST", "Medication", new("Medication", key), drug), entry("POST", "MedicationRequest", order)
    )


@row
async def location_of_a_new_record(server: Server, key: str) -> object:
    return (await server.send("POST", "Observation", result(key))).headers["location"].split("/")[-2:]


@row
async def transaction_of_reads(server: Server, key: str) -> object:
    return await transact(
        server, entry("GET", "Patient/erik"), entry("GET", f"Observation?patient=erik&identifier={key}")
    )


@row
async def create_in_xml(server: Server, key: str) -> object:
    own = f'<identifier><value value="{key}"/></identifier><status value="final"/>'
    own += '<subject><reference value="Patient/erik"/></subject><specimen><reference value="#s"/></specimen>'
    contained = '<contained><Specimen><id value="s"/></Specimen></contained>'
    text = XML[: XML.index("<contained>")] + contained + own + XML[XML.index("<valueQuantity>") :]
    answers = [
        await send_xml(server, "POST", "Observation", text.replace("1.0E-3", "0.0010"), Accept=accept)
        for accept in ("application/fhir+json", "*/*")
    ]
    kinds = [(one.status_code, one.headers["content-type"].partition(";")[0]) for one in answers]
    found = await server.send("GET", f"Observation?patient=erik&identifier={key}")
    numbers = values_at(json.loads(found.text, parse_float=str), ["entry", "resource", "valueQuantity", "value"])
    return kinds, [*numbers], await stored(server, key)


@row
async def media_types_and_headers(server: Server, key: str) -> object:
    accepted = ("application/json+fhir", "application/xml+fhir", FHIR_XML, "application/xml")
    answers = [await server.send("GET", "Patient/erik", Accept=one, X_Request_Id=key) for one in accepted]
    answers.append(await server.send("GET", "Patient/erik?_format=xml", X_Request_Id=key))
    return [(one.headers["content-type"].partition(";")[0], one.headers["x-request-id"] == key) for one in answers]


async def test_a_write_has_the_effect_that_it_has_at_hapi(hapi: Server, gateway: Server) -> None:
    found = {one.__name__: [await one(server, uuid4().hex) for server in (gateway, hapi)] for one in WRITES}
    different = [f"{name}: {ours}, not {theirs}" for name, (ours, theirs) in found.items() if ours != theirs]
    assert not different, "\n".join(different)


async def test_a_record_has_the_xml_that_it_has_at_hapi(hapi: Server, gateway: Server) -> None:
    async def canonical(server: Server, name: str) -> bytes:
        return etree.tostring(
            etree.fromstring((await server.send("GET", f"{name}?_format=xml")).content), method="c14n"
        )

    names = [f"{one['resourceType']}/{one['id']}" for one in ward.records()]
    assert [name for name in names if await canonical(gateway, name) != await canonical(hapi, name)] == []
