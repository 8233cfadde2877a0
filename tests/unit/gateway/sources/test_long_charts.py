"""No search of one patient is too long, and a page costs the upstream server about a page (guarantee 7).

The limits are lowered, so that a few dozen records make a long chart.
"""

from datetime import date, timedelta

import pytest
from msgspec import structs

from p2pledger.demo import r4_server
from p2pledger.gateway.labels import fetcher
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.sources import overlay, page_fetch
from p2pledger.health.consent.restrictions import ChartPart, PermissionGrant, Restrict
from p2pledger.wallet.consents import Scope, grant_consent
from tests.peers.vendors.hosting import vendor_place
from tests.peers.vendors.mocks import MOCKS
from tests.support.health.world import DAY_MS
from tests.unit.gateway.place import observation, place_in
from tests.unit.gateway.sources.test_merged_chart import all_pages, following
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.sources.test_vault_search import spy
from tests.unit.gateway.two_hospitals import lakeside, matches, person, warnings
from tests.unit.gateway.ward import ref, resource

pytestmark = pytest.mark.slow
NEWEST = "Observation?patient=ann&_sort=-date&_count=4"
RESTRICTED = {
    "meta": {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}]}
}


def result(day, code="8867-4", **more):
    category = [{"coding": [{"code": ("laboratory", "vital-signs")[day % 2]}]}]
    return (
        observation(f"r{day}", code, category=category, effectiveDateTime=str(date(2020, 1, 1) + timedelta(day))) | more
    )


def names(days):
    return [f"r{day}" for day in days]


def admit(place, *records, limit=5):
    place.patient("ann", *records)
    place.consent("ann")
    object.__setattr__(place.running.upstream, "records_max", limit)


@pytest.fixture
def sent(monkeypatch):
    """The number of records in each of the server's answers, except those for the lookups of labels."""
    counts, usual = [], r4_server._bundle

    def bundle(kind, found, request, start, count):
        if "_sort" in request.query_params:
            counts.append(len(found[start : start + count]))
        return usual(kind, found, request, start, count)

    monkeypatch.setattr(r4_server, "_bundle", bundle)
    return counts


@pytest.mark.parametrize("vendor", ["generic", "epic", "oracle-health", "medplum"])
async def test_the_pages_of_a_long_search_have_each_visible_record_in_order(tmp_path, vendor):
    async with vendor_place(tmp_path, vendor) as (place, mock):
        mock.offset_max = 8
        hidden = range(10, 27)
        admit(place, *(result(day, **(HIV if day in hidden else {})) for day in range(30)))
        first = await place.get(NEWEST)
        assert "total" not in first.json()
        assert await all_pages(place, first) == names(day for day in reversed(range(30)) if day not in hidden)


@pytest.mark.extended("privacy")
@pytest.mark.parametrize("vendor", MOCKS)
async def test_every_profile_answers_each_kind_of_request_for_a_long_chart(tmp_path, vendor):
    async with vendor_place(tmp_path, vendor) as (place, _):
        admit(place, *map(result, range(12)), result(12, **RESTRICTED))
        assert await all_pages(place, await place.get(NEWEST + "&_total=none")) == names(reversed(range(12)))
        everything = await all_pages(
            place, await place.get("Patient/ann/$everything?_type=Patient,Observation&_count=5")
        )
        assert sorted(everything) == sorted(["ann", *names(range(12))])
        assert matches(await place.get("Observation/$lastn?patient=ann&code=8867-4")) == ["r11"]
        shown = {one["resource"]["id"] for one in (await place.get("Patient/ann/$summary")).json()["entry"]}
        assert "r11" in shown and "r12" not in shown


async def test_hidden_records_do_not_decide_whether_there_is_a_total(place):
    admit(place, *map(result, range(5)), *(result(day, **HIV) for day in range(5, 40)))
    assert (await place.get(NEWEST)).json()["total"] == 5
    assert (await place.get("Patient/ann/$everything?_type=Patient,Observation")).json()["total"] == 6


@pytest.mark.smoke
async def test_a_page_costs_the_same_wherever_it_is(place, sent):
    admit(place, *map(result, range(90)), limit=20)
    answer, costs = await place.get(NEWEST.replace("=4", "=10")), []
    while answer is not None:
        costs.append(sum(sent))
        sent.clear()
        answer = await following(place, answer)
    assert costs[1::2] == [10] * 4, "a page of known results fetches only those"
    assert max(costs) <= 60, "the others list further results, from where the last listing stopped"


