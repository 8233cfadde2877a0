"""A search across patients shows what each of them allows, logs each, and costs one round to the chain."""

import pytest
import trio
from msgspec.structs import replace

from p2pledger.gateway.disclosure.authoriser import Authoriser
from p2pledger.gateway.search.references import short_searches
from p2pledger.gateway.sources import lists
from tests.unit.gateway.place import DEFAULT_LEASES, observation, place_in
from tests.unit.gateway.sources.test_overlay import HIV, shown
from tests.unit.gateway.ward import WARD, admit, all_pages, found, logged, put, ref, resource, rounds, warnings

WITH_PATIENTS = f"{WARD}&_include=Encounter:patient&_revinclude=Observation:encounter"


def test_a_long_list_of_alternatives_is_split_but_a_negated_one_is_not():
    values = [f"code\\,{number:04}" for number in range(300)]
    searches = short_searches([("status", "final"), ("code", ",".join(values))])
    assert len(searches) == 4 and all(one[0] == ("status", "final") for one in searches)
    assert ",".join(one[1][1] for one in searches) == ",".join(values)
    assert len(short_searches([("code:not", ",".join(values))])) == 1


@pytest.mark.slow
async def test_a_ward_of_forty_opens_with_one_round_to_the_chain_and_refreshes_with_none(tmp_path):
    async with place_in(tmp_path, leases=DEFAULT_LEASES) as place:
        names = [f"p{number:02}" for number in range(40)]
        for name in names:
            admit(place, name)
        admit(place, "closed", consents=False)
        put(place, observation("pulse", subject=ref("Patient/p39"), encounter=ref("Encounter/stay-p39")))
        await place.get("Location")  # The reader's first request registers her on the chain.
        counts = [rounds(place)]
        for _ in range(2):
            answer = await place.get(WITH_PATIENTS)
            assert (found(answer), found(answer, "include")) == ([f"stay-{x}" for x in names], [*names, "pulse"])
            counts.append(rounds(place))
        assert (counts[1] - counts[0], counts[2] - counts[1]) == (1, 0)
        assert [len(place.log(name)) for name in (*names, "closed")] == [1] * 40 + [0]
        expected = [{f"Encounter/stay-{name}", f"Patient/{name}"} for name in names]
        expected[-1].add("Observation/pulse")
        assert [await logged(place, name) for name in (*names, "closed")] == [*expected, set()]


@pytest.mark.extended("privacy")
@pytest.mark.usefixtures("without_leases")
async def test_without_leases_a_list_still_takes_one_round(place):
    for name in ("ann", "ben", "cem"):
        admit(place, name)
    await place.get("Location")
    before = rounds(place)
    assert (len(found(await place.get(WARD))), rounds(place) - before) == (3, 1)


@pytest.mark.extended("privacy")
async def test_lists_of_one_reader_do_not_wait_for_each_other_for_ever(place):
    """Each list opens the leases of some patients, and waits for those that the other is opening."""
    for name in ("ann", "ben", "cem", "dia"):
        admit(place, name)
    answers = []

    async def ask(order):
        answers.append(len(found(await place.get(f"{WARD}&_sort={order}"))))

    async with trio.open_nursery() as nursery:
        for order in ("_id", "-_id", "_id"):
            nursery.start_soon(ask, order)
    assert answers == [4] * 3


@pytest.mark.slow
async def test_totals_pages_and_offsets_are_the_same_with_and_without_hidden_records(place):
    for day, name in enumerate(("ann", "cem", "eva"), start=1):
        admit(place, name, period={"start": f"2026-03-0{2 * day}"})
    expected = {
        f"{WARD}&_sort=-date&_count=2": [["stay-eva", "stay-cem"], ["stay-ann"]],
        f"{WARD}&_sort:desc=date&_count=1&_offset=1": [["stay-cem"], ["stay-ann"]],
        f"{WARD}&_offset=3": [[]],
        f"{WARD}&_summary=count": [[]],
        f"{WARD}&_sort=-patient.family&_count=2": [["stay-eva", "stay-cem"], ["stay-ann"]],
        "Encounter?patient=ann,ben,Patient/eva": [["stay-ann", "stay-eva"]],
        "Patient?_revinclude=Encounter:patient&_count=2": [["ann", "cem"], ["eva"]],
    }

    async def world():
        pages = {path: await all_pages(place, path) for path in expected}
        assert {path: [*map(found, some)] for path, some in pages.items()} == expected
        return [shown(page) for some in pages.values() for page in some]

    without = await world()
    admit(place, "ben", consents=False, period={"start": "2026-03-05"})
    stay = place.behind.records["Encounter", "stay-ann"].resource
    put(place, {**stay, "id": "secret", "period": {"start": "2026-03-03"}, **HIV})
    assert await world() == without
    assert place.log("ben") == []


