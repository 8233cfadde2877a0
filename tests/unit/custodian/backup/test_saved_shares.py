"""With fewer than four validators, a member's backup brings back its key share, and keeps no share past a refresh."""

import os
import shutil
from itertools import count
from pathlib import Path
from types import SimpleNamespace

import pytest
import trio

from p2pledger.custodian.backup.saved_shares import SavedShares
from p2pledger.custodian.checks.copies import check_backup_keys, check_saved_shares
from p2pledger.engine.events import DutiesDue
from p2pledger.health.threshold_key.key_keeper import (
    CeremonyRequest,
    DeleteSecret,
    KeeperInput,
    KeyKeeper,
    Send,
    WriteSecret,
)
from p2pledger.home.home import Home
from p2pledger.node.storage.share_files import ShareFiles
from p2pledger.primitives.crypto import SigningKey
from tests.support.client.town import run, said
from tests.support.node.linked import homes_of, network_of

pytestmark = pytest.mark.slow
RECORDED = bytes.fromhex(
    "01af76100b05b2414f60323db575d10035f42b3f8838044caf5dfa699049934a52c78091a500c35b2a"
    "8b1a6b829245b71ea26c3d71417af1b032e4a39ae955ebfcd956b1ce2f423f635926dcdf5d9960d3"
)


def files_of(home):
    return ShareFiles(home.layout.shares, home.founding.chain, home.node)


def deal_shares(homes, share_epoch):
    """Run the ceremony that makes the first threshold key, or refreshes it."""
    wish = [CeremonyRequest(1, share_epoch)]
    keepers = [
        KeyKeeper(one.founding.chain, one.validator, files_of(one).load(), {}, wish, os.urandom, begins=False)
        for one in homes
    ]
    with network_of(homes) as network:
        for _ in range(12):
            network.run(500)
            for home, keeper in zip(homes, keepers, strict=True):
                step_keeper(network.nodes[home.node], keeper)
    assert all([str(name) for name in files_of(one).names()] == [f"share-1-{share_epoch}-0"] for one in homes)


def step_keeper(node, keeper):
    executor, now = node.engine.executor, node.now
    sight = KeeperInput(executor.state, executor.last.time_ms, now.wall_ms, now.monotonic_ms, True, True)
    for effect in keeper.step(sight):
        match effect:
            case WriteSecret():
                files_of(node.home).write(effect.name, effect.secret)
            case DeleteSecret():
                files_of(node.home).erase(effect.name)
            case Send():
                node.tell(DutiesDue(effect.operations))


def founded(folder, size):
    homes = homes_of(folder / "homes", size)
    deal_shares(homes, 0)
    return homes


@pytest.fixture(scope="module")
def originals(tmp_path_factory):
    return founded(tmp_path_factory.mktemp("pair"), 2)


@pytest.fixture
def homes(originals, tmp_path):
    return [Home.load(shutil.copytree(one.layout.root, tmp_path / str(at)), {}) for at, one in enumerate(originals)]


@pytest.fixture
def member(tmp_path, monkeypatch):
    """Run a `member` command on the test's backup folder and its separate keys, and return what it says."""
    seconds = count(1_800_000_000)
    monkeypatch.setattr("p2pledger.cli.common.clock.now_ms", lambda: next(seconds) * 1000)
    monkeypatch.setattr("os.nice", lambda by: 0)

    def command(name, root, *options, expect=0):
        folder = ["--to"] * (name == "backup") + [tmp_path / "backups", "--keys", tmp_path / "keys"]
        done = run("member", name, *folder, "--home", root, *options, expect=expect)
        return said(done) if expect else done.output

    return command


def failures(check, home):
    return " ".join(one.reason for one in trio.run(check, home, None, 0).findings)


def files_with(secret, folder):
    return [path for path in folder.rglob("*") if path.is_file() and secret in path.read_bytes()]


