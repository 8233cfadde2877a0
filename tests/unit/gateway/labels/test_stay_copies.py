"""A vault keeps a stay that names a sensitive diagnosis, and serves its ward a reduced copy."""

import json
from collections.abc import AsyncIterator
from functools import partial
from pathlib import Path
from typing import Any
from unittest.mock import patch

import pytest
import trio
from msgspec import structs

from p2pledger.custodian.erasure.decision import ErasureDecider, awaits_repair_now, hidden_now, merged_now
from p2pledger.custodian.erasure.steps import EraseLetter, erase_in_vault, make_order
from p2pledger.custodian.erasure.versions import ErasurePlans
from p2pledger.custodian.ingest.label_settings import DEFAULTS, NEW_DEFAULTS
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.ingest.stay_copies import StayCopies
from p2pledger.custodian.reads.duplicates import ever_merged
from p2pledger.custodian.service.database import Tables
from p2pledger.health.fhir.sensitivity import coding_of
from p2pledger.primitives.errors import Code, InvalidInput
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.version_history import Lineage, last_versions
from p2pledger.wallet.keyring import Patient
from tests.support.client.readers import CUSTODIAN, PATIENT_BOX
from tests.support.health.world import PID
from tests.unit.gateway.disclosure.test_upstream_consents import to
from tests.unit.gateway.labels.test_belonging import record, restrict, shown
from tests.unit.gateway.labels.test_stays import CARE, DELIRIUM, RECODED, RECODING, STAY, TELLING, icd
from tests.unit.gateway.vaults import ANN, VaultPlace, vault_place

pytestmark = pytest.mark.slow


@pytest.fixture
async def vault(tmp_path: Path) -> AsyncIterator[VaultPlace]:
    (tmp_path / DEFAULTS).write_bytes(NEW_DEFAULTS)
    async with vault_place(tmp_path, 4, sample=False) as place:
        await place.take(TELLING, DELIRIUM, *CARE, record("Flag/other"))
        yield place


async def stays(vault: VaultPlace, more: str = "") -> list[dict[str, Any]]:
    vault.hospital.ward.chain.tick()
    answer = await vault.ask("GET", f"Encounter?patient=ann{more}")
    assert answer.status_code == 200, answer.text
    found = (one["resource"] for one in answer.json().get("entry", ()) if one["search"]["mode"] == "match")
    return [one | {"meta": STAY["meta"]} for one in found]


async def test_a_reader_gets_the_copy_or_the_original_and_never_both(vault: VaultPlace) -> None:
    assert await stays(vault) == await stays(vault, "&reason-code:not=F05.9") == [STAY]
    assert not await stays(vault, "&reason-code=F05.9")
    chain = vault.hospital.ward.chain
    assert chain.grant(consent_id=b"a" * 16, compartments=None, labels=None, actor_commits=()) == Code.OK
    assert [one["diagnosis"] for one in await stays(vault)] == [TELLING["diagnosis"]]


async def test_writing_the_copy_back_keeps_the_diagnosis(vault: VaultPlace) -> None:
    await stays(vault)
    answer = await vault.ask("GET", "Encounter/stay")
    for status in ("onleave", "finished"):
        sent, headers = STAY | {"status": status, "meta": {}}, {"If-Match": answer.headers["etag"]}
        answer = await vault.ask("PUT", "Encounter/stay", sent, **headers)
        assert answer.status_code == 200 and await stays(vault) == [STAY | {"status": status}]
    store = vault.hospital.ward.vault
    (held,) = (one for one in last_versions(store.chart(PID)) if one[1].resource_type == "Encounter")
    assert json.loads(store.open_entry(*held)) | {"meta": STAY["meta"]} == TELLING | {"status": "finished"}
    # An erasure takes all versions and all copies, and the patient's own chart has no copy.
    lineage = Lineage(store.chart(PID))
    assert len(lineage.originals) == 3 and {*lineage.originals} < {*lineage.others([held[0].ref(held[1].index)])}
    assert not any(map(lineage.is_own_latest, lineage.originals))
    recorded = structs.replace(held[1], resource_id="#reduced/1/000102030405060708090a0b0c0d0e0f/7/stay")
    assert (str(recorded.original), recorded.as_served().fhir_id) == ("000102030405060708090a0b0c0d0e0f/7", "stay")


