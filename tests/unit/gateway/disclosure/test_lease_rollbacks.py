"""A lease is closed with all its answers or not at all, whatever has happened to the database."""

from contextlib import ExitStack

import pytest

from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.stores import Stores
from p2pledger.home.store_settings import Location
from p2pledger.service.database import admin
from p2pledger.service.database.continuity import FailoverWatch
from p2pledger.service.database.restores import BackupMark
from p2pledger.service.database.store import Store
from tests.support.postgres import PostgresServer, wait_until
from tests.unit.gateway.disclosure.test_lease_chains import OTHER, begin
from tests.unit.gateway.stores import KEYS, LEASE, detail


def process_on(store):
    return DetailQueue(Stores(store), None)


def store_in(folder, server=None):
    return Store(Location(folder / "gateway.db", server, "wal", detects_restores=True), KEYS)


async def closed_by(process):
    """Seal all leases, and return the number of answers in each close."""
    store = process.chains.stores.main
    await process.seal(chains.open_leases(store), store)
    return {one.close.access_id: one.close.answers for one in chains.ended_leases(store)}


@pytest.mark.parametrize("is_accepted", [False, True])
async def test_a_backups_open_leases_are_never_closed_but_later_ones_are(tmp_path, is_accepted, monkeypatch):
    monkeypatch.setattr(chains, "VOUCHING_S", 0)
    store = store_in(tmp_path)
    await begin(process_on(store), LEASE)
    with store.transaction() as rows:
        rows.add_backup_mark(BackupMark(1, 1))
    if is_accepted:
        admin.accept_restore(store.location)
    await begin(restarted := process_on(store), OTHER)
    await restarted.keep([detail(1, OTHER)])
    assert await closed_by(restarted) == {OTHER: 1}
    assert chains.open_leases(store) == []


@pytest.mark.system
async def test_after_a_lossy_failover_only_the_owner_closes_and_only_what_is_whole(tmp_path):
    with PostgresServer.create() as primary, primary.standby() as standby:
        owner = process_on(store := store_in(tmp_path, primary.new_store()))
        await begin(owner, LEASE, OTHER)
        await owner.keep([detail(1, LEASE, OTHER)])
        primary.configure(synchronous_standby_names="")
        standby.stop()
        await owner.keep([detail(2)])
        standby.take_over(primary)
        await owner.keep([detail(3)])
        assert await closed_by(process_on(store)) == {} and not admin.state_of(store.location)[1]
        assert await closed_by(owner) == {OTHER: 1}
        assert chains.open_leases(store) == [] and admin.state_of(store.location)[1]


@pytest.mark.system
@pytest.mark.parametrize("promoted", ["the only standby", "one of two", "a former standby"])
async def test_a_dead_gateways_lease_is_closed_only_after_a_failover_that_was_seen_to_be_clean(tmp_path, promoted):
    with PostgresServer.create() as primary, primary.standby() as standby, ExitStack() as further:
        owner = process_on(store := store_in(tmp_path, primary.new_store()))
        await begin(owner, LEASE)
        if promoted != "the only standby":
            further.enter_context(primary.standby())
            wait_until(lambda: primary.sql("SELECT count(*) FROM pg_stat_replication") == [(2,)], "both standbys")
        if promoted == "a former standby":
            standby.stop()
        watch = FailoverWatch(store)
        for number in range(2):
            await owner.keep([detail(number)])
            watch.look()
        standby.stop()
        standby.take_over(primary)
        watch.look()
        assert await closed_by(process_on(store)) == ({LEASE: 2} if promoted == "the only standby" else {})
