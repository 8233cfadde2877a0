"""Exports and pages of a patient who is merged with a duplicate."""

from collections.abc import AsyncIterator
from pathlib import Path

import pytest

from p2pledger.gateway.operations.listed_duplicates import NOT_FOLLOWED
from tests.unit.gateway.enrolling import Hospital, hospital_in, link, person
from tests.unit.gateway.operations.test_bulk_data import exported, group, manifest_of
from tests.unit.gateway.operations.test_export import fetch
from tests.unit.gateway.place import Place, ids, observation
from tests.unit.gateway.search.test_search import provenance
from tests.unit.gateway.sources.test_merged_chart import all_pages
from tests.unit.gateway.sources.test_overlay import HIV

pytestmark = pytest.mark.slow


@pytest.fixture
async def hospital(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> AsyncIterator[Hospital]:
    async with hospital_in(tmp_path, monkeypatch) as made:
        made.has("ann", "twin")
        yield made


async def test_an_export_has_each_record_of_a_merged_patient_once(hospital: Hospital) -> None:
    place = hospital.place
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    place.behind.put(group("one", "Patient/ann"))
    place.behind.put(group("both", "Patient/ann", "Patient/twin"))
    for path in ("Patient/ann", "Group/one", "Group/both"):
        assert await exported(place, f"{path}/$export?_type=Observation") == ["pulse-ann", "pulse-twin"]

    token = place.token(scope="patient/*.rs", patient="ann")
    url = (await place.get("Patient/ann/$export?_type=Observation", **token)).headers["content-location"]
    while (status := await place.http.get(url, headers=token)).status_code == 202:
        pass
    (records,), (warnings,) = status.json()["output"], status.json()["error"]
    assert (await place.http.get(records["url"], headers=token)).json()["id"] == "pulse-ann"
    assert "merged with another" in (await place.http.get(warnings["url"], headers=token)).text


async def test_a_download_follows_the_objection_of_a_duplicate_that_was_linked_since(hospital: Hospital) -> None:
    place = hospital.place
    await hospital.directory("object", "Patient/twin", *hospital.form())
    (file,) = (await manifest_of(place, "Patient/ann/$export?_type=Observation"))["output"]
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    assert (await fetch(place, file["url"])).status_code == 410


async def test_a_page_that_has_only_the_duplicates_patient_resource_is_not_lost(hospital: Hospital) -> None:
    place, found = hospital.place, list[str]()
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    url: str | None = f"{place.url}/Patient/ann/$everything?_type=Patient,Observation&_count=1"
    while url is not None:
        page = (await place.http.get(url, headers=place.token())).json()
        found += [one["resource"]["id"] for one in page.get("entry", ()) if one["search"]["mode"] == "match"]
        url = next((one["url"] for one in page["link"] if one["relation"] == "next"), None)
    assert sorted(found) == ["ann", "pulse-ann", "pulse-twin", "twin"]


async def test_an_export_warns_of_a_closed_duplicate_without_naming_it(place: Place) -> None:
    place.patient("ann", observation("pulse"))
    place.patient("twin", observation("twins"))
    place.consent("ann")
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    place.behind.put(group("one", "Patient/ann"))
    place.behind.put(group("both", "Patient/ann", "Patient/twin"))
    for path in ("Patient/ann", "Group/one", "Group/both"):
        manifest = await manifest_of(place, f"{path}/$export?_type=Observation")
        (records,), (warnings,) = manifest["output"], manifest["error"]
        assert (await fetch(place, records["url"])).json()["id"] == "pulse"
        warning = (await fetch(place, warnings["url"])).text
        assert "merged with another" in warning and "twin" not in warning

    place.consent("twin")
    assert not (await manifest_of(place, "Group/one/$export?_type=Observation"))["error"]


async def test_provenance_is_found_by_its_target_across_a_merge(hospital: Hospital) -> None:
    place = hospital.place
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    place.behind.put(observation("virus", subject={"reference": "Patient/twin"}, **HIV))
    place.behind.put(provenance("of-ann", "Observation/pulse-ann"))
    place.behind.put(provenance("of-twin", "Observation/pulse-twin", "Patient/twin"))
    place.behind.put(provenance("of-virus", "Observation/virus"))
    for query, expected in {
        "Provenance?target=Observation/pulse-twin": ["of-twin"],
        "Provenance?target=Observation/pulse-twin&patient=ann": ["of-twin"],
        "Provenance?target=Observation/pulse-ann,Observation/pulse-twin,Observation/virus": ["of-ann", "of-twin"],
        "Observation?patient=ann&_revinclude=Provenance:target": ["of-ann", "of-twin", "pulse-ann", "pulse-twin"],
    }.items():
        assert sorted(ids(await place.get(query))) == expected, query

    await hospital.directory("object", "Patient/ann", *hospital.form())
    assert ids(await place.get("Provenance?target=Observation/pulse-twin")) == []


async def test_a_list_of_several_patients_has_their_duplicates_or_says_that_it_lacks_them(hospital: Hospital) -> None:
    place = hospital.place
    hospital.has("ben")
    assert NOT_FOLLOWED not in (await place.get("Observation?patient._id=ann,ben")).text
    await hospital.directory("merge", "Patient/ann", "Patient/twin")
    everything = ["pulse-ann", "pulse-ben", "pulse-twin"]
    for query in ("patient=ann,ben", "subject=Patient/twin,Patient/ben", "patient=ann,twin,ben"):
        assert sorted(ids(await place.get(f"Observation?{query}"))) == everything, query
    first = await place.get("Observation?patient=ann,ben&_count=1")
    assert "twin" not in str(first.json()["link"]) and sorted(await all_pages(place, first)) == everything
    for query in ("Observation?patient._id=ann,ben", "Patient?_id=ann,ben&_revinclude=Observation:patient"):
        assert NOT_FOLLOWED in (await place.get(query)).text, query


async def test_a_list_does_not_tell_the_merges_of_a_closed_chart(place: Place) -> None:
    for name in ("ann", "twin", "ben"):
        place.patient(name, observation(f"of-{name}"))
    place.consent("twin")
    place.consent("ben")
    place.behind.put(person("ann", link=[link("replaces", "twin")]))
    assert ids(await place.get("Observation?patient=twin")) == ["of-twin"]
    assert ids(await place.get("Observation?patient=ann,ben")) == ["of-ben"]