async def test_a_source_that_edits_the_copy_keeps_the_diagnosis(vault: VaultPlace) -> None:
    vault.hospital.staff("feed,physician,,")
    ask, purpose = partial(vault.ask, who="feed", scope="system/*.cruds"), {"Purpose-Of-Use": "TREAT"}
    for method, body in (("PUT", STAY | {"status": "finished", "meta": {}}), ("PATCH", RECODING)):
        vault.hospital.ward.chain.tick()
        read = await ask("GET", "Encounter/stay?patient=ann", **purpose)
        assert (await ask(method, "Encounter/stay?patient=ann", body, **{"If-Match": read.headers["etag"]})).is_success
    store = vault.hospital.ward.vault
    (held,) = (one for one in last_versions(store.chart(PID)) if one[1].resource_type == "Encounter")
    assert json.loads(store.open_entry(*held)) | {"meta": STAY["meta"]} == RECODED


async def test_the_copy_follows_the_stay_and_its_diagnoses(vault: VaultPlace) -> None:
    await vault.take(record("Condition/appendix", code=icd("F32.9")))
    assert ["diagnosis" in one for one in await stays(vault)] == [False]
    moved = TELLING | {"serviceType": {"text": "Psychiatry"}}
    with patch.object(StayCopies, "wanted", return_value=[]):  # The write is interrupted.
        await vault.take(moved)
    assert not await stays(vault)
    await vault.take(moved)
    index = ChartIndex.of([*vault.hospital.ward.vault.chart(PID)])
    assert [bool(one.labels) for one in index.entries if one.original] == [True]
    await vault.take(TELLING | {"status": "onleave"})
    assert [one["status"] for one in await stays(vault)] == ["onleave"]


async def erase(vault: VaultPlace, folder: Path, name: str, remaining: int = 0, pid: bytes = PID) -> None:
    """Request, accept and carry out the erasure of the record with this id. So many of its files are to remain."""
    store, chain, ledger = vault.hospital.ward.vault, vault.hospital.ward.chain, vault.hospital.ledger
    letter = EraseLetter.of(pid, [one.ref(x.index) for one, x in last_versions(store.chart(pid)) if x.fhir_id == name])
    await ledger.submit(letter.request("custodian"))
    run = trio.from_thread.run
    decider = ErasureDecider(
        store,
        ErasurePlans(folder / "erasures", Tables(folder / "office.db", CUSTODIAN)),
        lambda x: run(ledger.submit, *x),
        lambda x: run(ledger.erasures, x),
        lambda x: run(hidden_now, ledger, x),
        lambda x: run(merged_now, ledger, x),
        lambda x: run(awaits_repair_now, ledger, vault.hospital.dispatcher.lost, x),
        lambda x: ever_merged(vault.hospital.dispatcher.lost.tables, x),
        CUSTODIAN,
    )
    assert len(await trio.to_thread.run_sync(decider.remaining_copies, letter)) == remaining
    await trio.to_thread.run_sync(decider.accept, letter, (), None)
    chain.tick()
    for erasure in (one for one in await ledger.erasures(pid) if one.decided):
        order = make_order(store, CUSTODIAN.box, chain.chain, erasure)
        list(erase_in_vault(order, store, CUSTODIAN, Patient(pid, PATIENT_BOX.public)))


async def test_erasing_a_stay_destroys_the_copies_of_all_its_versions(vault: VaultPlace, tmp_path: Path) -> None:
    await vault.take(TELLING | {"status": "finished"})
    store = vault.hospital.ward.vault
    objects = [x.object for one in store.chart(PID) for x in one.entries if x.resource_type == "Encounter"]
    assert len(objects) == 4 and await stays(vault)
    await erase(vault, tmp_path, "stay")
    await vault.take(record("Flag/later"))
    assert not any(map(store.store.has, objects)) and not await stays(vault)
    assert not [x for one in store.chart(PID) for x in one.entries if x.resource_type == "Encounter"]


