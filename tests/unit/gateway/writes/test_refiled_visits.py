"""A visit that is filed again with the same number keeps its protection (docs/reference/fhir-writes.md)."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import AsyncMock

import httpx2
import pytest

from p2pledger.gateway.people.enrolment import UpstreamPatients
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.fhir.belonging import ChartGraph, RecordTies, with_refiled_visits
from p2pledger.health.fhir.correction_tags import VISIT, corrections_of
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.kept_marks import as_former
from p2pledger.health.fhir.refiled_visits import keep_protection, may_replace
from p2pledger.primitives.errors import Unavailable
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.enrolling import hospital_in, person
from tests.unit.gateway.labels.test_belonging import number, record, restrict, restrict_upstream, shown
from tests.unit.gateway.labels.test_merged_labels import PIDS, under
from tests.unit.gateway.place import place_in
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import vault_place
from tests.unit.gateway.writes.test_feeds import program
from tests.unit.gateway.writes.test_inherited_labels import fill
from tests.unit.gateway.writes.test_overlay_write import send

Ask = Callable[..., Awaitable[httpx2.Response]]


def visit(name: str, **more: Any) -> dict[str, Any]:
    return record(f"Encounter/{name}", identifier=[number(name)], status="finished") | more


VISITS = [visit("hidden"), visit("labelled", **HIV), visit("ordinary")]


async def refile_and_check(write: Ask, read: Ask) -> None:
    """File each visit again, with a result. The hidden one is cancelled first, and loses its number then."""
    assert (await write("PUT", "Encounter/hidden", record("Encounter/hidden", status="entered-in-error"))).is_success
    visible = set[str]()
    for name in ("hidden", "labelled", "ordinary"):
        new = (await write("POST", "Encounter", visit(name))).headers["location"].split("Encounter/")[1].split("/")[0]
        result = await write("POST", "Observation", record("Observation/x", encounter=to(f"Encounter/{new}")))
        visible = {"ordinary", new, result.headers["location"].split("Observation/")[1].split("/")[0]}
    answer = await read("Patient/ann/$everything?_type=Encounter,Observation")
    assert shown(answer) == visible and IN_DOUBT in answer.text


@pytest.mark.slow
async def test_on_a_fhir_server(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4) as place:
        place.patient("ann")
        place.consent("ann")
        fill(place, *VISITS)
        restrict_upstream(place, "ann", "encounter", "Encounter/hidden")
        await refile_and_check(partial(send, place, **program(place)), place.get)


@pytest.mark.slow
async def test_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await vault.take(*VISITS, record("Flag/unclear", encounter={"display": "Ward 7"}))
        restrict(vault, "Encounter/hidden")
        await refile_and_check(partial(vault.ask, who="feed", scope="system/*.cu"), partial(vault.ask, "GET"))


def by_number(name: str) -> dict[str, Any]:
    return {"identifier": number(name)}


NAMED_BY_NUMBER = [
    *VISITS,
    record("Observation/result", encounter=by_number("hidden")),
    visit("ward", partOf=by_number("hidden")),
    record("Observation/on-ward", encounter=to("Encounter/ward")),
    record("ServiceRequest/order", identifier=[number("order")], encounter=to("Encounter/hidden")),
    record("Observation/ordered", basedOn=[by_number("order")]),
]


async def renumber_and_check(write: Ask, read: Ask) -> None:
    """Correct the numbers of the visits and of an order. Then late messages file each visit under its old number."""
    everything = partial(read, "Patient/ann/$everything?_type=Encounter,Observation")
    for one in (*VISITS, NAMED_BY_NUMBER[-2]):
        kind, body = one["resourceType"], one | {"identifier": [number(f"new-{one['id']}")]}
        first = await write("PUT", f"{kind}/{one['id']}", body)
        again = await write("PUT", f"{kind}?identifier=urn:visit|new-{one['id']}", body)
        assert (first.status_code, first.headers["etag"]) == (200, again.headers["etag"])
    answer = await everything()
    assert shown(answer) == {"ordinary"} and IN_DOUBT not in answer.text
    assert (await write("PUT", "Encounter/ward", visit("ward", partOf=to("Encounter/ordinary")))).is_success
    for one in VISITS:
        body = {name: value for name, value in one.items() if name not in ("id", "meta")}
        late = await write("PUT", f"Encounter?identifier=urn:visit|{one['id']}", body)
        assert late.status_code == 201
    answer = await everything()
    assert shown(answer) == {"ordinary", late.headers["location"].split("Encounter/")[1].split("/")[0]}
    assert IN_DOUBT in answer.text


@pytest.mark.slow
async def test_a_corrected_number_on_a_fhir_server(tmp_path: Path) -> None:
    async with place_in(tmp_path, rules=4) as place:
        place.patient("ann")
        place.consent("ann")
        fill(place, *NAMED_BY_NUMBER)
        restrict_upstream(place, "ann", "encounter", "Encounter/hidden")
        await renumber_and_check(partial(send, place, **program(place)), place.get)


@pytest.mark.slow
async def test_a_corrected_number_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await vault.take(*NAMED_BY_NUMBER)
        restrict(vault, "Encounter/hidden")
        await renumber_and_check(partial(vault.ask, who="feed", scope="system/*.cu"), partial(vault.ask, "GET"))


OF_THE_DUPLICATE = [
    under("twin", "Encounter/labelled", identifier=[number("labelled")], **HIV),
    *(under("twin", f"Encounter/{name}", identifier=[number(name)]) for name in ("ordinary", "second", "third")),
]


async def refile_under_survivor_and_check(write: Ask, read: Ask) -> None:
    for name, status in (("labelled", 404), ("ordinary", 200)):
        new = (await write("POST", "Encounter", visit(name))).headers["location"].split("Encounter/")[1].split("/")[0]
        assert (await read(f"Encounter/{new}")).status_code == status


@pytest.mark.slow
async def test_a_duplicates_labelled_visit_on_a_fhir_server(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        place = hospital.place
        fill(place, person("ann"), person("twin"), *OF_THE_DUPLICATE)
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        await refile_under_survivor_and_check(partial(send, place, **program(place)), place.get)


@pytest.mark.slow
async def test_without_the_vault_service_only_a_merged_patients_visit_has_to_wait(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    async with hospital_in(tmp_path, monkeypatch, rules=4) as hospital:
        place = hospital.place
        fill(place, *map(person, ("ann", "twin", "ben")), *OF_THE_DUPLICATE)
        await hospital.directory("merge", "Patient/ann", "Patient/twin")
        write, of_ben = partial(send, place, **program(place)), {"subject": to("Patient/ben")}
        assert (await write("POST", "Observation", record("Observation/x") | of_ben)).status_code == 201
        await place.running.directory.copy.catch_up()
        monkeypatch.setattr(UpstreamPatients, "enrol_for_read", AsyncMock(side_effect=Unavailable("it is down")))
        answers = [await write("POST", "Encounter", one) for one in (visit("1") | of_ben, visit("labelled"))]
        assert [one.status_code for one in answers] == [201, 503]


@pytest.mark.slow
async def test_a_duplicates_labelled_visit_in_a_vault(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        vault.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        await vault.take(record("Flag/first"))
        await admit(vault, tmp_path, "twin", OF_THE_DUPLICATE)
        await vault.hospital.dispatcher.patients.decide(*PIDS.values(), is_merged=True)
        write = partial(vault.ask, who="feed", scope="system/*.cu")
        await refile_under_survivor_and_check(write, lambda path: vault.ask("GET", f"{path}?patient=ann"))


def test_across_a_separation_a_shared_number_names_the_stay_and_not_its_wards() -> None:
    wards = [visit(name, id=f"ward-{name}", partOf=to("Encounter/1")) for name in "12"]
    refiled = [visit("1", id="new"), visit("2", id="new-ward", partOf=to("Encounter/new"))]
    graph = ChartGraph(with_refiled_visits([RecordTies.of(edited(x)) for x in (*refiled, visit("1"), *wards)]), {})
    assert [{*graph.visits(place)} for place in (0, 1)] == [{"new", "1"}, {"new-ward", "ward-2", "new", "1"}]


def test_a_former_number_makes_no_series() -> None:
    hidden, new = visit("1", id="first"), visit("1")
    keep_protection(new, [hidden, visit("2", identifier=[number("2"), as_former(number("1"))])], [hidden])
    assert corrections_of(new) == [VISIT]


def test_a_number_that_spans_visits_passes_on_nothing() -> None:
    account = {"identifier": [number("1") | {"type": {"coding": [{"code": "AN"}]}}]}
    assert not may_replace(visit("1") | account, visit("1") | account)
    assert not may_replace(visit("1"), visit("1", partOf=to("Encounter/stay")))
    hidden, new = visit("1", id="first", **HIV), visit("1")
    keep_protection(new, [hidden, visit("1", id="second")], [hidden])
    assert new == visit("1")
