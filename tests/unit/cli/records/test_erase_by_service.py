"""The vault service erases by itself, and nobody certifies while a record can come back."""

# ruff: noqa: F811 - the fixture `hospital` is imported

import json
import shutil
from contextlib import nullcontext, suppress
from functools import partial
from types import SimpleNamespace

import pytest
import trio
from botocore.awsrequest import AWSResponse

from p2pledger.cli.common import clock
from p2pledger.client.links import Node
from p2pledger.custodian.backup.restore_losses import tables_of
from p2pledger.custodian.backup.vault import Backups
from p2pledger.custodian.checks.erasures import check_erasures
from p2pledger.custodian.daemon import copies_of, own_vault, replicas_of
from p2pledger.custodian.erasure.service import Eraser
from p2pledger.custodian.node_client import OwnNode
from p2pledger.custodian.patient_rights.complaints import Complaints
from p2pledger.custodian.service.database import bucket_of, custodian_of
from p2pledger.health.records.commitments import RecordRef
from p2pledger.home.config import load_config
from p2pledger.home.home import Home
from p2pledger.home.settings_editor import store_setting
from p2pledger.primitives.errors import Rejected, Unavailable
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.records.objects.bucket_versions import BucketAddress, BucketVersions, VersionsRemain
from p2pledger.records.objects.store_ids import note_bucket
from p2pledger.records.wire.rights_wire import Correction, CorrectionRequest, DisputedRecord
from p2pledger.records.wire.wire import EraseCopies
from tests.support.client.town import NAMES, run, said
from tests.support.s3 import serving_versions
from tests.unit.cli.records.test_erase_after_restore import (
    hospital,  # noqa: F401
    shown,
)
from tests.unit.cli.records.test_erase_unmounted import unmounted

pytestmark = pytest.mark.slow


def serve(town, member=0, order=None, auto_erase="true"):
    """Run the job once, after any order from the custodian. Return what `doctor` then finds wrong."""
    home = Home.load(town.homes[member].layout.root, {"P2PLEDGER_VAULT__AUTO_ERASE": auto_erase})
    address = Node("127.0.0.1", town.port, town.homes[0].node)
    node = OwnNode(home, lambda: address, home.office().account, lambda: clock.machine_ms() / 1000)
    vault = own_vault(home, custodian_of(home))

    async def work():
        eraser = Eraser(node, vault, replicas_of(home, vault), partial(copies_of, home))
        async with node.reached():
            with suppress(Rejected, Unavailable):
                if order is not None:
                    await eraser.obey(town.homes[0].card.organisation, order)
            await eraser.work()
            return "; ".join(one.reason for one in (await check_erasures(home, node.ledger, 0)).findings)

    return trio.run(work)


def missing(hospital):
    return [name for row in json.loads(hospital.run("erase", "status").stdout) for name in row["missing"]]


def test_the_service_erases_only_when_told_to_and_spares_a_legal_hold(hospital):
    town, manifest = hospital.town, hospital.vault.manifest(bytes.fromhex(hospital.batch))
    complaints, letter = Complaints(tables_of(town.homes[0])), ("--letter", town.file("letter"))
    for index in (0, 1):
        record = DisputedRecord(f"weight {index}", "Observation", RecordRef(manifest.batch_id, index))
        complaints.add_correction(Correction(CorrectionRequest(manifest.pid, bytes([index]) * 16, record, "wrong"), 1))
    both, patient = [f"--record={hospital.batch}/{index}" for index in (0, 1)], town.as_person("patient.wallet")
    erasure = shown("erase", "request", *both, *letter, *patient)["events"][0]["erase_id"]
    hospital.run("erase", "decide", erasure, *letter, "--keep", f"{hospital.batch}/1", "--basis", "legal-hold")
    assert serve(town, auto_erase="false") == "" and hospital.indices() == [0, 1]
    with unmounted(hospital.folders[0]):
        assert "mount it" in serve(town) and missing(hospital) == [NAMES[0]]
    assert "off-site" in serve(town) and missing(hospital) == [] and hospital.indices() == [1]
    assert [one.request.record.title for one in complaints.all()] == ["weight 1"]
    told = run("erase", "status", *patient).stderr
    assert "monitor readings" in told and "your name, date of birth" in told
    assert "stay in the identifier table" in hospital.run("erase", "status", "--pid", manifest.pid.hex()).stderr
    hospital.run("erase", "run", erasure, "--order-to", town.file("order"))
    hospital.run("erase", "certify", erasure)
    backups = Backups(hospital.folders[1])
    for folder, is_due in ((town.file("tapes"), True), (town.file("elsewhere"), False)):
        backups.note_drilled(*backups.sets(), folder)
        assert bool(serve(town)) == is_due


