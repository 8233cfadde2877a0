"""A chart that has lost batches serves its intact records, and says that others are missing."""

from contextlib import nullcontext
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import Mock, create_autospec

import pytest
import trio

from p2pledger.custodian.backup import restore_comparison, restore_losses
from p2pledger.custodian.reads import lost_records
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.service.database import Tables
from p2pledger.gateway.search.paging import WHOLE
from p2pledger.gateway.sources.merged_source import ChartSearch, ChartSource
from p2pledger.health.consent.contracts import ConsentRevoke
from p2pledger.health.records.versions import first_of
from p2pledger.home.layout import Layout
from p2pledger.records.version_history import Lineage, last_versions
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import PATIENT, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
ALLERGY = {"resourceType": "AllergyIntolerance", "id": "heparin", "patient": {"reference": "Patient/ann"}}
WARNING, DOUBT = "Berg has lost records", "Berg has yet to check"
FEED = {"who": "feed", "scope": "system/*.cruds"}


async def search(place, kind):
    """Return the ids of the matches, and whether the answer warns of a loss."""
    answer = await place.ask("GET", f"{kind}?patient=ann")
    assert answer.status_code == 200, answer.text
    resources = [one["resource"] for one in answer.json().get("entry", [])]
    return {one["id"] for one in resources if one["resourceType"] == kind}, WARNING in answer.text


async def doubts(place):
    answer = await place.ask("GET", "AllergyIntolerance?patient=ann")
    assert answer.status_code == 200, answer.text
    return DOUBT in answer.text


async def start_watcher(place, tables, monkeypatch):
    """Run the vault service's first comparison, on the state of the test's chain."""
    ward = place.hospital.ward
    monkeypatch.setattr(restore_comparison, "home_state", lambda _: nullcontext(ward.chain.state))
    monkeypatch.setattr(restore_comparison, "compare", lambda *_: trio.lowlevel.checkpoint())
    monkeypatch.setattr(lost_records, "_ROWS_AT_ONCE", 1)
    home = SimpleNamespace(state=place.hospital.folder, card=CUSTODIAN, layout=Layout(place.hospital.folder))
    watcher = restore_comparison.RestoreWatcher(
        lambda: place.hospital.ledger, home, tables, place.hospital.dispatcher.lost
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watcher.run)
        while not watcher.has_tried:
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()


@pytest.mark.parametrize("is_restarted", [True, False])
async def test_a_chart_opens_with_a_warning_until_its_lost_batches_are_back(tmp_path, monkeypatch, is_restarted):
    async with vault_place(tmp_path, sample=False) as place:
        vault, tables = place.hospital.ward.vault, Tables(tmp_path / "office.db", CUSTODIAN)
        await place.take({"resourceType": "Patient", "id": "ann"}, finding("intact"), finding("corrected"))
        backup = {*vault.batches()}
        await place.take(finding("corrected", "80 kg"))
        await place.take(ALLERGY)
        lost = {one: vault.sealed_manifest(one) for one in {*vault.batches()} - backup}
        for batch_id in lost:
            vault.store.delete(batch_id)

        if is_restarted:
            await start_watcher(place, tables, monkeypatch)
            assert {one.batch_id for one in LostRecords(tables, vault).of([PID])} == {*lost}
        assert await search(place, "Observation") == ({"intact"}, True)
        assert await search(place, "AllergyIntolerance") == (set(), True)
        assert WARNING in (await place.ask("GET", "Patient/ann/$summary")).text
        assert LostRecords(tables, vault).of([id16("somebody else")]) == []

        for batch_id, manifest in lost.items():
            vault.store.put(batch_id, manifest)
        assert await search(place, "Observation") == ({"intact", "corrected"}, False)
        assert await search(place, "AllergyIntolerance") == ({"heparin"}, False)


