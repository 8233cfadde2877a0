"""What readers, writers and operators get from a gateway in front of the vendors' mocks."""

import json
from functools import partial
from unittest.mock import patch

import pytest
import trio
from structlog.testing import capture_logs

from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.gateway.bulk_enrolment import BulkEnrolment
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.people import patient_lists
from p2pledger.gateway.people.patient_lists import NamedPatients, parse_ids
from p2pledger.primitives.errors import InvalidInput, Unavailable
from tests.peers.vendors.hosting import vendor_place
from tests.peers.vendors.test_searches import result
from tests.privacy.harness.web import Response
from tests.support.client.town import run
from tests.unit.gateway.disclosure.test_access_details import events, references
from tests.unit.gateway.operations.test_bulk_data import ids_in, manifest_of
from tests.unit.gateway.place import observation
from tests.unit.gateway.writes.test_overlay_write import ANN, bundle, send


def intercept(mock, answer):
    """Let `answer(request)` reply in place of the server behind a mock, unless it returns None."""
    behind = mock.behind

    async def first(request):
        return answer(request) or await behind(request)

    mock.behind = first


def enrolled(place, names):
    return [one for one in names if PeopleTable(place.tables).find(place.setup.people, one) is not None]


async def command(*arguments, expect=0):
    with capture_logs():
        return await trio.to_thread.run_sync(partial(run, "gateway", *arguments, expect=expect))


@pytest.mark.slow
async def test_only_the_stored_entries_of_a_transaction_are_reported_and_logged_as_written(tmp_path):
    async with vendor_place(tmp_path, "medplum") as (place, mock):
        place.patient("ann")
        bodies = []
        intercept(mock, lambda one: bodies.append(one.body) or (b"Allergy" in one.body and Response.of({}, 400)))
        allergy = {"resourceType": "AllergyIntolerance", "id": "chosen", "patient": ANN["subject"]}
        sent = bundle(("POST", "Observation", observation("chosen", **ANN)), ("POST", "AllergyIntolerance", allergy))
        sent["entry"][0]["fullUrl"] = f"{place.url}/Observation/chosen"
        answer = await send(place, "POST", "", sent)
        assert answer.status_code == 422
        assert answer.json()["issue"][1]["details"]["text"] == "This entry is stored as Observation/new-0."
        logged = sorted((one["outcome"], references(one)) for one in await events(place))
        assert [logged[0], logged[1][0]] == [("0", ["Patient/ann", "Observation/new-0"]), "4"]
        batch = await send(place, "POST", "", sent | {"type": "batch"})
        assert [one["response"]["status"] for one in batch.json()["entry"]] == ["201", "422"]
        assert not any(b"chosen" in one for one in bodies)


@pytest.mark.slow
async def test_a_refused_entry_is_not_logged_as_written_for_a_new_patient_or_beside_an_update(tmp_path):
    async with vendor_place(tmp_path, "medplum", rules=3) as (place, mock):
        place.patient("ann", observation("pulse", meta={"versionId": "1"}))
        place.consent("ann")
        intercept(mock, lambda one: b"amended" in one.body and Response.of({}, 400))
        new = {"subject": {"reference": "urn:uuid:0c3151bd-1cbf-4d64-b04d-cd9187a4c6e0"}}
        sent = bundle(
            ("POST", "Patient", {"resourceType": "Patient"}),
            ("POST", "Observation", observation("x", **new)),
            ("POST", "Observation", observation("y", status="amended", **new)),
            ("PUT", "Observation/pulse", observation("pulse", status="amended", meta={"versionId": "1"}, **ANN)),
        )
        sent["entry"][0]["fullUrl"] = new["subject"]["reference"]
        with patch.object(DetailQueue, "keep", autospec=True, side_effect=DetailQueue.keep) as keep:
            assert (await send(place, "POST", "", sent)).status_code == 422
        last = {one.id: one for call in keep.call_args_list for one in call.args[1]}.values()
        assert sorted((one.result, one.action, one.records[0].partition("/_")[0]) for one in last) == [
            ("done", "create", "Observation/new-1"),
            ("done", "create", "Patient/new-0"),
            ("refused", "create", "Observation"),
            ("refused", "update", "Observation/pulse"),
        ]