async def test_erasing_a_diagnosis_leaves_the_stay_on_its_ward(vault: VaultPlace, tmp_path: Path) -> None:
    second = STAY | {"id": "second"}
    await vault.take(second | {"reasonReference": [to("Condition/virus")]}, record("Condition/virus", code=icd("B20")))
    await erase(vault, tmp_path, "virus")
    await vault.take(record("Flag/later", encounter=to("Encounter/second")))
    assert await stays(vault, "&_id=second") == [second]
    assert (await vault.ask("GET", "Flag/later?patient=ann")).status_code == 200


@pytest.mark.parametrize("kind", ["encounter", "record"])
async def test_the_copy_is_excluded_with_its_stay(vault: VaultPlace, kind: str) -> None:
    restrict(vault, "Encounter/stay", kind)
    assert not await stays(vault)


@pytest.mark.parametrize(
    ("ward", "label", "count"), [("Surgery", "N", 1), ("Psychiatry", "N", 0), ("Surgery", "PSY", 0)]
)
async def test_what_only_the_bundle_said_counts(vault: VaultPlace, ward: str, label: Any, count: int) -> None:
    links = {"diagnosis": [{"condition": to("urn:uuid:1")}], "location": [{"location": to("urn:uuid:2")}]}
    place = {"resourceType": "Location", "id": "ward", "type": [{"text": ward}]}
    records = STAY | links | {"id": "second"}, record("Condition/dementia", code=icd("F03")), place
    entries = [{"fullUrl": f"urn:uuid:{at}", "resource": one} for at, one in enumerate(records)]
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "meta": {"security": [coding_of(label)]},
        "entry": entries,
    }
    await vault.custodian.take_in(json.dumps(bundle).encode(), [ANN])
    assert ["diagnosis" in one for one in await stays(vault, "&_id=second")] == [False] * count


@pytest.mark.parametrize(
    ("judges", "label", "others", "count"),
    [
        pytest.param(("p2pledger-3",), "PSY", (), 0, id="labelled in 0.4.0"),
        pytest.param((), "PSY", (), 0, id="labelled in 0.1.0"),
        pytest.param(("p2pledger-3",), "N", (record("Flag/ordinary"),), 1, id="visibly unlabelled in 0.4.0"),
        pytest.param(LabellingPolicy().names, "N", (), 1, id="unlabelled today"),
    ],
)
async def test_a_label_that_may_be_from_an_earlier_releases_bundle_stays(
    vault: VaultPlace, judges: tuple[str, ...], label: Any, others: tuple[Any, ...], count: int
) -> None:
    stay = STAY | {"id": "second", "diagnosis": [{"condition": to("Condition/depression")}]}
    entries = [{"resource": one} for one in (stay, record("Condition/depression", code=icd("F32.9")), *others)]
    bundle = {"resourceType": "Bundle", "type": "collection", "meta": {"security": [coding_of(label)]}}
    without_mark = patch("p2pledger.custodian.ingest.seal.LABELLED_BUNDLE", "Unknown/Name/1")
    with without_mark, patch.object(LabellingPolicy, "names", judges):
        await vault.custodian.take_in(json.dumps(bundle | {"entry": entries}).encode(), [ANN])
    assert ["diagnosis" in one for one in await stays(vault, "&_id=second")] == [False] * count


async def test_an_erasure_uncovers_nothing_that_is_hidden_with_the_erased_record(tmp_path: Path) -> None:
    async with vault_place(tmp_path, 4, sample=False) as vault:
        visit = record("Encounter/visit", diagnosis=[{"condition": to("Condition/listed")}])
        report = record("DiagnosticReport/report", encounter=to("Encounter/visit"), result=[to("Observation/result")])
        named = record("Observation/named", encounter=to("Encounter/visit"))
        await vault.take(visit, report, named, *map(record, ("Condition/listed", "Observation/result", "Flag/other")))
        restrict(vault, "Encounter/visit")
        refs = {x.fhir_id: one.ref(x.index) for one, x in last_versions(vault.hospital.ward.vault.chart(PID))}
        for whole, part in (("report", "result"), ("visit", "listed")):
            with pytest.raises(InvalidInput, match=f"would show 1 record .*: {refs[part]}$"):
                await erase(vault, tmp_path, whole)
            await erase(vault, tmp_path, part)
            await erase(vault, tmp_path, whole)
        assert shown(await vault.ask("GET", "Patient/ann/$everything")) == {"other"}
