"""A patient's records at two hospitals read as one chart (F-37). She is `ann` at Lakeside, and `17` at City."""

from collections.abc import AsyncIterator
from typing import Any

import httpx2
import pytest
import trio

from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.gateway import wiring
from p2pledger.gateway.federation import exchange
from p2pledger.gateway.sources.remote import RemoteGatewayReader
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Bytes16
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import PATH
from tests.unit.gateway.place import Place, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import entries, lakeside, matches, person, warnings

pytestmark = pytest.mark.slow
SEARCH = "Observation?patient=ann"
NEWEST_FIRST = ["at-city.2", "2", "at-city.1", "1", "at-city.undated"]


def fill(city: Place, lake: Place) -> None:
    """Both hospitals use the ids 1 and 2. In UTC, City's second record is the newest, although its text sorts lower."""
    visit = {"encounter": {"reference": "Encounter/5"}}
    stay = {"resourceType": "Encounter", "id": "5", "status": "finished"}
    city.patient(
        "17",
        stay,
        observation("1", effectiveDateTime="2024-01-01", **visit),
        observation("2", effectiveDateTime="2025-06-01T23:00:00-05:00", status="amended"),
        observation("undated"),
        observation("virus", **HIV),
    )
    lake.patient(
        "ann",
        stay,
        observation("1", effectiveDateTime="2023-01-01", **visit),
        observation("2", effectiveDateTime="2025-06-02T01:00:00Z"),
    )
    city.behind.put(person("17", "756.1"))
    lake.behind.put(person("ann", "756.1"))
    lake.consent("ann")


@pytest.fixture
async def lake(place: Place) -> AsyncIterator[Place]:
    async with lakeside(place) as made:
        fill(place, made)
        yield made


async def following(lake: Place, answer: httpx2.Response) -> httpx2.Response | None:
    links = [link["url"] for link in answer.json()["link"] if link["relation"] == "next"]
    return await lake.get(links[0].removeprefix(f"{lake.url}/")) if links else None


async def all_pages(lake: Place, answer: httpx2.Response | None) -> list[str]:
    found = []
    while answer is not None:
        found += matches(answer)
        answer = await following(lake, answer)
    return found


def cut_off(monkeypatch: pytest.MonkeyPatch, status: int | None = None) -> None:
    """Make City unreachable or, with a status, make it lack the routes that release 0.2.0 does not have."""
    post = exchange.post

    async def posted(http: Any, url: str, headers: Any, data: bytes, failure: Any) -> tuple[int, bytes]:
        if status is None:
            raise RequestError(failure)
        return await post(http, url, headers, data, failure) if url.endswith(PATH) else (status, b"")

    monkeypatch.setattr(exchange, "post", posted)


@pytest.mark.usefixtures("without_leases")
async def test_records_come_in_clinical_order_each_with_its_custodian(place: Place, lake: Place) -> None:
    place.consent("17", to=lake.home)
    answer = await lake.get(SEARCH)
    assert (matches(answer), answer.json()["total"], warnings(answer)) == (NEWEST_FIRST, 5, [])
    assert {one["subject"]["reference"] for one in entries(answer)} == {"Patient/ann"}
    told = [(one["target"][0]["reference"], one["agent"][0]["who"]["display"]) for one in entries(answer, "include")]
    assert told == [(f"Observation/{one}", "City" if "city" in one else lake.home.card.name) for one in NEWEST_FIRST]
    assert [(line.decision, line.n_records) for line in (*place.log("17"), *lake.log("ann"))] == [
        (0, 1),
        (0, 3),
        (0, 2),
    ]
    chart = await lake.get("Patient/ann/$everything")
    assert matches(chart)[:5] == ["ann", *NEWEST_FIRST[:4]] and len(matches(chart)) == 8
    assert (await lake.get("Encounter/at-city.5")).json()["meta"]["source"] == f"{place.url}/Encounter/5"