@pytest.mark.parametrize("hospital", [4], indirect=True, ids=["protocol version 4"])
def test_a_version_under_a_legal_hold_is_not_erased_with_another(hospital):
    town, pid = hospital.town, hospital.vault.manifest(bytes.fromhex(hospital.batch)).pid.hex()
    changed = {"resourceType": "Observation", "id": "a", "subject": {"reference": "Patient/p"}, "status": "amended"}
    file, letter = town.file("changed.json", json.dumps(changed)), ("--letter", town.file("letter"))
    (row,) = shown("record", "ingest", file, "--patient", pid, "--without-release", *town.as_organisation())
    both = [f"--record={batch}/0" for batch in (hospital.batch, row["batch"])]
    erasure = shown("erase", "request", *both, *letter, *town.as_person("patient.wallet"))["events"][0]["erase_id"]
    hold = ("--keep", f"{hospital.batch}/0", "--basis", "legal-hold")
    assert "Keep all of them" in said(hospital.run("erase", "decide", erasure, *letter, *hold, expect=2))


def test_a_holder_certifies_only_for_the_store_that_had_the_copies(hospital):
    town, own = hospital.town, hospital.vault.store
    copies, folder = copies_of(town.homes[1], town.homes[0].card.organisation), town.homes[1].layout.vault_copies
    for name in own.names():
        copies.put(name, own.get(name))
    hospital.run("erase", "holder", NAMES[1])
    erasure, file = hospital.decide(), town.file("order")
    serve(town)
    hospital.run("erase", "run", erasure, "--order-to", file)
    order, before = EraseCopies(bytes.fromhex(erasure), file.read_bytes()), {*copies.names()}
    serve(town, 1, order, auto_erase="false")
    with unmounted(folder):
        assert "mount it" in serve(town, 1, order)
        folder.rmdir()
        assert "has replaced another store" in serve(town, 1, order)
    assert missing(hospital) == [NAMES[1]] and {*copies.names()} == before
    folder.with_suffix(".ids").unlink()
    assert serve(town, 1, order) == "" and missing(hospital) == [] and {*copies.names()} < {*own.names()}
    for command in (["replica", erasure, "--order", file], ["certify", erasure]):
        run("erase", *command, *town.as_organisation(NAMES[1]))


def test_a_backup_that_comes_back_beside_a_clean_vault_is_replaced_and_nothing_is_certified_after_a_restore(hospital):
    erasure = hospital.decide()
    hospital.run("erase", "run", erasure)
    for number in (1, 2):
        shutil.copytree(hospital.town.file(f"copy-{number}"), hospital.folders[number], dirs_exist_ok=True)
    hospital.run("erase", "recheck")
    assert hospital.backup not in hospital.run("vault", "backup", "list").stdout
    shutil.copytree(hospital.town.file("copy-0"), hospital.folders[0], dirs_exist_ok=True)
    assert "came back" in said(hospital.run("erase", "certify", erasure, expect=1))


@pytest.fixture(scope="module")
def s3(tmp_path_factory):
    with serving_versions(tmp_path_factory.mktemp("s3")) as server:
        yield server


def move_to(s3, bucket, hospital, monkeypatch, **options):
    """Move the vault to a new bucket with versioning, and return the names of its two records' objects."""
    for name, value in s3.credentials.items():
        monkeypatch.setenv(name, value)
    names = [one.object.hex() for one in hospital.vault.manifest(bytes.fromhex(hospital.batch)).entries]
    s3.add_versioned(bucket, **options)
    s3.upload(hospital.folders[0], bucket, "city")
    for key, value in (("store", f"s3://{bucket}/city"), ("s3_endpoint", s3.endpoint)):
        store_setting(hospital.town.homes[0].layout.config, ["vault", key], value)
    return names


def test_a_certificate_waits_for_an_old_folder_and_for_a_version_under_a_legal_hold(hospital, s3, monkeypatch):
    goes, stays = move_to(s3, "locked", hospital, monkeypatch, ObjectLockEnabledForBucket=True)
    where = {"Bucket": "locked", "Key": f"city/objects/{goes[:2]}/{goes}"}
    hold = partial(s3.client.put_object_legal_hold, **where, VersionId=s3.client.head_object(**where)["VersionId"])
    hold(LegalHold={"Status": "ON"})
    erasure = hospital.decide()
    assert "still has records" in serve(hospital.town)
    shutil.rmtree(hospital.folders[0])
    assert "old versions may remain" in serve(hospital.town) and goes in s3.versions("locked")
    hospital.run("erase", "certify", erasure, expect=6)
    hold(LegalHold={"Status": "OFF"})
    serve(hospital.town)
    assert missing(hospital) == []
    assert [s3.versions("locked").count(one) for one in (goes, stays, hospital.batch)] == [0, 1, 1]


