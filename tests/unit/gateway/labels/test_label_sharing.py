"""A reader's searches share label lookups for a second at most, and never across a write through any gateway."""

from datetime import UTC, datetime

import httpx2
import pytest
import trio

from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.gateway.labels import sharing
from p2pledger.gateway.labels.lookup import SETTLED_S, Labeller
from p2pledger.gateway.labels.sharing import LabelSharing
from p2pledger.gateway.stores import Stores
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.gateway.upstream.traits import ServerTraits
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from tests.unit.gateway.labels.test_chart_labels import (
    BASE,
    DOUBTFUL,
    HIV,
    NORMAL,
    ChartServer,
    extracted,
    marked,
    pulses,
)
from tests.unit.gateway.place import ASK_EVERY_TIME, DEFAULT_LEASES, NO_LEASES, ids, observation, place_in
from tests.unit.gateway.twins import twin
from tests.unit.health.fhir.test_inheritance import a, to

NOW_S = 1_800_000_000.0
LONG_AGO = {"lastUpdated": "2001-01-01T00:00:00Z"}
RESULT = a("Observation", "result", meta=LONG_AGO, encounter=to("Encounter/visit"))
VISIT = a("Encounter", "visit", meta=LONG_AGO)
REPORT = a("DiagnosticReport", "report", meta=marked(), result=[to("Observation/result")])
LOOKUPS = 3
"""For a result: its visit, the reports and the panels."""


class Gateway:
    """The label lookups of one process, in front of a server with one chart."""

    def __init__(self, server, folder, bytes_max=10**6):
        store = Store(Location(folder / "gateway.db"), StoreKeys.derive(bytes(32), "gateway"))
        self.server, self.sharing = server, LabelSharing(Stores(store), 1.0, bytes_max)

    async def labels(self, record=RESULT, reader="dr-weber"):
        http = httpx2.AsyncClient(transport=httpx2.MockTransport(self._answer))
        upstream = Upstream(http, BASE, 5_000, traits=self.server.traits)
        labeller = Labeller(
            upstream, LabellingPolicy(), 100, self.server.listed_max, lambda: NOW_S + trio.current_time()
        )
        items = [extracted(record, self.server.bundle)]
        lookup = await labeller.begin("ann", items, "TREAT", self.sharing.for_answer(reader))
        return (await lookup.complete([0]))[0]

    async def _answer(self, request):
        response = await self.server.answer(request)
        await trio.sleep(0.1)
        return response


@pytest.fixture
def gateway(tmp_path):
    return Gateway(ChartServer(RESULT, VISIT), tmp_path)


async def test_lookups_are_shared_until_a_second_after_they_were_sent(gateway, autojump_clock):
    assert await gateway.labels() == NORMAL
    gateway.server.put(REPORT)
    await trio.sleep_until(0.99)
    assert await gateway.labels() == NORMAL and len(gateway.server.asked) == LOOKUPS
    await trio.sleep_until(1.0)
    assert await gateway.labels() == HIV


async def test_another_reader_looks_up_for_herself(gateway, autojump_clock):
    await gateway.labels()
    gateway.server.put(REPORT)
    assert await gateway.labels(reader="dr-klein") == HIV


async def test_concurrent_answers_wait_for_the_same_search(gateway, autojump_clock):
    async with trio.open_nursery() as nursery:
        for _ in range(3):
            nursery.start_soon(gateway.labels)
    assert [url.path for url in gateway.server.asked].count("/fhir/DiagnosticReport") == 1


async def test_an_answer_goes_on_if_the_one_that_it_waits_for_is_cancelled(gateway, autojump_clock):
    gateway.server.put(REPORT)

    async def impatient():
        with trio.move_on_after(0.05):
            await gateway.labels()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(impatient)
        await trio.sleep(0.01)
        assert await gateway.labels() == HIV


async def test_the_results_of_a_search_save_their_lookup(gateway, autojump_clock):
    await gateway.labels(VISIT | {"meta": LONG_AGO | marked()})
    assert await gateway.labels() == HIV
    assert not any(url.path == "/fhir/Encounter" for url in gateway.server.asked)


@pytest.mark.parametrize(("age_s", "lag_s"), [(None, 0), (0, 0), (SETTLED_S - 1, 0), (-3600, 0), (SETTLED_S + 5, 10)])
async def test_a_record_that_may_be_new_is_never_labelled_by_earlier_lookups(gateway, autojump_clock, age_s, lag_s):
    """It would be shown although its report has come with it, so that it was hidden at every moment."""
    gateway.server.traits = ServerTraits(index_lag_s=lag_s)
    await gateway.labels()
    meta = {} if age_s is None else {"lastUpdated": datetime.fromtimestamp(NOW_S - age_s, UTC).isoformat()}
    gateway.server.put(new := a("Observation", "new", meta=meta), REPORT | {"result": [to("Observation/new")]})
    assert await gateway.labels(new) == HIV


