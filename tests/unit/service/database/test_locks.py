"""Locks exclude each other and single jobs run once, in both databases and under a virtual clock."""

import os
import signal
import time

import pytest
import trio

from p2pledger.custodian.service.database import Tables
from p2pledger.home.store_settings import Location
from p2pledger.service.database import lock_rows
from p2pledger.service.database.errors import LockBusy, LockLost, StoreUnreachable
from p2pledger.service.database.file_locks import FileLocks
from p2pledger.service.database.store import Store
from tests.support.custodian.database_processes import FORK, forked, has_succeeded
from tests.support.custodian.stage import CUSTODIAN
from tests.support.postgres import wait_until
from tests.unit.service.database.conftest import KEYS


async def test_no_update_is_lost_and_nothing_is_left(location, autojump_clock):
    services, count = [Store(location, KEYS) for _ in range(3)], 0

    async def add(store):
        nonlocal count
        async with store.locks.hold("cards", b"ann", wait_s=float("inf")):
            before = count
            await trio.sleep(0.01)
            count = before + 1

    async with trio.open_nursery() as nursery:
        for store in services * 5:
            nursery.start_soon(add, store)
    assert count == 15 and not [*location.file.parent.glob("*-locks/*")]
    async with services[0].locks.hold("cards", b"ann", wait_s=0):
        pass


async def test_a_hung_holder_blocks_only_its_own_name_and_not_for_ever(location, autojump_clock):
    hung, other = (Store(location, KEYS).locks for _ in range(2))
    async with hung.hold("cards", b"ann"), other.hold("cards", b"ben"), other.hold("staff", b"ann"):
        for locks, wait_s in ((other, 5), (other, 0), (hung, 0)):
            with pytest.raises(LockBusy, match="cards"):
                async with locks.hold("cards", b"ann", wait_s):
                    pytest.fail("both hold the lock")


async def test_a_single_job_passes_on_when_its_process_stops_and_restarts_after_an_outage(location, autojump_clock):
    runs, has_started, is_first_stopped = [], trio.Event(), False

    async def first():
        has_started.set()
        await trio.sleep_forever()

    async def second():
        runs.append(is_first_stopped)
        if len(runs) == 1:
            raise ExceptionGroup("from a nursery", [StoreUnreachable("down")])

    async with trio.open_nursery() as outer, trio.open_nursery() as inner:
        inner.start_soon(Store(location, KEYS).locks.run_single, "sender", first)
        await has_started.wait()
        outer.start_soon(Store(location, KEYS).locks.run_single, "sender", second)
        await trio.sleep(10)
        is_first_stopped = True
        inner.cancel_scope.cancel()
    assert runs == [True, True]


async def test_a_single_job_does_not_hide_other_errors(store):
    async def job():
        raise ValueError("a bug")

    with pytest.raises(ValueError, match="a bug"):
        await store.locks.run_single("sender", job)


def hold_for_ever(store, is_holding):
    async def hold():
        async with store.locks.hold("sender"):
            is_holding.set()
            await trio.sleep_forever()

    trio.run(hold)


def can_take(store):
    async def take():
        async with store.locks.hold("sender", wait_s=0):
            return True

    try:
        return trio.run(take)
    except LockBusy:
        return False


def test_the_lock_of_a_killed_process_is_free_at_once_in_a_file_and_soon_on_a_server(store, monkeypatch):
    monkeypatch.setattr(lock_rows, "LIFETIME_S", 3.0)
    with forked(hold_for_ever, store, is_holding := FORK.Event()):
        assert is_holding.wait(60) and not can_take(store)
    if store.is_shared:
        wait_until(lambda: can_take(store), "the lock")
    assert can_take(store)


async def test_a_file_lock_has_the_name_that_release_0_3_0_gives_it(tmp_path):
    async with Tables(tmp_path / "office.db", CUSTODIAN).locks.hold("cards", b"ann"):
        assert [path.name for path in (tmp_path / "office.db-locks").iterdir()] == ["d6b45232037ccc4336720847c24d59bd"]
        with pytest.deprecated_call():
            from p2pledger.custodian.service.locks import ServiceLocks
        assert ServiceLocks is FileLocks


