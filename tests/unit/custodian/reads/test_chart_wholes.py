"""A lost batch takes its links with it, so whatever they could have hidden is withheld until it is back."""

import pytest

from p2pledger.custodian.reads import lost_records
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.records.vault import Vault
from tests.unit.custodian.reads.test_lost_records import start_watcher
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import OLD, TODAY, record, restrict, shown
from tests.unit.gateway.vaults import vault_place

pytestmark = pytest.mark.slow
CHART = {
    one["id"]: one
    for one in (
        record("Encounter/old"),
        record("Encounter/ward", partOf=OLD),
        record("Encounter/today"),
        record("DiagnosticReport/report", encounter=OLD, result=[to("Observation/panel")]),
        record("Observation/panel", hasMember=[to("Observation/histology")]),
        record("Observation/histology"),
        record("Observation/pulse", encounter=to("Encounter/ward")),
        record("Observation/weight", encounter=TODAY),
        record("AllergyIntolerance/nuts"),
        record("Flag/falls"),
    )
}


async def fill(place, apart):
    """File the chart, and return the id of the batch that has only the record `apart`."""
    vault = place.hospital.ward.vault
    await place.take(*(one for name, one in CHART.items() if name != apart))
    others = {*vault.batches()}
    await place.take(CHART[apart])
    (batch_id,) = {*vault.batches()} - others
    return batch_id


async def everything(place):
    """Return the ids of the records that are shown, and whether the answer says that some are withheld."""
    answer = await place.ask("GET", "Patient/ann/$everything?_count=100")
    return shown(answer), IN_DOUBT in answer.text


@pytest.mark.parametrize(
    ("excluded", "lost", "part"),
    [
        ("DiagnosticReport/report", "report", "histology"),
        ("DiagnosticReport/report", "panel", "histology"),
        ("Encounter/old", "report", "histology"),
        ("Encounter/old", "ward", "pulse"),
    ],
)
async def test_an_intact_part_stays_hidden_while_its_link_is_lost(tmp_path, excluded, lost, part):
    async with vault_place(tmp_path, 4, sample=False) as place:
        store, batch_id = place.hospital.ward.vault.store, await fill(place, lost)
        restrict(place, excluded)
        before, manifest = await everything(place), store.get(batch_id)
        assert part not in before[0]

        store.delete(batch_id)
        found, is_warned = await everything(place)
        assert {"nuts", "today"} <= found <= before[0] and is_warned

        store.put(batch_id, manifest)
        assert await everything(place) == before


async def test_a_part_stays_hidden_after_a_restore_of_both_the_store_and_its_index(tmp_path, monkeypatch):
    async with vault_place(tmp_path, 4, sample=False) as place:
        lost, batch_id = place.hospital.dispatcher.lost, await fill(place, "report")
        restrict(place, "DiagnosticReport/report")
        lost.vault.store.delete(batch_id)
        monkeypatch.setattr(Vault, "absent_batches", lambda *_: [])
        lost.tables.put(lost_records.RESTORES, {b"the restore": b""})
        lost.is_due = True
        assert "histology" not in (await everything(place))[0]
        lost.tables.delete(lost_records.RESTORES, [b"the restore"])
        await start_watcher(place, lost.tables, monkeypatch)
        assert "histology" not in (await everything(place))[0]


async def test_a_loss_withholds_no_results_for_an_intact_hidden_record_that_can_have_none(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        batch_id = await fill(place, "weight")
        restrict(place, "Flag/falls")
        place.hospital.ward.vault.store.delete(batch_id)
        assert await everything(place) == (CHART.keys() - {"falls", "weight"}, False)