@pytest.mark.parametrize("changed", ["2001-01-01T00:00:00", "2001-01-01"])
async def test_a_time_without_a_zone_does_not_show_that_a_record_is_old(gateway, autojump_clock, changed):
    await gateway.labels()
    gateway.server.put(REPORT)
    assert await gateway.labels(RESULT | {"meta": {"lastUpdated": changed}}) == HIV


async def test_a_lookup_from_before_the_server_has_indexed_a_source_resolves_nothing(gateway, autojump_clock):
    gateway.server.traits = ServerTraits(index_lag_s=10)
    meta = {"lastUpdated": datetime.fromtimestamp(NOW_S - 9.5, UTC).isoformat()}
    gateway.server.put(a("Observation", "source", meta=meta))
    derived = a("Observation", "derived", meta=LONG_AGO, derivedFrom=[to("Observation/source")])
    assert await gateway.labels(derived) == DOUBTFUL
    await trio.sleep_until(0.6)
    gateway.server.put(REPORT | {"result": [to("Observation/source")]})
    assert await gateway.labels(derived) == DOUBTFUL
    await trio.sleep_until(1.6)
    assert await gateway.labels(derived) == HIV


@pytest.mark.parametrize("kind", ["DiagnosticReport", "Encounter"])
async def test_a_failed_lookup_is_not_shared(gateway, autojump_clock, kind):
    gateway.server.failure = lambda url: 500 if kind in url.path else None
    assert [await gateway.labels(), await gateway.labels()] == [DOUBTFUL, DOUBTFUL]
    gateway.server.failure = lambda _: None
    assert await gateway.labels() == NORMAL


@pytest.mark.parametrize(("standing", "first"), [((), DOUBTFUL), (("suppressed",), NORMAL)])
async def test_an_incomplete_lookup_is_not_shared(gateway, autojump_clock, standing, first):
    gateway.server.traits = ServerTraits(standing_notices=frozenset(standing))
    issue = {"severity": "warning", "code": "suppressed"}
    gateway.server.outcomes = [{"resourceType": "OperationOutcome", "issue": [issue]}]
    assert await gateway.labels() == first
    gateway.server.outcomes = []
    gateway.server.put(REPORT)
    assert await gateway.labels() == HIV


async def test_a_missing_record_is_looked_for_again(gateway, autojump_clock):
    del gateway.server.records["Encounter"]["visit"]
    assert await gateway.labels() == NORMAL
    gateway.server.put(VISIT | {"meta": marked()})
    assert await gateway.labels() == HIV


async def test_a_long_chart_is_not_listed_again_but_searched(gateway, autojump_clock):
    gateway.server.listed_max = 2
    gateway.server.put(*pulses(3), other := a("Observation", "other", meta=LONG_AGO))
    gateway.server.put(a("Observation", "panel", meta=marked(), hasMember=[to("Observation/other")]))
    assert [await gateway.labels(), await gateway.labels(other)] == [NORMAL, HIV]
    lists = [url for url in gateway.server.asked if set(url.params) == {"patient", "_count"}]
    assert [url.path for url in lists].count("/fhir/Observation") == 1


async def test_what_does_not_fit_into_memory_is_not_shared(gateway, autojump_clock, tmp_path):
    small = Gateway(gateway.server, tmp_path, bytes_max=10)
    await small.labels()
    gateway.server.put(VISIT | {"meta": marked()})
    assert await small.labels() == HIV


@pytest.mark.parametrize("has_failed", [False, True])
async def test_a_write_ends_the_sharing_in_another_process(gateway, autojump_clock, tmp_path, has_failed):
    await gateway.labels()
    with trio.CancelScope() as request:
        async with Gateway(gateway.server, tmp_path).sharing.writing():
            gateway.server.put(REPORT)
            if has_failed:
                request.cancel()
                await trio.sleep_forever()
    assert await gateway.labels() == HIV and trio.current_time() < 1


def broken(*_):
    raise StoreError("the disk has failed")


async def test_nothing_is_taken_if_the_store_cannot_tell_of_writes(gateway, autojump_clock, monkeypatch):
    await gateway.labels()
    gateway.server.put(REPORT)
    monkeypatch.setattr(sharing, "read_mark", broken)
    assert await gateway.labels() == HIV


async def test_a_writer_who_cannot_tell_the_others_waits_until_their_lookups_have_expired(
    gateway, autojump_clock, monkeypatch
):
    await gateway.labels()
    monkeypatch.setattr(sharing, "change_mark", broken)
    async with gateway.sharing.writing():
        gateway.server.put(REPORT)
    assert await gateway.labels() == HIV