async def test_a_long_run_of_hidden_records_is_not_read_in_small_pages(place, sent):
    hidden = range(6, 150)
    admit(place, *(result(day, **(HIV if day in hidden else {})) for day in range(152)))
    first = await place.get(NEWEST)
    assert len(sent) <= 5
    assert await all_pages(place, first) == names([151, 150, *reversed(range(6))])


async def test_a_hidden_period_is_passed_over_without_labelling_its_records(tmp_path, monkeypatch, sent):
    """She hides February to June. The results of January, and one that has no date, must still be found."""
    labelled, begin = set(), Labeller.begin

    async def spying(self, patient, items, *more, **named):
        labelled.update(one.resource["id"] for one in items)
        return await begin(self, patient, items, *more, **named)

    async with place_in(tmp_path, rules=4) as place:
        admit(place, *map(result, range(182)), observation("undated", "8867-4"))
        keys, now_ms, period = place.people["ann"], place.chain.now_ms, (ChartPart(months=(202002, 202006)),)
        place.submit(keys, Restrict(b"r" * 16, keys.did, "patient", now_ms, now_ms + DAY_MS, parts=period))
        monkeypatch.setattr(Labeller, "begin", spying)
        first = await place.get(NEWEST)
        assert len(sent) <= 5
        assert matches(await place.get("Observation/$lastn?patient=ann&code=8867-4")) == ["r30"]
        assert labelled <= {"undated", *names(range(20, 31))}
        found = await all_pages(place, first)
        assert [one for one in found if one != "undated"] == names(reversed(range(31))) and "undated" in found


async def test_a_permission_that_sets_a_hidden_period_aside_opens_it_in_a_long_chart(tmp_path):
    async with place_in(tmp_path, rules=4) as place:
        admit(place, *map(result, range(25, 40)))
        keys, now_ms, period = place.people["ann"], place.chain.now_ms, (ChartPart(months=(202002, 202002)),)
        place.submit(keys, Restrict(b"r" * 16, keys.did, "patient", now_ms, now_ms + DAY_MS, parts=period))
        assert matches(await place.get(NEWEST)) == names([30, 29, 28, 27])
        terms, _ = grant_consent(
            keys,
            place.home.card.organisation,
            (),
            ("TREAT",),
            now_ms,
            now_ms + DAY_MS,
            kind="organisation",
            scope=Scope(labels=()),
        )
        place.submit(keys, PermissionGrant(structs.replace(terms, actor_commits=()), (b"r" * 16,)))
        assert matches(await place.get(NEWEST)) == names([39, 38, 37, 36])


async def test_the_client_or_the_hospital_can_do_without_the_total(place):
    admit(place, *map(result, range(201)), limit=5_000)

    async def totals():
        return [(await place.get(NEWEST + one)).json().get("total") for one in ("", "&_total=none", "&_total=accurate")]

    assert await totals() == [201, None, 201]
    object.__setattr__(place.running.fhir.reads, "counted_max", 10)
    assert await totals() == [None, None, 201]


async def test_a_search_that_is_too_costly_to_count_loses_its_total_and_no_record(place, monkeypatch):
    """Each report needs a request for its missing result, and the limit allows 20."""
    monkeypatch.setattr(fetcher, "_REQUESTS_MAX", 20)
    for module in overlay, page_fetch:
        monkeypatch.setattr(module, "PAGE_MAX", 10)
    reports = [resource(f"DiagnosticReport/r{at}", result=[ref(f"Observation/{at}")]) for at in range(25)]
    admit(place, *reports, limit=5_000)
    first = await place.get("DiagnosticReport?patient=ann&_count=10")
    assert "total" not in first.json() and not any("may be missing" in text for text in warnings(first))
    assert await all_pages(place, first) == names(range(25))


async def test_changes_between_pages_lose_no_other_record(place):
    """The deletions move unread results up, past the page of the server at which the gateway wanted to go on."""
    admit(place, *map(result, range(40)))
    answer = await place.get(NEWEST)
    for _ in range(3):
        answer = await following(place, answer)
    for day in range(23, 40):
        del place.behind.records["Observation", f"r{day}"]
    place.behind.put(result(22, subject={"reference": "Patient/ann"}, **HIV))
    assert await all_pages(place, await following(place, answer)) == names(reversed(range(22)))


