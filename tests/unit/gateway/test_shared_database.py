"""Two gateways on a real PostgreSQL server and a real S3 server: what those see, and what goes on while one is down."""

import json
from pathlib import Path

import pytest
import trio

from p2pledger.gateway import hints
from p2pledger.gateway.config import ExportsSection
from p2pledger.gateway.operations import subscription_sender
from p2pledger.home.store_settings import StoreSection
from tests.support import s3
from tests.support.postgres import PostgresServer, settings_of
from tests.unit.gateway.operations.test_bulk_data import ids_in
from tests.unit.gateway.operations.test_export import fetch, finished
from tests.unit.gateway.operations.test_subscription_store import Subscriber, subscribe
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.search.test_search import ANN, next_page
from tests.unit.gateway.test_twins import until, with_located_records
from tests.unit.gateway.twins import balanced, twin
from tests.unit.gateway.two_hospitals import warnings

pytestmark = pytest.mark.slow

SECRETS = (
    b"dr-weber",
    b"patient=ann",
    b"Patient/ann",
    b'"ann"',
    b"127.0.0.1",
    b"AuditEvent",
    b"Observation",
    b"secret",
)
CONDITION = {"If-None-Exist": "identifier=urn:secret|7"}


async def create_conditionally(place):
    body = json.dumps(observation("new", **ANN, identifier=[{"system": "urn:secret", "value": "7"}]))
    headers = place.token(scope="user/*.cruds") | CONDITION
    return await place.http.post(f"{place.url}/Observation", headers=headers, content=body)


async def use_everything(place):
    """Leave a subscription, a record, hints and an export behind. Return the export's status URL."""
    assert (await subscribe(place)).status_code == (await create_conditionally(place)).status_code == 201
    assert ids(await next_page(place, await place.get("Patient/ann/$everything?_count=2")))
    assert ids(await place.get("Encounter?patient=ann")) == ["visit"]
    assert (await place.get("Practitioner/secret")).status_code == 200
    begun = await place.get("Patient/ann/$export?_type=Observation")
    assert len(await ids_in(place, (await finished(place, begun)).json()["output"])) == 1
    return begun.headers["content-location"]


def revealed(paths, status_url):
    data = b"".join(path.read_bytes() for path in paths if path.is_file())
    assert data
    return [one for one in (*SECRETS, status_url.rpartition("/")[2].encode()) if one in data], data


async def test_the_embedded_stores_hold_no_content(shared_hints, place):
    with_located_records(place)
    status_url = await use_everything(place)
    files = [path for pattern in ("gateway.db*", "hints.db*", "exports/**/*") for path in place.folder.glob(pattern)]
    found, data = revealed(files, status_url)
    assert not found and all(table in data for table in (b"subscriptions", b"page orders", b"locations", b"exports"))


@pytest.mark.system
async def test_the_servers_see_no_content_and_care_goes_on_without_the_database(place, tmp_path, monkeypatch):
    with_located_records(place)
    place.staff("dr-weber,physician,", "dr-late,physician,", "audit,auditor,")
    for module, name in ((hints, "_RETRY_S"), (subscription_sender, "POLL_EVERY_S")):
        monkeypatch.setattr(module, name, 0.2)
    with PostgresServer.create() as server, s3.serving(tmp_path) as bucket:
        for name, value in bucket.credentials.items():
            monkeypatch.setenv(name, value)
        store = StoreSection(**settings_of(server.new_store("gateway")), timeout_s=60)
        exports, subscriber = ExportsSection(store=f"s3://{s3.BUCKET}/bulk", s3_endpoint=bucket.endpoint), Subscriber()
        async with (
            twin(place, "one", store=store, exports=exports) as one,
            twin(place, "two", store=store, exports=exports) as two,
            subscriber.listens(place),
            trio.open_nursery() as nursery,
        ):
            status_url = await use_everything(balanced(one, two))
            assert not any(one.folder.glob("exports/**/*")) and not revealed(bucket.folder.rglob("*"), status_url)[0]
            found, data = revealed(table_files(server), status_url)
            assert not found and b"hints/locations" in data and b"gateway/subscriptions" in data

            server.stop()
            nursery.start_soon(two.running.subscription_sender.notify_always)
            await check_outage(one, two, status_url)
            place.chain.tick()
            assert subscriber.heard == []

            server.start()
            await until(lambda: subscriber.heard)
            await until(lambda: not any(x.running.fhir.reads.orders.hints._is_down for x in (one, two)))
            assert (await two.get("Binary/image", "dr-late")).status_code == 200
            assert (await fetch(two, status_url)).status_code == (await create_conditionally(two)).status_code == 200
            nursery.cancel_scope.cancel()
        async with twin(place, "three", store=store, exports=ExportsSection()) as three:
            refused = await three.get("Patient/ann/$export")
            assert (refused.status_code, "exports.store" in refused.text) == (501, True)


def table_files(server):
    server.sql("CHECKPOINT")
    query = "SELECT pg_relation_filepath(oid) FROM pg_class WHERE relnamespace = 'gateway'::regnamespace"
    return [Path(server.folder, "data", path) for (path,) in server.sql(query) if path]


async def check_outage(one, two, status_url):
    first = await one.get("Patient/ann/$everything?_type=Patient,Encounter&_count=1", "dr-late")
    link = next(x["url"] for x in first.json()["link"] if x["relation"] == "next")
    assert ids(await two.get(link.removeprefix(f"{two.url}/"), "dr-late"))
    assert ids(await one.get("Media?patient=ann", "dr-late")) == ["photo"]
    assert (await one.get("Binary/image", "dr-late")).status_code == 200
    assert (await two.get("Media/photo")).status_code == 200
    assert "database" in warnings(await two.get("Practitioner?_id=unknown"))[0]
    for answer in (
        await two.get("Binary/image", "dr-late"),
        await two.get("Subscription", "audit"),
        await subscribe(two),
        await two.get("Patient/ann/$export"),
        await fetch(two, status_url),
        await create_conditionally(two),
    ):
        assert (answer.status_code, "database" in answer.text) == (503, True), answer.url
