"""Bulk Data: groups, filters, jobs that outlive tokens and restarts, and downloads that follow today's consents."""

import json
from collections.abc import Sequence
from pathlib import Path
from typing import Any

import pytest
from starlette.requests import Request
from starlette.responses import Response

from p2pledger.demo import r4_server
from p2pledger.gateway.operations import export_files, export_jobs
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.sources import overlay_export
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import StoreUnreachable
from p2pledger.wallet.consents import Scope
from tests.unit.gateway import place as hospital
from tests.unit.gateway.operations.test_export import fetch, finished, lines
from tests.unit.gateway.place import HospitalServer, Place, observation
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow


def group(name: str, *members: str | dict[str, Any], **more: Any) -> dict[str, Any]:
    listed = [{"entity": {"reference": one}} if isinstance(one, str) else one for one in members]
    return {"resourceType": "Group", "id": name, "type": "person", "actual": True, "member": listed, **more}


def consenting(place: Place, *names: str) -> None:
    """Add patients who each have one observation, named like themselves."""
    for name in names:
        place.patient(name, observation(name))
        place.consent(name)


async def manifest_of(place: Place, path: str) -> dict[str, Any]:
    answer = await finished(place, await place.get(path))
    assert answer.status_code == 200, answer.text
    return dict(answer.json())


async def ids_in(place: Place, files: Sequence[dict[str, Any]]) -> list[str]:
    return sorted([one["id"] for file in files for one in await lines(place, file)])


async def exported(place: Place, path: str) -> list[str]:
    """Return the ids in an export that reports no errors."""
    manifest = await manifest_of(place, path)
    assert manifest["error"] == []
    return await ids_in(place, manifest["output"])


async def test_a_group_export_has_the_current_members_who_consent_and_names_nobody_else(place: Place) -> None:
    consenting(place, "ann", "ben", "left", "inactive", "outside")
    place.patient("closed", observation("closed"))
    left = {"entity": {"reference": "Patient/left"}, "period": {"end": "2001"}}
    inactive = {"entity": {"reference": "Patient/inactive"}, "inactive": True}
    place.behind.put(group("ward", "Patient/ann", "Patient/closed", "Patient/unknown", "Group/room", left, inactive))
    place.behind.put(group("room", "Patient/ben", "Patient/ann", "Group/ward", "Practitioner/weber"))
    assert await exported(place, "Group/ward/$export?_type=Observation") == ["ann", "ben"]
    assert [len(place.log(name)) for name in ("ann", "ben", "closed", "left")] == [1, 1, 0, 0]


async def test_membership_of_a_sensitive_group_is_sensitive(place: Place) -> None:
    """Such a group looks like one that does not exist, until a member consents to its label."""
    consenting(place, "ann", "ben")
    place.behind.put(group("clinic", "Patient/ann", "Patient/ben", **HIV))
    hidden, unknown = [await finished(place, await place.get(f"Group/{one}/$export")) for one in ("clinic", "none")]
    assert (hidden.status_code, hidden.text) == (404, unknown.text)
    card = place.consent("ben", scope=Scope(labels=None))
    (file,) = (await manifest_of(place, "Group/clinic/$export?_type=Observation"))["output"]
    assert await ids_in(place, [file]) == ["ben"]
    place.revoke("ben", card)
    assert (await fetch(place, file["url"])).status_code == 410


async def test_a_service_client_exports_all_patients_within_its_limits(place: Place) -> None:
    place.staff("payer,claims,")
    for name in ("ann", "ben"):
        claim = {"resourceType": "Claim", "id": f"bill-{name}", "patient": {"reference": f"Patient/{name}"}}
        place.patient(name, claim, observation(name))
    place.consent("ann", purposes=("HPAYMT",))
    headers = place.token("payer", "system/*.rs")
    for path in ("Patient/$export", "$export"):
        url = (await place.http.get(f"{place.url}/{path}", headers=headers)).headers["content-location"]
        while (status := await place.http.get(url, headers=headers)).status_code == 202:
            pass
        (file,) = status.json()["output"]
        assert (await place.http.get(file["url"], headers=headers)).json()["id"] == "bill-ann"
    assert (await place.http.get(f"{place.url}/$export?_type=Claim,Observation", headers=headers)).status_code == 403


