"""`p2pledger gateway check` before a gateway is started."""

import json
import sys
from collections.abc import Callable, Mapping
from dataclasses import replace
from functools import partial
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio
from msgspec import structs

from p2pledger.custodian.staff.registration import Staff
from p2pledger.gateway.findings import checks_route
from p2pledger.gateway.health import check_gateway, may_miss_merges, run_checks
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.primitives.errors import Code, Rejected
from tests.support.client.town import run
from tests.unit.gateway.place import Place

pytestmark = pytest.mark.slow


async def test_check_names_what_is_wrong(place: Place) -> None:
    """With the setting that leads there; status 1 unless all is well."""
    settings = place.folder / "gateway.toml"
    setup = f'[houses.next]\nmember = "{place.homes[1].card.name}"\nbase = "{place.url}"\npeople = "urn:next"\n'
    settings.write_text(settings.read_text() + setup)
    command = [sys.executable, "-m", "p2pledger", "--output", "json", "gateway", "check", str(place.folder)]
    good = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    assert (good.returncode, {row["says"] for row in json.loads(good.stdout)}) == (0, {"ok"}), good.stderr
    values = [one for row in json.loads(good.stdout) for one in row.get("values", ())]
    assert {"column": "role", "value": "physician", "people": 1, "allowed": 1, "meaning": "gives a role"} in values
    settings.write_text(settings.read_text().replace("/fhir", "/nothing").replace(setup, setup.replace("/r4", "/r5")))
    bad = await trio.run_process(command, capture_stdout=True, capture_stderr=True, check=False)
    wrong = [row["checked"] for row in json.loads(bad.stdout) if row["says"] != "ok"]
    assert (bad.returncode, wrong) == (
        1,
        ["upstream server (overlay.upstream)", "another member's gateway (houses.next)"],
    )


