"""Gateways that share a store need no sticky sessions: whatever one has begun, another continues."""

import json

import pytest
import trio

from p2pledger.gateway.hints import Hints
from p2pledger.gateway.operations import export_jobs, subscription_sender
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.subscription_sender import SubscriptionSender
from p2pledger.gateway.sources.locator import Locator
from p2pledger.gateway.sources.overlay_export import OverlayExport
from p2pledger.gateway.writes import overlay
from p2pledger.service.database import file_locks, lock_rows
from tests.unit.gateway.operations.test_bulk_data import consenting, ids_in
from tests.unit.gateway.operations.test_export import fetch, finished, ordered
from tests.unit.gateway.operations.test_subscription_store import Subscriber, subscribe
from tests.unit.gateway.place import ids, observation
from tests.unit.gateway.search.test_search import ANN, binary, dated, next_page
from tests.unit.gateway.sources.test_directory import EVERYTHING, HIV, MADE, PRESCRIPTION, WITH_DRUGS
from tests.unit.gateway.sources.test_merged_chart import fill
from tests.unit.gateway.twins import balanced, outage, twin
from tests.unit.gateway.two_hospitals import entries, lakeside, matches
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = [pytest.mark.slow, pytest.mark.usefixtures("each_database", "shared_hints")]
VISIT = {
    "resourceType": "Encounter",
    "id": "visit",
    "status": "finished",
    "participant": [{"individual": {"reference": "Practitioner/secret"}}],
}
PHOTO = {"resourceType": "Media", "id": "photo", "status": "completed", "content": {"url": "Binary/image"}}


async def until(condition):
    with trio.fail_after(100):
        while not condition():
            await trio.sleep(0.01)


def with_located_records(place):
    """Give Ann a labelled practitioner and a file, which are found only through the records that refer to them."""
    place.patient("ann", VISIT, PHOTO)
    place.behind.put({"resourceType": "Practitioner", "id": "secret", **HIV})
    place.behind.put(binary("image"))
    return place.consent("ann")


def watch_failed_tries(monkeypatch):
    """Return a list that grows whenever a process finds a lock taken by another."""
    failed = []
    for kind in (file_locks.FileLocks, lock_rows.RowLocks):

        async def try_and_note(locks, name, *more, attempt=kind._try):
            if (holding := await attempt(locks, name, *more)) is None:
                failed.append(name)
            return holding

        monkeypatch.setattr(kind, "_try", try_and_note)
    return failed


async def test_later_pages_keep_their_order_and_includes_while_records_change(place):
    place.patient("ann", *map(dated, (1, 2, 3, 4)))
    place.consent("ann")
    async with twin(place) as other:
        both = balanced(place, other)
        for day, search in enumerate(("patient=ann&_include=Observation:patient", "date=lt2100"), start=5):
            first = await both.get(f"Observation?{search}&_sort=date&_count=2")
            place.behind.put({**dated(day), **ANN, "effectiveDateTime": "2200-01-01" if day == 5 else "1990-01-01"})
            second = await next_page(both, first)
            assert (matches(first), matches(second)) == (["day-1", "day-2"], ["day-3", "day-4"])
            assert [one["id"] for one in entries(second, "include")] == ["ann"] * ("_include" in search)


async def test_a_labelled_directory_record_and_a_file_are_read_elsewhere_while_they_are_allowed(place):
    card = with_located_records(place)
    async with twin(place) as other:

        async def statuses():
            return [(await other.get(name)).status_code for name in ("Practitioner/secret", "Binary/image")]

        assert await statuses() == [404, 404]
        await place.get("Patient/ann/$everything")
        assert await statuses() == [200, 200]
        place.behind.put({**PHOTO, **ANN, **HIV})  # A label that the other gateway has not seen.
        assert await statuses() == [200, 404]
        place.revoke("ann", card)
        assert await statuses() == [404, 404]


async def test_a_merged_chart_is_paged_filtered_and_read_by_long_ids(place):
    async with lakeside(place) as lake, twin(lake) as other:
        fill(place, lake)
        place.behind.put(observation("x" * 64, subject={"reference": "Patient/17"}, effectiveDateTime="2026-01-01"))
        place.behind.put({**PRESCRIPTION, "subject": {"reference": "Patient/17"}})
        place.behind.put(MADE)
        place.consent("17", scope=EVERYTHING, to=lake.home)
        first = await lake.get("Observation?patient=ann&_count=2")
        long = matches(first)[0]
        assert long.startswith("at-city.-.") and matches(first)[1] == "at-city.2"
        lake.behind.put(observation("new", **ANN, effectiveDateTime="2027-01-01"))
        assert matches(await next_page(other, first)) == ["2", "at-city.1"]
        assert (await other.get(f"Observation/{long}")).json()["id"] == long
        assert matches(await other.get(f"Observation?patient=ann&_id={long}")) == [long]
        await other.get(WITH_DRUGS)
        assert (await lake.get("Medication/at-city.made")).status_code == 200
        assert (await lake.get("at/city/MedicationRequest/rx")).status_code == 200


async def test_a_vault_record_is_read_by_id_elsewhere_and_no_guess_is_logged(tmp_path, nursery):
    async with vault_place(tmp_path, sample=False) as place:
        reader, chain = place.writing.records, place.hospital.ward.chain

        def go_to_another_gateway():
            hints = Hints.beside(place.store, 100)
            nursery.start_soon(hints.save_always)
            object.__setattr__(reader, "locator", Locator(hints))
            reader.sessions._sessions.clear()

        async def status_elsewhere(name):
            go_to_another_gateway()
            return (await place.ask("GET", f"Observation/{name}")).status_code

        await place.take(finding("weight"), finding("height"))
        chain.tick()
        assert await status_elsewhere("weight") == 404
        assert ids(await place.ask("GET", "Observation?patient=ann&_id=weight")) == ["weight"]
        before = chain.executed
        assert (await status_elsewhere("unknown"), chain.executed) == (404, before)
        assert [await status_elsewhere(name) for name in ("weight", "height")] == [200, 200]


