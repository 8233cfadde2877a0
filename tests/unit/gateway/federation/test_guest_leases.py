"""Another member's reader is served like our own staff: under a lease, a page at a time, and logged first."""

from collections import Counter
from contextlib import suppress
from functools import partial

import pytest
import trio
from msgspec.structs import replace

from p2pledger.client.concurrency import gather
from p2pledger.gateway.federation import exchange
from p2pledger.gateway.federation.guest_pages import GuestPages
from p2pledger.gateway.operations import member_requests
from p2pledger.gateway.sources.patience import SHORT_WAIT_S, SUSPECT_S, Patience
from p2pledger.health.access.leases import is_close, is_opening
from p2pledger.primitives.codec import decode
from p2pledger.service.http import federation_wire as wire
from p2pledger.service.http.errors import RequestError
from p2pledger.wallet.consents import Scope, grant_consent
from tests.unit.gateway.disclosure.test_leases import closed, until_copied
from tests.unit.gateway.disclosure.test_unnamed_leases import hide
from tests.unit.gateway.federation.test_federation import signed_in
from tests.unit.gateway.place import DEFAULT_LEASES, HOUR_MS, observation, place_in
from tests.unit.gateway.sources import test_long_charts
from tests.unit.gateway.sources.test_merged_chart import NEWEST_FIRST, SEARCH, all_pages, fill, following
from tests.unit.gateway.sources.test_vault_search import spy
from tests.unit.gateway.two_hospitals import lakeside, matches, warnings

pytestmark = pytest.mark.slow
HERS = {"subject": {"reference": "Patient/17"}}


@pytest.fixture
async def city(tmp_path):
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=4) as made:
        yield made


@pytest.fixture
async def lake(city):
    async with lakeside(city) as made:
        await made.running.enrolment_tried.wait()
        fill(city, made)
        yield made


class Line:
    """Counts Lakeside's requests to City, and lets a test act after each reply or answer as release 0.4.0 does."""

    def __init__(self, monkeypatch):
        self.paths, self.is_old, self.after, self._post = Counter(), False, lambda: None, exchange.post
        monkeypatch.setattr(exchange, "post", self.post)

    async def post(self, http, url, *rest):
        path = url[url.rindex("/") :]
        self.paths[path] += 1
        reply = (400, b"") if self.is_old and path == wire.READ_PATH else await self._post(http, url, *rest)
        self.after()
        return reply


@pytest.fixture
def line(monkeypatch):
    return Line(monkeypatch)


async def test_an_opening_takes_one_lease_and_one_request_for_each_search(city, lake, line, frozen_time):
    city.consent("17")
    card = city.consent("17", to=lake.home)
    paths = [f"{kind}?patient=ann" for kind in ("Observation", "Encounter", "Condition", "Goal")]
    answers = await gather([partial(lake.get, one) for one in paths], len(paths))
    assert matches(answers[0]) == NEWEST_FIRST and not any(map(warnings, answers))
    assert [*map(is_opening, city.log("17"))] == [True] and line.paths[wire.FIND_PATH] == 1

    async def cost(hospital, searches):
        """Return what City's server, its custodian service and the chain are asked when the searches are repeated."""
        for _ in range(2):
            before = city.asked()
            for path in searches:
                assert (await hospital.get(path)).status_code == 200
        return city.asked() - before

    line.paths.clear()
    for_guest = await cost(lake, [f"at/city/{one}" for one in paths])
    assert for_guest == await cost(city, [one.replace("=ann", "=17") for one in paths])
    assert line.paths == {wire.READ_PATH: 2 * len(paths)} and all(one.startswith("behind") for one in for_guest)

    city.revoke("17", card)
    await until_copied(city)
    answer = await lake.get(SEARCH)
    assert (matches(answer), warnings(answer)) == (["2", "1"], [])
    lease, _ = await closed(city, "17")
    assert (lease.proof, lease.close.n_records, lease.close.organisation) == ("proven", 4, lake.home.card.organisation)