async def test_since_and_type_filters_select_the_records(place: Place) -> None:
    old, new = ({"meta": {"lastUpdated": f"{year}-01-01T00:00:00Z"}} for year in (2020, 2024))
    records = observation("old", **old), observation("new", **new), observation("weight", "29463-7", **new)
    place.patient("ann", *records)
    place.consent("ann")
    place.behind.put({"resourceType": "Organization", "id": "city", **new})
    path = "Patient/ann/$export?_type=Observation"
    assert await exported(place, f"{path},Organization&_since=2022-01-01T00:00:00+01:00") == ["city", "new", "weight"]
    assert await exported(place, f"{path}&_since=2025-01-01T00:00:00Z") == []
    assert await exported(place, f"{path}&_typeFilter=Observation?code=8867-4,Observation?_id=new") == ["new", "old"]


async def test_the_transaction_time_follows_an_upstream_clock_that_is_behind(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    meta, bundle = {"meta": {"lastUpdated": "2001-01-01T01:00:00.000+01:00"}}, r4_server._bundle
    head = json.dumps({"resourceType": "Bundle", **meta}).encode()[:-1]
    monkeypatch.setattr(r4_server, "_bundle", lambda *given: bundle(*given).replace(b'{"resourceType": "Bundle"', head))
    consenting(place, "ann")
    path = "Patient/ann/$export?_type=Observation"
    since = (await manifest_of(place, path))["transactionTime"]
    place.behind.put(
        observation("later", subject={"reference": "Patient/ann"}, meta={"lastUpdated": "2001-01-01T00:00:01Z"})
    )
    assert await exported(place, f"{path}&_since={since}") == ["later"]


async def test_a_lenient_export_says_that_it_has_ignored_something(place: Place) -> None:
    consenting(place, "ann")
    for more in (",Contract", "&_elements=id"):
        begun = await place.get(
            f"Patient/ann/$export?_type=Observation{more}", Prefer="respond-async, handling=lenient"
        )
        manifest = (await finished(place, begun)).json()
        assert await ids_in(place, manifest["output"]) == ["ann"]
        assert "ignored" in (await fetch(place, manifest["error"][0]["url"])).text


async def test_a_download_shows_only_what_is_allowed_by_then(place: Place) -> None:
    """A consent is revoked, and a record turns out to be about a sensitive condition."""
    consenting(place, "ann")
    place.patient("ben", observation("ben"))
    card, ann = place.consent("ben"), {"subject": {"reference": "Patient/ann"}}
    place.behind.put({"resourceType": "Condition", "id": "illness", **ann})
    place.behind.put(observation("assay", focus=[{"reference": "Condition/illness"}], **ann))
    place.behind.put(group("ward", "Patient/ann", "Patient/ben"))
    (file,) = (await manifest_of(place, "Group/ward/$export?_type=Observation"))["output"]
    assert "warning" not in (await fetch(place, file["url"])).headers
    assert await ids_in(place, [file]) == ["ann", "assay", "ben"]
    place.revoke("ben", card)
    place.behind.put({"resourceType": "Condition", "id": "illness", **ann, **HIV})
    answer = await fetch(place, file["url"])
    assert (answer.json()["id"], "left out" in answer.headers["warning"]) == ("ann", True)
    place.behind.put(observation("ann", **ann, **HIV))
    assert (await fetch(place, file["url"])).status_code == 410


async def test_a_job_outlives_its_token_but_a_download_needs_a_valid_one(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    consenting(place, "ann")
    token, run = {"Authorization": f"Bearer {place.issuer.token('dr-weber', for_s=300)}"}, Exports._run

    async def run_later(*arguments: Any) -> None:
        place.chain.now_ms += 600_000
        place.chain.tick()
        await run(*arguments)

    monkeypatch.setattr(Exports, "_run", run_later)
    begun = await place.http.get(f"{place.url}/Patient/ann/$export?_type=Observation", headers=token)
    (file,) = (await finished(place, begun)).json()["output"]
    assert (await place.http.get(file["url"], headers=token)).status_code == 401
    assert await ids_in(place, [file]) == ["ann"]


async def test_a_job_that_a_restart_interrupted_runs_again_when_its_owner_polls(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    place.patient("ann", observation("pulse"))
    place.consent("ann", purposes=("HRESCH",))
    with monkeypatch.context() as patch:
        patch.setattr(Exports, "_launch", lambda *_: None)  # Only what is on disk is left of the job.
        begun = await place.get("Patient/ann/$export?_type=Observation", **{"Purpose-Of-Use": "HRESCH"})
    files, job = place.running.exports.files, begun.headers["content-location"].rpartition("/")[2]
    files.write(files.begin_run(job)[0], "Observation.ndjson", b"half written")
    assert (await fetch(place, begun.headers["content-location"], "audit")).status_code == 404
    assert await ids_in(place, (await finished(place, begun)).json()["output"]) == ["pulse"]
    assert [line.purpose for line in place.log("ann")] == ["HRESCH"]


@pytest.mark.parametrize("failing", ["database", "file store"])
async def test_a_job_waits_for_its_database_and_fails_whole_without_its_file_store(
    place: Place, monkeypatch: pytest.MonkeyPatch, failing: str
) -> None:
    consenting(place, "ann", "ben")
    failures, write = [(StoreUnreachable if failing == "database" else StoreError)("it is down")], ExportStore.write

    def fail_once(*arguments: Any) -> None:
        if failures:
            raise failures.pop()
        write(*arguments)

    monkeypatch.setattr(ExportStore, "write", fail_once)
    monkeypatch.setattr(export_files, "FILE_LINES", 1)
    monkeypatch.setattr(export_jobs, "_RETRY_S", 0)
    place.behind.put(group("ward", "Patient/ann", "Patient/ben"))
    answer = await finished(place, await place.get("Group/ward/$export?_type=Observation"))
    if failing == "database":
        assert (await ids_in(place, answer.json()["output"]), answer.json()["error"]) == (["ann", "ben"], [])
    else:
        assert (answer.status_code, "could not be stored" in answer.text) == (500, True)


async def test_a_chart_is_exported_in_batches_whatever_the_limit_of_a_search(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    object.__setattr__(place.running.upstream.traits, "page_size", 4)
    monkeypatch.setattr(overlay_export, "_BATCH_RECORDS", 8)
    monkeypatch.setattr(export_files, "FILE_LINES", 7)
    assert place.running.upstream is not None
    object.__setattr__(place.running.upstream, "records_max", 10)
    names = [f"pulse-{number:02}" for number in range(20)]
    place.patient("ann", *map(observation, names))
    place.consent("ann")
    assert (await place.get("Observation?patient=ann&_summary=count")).status_code == 400
    files = (await manifest_of(place, "Patient/ann/$export?_type=Observation"))["output"]
    assert ([one["count"] for one in files], await ids_in(place, files)) == ([7, 7, 6], names)


async def test_a_job_waits_for_a_rate_limit_and_reports_a_refused_type(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    class Difficult(HospitalServer):
        throttled = 2

        async def _search(self, request: Request) -> Response:
            if request.path_params["type"] == "Claim":
                return Response(status_code=403)
            self.throttled -= 1
            busy = Response(status_code=429, headers={"Retry-After": "0"})
            return busy if self.throttled >= 0 else await super()._search(request)

    monkeypatch.setattr(hospital, "HospitalServer", Difficult)
    async with hospital.place_in(tmp_path) as place:
        consenting(place, "ann")
        manifest = await manifest_of(place, "Patient/ann/$export?_type=Observation,Claim")
        assert await ids_in(place, manifest["output"]) == ["ann"]
        errors = await fetch(place, manifest["error"][0]["url"])
        assert "refuses to list Claim" in errors.text