@pytest.mark.system
class TestOnAServer:
    @pytest.fixture
    def location(self, on_server) -> Location:
        return on_server

    @pytest.fixture
    def change_locks(self, postgres, location):
        def change(assignment):
            where = "WHERE starts_with(kind, %s) RETURNING until_ms"
            return postgres.sql(f"UPDATE {location.server.schema}.locks SET {assignment} {where}", location.name)

        return change

    async def test_a_holder_that_blocks_its_event_loop_keeps_its_lock(self, store, change_locks):
        async with store.locks.hold("sender"):
            first = change_locks("token = token")
            wait_until(lambda: change_locks("token = token") > first, "a renewal")
            store.put("cards", {b"ann": b"card"})
        assert change_locks("token = token") == []

    async def test_nothing_is_written_under_a_lock_that_another_process_has_taken(self, store, change_locks):
        queue = store.queue("details")
        with pytest.raises(LockLost):
            async with store.locks.hold("sender"):
                await trio.to_thread.run_sync(queue.append, [b"in time"])
                change_locks("token = 'other'")
                for write in (lambda: store.put("cards", {b"ann": b""}), lambda: queue.append([b"late"])):
                    with trio.CancelScope(shield=True), pytest.raises(LockLost):
                        await trio.to_thread.run_sync(write)
                await trio.sleep_forever()
        assert (store.count("cards"), queue.count(), len(change_locks("token = token"))) == (0, 1, 1)
        store.put("cards", {b"ann": b"outside the lock"})

    async def test_a_holder_is_cancelled_when_a_renewal_finds_its_lock_gone(self, store, change_locks):
        with pytest.raises(LockLost):
            async with store.locks.hold("sender"):
                change_locks("token = 'other'")
                await trio.sleep_forever()

    async def test_a_holder_is_cancelled_while_its_renewal_hangs(self, store, postgres, monkeypatch):
        monkeypatch.setattr(lock_rows, "LIFETIME_S", 1.0)
        monkeypatch.setattr(lock_rows.LockRow, "_release", lambda _: pytest.fail("this would hang too"))
        with postgres.connect() as blocker, pytest.raises(LockLost):
            async with store.locks.hold("sender"):
                with blocker.transaction():
                    blocker.execute(f"LOCK {store.location.server.schema}.locks")
                    began_s = time.monotonic()
                    await trio.sleep_forever()
        assert time.monotonic() - began_s < store.location.server.timeout_s / 2, "the renewal has not timed out yet"

    def test_a_frozen_holder_loses_its_lock_and_cannot_write_when_it_wakes(self, store, monkeypatch):
        monkeypatch.setattr(lock_rows, "LIFETIME_S", 1.0)
        is_holding = FORK.Event()

        async def write_after_a_freeze():
            with pytest.raises(LockLost):
                async with store.locks.hold("sender"):
                    is_holding.set()
                    os.kill(os.getpid(), signal.SIGSTOP)
                    store.put("cards", {b"ann": b"stale"})

        with forked(trio.run, write_after_a_freeze) as child:
            assert is_holding.wait(60)
            os.waitid(os.P_PID, child.pid, os.WSTOPPED)
            wait_until(lambda: can_take(store), "the lock")
            os.kill(child.pid, signal.SIGCONT)
            assert has_succeeded(child)
        assert store.count("cards") == 0


async def test_asking_whether_a_file_lock_is_held_writes_nothing(tmp_path):
    holder, watcher = FileLocks(tmp_path / "db"), FileLocks(tmp_path / "db")
    assert not watcher.is_held("copy") and not [*tmp_path.iterdir()]
    async with holder.hold("copy"):
        assert watcher.is_held("copy") and not watcher.is_held("other")
    assert not watcher.is_held("copy")
