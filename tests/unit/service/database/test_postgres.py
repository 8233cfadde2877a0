"""What only a server has: roles, passwords, outages and failovers."""

import os
import signal
import traceback
from concurrent.futures import ThreadPoolExecutor
from contextlib import nullcontext
from dataclasses import replace
from threading import Event

import pytest

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import ConfigError, StoreError, UnusableStore
from p2pledger.service.database import admin
from p2pledger.service.database.errors import CommitUnknown, StoreUnavailable, StoreUnreachable
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.queues import Batch, NewItem
from p2pledger.service.database.sql.statements import Statement
from p2pledger.service.database.store import Store
from tests.support.custodian.database_processes import FORK, forked, has_succeeded
from tests.support.postgres import PostgresServer, wait_until
from tests.unit.service.database.conftest import KEYS

pytestmark = pytest.mark.system


def with_server(location, **changes):
    return Store(replace(location, server=replace(location.server, **changes)), KEYS)


def succeeds(call):
    """Retry as a service does. With the short timeouts here, a busy machine may make any call fail."""

    def attempt():
        try:
            call()
        except StoreUnavailable:
            return False
        return True

    wait_until(attempt, "the store")


def test_the_role_of_a_gateway_cannot_read_the_rows_of_a_custodian(postgres, on_server):
    Store(on_server, KEYS).put("cards", {b"ann": b"card"})
    own, custodians = postgres.new_store(), on_server.server.schema
    gateway = Store(replace(on_server, server=own), KEYS)
    assert gateway.get("cards", b"ann") is None and admin.server_status(own).other_schemas == ()
    with pytest.raises(StoreError, match="permission denied"), gateway.connect() as connection:
        connection.run(Statement(f"SELECT * FROM {custodians}.entries", is_change=False))
    misdirected = with_server(gateway.location, schema=custodians)
    with pytest.raises(UnusableStore, match="no tables that this role may use"):
        misdirected.get("cards", b"ann")
    with pytest.raises(StoreError, match="cannot be upgraded"):
        admin.upgrade(misdirected.location)
    postgres.sql(f"GRANT USAGE ON SCHEMA {custodians} TO {own.schema}")
    status = admin.server_status(own)
    assert (status.other_schemas, status.stores, status.is_encrypted) == ((custodians,), (on_server.name,), False)


def test_a_role_that_may_create_schemas_gets_its_own(postgres, on_server):
    server = postgres.new_schema()
    location = replace(on_server, server=replace(server, schema=f"{server.schema}_new"))
    with pytest.raises(StoreError, match="permission denied for database"):
        admin.upgrade(location)
    postgres.sql(f"GRANT CREATE ON DATABASE postgres TO {server.schema}")
    admin.upgrade(location)
    Store(location, KEYS).check()


def test_other_keys_are_refused_instead_of_finding_an_empty_store(on_server):
    Store(on_server, KEYS).put("cards", {b"ann": b"card"})
    with pytest.raises(UnusableStore, match="other keys"):
        Store(on_server, StoreKeys.derive(bytes(32), "other")).get("cards", b"ann")


def test_the_password_comes_from_a_file_or_the_environment_and_is_never_shown(on_server, tmp_path, monkeypatch):
    password, file = on_server.server.password_file.read_text().strip(), tmp_path / "password"
    store = with_server(on_server, password_file=file)
    with pytest.raises(UnusableStore, match="password_file"):
        store.check()
    file.write_text(f"{password}-mistyped")
    with pytest.raises(StoreUnreachable, match="password authentication failed") as refused:
        store.check()
    report = traceback.TracebackException(refused.type, refused.value, refused.tb.tb_next, capture_locals=True)
    assert password not in "".join(report.format()) + repr(store) and refused.value.__context__ is None
    file.write_text(password)
    store.check()
    monkeypatch.setenv("PGPASSWORD", password)
    with_server(on_server, password_file=None).check()


def test_a_url_that_libpq_does_not_understand_is_refused(on_server):
    with pytest.raises(ConfigError, match="sslmood"):
        with_server(on_server, url=f"{on_server.server.url}?sslmood=require")


