"""A lost batch takes its links with it, so whatever they could have hidden is withheld until it is back."""

import json
from contextlib import contextmanager
from unittest.mock import Mock

import pytest

from p2pledger.custodian.ingest.context import ingest_context
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.pipeline import IngestRun
from p2pledger.custodian.ingest.split_by_patient import Charts
from p2pledger.custodian.reads import lost_records
from p2pledger.gateway.upstream.notices import IN_DOUBT
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.keyring import Patient
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX
from tests.support.health.world import PID
from tests.unit.custodian.reads.test_lost_records import start_watcher
from tests.unit.gateway.disclosure.test_care import admit
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import OLD, TODAY, record, restrict, shown
from tests.unit.gateway.labels.test_merged_labels import PIDS, take, under
from tests.unit.gateway.labels.test_stay_copies import erase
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


@contextmanager
def without(place, name):
    """Take an object out of the vault's store for a while."""
    store = place.hospital.ward.vault.store
    data = store.get(name)
    store.delete(name)
    yield
    store.put(name, data)


def file_of(place, batch_id):
    return place.hospital.ward.vault.manifest(batch_id).entries[0].object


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
        await place.take(record("Flag/new"))  # Otherwise the reader keeps the list from before the loss.
        before[0].add("new")
        found, is_warned = await everything(place)
        assert {"nuts", "today"} <= found <= before[0] and is_warned

        store.put(batch_id, manifest)
        assert await everything(place) == before


async def test_a_reader_whose_list_is_older_than_a_loss_is_warned_and_not_refused(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        batch_id = await fill(place, "report")
        await place.take(record("Observation/without-visit"))
        restrict(place, "Encounter/old")
        assert shown(await place.ask("GET", "Flag?patient=ann")) == {"falls"}
        place.hospital.ward.vault.store.delete(batch_id)
        answer = await place.ask("GET", "Observation?patient=ann")
        assert shown(answer) == {"weight"} and IN_DOUBT in answer.text


async def test_a_hidden_visit_costs_a_repeated_read_no_request_to_the_store(tmp_path, monkeypatch):
    async with vault_place(tmp_path, 4, sample=False) as place:
        await fill(place, "report")
        restrict(place, "Encounter/old")
        before, vault = await everything(place), place.hospital.ward.vault
        monkeypatch.setattr(vault, "store", Mock(wraps=vault.store))
        assert await everything(place) == before and not vault.store.mock_calls


async def test_a_part_stays_hidden_after_a_restore_of_both_the_store_and_its_index(tmp_path, monkeypatch):
    async with vault_place(tmp_path, 4, sample=False) as place:
        lost, batch_id = place.hospital.dispatcher.lost, await fill(place, "report")
        restrict(place, "DiagnosticReport/report")
        lost.vault.store.delete(batch_id)
        monkeypatch.setattr(lost_records.LostRecords, "_unnoted", lambda *_: [])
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


async def by_update(place, resource):
    name = f"{resource['resourceType']}/{resource['id']}"
    assert (await place.ask("PUT", name, resource, who="feed", scope="system/*.cu")).status_code == 200


async def by_ingest(place, resource, name="ann", pid=PID):
    ward, ledger, patient = place.hospital.ward, place.hospital.ledger, Patient(pid, PATIENT_BOX.public)
    (charts := Charts()).read_data(json.dumps(resource).encode(), "export")
    tables = place.hospital.dispatcher.lost.tables
    context = await ingest_context(
        ledger, ward.vault, CUSTODIAN, LabellingPolicy(), [patient], ward.capsules, tables=tables
    )
    await IngestRun(charts, context, ward.vault).take(ledger, {name: patient})


@pytest.mark.parametrize("write", [by_update, by_ingest])
@pytest.mark.parametrize("loss", ["batch", "file"])
async def test_an_update_keeps_the_links_that_a_repair_may_need(tmp_path, write, loss):
    async with vault_place(tmp_path, 4, sample=False) as place:
        place.hospital.staff("dr-weber,physician,,", "feed,clerk,,")
        batch_id = await fill(place, "report")
        restrict(place, "Encounter/old")
        before, _ = await everything(place)
        with without(place, batch_id if loss == "batch" else file_of(place, batch_id)):
            await write(place, record("Observation/panel", status="amended"))
            await write(place, record("Observation/weight", encounter=TODAY, status="amended"))
        assert (await everything(place))[0] == before


@pytest.mark.parametrize(
    ("excluded", "loss", "lost", "erased"),
    [
        ("DiagnosticReport/report", "batch", "report", "panel"),
        ("DiagnosticReport/report", "batch", "panel", "report"),
        ("DiagnosticReport/report", "file", "report", "panel"),
        ("Encounter/old", "batch", "histology", "panel"),
        ("Encounter/old", "file", "panel", "report"),
    ],
)
async def test_an_erasure_keeps_a_link_that_a_repair_may_need(tmp_path, excluded, loss, lost, erased):
    async with vault_place(tmp_path, 4, sample=False) as place:
        batch_id = await fill(place, lost)
        restrict(place, excluded)
        before, _ = await everything(place)
        with without(place, batch_id if loss == "batch" else file_of(place, batch_id)):
            with pytest.raises(InvalidInput, match="vault repair --restore" if loss == "batch" else "would show"):
                await erase(place, tmp_path, erased)
            await erase(place, tmp_path, "nuts")
        assert (await everything(place))[0] == before - {"nuts"}


async def test_a_batch_that_was_given_up_holds_up_no_erasure(tmp_path):
    async with vault_place(tmp_path, 4, sample=False) as place:
        lost, batch_id = place.hospital.dispatcher.lost, await fill(place, "panel")
        restrict(place, "DiagnosticReport/report")
        lost.vault.store.delete(batch_id)
        with pytest.raises(InvalidInput, match="member losses --accept"):
            await erase(place, tmp_path, "report")
        lost_records.share_accepted(lost.tables, {batch_id.hex()})
        await erase(place, tmp_path, "report")
        assert "histology" not in (await everything(place))[0]


@pytest.mark.parametrize("holder", ["ann", "twin"])
@pytest.mark.parametrize("loss", ["batch", "file"])
async def test_a_lost_link_uncovers_nothing_that_a_former_duplicate_hides(tmp_path, holder, loss):
    async with vault_place(tmp_path, 4, sample=False) as place:
        allergies = {"nuts", "bees", "latex", "iodine"}
        vault, patients = place.hospital.ward.vault, place.hospital.dispatcher.patients
        await admit(place, tmp_path, "twin", [under("twin", f"AllergyIntolerance/{one}") for one in allergies])
        await take(place, "ann", under("ann", "Encounter/old"))
        await patients.decide(*PIDS.values(), is_merged=True)
        await take(place, "twin", under("twin", "Observation/result"))
        others = {*vault.batches()}
        report = under(holder, "DiagnosticReport/report", encounter=OLD, result=[to("Observation/result")])
        await take(place, holder, report)
        (batch_id,) = {*vault.batches()} - others
        await patients.decide(*PIDS.values(), is_merged=False)
        place.hospital.ward.chain.tick()
        restrict(place, "Encounter/old")
        with without(place, batch_id if loss == "batch" else file_of(place, batch_id)):
            answer = await place.ask("GET", "Patient/twin/$everything")
            assert shown(answer) == allergies and IN_DOUBT in answer.text
