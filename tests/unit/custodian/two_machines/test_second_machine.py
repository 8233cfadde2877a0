"""Two vault services in separate folders share a PostgreSQL server and a bucket, and go on while the server is down."""

import json
import re
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio

from p2pledger.cli.common.connection import own_node
from p2pledger.custodian import node_client
from p2pledger.custodian.access_log import spool
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.daemon import VaultProcess, own_vault
from p2pledger.custodian.erasure.steps import ErasureFiles
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.old_files import import_old_files
from p2pledger.custodian.patients import enrolment
from p2pledger.custodian.service.database import custodian_of
from p2pledger.custodian.two_machines import copy_keeper, machines, upkeep
from p2pledger.health.access import log
from p2pledger.health.access.emergency import sign_opening
from p2pledger.health.protocol_versions import four, three
from p2pledger.home.home import Home
from p2pledger.primitives.crypto import SigningKey, sha256
from p2pledger.primitives.errors import Code, ConfigError, Rejected, Unavailable
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.enrolment_wire import PatientEntry
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.wallet.keyring import Wallet
from tests.support.alerts import shows
from tests.support.client.town import NAMES, Town, run, said, town_in
from tests.support.postgres import PostgresServer, settings_of
from tests.support.s3 import BUCKET, serving
from tests.unit.custodian.test_daemon import metrics_of

pytestmark = pytest.mark.system
GATEWAY, SUMMARY, MRN = SigningKey(sha256(b"our gateway")), b"penicillin: anaphylaxis", "urn:mrn"


@dataclass
class Hospital:
    town: Town
    postgres: PostgresServer
    schema: str

    @property
    def folders(self):
        return self.town.home(), self.town.folder / "second"

    def add_machine(self, expect=0):
        arguments = "--home", self.folders[0], "--to", self.folders[1], "--node", f"127.0.0.1:{self.town.port}"
        return run("vault", "add-machine", *arguments, expect=expect)

    def raw_rows(self):
        found = self.postgres.sql(f"SELECT kind::bytea, name, value FROM {self.schema}.entries")
        return b"".join(b"".join(row) for row in found)


@pytest.fixture(scope="module")
def own_postgres():
    with PostgresServer.create() as server:
        yield server


@pytest.fixture
def hospital(request, own_postgres, tmp_path, monkeypatch):
    for module, name in ((copy_keeper, "UPDATE_EVERY_S"), (upkeep, "EVERY_S"), (node_client, "FOLLOW_EVERY_S")):
        monkeypatch.setattr(module, name, 0.2)
    monkeypatch.setattr(enrolment, "SEND_EVERY_S", 0.2)
    server = own_postgres.new_store()
    with serving(tmp_path) as s3, town_in(tmp_path, monkeypatch, getattr(request, "param", four.RULES)) as town:
        for name, value in s3.credentials.items():
            monkeypatch.setenv(name, value)
        store = "".join(f'{name} = "{value}"\n' for name, value in settings_of(server).items())
        with (town.home() / "config.toml").open("a") as config:
            config.write(f'[store]\n{store}[vault]\nlisten = "127.0.0.1:0"\nops_listen = "127.0.0.1:0"\n')
            config.write(f'gateways = {{ "fhir 1" = "{GATEWAY.public.hex()}" }}\n')
            config.write(f'store = "s3://{BUCKET}/city"\ns3_endpoint = "{s3.endpoint}"\n')
        (town.home() / "staff.csv").write_text("subject,role,until,emergency\nanna,physician,,ward\nben,nurse,,\n")
        try:
            yield Hospital(town, own_postgres, server.schema)
        finally:
            if own_postgres._process.poll() is not None:
                own_postgres.start()


@dataclass
class Service:
    process: VaultProcess
    client: CustodianClient
    stop: trio.CancelScope

    @property
    def keeper(self):
        return self.process._upkeep.keeper

    def is_ready(self):
        return all(trio.from_thread.run_sync(self.process._readiness, float("inf")).values())

    async def sign_in(self, subject, keys):
        ledger = self.process._node.ledger
        house, until_ms = self.process._node.account.public, ledger.time.now_ms() + 3_600_000
        return await self.client.enrol(subject, keys, bytes(32), house, ledger.founding.chain, until_ms)


@asynccontextmanager
async def services(town):
    """Yield a function that starts a vault service in a folder, as `vault serve` does."""

    async def serve(folder, task_status):
        home = Home.load(folder, {})
        node = OwnNode(home, lambda: own_node(home), home.office().account, lambda: town.chain.now_ms / 1000)
        process = VaultProcess(home, own_vault(home, custodian_of(home)), node)
        async with node.reached(), trio.open_nursery() as tasks:
            address = VaultAddress(NAMES[0], "127.0.0.1", (await tasks.start(process.run))["vault"], home.node)
            client = CustodianClient(
                VaultConnectionPool(tasks, town.chain.chain, GATEWAY), address, home.card.organisation
            )
            service = Service(process, client, tasks.cancel_scope)
            await until(service.is_ready)
            task_status.started(service)

    async with trio.open_nursery() as nursery:
        yield lambda folder: nursery.start(serve, folder)
        nursery.cancel_scope.cancel()


