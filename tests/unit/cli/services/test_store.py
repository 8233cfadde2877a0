"""The `store` commands, and commands on a home whose store is on a server."""

import json
import os
import sqlite3
from contextlib import closing
from dataclasses import replace

import pytest

from p2pledger.gateway.config import load_config
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.store import store_location
from p2pledger.home.home import Home
from p2pledger.hospital.store_owners import GatewayOwner
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.database.service_stores import service_stores
from p2pledger.service.database.sql.schema import FORMAT
from tests.support.client.town import NAMES, Town, run, said
from tests.support.postgres import environment_of, gateway_environment_of, settings_of

WHERE = Addresses("https://fhir.example/r4", "https://ehr.example", "https://login.example", "a:1", "a:2=b")


def upgraded(*options):
    return [
        (row["before"], row["format"])
        for row in json.loads(run("--output", "json", "store", "upgrade", *options).stdout)
    ]


def test_the_files_of_a_home_are_upgraded_and_none_is_created(town: Town) -> None:
    home = town.home(NAMES[1])
    assert upgraded("--home", home) == []
    with closing(sqlite3.connect(home / f"stand-in-{'ab' * 16}.db")) as file:
        file.execute("CREATE TABLE entries (name BLOB PRIMARY KEY, kind TEXT, value BLOB) WITHOUT ROWID")
    assert [upgraded("--home", home) for _ in range(2)] == [[(0, FORMAT)], [(FORMAT, FORMAT)]]
    assert not (home / "office.db").exists()


@pytest.mark.system
def test_a_home_uses_its_server_once_the_tables_exist(town: Town, postgres, monkeypatch) -> None:
    server = postgres.new_schema()
    for name, value in environment_of(server).items():
        monkeypatch.setenv(name, value)
    table = town.file("people.csv", f"system,value,pid\nurn:mrn,1,{'ab' * 16}\n")
    command = ("identity", "import-identifiers", table, *town.as_organisation())
    assert "p2pledger store upgrade" in said(run(*command, expect=78))
    assert upgraded("--home", town.home(NAMES[0])) == [(0, FORMAT)]
    run(*command)
    assert postgres.sql(f"SELECT 1 FROM {server.schema}.entries") and not (town.home(NAMES[0]) / "office.db").exists()
    status = json.loads(run("store", "status", "--home", town.home(NAMES[0]), "--output", "json").stdout)
    assert (status["format"], status["stores"], status["restored"]) == (FORMAT, ["office"], False)
    monkeypatch.delenv("P2PLEDGER_STORE__URL")
    assert "store.url is not set" in said(run(*command, expect=78))
    assert "store.url is not set" in run("store", "status", "--home", town.home(NAMES[0]), expect=1).stdout


@pytest.mark.system
def test_a_gateway_has_a_schema_of_its_own(postgres, tmp_path) -> None:
    settings = settings_of(postgres.new_schema("p2pledger_gateway")) | {"schema": '""'}
    create(tmp_path, WHERE, b"", bytes(16), {f"store.{name}": value for name, value in settings.items()})
    assert upgraded("--gateway", tmp_path) == [(0, FORMAT)]
    assert postgres.sql("SELECT * FROM p2pledger_gateway.store_format") == [(str(FORMAT),)]


def test_a_gateway_takes_its_own_variables_and_not_those_of_a_home(tmp_path, monkeypatch) -> None:
    create(tmp_path, WHERE, b"", bytes(16), {"store.connections": "4"})
    monkeypatch.setenv("P2PLEDGER_STORE__URL", "postgresql://custodian@db/name")
    assert store_location(tmp_path, load_config(tmp_path)).server is None
    monkeypatch.setenv("P2PLEDGER_GATEWAY_STORE_URL", "postgresql://gateway@db/name")
    monkeypatch.setenv("P2PLEDGER_GATEWAY_STORE_TIMEOUT_S", "9")
    server = store_location(tmp_path, load_config(tmp_path)).server
    assert (server.url, server.timeout_s, server.connections) == ("postgresql://gateway@db/name", 9, 4)
    for name, value in [("URL", "postgresql://gateway:hunter2@db/name"), ("URI", "hunter2"), ("TIMEOUT_S", "hunter2")]:
        with monkeypatch.context() as patch, pytest.raises(ConfigError) as refused:
            patch.setenv(f"P2PLEDGER_GATEWAY_STORE_{name}", value)
            load_config(tmp_path)
        assert name in str(refused.value).upper() and "hunter2" not in str(refused.value)


def test_every_store_that_follows_the_url_is_among_those_that_move(town: Town, tmp_path) -> None:
    from p2pledger.portal.notices.addresses import NOTICES_FILE
    from p2pledger.portal.staff.session_store import SESSIONS_FILE

    home = Home.load(town.home(NAMES[2]), {})
    names = ["office.db", home.layout.stand_in_tables(bytes(16)).name, NOTICES_FILE, SESSIONS_FILE]
    for name in (*names, "spool.db", "office-copy.db"):
        (tmp_path / name).write_text("data")
    assert [one.file.name for one in replace(service_stores(home), root=tmp_path).embedded()] == names


def test_roles_prints_sql_only_for_a_plain_name() -> None:
    assert "CREATE SCHEMA city_gateway AUTHORIZATION city_gateway;" in run("store", "roles", "--prefix", "city").stdout
    for prefix in ("a; DROP ROLE b", "pg", "City", "a" * 54):
        assert not run("store", "roles", "--prefix", prefix, expect=2).stdout


@pytest.mark.system
def test_a_gateway_reports_its_restored_database_until_that_is_accepted(postgres, tmp_path, monkeypatch) -> None:
    server = postgres.new_schema()
    create(tmp_path, WHERE, b"", bytes(16))
    monkeypatch.setattr(os, "environ", {**os.environ, **gateway_environment_of(server)})
    run("store", "move", "--gateway", tmp_path)
    owner = GatewayOwner(tmp_path)
    owner.open(owner.stores.main).put("subscriptions", {b"one": b""})
    postgres.restore(postgres.dump(server.schema))
    assert "store accept-restore --gateway" in run("store", "status", "--gateway", tmp_path).stdout
    assert "member losses" in said(run("store", "accept-restore", expect=2))
    run("store", "accept-restore", "--gateway", tmp_path)
    assert "accept-restore" not in run("store", "status", "--gateway", tmp_path).stdout