def test_versions_that_an_earlier_release_left_are_erased_also_in_a_replicated_bucket(hospital, s3, monkeypatch):
    goes, stays = move_to(s3, "source", hospital, monkeypatch)
    s3.add_versioned("target")
    s3.upload(hospital.folders[0], "target", "city")
    rule = {"Status": "Enabled", "Prefix": "", "Destination": {"Bucket": "arn:aws:s3:::target"}}
    s3.client.put_bucket_replication(Bucket="source", ReplicationConfiguration={"Role": "copier", "Rules": [rule]})
    shutil.rmtree(hospital.folders[0])
    with monkeypatch.context() as patch:
        patch.setattr(BucketStore, "keeps_versions", lambda _: False)
        hospital.erase()
    assert goes in s3.versions("source")
    hospital.run("erase", "recheck")
    assert [{goes, stays} & {*s3.versions(one)} for one in ("source", "target")] == [{stays}] * 2
    hospital.run("record", "open", f"{hospital.batch}/1")


@pytest.mark.parametrize("target", ["folder", "bucket"])
def test_a_certificate_waits_for_the_bucket_from_which_the_vault_was_copied(hospital, s3, monkeypatch, target):
    layout, old = hospital.town.homes[0].layout, f"left-for-a-{target}"
    goes, _ = move_to(s3, old, hospital, monkeypatch)
    note_bucket(bucket_of(Home.load(layout.root, {})), layout.bucket_ids)  # As the running service does.
    if target == "bucket":
        shutil.rmtree(hospital.folders[0])
        s3.add_versioned("copy")
        for one in s3.client.list_objects_v2(Bucket=old)["Contents"]:
            s3.client.copy_object(Bucket="copy", Key=one["Key"], CopySource=f"{old}/{one['Key']}")
    store_setting(layout.config, ["vault", "store"], "s3://copy/city" if target == "bucket" else "")
    hospital.run("erase", "run", erasure := hospital.decide())
    assert goes in s3.versions(old)
    hospital.run("erase", "certify", erasure, expect=75)
    assert "may still have these records" in serve(hospital.town) and missing(hospital) == [NAMES[0]]
    layout.bucket_ids.unlink()
    serve(hospital.town)
    assert missing(hospital) == []


@pytest.mark.parametrize("status", ["Enabled", "Disabled"])
def test_a_target_at_another_service_must_follow_deletions(s3, monkeypatch, status):
    for name, value in s3.credentials.items():
        monkeypatch.setenv(name, value)
    rules = f"""<ReplicationConfiguration xmlns="http://s3.amazonaws.com/doc/2006-03-01/"><Rule><Status>Enabled</Status>
        <DeleteReplication><Status>{status}</Status></DeleteReplication>
        <Destination><Bucket>arn:minio:replication::1:far</Bucket></Destination></Rule></ReplicationConfiguration>"""
    versions = BucketVersions(BucketAddress("records", s3.endpoint, "us-east-1"))
    reply = AWSResponse(s3.endpoint, 200, {}, SimpleNamespace(stream=lambda: [rules.encode()]))
    versions._s3.meta.events.register("before-send.s3.GetBucketReplication", lambda **_: reply)
    with nullcontext() if status == "Enabled" else pytest.raises(VersionsRemain, match="1:far"):
        versions.erase(["key"])


def test_a_restore_into_a_bare_mount_point_does_not_give_up_the_volume(hospital):
    hospital.folders[0].rename(hospital.town.file("volume"))
    hospital.folders[0].mkdir(0o700)
    hospital.run("vault", "backup", "restore", hospital.backup)
    hospital.run("erase", "run", erasure := hospital.decide())
    assert "has replaced another store" in said(hospital.run("erase", "certify", erasure, expect=75))
    assert "has replaced another store" in serve(hospital.town) and missing(hospital) == [NAMES[0]]
    hospital.folders[0].with_suffix(".ids").unlink()
    serve(hospital.town)
    assert missing(hospital) == []


def test_only_an_older_homes_script_certifies_after_its_folder_was_removed_and_then_doctor_fails(hospital, monkeypatch):
    hospital.folders[0].rename(hospital.town.file("set aside"))
    hospital.run("vault", "backup", "restore", hospital.backup)
    hospital.run("erase", "run", erasure := hospital.decide())
    for auto_erase, has_terminal, status in ((True, False, 75), (False, True, 75), (False, False, 0)):
        monkeypatch.setattr("click.testing._NamedTextIOWrapper.isatty", lambda _, answer=has_terminal: answer)
        store_setting(hospital.town.homes[0].layout.config, ["vault", "auto_erase"], auto_erase)
        hospital.run("erase", "certify", erasure, expect=status)
    assert "did not reach" in serve(hospital.town, auto_erase="false")
    hospital.folders[0].with_suffix(".ids").unlink()
    assert serve(hospital.town, auto_erase="false") == ""


def test_a_new_member_erases_by_itself_without_a_setting_that_earlier_releases_refuse(tmp_path):
    run("node", "init", "--home", home := tmp_path / "new", "--name", "New", "--kind", "hospital")
    assert load_config(home / "config.toml", {}).vault.auto_erase
    assert not any("auto_erase" in file.read_text() for file in home.glob("*.toml"))
    (home / "config.toml").write_text("vault.auto_erase = false")
    assert not load_config(home / "config.toml", {}).vault.auto_erase