async def test_check_reads_a_chart_and_the_staff_list(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """Neither a forbidden type nor a doubtful row makes the gateway unready, but `gateway check` names both."""
    refuse(monkeypatch, lambda url: 403 if "/Goal?" in url else None)
    place.staff("dr-weber,physician,soon")
    found = await check_gateway(place.setup)
    assert "refuses to list Goal records" in found.pop("a whole chart (overlay.test_patient)")
    assert "line 3: the column 'until'" in found.pop("staff list (vault.staff there)")
    assert {*found.values()} == {*(await run_checks(place.running)).values()} == {"ok"}


async def test_doctor_fails_while_the_server_answers_only_for_patients(place, monkeypatch):
    async def failing_searches(patient=""):
        reply = await checks_route(place.setup, replace(place.running, test_patient=patient)).endpoint(None)
        return [one["is_fault"] for one in json.loads(reply.body) if "a search for" in one["reason"]]

    place.behind.put({"resourceType": "Patient", "id": "ann"})
    for number in range(3):
        place.behind.put({"resourceType": "Condition", "id": f"c{number}", "subject": {"reference": "Patient/ann"}})
    assert await failing_searches("ann") == []
    status = 400
    refuse(monkeypatch, lambda url: None if "/Patient?" in url or url.endswith("/metadata") else status)
    assert await failing_searches() == [], "some servers refuse a made-up id"
    status = 500
    assert await failing_searches() == [True] * 5


@pytest.mark.parametrize(("request_s", "is_fault"), [(10, True), (60, False)])
async def test_a_slow_search_is_only_a_note_if_the_settings_allow_for_it(place, monkeypatch, request_s, is_fault):
    request, config = Upstream._request, place.setup.config

    async def answer(upstream, url):
        if "/Observation?patient=" in url:
            raise trio.TooSlowError
        return await request(upstream, url)

    monkeypatch.setattr(Upstream, "_request", answer)
    config = structs.replace(config, limits=structs.replace(config.limits, request_s=request_s))
    reply = await checks_route(replace(place.setup, config=config), place.running).endpoint(None)
    assert [one["is_fault"] for one in json.loads(reply.body) if "a search for" in one["reason"]] == [is_fault]


async def test_check_notices_a_server_on_which_merges_may_be_missed(place, monkeypatch):
    assert not await may_miss_merges(place.setup)
    refuse(monkeypatch, lambda url: 400 if "_lastUpdated" in url else None)
    assert await may_miss_merges(place.setup)


@pytest.mark.parametrize(
    ("status", "patient", "says"),
    [
        (None, "ann", "ok"),
        (None, "ben", "has no patient with the id in overlay.test_patient"),
        (401, "", "refuses the gateway's credentials"),
        (400, "", "ok"),
        (400, "ann", "refuses this search"),
        (429, "ann", "ok"),
    ],
)
async def test_readiness_needs_more_than_the_public_metadata(
    place: Place, monkeypatch: pytest.MonkeyPatch, status: int | None, patient: str, says: str
) -> None:
    place.behind.put({"resourceType": "Patient", "id": "ann"})
    refuse(monkeypatch, lambda url: None if url.endswith("/metadata") else status)
    found = await run_checks(replace(place.running, test_patient=patient))
    assert says in found["upstream server (overlay.upstream)"]


@pytest.mark.parametrize(("status", "statements"), [(None, 0), (400, 1)])
async def test_probes_do_not_fetch_the_capability_statement_again(place, monkeypatch, status, statements):
    asked = []
    refuse(monkeypatch, lambda url: asked.append(url) or (None if url.endswith("/metadata") else status))
    for _ in range(3):
        assert {*(await run_checks(place.running)).values()} == {"ok"}
    assert sum(url.endswith("/metadata") for url in asked) == statements
    assert len(asked) == 3 + statements


async def test_one_time_limit_holds_for_all_checks_together(monkeypatch, autojump_clock):
    slow = {"slow": partial(trio.sleep, 19), "silent": trio.sleep_forever, "silent too": trio.sleep_forever}
    monkeypatch.setattr("p2pledger.gateway.health.checks", lambda _: slow)
    found = await run_checks(SimpleNamespace(check_s=20))
    assert (list(found.values()), trio.current_time()) == (["ok", "no answer in time", "no answer in time"], 20)


def refuse(monkeypatch: pytest.MonkeyPatch, status_for: Callable[[str], int | None]) -> None:
    """Make the upstream server answer some URLs with an error."""
    request = Upstream._request

    async def answer(upstream: Upstream, url: str) -> tuple[int, Mapping[str, str], bytes]:
        status = status_for(url)
        return await request(upstream, url) if status is None else (status, {}, b"")

    monkeypatch.setattr(Upstream, "_request", answer)


def test_a_list_can_be_checked_before_any_service_is_upgraded(tmp_path: Path) -> None:
    path = tmp_path / "staff.csv"
    path.write_text("subject,role,until,emergency\na,nurse,,North Wing\nb,nurse,,North Wing\n")
    shown = " ".join(run("gateway", "check", "--staff", path, expect=1).stdout.split())
    assert "emergency North Wing 2 0 NOT UNDERSTOOD: may not break the glass" in shown
    (tmp_path / "staff.toml").write_text('emergency.yes = ["North Wing"]')
    assert "North Wing 2 2 may break the glass" in " ".join(run("gateway", "check", "--staff", path).stdout.split())


async def test_with_a_service_of_an_earlier_release_check_reads_the_list_in_the_home(
    place: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    async def unknown(_: Staff) -> None:
        raise Rejected(Code.E_FORMAT, "malformed request")

    monkeypatch.setattr(Staff, "report", unknown)
    check = partial(run, "gateway", "check", place.folder, "--home", place.home.layout.root)
    assert "NOT checked" in (await trio.to_thread.run_sync(check)).stderr
    (place.home.layout.root / "staff.csv").write_text("subject,role,until,status\na,nurse,,STAGED\n")
    assert "STAGED" in (await trio.to_thread.run_sync(partial(check, expect=1))).stdout