async def test_filters_keep_their_meaning_at_both_hospitals(place: Place, lake: Place) -> None:
    place.consent("17", to=lake.home)
    for query, expected in {
        "status=amended": ["at-city.2"],
        "encounter=Encounter/5": ["1"],
        "encounter=at-city.5": ["at-city.1"],
        "_id=2,at-city.1": ["2", "at-city.1"],
        "_id:not=1,at-city.2": ["2", "at-city.1", "at-city.undated"],
        "_sort=date": [*NEWEST_FIRST[3::-1], "at-city.undated"],
    }.items():
        answer = await lake.get(f"{SEARCH}&{query}")
        assert (matches(answer), warnings(answer)) == (expected, []), query
    included = entries(await lake.get(f"{SEARCH}&_include=Observation:encounter"), "include")
    assert {one["id"] for one in included if one["resourceType"] == "Encounter"} == {"5", "at-city.5"}


async def test_a_duplicates_patient_is_included_and_no_page_of_patients_is_lost(lake: Place) -> None:
    lake.patient("twin", observation("twins"))
    lake.consent("twin")
    lake.behind.put(person("ann", "756.1") | {"link": [{"type": "replaces", "other": {"reference": "Patient/twin"}}]})
    included = entries(await lake.get(f"{SEARCH}&_include=Observation:patient"), "include")
    assert {one["id"] for one in included if one["resourceType"] == "Patient"} == {"ann", "twin"}
    pages = await all_pages(lake, await lake.get("Patient/ann/$everything?_type=Patient,Encounter&_count=1"))
    assert sorted(pages) == ["5", "ann", "twin"]


async def test_pages_neither_lose_nor_repeat_while_records_come_and_go(place: Place, lake: Place) -> None:
    place.consent("17", to=lake.home)
    first = await lake.get(f"{SEARCH}&_count=2")
    del place.behind.records["Observation", "2"]
    about = {"subject": {"reference": "Patient/17"}}
    place.behind.put(observation("new", effectiveDateTime="2020-01-01", **about))
    place.behind.put(observation("undated", effectiveDateTime="2026-01-01", **about))
    assert await all_pages(lake, first) == NEWEST_FIRST