@pytest.mark.slow
async def test_a_notice_that_only_a_lookup_meets_is_told_to_the_reader_and_the_operator(tmp_path):
    async with vendor_place(tmp_path, "generic") as (place, mock):
        hiv = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
        panel = result("panel", "laboratory", 2020, meta=hiv, hasMember=[{"reference": "Observation/member"}])
        place.patient("ann", result("potassium", "laboratory", 2021), panel, result("member", "laboratory", 2022))
        place.consent("ann")
        notice = {"severity": "warning", "code": "suppressed", "details": {"coding": [{"code": "59204"}]}}
        mock.admit = lambda search: search.issues.extend([notice] * (search.type == "DiagnosticReport"))
        with capture_logs() as logs:
            shown, hidden = [await place.get(f"Observation?patient=ann&date={year}") for year in (2021, 2022)]
        assert "potassium" in shown.text and "standing notice" in shown.text
        assert "entry" not in hidden.json(), "a warning would reveal the hidden match"
        assert [one["type"] for one in logs if one["event"] == "upstream_may_withhold_records"] == ["DiagnosticReport"]


@pytest.mark.slow
async def test_epics_notices_and_categories_cost_no_record_in_any_kind_of_answer(tmp_path):
    async with vendor_place(tmp_path, "epic") as (place, _):
        place.patient("ann", result("potassium", "laboratory", 2021), result("pulse", "vital-signs", 2022))
        place.consent("ann")
        for path in ("Observation?patient=ann", "Patient/ann/$everything?_type=Observation"):
            answer = await place.get(path)
            assert {one["resource"]["id"] for one in answer.json()["entry"]} >= {"potassium", "pulse"}
            assert "standing notice" in answer.text and "only by category" in answer.text
        files = (await manifest_of(place, "Patient/ann/$export?_type=Observation"))["output"]
        assert await ids_in(place, files) == ["potassium", "pulse"]
        new, once = result("new", "exam", 2023), {"If-None-Exist": "date=2023"}
        assert [(await send(place, "POST", "Observation", new, **once)).status_code for _ in "12"] == [201, 200]


@pytest.mark.slow
async def test_enrolment_goes_past_an_offset_limit_and_continues_a_list_of_ids(tmp_path, monkeypatch):
    async with vendor_place(tmp_path, "medplum", {}, rules=3) as (place, mock):
        names, findings = [f"p{number}" for number in range(7)], []
        for name in names:
            place.behind.put({"resourceType": "Patient", "id": name})
        patients, failing = place.running.directory.enrolment, {"/fhir/Patient/p2"}
        enrolment = BulkEnrolment(patients, place.running.store, lambda *_: None, findings.append)
        intercept(mock, lambda one: one.target in failing and Response(500))
        monkeypatch.setattr(patient_lists, "_IDS_ON_PAGE", 2)
        with pytest.raises(Unavailable):
            await enrolment.run(NamedPatients(patients.upstream, names[:4]))
        failing.clear()
        done = await enrolment.run(NamedPatients(patients.upstream, names[:4]))
        assert (done.seen, mock.asked.count("/fhir/Patient/p0"), enrolled(place, names)) == (4, 1, names[:4])
        mock.page_max = mock.offset_max = 2
        done = await enrolment.run()
        assert (done.seen, done.new, findings, enrolled(place, names)) == (7, 3, [], names)


@pytest.mark.extended("privacy")
async def test_the_commands_on_a_server_that_lists_no_patients(tmp_path):
    async with vendor_place(tmp_path, "oracle-health", rules=3) as (place, _):
        for name in ("ann", "ben", "cem"):
            place.behind.put({"resourceType": "Patient", "id": name})
        members = [{"entity": {"reference": one}} for one in ("Patient/ben", "Device/pump")]
        place.behind.put({"resourceType": "Group", "id": "ward", "member": members})
        assert "--ids FILE or --group ID" in str((await command("enrol", place.folder, expect=2)).exception)
        (tmp_path / "ids").write_text("ann\nnobody\n")
        assert "Patient/nobody" in (await command("enrol", place.folder, "--ids", tmp_path / "ids", expect=1)).stdout
        assert "member 2" in (await command("enrol", place.folder, "--group", "ward", expect=1)).stdout
        assert enrolled(place, ["ann", "ben", "cem"]) == ["ann", "ben"]
        said = (await command("check", place.folder)).stderr
        assert "does not list all patients" in said and 'missing_searches = ["Binary", "DiagnosticReport.' in said


def test_a_file_names_patients_in_any_of_three_forms_and_has_nothing_else():
    assert parse_ids(["a\n", "\n", "Patient/b", json.dumps({"resourceType": "Patient", "id": "c"})]) == ["a", "b", "c"]
    for lines in ([], ["a", "b,c"], ['{"resourceType": "Group", "id": "c"}'], ["{"]):
        with pytest.raises(InvalidInput):
            parse_ids(lines)
