"""`p2pledger api serve` as a process, before a real node."""

import json
import signal
import sqlite3
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import islice

import httpx2
import pytest
from openapi_spec_validator import validate

from p2pledger.sdk.server.tokens import TokenFile
from tests.processes.sdk.site import BEDS, Api, until

pytestmark = pytest.mark.process
BOOK, ORDER = "/contracts/beds/actions/book", {"stage": "paid", "is_urgent": True, "papers": "ab" * 32}


@pytest.fixture(scope="module")
def api(small_site):
    with Api(small_site) as running:
        yield running


@pytest.fixture
def ward(small_site, api):
    """A ward with 100 free beds."""
    number = small_site.new_ward()
    ok(api.http.post("/contracts/beds/actions/offer", json={"ward": number, "beds": 100}))
    return number


def ok(response):
    assert response.status_code == 200, response.text
    return response.json()


def problem(response):
    assert response.headers["content-type"] == "application/problem+json", response.text
    return response.status_code, response.json()["code"]


def free(api, ward):
    return int(ok(api.http.get("/contracts/beds/tables/wards/row", params={"key": ward}))["value"]["free"])


def book(client, ward, key):
    return client.post(BOOK, json={"ward": ward}, headers={"Idempotency-Key": key})


def messages(response):
    """Yield the fields of each server-sent message that has data."""
    fields = {}
    for line in response.iter_lines():
        if line:
            fields.update([line.split(": ", 1)])
        else:
            yield from [fields] * ("data" in fields)
            fields = {}


def test_a_key_executes_once_and_is_looked_up_by_call_and_transaction(api, ward):
    with ThreadPoolExecutor(6) as pool:
        first, *others = pool.map(lambda _: ok(book(api.http, ward, "once")), range(6))
    assert others == [first] * 5 and free(api, ward) == 99
    assert first["events"][0]["fields"] == {"ward": str(ward), "free": "99"}
    status = {"id": "once", "state": "committed", "transaction": first["transaction"], "result": first}
    assert ok(api.http.get("/calls/once")) == ok(api.http.get(f"/transactions/{first['transaction']}")) == status
    assert problem(book(api.http, ward + 1, "once")) == (422, "key-reused")
    other = api.client(api.new_token("other", ["beds"], ["call"]))
    assert problem(other.get(f"/transactions/{first['transaction']}")) == (404, "not-found")
    assert ok(book(other, ward, "once"))["transaction"] != first["transaction"], "each application has its own keys"


def test_a_refusal_has_the_authors_reason_and_is_repeated_for_its_key(small_site, api):
    ward = small_site.new_ward()
    refused = book(api.http, ward, "early")
    assert problem(refused) == (409, "declined") and refused.json()["reason"] == "this ward has no free bed"
    ok(api.http.post("/contracts/beds/actions/offer", json={"ward": ward, "beds": 1}))
    assert book(api.http, ward, "early").json() == refused.json() == ok(api.http.get("/calls/early"))["refusal"]


def test_only_a_token_that_may_read_learns_where_a_call_faulted(api):
    def detail(client):
        return client.post("/contracts/orders/actions/take", json={"shelf": 404, "code": "A1"}).json()["detail"]

    assert "shelves" in detail(api.http)
    assert "shelves" not in detail(api.client(api.new_token("blind", ["orders"], ["call"])))


def test_a_key_survives_a_kill_even_if_its_receipt_was_not_stored(api, ward):
    done = ok(book(api.http, ward, "before"))
    api.kill()
    with closing(sqlite3.connect(api.folder / "calls.db")) as journal, journal:
        journal.execute("UPDATE calls SET executed = NULL, tx = NULL WHERE id = 'tests/before'")
    api.start()
    assert ok(book(api.http, ward, "before")) == done
    assert problem(book(api.http, ward + 1, "before")) == (422, "key-reused")
    assert free(api, ward) == 99


def test_every_type_makes_the_round_trip_and_rows_are_listed(api):
    most = str(2**63 - 1)
    for number in range(1, 4):
        order = {**ORDER, "order": f"{number:032x}", "lines": [{"code": "J1100"}, {"code": "A2", "units": most}]}
        ok(api.http.post("/contracts/orders/actions/place", json=order))
        ok(api.http.post("/contracts/orders/actions/stock", json={"shelf": 1, "code": f"A{number}", "units": -5}))
    lines = [{"code": "J1100", "units": "1"}, {"code": "A2", "units": most}]
    listing = "/contracts/orders/indexes/by_stage/rows"
    first = ok(api.http.get(listing, params={"where_stage": "paid", "limit": 2}))
    last = ok(api.http.get(listing, params={"where_stage": "paid", "after": first["next"]}))
    assert first["rows"] + last["rows"] == [{"key": f"{n:032x}", "value": ORDER | {"lines": lines}} for n in (1, 2, 3)]
    assert "next" not in last
    shelves = ok(api.http.get("/contracts/orders/tables/shelves/rows?where_key1=1"))["rows"]
    assert shelves == [{"key": {"key1": "1", "key2": f"A{number}"}, "value": "-5"} for number in (1, 2, 3)]
    assert ok(api.http.get("/contracts/orders/tables/shelves/row", params=shelves[0]["key"]))["value"] == "-5"


