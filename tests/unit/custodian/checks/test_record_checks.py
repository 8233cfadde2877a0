"""`doctor` finds what keeps a member's records from being opened."""

import json
import shutil
from dataclasses import replace

import pytest
import trio
from msgspec import structs

from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks import readers as reader_checks
from p2pledger.custodian.checks.labels import check_labels
from p2pledger.custodian.checks.records import check_records, check_replication
from p2pledger.custodian.daemon import own_store, own_vault
from p2pledger.custodian.ingest.labelling import LabellingPolicy
from p2pledger.custodian.service.database import custodian_of, open_tables
from p2pledger.custodian.writes.replica_backlog import ReplicaBacklog
from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from tests.support.client.town import run
from tests.support.custodian.vault_stage import Holder, replicas
from tests.unit.custodian.backup.test_member_backup import member_with_chart

pytestmark = pytest.mark.slow
DAY_MS = 24 * 3600 * 1000


@pytest.fixture(scope="module")
def original(tmp_path_factory):
    return member_with_chart(tmp_path_factory.mktemp("member") / "homes")


@pytest.fixture
def home(original, tmp_path):
    return Home.load(shutil.copytree(original.layout.root, tmp_path / "home"), {}, {"vault.listen": "127.0.0.1:0"})


def reasons(findings):
    return [one.reason.split(":")[0].split(",")[0] for one in findings]


async def test_a_stopped_vault_service_is_a_failure_and_an_old_backup_a_note(home, tmp_path):
    health = await check_records(home, None, 0)
    assert reasons(health.remarks) == ["no vault service has run in this home", "its vault has no backup"]
    Backups(home.layout.vault_backups).make(own_store(home), tmp_path / "backups", 0)
    with exclusive_lock(home.layout.vault_lock):
        health = await check_records(home, None, 7 * DAY_MS)
    assert (health.findings, health.remarks) == ([], [])
    assert health.summary == {"records": "1 opened, and found to match the chain"}
    health = await check_records(home, None, 9 * DAY_MS)
    assert reasons(health.findings) == ["its vault service is not running"]
    assert reasons(health.remarks) == ["its vault's newest backup is 9 days old"]


@pytest.mark.parametrize("lost", ["vault", "vault/objects"])
async def test_lost_records_are_a_failure(home, lost):
    shutil.rmtree(home.layout.root / lost)
    health = await check_records(home, None, 0)
    assert (health.summary, reasons(health.findings)) == ({}, ["a record that the chain lists cannot be opened"])


async def test_a_frozen_vault_service_is_a_failure(home, monkeypatch):
    monkeypatch.setattr(reader_checks, "ANSWER_S", 0.05)
    (frozen,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    home.layout.vault_ports.write_text(json.dumps({"vault": frozen.socket.getsockname()[1]}))
    with frozen.socket, exclusive_lock(home.layout.vault_lock):
        health = await check_records(home, None, 0)
    assert reasons(health.findings) == ["its vault service runs but does not answer"]


async def test_unclassified_records_and_damaged_label_tables_are_failures(home):
    (finding,) = (await check_labels(home, None, 0)).findings
    assert finding.reason.startswith("no table classifies")
    home.layout.labels.mkdir()
    (home.layout.labels / "settings.toml").write_text("unclassified_percent_max = 100")
    assert not (await check_labels(home, None, 0)).findings
    (home.layout.labels / "own.csv").write_text("http://loinc.org,Jul-21,HIV")
    (finding,) = (await check_labels(home, None, 0)).findings
    assert "own.csv, line 1: 'Jul-21'" in finding.reason


def test_a_changed_table_is_a_failure_until_the_stored_records_are_protected(home):
    def is_outdated():
        return any("record relabel" in one.remedy for one in trio.run(check_labels, home, None, 0).findings)

    home.layout.labels.mkdir(exist_ok=True)
    for code, is_stored in (("99999-5", False), ("8302-2", True)):
        (home.layout.labels / "own.csv").write_text(f"http://loinc.org,{code},HIV")
        assert is_outdated() == is_stored
    (home.layout.labels / "own.csv").unlink()
    codes = {"include": [{"system": "http://loinc.org", "concept": [{"code": "8302-2"}]}]}
    (home.layout.labels / "HIV.own.json").write_text(json.dumps({"resourceType": "ValueSet", "compose": codes}))
    assert is_outdated()
    run("record", "relabel", "--withhold", "--home", home.layout.root)
    assert not is_outdated()


async def test_so_is_a_built_in_table_that_an_upgrade_has_changed(home, tmp_path, monkeypatch):
    (folder := tmp_path / "next release").mkdir()
    (folder / "table.csv").write_text("http://loinc.org,8302-2,HIV")
    policy = LabellingPolicy.of_folder(folder)
    monkeypatch.setattr(LabellingPolicy, "of_folder", lambda _: replace(policy, tables=policy.tables[:1]))
    assert any("record relabel --renew" in one.remedy for one in (await check_labels(home, None, 0)).findings)


async def test_records_with_a_single_copy_are_a_failure(home, tmp_path):
    settings = structs.replace(home.config.vault, replicas={"Tal": "", "See": ""})
    home = replace(home, config=structs.replace(home.config, vault=settings))
    vault, tal, see = own_vault(home, custodian_of(home)), Holder("Tal", tmp_path), Holder("See", tmp_path)
    backlog = ReplicaBacklog(open_tables(home, custodian_of(home)), vault, replicas(vault.store, tal, see), None)
    for holders, expected in (([], ["its vault has the only copy of 1 record batch"]), ([tal.member.node], [])):
        backlog.add([*vault.batches()], holders)
        assert reasons((await check_replication(home, None, 0)).findings) == expected
