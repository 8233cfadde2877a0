"""What a program asks about a patient at the same moment is one access: one line in the log."""

import pytest
import trio
import trio.testing

from p2pledger.gateway.disclosure.coalescing import SharedAccesses, WantedRecords
from p2pledger.gateway.disclosure.decisions import AccessOutcome
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.disclosure.query import RecordQuery
from tests.unit.gateway.frozen_time import FrozenTime
from tests.unit.gateway.place import Place, observation

pytestmark = pytest.mark.slow


async def test_requests_that_come_together_share_an_access(place: Place, frozen_time: FrozenTime) -> None:
    """Each gets its own part of it; whoever comes alone has an access of its own at once."""
    ann, directory = (
        place.patient("ann", observation("pulse"), {"resourceType": "Condition", "id": "flu"}),
        place.running.directory,
    )
    place.consent("ann")
    caller = await place.running.fhir.provider.caller(place.token()["Authorization"])
    requester = RecordQuery(caller, None, place.chain.now_ms).as_requester(await directory.member(caller), 60_000)
    accesses, found = SharedAccesses(place.running.decisions), dict[str, AccessOutcome]()

    async def ask(kind: str, ready: trio.Event) -> None:
        with accesses.preparing(requester, ann.did):
            chart = await PatientChart.of(directory, ann.did, kind)
            asked = WantedRecords(chart.ordinary, chart.rules.plan(requester, chart.ordinary))
            ready.set()
            await others.wait()
        found[kind] = await accesses.decide(requester, chart.rules, asked)

    others = trio.Event()
    async with trio.open_nursery() as nursery:
        for kind in ("Observation", "Condition"):
            ready = trio.Event()
            nursery.start_soon(ask, kind, ready)
            await ready.wait()
        others.set()
    assert [(line.decision, line.n_records) for line in place.log("ann")] == [(0, 2)]
    assert {kind: outcome.places for kind, outcome in found.items()} == dict.fromkeys(found, frozenset({0}))
    await ask("Goal", trio.Event())
    assert len(place.log("ann")) == 2


async def test_who_was_to_share_an_access_asks_alone_if_the_other_one_is_cancelled(
    place: Place, frozen_time: FrozenTime
) -> None:
    """Nobody waits for an answer that never comes."""
    ann, directory = place.patient("ann"), place.running.directory
    place.consent("ann")
    caller = await place.running.fhir.provider.caller(place.token()["Authorization"])
    requester = RecordQuery(caller, None, place.chain.now_ms).as_requester(await directory.member(caller), 60_000)
    accesses, chart = SharedAccesses(place.running.decisions), await PatientChart.of(directory, ann.did, "Goal")
    asked, found = WantedRecords(chart.ordinary, chart.rules.plan(requester, chart.ordinary)), list[AccessOutcome]()

    async def ask() -> None:
        found.append(await accesses.decide(requester, chart.rules, asked))

    async def cancelled(scope: trio.CancelScope) -> None:
        with scope:
            await ask()

    async with trio.open_nursery() as nursery:
        first = trio.CancelScope()
        with accesses.preparing(requester, ann.did):  # so the first one waits for another
            nursery.start_soon(cancelled, first)
            await trio.testing.wait_all_tasks_blocked()
            nursery.start_soon(ask)
            await trio.testing.wait_all_tasks_blocked()
            first.cancel()
    assert [outcome.places for outcome in found] == [frozenset({0})]
