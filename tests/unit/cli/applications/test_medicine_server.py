"""F-62: a house's systems capture and query by the standard's paths, on the contracts themselves."""

import json
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from functools import partial
from urllib.parse import quote

import httpx2
import pytest
import trio

from p2pledger.applications.medicines.capture import CaptureOptions, read_partners
from p2pledger.applications.medicines.capture_setup import plan, tables
from p2pledger.applications.medicines.epcis.documents import CONTEXT, read_document
from p2pledger.applications.medicines.epcis.event_hash import event_id
from p2pledger.applications.medicines.server import app, capture, jobs
from p2pledger.applications.medicines.server.query import EpcisQueryHandler
from p2pledger.cli.applications.medicine_documents import now
from p2pledger.health.medicines.stock import UnitStatus
from tests.support.attack import Without
from tests.support.custodian.database_probes import unreachable
from tests.support.health.medicine_samples import ALL, COOLED, MADE, PACKAGES, PACKED, SENT, document
from tests.support.health.medicines import CORNER
from tests.unit.cli.applications import test_medicine_documents
from tests.unit.cli.applications.test_medicine_documents import GIVEN, TAKEN, House, fate

pytestmark = pytest.mark.slow

houses = test_medicine_documents.houses


@asynccontextmanager
async def served(house: House) -> AsyncIterator[httpx2.AsyncClient]:
    partners = read_partners(f"gln,address\n0614141000012,{CORNER.public.hex()}\n", "partners.csv")
    desk = capture.EpcisCaptureHandler(partial(plan, house, CaptureOptions(partners=partners)), now, tables(house))
    transport = httpx2.ASGITransport(app.epcis_app(desk, EpcisQueryHandler(tables(house), now), b"token"))
    headers = {"Authorization": "Bearer token", "Content-Type": "application/ld+json"}
    async with (
        httpx2.AsyncClient(transport=transport, base_url="http://house", headers=headers) as client,
        trio.open_nursery() as nursery,
    ):
        nursery.start_soon(desk.run)
        yield client
        nursery.cancel_scope.cancel()


async def captured(client: httpx2.AsyncClient, *events: dict, **parameters: str) -> dict:
    """The job, when it has ended."""
    accepted = await client.post("/capture", content=document(*events), params=parameters)
    assert accepted.status_code == 202, accepted.text
    while (job := (await client.get(accepted.headers["Location"])).json())["running"]:
        await trio.to_thread.run_sync(int)
    return job


async def found(client: httpx2.AsyncClient, url: str | None) -> list:
    """The events of all pages."""
    events = []
    while url:
        page = await client.get(url)
        assert page.json()["type"] == "EPCISQueryDocument", page.text
        events += read_document(page.content)
        url = page.links.get("next", {}).get("url")
    return events


async def test_a_package_goes_its_way_and_a_second_dispense_is_named(houses: dict[str, House]) -> None:
    """A repeated event counts once, and a refused one is not kept and stops no other."""
    again = GIVEN | {"eventTime": "2026-03-03T08:00:00Z"}
    async with served(houses["Maker"]) as maker, served(houses["Corner"]) as corner:
        assert (await captured(maker, MADE, PACKED, SENT))["success"]
        job = await captured(corner, TAKEN, GIVEN, GIVEN, again, COOLED | {"eventTime": "2026-03-04T08:00:00Z"})
        assert not job["success"] and [error["detail"][:11] for error in job["errors"]] == ["E_UNIT_GONE"]
        steps = [one.biz_step for one in await found(corner, "/events?orderBy=eventTime&perPage=1&eventCountLimit=2")]
        assert steps == ["sensor_reporting", "dispensing"] and len(await found(corner, "/events")) == 3
        assert (await corner.post("/events", json=again | {"@context": CONTEXT})).status_code == 400
        made = await corner.post("/events", json=GIVEN | {"@context": CONTEXT, "epcList": PACKAGES[1:]})
        (kept,) = await found(corner, made.headers["Location"])
        assert (made.status_code, kept.event_id) == (201, event_id(kept)) and kept.record_time
    assert fate(houses["Corner"], "S-2") == UnitStatus.DISPENSED


async def test_events_come_by_resource_and_by_named_query(houses: dict[str, House]) -> None:
    async with served(houses["Corner"]) as client:
        await captured(client, *ALL, keepOnly="true")
        ids = sorted(map(event_id, read_document(document(*ALL))))
        assert sorted(one.event_id for one in await found(client, "/events?perPage=2")) == ids
        assert len(await found(client, f"/epcs/{quote(PACKAGES[1] + '?17=291231', safe='')}/events?perPage=1")) == 3
        first = await client.get("/dispositions?perPage=1")
        second = await client.get(first.links["next"]["url"])
        assert (first.json()["member"], second.json()["member"], second.links) == (["active"], ["in_transit"], {})
        named = {"name": "sent", "query": {"EQ_bizStep": ["shipping"], "maxEventCount": 1}}
        assert [(await client.post("/queries", json=named)).status_code for _ in range(2)] == [201, 409]
        assert (await client.get("/queries")).json() == [named]
        assert len(await found(client, "/queries/sent/events")) == 1
        assert [(await client.delete("/queries/sent")).status_code for _ in range(2)] == [204, 404]
        assert (await client.get("/events?maxEventCount=6")).status_code == 413


