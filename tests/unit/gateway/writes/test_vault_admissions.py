"""A vault serves a patient from the moment of her admission, although the chain hears of her only later."""

import json
import math
import threading
from urllib.parse import quote

import pytest
import trio

from p2pledger.custodian.patients import enrolment
from p2pledger.custodian.patients.admissions import Admissions
from p2pledger.custodian.patients.details import Demographics, PatientRecord
from p2pledger.custodian.patients.enrolment_rows import WAITING
from p2pledger.custodian.patients.enrolment_sender import EnrolmentSender
from p2pledger.primitives.errors import StoreError, Unavailable
from tests.support.cda import cda
from tests.support.health.world import PID
from tests.support.mhd import provide
from tests.unit.gateway.disclosure.test_vault_break_glass import BTG
from tests.unit.gateway.vaults import SYSTEM, finding, vault_place
from tests.unit.gateway.ward import entries

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}


@pytest.fixture
async def place(tmp_path, monkeypatch):
    monkeypatch.setattr(enrolment, "WAIT_S", math.inf)
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,er", "feed,clerk,,")
        yield place


async def admit(place, number):
    """Store an admission as the ADT receiver does, which leaves the chain to a background job."""
    record = PatientRecord([(SYSTEM, number)])
    return await place.hospital.dispatcher.patients.change(lambda patients: Admissions(patients).admit(record))


def result(reference, number="0"):
    return finding("new", subject={"reference": reference}, identifier=[{"system": "urn:lab", "value": number}])


def transaction(*resources):
    entries = [
        {"fullUrl": f"urn:uuid:{at}", "resource": one, "request": {"method": "POST", "url": one["resourceType"]}}
        for at, one in enumerate(resources)
    ]
    return {"resourceType": "Bundle", "type": "transaction", "entry": entries}


def document(reference):
    content = [{"attachment": {"contentType": "text/plain", "url": "urn:uuid:0"}}]
    return transaction(
        {"resourceType": "Binary", "contentType": "text/plain", "data": "bGV0dGVy"},
        {"resourceType": "DocumentReference", "status": "current", "subject": {"reference": reference}}
        | {"content": content},
    )


async def no_quorum(*_):
    raise Unavailable("the chain has no quorum")


async def test_a_result_is_filed_right_after_the_admission_however_it_names_her(place):
    writes = [
        ("POST", "Observation", result("Patient/0"), 201),
        ("POST", "Observation", result(f"Patient?identifier={SYSTEM}|1"), 201),
        ("PUT", "Observation?identifier=urn:lab|2", result("Patient/2", "2"), 201),
        ("POST", "", transaction(result("Patient/3")), 200),
        ("POST", "", document("Patient/4"), 200),
    ]
    for number, (method, path, body, status) in enumerate(writes):
        assert (await place.ask(method, path, body, **FEED)).status_code in (403, 422)
        pid = await admit(place, str(number))
        answer = await place.ask(method, path, body, **FEED)
        assert answer.status_code == status, answer.text
        assert len([*place.hospital.ward.vault.chart(pid)]) == 1


async def test_a_feed_is_told_to_retry_while_the_node_lacks_the_enrolment(place, monkeypatch):
    pid, tables = await admit(place, "7"), place.hospital.dispatcher.staff.tables
    with monkeypatch.context() as outage:
        outage.setattr(EnrolmentSender, "enrol", no_quorum)
        answer = await place.ask("POST", "Observation", result("Patient/7"), **FEED)
        assert (answer.status_code, answer.headers["retry-after"]) == (503, "10")
    tables.delete(WAITING, [pid])  # Another machine has the receipt, and our node is behind.
    assert (await place.ask("POST", "Observation", result("Patient/7"), **FEED)).status_code == 503