def test_events_come_in_pages_and_as_a_stream_that_resumes(api, ward):
    results = [ok(api.http.post(BOOK, json={"ward": ward})) for _ in range(3)]
    events, cursor, paged = [one["events"][0] for one in results], results[0]["cursor"], []
    while len(paged) < 3:
        page = ok(api.http.get("/contracts/beds/events", params={"cursor": cursor, "limit": 2}))
        cursor, paged = page["next"], paged + page["events"]
        assert len(page["events"]) <= 2
    assert paged == events and ok(api.http.get("/contracts/beds/events", params={"cursor": cursor}))["events"] == []
    with api.http.stream(
        "GET", "/contracts/beds/events/stream", headers={"Last-Event-ID": events[1]["cursor"]}
    ) as live:
        later = ok(api.http.post(BOOK, json={"ward": ward}))["events"]
        got = list(islice(messages(live), 2))
    assert [(one["id"], json.loads(one["data"])) for one in got] == [(one["cursor"], one) for one in events[2:] + later]


def test_a_token_is_limited_and_its_revocation_ends_its_stream(api, ward):
    reader = api.client(api.new_token("board", ["beds"], ["read"]))
    caller = api.client(api.new_token("desk", ["beds"], ["call"]))
    assert [one["name"] for one in ok(reader.get("/contracts"))["contracts"]] == ["beds"]
    assert problem(reader.post(BOOK, json={"ward": ward})) == (403, "forbidden")
    for path in ("openapi.json", "events", "tables/orders/rows"):
        assert problem(reader.get(f"/contracts/orders/{path}")) == (403, "forbidden")
    for path in ("events", "events/stream", "tables/wards/rows", "tables/wards/row?key=1"):
        assert problem(caller.get(f"/contracts/beds/{path}")) == (403, "forbidden")
    with reader.stream("GET", "/contracts/beds/events/stream") as live:
        TokenFile(api.folder).revoke("board")
        ok(api.http.post(BOOK, json={"ward": ward}))
        assert [(one["event"], json.loads(one["data"])["status"]) for one in messages(live)] == [("problem", 401)]
    assert problem(reader.get("/contracts")) == (401, "unauthenticated")


@pytest.mark.parametrize(
    ("path", "options", "expected"),
    [
        (BOOK, {"json": {"ward": "1.0"}}, (400, "invalid-request")),
        (BOOK, {"json": {"ward": True}}, (400, "invalid-request")),
        (BOOK, {"json": {"ward": 2**53}}, (400, "invalid-request")),
        (BOOK, {"json": {"ward": 1, "name": "Alice"}}, (400, "invalid-request")),
        (BOOK, {"json": {"ward": 1}, "headers": {"Idempotency-Key": "a/b"}}, (400, "invalid-request")),
        (BOOK, {"json": {"ward": 1}, "headers": {"Contract-Version": "2"}}, (409, "contract-changed")),
        (BOOK, {"json": "x" * 70_000}, (413, "too-large")),
        (BOOK, {"data": {"ward": 1}}, (415, "not-json")),
        (BOOK, {}, (405, "method-not-allowed")),
        ("/contracts/beds/actions/steal", {"json": {}}, (404, "not-found")),
        ("/contracts/nothing/events", {}, (404, "not-found")),
        ("/contracts/beds/tables/wards/row?key=-1", {}, (404, "no-such-row")),
        ("/contracts/beds/tables/wards/rows?limit=257", {}, (400, "invalid-request")),
        ("/contracts/beds/tables/wards/rows?colour=red", {}, (400, "invalid-request")),
        ("/contracts/orders/tables/shelves/rows?where_key2=A1", {}, (400, "invalid-request")),
        ("/contracts/beds/events?cursor=99999999:0&wait=30", {}, (400, "invalid-request")),
    ],
)
def test_a_wrong_request_is_refused(api, path, options, expected):
    assert problem(api.http.request("POST" if options else "GET", path, **options)) == expected


def test_the_api_follows_an_upgrade_and_describes_each_version(small_site, api):
    def offer(key):
        headers = {"Idempotency-Key": key, "Contract-Version": "1"}
        return api.http.post("/contracts/cots/actions/offer", json={"ward": 1, "beds": 1}, headers=headers)

    small_site.deploy("cots", BEDS)
    first = ok(offer("old"))
    small_site.deploy("cots", BEDS.replace("def offer", "def add"))
    assert ok(offer("old")) == first and "at version 2, not 1" in offer("new").json()["detail"]
    assert "/contracts/cots/actions/add" in ok(api.http.get("/contracts/cots/openapi.json"))["paths"]
    validate(ok(api.http.get("/contracts/orders/openapi.json")))


def test_an_outage_shows_in_answers_and_health_and_sigterm_ends_streams(small_site, api, ward):
    def ops(path):
        return httpx2.get(api.ops + path, trust_env=False, verify=False)

    ok(book(api.http, ward, "sent"))
    until(lambda: ops("/readyz").status_code == 200)
    assert 'p2pledger_api_requests_total{application="tests",route="call",status="200"}' in ops("/metrics").text
    with small_site.outage():
        assert problem(api.http.get("/contracts/beds/events?cursor=1:0")) == (503, "unavailable")
        assert problem(book(api.http, ward, "unsent")) == (503, "unavailable")
        assert book(api.http, ward, "sent").status_code in (200, 504)
        until(lambda: "[-] ledger" in ops("/readyz?verbose").text)
    until(lambda: api.http.get("/contracts/beds/events").status_code == 200)
    with api.http.stream("GET", "/contracts/beds/events/stream") as live:
        api.process.send_signal(signal.SIGTERM)
        assert list(messages(live)) == []
    assert api.process.wait() == 0 and api.token not in api.log()
    api.start()