async def test_what_cannot_be_done_is_an_exception_of_the_standard(houses: dict[str, House], monkeypatch) -> None:
    """And nothing of it is kept."""
    monkeypatch.setattr(capture, "BYTES_MAX", 5_000)
    async with served(houses["Maker"]) as client:
        post = partial(client.post, "/capture", content=document(COOLED))
        deep = COOLED | {"@context": CONTEXT, "acme:deep": json.loads("[" * 30 + "]" * 30)}
        for answer, status, kind in (
            (await post(content=document(COOLED, MADE | {"action": "CREATE"})), 400, "Validation"),
            (await client.post("/events", json=deep), 400, "Validation"),
            (await post(params={"keeponly": "true"}), 400, "Validation"),
            (await post(content=bytes(5_001)), 413, "CaptureLimitExceeded"),
            (await post(headers={"Content-Type": "text/plain"}), 415, "UnsupportedMediaType"),
            (await post(headers={capture.BEHAVIOUR: "rollback"}), 501, "Implementation"),
            (await client.get("/events?colour=red"), 400, "QueryParameter"),
            (await client.get("/events?nextPageToken=x"), 400, "QueryParameter"),
            (await client.get("/capture/none"), 404, "NoSuchName"),
        ):
            assert (answer.status_code, answer.json()["type"]) == (status, f"epcisException:{kind}Exception")
        assert await found(client, "/events") == []


async def test_two_servers_share_jobs_and_keep_their_order(each_database, houses: dict[str, House]) -> None:
    """The second job waits behind one whose server has died, and the third behind the second."""
    async with served(houses["Maker"]) as one, served(houses["Maker"]) as other:
        stored, dead = jobs.CaptureJobs(tables(houses["Maker"])), {"captureID": "dead", "running": True, "errors": []}
        stored.tables._now_s = lambda: time.time() + 3600
        stored.add(dead)
        stored.tables._now_s = time.time
        made = await one.post("/capture", content=document(MADE, PACKED))
        cooled = await other.post("/capture", content=document(COOLED))
        assert made.status_code == cooled.status_code == 202, made.text + cooled.text
        assert [stored.is_next(job["captureID"]) for job in (await one.get("/capture")).json()] == [True, False, False]
        stored.tables._now_s = lambda: time.time() - jobs.SILENCE_MS / 1000
        stored.update([dead])
        assert (await captured(other, COOLED))["success"]
        for client, accepted in ((other, made), (one, cooled)):
            assert (await client.get(accepted.headers["Location"])).json()["success"]
        job = (await other.get("/capture/dead")).json()
        assert (job["running"], job["success"]) == (False, False) and "again" in job["errors"][0]["title"]
        named = {"name": "all", "query": {}}
        assert [(await client.post("/queries", json=named)).status_code for client in (one, other)] == [201, 409]


async def test_only_the_newest_jobs_are_kept(houses: dict[str, House], monkeypatch) -> None:
    monkeypatch.setattr(jobs, "JOBS_MAX", 2)
    async with served(houses["Maker"]) as client:
        names = [(await captured(client, COOLED))["captureID"] for _ in range(3)]
        assert [job["captureID"] for job in (await client.get("/capture")).json()] == names[1:]


async def test_without_the_database_nothing_looks_empty_or_accepted(houses: dict[str, House]) -> None:
    async with served(houses["Maker"]) as client:
        with unreachable():
            answers = [await client.get(path) for path in ("/events", "/capture", "/capture/any", "/queries", "/epcs")]
            answers.append(await client.post("/capture?keepOnly=true", content=document(COOLED)))
            assert {(one.status_code, one.json()["detail"][-11:]) for one in answers} == {(503, "again later")}
            checks = [await client.get(path, headers={"Authorization": ""}) for path in ("/livez", "/readyz")]
            assert [one.status_code for one in checks] == [200, 503]
        assert (await captured(client, COOLED))["success"]


@pytest.mark.attack("T116")
async def test_a_stranger_reads_no_events(houses: dict[str, House], without: Without) -> None:
    """Without the token, whoever reaches the port would learn the house's partners and act in its name."""
    async with served(houses["Maker"]) as client:
        client.headers["Authorization"] = "Bearer guessed"
        with without(app._admitted, "if scheme.lower()"):
            assert (await client.get("/events")).status_code == 200
        assert (await client.get("/events")).status_code == 401
        assert (await client.post("/capture", content=document(MADE, PACKED))).status_code == 401