async def test_a_wholly_lost_chart_warns_only_while_it_is_open_to_the_reader(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        ward, sessions = place.hospital.ward, place.writing.records.sessions
        await place.take(ALLERGY)
        ward.vault.store.delete(*ward.vault.batches())
        assert await search(place, "AllergyIntolerance") == (set(), True)
        await start_watcher(place, Tables(tmp_path / "office.db", CUSTODIAN), monkeypatch)
        monkeypatch.setattr(sessions, "stamps", asked := Mock(wraps=sessions.stamps))
        assert await search(place, "AllergyIntolerance") == (set(), True)
        ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn"))
        assert (await place.ask("GET", "AllergyIntolerance?patient=ann")).status_code == 403
        assert sessions.stamps(*asked.call_args.args) == {}, "another vault's answer must not name this one"


async def test_an_empty_or_restored_chart_warns_until_the_vault_has_been_compared(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        lost = place.hospital.dispatcher.lost
        assert not await doubts(place)
        without_node = restore_comparison.RestoreWatcher(
            None, SimpleNamespace(state=tmp_path / "no"), lost.tables, lost
        )
        assert await doubts(place)
        await place.take(finding("weight"))
        assert not await doubts(place), "an ordinary restart must not put a warning on every chart"
        lost.tables.put(lost_records.RESTORES, restore_comparison.Restore(1, 1, 2, 2).row())
        without_node._compare_vault()
        assert await doubts(place)
        await start_watcher(place, lost.tables, monkeypatch)
        without_node._compare_vault()
        assert not await doubts(place)


@pytest.mark.parametrize("value", ["70 kg", "80 kg"], ids=["like the remaining version", "like a lost version"])
async def test_a_source_replaces_lost_corrections_which_stay_outdated_after_a_repair(tmp_path, monkeypatch, value):
    async def put(text, path="Observation/weight", **headers):
        answer = await place.ask("PUT", path, finding("weight", text, identifier=numbers), **FEED, **headers)
        assert answer.status_code == 200, answer.text
        return answer.headers["etag"]

    async def values():
        entries = (await place.ask("GET", "Observation?patient=ann")).json()["entry"]
        return [one["resource"]["valueString"] for one in entries if one["search"]["mode"] == "match"]

    async with vault_place(tmp_path, 4, sample=False) as place:
        ward, vault, numbers = place.hospital.ward, place.hospital.ward.vault, [{"system": "urn:lab", "value": "1"}]
        place.hospital.staff("dr-weber,physician,,", "feed,physician,,")
        await place.take(finding("weight", identifier=numbers))
        (original,) = vault.chart(PID)
        tags = [await put("80 kg"), await put("81 kg")]
        lost = {one: vault.sealed_manifest(one) for one in vault.batches() if one != original.batch_id}
        for batch_id in lost:
            vault.store.delete(batch_id)
        await start_watcher(place, place.hospital.dispatcher.lost.tables, monkeypatch)
        outdated = await place.ask("PUT", "Observation/weight", finding("weight"), **FEED, **{"If-Match": tags[0]})
        assert outdated.status_code == 412

        how = {"If-Match": tags[1]} if value == "70 kg" else {"path": "Observation?identifier=urn:lab|1"}
        assert await put(value, **how) == await put(value)
        assert await values() == [value]
        ((manifest, _),) = last_versions(vault.chart(PID))
        new = manifest.ref(0)
        assert Lineage(vault.chart(PID)).first(new) == first_of(new, ward.chain.state) == original.ref(0)
        assert manifest.without([]).skipped == manifest.skipped and not manifest.without([0]).skipped

        for count, batch_id in enumerate(lost, start=3):
            vault.store.put(batch_id, lost[batch_id])
            assert await values() == [value]
            assert len(Lineage(vault.chart(PID)).all_of(original.ref(0))) == count, "an erasure must reach them all"
        await put("82 kg")
        assert await values() == ["82 kg"]


@pytest.mark.parametrize("end", ["repaired", "accepted"])
async def test_a_conditional_write_waits_for_lost_records_that_it_could_match(tmp_path, monkeypatch, end):
    async def put(text, number="k"):
        record = finding("any", text, identifier=[{"system": "urn:lab", "value": number}])
        del record["id"]
        return await place.ask("PUT", f"Observation?identifier=urn:lab|{number}", record, **FEED)

    async with vault_place(tmp_path, 4, sample=False) as place:
        vault, noted = place.hospital.ward.vault, place.hospital.dispatcher.lost
        place.hospital.staff("dr-weber,physician,,", "feed,physician,,")
        await place.take(finding("intact", identifier=[{"system": "urn:lab", "value": "intact"}]))
        backup = {*vault.batches()}
        assert (await put("6.9")).status_code == 201
        (batch_id,) = {*vault.batches()} - backup
        manifest = vault.sealed_manifest(batch_id)
        vault.store.delete(batch_id)
        noted.is_due = True
        noted.tables.put(lost_records.RESTORES, restore_comparison.Restore(1, 1, 2, 2, is_accepted=True).row())
        assert (await put("4.2")).status_code == 503, "nobody knows yet which charts have lost records"
        await start_watcher(place, noted.tables, monkeypatch)
        waits = await put("4.2")
        assert waits.status_code == 503 and "member losses --accept" in waits.text
        assert (await put("corrected", "intact")).status_code == 200

        if end == "repaired":
            vault.store.put(batch_id, manifest)
        else:  # No restore is open, as when only the vault's volume was lost.
            monkeypatch.setattr(restore_losses, "_missing_batches", lambda _: [batch_id.hex()])
            restore_losses.accept_losses(SimpleNamespace(layout=Layout(place.hospital.folder)), noted.tables)
            await start_watcher(place, noted.tables, monkeypatch)
        assert [(await put(one)).status_code for one in ("4.2", "4.3")] == [200 if end == "repaired" else 201, 200]
        assert len((await search(place, "Observation"))[0]) == 2


async def test_a_batch_that_is_lost_while_the_service_runs_gets_no_twin_and_can_be_given_up(tmp_path, monkeypatch):
    async def put():
        record = finding("any", next(values), identifier=[{"system": "urn:lab", "value": "k"}])
        del record["id"]
        return (await place.ask("PUT", "Observation?identifier=urn:lab|k", record, **FEED)).status_code

    async with vault_place(tmp_path, 4, sample=False) as place:
        vault, noted, values = place.hospital.ward.vault, place.hospital.dispatcher.lost, iter("123")
        place.hospital.staff("dr-weber,physician,,", "feed,physician,,")
        assert await put() == 201
        (batch_id,) = vault.batches()
        vault.store.delete(batch_id)
        assert await put() == 503

        monkeypatch.setattr(LostRecords, "compare", lambda *_: None)  # A running service does not compare again.
        await start_watcher(place, noted.tables, monkeypatch)
        monkeypatch.setattr(restore_losses, "_missing_batches", lambda _: [batch_id.hex()])
        restore_losses.accept_losses(SimpleNamespace(layout=Layout(place.hospital.folder)), noted.tables)
        assert await put() == 201
        assert (await search(place, "Observation"))[1]


def test_a_recorded_acceptance_ends_the_wait(tmp_path):
    tables, batch_id = Tables(tmp_path / "office.db", CUSTODIAN), id16("batch")
    lost = LostRecords(tables, None)
    assert lost.awaited([batch_id]) == [batch_id]
    tables.put("batches accepted as lost", {batch_id: b""})
    assert lost.awaited([batch_id]) == []
    lost.note_accepted(set())
    assert lost.awaited([batch_id]) == [batch_id]


@pytest.mark.parametrize("others", [[], [ALLERGY]], ids=["alone", "in a larger batch"])
async def test_a_replacement_does_not_drop_a_label_that_only_the_lost_version_had(tmp_path, others):
    meta = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
    async with vault_place(tmp_path, 4, sample=False) as place:
        vault = place.hospital.ward.vault
        place.hospital.staff("dr-weber,physician,,", "feed,physician,,")
        await place.take(finding("result"))
        backup = {*vault.batches()}
        await place.take(finding("result", "positive", meta=meta), *others)
        vault.store.delete(*{*vault.batches()} - backup)
        answer = await place.ask("PUT", "Observation/result", finding("result", "confirmed"), **FEED)
        if others:
            assert answer.status_code == 412
            answer = await place.ask("PUT", "Observation/result", finding("result", "confirmed", meta=meta), **FEED)
        assert answer.status_code == 200, answer.text
        assert [entry.labels for _, entry in last_versions(vault.chart(PID))] == [("HIV", "r")]


async def test_another_members_wholly_lost_chart_does_not_look_closed(tmp_path, monkeypatch):
    async def merged_warnings():
        reader, query, types, patient, parameters, _ = asked.call_args.args
        source = ChartSource("the vault", CUSTODIAN.organisation, reader, None)
        return " ".join((await source.search(ChartSearch(query, types, patient, parameters), WHOLE)).warnings)

    async with vault_place(tmp_path, 4, sample=False) as place:
        ward, reader = place.hospital.ward, place.writing.records
        reader.vaults[0] = replace(reader.vaults[0], is_foreign=True)
        await place.take(ALLERGY)
        ward.vault.store.delete(*ward.vault.batches())
        await start_watcher(place, place.hospital.dispatcher.lost.tables, monkeypatch)
        asked = create_autospec(type(reader).search, side_effect=type(reader).search)
        monkeypatch.setattr(type(reader), "search", asked)
        answer = await place.ask("GET", "AllergyIntolerance?patient=ann")
        assert answer.status_code == 403 and WARNING in await merged_warnings()
        ward.chain.submit(PATIENT, ConsentRevoke(id16("consent"), "withdrawn"))
        assert await merged_warnings() == ""
