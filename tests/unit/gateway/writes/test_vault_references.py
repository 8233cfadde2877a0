"""A result that names its visit by a condition inherits its labels, and a chain says that it may be missing."""

import pytest

from p2pledger.gateway.operations.joins import UNRESOLVED_SKIPPED
from p2pledger.records.version_history import last_versions
from tests.support.health.world import PID
from tests.unit.gateway.sources.test_overlay import HIV
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import numbered, to
from tests.unit.gateway.writes.test_overlay_write import ANN, bundle

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}
VISIT = numbered("Encounter", "V", **ANN)
IN_VISIT = {"encounter": to("Encounter?identifier=V")}
WITH_SYSTEM = VISIT | {"identifier": [{"system": "urn:visits", "value": "V"}]}
BY_SYSTEM = {"encounter": to("Encounter?identifier=urn:visits|V")}
CHAIN = "Observation?patient=ann&encounter.identifier=V"


@pytest.fixture
async def place(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        yield place


async def test_a_result_that_comes_before_its_visit_is_stored_once_and_said_to_be_missing(place):
    first = await place.ask("POST", "Observation", finding("x", **IN_VISIT), **FEED)
    await place.take(VISIT | {"id": "stay"})
    retry = await place.ask("POST", "Observation", finding("x", **IN_VISIT), **FEED)
    assert (first.status_code, retry.json()) == (201, first.json())
    assert UNRESOLVED_SKIPPED in (await place.ask("GET", CHAIN)).text
    ward = await place.ask("POST", "Encounter", VISIT | {"partOf": IN_VISIT["encounter"]}, **FEED)
    name = f"Encounter/{ward.json()['id']}"
    assert (await place.ask("GET", f"{name}?patient=ann")).json()["partOf"] != to(name)


def labelled_results(place):
    """Return, for each Observation in the chart, whether it is labelled HIV."""
    latest = last_versions(place.hospital.ward.vault.chart(PID))
    return ["HIV" in one.labels for _, one in latest if one.resource_type == "Observation"]


async def test_a_result_inherits_from_the_visit_that_replaces_a_retracted_one(place):
    await place.take(WITH_SYSTEM | {"id": "cancelled", "status": "entered-in-error"})
    await place.ask("POST", "Observation", finding("x", **BY_SYSTEM), **FEED)
    await place.take(WITH_SYSTEM | HIV | {"id": "stay"})
    assert labelled_results(place) == [True]


async def test_a_result_inherits_from_a_later_visit_that_it_names_without_a_system(place):
    for value in ("V", "W"):
        await place.ask("POST", "Observation", finding("x", encounter=to(f"Encounter?identifier={value}")), **FEED)
    await place.take(WITH_SYSTEM | HIV | {"id": "stay"}, numbered("Condition", "W", id="other", **ANN, **HIV))
    assert sorted(labelled_results(place)) == [False, True]


async def test_a_result_inherits_from_a_retracted_visit_however_it_names_it(place):
    await place.take(WITH_SYSTEM | HIV | {"id": "cancelled", "status": "entered-in-error"})
    for link in (IN_VISIT, BY_SYSTEM):
        await place.ask("POST", "Observation", finding("x", **link), **FEED)
    assert labelled_results(place) == [True, True]


async def test_a_result_inherits_from_any_visit_that_its_condition_lists(place):
    numbers = [{"system": "urn:visit", "value": one} for one in ("V", "2,1")]
    await place.take(VISIT | HIV | {"id": "stay", "identifier": numbers})
    for query in ("identifier=urn:visit|X,urn:visit|V", "identifier=X,V", "_id=x,stay", r"identifier=urn:visit|2\,1"):
        await place.ask("POST", "Observation", finding("x", encounter=to(f"Encounter?{query}")), **FEED)
    assert labelled_results(place) == [True] * 4


async def test_a_result_inherits_from_a_visit_with_any_urn(place):
    for number, urn in enumerate(("urn:uuid:visit_1", "urn:oid:1.2.3")):
        links = (to(urn), to(f"Encounter?identifier={number}"))
        results = (("POST", "Observation", finding("x", encounter=one)) for one in links)
        sent = bundle(("POST", "Encounter", numbered("Encounter", str(number), **ANN, **HIV)), *results)
        sent["entry"][0]["fullUrl"] = urn
        await place.ask("POST", "", sent, **FEED)
    assert labelled_results(place) == [True] * 4


async def test_a_lost_visit_stops_no_result(place):
    await place.take(WITH_SYSTEM | HIV | {"id": "stay"}, numbered("Encounter", "W", id="lost", **ANN))
    vault = place.hospital.ward.vault
    vault.store.delete(next(one.object for _, one in last_versions(vault.chart(PID)) if one.fhir_id == "lost"))
    answers = [await place.ask("POST", "Observation", finding("x", **one), **FEED) for one in (BY_SYSTEM, IN_VISIT)]
    assert ([one.status_code for one in answers], labelled_results(place)) == ([201, 201], [True, True])