def test_commits_are_durable_whatever_the_defaults_of_the_role(postgres, on_server):
    server = postgres.new_store()
    postgres.sql(f"ALTER ROLE {server.schema} SET synchronous_commit = off")
    with Store(replace(on_server, server=server), KEYS).connect() as connection:
        assert connection.run(Statement("SHOW synchronous_commit", is_change=False)) == [("on",)]


def test_many_and_large_rows_make_the_round_trip(on_server):
    store, rows = (
        Store(on_server, KEYS),
        {b"%d" % number: b"row" for number in range(2_500)} | {b"large": bytes(3 << 20)},
    )
    store.put("cards", rows)
    assert dict(store.all("cards")) == store.get_many("cards", rows) == rows


def test_a_writer_waits_longer_for_the_write_lock_than_a_statement_may_take(postgres, on_server):
    patient, hasty, attempts = Store(on_server, KEYS), with_server(on_server, timeout_s=2), set()

    def has_tried_thrice():
        attempts.update(postgres.sql("SELECT xact_start FROM pg_stat_activity WHERE wait_event = 'advisory'"))
        return len(attempts) >= 3

    with ThreadPoolExecutor(1) as threads:
        with patient.transaction() as rows:
            rows.put("cards", {b"ann": b"first"})
            waiting = threads.submit(hasty.put, "cards", {b"ann": b"second"})
            wait_until(lambda: waiting.done() or has_tried_thrice(), "the second writer")
        waiting.result()
    assert patient.get("cards", b"ann") == b"second"


def test_a_process_that_freezes_in_a_transaction_lets_go_and_commits_nothing(on_server):
    store, is_inside = Store(on_server, KEYS), FORK.Event()

    def freeze():
        with pytest.raises(StoreUnavailable), with_server(on_server, timeout_s=1).transaction() as rows:
            rows.put("cards", {b"ann": b"stale"})
            is_inside.set()
            os.kill(os.getpid(), signal.SIGSTOP)

    with forked(freeze) as child:
        assert is_inside.wait(60)
        os.waitid(os.P_PID, child.pid, os.WSTOPPED)
        store.put("cards", {b"ann": b"fresh"})
        os.kill(child.pid, signal.SIGCONT)
        assert has_succeeded(child)
    assert store.get("cards", b"ann") == b"fresh"


def test_a_seal_and_a_later_item_of_the_group_wait_for_an_append_under_way(postgres, on_server):
    store = Store(on_server, KEYS)
    queue = store.queue("details")
    queue.open([b"lease"])
    with ThreadPoolExecutor(2) as threads:
        with store.transaction() as rows:
            rows.queue("details").append_batches([Batch([NewItem(b"first", b"ann")], [b"lease"])])
            later = [threads.submit(queue.seal, [b"lease"]), threads.submit(queue.append, [b"second"], b"ann")]
            wait_until(lambda: len(postgres.sql("SELECT 1 FROM pg_locks WHERE NOT granted")) == 2, "both to wait")
        assert [one.result() for one in later] == [None, None]
    assert [item.value for item in queue.peek()] == [b"first", b"second"]


@pytest.mark.parametrize("is_sealed", [False, True])
def test_a_lone_item_gets_its_id_and_checks_its_lease_only_after_its_wait(postgres, on_server, is_sealed):
    """A lone item has a statement of its own. It must not lock the lease while it waits, or the seal would deadlock."""
    store = Store(on_server, KEYS)
    queue = store.queue("details")
    queue.open([b"lease"])
    with ThreadPoolExecutor(1) as threads:
        with store.transaction() as rows:
            rows.queue("details").append([b"first"], b"ann")
            lone = threads.submit(queue.append_batches, [Batch([NewItem(b"lone", b"ann")], [b"lease"])])
            wait_until(lambda: postgres.sql("SELECT 1 FROM pg_locks WHERE NOT granted"), "the lone item to wait")
            rows.queue("details").append([b"second"], b"ann")
            rows.queue("details").seal([b"lease"] if is_sealed else [])
        assert lone.result() == [not is_sealed]
    assert [item.value for item in queue.peek()] == [b"first", b"second", *([] if is_sealed else [b"lone"])]


