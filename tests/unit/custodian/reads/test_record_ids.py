"""A custodian knows which ids several charts use, whenever and however their records were stored."""

import pytest
import trio

from p2pledger.custodian.erasure.steps import EraseOrder, erase_in_vault
from p2pledger.custodian.reads import record_ids
from p2pledger.custodian.reads.record_ids import RecordIds
from p2pledger.custodian.service.database import Tables
from p2pledger.health.fhir.identity import is_globally_unique
from p2pledger.health.records.erasure import ErasedPart
from p2pledger.primitives.errors import Code, Rejected, StoreError
from p2pledger.records.batch_index import IndexSettings
from p2pledger.records.id_rows import INDEXED, PROGRESS, USES, VARIOUS, IdRows
from p2pledger.records.vault import Vault
from p2pledger.records.wire.custodian_wire import FindSharedIds, ListAllowed, SharedIdsReply
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.wallet.keyring import Patient
from tests.support.client.readers import CUSTODIAN, PHYSICIAN
from tests.support.custodian.stage import PARTNER, STRANGER
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.sources.test_vault_ids import BEN, about, bundle, two_charts
from tests.unit.gateway.vaults import finding

NAMES = ("Encounter/1", "Encounter/2", "Encounter/3")


def question(pid, names=NAMES):
    return FindSharedIds(ListAllowed(PHYSICIAN.organisation, pid, "TREAT"), names, ())


async def shared(index, pid=PID):
    return (await index.answer(PHYSICIAN.account, question(pid), is_partner=False)).names


def another_service(place, tables):
    return RecordIds(tables, place.hospital.ward.vault, place.hospital.dispatcher._lists)


@pytest.mark.parametrize(
    ("identifier", "is_unique"),
    [
        ("1", False),
        ("0" * 31 + "1", False),
        ("00000000-0000-0000-0000-000000000001", False),
        ("file-" + "a1" * 16, True),
    ],
)
def test_a_long_counter_is_not_taken_for_a_uuid(identifier, is_unique):
    assert is_globally_unique(identifier) == is_unique


