"""A doctor who breaks the glass gets what a half-broken FHIR server can still serve, and is told what is missing."""

from functools import partial

import httpx2
import pytest
import trio
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from trio.testing import MockClock, wait_all_tasks_blocked

from p2pledger.gateway.upstream import client
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.notices import LINKS_UNKNOWN, outage_warning
from p2pledger.service.http.client import client as http_client
from tests.unit.gateway.enrolling import hospital_in, link, person
from tests.unit.gateway.operations.test_bulk_data import manifest_of
from tests.unit.gateway.operations.test_export import lines
from tests.unit.gateway.operations.test_summary import prescription
from tests.unit.gateway.people.test_enrolment import object_with_wallet
from tests.unit.gateway.place import HospitalServer, ids

ANN = {"reference": "Patient/ann"}
EVERYTHING, SUMMARY = "Patient/ann/$everything", "Patient/ann/$summary"
CHART = [
    {"resourceType": "AllergyIntolerance", "id": "nuts", "patient": ANN, "recorder": {"reference": "Practitioner/doc"}},
    {"resourceType": "Practitioner", "id": "doc"},
    {"resourceType": "Encounter", "id": "stay", "subject": ANN},
    {"resourceType": "Condition", "id": "cold", "subject": ANN, "encounter": {"reference": "Encounter/stay"}},
    {"resourceType": "Provenance", "id": "origin", "target": [ANN, {"reference": "Condition/cold"}]},
]


@pytest.fixture
def failing(monkeypatch):
    """Make the upstream server fail each request whose URL contains one of the texts in this list."""
    app, texts = HospitalServer.app, []

    def half_broken(server):
        inner = app(server)

        async def answer(scope, receive, send):
            is_broken = scope["type"] == "http" and any(one in str(Request(scope).url) for one in texts)
            await (Response(status_code=500) if is_broken else inner)(scope, receive, send)

        return answer

    monkeypatch.setattr(HospitalServer, "app", half_broken)
    return texts


@pytest.mark.slow
async def test_an_emergency_gets_the_other_types_and_the_name_of_the_missing_one(tmp_path, monkeypatch, failing):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        hospital.has("ann")
        for record in CHART:
            hospital.place.behind.put(record)
        whole = {*ids(await hospital.in_emergency(EVERYTHING))}
        losses = {"Observation": {"pulse-ann"}, "Encounter": {"stay"}, "Practitioner": {"doc"}}
        for kind, lost in (losses | {"Condition": {"cold", "origin"}}).items():
            failing[:] = [f"/{kind}"]
            answer = await hospital.in_emergency(EVERYTHING)
            assert whole - {*ids(answer)} == lost
            assert answer.text.count(outage_warning(kind)) == 1

        summary = await hospital.in_emergency(SUMMARY)
        sections = {one["title"]: one for one in summary.json()["entry"][0]["resource"]["section"]}
        assert "nuts" in ids(summary)
        assert outage_warning("Condition") in sections["Active problems"]["text"]["div"]
        stays = await hospital.in_emergency("Encounter?patient=ann&_revinclude=Condition:encounter")
        assert ids(stays) == ["stay", "incomplete"]
        assert (await hospital.in_emergency("Condition?patient=ann")).status_code == 502
        assert (await hospital.place.get(EVERYTHING)).status_code == 502
        failing[:] = ["/"]
        assert [(await hospital.in_emergency(one)).status_code for one in (EVERYTHING, SUMMARY)] == [502, 502]


@pytest.mark.slow
async def test_without_patients_an_emergency_goes_by_recorded_merges_and_their_bans(tmp_path, monkeypatch, failing):
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        behind = hospital.place.behind

        async def pulses(name):
            return await hospital.in_emergency(f"Observation?patient={name}")

        for name in ("banned", "unread"):
            object_with_wallet(hospital, name, btg="never")
        hospital.has("ann", "twin", "ben", "eve", "new")
        behind.put(person("ann", link=[link("replaces", "twin")]))
        behind.put(person("ben", link=[link("replaces", "banned")]))
        assert [(await pulses(one)).status_code for one in ("ann", "ben", "eve")] == [200, 403, 200]

        for text in ("/Patient?", "/Patient"):
            failing[:] = [text]
            assert {*ids(answer := await pulses("ann"))} == {"pulse-ann", "pulse-twin", "incomplete"}
            assert LINKS_UNKNOWN in answer.text
        for path in (SUMMARY, EVERYTHING):
            assert "pulse-ann" in ids(answer := await hospital.in_emergency(path))
            assert outage_warning("Patient") in answer.text
        assert [(await pulses(one)).status_code for one in ("banned", "ben", "new")] == [403, 403, 502]
        assert (await hospital.pulses("ann")).status_code == 502

        behind.put(person("eve", link=[link("replaces", "unread")]))
        for text in ("/Patient?", "unread", "/Patient"):  # The last one hides the link, which must not be forgotten.
            failing[:] = [text]
            assert (await pulses("eve")).status_code == 502
        failing.clear()
        assert (await pulses("eve")).status_code == 403


@pytest.mark.parametrize("status", [404, 429, 503, None])
async def test_a_type_that_is_gone_overloaded_or_hangs_is_skipped_too(autojump_clock, status):
    async def answer(request):
        if request.url.path.endswith("metadata"):
            body = b'{"resourceType":"CapabilityStatement","rest":[{"resource":[{"type":"Task"},{"type":"Flag"}]}]}'
            return httpx2.Response(200, stream=httpx2.ByteStream(body))
        if not request.url.path.endswith("Task"):
            body = b'{"resourceType":"Bundle","entry":[{"resource":{"resourceType":"Flag","id":"a"}}]}'
            return httpx2.Response(200, stream=httpx2.ByteStream(body))
        if status is None:
            await trio.sleep_forever()
        return httpx2.Response(status, headers={"Retry-After": "55"}, stream=httpx2.ByteStream(b""))

    server = Upstream(httpx2.AsyncClient(transport=httpx2.MockTransport(answer)), "http://127.0.0.1/fhir", 100)
    with trio.fail_after(30):
        found = await server.skipping_outages(warnings := []).records_of(["Task", "Flag"], "ann")
    assert (len(found.items), [*warnings, *found.warnings]) == (1, [outage_warning("Task")])