async def test_a_revocation_ends_a_long_search(place):
    place.patient("ann", *map(result, range(12)))
    card = place.consent("ann")
    object.__setattr__(place.running.upstream, "records_max", 5)
    first = await place.get(NEWEST)
    place.revoke("ann", card)
    assert (await following(place, first)).status_code == 403


async def test_everything_goes_through_several_long_types(place):
    others = [{"resourceType": kind, "id": f"{kind}{at}"} for kind in ("Flag", "Procedure") for at in range(7)]
    admit(place, *map(result, range(13)), *others, {"resourceType": "Goal", "id": "goal"})
    first = await place.get("Patient/ann/$everything?_type=Patient,Flag,Goal,Observation,Procedure&_count=4")
    expected = ["ann", "goal", *names(range(13)), *(one["id"] for one in others)]
    assert sorted(await all_pages(place, first)) == sorted(expected)


async def test_the_latest_visible_value_of_each_test_is_found(place):
    hidden = (result(day, **RESTRICTED) for day in range(220, 230))
    admit(place, result(0, "2823-3"), *map(result, range(1, 220)), *hidden)
    assert matches(await place.get("Observation/$lastn?patient=ann&code=2823-3,8867-4&max=2")) == ["r0", "r219", "r218"]
    summary = await place.get("Patient/ann/$summary")
    shown = {one["resource"]["id"] for one in summary.json()["entry"]}
    assert {"r0", "r219"} <= shown and "r229" not in shown and "could not" not in summary.text


async def test_a_long_chart_merges_with_another_hospitals(place):
    async with lakeside(place) as lake:
        place.patient("17", *map(result, range(0, 21, 5)))
        place.consent("17", to=lake.home)
        admit(lake, *(result(day) for day in range(21) if day % 5))
        place.behind.put(person("17", "756.1"))
        lake.behind.put(person("ann", "756.1"))
        first = await lake.get("Observation?patient=ann&_count=4")
        assert not any("may be missing" in text for text in warnings(first))
        assert await all_pages(lake, first) == [f"{'' if day % 5 else 'at-city.'}r{day}" for day in reversed(range(21))]


@pytest.mark.parametrize(("visible", "total"), [(20, 20), (21, None)])
async def test_a_search_that_is_too_long_for_a_total_is_counted_in_parts(place, monkeypatch, visible, total):
    for module, name in (overlay, "PAGE_MAX"), (page_fetch, "PAGE_MAX"), (page_fetch, "_COUNTED_AT_ONCE"):
        monkeypatch.setattr(module, name, 6)
    admit(place, *(result(day, **HIV) for day in range(9)), *map(result, range(9, 9 + visible)), limit=20)
    labelled = spy(monkeypatch, Labeller, "begin")
    first = await place.get(NEWEST)
    assert first.json().get("total") == total
    assert total or max(len(items) for _, _, items, *_ in labelled) <= 8
    assert await all_pages(place, first) == names(reversed(range(9, 9 + visible)))


async def test_only_a_total_needs_the_files_of_reports_beyond_the_page(tmp_path):
    """Nothing but its file says that the last report is hidden, so a total of 12 would reveal it."""
    async with vendor_place(tmp_path, "epic") as (place, _):
        admit(place, limit=5_000)
        for at in range(12):
            file = {"resourceType": "Binary", "id": f"b{at}", "contentType": "application/pdf", "data": "QUJD"}
            place.behind.put(file | RESTRICTED if at == 11 else file)
            report = {"subject": ref("Patient/ann"), "presentedForm": [{"url": f"Binary/b{at}"}]}
            place.behind.put(resource(f"DiagnosticReport/r{at}", **report))
        for more, total, downloads in ("&_total=none", None, 7), ("", 11, 12):
            place.behind.asked.clear()
            answer = await place.get(f"DiagnosticReport?patient=ann&_count=5{more}")
            assert (matches(answer), answer.json().get("total")) == (names(range(5)), total)
            assert sum(one.startswith("/Binary/") for one in place.behind.asked) == downloads
