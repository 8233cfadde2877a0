"""A result that names its visit by a condition is found by that visit, or the search says that it may be missing."""

import pytest

from p2pledger.gateway.operations.joins import UNRESOLVED_SKIPPED
from tests.unit.gateway.place import ids
from tests.unit.gateway.vaults import finding, vault_place
from tests.unit.gateway.writes.test_everyday_writes import numbered, responses, to
from tests.unit.gateway.writes.test_overlay_write import ANN, bundle

pytestmark = pytest.mark.slow
FEED = {"who": "feed", "scope": "system/*.cu"}
VISIT = numbered("Encounter", "V", **ANN)
IN_VISIT = {"encounter": to("Encounter?identifier=V")}
CHAIN = "Observation?patient=ann&encounter.identifier=V"


@pytest.fixture
async def place(tmp_path):
    async with vault_place(tmp_path, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        yield place


async def test_a_visit_is_resolved_in_a_transaction_a_create_and_an_update(place):
    await place.take(finding("k"), VISIT | {"id": "cancelled", "status": "entered-in-error"})
    sent = bundle(("POST", "Observation", finding("x", "first", **IN_VISIT)), ("POST", "Encounter", VISIT))
    del sent["entry"][1]["fullUrl"]
    (_, first), (_, visit) = responses(await place.ask("POST", "", sent, **FEED))
    result = numbered("Observation", "7", **IN_VISIT, **ANN)
    second, again = [await place.ask("PUT", "Observation?identifier=7", result, **FEED) for _ in range(2)]
    assert (second.status_code, again.status_code, second.headers["etag"]) == (201, 200, again.headers["etag"])
    assert second.json()["encounter"] == IN_VISIT["encounter"]
    assert (await place.ask("PUT", "Observation/k", finding("k", **IN_VISIT), **FEED)).status_code == 200
    for path in (CHAIN, f"Observation?patient=ann&encounter={visit}"):
        found = await place.ask("GET", path)
        assert {*ids(found)} == {first.partition("/")[2], second.json()["id"], "k"}
        assert UNRESOLVED_SKIPPED not in found.text


async def test_a_result_that_comes_before_its_visit_is_stored_once_and_said_to_be_missing(place):
    first = await place.ask("POST", "Observation", finding("x", **IN_VISIT), **FEED)
    await place.take(VISIT | {"id": "stay"})
    retry = await place.ask("POST", "Observation", finding("x", **IN_VISIT), **FEED)
    assert (first.status_code, retry.json()) == (201, first.json())
    assert UNRESOLVED_SKIPPED in (await place.ask("GET", CHAIN)).text
    ward = await place.ask("POST", "Encounter", VISIT | {"partOf": IN_VISIT["encounter"]}, **FEED)
    name = f"Encounter/{ward.json()['id']}"
    assert (await place.ask("GET", f"{name}?patient=ann")).json()["partOf"] != to(name)
