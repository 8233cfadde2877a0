"""`$lastn`, `$meta`, page links and compression work on what the reader may see, and refusals give their reason."""

import pytest

from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.ward import all_pages, found, logged

pytestmark = pytest.mark.slow


def result(name, day, *codes, **more):
    code = {"coding": [{"system": "urn:local", "code": one} for one in codes]}
    return observation(name, effectiveDateTime=f"2024-01-0{day}", **more) | {"code": code}


async def test_lastn_has_the_latest_visible_results_of_each_code(place):
    series = [result("a1", 1, "a"), result("a2", 2, "a", "z"), result("a3", 3, "z"), result("hidden", 4, "a", **HIV)]
    place.patient("ann", *series, result("b1", 1, "b"), result("b2", 2, "b"), result("tie", 2, "b"))
    place.consent("ann")
    path = "Observation/$lastn?patient=ann&code=a,b,z"
    assert found(await place.get(path)) == ["a3", "b2", "tie"]
    assert await logged(place, "ann") == {"Observation/a3", "Observation/b2", "Observation/tie"}
    pages = await all_pages(place, f"{path}&max=2&_count=3")
    assert [found(one) for one in pages] == [["a3", "a2", "b2"], ["tie"]]
    (previous,) = (one["url"] for one in pages[1].json()["link"] if one["relation"] == "previous")
    assert found(await place.get(previous.removeprefix(f"{place.url}/"))) == found(pages[0])
    for query in ("patient=ann", "code=a", "patient=ann&code=a&max=0", "patient=ann&code=a&_sort=date"):
        assert (await place.get(f"Observation/$lastn?{query}")).status_code == 400, query


async def test_meta_and_the_history_of_the_directory_are_reads(place):
    tags = {"tag": [{"code": "lis"}]}
    place.patient("ann", observation("pulse", meta=tags), observation("virus", **HIV))
    place.consent("ann")
    place.behind.put({"resourceType": "Location", "id": "open"})
    place.behind.put({"resourceType": "Location", "id": "secret", **HIV})
    assert (await place.get("Observation/pulse/$meta")).json()["parameter"] == [{"name": "return", "valueMeta": tags}]
    assert await logged(place, "ann") == {"Observation/pulse"}
    assert ids(await place.get("Location/open/_history")) == ["open"]
    for path, name in (("Observation/{}/$meta", "virus"), ("Location/{}/_history", "secret")):
        hidden, missing = [await place.get(path.format(one)) for one in (name, "none")]
        assert (hidden.status_code, hidden.text) == (404, missing.text)


async def test_a_response_is_compressed_on_request_and_a_refusal_says_what_to_send(place):
    place.patient("ann")
    place.consent("ann")
    for accepted, encoding in (("br, gzip;q=0.5", "gzip"), ("gzip;q=0", None), ("identity", None)):
        answer = await place.get("Patient?_id=ann", **place.token(), **{"Accept-Encoding": accepted})
        assert (ids(answer), answer.headers.get("content-encoding")) == (["ann"], encoding)
    advice = {
        "_history": "_lastUpdated",
        "Patient/$everything": "$export",
        "Encounter/e/Task": "patient=",
        "?_type=Task": "batch",
    }
    for path, text in advice.items():
        answer = await place.get(path)
        assert (answer.status_code, text in answer.text) == (400, True), path
    strict = await place.get("Patient/ann/$everything?start=2024", **place.token(), Prefer="handling=strict")
    assert strict.status_code == 400
