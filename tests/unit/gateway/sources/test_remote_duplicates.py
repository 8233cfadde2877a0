"""Lakeside reads a patient whom City has merged with a duplicate. She is `ann` at Lakeside, and `17` at City."""

from base64 import b64encode
from collections.abc import AsyncIterator

import pytest
from msgspec.structs import replace

from p2pledger.custodian.patients.index import NAMES
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.gateway.sources.remote_duplicates import CLOSED_DUPLICATE
from p2pledger.gateway.sources.source import MERGED_NOT_COVERED
from p2pledger.wallet.consents import grant_consent
from tests.unit.gateway.enrolling import hospital_in, link
from tests.unit.gateway.next_door import next_door
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.sources.test_merged_chart import NEWEST_FIRST, SEARCH, all_pages, fill, following
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.two_hospitals import entries, lakeside, matches, person, warnings

pytestmark = pytest.mark.slow
WHOLE_CHART = ["at-city.new", *NEWEST_FIRST[:3], "at-city.old", *NEWEST_FIRST[3:]]
BTG = {"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"}


def add_duplicate(city: Place) -> None:
    new, old = observation("new", effectiveDateTime="2025-12-01"), observation("old", effectiveDateTime="2023-06-01")
    city.patient("twin", new, old, observation("secret", **HIV))
    city.behind.put(person("17", "756.1") | {"link": [link("replaces", "twin")]})


def next_path(lake: Place, answer) -> str:
    (url,) = (one["url"] for one in answer.json()["link"] if one["relation"] == "next")
    return url.removeprefix(f"{lake.url}/")


@pytest.fixture
async def lake(place: Place) -> AsyncIterator[Place]:
    async with lakeside(place) as made:
        fill(place, made)
        add_duplicate(place)
        place.consent("17", to=made.home)
        yield made


async def test_each_identity_is_decided_and_logged_by_itself_and_pages_keep_one_order(place: Place, lake: Place):
    closed = await lake.get(SEARCH)
    assert (matches(closed), warnings(closed), place.log("twin")) == (NEWEST_FIRST, [f"City: {CLOSED_DUPLICATE}"], [])

    place.consent("twin", to=lake.home)
    answer = await lake.get(SEARCH)
    assert (matches(answer), answer.json()["total"], warnings(answer)) == (WHOLE_CHART, 7, [])
    assert {one["subject"]["reference"] for one in entries(answer)} == {"Patient/ann"}
    assert {(line.organisation, line.decision) for line in place.log("twin")} == {(lake.home.card.organisation, 0)}
    assert await all_pages(lake, await lake.get(f"{SEARCH}&_count=2")) == WHOLE_CHART
    assert await all_pages(lake, await lake.get(f"{SEARCH}&_count=1&_total=none")) == WHOLE_CHART
    assert (await lake.get("Observation/at-city.old")).status_code == 200


async def test_a_token_for_one_patient_does_not_reach_her_duplicate(place: Place, lake: Place) -> None:
    place.consent("twin", to=lake.home)
    limited = lake.token(patient="ann")
    first = await lake.get(f"{SEARCH}&_count=4")
    answer = await lake.get(SEARCH, **limited)
    assert (matches(answer), warnings(answer)) == (NEWEST_FIRST, [f"City: {MERGED_NOT_COVERED}"])
    assert (await lake.get("Observation/at-city.old", **limited)).status_code == 404
    assert matches(await lake.get(next_path(lake, first))) == WHOLE_CHART[4:]
    later = await lake.get(next_path(lake, first), **limited)
    assert (matches(later), warnings(later)) == (WHOLE_CHART[5:], [f"City: {MERGED_NOT_COVERED}"])
    only_hers = await lake.get(next_path(lake, await lake.get(f"{SEARCH}&_count=1&_offset=3")), **limited)
    assert (matches(only_hers), warnings(only_hers)) == ([], warnings(later))


async def test_a_later_page_follows_a_separation(place: Place, lake: Place) -> None:
    place.consent("twin", to=lake.home)
    first = await lake.get(f"{SEARCH}&_count=4")
    place.behind.put(person("17", "756.1"))
    await place.running.directory.merged("17")
    second = await following(lake, first)
    assert second is not None and matches(second) == WHOLE_CHART[5:]


