"""Bulk export: what the reader may see, logged first, in sealed files that end after a day."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
import trio

from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.operations.export_files import LIFETIME_S, MANIFEST_FILE, ExportLimits
from p2pledger.gateway.operations.export_jobs import owner_of
from p2pledger.gateway.operations.export_store import ExportStore, RunEnded
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import Code
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import Scope
from tests.unit.gateway.place import Place, observation


async def finished(place: Place, answer: httpx2.Response, who: str = "dr-weber") -> httpx2.Response:
    """The last answer of an export's status."""
    assert answer.status_code == 202, answer.text
    where = answer.headers["content-location"]
    with trio.fail_after(200):
        while (answer := await fetch(place, where, who)).status_code == 202:
            await trio.lowlevel.checkpoint()
    return answer


async def fetch(place: Place, url: str, who: str = "dr-weber") -> httpx2.Response:
    headers = {**place.token(who), "Accept": "application/fhir+ndjson, application/json"}
    return await place.http.get(url, headers=headers, timeout=None)


async def lines(place: Place, file: dict[str, Any]) -> list[dict[str, Any]]:
    text = (await fetch(place, file["url"])).text
    found = [json.loads(line) for line in text.splitlines()]
    assert text.endswith("\n") and len(found) == file["count"]
    return found


@pytest.mark.slow
async def test_an_export_has_what_the_reader_may_see_after_the_chain_has_logged_it(place: Place) -> None:
    """One file for each type; nobody else has it, nor a token for less."""
    place.patient("ann", observation("pulse"), observation("hiv", "75622-1"))
    place.consent("ann")
    answer = await finished(place, await place.get("Patient/ann/$export?_type=Patient,Observation"))
    assert (answer.status_code, answer.json()["error"]) == (200, [])
    assert len(place.log("ann")) == 1
    files = {one["type"]: one for one in answer.json()["output"]}
    assert set(files) == {"Patient", "Observation"}
    assert [one["id"] for one in await lines(place, files["Observation"])] == ["pulse"]
    assert (await fetch(place, files["Observation"]["url"], "audit")).status_code == 404
    narrow = place.token(scope="user/Patient.rs")
    assert (await place.http.get(files["Observation"]["url"], headers=narrow)).status_code == 404
    sealed = b"".join(path.read_bytes() for path in stored_files(place.folder))
    assert sealed and b"pulse" not in sealed


@pytest.mark.slow
async def test_an_export_of_several_patients_says_whose_records_are_missing(place: Place) -> None:
    """Closed charts and unknown patients look the same; where nothing may be seen there is no export."""
    place.patient("ann", observation("pulse"))
    place.patient("ben", observation("weight"))
    place.consent("ann")
    answer = await finished(place, await ordered(place, "ann", "ben", "nobody"))
    (failures,) = answer.json()["error"]
    closed, unknown = [one["issue"][0] for one in await lines(place, failures)]
    assert (closed.pop("diagnostics"), unknown.pop("diagnostics")) == ("Patient/ben", "Patient/nobody")
    assert closed == unknown
    assert (len(place.log("ann")), len(place.log("ben"))) == (1, 1)
    assert (await finished(place, await ordered(place, "ben"))).status_code == 403


async def ordered(place: Place, *patients: str) -> httpx2.Response:
    named = [{"name": "patient", "valueReference": {"reference": f"Patient/{name}"}} for name in patients]
    body = json.dumps({"resourceType": "Parameters", "parameter": named})
    return await place.http.post(f"{place.url}/Patient/$export", headers=place.token(), content=body)


