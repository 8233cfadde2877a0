"""Every database has a format number. Earlier formats are upgraded whole, and later ones are refused."""

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import closing
from dataclasses import replace
from pathlib import Path

import pytest
import sqlalchemy as sa

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import UnusableStore
from p2pledger.service.database import admin
from p2pledger.service.database.queues import Batch, NewItem
from p2pledger.service.database.sql.database import driver_for
from p2pledger.service.database.sql.schema import FORMAT, describe
from p2pledger.service.database.sql.sqlite import SqliteConnection
from p2pledger.service.database.sql.statements import Statement
from p2pledger.service.database.store import Store
from tests.support.custodian.database_processes import forked
from tests.unit.service.database.conftest import KEYS

RELEASED = (
    "CREATE TABLE IF NOT EXISTS entries (name BLOB PRIMARY KEY, kind TEXT, value BLOB) WITHOUT ROWID",
    "CREATE INDEX IF NOT EXISTS kinds ON entries (kind)",
)
"""What release 0.3.0 runs whenever it opens a file."""


def put_as_released(file, name, value):
    key = KEYS.hashed("cards", name)
    for statement in RELEASED:
        file.execute(statement)
    row = key, "cards", KEYS.seal(name, value, key)
    file.execute("INSERT OR REPLACE INTO entries (name, kind, value) VALUES (?, ?, ?)", row)


@pytest.fixture
def released(tmp_path):
    """A connection of release 0.3.0 to a file with one row."""
    with closing(sqlite3.connect(tmp_path / "office.db", isolation_level=None)) as file:
        put_as_released(file, b"ann", b"old")
        yield file


def differences(location):
    """Return how a database differs from the tables that the code describes."""
    from alembic.autogenerate import compare_metadata
    from alembic.migration import MigrationContext

    dialect, driver = ("postgresql", "+psycopg") if location.server else ("sqlite", "")
    with closing(driver_for(location).open()) as connection:
        engine = sa.create_engine(f"{dialect}{driver}://", creator=lambda: connection.raw, poolclass=sa.StaticPool)
        with engine.connect() as bound:
            found = compare_metadata(MigrationContext.configure(bound), describe(dialect))
    return [
        one
        for one in found
        if (dialect, one[0], getattr(one[-1], "name", "")) != ("sqlite", "add_table", "backup_marks")
    ]


@pytest.mark.slow
def test_a_new_database_has_the_described_tables(store):
    store.check()
    assert differences(store.location) == []
    assert admin.upgrade(store.location) == (FORMAT, FORMAT)


@pytest.mark.slow
def test_a_file_of_0_3_0_upgrades_itself_while_that_release_goes_on_using_it(tmp_path, released):
    store = Store(Location(tmp_path / "office.db"), KEYS)
    store.put("cards", {b"ben": b"new"})
    store.queue("details").append([b"detail"])
    put_as_released(released, b"eve", b"later")
    assert dict(store.all("cards")) == {b"ann": b"old", b"ben": b"new", b"eve": b"later"}
    ((sealed,),) = released.execute("SELECT value FROM entries WHERE name = ?", (key := KEYS.hashed("cards", b"ben"),))
    assert KEYS.open(sealed, key, "") == (b"ben", b"new")
    assert released.execute("PRAGMA journal_mode").fetchone() == ("delete",), "a copy of the file alone must be whole"
    assert differences(store.location) == []


@pytest.mark.slow
def test_an_upgrade_that_is_killed_before_its_commit_changes_nothing(tmp_path, released):
    location, before = Location(tmp_path / "office.db"), [*released.iterdump()]
    released.close()

    def upgrade():
        commit = SqliteConnection.commit
        SqliteConnection.commit = lambda one: (
            os.kill(os.getpid(), signal.SIGKILL) if one.has_table("items") else commit(one)
        )
        admin.upgrade(location)

    with forked(upgrade) as child:
        child.join(120)
        assert child.exitcode == -signal.SIGKILL
    with closing(sqlite3.connect(location.file)) as file:
        assert [*file.iterdump()] == before
    assert admin.upgrade(location) == (0, FORMAT)
    assert dict(Store(location, KEYS).all("cards")) == {b"ann": b"old"}