async def test_each_reader_has_own_leases_and_sensitive_records_get_theirs_when_shown(city, lake):
    city.consent("17", scope=Scope(), to=lake.home)
    lake.staff("dr-weber,physician,", "dr-roth,physician,")
    await lake.get("Encounter?patient=ann")
    await lake.get("Encounter?patient=ann", "dr-roth")
    assert "at-city.virus" in matches(await lake.get(SEARCH))
    weber, roth, sensitive = city.log("17")
    assert roth.reader != weber.reader == sensitive.reader
    assert [bool(one.labels) for one in (weber, roth, sensitive)] == [False, False, True]
    assert [one.proof for one in await closed(city, "17")] == ["proven"] * 3


async def test_a_lease_serves_no_guest_without_a_quorum(place):
    async with lakeside(place) as lake:
        fill(place, lake)
        place.consent("17", to=lake.home)
        assert (await lake.get(f"at/city/{SEARCH}")).status_code == 200
        place.node.is_stuck = True
        lake.running.decisions._ask_chain = no_decision
        assert (await lake.get(f"at/city/{SEARCH}")).status_code == 503


async def no_decision(*_):
    """Leave the requests without an outcome, as when no node gives a nonce."""


async def test_a_guest_who_comes_back_to_another_process_is_served_without_the_lease(city, lake, line):
    city.consent("17", to=lake.home)
    line.after = city.running.fhir.reads.records.authoriser.guest_leases._offered.clear
    assert matches(await lake.get(SEARCH)) == NEWEST_FIRST
    assert [(is_opening(one), one.n_records) for one in city.log("17")] == [(True, 1), (False, 3)]
    assert [(one.proof, one.close.n_records) for one in await closed(city, "17")] == [("proven", 0)]


async def test_the_older_exchange_ends_although_records_keep_arriving(city, lake, line):
    city.consent("17", to=lake.home)
    line.is_old, line.after = True, lambda: city.behind.put(observation(f"new{line.paths.total()}", **HERS))
    answer = await lake.get(SEARCH)
    assert {*NEWEST_FIRST} < {*matches(answer)} and not warnings(answer)
    assert [one.n_records for one in city.log("17")] == [1, len(matches(answer)) - 2]
    await lake.get(SEARCH)
    assert (len(city.log("17")), line.paths[wire.READ_PATH]) == (3, 1)


async def offer(city, lake, path, purpose="TREAT", **filters):
    """Ask as a reader who then signs nothing, and return what the offer tells."""
    keys, her, now_ms = await signed_in(lake.running, lake, "dr-weber"), city.people["17"], city.chain.now_ms
    search = wire.AskRecords(
        her.organisation, keys.account, her.did, purpose, now_ms, ("Observation",), (*filters.items(),)
    )
    ask = wire.AskChart(search, "")
    message = ask if path == wire.CHART_PATH else wire.ReadChart(ask, keys.box.public, bytes(16), now_ms + HOUR_MS)
    reply = await city.http.post(city.url + path, content=wire.sign_request(message, keys.signing, city.chain.chain))
    requests = decode(wire.ChartOffer, reply.content, 2**20).offer.requests
    return len(reply.content), [(one.n_records, one.compartments, one.labels) for one in requests]


async def test_a_hit_looks_like_a_miss_until_the_chain_has_logged_the_reader(city, lake):
    city.consent("17", scope=Scope(), to=lake.home)
    for path in (wire.READ_PATH, wire.CHART_PATH):
        for purpose in ("TREAT", "BTG"):
            assert await offer(city, lake, path, purpose) == await offer(city, lake, path, purpose, code="none")
    assert not city.log("17") and not any("Observation" in one for one in city.behind.asked)


def counted_consent(city, lake, uses):
    her, now_ms = city.people["17"], city.chain.now_ms
    terms = lake.home.card.organisation, (), ("TREAT",), now_ms - 1000, now_ms + HOUR_MS
    grant, _ = grant_consent(her, *terms, kind="organisation", scope=Scope(labels=()))
    city.submit(her, replace(grant, actor_commits=(), max_uses=uses))


async def test_the_only_use_of_a_consent_goes_to_the_records_and_an_unsigned_offer_is_recorded(city, lake):
    counted_consent(city, lake, uses=1)
    await offer(city, lake, wire.READ_PATH, status="amended")
    await city.running.details.send()
    (detail,) = await city.running.directory.custodian.details(city.people["17"].did)
    assert (detail.search, detail.records) == ("Observation?status=amended", ())
    assert matches(await lake.get(SEARCH)) == NEWEST_FIRST
    assert matches(await lake.get(SEARCH)) == ["2", "1"]