async def test_the_glass_breaks_right_after_the_admission(place):
    place.claims = {"amr": ["otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
    await admit(place, "7")
    answer = await place.ask("GET", "Observation?patient=7", **BTG)
    assert (answer.status_code, answer.json().get("total")) == (200, 0), answer.text


async def test_the_glass_breaks_while_the_database_hangs_after_the_admission(place, monkeypatch):
    place.claims = {"amr": ["otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
    assert (await place.ask("GET", "Observation?patient=ann", **BTG)).status_code == 200
    registry, pid = place.hospital.dispatcher.patients, await admit(place, "7")
    is_stuck, is_free = threading.Event(), threading.Event()

    def hang():
        is_stuck.set()
        is_free.wait(60)
        raise StoreError("the database is locked")

    monkeypatch.setattr(registry.sender.tables, "transaction", hang)
    try:
        async with trio.open_nursery() as nursery:  # The first request gives up once the chain has the enrolment.
            nursery.start_soon(registry.send_enrolments, [pid])
            await trio.to_thread.run_sync(is_stuck.wait)
            nursery.cancel_scope.cancel()
        monkeypatch.setattr(EnrolmentSender, "enrol", lambda *_: pytest.fail("the enrolment was sent again"))
        assert (await place.ask("GET", "Observation?patient=7", **BTG)).status_code == 200
    finally:
        is_free.set()


async def test_a_repeated_result_is_found_under_a_merge_that_the_chain_lacks(place, monkeypatch):
    vault, registry = place.hospital.ward.vault, place.hospital.dispatcher.patients
    condition = {"If-None-Exist": "identifier=urn:lab|0"} | FEED
    await place.take(result("Patient/ann"))
    pid = await admit(place, "7")
    await registry.change(lambda patients: patients.decide(pid, PID, is_merged=True))
    with monkeypatch.context() as outage:
        outage.setattr(EnrolmentSender, "send_merges_of", no_quorum)
        assert (await place.ask("POST", "Observation", result("Patient/7"), **condition)).status_code == 503
    assert (await place.ask("POST", "Observation", result("Patient/7"), **condition)).status_code == 200
    assert [*vault.chart(pid)] == []


@pytest.mark.parametrize(("number", "patient"), [("12/76385", "number--12.2F76385"), ("x y_Ü", "x y_Ü")])
async def test_a_record_number_that_is_no_fhir_id_names_a_chart(place, number, patient):
    details = PatientRecord([(SYSTEM, number)], Demographics("Ott, Ann", "1980-03-14"))
    pid = await place.hospital.dispatcher.patients.change(lambda patients: Admissions(patients).admit(details))
    by_number = f"identifier={quote(f'{SYSTEM}|{number}', safe='')}"
    for at, reference in enumerate((f"Patient?{by_number}", f"Patient/{patient}")):
        body = {name: value for name, value in result(reference, str(at)).items() if name != "id"}
        for status in (201, 200):
            answer = await place.ask("PUT", f"Observation?identifier=urn:lab|{at}", body, **FEED)
            assert answer.status_code == status, answer.text
    assert await place.custodian.identifier(SYSTEM, pid) == patient

    place.claims = {"amr": ["pwd", "otp"], "auth_time": place.hospital.ward.chain.now_ms // 1000}
    for path in (
        f"Observation?patient.{by_number}",
        f"Observation?patient={patient}",
        f"Patient/{patient}/$everything",
    ):
        found = entries(await place.ask("GET", path, **BTG))
        assert [one["subject"] for one in found if "subject" in one] == [{"reference": f"Patient/{patient}"}] * 2
    assert (await place.ask("GET", f"Patient/{patient}", **BTG)).json()["id"] == patient
    assert (await place.ask("GET", f"Patient/{patient}/$summary", **BTG)).status_code == 200


async def test_a_document_may_have_the_number_of_a_merged_chart(place):
    numbers = {name: [{"system": "urn:oid:2.999.7", "value": one}] for name, one in (("ann", "1"), ("7", "12345"))}
    pid = await admit(place, "7")
    for name, chart in (("ann", PID), ("7", pid)):
        patient = {"resourceType": "Patient", "id": name, "identifier": numbers[name]}
        assert (await place.ask("POST", "Observation", result(f"Patient/{name}"), **FEED)).status_code == 201
        await place.custodian.take_in(json.dumps(patient).encode(), [(name, chart)])
    assert (await place.ask("POST", "", provide(cda()), **FEED)).status_code == 422
    await place.hospital.dispatcher.patients.change(lambda patients: patients.decide(pid, PID, is_merged=True))
    condition = {"If-None-Exist": "identifier=urn:lab|1"} | FEED  # A condition brings the merge onto the chain.
    assert (await place.ask("POST", "Observation", result("Patient/7", "1"), **condition)).status_code == 201
    assert (await place.ask("POST", "", provide(cda()), **FEED)).status_code == 200
