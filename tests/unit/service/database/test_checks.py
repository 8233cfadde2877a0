"""The checks name what is wrong with a store or its server, and what to do."""

import os
import sqlite3
import subprocess
from contextlib import closing
from dataclasses import replace

import pytest

from p2pledger.home.store_settings import Server
from p2pledger.service.database import admin
from p2pledger.service.database.admin import ServerStatus
from p2pledger.service.database.checks import examine, server_findings
from p2pledger.service.database.roles import roles_sql
from tests.support.postgres import PostgresServer
from tests.unit.service.database.test_move import folder_at, opened

SAFE = ServerStatus("15", True, 1, (), (), ("office",), is_encrypted=True, is_verified=True, is_local=False, hosts=2)
PLAIN, ASYNCHRONOUS = {"is_encrypted": False, "is_verified": False}, {"has_synchronous_standby": False}


def said(findings):
    return [f"{'wrong' if one.is_fault else 'note'}: {one.reason}; {one.remedy}" for one in findings]


@pytest.mark.parametrize(
    ("changes", "start", "advice"),
    [
        (PLAIN, "wrong: the connection to the database has no TLS", "sslmode=verify-full"),
        ({"is_verified": False}, "note: the database server's certificate is not verified", "sslrootcert"),
        (ASYNCHRONOUS | {"hosts": 1}, "note: the database has no standby that is", "synchronous_standby_names"),
        (ASYNCHRONOUS | {"standbys": 0}, "wrong: no standby of the database is", "synchronous_standby_names"),
        (ASYNCHRONOUS | {"standbys": 0, "hosts": 1}, "note: the database has no standby", "add a standby"),
        ({"stores": ("gateway", "office")}, "wrong: a home and a gateway share this schema", "store roles"),
    ],
)
def test_each_unsafe_setting_is_named_with_advice(changes, start, advice):
    (finding,) = said(server_findings(replace(SAFE, **changes)))
    assert finding.startswith(start) and advice in finding


def test_a_safe_server_has_no_findings_and_one_on_this_machine_needs_no_tls():
    assert [*server_findings(SAFE), *server_findings(replace(SAFE, **PLAIN, is_local=True))] == []


def test_files_are_examined_without_being_created_or_upgraded(tmp_path):
    folder = folder_at(tmp_path)
    assert (examine(folder).format, examine(folder).findings, [*tmp_path.iterdir()]) == (None, (), [])
    with closing(sqlite3.connect(tmp_path / "office.db")) as file:
        file.execute("CREATE TABLE entries (name BLOB PRIMARY KEY, kind TEXT, value BLOB) WITHOUT ROWID")
    assert [(examine(folder).format, examine(folder).stores) for _ in range(2)] == [(0, ("office",))] * 2
    with closing(sqlite3.connect(tmp_path / "stand-in-ab.db")) as file:
        file.executescript("CREATE TABLE store_format AS SELECT '99' AS version_num")
    (finding,) = (report := examine(folder)).findings
    assert not report.is_usable and "has format 99" in finding.reason and finding.remedy == "Install a newer release"


@pytest.mark.system
def test_the_printed_roles_are_separate_until_one_gets_rights_to_the_other(postgres, tmp_path, monkeypatch):
    postgres.sql("CREATE ROLE operator CREATEROLE; GRANT CREATE ON DATABASE postgres TO operator")
    postgres.sql(f"SET ROLE operator; {roles_sql('city')}")  # as on a managed service, which has no superuser
    monkeypatch.setenv("CITY_PASSWORD", "secret")
    home, gateway = (
        folder_at(
            tmp_path / name,
            Server(f"postgresql://{name}@127.0.0.1:{postgres.port}/postgres", name, None, 2, 60, "CITY_PASSWORD"),
        )
        for name in ("city_custodian", "city_gateway")
    )

    def faults():
        return [said(one for one in examine(folder).findings if one.is_fault) for folder in (home, gateway)]

    assert "password authentication failed" in faults()[0][0] and "pg_hba.conf" in faults()[0][0]
    postgres.sql("ALTER ROLE city_custodian PASSWORD 'secret'; ALTER ROLE city_gateway PASSWORD 'secret'")
    assert faults()[0][0].endswith("; Run 'p2pledger store upgrade'")
    for folder in (home, gateway):
        admin.upgrade(folder.main)
    assert faults() == [[], []]
    postgres.sql("ALTER ROLE city_gateway NOINHERIT; GRANT city_custodian TO city_gateway")
    ((at_home,), (at_gateway,)) = faults()
    assert "the role of the schema city_gateway can read this one" in at_home
    assert "can also read the schema city_custodian" in at_gateway


@pytest.mark.system
def test_tls_and_the_standby_of_a_real_server_are_seen(tmp_path):
    with PostgresServer.create() as primary:
        server, key, certificate = primary.new_store(), primary.folder / "key.pem", primary.folder / "certificate.pem"
        command = "openssl req -x509 -newkey rsa:2048 -nodes -subj /CN=db -addext subjectAltName=IP:127.0.0.1"
        subprocess.run([*command.split(), "-keyout", key, "-out", certificate], check=True, capture_output=True)
        os.chown(key, primary.folder.stat().st_uid, -1)

        def with_options(options):
            return folder_at(tmp_path, replace(server, url=f"{server.url}?{options}"))

        verified = with_options(f"sslmode=verify-full&sslrootcert={certificate}")
        assert "does not support SSL" in examine(verified).findings[0].reason
        primary.configure(ssl_cert_file=str(certificate), ssl_key_file=str(key), ssl="on")
        opened(verified).put("cards", {b"ann": b"card"})
        folders = verified, with_options("sslmode=require"), with_options("sslmode=disable")
        found = [(one.server.is_encrypted, one.server.is_verified) for one in map(examine, folders)]
        assert found == [(True, True), (True, False), (False, False)]
        misnamed = with_options(f"sslmode=verify-full&sslrootcert={certificate}&host=db.invalid&hostaddr=127.0.0.1")
        assert "does not match host name" in examine(misnamed).findings[0].reason

        with primary.standby():
            assert examine(verified).findings == ()
            primary.configure(synchronous_standby_names="")
            assert "loses commits" in examine(verified).findings[0].reason
            primary.configure(synchronous_standby_names="*")
        (finding,) = examine(folder_at(tmp_path, replace(server, timeout_s=2))).findings
        assert finding.is_fault and "synchronous standby is down" in finding.reason
