"""An unmounted volume looks like an empty store, but its records come back, so they must not count as erased."""

import shutil
from contextlib import contextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest

from p2pledger.custodian import daemon
from p2pledger.custodian.backup.member import BackupFolder, back_up
from p2pledger.custodian.daemon import copies_of
from p2pledger.custodian.erasure import procedure as erasure_run
from p2pledger.custodian.erasure import steps
from p2pledger.primitives.errors import StoreError
from tests.support.client.town import NAMES, run, said
from tests.unit.cli.records.test_erase_after_restore import hospital  # noqa: F401
from tests.unit.records.objects.test_volumes import Volume

pytestmark = pytest.mark.slow


@contextmanager
def unmounted(folder):
    volume = folder.rename(folder.with_name("volume"))
    folder.mkdir(mode=0o700)
    yield
    shutil.rmtree(folder)
    volume.rename(folder)


@pytest.fixture
def custodian(hospital):  # noqa: F811
    """A custodian without replicas or backups, which would show that the vault lacks something."""
    shutil.rmtree(hospital.town.homes[0].layout.vault_backups)
    return hospital


def test_an_erasure_waits_for_the_vaults_volume_at_every_stage(custodian, monkeypatch):
    erasure, vault, order = custodian.decide(), custodian.folders[0], custodian.town.file("order")

    def fail(*_):
        raise StoreError("interrupted")

    with unmounted(vault):
        assert "mount it" in said(custodian.run("erase", "run", erasure, expect=75))
        custodian.run("erase", "certify", erasure, expect=6)
    with monkeypatch.context() as patch:
        patch.setattr(steps, "erase_in_vault", fail)
        custodian.run("erase", "run", erasure, expect=1)
    with unmounted(vault):
        custodian.run("erase", "run", erasure, expect=75)
    report = custodian.run("erase", "run", erasure).stdout
    assert custodian.indices() == [1]
    with unmounted(vault):
        assert custodian.run("erase", "run", erasure).stdout == report
        custodian.run("erase", "run", erasure, "--order-to", order, expect=75)
    assert not order.exists(), "an order without the manifest would make the holders delete theirs"


@pytest.mark.parametrize("was_given_up", [False, True])
def test_records_that_are_lost_for_good_can_be_certified_as_erased(custodian, was_given_up):
    erasure = custodian.decide()
    shutil.rmtree(custodian.folders[0])
    if was_given_up:
        custodian.town.homes[0].layout.lost_batches.write_text(f"{custodian.batch}\n")
    custodian.run("erase", "run", erasure, *([] if was_given_up else ["--accept-loss"]))
    custodian.run("erase", "certify", erasure)
    custodian.run("erase", "run", erasure)


def test_a_holder_refuses_a_bare_mount_point_and_is_warned_if_it_has_no_copies(custodian):
    town, own = custodian.town, custodian.vault.store
    holder, owner = town.homes[1], town.homes[0].card.organisation
    copies, folder = copies_of(holder, owner), holder.layout.vault_copies
    for name in own.names():
        copies.put(name, own.get(name))
    gone = custodian.vault.manifest(bytes.fromhex(custodian.batch)).entries[0].object
    erasure = custodian.decide()
    custodian.run("erase", "run", erasure, "--order-to", town.file("order"))
    replica = ["erase", "replica", erasure, "--order", town.file("order"), *town.as_organisation(NAMES[1])]
    for mount_point in (folder, folder / owner.hex()):
        with unmounted(mount_point):
            assert "mount it" in said(run(*replica, expect=75))
            assert not list(mount_point.iterdir())
    with unmounted(folder):
        run(*replica, "--accept-loss")
        assert "has no records" in run(*replica).stderr, "as after the service has written to the mount point"
    assert "warning" not in run(*replica).stderr and not copies.has(gone)
    shutil.rmtree(folder)
    assert "has replaced another store" in said(run(*replica, expect=75))
    folder.with_suffix(".ids").unlink()
    assert "has no records" in run(*replica).stderr, "as after 'member restore'"


def test_a_replica_that_lacks_the_batch_does_not_show_that_it_is_lost(custodian, monkeypatch):
    """It may never have had the batch."""
    holder, erasure = SimpleNamespace(held=0, failure=""), custodian.decide()

    async def audit(*_):
        return [None, holder]

    monkeypatch.setattr(erasure_run, "replicas_of", lambda *_: SimpleNamespace(holders=[holder], audit=audit))
    monkeypatch.setattr(erasure_run.ErasureRun, "_erase_copies", AsyncMock())
    with unmounted(custodian.folders[0]):
        assert "mount it" in said(custodian.run("erase", "run", erasure, expect=75))
        custodian.run("erase", "run", erasure, "--accept-loss")
        holder.failure, order = "unreachable", custodian.town.file("order")
        refusal = custodian.run("erase", "run", erasure, "--accept-loss", "--order-to", order, expect=75)
        assert "again when all replicas answer. unreachable" in said(refusal)
    assert not order.exists(), "a holder that does not answer may have the batch's last manifest"


def test_no_erase_command_succeeds_without_a_known_volume(custodian, monkeypatch):
    """Not even if the operator accepts a loss, because the records are not lost."""
    town, erasure, order = custodian.town, custodian.decide(), custodian.town.file("order")
    holder = town.homes[1]
    vault, copies = Volume(custodian.folders[0], monkeypatch), Volume(holder.layout.vault_copies, monkeypatch)
    copies_of(holder, town.homes[0].card.organisation)
    custodian.run("erase", "recheck")
    with vault.unmounted():
        for command in (["recheck"], ["run", erasure, "--accept-loss"]):
            assert f"volume of {vault.folder}" in said(custodian.run("erase", *command, expect=1))
    custodian.run("erase", "run", erasure, "--order-to", order)
    as_holder = town.as_organisation(NAMES[1])
    with copies.unmounted():
        for flags in ([], ["--accept-loss"]):
            refusal = run("erase", "replica", erasure, "--order", order, *flags, *as_holder, expect=1)
            assert f"volume of {copies.folder}" in said(refusal)


def test_a_member_backup_does_not_start_without_the_vaults_volume(custodian, monkeypatch, tmp_path):
    home, target = custodian.town.homes[0], BackupFolder(tmp_path / "backup", tmp_path / "keys")
    volume = Volume(home.layout.vault, monkeypatch)
    daemon.own_store(home)
    with volume.unmounted(), pytest.raises(StoreError, match=r"not mounted.*node backup"):
        back_up(home, target, [], 0, lambda _: None, lambda *_: None)
    assert not target.root.exists()