@pytest.mark.slow
async def test_the_index_is_built_in_steps_outlasts_its_records_and_notices_a_restore(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:
        tables, vault = Tables(tmp_path / "office.db", CUSTODIAN), place.hospital.ward.vault
        index = another_service(place, tables)
        monkeypatch.setattr(record_ids, "PATIENCE_S", 0)
        assert [await shared(index), await shared(index)] == [None, ("Encounter/1",)]
        assert await shared(index, BEN) == ("Encounter/1", "Encounter/2")
        for table in (USES, INDEXED, PROGRESS):
            tables.delete(table, [name for name, _ in tables.all(table)])
        assert [await shared(index), await shared(index)] == [None, ("Encounter/1",)]
        for manifest in list(vault.chart(BEN)):
            vault.drop_batch(manifest.batch_id)
        assert await shared(another_service(place, tables)) == ("Encounter/1",)


@pytest.mark.slow
async def test_rows_of_format_1_are_read_and_a_newer_format_or_a_damaged_manifest_confirms_nothing(tmp_path):
    async with two_charts(tmp_path) as place:
        tables, vault = Tables(tmp_path / "office.db", CUSTODIAN), place.hospital.ward.vault
        tables.put(
            USES, {bytes.fromhex("fb9bce8250b2a7f62f878a186566b4ac"): bytes.fromhex("4116e17fcd8ea762") + bytes(16)}
        )  # Ben's Encounter/3
        index = another_service(place, tables)
        assert (await shared(index), await shared(index, BEN)) == (NAMES[::2], NAMES[:2])
        (taken,) = await place.custodian.take_in(bundle(finding("5", **about("ben"))), [("ben", BEN)])
        sealed = vault.sealed_manifest(taken.ref.batch_id)
        file = tmp_path / "vault" / "manifests" / taken.ref.batch_id.hex()
        file.write_bytes(sealed[:-1] + bytes([sealed[-1] ^ 1]))
        assert await shared(index) is None
        file.write_bytes(sealed)
        assert await shared(index) == NAMES[::2]
        tables.put(PROGRESS, {b"": b"\2"})
        assert await shared(index) is None


@pytest.mark.slow
async def test_a_partner_cannot_find_out_whose_a_hidden_record_is_or_who_has_a_chart(tmp_path, nursery):
    async with two_charts(tmp_path, readers=("ann",)) as place:
        ben = {"resourceType": "Patient", "id": "ben"}
        visit = {"resourceType": "Encounter", "id": "a1" * 16, **about("ben")}
        await place.custodian.take_in(bundle(ben, visit, finding("5", **about("ben"))), [("ben", BEN)])

        async def ask(gateway, pid, reader=PHYSICIAN.signing):
            links = VaultConnectionPool(nursery, place.hospital.ward.chain.chain, gateway)
            asked = question(pid, ("Encounter/2", "Observation/5", "Patient/ben", f"Encounter/{visit['id']}"))
            return (await links.ask(place.custodian.address, asked, SharedIdsReply, reader)).names

        assert await ask(PARTNER, PID) == ("Observation/5",)
        assert await ask(PARTNER, BEN) == await ask(PARTNER, id16("nobody")) == ("Encounter/2", "Observation/5")
        with pytest.raises(Rejected) as refused:
            await ask(STRANGER, PID, None)
        assert refused.value.code is Code.E_ROLE


@pytest.mark.slow
@pytest.mark.parametrize("is_indexed", [True, False])
async def test_an_erased_id_stays_taken_but_no_longer_leads_to_its_patient(tmp_path, is_indexed):
    async with two_charts(tmp_path, ("north", "north")) as place:
        tables, store = Tables(tmp_path / "office.db", CUSTODIAN), place.hospital.ward.vault.store
        vault, index = Vault(store, CUSTODIAN.box, index=IndexSettings(tables)), another_service(place, tables)
        assert not is_indexed or await shared(index) == ("Encounter/1",)
        (manifest,) = vault.chart(PID)
        names = ("Encounter/2", "Practitioner/1")
        gone = tuple(one.index for one in manifest.entries if f"{one.resource_type}/{one.fhir_id}" in names)
        order = EraseOrder(id16("erasure"), PID, manifest.custodian, (ErasedPart(manifest.batch_id, gone),), ())
        list(erase_in_vault(order, vault, CUSTODIAN, Patient(PID, CUSTODIAN.box.public)))
        assert (await index.answer(PHYSICIAN.account, question(BEN, names), is_partner=False)).names == names[:1]
        with tables.reading() as rows:
            assert IdRows(rows).uses(names)["Encounter/2"].chart == VARIOUS


@pytest.mark.slow
async def test_services_share_the_work_and_repeat_what_a_crash_has_left_half_done(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:
        first, second, third = (another_service(place, Tables(tmp_path / "office.db", CUSTODIAN)) for _ in range(3))

        def crash(*_):
            raise StoreError("the connection is lost")

        async def check(index):
            assert await shared(index) == ("Encounter/1",)

        monkeypatch.setattr(record_ids, "PATIENCE_S", 600)
        with monkeypatch.context() as patch:
            patch.setattr(IdRows, "note_indexed", crash)
            assert await shared(first) is None
        async with trio.open_nursery() as nursery:
            for index in (second, third):
                nursery.start_soon(check, index)
        await check(first)


@pytest.mark.slow
async def test_a_lookup_does_not_wait_while_the_index_is_being_built(tmp_path, monkeypatch):
    async with two_charts(tmp_path) as place:
        index, replies = another_service(place, Tables(tmp_path / "office.db", CUSTODIAN)), []
        rounds = [False, True]

        def catch_up():
            if is_done := rounds.pop(0):
                replies.append(trio.from_thread.run(shared, index))
            return is_done

        with monkeypatch.context() as patch:
            patch.setattr(index, "_catch_up", catch_up)
            await index._build()
        assert (replies, await shared(index)) == ([None], ("Encounter/1",))
