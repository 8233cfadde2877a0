"""A server that has lost commits counts as restored, whoever restored it. One that has lost none does not."""

from dataclasses import replace

import pytest

from p2pledger.home.store_settings import Location
from p2pledger.service.database import admin
from p2pledger.service.database.move import move_to_files
from p2pledger.service.database.restores import UNKNOWN_AGE
from p2pledger.service.database.store import Store
from tests.support.postgres import PostgresServer
from tests.unit.service.database.conftest import KEYS
from tests.unit.service.database.test_move import folder_at, opened, quiet, without_url

pytestmark = pytest.mark.system


def machine(folder, server):
    folder.mkdir(exist_ok=True)
    return Store(Location(folder / "office.db", server, detects_restores=True), KEYS)


def is_restored(store):
    with store.reading() as rows:
        assert rows.backup_mark() in (None, UNKNOWN_AGE)
        return rows.backup_mark() is not None


def test_a_dump_is_noticed_even_by_a_machine_that_has_never_seen_the_server(postgres, tmp_path):
    server = postgres.new_store()
    machine(tmp_path / "lost", server).put("cards", {b"ann": b"card"})
    postgres.sql(f"VACUUM (FULL, FREEZE) {server.schema}.revision")
    assert not is_restored(machine(tmp_path / "second", server))
    postgres.restore(postgres.dump(server.schema))
    new = machine(tmp_path / "new", server)
    assert is_restored(new) and new.get("cards", b"ann") == b"card"
    new.put("cards", {b"ben": b"card"})
    assert is_restored(machine(tmp_path / "second", server))
    admin.accept_restore(new.location)
    assert not is_restored(new) and not is_restored(machine(tmp_path / "second", server))


def test_a_restore_is_still_noticed_after_a_move(postgres, tmp_path):
    folder = folder_at(tmp_path, postgres.new_store())
    opened(folder).put("cards", {b"ann": b"card"})
    postgres.restore(postgres.dump(folder.server.schema))
    move_to_files(folder, quiet)
    assert is_restored(opened(without_url(folder)))


def test_a_failover_counts_as_a_restore_only_if_the_standby_lagged(tmp_path):
    with PostgresServer.create() as first:
        server = first.new_store()

        def on(host, name):
            return machine(
                tmp_path / name, replace(server, url=server.url.replace(f":{first.port}/", f":{host.port}/"))
            )

        with first.standby() as second:
            for name in ("writer", "unaware", "writer"):
                on(first, name).put("cards", {name.encode(): b"card"})
            first.stop()
            second.promote()
            assert not any(is_restored(on(second, name)) for name in ("writer", "unaware", "reader"))

            with second.standby() as third:
                on(second, "writer").put("cards", {b"ann": b"replicated"})
                third.stop()
                second.configure(synchronous_standby_names="")
                on(second, "writer").put("cards", {b"ann": b"lost"})
                assert not is_restored(on(second, "reader"))
                second.stop()
                third.start()
                third.promote()
                for number in range(3):  # These commits take the revision past the lost one.
                    on(third, "unaware").put("cards", {b"ben": b"%d" % number})
                assert on(third, "reader").get("cards", b"ann") == b"replicated"
                assert is_restored(on(third, "writer")) and is_restored(on(third, "reader"))
                on(third, "reader").put("cards", {b"eve": b"card"})
                assert is_restored(on(third, "unaware"))
