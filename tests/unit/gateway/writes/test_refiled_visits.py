"""A visit that is filed again with the same number keeps its protection (docs/reference/fhir-writes.md)."""

from collections.abc import Awaitable, Callable
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest

from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.health.fhir.refiled_visits import keep_protection, may_replace
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import number, record, restrict, restrict_upstream, shown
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


def test_a_number_that_spans_visits_passes_on_nothing() -> None:
    account = {"identifier": [number("1") | {"type": {"coding": [{"code": "AN"}]}}]}
    assert not may_replace(visit("1") | account, visit("1") | account)
    assert not may_replace(visit("1"), visit("1", partOf=to("Encounter/stay")))
    hidden, new = visit("1", id="first", **HIV), visit("1")
    keep_protection(new, [hidden, visit("1", id="second")], [hidden])
    assert new == visit("1")