@pytest.mark.parametrize(("size", "is_restored"), [(1, True), (2, True), (3, True), (4, False)])
def test_a_restore_brings_back_the_share_only_if_the_others_cannot(member, tmp_path, size, is_restored):
    home = founded(tmp_path, size)[0]
    member("backup", home.layout.root)
    assert failures(check_saved_shares, home) == ""
    assert "can be restored" in member("drill", home.layout.root)
    steps = member("restore", tmp_path / "new")
    restored = Home.load(tmp_path / "new", {})
    assert files_of(restored).load() == (files_of(home).load() if is_restored else {})
    assert failures(check_saved_shares, restored) == ""
    assert "--new-key" not in steps
    assert ("node rebuild-journal" in steps, "--abandon-later-blocks" in steps) == (size <= 2, size == 1)
    assert bool(list(tmp_path.glob("keys/shares-*"))) == is_restored


def test_neither_the_backup_nor_its_keys_reveal_the_share_alone(homes, member, tmp_path):
    home, other = homes
    member("backup", home.layout.root)
    (share,) = files_of(home).load().values()
    assert files_with(share, home.layout.root)
    assert files_with(share, tmp_path / "backups") == files_with(share, tmp_path / "keys") == []
    assert not list(tmp_path.glob("backups/**/share-*"))
    shutil.copytree(SavedShares(home, tmp_path / "keys").folder, SavedShares(other, tmp_path / "keys").folder)
    assert SavedShares(other, tmp_path / "keys").load() == {}


def test_after_a_refresh_doctor_fails_until_a_backup_has_replaced_the_saved_share(homes, member, tmp_path):
    home = homes[0]
    member("backup", home.layout.root)
    deal_shares(homes, 1)
    assert "lacks its current share" in failures(check_saved_shares, home)
    assert "no current share" in member("drill", home.layout.root, expect=5)
    member("backup", home.layout.root)
    assert failures(check_saved_shares, home) == ""
    assert [path.name for path in tmp_path.glob("keys/shares-*/*")] == ["share-1-1-0"]


def test_the_only_validator_gets_no_share_that_its_restored_chain_does_not_know(member, tmp_path):
    homes = founded(tmp_path, 1)
    member("backup", homes[0].layout.root)
    deal_shares(homes, 1)
    member("backup", homes[0].layout.root)
    older = min(tmp_path.glob("backups/*Z")).name
    assert "--new-key" in member("restore", tmp_path / "new", "--backup", older)
    assert not list(tmp_path.glob("new/shares/*"))


def test_a_backup_of_a_home_that_has_lost_its_share_keeps_the_saved_one(homes, member, tmp_path):
    home, shares = homes[0], files_of(homes[0]).load()
    member("backup", home.layout.root)
    shutil.rmtree(home.layout.shares)
    member("backup", home.layout.root)
    assert SavedShares(home, tmp_path / "keys").load() == shares


@pytest.mark.parametrize("spoil", [Path.unlink, lambda path: path.write_bytes(path.read_bytes()[:-1])])
def test_a_missing_or_damaged_share_fails_the_drill_and_is_named_by_the_restore(homes, member, tmp_path, spoil):
    member("backup", homes[0].layout.root)
    spoil(*tmp_path.glob("keys/shares-*/*"))
    assert "no current share of threshold key 1" in member("drill", tmp_path / "elsewhere", expect=5)
    assert "record reseal --all" in member("restore", tmp_path / "new")


def test_doctor_fails_for_a_share_that_would_go_to_tape_and_for_a_backup_without_one(homes, member, tmp_path):
    home, other = homes
    run("member", "backup", "--to", tmp_path / "all", "--home", home.layout.root)
    assert "keys beside them" in failures(check_backup_keys, home)
    run("node", "backup", "--to", tmp_path / "node", "--home", other.layout.root)
    assert "lacks its current share" in failures(check_saved_shares, other)


def test_a_restore_over_a_member_says_what_to_keep(homes, member):
    member("backup", homes[0].layout.root)
    assert "do not delete it" in member("restore", homes[0].layout.root, expect=2)


def test_a_share_in_format_1_still_opens(tmp_path):
    key = SigningKey(bytes(range(32)))
    home = SimpleNamespace(founding=SimpleNamespace(chain=bytes(32)), node=key.public, keys=SimpleNamespace(node=key))
    folder = tmp_path / "shares-00000000-03a107bf"
    folder.mkdir()
    (folder / "share-1-2-0").touch(0o600)
    (folder / "share-1-2-0").write_bytes(RECORDED)
    assert {str(name): share for name, share in SavedShares(home, tmp_path).load().items()} == {
        "share-1-2-0": b"7" * 32
    }
