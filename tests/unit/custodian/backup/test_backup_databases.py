"""Backups of every format restore, and none lacks a database, whether that is a file or on a server.

`member-backups.tar.xz` has one member's backups: `0.3.0/` by that release, `1/` and `2/` in those formats. `gateway/`
is the folder of a gateway of 0.3.0 that was killed during an outage. All keys and people are test data.
"""

import gc
import json
import os
import shutil
import sqlite3
import tarfile
from contextlib import closing
from itertools import count
from pathlib import Path

import pytest
import trio

from p2pledger.custodian.backup.restore_comparison import is_uncompared
from p2pledger.custodian.backup.restore_losses import check_restore, tables_of
from p2pledger.custodian.checks.database import check_store
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.custodian.two_machines.service_folder import make_service_folder
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.hospital.store_owners import GatewayOwner
from p2pledger.service.database import admin
from tests.support.client.town import run, said
from tests.support.postgres import environment_of, gateway_environment_of
from tests.unit.custodian.backup.test_member_backup import member

pytestmark = pytest.mark.slow
BEA = "e5a8495cb2ac9ec89aa2af568789aac3"


@pytest.fixture
def recorded(tmp_path, monkeypatch):
    seconds = count(1_900_000_000)
    monkeypatch.setattr("p2pledger.cli.common.clock.now_ms", lambda: next(seconds) * 1000)
    monkeypatch.setattr("os.nice", lambda by: 0)
    monkeypatch.setattr(os, "environ", dict(os.environ))
    with tarfile.open(Path(__file__).with_name("member-backups.tar.xz")) as archive:
        for entry in archive:
            path = tmp_path / entry.name
            if entry.isdir():
                path.mkdir(0o700)
            else:
                path.touch(0o600)
                path.write_bytes(archive.extractfile(entry).read())
    return tmp_path


def home_at(root):
    return Home.load(root, os.environ)


def pid_of_bea(root):
    return PeopleTable(tables_of(home_at(root))).find("urn:city:patients", "bea").pid.hex()


def rows_in(file):
    with closing(sqlite3.connect(file)) as database:
        return set(database.execute("SELECT kind, name, value FROM entries"))


def gateway_contents(folder):
    return admin.contents_of(GatewayOwner(folder).stores.checked().main)


@pytest.mark.parametrize("name", ["0.3.0", "1", "2"])
def test_a_recorded_backup_restores(recorded, name):
    member("restore", recorded / name, "--home", recorded / "home")
    assert pid_of_bea(recorded / "home") == BEA and is_uncompared(tables_of(home_at(recorded / "home")))
    assert len(list(recorded.glob("home/vault/manifests/*"))) == 2
    assert (recorded / "home/gateways/overlay/staff.secret").read_text() == (
        recorded / "gateway/staff.secret"
    ).read_text()


def test_a_backup_with_a_damaged_database_or_of_a_newer_format_is_refused(recorded):
    (backup,), (older,) = (recorded.glob(f"{name}/*Z") for name in "21")
    with closing(sqlite3.connect(older / "home/office.db")) as file, file:
        file.execute("UPDATE entries SET value = zeroblob(60) WHERE kind = 'cards'")
    assert "a database cannot be read" in member("drill", older.parent, expect=5)
    next(backup.glob("gateways/*/gateway.db")).unlink()
    assert "gateway.db is missing or has changed" in member("drill", backup.parent, expect=5)
    (backup / "verdict.json").write_text('{"format": 3, "problems": 0}')
    assert "has format 3" in member("restore", backup.parent, "--home", recorded / "home", expect=2)
    member("restore", recorded / "0.3.0", "--home", recorded / "home")
    assert "has format 3" in member("backup", "--to", backup.parent, "--home", recorded / "home", expect=2)