@pytest.mark.slow
async def test_what_cannot_be_exported_is_refused_at_once(place: Place) -> None:
    """Parameters that would be passed over among it."""
    for path, status in {
        "Patient/ann/$export?_since=yesterday": 400,
        "Patient/ann/$export?_elements=id": 400,
        "Patient/ann/$export?patient=ben": 400,
        "Patient/ann/$export?_type=Patient,Contract": 400,
        "Patient/ann/$export?_typeFilter=Observation?subject.name=x": 400,
        "Patient/ann/$export?_typeFilter=Observation?patient=ben": 400,
        "Patient/$export": 403,
        "$export": 403,
        "Patient/ann/$export?_type=Contract": 400,
        "Patient/ann/$export?_outputFormat=csv": 400,
        "$export/" + 64 * "0": 404,
        "$export/made-up/Patient.ndjson": 404,
    }.items():
        answer = await place.get(path)
        assert (answer.status_code, answer.json()["resourceType"]) == (status, "OperationOutcome"), path


@pytest.mark.slow
async def test_without_a_quorum_nothing_is_exported(place: Place) -> None:
    """Care goes on by the journal then; a bulk of records waits."""
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    await place.get("Observation?patient=ann")
    place.node.is_stuck = True
    assert (await finished(place, await place.get("Patient/ann/$export"))).status_code == 503