async def until(condition):
    with trio.fail_after(120):
        while not await trio.to_thread.run_sync(condition):
            await trio.sleep(0.05)


async def stop_database(hospital, running):
    """Stop the server once every copy has everything."""
    head = await trio.to_thread.run_sync(lambda: running[0].process._tables.get("change log", b""))
    for one in running:
        await until(lambda one=one: (found := one.process._tables.copy.position()) and found.head.id in head)
    hospital.postgres.stop()


def leave_summary(hospital):
    town = hospital.town
    pid = bytes.fromhex(town.enrol("patient", "patient"))
    sealing = town.file("summary", SUMMARY), "--for", NAMES[0], "--to", town.file("capsule")
    run("access", "emergency", "seal", *sealing, *town.as_person("patient"))
    run("access", "emergency", "store", town.file("capsule"), "--home", hospital.folders[1])
    return pid


async def open_summary(hospital, keys, pid, preparing, opening=None):
    prepared = await preparing.client.prepare_opening("anna", pid, "unconscious")
    signature = sign_opening(keys.signing, hospital.town.chain.chain, prepared.opening)
    return await (opening or preparing).client.open_summary("anna", prepared, signature, "unconscious")


def test_the_folder_has_no_key_of_a_validator_and_runs_no_node(hospital):
    hospital.add_machine()
    first, second = hospital.folders
    assert {path.name for path in (second / "keys").iterdir()} == {"node.key", "account.key", "box.key"}
    secret = (first / "keys" / "consensus.key").read_bytes().strip()
    assert not [path for path in second.rglob("*") if path.is_file() and secret in path.read_bytes()]
    assert "exists already" in said(hospital.add_machine(expect=2))
    run("keys", "check", "--home", second)
    (row,) = json.loads(run("vault", "files", "--home", second, "--output", "json").stdout)
    assert (row["file"], row["here"]) == ("staff.csv", "missing")
    run("vault", "files", "--update", "--home", second)
    assert (second / "staff.csv").read_bytes() == (first / "staff.csv").read_bytes()
    with pytest.raises(ConfigError, match="has no node"):
        Home.load(second, {}).require_node()
    with pytest.raises(ConfigError, match=r"set store\.url and vault\.store"):
        Home.load(second, {"P2PLEDGER_VAULT__STORE": ""})
    with pytest.raises(ConfigError, match=r"consensus\.key exists"):
        Home.load(first, {"P2PLEDGER_VAULT__OWN_NODE": "127.0.0.1:7421"})


def test_without_the_same_bucket_only_one_machine_uses_the_database(hospital):
    hospital.add_machine()
    first = Home.load(hospital.folders[0], {"P2PLEDGER_VAULT__STORE": ""})
    second = Home.load(hospital.folders[1], {})
    own_vault(first, custodian_of(first))
    with pytest.raises(ConfigError, match="need the same bucket") as refused:
        own_vault(second, custodian_of(second))
    run("vault", "machines", "--forget", str(refused.value).rstrip("'").split()[-1], "--home", second.layout.root)
    own_vault(second, custodian_of(second))
    with pytest.raises(ConfigError, match="would look in its own folder"):
        own_vault(first, custodian_of(first))


def test_an_erasure_waits_for_every_machine_that_has_made_a_backup(hospital):
    hospital.add_machine()
    first, second = (Home.load(folder, {}) for folder in hospital.folders)
    at_first, at_second = (ErasureFiles(one.layout.erasures, tables_of(one)) for one in (first, second))
    run("vault", "backup", "create", "--to", hospital.town.file("sets"), "--home", first.layout.root)
    (key,) = first.layout.vault_backups.iterdir()
    assert machines.machine_id(tables_of(first)) in {one.id for one in machines.machines_of(tables_of(second))}
    with pytest.raises(Unavailable, match=f"backups were also made on .*{first.layout.root}"):
        at_second.confirm_backups(bytes(16))
    at_first.confirm_backups(bytes(16))
    at_second.confirm_backups(bytes(16))
    assert key.read_bytes()[20:50] not in hospital.raw_rows()


def test_an_erasure_still_waits_for_another_machines_backups_after_a_move_back(hospital):
    hospital.add_machine()
    first, second = hospital.folders
    for folder in hospital.folders:
        run("vault", "backup", "create", "--to", hospital.town.folder / f"sets-{folder.name}", "--home", folder)
    other = machines.machine_id(tables_of(Home.load(second, {})))
    run("store", "move", "--back", "--home", first)
    config = first / "config.toml"
    config.write_text(re.sub(r"\[store\]\n[^\[]*", "", config.read_text()))
    home = Home.load(first, {})
    import_old_files(home, tables_of(home))  # As a service does when it starts.
    erasures = ErasureFiles(home.layout.erasures, tables_of(home))
    with pytest.raises(Unavailable, match=rf"made on \S*{second} \(id {other.hex()}\)\. Destroy"):
        erasures.confirm_backups(bytes(16))
    run("vault", "machines", "--forget", other.hex(), "--home", first)
    erasures.confirm_backups(bytes(16))