@pytest.mark.system
def test_the_data_of_0_3_0_goes_to_a_server_through_a_backup_and_back(recorded, postgres):
    home, gateway, backups, new = (recorded / name for name in ("home", "gateway", "backups", "new"))
    member("restore", recorded / "0.3.0", "--home", home)
    released = rows_in(home / "office.db")
    os.environ.update(environment_of(postgres.new_schema()))
    back_up = ("backup", "--to", backups, "--home", home, "--gateway", gateway)
    assert "store move --home" in member(*back_up, expect=78)
    assert "store move --home" in trio.run(check_store, home_at(home), None, 0).findings[0].remedy
    assert trio.run(check_restore, home_at(home), None, 0).findings

    (moved,) = json.loads(run("store", "move", "--home", home, "--output", "json").stdout)
    os.environ.update(gateway_environment_of(postgres.new_schema()))
    run("store", "move", "--gateway", gateway)
    assert moved["rows"] >= len(released) > 100 and pid_of_bea(home) == BEA and is_uncompared(tables_of(home_at(home)))
    assert not trio.run(check_store, home_at(home), None, 0).findings
    waiting = gateway_contents(gateway)
    assert not waiting.is_empty and not [*gateway.glob("subscriptions/*")]

    assert ["postgresql://" in one for one in member(*back_up)["databases"]] == [True, True]
    with pytest.MonkeyPatch.context() as patch:
        patch.delenv("P2PLEDGER_GATEWAY_STORE_URL")
        assert "store.url is not set" in member(*back_up, expect=78)
        patch.delenv("P2PLEDGER_STORE__URL")
        node_backup = ("node", "backup", "--to", recorded / "node", "--home", home)
        assert "store.url is not set" in said(run(*node_backup, expect=78))
        assert "lacks the services' database" in run(*node_backup, "--without-database").stderr
    assert member("drill", backups)["database rows"] >= len(released) + waiting.total

    steps = run("member", "restore", backups, "--home", new).stderr
    assert "'p2pledger store join'" in steps and "'p2pledger store move --gateway FOLDER'" in steps
    assert released <= rows_in(new / "office.db")
    surviving = shutil.copytree(new, recorded / "surviving")
    run("store", "join", "--home", surviving, input="n\n", expect=1)
    run("store", "join", "--home", surviving, "--yes")
    assert pid_of_bea(surviving) == BEA

    gc.collect()  # This closes the connections of the commands above.
    for option in (("--home", home), ("--gateway", gateway)):
        run("store", "move", "--back", *option)
    for name in ("P2PLEDGER_STORE__URL", "P2PLEDGER_GATEWAY_STORE_URL"):
        del os.environ[name]
    assert released <= rows_in(home / "office.db") and pid_of_bea(home) == BEA
    assert gateway_contents(gateway) == gateway_contents(new / "gateways" / "gateway") == waiting


def test_doctor_fails_while_records_are_left_beside_a_bucket(recorded):
    member("restore", recorded / "0.3.0", "--home", recorded / "home")

    def findings():
        return [one.reason for one in trio.run(check_store, home_at(recorded / "home"), None, 0).findings]

    assert findings() == []
    os.environ["P2PLEDGER_VAULT__STORE"] = "s3://records/city"
    assert ["which no erasure reaches" in one for one in findings()] == [True]
    shutil.rmtree(recorded / "home" / "vault")
    assert findings() == []


@pytest.mark.system
def test_a_second_machine_is_no_restore_and_doctor_notices_what_only_it_has(recorded, postgres):
    member("restore", recorded / "0.3.0", "--home", recorded / "home")
    os.environ.update(environment_of(postgres.new_schema()), P2PLEDGER_VAULT__STORE="s3://records/city")
    run("store", "move", "--home", recorded / "home")
    with tables_of(home_at(recorded / "home")).transaction() as rows:
        rows.remove_backup_mark()
    shutil.rmtree(recorded / "home" / "vault")
    assert not trio.run(check_store, home_at(recorded / "home"), None, 0).findings
    second = make_service_folder(home_at(recorded / "home"), recorded / "second", [Address("127.0.0.1", 1)])
    assert pid_of_bea(second.layout.root) == BEA and not is_uncompared(tables_of(second))
    assert "has no node" in member("backup", "--to", recorded / "backups", "--home", second.layout.root, expect=78)
    tables_of(second).local.queue("access scopes").append([b"scope"])
    assert "only this machine has 1 log entry" in trio.run(check_store, second, None, 0).remarks[-1].reason
    os.environ["P2PLEDGER_VAULT__STORE"] = "s3://records/other"
    assert "the same bucket" in trio.run(check_store, home_at(second.layout.root), None, 0).findings[0].remedy