@pytest.mark.extended("privacy")
async def test_a_revocation_takes_a_patient_off_the_next_refresh(place):
    card = admit(place, "ann")
    admit(place, "ben")
    assert found(await place.get(WARD)) == ["stay-ann", "stay-ben"]
    place.revoke("ann", card)
    answer = await place.get(WARD)
    assert (found(answer), answer.json()["total"]) == (["stay-ben"], 1)


@pytest.mark.extended("privacy")
async def test_a_long_list_has_no_total_and_is_logged_only_as_far_as_it_is_told(place, monkeypatch):
    monkeypatch.setattr(lists, "PAGE_MAX", 1)
    names = ("ann", "ben", "cem", "dia", "eva")
    for name in names:
        admit(place, name)
    first = await place.get(f"{WARD}&_count=1&_offset=1")
    assert (found(first), "total" in first.json()) == (["stay-ben"], False)
    assert [len(place.log(name)) for name in names] == [1, 1, 1, 0, 0]
    assert not any("total" in page.json() for page in await all_pages(place, f"{WARD}&_count=2"))
    assert (await place.get(f"{WARD}&_summary=count")).json()["total"] == 5


@pytest.mark.extended("privacy")
async def test_a_list_of_too_many_patients_is_refused_before_any_consent_is_looked_at(place):
    object.__setattr__(place.running.fhir.reads.records, "patients_max", 1)
    for name in ("ann", "ben"):
        admit(place, name)
    answer = await place.get(WARD)
    assert (answer.status_code, answer.json()["issue"][0]["code"]) == (400, "too-costly")
    assert place.log("ann") == []


@pytest.mark.extended("privacy")
async def test_a_token_for_one_patient_lists_nobody_else(place):
    for name in ("ann", "ben"):
        admit(place, name)
    put(place, resource("Location/ward"))
    tokens = place.token("ann", "patient/*.rs", fhirUser="Patient/ann"), place.token(patient="ann")
    for token in tokens:
        for path in (WARD, "Encounter?patient=ann,ben"):
            assert found(await place.get(path, **token)) == ["stay-ann"]
        answer = await place.get("Location?_revinclude=Encounter:location", **token)
        assert (found(answer, "include"), warnings(answer)) == (["stay-ann"], [])
    assert place.log("ben") == []


@pytest.mark.extended("privacy")
async def test_an_include_reaches_another_patient_under_her_own_consent(place):
    admit(place, "baby", partOf=ref("Encounter/stay-mother"))
    admit(place, "mother", consents=False)
    path = "Encounter?patient=baby&_include=Encounter:part-of"
    assert found(await place.get(path), "include") == []
    place.consent("mother")
    assert found(await place.get(path), "include") == ["stay-mother"]
    assert await logged(place, "mother") == {"Encounter/stay-mother"}


@pytest.mark.slow
async def test_every_list_says_that_it_may_be_incomplete_although_nobody_is_hidden(place):
    def notices(answer):
        tags = [one["code"] for one in answer.json()["meta"]["tag"]]
        return "hidden-left-out" in tags, "hidden-patients" in answer.headers

    for name in ("ann", "ben"):
        admit(place, name)
    put(place, resource("Location/ward"))
    for path in (f"{WARD}&_count=1", "Location?_revinclude=Encounter:location", "Patient?family=Nobody"):
        assert {*map(notices, await all_pages(place, path))} == {(True, True)}, path
    assert notices(await place.get(WARD, **place.token(patient="ann"))) == (True, True)
    assert notices(await place.get("Encounter?patient=ann")) == (False, False)
    own = place.token("ann", "patient/*.rs", fhirUser="Patient/ann")
    assert notices(await place.get(WARD, **own)) == (False, False)


@pytest.mark.extended("privacy")
@pytest.mark.parametrize("counted_max", [200, 1])
async def test_a_patient_whom_the_chain_denies_unexpectedly_takes_no_place_on_a_page(place, monkeypatch, counted_max):
    for name in ("ann", "ben", "cem", "dia"):
        admit(place, name)
    original = Authoriser.decide

    async def decide(authoriser, query, patient, *others):
        verdict = await original(authoriser, query, patient, *others)
        return replace(verdict, places=frozenset()) if patient == "ann" else verdict

    monkeypatch.setattr(Authoriser, "decide", decide)
    monkeypatch.setattr(lists, "PAGE_MAX", counted_max)
    pages = await all_pages(place, f"{WARD}&_count=1")
    assert [*map(found, pages)] == [["stay-ben"], ["stay-cem"], ["stay-dia"]]
    assert {one.json().get("total") for one in pages} == {3 if counted_max > 1 else None}