@pytest.fixture
def clock():
    return MockClock(rate=1)


@pytest.mark.slow
async def test_a_type_that_hangs_costs_an_emergency_summary_no_other_type(tmp_path, monkeypatch, clock):
    get, under_way = client.get_with_headers, []

    async def hanging(kind, http, url, *more):
        if f"/{kind}?" in url or f"/{kind}/" in url:
            await wait_all_tasks_blocked()
            while under_way:  # The jump must not time out the other types.
                await trio.sleep(0.01)
                await wait_all_tasks_blocked()
            clock.jump(max(trio.current_effective_deadline() - trio.current_time(), 0))
            await trio.sleep_forever()
        under_way.append(url)
        try:
            return await get(http, url, *more)
        finally:
            under_way.remove(url)

    async with hospital_in(tmp_path, monkeypatch) as hospital, http_client(600) as http:
        hospital.has("ann")
        hospital.place.http = http
        operation = {"resourceType": "Procedure", "id": "bypass", "status": "completed", "subject": ANN}
        for record in (*CHART, operation, prescription("Medication/9") | {"subject": ANN}):
            hospital.place.behind.put(record)
        titles = {"ServiceRequest": "Other warnings", "Observation": "Results", "Medication": "Current medication"}
        for kind, title in titles.items():
            monkeypatch.setattr(client, "get_with_headers", partial(hanging, kind))
            summary = await hospital.in_emergency(SUMMARY)
            assert {"nuts", "bypass"} <= {*ids(summary)}, kind
            sections = {one["title"]: one for one in summary.json()["entry"][0]["resource"]["section"]}
            assert "could not be retrieved" in sections[title]["text"]["div"], kind

        monkeypatch.setattr(client, "get_with_headers", partial(hanging, "Patient"))
        for path in (SUMMARY, EVERYTHING):
            answer = await hospital.in_emergency(path)
            assert {"nuts", "bypass"} <= {*ids(answer)}
            assert LINKS_UNKNOWN in answer.text


def answering(monkeypatch, kind, response):
    """Make the upstream server give this response to each search for one type."""
    app = HospitalServer.app

    def half_broken(server):
        inner = app(server)

        async def answer(scope, receive, send):
            is_broken = scope["type"] == "http" and scope["path"].endswith(f"/{kind}")
            await (response if is_broken else inner)(scope, receive, send)

        return answer

    monkeypatch.setattr(HospitalServer, "app", half_broken)


def serve(hospital, *resources):
    hospital.place.behind.statement = {"resourceType": "CapabilityStatement", "rest": [{"resource": [*resources]}]}


def incomplete():
    notice = {"resourceType": "OperationOutcome", "issue": [{"severity": "warning", "code": "incomplete"}]}
    entry = {"resource": notice, "search": {"mode": "outcome"}}
    return JSONResponse({"resourceType": "Bundle", "type": "searchset", "entry": [entry]})


@pytest.mark.slow
async def test_an_export_says_that_it_lacks_a_listed_type_whose_search_is_not_found(tmp_path, monkeypatch):
    answering(monkeypatch, "Observation", Response(status_code=404))
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        serve(hospital, {"type": "Patient"}, {"type": "Observation"})
        hospital.has("ann")
        manifest = await manifest_of(hospital.place, "Patient/ann/$export?_type=Patient,Observation")
        (errors,) = manifest["error"]
        assert outage_warning("Observation") in str(await lines(hospital.place, errors))


@pytest.mark.slow
async def test_a_list_fails_if_the_visits_of_its_tasks_are_found_only_in_part(tmp_path, monkeypatch):
    answering(monkeypatch, "Encounter", incomplete())
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        hospital.has("ann")
        hospital.place.behind.put({"resourceType": "Encounter", "id": "stay", "subject": ANN})
        hospital.place.behind.put({"resourceType": "Task", "id": "call", "focus": {"reference": "Encounter/stay"}})
        assert (await hospital.place.get("Task?_id=call")).status_code == 502


@pytest.mark.slow
async def test_a_summary_says_that_its_medicines_were_found_only_in_part(tmp_path, monkeypatch):
    answering(monkeypatch, "Medication", incomplete())
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        hospital.has("ann")
        hospital.place.behind.put({"resourceType": "Medication", "id": "drug"})
        hospital.place.behind.put(prescription("Medication/drug") | {"subject": ANN})
        composition = (await hospital.place.get(SUMMARY)).json()["entry"][0]["resource"]
        (medicines,) = (one for one in composition["section"] if one["title"] == "Current medication")
        assert "could not be retrieved" in medicines["text"]["div"]


@pytest.mark.slow
async def test_a_chart_stays_closed_if_the_search_for_its_duplicates_has_partly_failed(tmp_path, monkeypatch):
    answering(monkeypatch, "Patient", incomplete())
    async with hospital_in(tmp_path, monkeypatch) as hospital:
        serve(hospital, {"type": "Patient", "searchParam": [{"name": "link"}]}, {"type": "Observation"})
        object_with_wallet(hospital, "twin")
        hospital.has("ann")
        hospital.place.behind.put(person("twin", link=[link("replaced-by", "ann")]))
        assert (await hospital.pulses("ann")).status_code == 502
