"""A folder that has been a mount point is used only while it is one."""

import os
import shutil
from contextlib import contextmanager

import pytest

from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.objects.volumes import open_store

DATA, BATCH = b"a sealed record", bytes(16)
NAME = sha256(DATA)
USES = (
    lambda store: store.get(NAME),
    lambda store: store.has(BATCH),
    lambda store: store.delete(NAME),
    lambda store: list(store.names()),
    lambda store: list(store.batches()),
    lambda store: store.put(NAME, DATA),
    lambda store: store.put(BATCH, DATA),
    lambda store: store.replace(BATCH, DATA),
    lambda store: store.put_all({NAME: DATA}, lambda done: None),
)


class Volume:
    """A folder that counts as a mount point. Mounting a real one would need root."""

    def __init__(self, folder, monkeypatch):
        self.folder, self.is_mounted, real = folder, True, os.path.ismount
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        monkeypatch.setattr(os.path, "ismount", lambda path: self.is_mounted if path == folder else real(path))

    @contextmanager
    def unmounted(self):
        away = self.folder.rename(self.folder.with_name(f"{self.folder.name}-volume"))
        self.folder.mkdir(mode=0o700)
        self.is_mounted = False
        yield
        self.is_mounted = True
        shutil.rmtree(self.folder, ignore_errors=True)
        away.rename(self.folder)


def contents(folder):
    return {path: path.is_file() and path.read_bytes() for path in folder.rglob("*")}


@pytest.mark.parametrize("level", [0, 1], ids=["all copies", "one custodian's"])
@pytest.mark.parametrize("below", ["nothing", "no folder", "an old store"])
def test_nothing_is_read_or_written_until_the_volume_is_back(tmp_path, monkeypatch, level, below):
    folders = (tmp_path / "copies", tmp_path / "copies" / "owner")
    folders[0].mkdir(mode=0o700)
    volume, running = Volume(folders[level], monkeypatch), open_store(*folders)
    running.put(NAME, DATA)
    with volume.unmounted():
        if below == "no folder":
            volume.folder.rmdir()
        elif below == "an old store":
            DirectoryStore(folders[1]).put(NAME, DATA)
        before, started = contents(tmp_path), open_store(*folders)
        for store in (running, started):
            for use in USES:
                with pytest.raises(StoreError, match=f"the volume of {volume.folder} is not mounted"):
                    use(store)
        if below != "an old store":
            assert started.arrivals.end() == b""
        assert contents(tmp_path) == before
    assert running.get(NAME) == started.get(NAME) == DATA


def test_deleting_the_marker_gives_the_volume_up(tmp_path, monkeypatch):
    volume, marker = Volume(tmp_path / "vault", monkeypatch), tmp_path / "vault.mounted"
    open_store(volume.folder).put(NAME, DATA)
    assert marker.read_bytes() == b"", "format 1"
    with volume.unmounted():
        with pytest.raises(StoreError, match=f"delete {marker}"):
            open_store(volume.folder).has(NAME)
        marker.unlink()
        assert list(open_store(volume.folder).names()) == []
        assert not marker.exists()


def test_a_store_that_was_opened_without_its_volume_starts_on_a_new_one(tmp_path, monkeypatch):
    volume = Volume(tmp_path / "vault", monkeypatch)
    open_store(volume.folder).put(NAME, DATA)
    with volume.unmounted():
        store, volume.is_mounted = open_store(volume.folder), True
        volume.folder.chmod(0o755)
        with pytest.raises(StoreError, match="chmod 700"):
            store.put(BATCH, DATA)
        volume.folder.chmod(0o700)
        store.put(BATCH, DATA)
        assert list(store.names()) == [BATCH]


def test_a_bind_mount_is_missed_by_its_id(tmp_path):
    folder, volume = tmp_path / "vault", tmp_path / "volume"
    (running := open_store(folder)).put(NAME, DATA)
    assert sorted(path.name for path in tmp_path.iterdir()) == ["vault", "vault.ids"]
    assert (tmp_path / "vault.ids").read_text() == (folder / "store-id").read_text(), "format 1"
    folder.rename(volume)
    folder.mkdir(mode=0o700)
    for store in (running, started := open_store(folder)):
        for use in USES:
            with pytest.raises(StoreError, match="is empty, but has held a store"):
                use(store)
    volume.rename(folder)
    assert running.get(NAME) == started.get(NAME) == DATA


def test_a_mount_point_that_belongs_to_another_user_is_not_only_blamed_on_its_owner(tmp_path, monkeypatch):
    (tmp_path / "vault").mkdir(mode=0o700)
    monkeypatch.setattr(os, "geteuid", lambda: tmp_path.stat().st_uid + 1)
    with pytest.raises(ConfigError, match=r"chown.*mount point without its volume"):
        open_store(tmp_path / "vault")
