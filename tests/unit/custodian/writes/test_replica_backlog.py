"""A vault files results while a replica is down, and the replica gets them when it is back."""

import pytest
import trio

from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.writes.replica_backlog import ReplicaBacklog
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.objects.objects import MemoryStore
from tests.support.client.readers import CUSTODIAN
from tests.support.custodian import stage
from tests.support.custodian.vault_stage import Holder, replicas
from tests.unit.gateway.vaults import finding, vault_place

pytestmark = pytest.mark.slow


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

        earlier, copies.defer = {*vault.wanted()}, ReplicaBacklog(tables, vault, copies).add
        assert (await place.ask("POST", "Observation", finding("b", "80 kg"))).status_code == 201
        filed, restarted = {*vault.wanted()} - earlier, ReplicaBacklog(tables, vault, copies)
        async with see.up():
            with pytest.raises(Unavailable, match="1 record batch has not reached every replica: Tal"):
                await restarted.send()
        async with tal.up():
            await restarted.send()
        assert {*tal.store().names()} == {*see.store().names()} == filed != set()
        await ReplicaBacklog(tables, vault, copies).send()  # Nothing waits, so it needs no replica.


async def test_a_frozen_replica_delays_one_write_and_our_own_copy_must_be_intact(tmp_path, autojump_clock):
    own, batch, deferred = MemoryStore(), b"b" * 16, []
    own.put(batch, batch)
    (frozen,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with frozen:
        copies = replicas(own, Holder("Tal", tmp_path, port=frozen.socket.getsockname()[1]))
        copies.defer = deferred.extend
        await copies.keep_new([batch])
        await copies.keep_new([batch])
        with pytest.raises(Rejected):
            await copies.keep_new([b"c" * 16])
    assert (deferred, trio.current_time()) == ([batch, batch], 2.0)