async def test_long_charts_page_across_hospitals(city, lake, monkeypatch):
    city.consent("17", to=lake.home)
    for day in range(24):
        hospital, patient = (city, "17") if day % 3 else (lake, "ann")
        hospital.behind.put(test_long_charts.result(day, "6298-4", subject={"reference": f"Patient/{patient}"}))
        object.__setattr__(hospital.running.upstream, "records_max", 5)
    first = await lake.get(f"{SEARCH}&code=6298-4&_sort=-date&_count=4")
    assert "total" not in first.json() and not warnings(first)
    assert await all_pages(lake, first) == [f"{'at-city.' * bool(day % 3)}r{day}" for day in reversed(range(24))]
    alone = await lake.get(f"at/city/{SEARCH}&code=6298-4&_sort=date&_count=4")
    assert await all_pages(lake, alone) == [f"r{day}" for day in range(24) if day % 3]
    assert matches(await lake.get("Observation/$lastn?patient=ann&code=6298-4")) == ["at-city.r23"]
    assert len(city.log("17")) == 1

    async def forgotten(*_):
        return []

    monkeypatch.setattr(GuestPages, "_known", forgotten)
    assert "Records of City may be missing" in warnings(await following(lake, first))[0]


async def test_a_source_that_has_timed_out_is_waited_for_briefly_until_it_answers(autojump_clock):
    patience = Patience()

    async def waited(answer_s):
        began = trio.current_time()
        with suppress(trio.TooSlowError), patience.waiting(20):
            await trio.sleep(answer_s)
        return trio.current_time() - began

    assert [await waited(one) for one in (99, 99, 1, 5, 99, 5)] == [20, SHORT_WAIT_S, 1, 5, 20, SHORT_WAIT_S]
    await trio.sleep(SUSPECT_S)
    assert await waited(5) == 5


async def test_an_access_for_one_page_opens_no_further_page(city, lake, monkeypatch):
    counted_consent(city, lake, uses=1)
    asked = spy(monkeypatch, exchange.Exchange, "ask")
    assert matches(await lake.get(f"at/city/{SEARCH}&_count=1")) == ["1"]
    assert [one.n_records for one in city.log("17")] == [1]
    reader, accepted = asked[-1]
    shown = wire.name_hash(accepted.search.pid, "Observation/1")
    with pytest.raises(RequestError) as refusal:
        await reader.ask(replace(accepted, extent=replace(accepted.extent, listed=(shown,))))
    assert refusal.value.fault is exchange.REMOTE_REFUSED


async def test_a_guest_who_signs_nothing_gets_only_a_few_counts(city, lake, monkeypatch):
    monkeypatch.setattr(member_requests, "_UNSIGNED_MAX", 2)
    counted_consent(city, lake, uses=5)
    for status in "amended", "final":
        await offer(city, lake, wire.READ_PATH, status=status)
    city.behind.asked.clear()
    assert "Records of City may be missing" in warnings(await lake.get(f"{SEARCH}&status=amended"))[0]
    assert not city.log("17") and not any("Observation" in one for one in city.behind.asked)
    assert matches(await lake.get(SEARCH)) == NEWEST_FIRST
    for _ in range(3):
        assert matches(await lake.get(f"{SEARCH}&status=amended")) == ["at-city.2"]


async def test_a_guest_gets_one_lease_despite_a_hidden_visit_and_loses_it_with_the_next(city, lake):
    for number in 1, 2:
        city.behind.put({"resourceType": "Encounter", "id": f"v{number}", "status": "finished", **HERS})
        city.behind.put(observation(f"r{number}", "6298-4", encounter={"reference": f"Encounter/v{number}"}, **HERS))
    city.consent("17", to=lake.home)
    city.people["ann"] = city.people["17"]
    for number, left in (1, ["r2"]), (2, []):
        hide(city, number)
        await until_copied(city)
        answer = await lake.get(f"at/city/{SEARCH}&code=6298-4")
        assert (matches(answer), answer.json()["total"]) == (left, len(left))
        assert f"v{number}" not in matches(await lake.get("at/city/Encounter?patient=ann"))
        assert [is_opening(one) for one in city.log("17") if not is_close(one)] == [True] * number
    assert (await lake.get("at/city/Observation/r2")).status_code == 404