def test_a_store_outlasts_a_restart_a_silent_standby_and_a_failover_from_a_frozen_primary(tmp_path):
    with PostgresServer.create() as primary:
        location = Location(tmp_path / "own.db", primary.new_store())
        calm = Store(location, KEYS)
        calm.put("cards", {b"ann": b"before the restart"})
        primary.stop()
        with pytest.raises(StoreUnreachable, match="cannot reach") as failure:
            calm.put("cards", {b"ann": b"during the outage"})
        assert not isinstance(failure.value, CommitUnknown)
        primary.start()
        assert calm.get("cards", b"ann") == b"before the restart"
        primary.stop()
        primary.start()
        assert calm.count("cards") == 1, "a connection that was closed while it was idle is not used"

        with primary.standby() as standby:
            hosts = f"127.0.0.1:{standby.port},127.0.0.1:{primary.port}"
            store = with_server(location, url=f"postgresql://{location.server.schema}@{hosts}/postgres", timeout_s=1)
            succeeds(lambda: store.put("cards", {b"ben": b"acknowledged"}))
            assert admin.server_status(location.server).has_synchronous_standby

            for write in (
                lambda: store.queue("details").append([b"detail"]),
                lambda: store.put("cards", {b"eve": b""}),
            ):
                succeeds(store.require_up)
                standby.freeze()
                with pytest.raises(CommitUnknown):
                    write()
                for _ in range(3):
                    succeeds(store.check)
                    with pytest.raises(StoreUnreachable, match="synchronous standby is down"):
                        write()
                stranded = primary.sql("SELECT count(*) FROM pg_stat_activity WHERE wait_event = 'SyncRep'")
                assert stranded == [(2,)], "the first write and the first probe"
                standby.thaw()
            wait_until(lambda: (calm.queue("details").count(), calm.count("cards")) == (1, 3), "the commits")

            succeeds(store.check)
            primary.freeze()
            with pytest.raises(StoreUnreachable, match="no answer"):
                store.get("cards", b"ben")
            standby.promote()
            succeeds(lambda: store.put("cards", {b"ida": b"after the failover"}))
            assert standby.sql(f"SELECT count(*) FROM {location.server.schema}.entries") == [(4,)]


def test_during_an_outage_only_one_thread_waits_for_the_server(on_server, monkeypatch):
    from p2pledger.service.database.sql.postgres import PostgresDriver

    store, is_probing, may_go_on = with_server(on_server, timeout_s=59), Event(), Event()
    connect = PostgresDriver._connect

    def connect_slowly(*arguments):
        is_probing.set()
        assert may_go_on.wait(60)
        return connect(*arguments)

    monkeypatch.setattr(PostgresDriver, "_connect", connect_slowly)
    store._database._driver.note_failure("no answer")
    with ThreadPoolExecutor(1) as threads:
        probe = threads.submit(store.check)
        assert is_probing.wait(60)
        with pytest.raises(StoreUnreachable, match="no answer"):
            store.check()
        may_go_on.set()
        probe.result()
    store.check()


def test_a_full_disk_is_an_outage_until_a_probe_commits_and_probes_leave_nothing(postgres, on_server):
    store = Store(replace(on_server, server=postgres.new_store()), KEYS)
    store.put("cards", {b"ann": b"card"})
    with postgres.full_disk(store.location.server.schema):
        for call in (lambda: store.put("cards", {b"ben": b""}), store.require_up, lambda: admin.probe(store.location)):
            with pytest.raises(StoreUnreachable, match="No space left"):
                call()
        assert store.get("cards", b"ann") == b"card" and store.has_refused_within(600)
    succeeds(lambda: store.put("cards", {b"ben": b""}))
    with store.connect() as connection:
        assert admin.count_all(connection) == 2


@pytest.mark.parametrize(("mode", "is_round_robin"), [("session", 0), ("transaction", 0), ("transaction", 1)])
def test_pgbouncer_is_refused_unless_it_pools_sessions(postgres, on_server, mode, is_round_robin):
    with postgres.pooler(on_server.server, pool_mode=mode, server_round_robin=is_round_robin) as url:
        refusal = nullcontext() if mode == "session" else pytest.raises(UnusableStore, match="transaction mode")
        with refusal:
            with_server(on_server, url=url).put("cards", {b"ann": b"card"})
    assert Store(on_server, KEYS).count("cards") == (mode == "session")