def test_a_recorded_store_of_format_1_keeps_its_meaning(tmp_path, clock):
    with closing(sqlite3.connect(tmp_path / "own.db")) as file:
        file.executescript(Path(__file__).with_name("format_1.sql").read_text())
    assert_recorded_rows(Store(Location(tmp_path / "own.db"), KEYS, clock), clock)


@pytest.mark.system
def test_a_recorded_schema_of_format_1_keeps_its_meaning(postgres, tmp_path, clock):
    location = Location(tmp_path / "own.db", postgres.new_schema("recorded"))
    postgres.sql("SET ROLE recorded;" + Path(__file__).with_name("format_1_postgres.sql").read_text())
    assert admin.upgrade(location) == (1, FORMAT)
    assert differences(location) == []
    assert_recorded_rows(Store(location, KEYS, clock), clock)


def assert_recorded_rows(store, clock):
    assert (store.get("cards", b"ann"), store.get("sessions", b"ben")) == (b"card", b"session")
    clock.now_s += 60
    with store.reading() as rows:
        assert (rows.get("sessions", b"ben"), rows.counter("counters", b"openings")) == (None, 7)
    assert store.queue("details").append_batches([Batch([NewItem(b"next", b"ann")], [b"lease"])]) == [True]
    assert [item.value for item in store.queue("details").peek(b"ann")] == [b"detail", b"next"]


def test_a_later_format_is_refused_and_left_alone(location, request):
    if location.server:
        location = replace(location, server=request.getfixturevalue("postgres").new_store())
    with closing(driver_for(location).open()) as connection:
        connection.run(Statement(f"UPDATE store_format SET version_num = '{FORMAT + 1}'", is_change=True))
    for use in (Store(location, KEYS).check, lambda: admin.upgrade(location)):
        with pytest.raises(UnusableStore, match=f"has format {FORMAT + 1}.*Install a newer release"):
            use()


@pytest.mark.system
def test_a_service_never_creates_tables_on_a_server(postgres, tmp_path):
    store = Store(Location(tmp_path / "own.db", postgres.new_schema()), KEYS)
    with pytest.raises(UnusableStore, match="p2pledger store upgrade"):
        store.get("cards", b"ann")
    assert postgres.sql("SELECT 1 FROM pg_tables WHERE schemaname = %s", store.location.server.schema) == []
    assert admin.upgrade(store.location) == (0, FORMAT)
    assert store.get("cards", b"ann") is None and not [*tmp_path.iterdir()]


@pytest.mark.slow
def test_sqlalchemy_is_loaded_only_to_open_a_store_and_alembic_only_to_upgrade_one(tmp_path):
    script = """
import pathlib, sys
import p2pledger.node.node, p2pledger.node.home.backup, p2pledger.custodian.daemon, p2pledger.gateway.wiring
from p2pledger.custodian.service.database import Custodian, Tables
loaded = lambda: print(*(name for name in ("sqlalchemy", "alembic", "psycopg") if name in sys.modules))
loaded()
for _ in range(2):
    Tables(pathlib.Path(sys.argv[1]), Custodian.of_box_seed(bytes(16), bytes(32))).put("cards", {b"ann": b""})
loaded()
"""
    assert subprocess.check_output([sys.executable, "-c", script, tmp_path / "office.db"]) == b"\nsqlalchemy\n"


@pytest.mark.parametrize("journal", ["rollback", "wal"])
def test_every_commit_to_a_file_is_synced(tmp_path, journal):
    """SQLite's level 2 is FULL. At level 1, a power cut can undo the last commits to a write-ahead log."""
    with Store(Location(tmp_path / "own.db", journal=journal), KEYS).connect() as connection:
        assert connection.run(Statement("PRAGMA synchronous", is_change=False)) == [(2,)]
