"""`store upgrade`, and commands on a home whose store is on a server."""

import json

import pytest

from p2pledger.gateway.folder import Addresses, create
from p2pledger.store.sql.schema import FORMAT
from tests.postgres import environment_of, settings_of
from tests.unit.cli.town import NAMES, Town, run, said


def upgraded(*options):
    return [
        (row["before"], row["format"])
        for row in json.loads(run("--output", "json", "store", "upgrade", *options).stdout)
    ]


def test_the_files_of_a_home_are_upgraded_and_none_is_created(town: Town) -> None:
    home = town.home(NAMES[1])
    assert upgraded("--home", home) == []
    (home / f"stand-in-{'ab' * 16}.db").touch()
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


@pytest.mark.system
def test_a_gateway_has_a_schema_of_its_own(postgres, tmp_path) -> None:
    settings = settings_of(postgres.new_schema("p2pledger_gateway")) | {"schema": '""'}
    where = Addresses("https://fhir.example/r4", "https://ehr.example", "https://login.example", "a:1", "a:2=b")
    create(tmp_path, where, b"", bytes(16), {f"store.{name}": value for name, value in settings.items()})
    assert upgraded("--gateway", tmp_path) == [(0, FORMAT)]
    assert postgres.sql("SELECT * FROM p2pledger_gateway.store_format") == [(str(FORMAT),)]
