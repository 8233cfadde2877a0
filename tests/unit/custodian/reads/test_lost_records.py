"""A chart that has lost batches serves its intact records, and says that others are missing."""

from contextlib import nullcontext
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
import trio

from p2pledger.custodian.backup import restore_comparison
from p2pledger.custodian.reads import lost_records
from p2pledger.custodian.reads.lost_records import LostRecords
from p2pledger.custodian.service.database import Tables
from p2pledger.health.consent.contracts import ConsentRevoke
from tests.support.client.readers import CUSTODIAN
from tests.support.health.world import PATIENT, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow
ALLERGY = {"resourceType": "AllergyIntolerance", "id": "heparin", "patient": {"reference": "Patient/ann"}}
WARNING, DOUBT = "Berg has lost records", "Berg has yet to check"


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
    home = SimpleNamespace(state=place.hospital.folder, card=CUSTODIAN)
    watcher = restore_comparison.RestoreWatcher(
        lambda: place.hospital.ledger, home, tables, place.hospital.dispatcher.lost
    )
    async with trio.open_nursery() as nursery:
        nursery.start_soon(watcher.run)
        while not watcher.has_tried:
            await trio.sleep(0.01)
        nursery.cancel_scope.cancel()


async def test_a_chart_opens_with_a_warning_until_its_lost_batches_are_back(tmp_path, monkeypatch):
    async with vault_place(tmp_path, sample=False) as place:
        vault, tables = place.hospital.ward.vault, Tables(tmp_path / "office.db", CUSTODIAN)
        await place.take({"resourceType": "Patient", "id": "ann"}, finding("intact"), finding("corrected"))
        backup = {*vault.batches()}
        await place.take(finding("corrected", "80 kg"))
        await place.take(ALLERGY)
        lost = {one: vault.sealed_manifest(one) for one in {*vault.batches()} - backup}
        for batch_id in lost:
            vault.store.delete(batch_id)

        await start_watcher(place, tables, monkeypatch)
        assert await search(place, "Observation") == ({"intact"}, True)
        assert await search(place, "AllergyIntolerance") == (set(), True)
        assert WARNING in (await place.ask("GET", "Patient/ann/$summary")).text
        assert {one.batch_id for one in LostRecords(tables, vault).of([PID])} == {*lost}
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
        assert await doubts(place)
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