async def test_overlapping_conditional_creates_store_one_record(place, monkeypatch):
    place.patient("ann")
    place.consent("ann")
    failed, send, statuses = watch_failed_tries(monkeypatch), overlay.send_record, []

    async def send_once_the_other_waits(*arguments):
        await until(lambda: "conditions" in failed)
        return await send(*arguments)

    async def create(gateway):
        body = json.dumps(observation("new", **ANN, identifier=[{"system": "urn:lab", "value": "7"}]))
        headers = gateway.token(scope="user/*.cruds") | {"If-None-Exist": "identifier=urn:lab|7"}
        statuses.append(
            (await gateway.http.post(f"{place.url}/Observation", headers=headers, content=body)).status_code
        )

    monkeypatch.setattr(overlay, "send_record", send_once_the_other_waits)
    async with twin(place) as other, trio.open_nursery() as nursery:
        for gateway in (place, other):
            nursery.start_soon(create, gateway)
    assert (sorted(statuses), len(ids(await place.get("Observation?patient=ann")))) == ([200, 201], 1)


async def test_an_export_is_polled_downloaded_and_deleted_anywhere_and_runs_once(place):
    consenting(place, "ann")
    async with twin(place) as other:
        both = balanced(place, other)
        begun = await both.get("Patient/ann/$export?_type=Observation")
        files = (await finished(both, begun)).json()["output"]
        assert [await ids_in(one, files) for one in (place, other)] == [["ann"], ["ann"]]
        assert len(place.log("ann")) == 1
        assert (await other.http.delete(begun.headers["content-location"], headers=place.token())).status_code == 202
        assert (await fetch(place, files[0]["url"])).status_code == 404
        await until(lambda: not any(place.folder.glob("exports/files/objects/*/*")))
        refused = await both.get("Patient/nobody/$export")
        assert [(await finished(one, refused)).status_code for one in (place, other)] == [403, 403]


@pytest.mark.parametrize("ending", ["death", "cancellation"])
async def test_a_running_export_is_taken_over_or_cancelled_elsewhere(place, monkeypatch, ending):
    consenting(place, "ann", "ben")
    write_chart, charts, runs = OverlayExport.write_chart, [], []

    async def hang_at_the_second_chart(*arguments):
        charts.append(arguments[-1])
        return await (trio.sleep_forever() if len(charts) == 2 else write_chart(*arguments))

    async def run_and_note(exports, *arguments, run=Exports._run):
        await run(exports, *arguments)
        runs.append(exports)

    monkeypatch.setattr(OverlayExport, "write_chart", hang_at_the_second_chart)
    monkeypatch.setattr(Exports, "_run", run_and_note)
    monkeypatch.setattr(export_jobs, "_PROGRESS_S", 0.02)
    async with twin(place) as runner:
        begun = await ordered(runner, "ann", "ben")
        status = begun.headers["content-location"]
        await until(lambda: len(charts) == 2)
        with trio.fail_after(100):
            while (await fetch(place, status)).headers["x-progress"] != "1 charts written":
                await trio.sleep(0.01)
        if ending == "cancellation":
            assert (await place.http.delete(status, headers=place.token())).status_code == 202
            await until(lambda: runner.running.exports in runs)
            assert (await fetch(runner, status)).status_code == 404
            return
    assert await ids_in(place, (await finished(place, begun)).json()["output"]) == ["ann", "ann", "ben", "ben"]


async def test_one_gateway_notifies_and_another_continues_after_its_death(place, monkeypatch):
    place.patient("ann", observation("pulse"))
    place.consent("ann")
    failed, subscriber, rounds = watch_failed_tries(monkeypatch), Subscriber(), []

    async def notify_and_note(sender, notify=SubscriptionSender.notify_once):
        await notify(sender)
        rounds.append(sender)

    monkeypatch.setattr(SubscriptionSender, "notify_once", notify_and_note)
    monkeypatch.setattr(subscription_sender, "POLL_EVERY_S", 3600)
    async with twin(place) as other, subscriber.listens(place), trio.open_nursery() as nursery:
        first, second = other.running.subscription_sender, place.running.subscription_sender
        made = (await subscribe(other)).json()["id"]
        assert ids(await place.get("Subscription", "audit")) == [made]
        async with trio.open_nursery() as dying:
            dying.start_soon(first.notify_always)
            await until(lambda: rounds)
            nursery.start_soon(second.notify_always)
            await until(lambda: "subscriptions" in failed)
            await place.get("Observation?patient=ann")
            place.chain.tick()
            assert rounds == [first]
            dying.cancel_scope.cancel()
        await until(lambda: second in rounds)
        await first.notify_once()
        assert subscriber.heard == [b""]
        headers = place.token("audit", "user/*.cruds")
        assert (await place.http.delete(f"{place.url}/Subscription/{made}", headers=headers)).status_code == 204
        assert (await other.get(f"Subscription/{made}", "audit")).status_code == 404
        nursery.cancel_scope.cancel()


async def test_without_the_hints_a_hidden_record_still_looks_like_a_missing_one(place):
    with_located_records(place)
    with outage(place.running.fhir.reads.orders.hints._store):
        hidden, missing = [await place.get(f"Practitioner/{name}") for name in ("secret", "nobody")]
    assert (hidden.status_code, hidden.content) == (503, missing.content)