def test_either_service_answers_takes_over_and_follows_a_rotated_key(hospital):
    hospital.add_machine()
    town, anna = hospital.town, Wallet(bytes(32)).at(hospital.town.homes[0].card.organisation)
    pid = leave_summary(hospital)

    async def main():
        async with services(town) as start:
            a, b = await start(hospital.folders[0]), await start(hospital.folders[1])
            await until(lambda: all(one.process._node._lane._is_pinned for one in (a, b)))
            assert a.process._node._lane.first_from(0) != b.process._node._lane.first_from(0)
            assert (await b.sign_in("anna", anna)).did == (await a.client.enrolled("anna")).did
            assert await open_summary(hospital, anna, pid, a, b) == SUMMARY
            before = a.process._node.account.public
            for command in ("next", "rotate"):
                await trio.to_thread.run_sync(run, "keys", command, "--home", hospital.folders[1])
            await until(lambda: a.process._node.account.public == b.process._node.account.public != before)
            a.stop.cancel()
            (patient,) = await b.client.enrol_patients(MRN, [PatientEntry("7")], 0)
            await until(lambda: not b.process._tables.count("patients to enrol"))
            assert (await b.client.chart(patient.pid)).pid == patient.pid

    trio.run(main)
    seed = (hospital.folders[0] / "keys" / "account.now").read_text().strip()
    raw = hospital.raw_rows()
    assert b"account key" in raw
    assert not [one for one in (bytes.fromhex(seed), b"anna", b"physician", pid, b"unconscious") if one in raw]


def test_care_goes_on_while_the_database_is_down_and_is_logged_afterwards(hospital):
    hospital.add_machine()
    town, organisation = hospital.town, hospital.town.homes[0].card.organisation
    anna, ben, pid = Wallet(bytes(32)).at(organisation), Wallet(sha256(b"")).at(organisation), leave_summary(hospital)
    entry = PatientEntry("7")

    async def main():
        async with services(town) as start:
            a, b = await start(hospital.folders[0]), await start(hospital.folders[1])
            await a.sign_in("anna", anna)
            (patient,) = await a.client.enrol_patients(MRN, [entry], 5)
            await open_summary(hospital, anna, pid, a)
            await stop_database(hospital, [a, b])
            b.stop.cancel()
            b = await start(hospital.folders[1])
            for one in (a, b):
                assert (await one.sign_in("anna", anna)).may_break_glass
                assert (await one.client.chart_of(MRN, "7")).pid == patient.pid
                assert (await one.client.enrol_patients(MRN, [entry], 0))[0].pid == patient.pid
                assert await one.client.allowed(anna, patient.pid, "TREAT") == []
                assert [await open_summary(hospital, anna, pid, one) for _ in range(2)] == [SUMMARY] * 2
                await until(lambda one=one: one.is_ready() and one.process._upkeep.facts().spooled == 2)
            with pytest.raises(Rejected, match="E_STATE"):
                await open_summary(hospital, anna, pid, a, b)
            assert (await b.sign_in("ben", ben)).role == "nurse"  # A first registration waits in the spool.
            with pytest.raises(Unavailable, match="database is unavailable"):
                await b.client.enrol_patients(MRN, [PatientEntry("8")], 0)
            await until(
                lambda: len(log.lines(pid, town.chain.state)) == 4
            )  # The chain is there, and the database not yet.
            await until(lambda: shows(metrics_of(a.process), "VaultDatabaseDown"))
            await trio.to_thread.run_sync(hospital.postgres.start)
            for one in (a, b):
                await until(lambda one=one: one.keeper.is_database_up and not spool.waiting(one.process._tables))
            assert (await b.sign_in("ben", ben)).role == "nurse"

    trio.run(main)
    run("access", "emergency", "anchor", "--home", hospital.folders[1])
    rows = json.loads(run("access", "emergency", "status", "--home", hospital.folders[0], "--output", "json").stdout)
    assert [(row["opening"], row["anchored"]) for row in rows] == [(number, True) for number in (1, 1, 2, 1, 2)]
    assert len({row["sequence"] for row in rows}) == 3
    lines = log.check_lines(pid, log.lines(pid, town.chain.state), log.head(pid, town.chain.state))
    assert [line.purpose for line in lines] == ["BTG"] * 5


@pytest.mark.parametrize("hospital", [three.RULES], indirect=True)
def test_under_protocol_version_3_no_summary_opens_that_could_not_be_logged(hospital):
    hospital.add_machine()
    anna, pid = Wallet(bytes(32)).at(hospital.town.homes[0].card.organisation), leave_summary(hospital)

    async def main():
        async with services(hospital.town) as start:
            b = await start(hospital.folders[1])
            await b.sign_in("anna", anna)
            await stop_database(hospital, [b])
            with pytest.raises(Rejected, match="before protocol version 4") as refused:
                await open_summary(hospital, anna, pid, b)
            assert refused.value.code is Code.E_OFFLINE_UNANCHORED, "with this code, a gateway goes on to ask the chain"
            assert await trio.to_thread.run_sync(b.process._upkeep.emergency.content, pid) == SUMMARY

    trio.run(main)