@pytest.mark.slow
async def test_a_closed_chart_does_not_make_an_outage_look_like_a_refusal(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.patient("ben", observation("weight"))
    place.consent("ann")
    await place.get("Observation?patient=ann")
    assert (await finished(place, await ordered(place, "ben"))).status_code == 403
    place.node.is_stuck = True
    for patients in (("ben", "ann"), ("ann", "ben")):
        assert (await finished(place, await ordered(place, *patients))).status_code == 503


@pytest.mark.slow
async def test_without_a_quorum_a_closed_chart_looks_like_an_unknown_patient(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.patient("ben", observation("weight"))
    place.consent("ann")
    await place.get("Observation?patient=ann")
    place.node.is_stuck = True
    closed, unknown = [await finished(place, await ordered(place, one)) for one in ("ben", "nobody")]
    assert (closed.status_code, closed.text) == (403, unknown.text)
    place.node.is_stuck = False
    assert await send_once(place.running.directory.custodian, place.running.ledger, place.running.journal)
    assert [line.decision for line in place.log("ben")] == [Code.E_NO_CONSENT]


@pytest.mark.slow
async def test_without_a_quorum_an_open_chart_with_nothing_to_show_does_not_finish_an_export(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.patient("ben", observation("weight"))
    place.consent("ann")
    conditions = place.organisation.custodian.handle(place.people["ben"].did, "class", "Condition")
    place.consent("ben", scope=Scope(labels=(), classes=(conditions,)))
    await place.get("Observation?patient=ann")
    place.node.is_stuck = True
    assert (await finished(place, await place.get("Patient/ben/$export?_type=Observation"))).status_code == 503


@pytest.mark.slow
async def test_an_empty_chart_does_not_finish_an_export_whose_other_charts_have_met_an_outage(place: Place) -> None:
    """Ben's empty result needs no quorum, because an equal one has just been logged."""
    place.patient("ann", observation("pulse"))
    place.patient("ben", observation("weight"))
    place.consent("ann")
    conditions = place.organisation.custodian.handle(place.people["ben"].did, "class", "Condition")
    place.consent("ben", scope=Scope(labels=(), classes=(conditions,)))
    members = [{"entity": {"reference": f"Patient/{one}"}} for one in ("ben", "ann")]
    place.behind.put({"resourceType": "Group", "id": "ward", "type": "person", "actual": True, "member": members})
    path = "Group/ward/$export?_type=Observation"
    assert (await finished(place, await place.get(path))).status_code == 200
    place.node.is_stuck = True
    assert (await finished(place, await place.get(path))).status_code == 503


@pytest.mark.slow
async def test_an_export_can_be_deleted(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    begun = await place.get("Patient/ann/$export")
    await finished(place, begun)
    where, headers = begun.headers["content-location"], place.token()
    assert (await place.http.delete(where, headers=headers)).status_code == 202
    assert (await fetch(place, where)).status_code == 404
    place.running.exports.files.sweep()
    assert stored_files(place.folder) == []


def stored_files(folder: Path) -> list[Path]:
    return [path for path in folder.glob("exports/**/*") if path.is_file()]


class Days:
    """A clock that a test turns."""

    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def exports_in(folder: Path, clock: Days, **limits: int) -> ExportStore:
    store = Store(Location(folder / "gateway.db", journal="wal"), StoreKeys.derive(bytes(32), "gateway"), clock)
    return ExportStore(store, folder, ExportLimits(**limits))


@pytest.mark.usefixtures("each_database")
def test_finished_exports_outlive_a_restart_and_end_after_a_day(tmp_path: Path) -> None:
    """A job that runs again loses what its last run wrote, and that run can add nothing."""
    files = exports_in(tmp_path, clock := Days())
    done, half = (files.begin_run(files.begin("ann", b"request"))[0] for _ in range(2))
    for run in (done, half):
        files.write(run, "Patient.ndjson", b"{}")
    files.write(done, MANIFEST_FILE, b"{}")
    later = exports_in(tmp_path, clock)
    assert later.begin_run(half.job)[1] == b"request"
    for too_late in (lambda: files.write(half, MANIFEST_FILE, b"{}"), lambda: later.begin_run(done.job)):
        with pytest.raises(RunEnded):
            too_late()
    later.sweep()
    assert (later.read(done.job, "Patient.ndjson"), len(stored_files(tmp_path))) == (b"{}", 2)
    with pytest.raises(RequestError, match="404"):
        later.state("ben", done.job)
    clock.now_s = LIFETIME_S
    with pytest.raises(RequestError, match="404"):
        later.state("ann", done.job)
    later.sweep()
    assert stored_files(tmp_path) == []
    assert [later.store.queue(name).count() for name in ("export objects", "discarded exports")] == [0, 0]


def test_exports_go_on_after_their_folder_was_deleted(tmp_path: Path) -> None:
    files = exports_in(tmp_path, Days())
    run, _ = files.begin_run(files.begin("ann", b""))
    files.write(run, "Patient.ndjson", b"{}")
    (tmp_path / "exports").rename(tmp_path / "deleted")
    files.write(run, "Condition.ndjson", b"[]")
    assert exports_in(tmp_path, Days()).read(run.job, "Condition.ndjson") == b"[]"
    with pytest.raises(RequestError, match="410"):
        files.read(run.job, "Patient.ndjson")


def test_a_file_that_arrives_after_its_job_was_deleted_is_deleted_too(tmp_path: Path) -> None:
    files = exports_in(tmp_path, clock := Days())
    run, _ = files.begin_run(files.begin("ann", b""))
    files.write(run, "Patient.ndjson", b"{}")
    ((path, data),) = ((path, path.read_bytes()) for path in stored_files(tmp_path))
    files.delete("ann", run.job)
    files.sweep()
    path.write_bytes(data)
    clock.now_s += 600
    files.sweep()
    assert stored_files(tmp_path) == []


@pytest.mark.usefixtures("each_database")
def test_exports_are_bounded(tmp_path: Path) -> None:
    """For each person, for everybody, in bytes, and by what the journal needs of the disk."""
    files = exports_in(tmp_path, Days(), exports=3, per_caller=2, size=1000)
    first, second = (files.begin_run(files.begin("ann", b""))[0] for _ in range(2))
    with pytest.raises(RequestError, match="429"):
        files.begin("ann", b"")
    files.begin("ben", b"")
    with pytest.raises(RequestError, match="429"):
        files.begin("cem", b"")
    files.write(first, "first", bytes(900))
    with pytest.raises(RequestError, match="507"):
        files.write(second, "second", bytes(100))
    files.delete("ann", first.job)
    files.write(second, "second", bytes(100))
    with pytest.raises(RequestError, match="507"):
        exports_in(tmp_path, Days(), free_bytes_min=2**62).write(second, "third", b"")


def test_an_export_has_the_owner_that_release_0_3_0_stored():
    caller = Bearer("https://id", "ann", Scopes.parse("user/*.rs"), None, False, None, 0, False)
    scope = "SmartScope(who='user', type='*', deeds='rs', conditions=())"
    assert json.loads(owner_of(SimpleNamespace(caller=caller))) == ["https://id", "ann", None, [scope]]