# Whole gateways


@pytest.fixture
def lasting_windows(monkeypatch):
    """Keep shared lookups for an hour, so that a slow machine cannot end the sharing in a write's place."""
    monkeypatch.setattr(sharing, "SHARED_S_MAX", 3_600)
    monkeypatch.setattr(sharing, "_MARK_WAIT_S", 60)
    begin = LabelSharing.__init__
    monkeypatch.setattr(
        LabelSharing, "__init__", lambda own, stores, length_s, size: begin(own, stores, 3_600 * length_s, size)
    )


async def shown(place, who="dr-weber"):
    return ids(await place.get("Observation?patient=ann", who))


def with_result(place):
    place.patient("ann", observation("result", meta=LONG_AGO))
    place.consent("ann")


@pytest.mark.slow
@pytest.mark.usefixtures("each_database", "lasting_windows")
@pytest.mark.parametrize("in_transaction", [False, True])
async def test_a_write_through_one_gateway_counts_at_once_at_another(tmp_path, in_transaction):
    report = {**REPORT, "status": "final", "subject": to("Patient/ann")}
    entry = {"resource": report, "request": {"method": "POST", "url": "DiagnosticReport"}}
    bundle = {"resourceType": "Bundle", "type": "transaction", "entry": [entry]}
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3) as place, twin(place) as other:
        with_result(place)
        for _ in range(2):
            assert await shown(place) == await shown(other) == ["result"]
        assert sum(one.startswith("/DiagnosticReport?") for one in place.behind.asked) == 2
        url, body = (other.url, bundle) if in_transaction else (f"{other.url}/DiagnosticReport", report)
        written = await other.http.post(url, json=body, headers=place.token(scope="user/*.cruds"))
        assert written.is_success, written.text
        assert await shown(place) == await shown(other) == []


@pytest.mark.slow
@pytest.mark.usefixtures("lasting_windows")
async def test_every_kind_of_write_ends_the_sharing(tmp_path):
    def about_ann(name):
        return observation(name, subject=to("Patient/ann"), identifier=[{"system": "urn:lab", "value": name}])

    amend = {"content": '[{"op": "add", "path": "/status", "value": "amended"}]'}
    entry = {"resource": about_ann("batched"), "request": {"method": "POST", "url": "Observation"}}
    file = {"X-Security-Context": "Patient/ann", "Content-Type": "text/plain"}
    writes = [
        ("PUT", "Observation/other", {"json": about_ann("other")}, {}),
        ("PUT", "Observation?patient=ann&identifier=urn:lab|other", {"json": about_ann("other")}, {}),
        ("PATCH", "Observation/other", amend, {"Content-Type": "application/json-patch+json"}),
        ("DELETE", "Observation/other", {}, {}),
        ("POST", "Observation", {"json": about_ann("new")}, {"If-None-Exist": "patient=ann&identifier=urn:lab|new"}),
        ("POST", "", {"json": {"resourceType": "Bundle", "type": "batch", "entry": [entry]}}, {}),
        ("POST", "Binary", {"content": "A letter."}, file),
    ]
    delete = {"types": ["Observation"], "server_checks_references": False}
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=3, delete=delete) as place:

        async def looks_up():
            place.behind.asked.clear()
            assert ids(await place.get("Observation?patient=ann&_id=result")) == ["result"]
            return any(one.startswith("/DiagnosticReport?") for one in place.behind.asked)

        with_result(place)
        place.behind.put(about_ann("other") | {"meta": {"versionId": "1"}})
        await looks_up()
        for method, path, body, more in writes:
            assert not await looks_up()
            headers = place.token(scope="user/*.cruds") | more
            written = await place.http.request(method, f"{place.url}/{path}", headers=headers, **body)
            assert written.is_success, written.text
            assert await looks_up(), (method, path)


@pytest.mark.slow
@pytest.mark.usefixtures("lasting_windows")
@pytest.mark.parametrize(("leases", "is_shared"), [(DEFAULT_LEASES, True), (ASK_EVERY_TIME, False), (NO_LEASES, False)])
async def test_only_searches_under_trusted_leases_share(tmp_path, leases, is_shared):
    async with place_in(tmp_path, leases=leases, rules=3) as place:
        with_result(place)
        assert await shown(place) == ["result"]
        place.behind.put({**REPORT, "subject": to("Patient/ann")})
        assert (await place.get("Observation/result")).status_code == 404
        assert await shown(place) == ["result"] * is_shared
        place.staff("dr-weber,physician,", "dr-klein,physician,")
        assert await shown(place, "dr-klein") == []
