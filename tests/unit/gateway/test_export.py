"""Bulk export: what the reader may see, logged first, in sealed files that end after a day."""

import json
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import httpx2
import pytest
import trio

from p2pledger.gateway.operations.export_files import LIFETIME_S, ExportFolder, ExportLimits, ExportManifest
from p2pledger.gateway.operations.export_jobs import owner_of
from p2pledger.http.auth.scopes import Scopes
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import RequestError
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
    sealed = b"".join(path.read_bytes() for path in place.folder.glob("exports/*/*"))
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
async def test_an_export_can_be_deleted(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    begun = await place.get("Patient/ann/$export")
    await finished(place, begun)
    where, headers = begun.headers["content-location"], place.token()
    assert (await place.http.delete(where, headers=headers)).status_code == 202
    assert (await fetch(place, where)).status_code == 404
    assert list(place.folder.glob("exports/*")) == []


class Days:
    """A clock that a test turns."""

    now_s = 0.0

    def __call__(self) -> float:
        return self.now_s


def test_finished_exports_outlive_a_restart_and_end_after_a_day(tmp_path: Path) -> None:
    """What was half done is deleted when a gateway starts."""
    clock = Days()
    files = ExportFolder(tmp_path, clock)
    done, half = files.begin("ann"), files.begin("ann")
    for job in (done, half):
        files.write("ann", job, "Patient.ndjson", b"{}")
    files.finish("ann", done, ExportManifest("", 0, ()))
    later = ExportFolder(tmp_path, clock)
    later.sweep(unfinished=True)
    assert later.read("ann", done, "Patient.ndjson") == b"{}"
    with pytest.raises(RequestError):
        later.read("ann", half, "Patient.ndjson")
    with pytest.raises(RequestError):
        later.read("ben", done, "Patient.ndjson")
    clock.now_s = LIFETIME_S
    with pytest.raises(RequestError):
        later.read("ann", done, "Patient.ndjson")
    later.sweep()
    assert list(tmp_path.iterdir()) == []


def test_exports_are_bounded(tmp_path: Path) -> None:
    """For each person, for everybody, in bytes, and by what the journal needs of the disk."""
    files = ExportFolder(tmp_path, Days(), ExportLimits(exports=3, per_caller=2, size=1000))
    job, _ = files.begin("ann"), files.begin("ann")
    with pytest.raises(RequestError, match="429"):
        files.begin("ann")
    files.begin("ben")
    with pytest.raises(RequestError, match="429"):
        files.begin("cem")
    files.write("ann", job, "first", bytes(900))
    with pytest.raises(RequestError, match="507"):
        files.write("ann", job, "second", bytes(100))
    with pytest.raises(RequestError, match="507"):
        ExportFolder(tmp_path, Days(), ExportLimits(free_bytes_min=2**62)).write("ann", job, "third", b"")


def test_an_export_has_the_owner_that_release_0_3_0_stored():
    caller = Bearer("https://id", "ann", Scopes.parse("user/*.rs"), None, False, None, 0, False)
    scope = "SmartScope(who='user', type='*', deeds='rs', conditions=())"
    assert json.loads(owner_of(SimpleNamespace(caller=caller))) == ["https://id", "ann", None, [scope]]
