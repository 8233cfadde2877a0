"""A vault files results while a replica is down, and the replica gets them when it is back."""

import pytest
import trio

from p2pledger.custodian.erasure.steps import EraseOrder, erase_in_vault
from p2pledger.custodian.ingest.commit import patient_of
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.writes.replica_backlog import ReplicaBacklog, count_uncopied
from p2pledger.health.records.commitments import scope_commit
from p2pledger.health.records.erasure import EraseDecision, ErasedPart, EraseRequest
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.vault import names_of
from tests.support.client.readers import CUSTODIAN
from tests.support.custodian import stage
from tests.support.custodian.vault_stage import Holder, replicas
from tests.support.health.world import PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow


def backlog_of(place):
    hospital = place.hospital
    tables, copies = Tables(hospital.folder / "office.db", CUSTODIAN), hospital.dispatcher._intake.replicas
    return ReplicaBacklog(tables, hospital.ward.vault, copies, lambda: hospital.ledger)


async def test_each_replica_catches_up_and_the_job_fails_until_all_have(tmp_path, monkeypatch):
    tal, see = Holder("Tal", tmp_path), Holder("See", tmp_path)
    async with tal.up(), see.up():
        pass
    monkeypatch.setattr(stage, "Replicas", lambda store, *rest: replicas(store, tal, see, check=rest[-1]))
    async with vault_place(tmp_path, sample=False) as place:
        vault, copies = place.hospital.ward.vault, place.hospital.dispatcher._intake.replicas
        tables = Tables(tmp_path / "office.db", CUSTODIAN)
        refused = await place.ask("POST", "Observation", finding("a"))
        assert refused.status_code == 503 and "vault.copies" in refused.text

        earlier, copies.defer = {*vault.wanted()}, backlog_of(place).add
        assert (await place.ask("POST", "Observation", finding("b", "80 kg"))).status_code == 201
        filed, restarted = {*vault.wanted()} - earlier, backlog_of(place)
        assert count_uncopied(tables) == 1
        async with see.up():
            with pytest.raises(Unavailable, match="1 record batch has not reached every replica: Tal"):
                await restarted.send()
        assert count_uncopied(tables) == 0
        async with tal.up():
            await backlog_of(place).send()  # After a restart, See is not asked again.
        assert {*tal.store().names()} == {*see.store().names()} == filed != set()
        await backlog_of(place).send()  # Nothing waits, so it needs no replica.


async def test_a_frozen_replica_delays_one_write_and_our_own_copy_must_be_intact(tmp_path, autojump_clock):
    own, batch, deferred = MemoryStore(), b"b" * 16, []
    own.put(batch, batch)
    (frozen,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with frozen:
        copies = replicas(own, Holder("Tal", tmp_path, port=frozen.socket.getsockname()[1]))
        copies.defer = lambda batches, _: deferred.extend(batches)
        await copies.keep_new([batch])
        await copies.keep_new([batch])
        with pytest.raises(Rejected):
            await copies.keep_new([b"c" * 16])
    assert (deferred, trio.current_time()) == ([batch, batch], 2.0)


@pytest.mark.parametrize("when", ["before a restore", "while a copy is on its way"])
async def test_a_late_copy_does_not_undo_an_erasure(tmp_path, monkeypatch, when):
    async def decide():
        request = EraseRequest(order.erase_id, PID, "custodian", scope_commit(bytes(32), (manifest.ref(0),)), 1)
        for operation in (request, EraseDecision(order.erase_id, "accept", None, order.parts, bytes(32))):
            await place.hospital.ledger.submit(operation)

    async def overtaken(owner, question):
        if getattr(question, "name", None) == order.names[-1] and not vault.manifest(manifest.batch_id).erased:
            await decide()
            list(erase_in_vault(order, vault, CUSTODIAN, patient))
            for name in order.names:
                tal.store().delete(name)
        return await answer(owner, question)

    tal = Holder("Tal", tmp_path)
    async with tal.up():
        answer = tal.copies.answer
    monkeypatch.setattr(stage, "Replicas", lambda store, *rest: replicas(store, tal, check=rest[-1]))
    async with vault_place(tmp_path, sample=False) as place:
        backlog, patient = backlog_of(place), await patient_of(place.hospital.ledger, PID)
        vault, backlog.replicas.defer = backlog.vault, backlog.add
        await place.take(finding("erased"), finding("kept"))
        (manifest,) = vault.chart(PID)
        parts = (ErasedPart(manifest.batch_id, (0,)),)
        order = EraseOrder(id16("erasure"), PID, CUSTODIAN.organisation, parts, names_of(manifest.entries[0]))
        async with tal.up():
            if when == "before a restore":
                await decide()
                with pytest.raises(Unavailable, match="waits until its erasure"):
                    await backlog.send()
                assert [*tal.store().names()] == []
                list(erase_in_vault(order, vault, CUSTODIAN, patient))
            monkeypatch.setattr(tal.copies, "answer", overtaken)
            await backlog.send()
        assert {*tal.store().names()} == {manifest.batch_id, *names_of(manifest.entries[1])}
        assert tal.store().get(manifest.batch_id) == vault.sealed_manifest(manifest.batch_id)