async def test_a_source_that_fails_is_named_on_every_page(
    place: Place, lake: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    place.consent("17", to=lake.home)
    missing, whole = ["Records of City may be missing: it did not answer."], await lake.get(f"{SEARCH}&_count=2")
    with monkeypatch.context() as outage:
        cut_off(outage)
        first, interrupted = await lake.get(f"{SEARCH}&_count=1"), await following(lake, whole)
    second = await following(lake, first)
    pages = [(matches(one), warnings(one)) for one in (first, second, interrupted) if one is not None]
    assert pages == [(["2"], missing), (["1"], missing), (["1"], missing)]


async def test_a_summary_waits_for_a_hanging_hospital_only_once(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    asked = []

    async def hang(*search: object) -> None:
        asked.append(search)
        await trio.sleep_forever()

    monkeypatch.setattr(wiring, "_OTHERS_SHARE", 0.001)
    monkeypatch.setattr(RemoteGatewayReader, "search", hang)
    async with lakeside(place) as lake:
        fill(place, lake)
        summary = (await lake.get("Patient/ann/$summary")).text
    assert len(asked) == 1 and "Records of City may be missing" in summary and "could not be retrieved" not in summary


async def test_a_closed_chart_at_the_other_hospital_looks_like_none(
    place: Place, lake: Place, monkeypatch: pytest.MonkeyPatch
) -> None:
    """This holds whether City answers or not, and for the refusal of a patient whose own chart is closed too."""
    lake.patient("ben")
    place.patient("18")
    lake.behind.put(person("ben", "756.2"))
    place.behind.put(person("18", "756.2"))

    async def seen() -> list[tuple[int, bytes]]:
        paths = (SEARCH, "Patient/ann/$everything", "Observation?patient=ben", "Observation/at-city.1")
        answers = [await lake.get(path) for path in paths]
        with monkeypatch.context() as outage:
            cut_off(outage)
            answers += [await lake.get(path) for path in paths]
        return [(one.status_code, _without_times(one)) for one in answers]

    closed = await seen()
    del place.behind.records["Patient", "17"], place.behind.records["Patient", "18"]
    assert await seen() == closed
    assert [status for status, _ in closed] == [200, 200, 403, 404] * 2
    assert b"Records of City may be missing" in closed[6][1]


def _without_times(answer: httpx2.Response) -> bytes:
    found = answer.json()
    for entry in found.get("entry", ()):
        entry["resource"].pop("recorded", None)
    return repr(found).encode()


async def test_a_closed_chart_at_our_own_hospital_never_reads_as_an_empty_one(place: Place, lake: Place) -> None:
    place.patient("18", observation("7"))
    lake.patient("ben", observation("8"))
    place.behind.put(person("18", "756.2"))
    lake.behind.put(person("ben", "756.2"))
    alone = await lake.get("Observation?patient=ben")
    (issue,) = alone.json()["issue"]
    place.consent("18", to=lake.home)

    answer = await lake.get("Observation?patient=ben&_include=Observation:encounter")
    told = f"Records of this hospital may be missing. {issue['details']['text']}"
    assert (matches(answer), warnings(answer)) == (["at-city.7"], [told])
    assert told in (await lake.get("Patient/ben/$summary")).text
    for path in (
        "AllergyIntolerance?patient=ben",
        "AllergyIntolerance?patient=ben&_summary=count",
        "Observation/$lastn?patient=ben&code=1-8",
        "Patient/ben/$everything?_type=Condition",
    ):
        empty = await lake.get(path)
        assert (empty.status_code, empty.json()) == (403, alone.json()), path


async def test_an_open_chart_without_a_shared_identifier_says_that_records_may_be_missing(lake: Place) -> None:
    lake.patient("ben", observation("3"))
    lake.patient("cem")
    lake.behind.put(person("cem", "756.3"))
    refusals = [await lake.get(f"Observation?patient={one}") for one in ("ben", "cem", "nobody")]
    assert {(one.status_code, one.text) for one in refusals} == {(403, refusals[0].text)}
    lake.consent("ben")
    answer = await lake.get("Observation?patient=ben")
    (warning,) = warnings(answer)
    assert matches(answer) == ["3"] and "City may be missing: this patient has no shared identifier" in warning


async def test_a_different_birth_date_stops_the_match_and_says_so(place: Place, lake: Place) -> None:
    place.behind.put(person("17", "756.1", born="1981-02-03"))
    assert warnings(await lake.get(SEARCH)) == []
    place.consent("17", to=lake.home)
    answer = await lake.get(SEARCH)
    assert matches(answer) == ["2", "1"] and "cannot confirm" in warnings(answer)[0]


async def test_a_gateway_of_the_last_release_is_merged_too(place: Place, monkeypatch: pytest.MonkeyPatch) -> None:
    """The patient is found by the identifier table, and repeated denials do not use up the reader's allowance."""
    async with lakeside(place, people="urn:city", identifiers=()) as lake:
        fill(place, lake)
        there = place.people["17"]
        PeopleTable(lake.tables).enter({("urn:city", "ann"): Person(Bytes16(there.organisation), Bytes16(there.did))})
        for _ in range(3):
            assert matches(await lake.get(SEARCH)) == ["2", "1"]
        assert [line.decision for line in place.log("17")] == [Code.E_NO_CONSENT]
        place.consent("17", to=lake.home)
        cut_off(monkeypatch, 405)
        first = await lake.get(f"{SEARCH}&_count=2")
        del place.behind.records["Observation", "2"]
        assert await all_pages(lake, first) == NEWEST_FIRST
        assert "too old to serve these types" in warnings(await lake.get("Patient/ann/$everything"))[0]


async def test_a_roles_limit_in_months_holds_for_another_members_records(place: Place) -> None:
    async with lakeside(place, roles={"physician": {"months": 12}}) as lake:
        place.patient("17", observation("old", effectiveDateTime="2015-01-01"), observation("undated"))
        lake.patient("ann")
        for hospital, name in ((place, "17"), (lake, "ann")):
            hospital.behind.put(person(name, "1234"))
        lake.consent("ann")
        place.consent("17", to=lake.home)
        for path, name in ((SEARCH, "at-city.undated"), (f"at/city/{SEARCH}", "undated")):
            found = await lake.get(f"{path}&_count=1")
            assert (matches(found), found.json()["total"]) == ([name], 1)
