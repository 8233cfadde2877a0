"""A chart with a hidden visit opens with one decision, and a further restriction still stops an answer under way."""

import pytest

from p2pledger.custodian.ingest.seal import Handles
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.authoriser import Authoriser
from p2pledger.health.access.leases import is_close
from p2pledger.health.consent.restrictions import ChartPart
from p2pledger.records.manifest import encounter_name
from tests.unit.gateway.disclosure.test_restrictions import SEARCH, restrict
from tests.unit.gateway.place import DEFAULT_LEASES, observation, place_in
from tests.unit.gateway.ward import found, ref, resource

pytestmark = pytest.mark.slow


def hide(place, number):
    handles = Handles(place.organisation.custodian, place.people["ann"].did)
    restrict(place, number, parts=(ChartPart(encounters=(handles.of("encounter", encounter_name(f"v{number}")),)),))


@pytest.fixture
async def place(tmp_path):
    """Ann has three visits with a result each, and has hidden the first."""
    async with place_in(tmp_path, leases=DEFAULT_LEASES, rules=4) as place:
        visits = [resource(f"Encounter/v{number}") for number in (1, 2, 3)]
        results = [observation(f"result{number}", encounter=ref(f"Encounter/v{number}")) for number in (1, 2, 3)]
        place.patient("ann", *visits, *results)
        place.consent("ann")
        hide(place, 1)
        await place.running.directory.copy.catch_up(0)
        yield place


async def test_an_opening_takes_one_decision(place):
    shown = [found(await place.get(f"{kind}?patient=ann")) for kind in ("Goal", "Observation", "Encounter")]
    assert shown == [[], ["result2", "result3"], ["v2", "v3"]] and len(place.log("ann")) == 1
    assert (await place.get("Observation/result1")).status_code == 404


@pytest.mark.parametrize("step", [(Authoriser, "decide"), (gate, "release")], ids=["predicted", "leased"])
async def test_a_further_hidden_visit_stops_an_answer_that_is_under_way(place, monkeypatch, step):
    await place.get(SEARCH)
    usual = getattr(*step)

    async def hide_first(*given):
        monkeypatch.setattr(*step, usual)
        hide(place, 2)
        await place.running.directory.copy.catch_up(0)
        return await usual(*given)

    monkeypatch.setattr(*step, hide_first)
    assert (await place.get(SEARCH)).status_code == 403
    assert found(await place.get(SEARCH)) == ["result3"]


async def test_a_hidden_author_takes_one_decision_and_ends_the_earlier_lease(place):
    for name in "roth", "lang":
        place.behind.put(observation(name, subject=ref("Patient/ann"), performer=[ref(f"Practitioner/{name}")]))
    assert "roth" in found(await place.get(SEARCH))
    handles = Handles(place.organisation.custodian, place.people["ann"].did)
    restrict(place, 2, parts=(ChartPart(authors=(handles.of("author", "Practitioner/roth"),)),))
    await place.running.directory.copy.catch_up(0)
    shown = [sorted(found(await place.get(f"{kind}?patient=ann"))) for kind in ("Observation", "Goal", "Encounter")]
    assert shown == [["lang", "result2", "result3"], [], ["v2", "v3"]]
    assert sum(not is_close(one) for one in place.log("ann")) == 2