async def test_the_glass_opens_both_unless_either_forbids_it(place: Place, lake: Place) -> None:
    token = lake.token(amr=["otp"], auth_time=place.chain.now_ms // 1000)
    answer = await lake.get(SEARCH, **token, **BTG)
    assert (set(matches(answer)), warnings(answer)) == ({*WHOLE_CHART, "at-city.virus", "at-city.secret"}, [])
    twin, now_ms = place.people["twin"], place.chain.now_ms
    place.submit(twin, grant_consent(twin, bytes(16), (), ("TREAT",), now_ms - 1000, 2**50, btg="never")[0])
    assert matches(await lake.get(SEARCH, **token, **BTG)) == ["2", "1"]


async def test_a_search_at_one_member_is_sorted_over_both_and_reads_the_duplicates_file(place: Place) -> None:
    place.patient("17", observation("between", effectiveDateTime="2024-01-01"))
    add_duplicate(place)
    scan = {"resourceType": "Binary", "id": "scan", "contentType": "text/plain", "data": b64encode(b"letter").decode()}
    letter = {"resourceType": "DocumentReference", "id": "letter", "subject": {"reference": "Patient/twin"}}
    for record in (scan, letter | {"status": "current", "content": [{"attachment": {"url": "Binary/scan"}}]}):
        place.behind.put(record)
    async with next_door(place) as door:
        door.knows("17")
        for name in ("17", "twin"):
            place.consent(name, to=place.homes[1])
        assert ids(await door.get("Observation?patient=17&_sort=date")) == ["old", "between", "new"]
        assert ids(await door.get("Observation?patient=17&_sort=-date&_offset=1&_count=1")) == ["between"]
        assert ids(await door.get("DocumentReference?patient=17")) == ["letter"]
        assert (await door.get("Binary/scan")).content == b"letter"
        assert (await door.get("Binary/scan", **place.token("dr-klein", patient="17"))).status_code == 404


async def test_all_pages_come_if_only_the_duplicate_has_a_patient(tmp_path, monkeypatch) -> None:
    years = ["2021", "2022", "2023"]
    async with hospital_in(tmp_path, monkeypatch) as hospital, next_door(place := hospital.place) as door:
        survivor = place.enrol("17").did
        twin = place.patient("twin", *(observation(one, effectiveDateTime=one) for one in years)).did
        with place.tables.transaction() as rows:
            rows.delete(NAMES, [survivor])
            MergeRows(rows).decide(survivor, twin, is_merged=True)
        await hospital.registry.sender.send_all()
        door.knows("17")
        for name in ("17", "twin"):
            place.consent(name, to=place.homes[1])
        found, paths = list[str](), ["Observation?patient=17&_sort=date&_count=1"]
        for path in paths:
            found += ids(answer := await door.get(path))
            links = (one["url"] for one in answer.json()["link"] if one["relation"] == "next")
            paths += (one.partition("/at/city/")[2] for one in links)
        assert found == years


async def test_a_chain_of_merges_is_read_whole_and_an_objection_at_its_end_closes_all(place: Place, lake: Place):
    third = place.patient("third", observation("oldest", effectiveDateTime="2001-01-01"))
    place.behind.put({"resourceType": "Patient", "id": "twin", "link": [link("replaces", "third")]})
    for name in ("twin", "third"):
        place.consent(name, to=lake.home)
    assert set(await all_pages(lake, await lake.get(f"{SEARCH}&_count=3"))) == {*WHOLE_CHART, "at-city.oldest"}
    grant, _ = grant_consent(third, bytes(16), (), ("TREAT",), 0, 2**50)
    place.submit(third, replace(grant, base="deny", actor_commits=()))
    place.chain.tick()
    assert matches(await lake.get(SEARCH)) == ["2", "1"]
    assert (await lake.get("Observation/at-city.old")).status_code in (403, 404)


async def test_a_whole_chart_has_only_our_patient(place: Place, lake: Place) -> None:
    place.consent("twin", to=lake.home)
    for operation in ("$everything", "$summary"):
        found = [one["resource"] for one in (await lake.get(f"Patient/ann/{operation}")).json()["entry"]]
        assert [one["id"] for one in found if one["resourceType"] == "Patient"] == ["ann"]
