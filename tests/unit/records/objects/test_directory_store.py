"""The folder of files behind a vault: killed at any step, changed by hand, opened to others."""

import errno
import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.home import batch_sync
from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, ConfigError, Rejected, StoreError
from p2pledger.records.objects.objects import DirectoryStore
from p2pledger.records.vault import Vault
from tests.support.custodian.vault_stage import break_disk

DATA = b"a sealed record" * 1000
NAME = sha256(DATA)
BATCH = b"b" * 16

KILLED = """
import os, signal, sys
from pathlib import Path
from p2pledger.primitives.crypto import sha256
from p2pledger.records.objects.objects import DirectoryStore

store, steps, left = DirectoryStore(Path(sys.argv[1])), int(sys.argv[2]), [0]

def counted(function):
    def wrapped(*arguments, **options):
        if left[0] == steps:
            os.kill(os.getpid(), signal.SIGKILL)
        left[0] += 1
        return function(*arguments, **options)
    return wrapped

for name in ("open", "mkdir", "write", "fsync", "replace", "rename", "link", "unlink"):
    setattr(os, name, counted(getattr(os, name)))
data = b"a sealed record" * 1000
store.put(sha256(data), data)
store.put(b"b" * 16, b"manifest" * 1000)
store.replace(b"b" * 16, b"another one" * 1000)
store.put_all({sha256(data): data, sha256(b"another"): b"another"}, lambda done: None)
"""
"""Puts an object, a manifest, another in its place, and two objects at once; kills itself before the n-th call that
touches the disk."""


@pytest.mark.slow
def test_a_process_killed_at_any_step_leaves_whole_objects_or_none(tmp_path: Path) -> None:
    """F-09: every place to die at; what the next attempt finds is whole, and it completes the work."""
    steps, left_behind = 0, 0
    while True:
        root = tmp_path / str(steps)
        status = subprocess.run([sys.executable, "-c", KILLED, str(root), str(steps)], check=False).returncode
        if status == 0:
            break
        assert status == -9
        store = DirectoryStore(root)
        assert not store.has(NAME) or store.get(NAME) == DATA
        assert not store.has(BATCH) or store.get(BATCH) in (b"manifest" * 1000, b"another one" * 1000)
        assert store.has(NAME) or not store.has(BATCH), "the manifest is written last"
        left_behind += any(path.name.startswith(".") for path in root.rglob("*"))
        store.put(NAME, DATA)
        store.replace(BATCH, b"whole")
        store.delete(NAME)
        store.put_all({sha256(b"another"): b"another"}, lambda done: None)
        store.delete(sha256(b"another"))
        store.delete(BATCH)
        assert [path for path in root.rglob("*") if path.is_file()] == [], "nothing of it is left beside its name"
        steps += 1
    assert steps >= 15 and left_behind >= 3


@pytest.fixture
def vault(tmp_path: Path) -> Vault:
    return Vault(tmp_path / "vault", BoxKey(bytes(32)))


def test_all_of_a_batch_is_durable_with_one_sync_before_anything_names_it(
    vault: Vault, monkeypatch: pytest.MonkeyPatch
) -> None:
    """F-35: if that fails, there is no batch."""
    synced: list[tuple[int, int]] = []

    def sync(*_: object) -> None:
        synced.append((len(list(vault.store.names())), len(list(vault.batches()))))
        if len(synced) == 2:
            raise StoreError("the disk is broken")

    monkeypatch.setattr(batch_sync, "_sync_whole", sync)
    vault.put_batch(BATCH, b"manifest", {sha256(bytes([one])): bytes([one]) for one in range(9)})
    with pytest.raises(StoreError, match="the disk is broken"):
        vault.put_batch(b"c" * 16, b"manifest", {sha256(b"more"): b"more"})
    assert synced == [(9, 0), (11, 1)] and list(vault.batches()) == [BATCH]


def test_where_one_sync_does_not_promise_it_each_file_has_its_own(
    vault: Vault, monkeypatch: pytest.MonkeyPatch
) -> None:
    """F-35: a file system of user space may keep for itself what it was given."""
    synced: list[int] = []
    monkeypatch.setattr(batch_sync, "file_system_of", lambda folder: "fuse.gocryptfs")
    monkeypatch.setattr(os, "fsync", synced.append)
    vault.store.put_all({sha256(bytes([one])): bytes([one]) for one in range(9)}, lambda done: None)
    assert len(synced) >= 2 * 9


@pytest.mark.safeguard("164.312(c)(1)")
def test_a_changed_byte_is_found(tmp_path: Path) -> None:
    """F-36: whoever reads is told both hashes, and putting the content again mends it."""
    store = DirectoryStore(tmp_path / "vault")
    store.put(NAME, DATA)
    path = tmp_path / "vault" / "objects" / NAME.hex()[:2] / NAME.hex()
    path.write_bytes(b"A" + DATA[1:])
    with pytest.raises(Rejected, match="was changed: its hash is") as refused:
        store.get(NAME)
    assert refused.value.code == Code.E_COMMIT_MISMATCH
    assert store.has(NAME)
    store.put(NAME, DATA)
    assert store.get(NAME) == DATA


def test_a_folder_that_others_may_enter_is_refused(tmp_path: Path) -> None:
    """F-36."""
    (tmp_path / "vault").mkdir(mode=0o755)
    with pytest.raises(ConfigError, match="chmod 700"):
        DirectoryStore(tmp_path / "vault")


@pytest.mark.parametrize("left", [lambda root: None, Path.touch, Path.mkdir], ids=["nothing", "file", "mount point"])
@pytest.mark.parametrize(
    "use",
    [
        lambda store: store.get(NAME),
        lambda store: store.get(BATCH),
        lambda store: store.has(NAME),
        lambda store: store.has(BATCH),
        lambda store: store.delete(NAME),
        lambda store: store.delete(BATCH),
        lambda store: list(store.names()),
        lambda store: list(store.batches()),
        lambda store: store.put(NAME, DATA),
        lambda store: store.put(BATCH, DATA),
        lambda store: store.replace(BATCH, DATA),
        lambda store: store.put_all({NAME: DATA}, lambda done: None),
    ],
)
def test_a_lost_disk_is_a_store_error(tmp_path: Path, use, left) -> None:
    """A service's background tasks survive that error, so it can still serve records from the replicas."""
    store = DirectoryStore(tmp_path / "vault")
    store.put(NAME, DATA)
    shutil.rmtree(tmp_path / "vault")
    left(tmp_path / "vault")
    before = list(tmp_path.rglob("*"))
    with pytest.raises(StoreError, match=str(tmp_path)) as failed:
        use(store)
    assert list(tmp_path.rglob("*")) == before, "no folder is created again"
    assert "vault repair" not in str(failed.value), "exports, copies and handover folders are not repaired that way"


@pytest.mark.parametrize("method", ["get", "has", "delete"])
def test_a_failing_disk_is_a_store_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch, method: str) -> None:
    store = DirectoryStore(tmp_path / "vault")
    store.put(NAME, DATA)
    break_disk(monkeypatch, tmp_path / "vault", "open", "stat", "listdir")
    with pytest.raises(StoreError, match=f"{os.strerror(errno.EIO)}.*check the folder and its disk"):
        getattr(store, method)(NAME)


def test_a_store_that_cannot_be_created_is_a_store_error(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    break_disk(monkeypatch, tmp_path / "vault", "mkdir")
    with pytest.raises(StoreError, match=os.strerror(errno.EIO)):
        DirectoryStore(tmp_path / "vault")


@pytest.mark.parametrize("name", [NAME, BATCH], ids=["object", "manifest"])
def test_a_name_that_a_sound_store_lacks_is_absent(tmp_path: Path, name: bytes) -> None:
    store = DirectoryStore(tmp_path / "new" / "vault")
    store.delete(name)
    assert not store.has(name)
    with pytest.raises(Rejected, match="E_NOT_FOUND"):
        store.get(name)


def test_a_deletion_fails_while_a_temporary_copy_stays(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    store, left = DirectoryStore(tmp_path / "vault"), tmp_path / "vault" / "manifests" / f".{BATCH.hex()}.0123"
    left.write_bytes(DATA)
    break_disk(monkeypatch, left, "unlink")
    with pytest.raises(StoreError):
        store.delete(BATCH)


def test_an_object_that_others_may_read_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    store = DirectoryStore(tmp_path / "vault")
    store.put(BATCH, DATA)
    (tmp_path / "vault" / "manifests" / BATCH.hex()).chmod(0o644)
    with pytest.raises(ConfigError, match="chmod 600"):
        store.get(BATCH)


def test_a_running_store_works_again_once_its_lost_folder_is_restored(tmp_path: Path) -> None:
    """`vault repair --restore` opens the store in its own process, while the service keeps running."""
    running = DirectoryStore(tmp_path / "vault")
    running.put(NAME, DATA)
    shutil.rmtree(tmp_path / "vault")
    with pytest.raises(StoreError):
        running.put(NAME, DATA)
    DirectoryStore(tmp_path / "vault").put(BATCH, DATA)
    running.put(NAME, DATA)
    assert (running.get(NAME), running.get(BATCH)) == (DATA, DATA)
    assert {path.stat().st_mode & 0o777 for path in tmp_path.rglob("*") if path.is_dir()} == {0o700}


def test_a_closed_progress_pipe_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    def report(done):
        raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        DirectoryStore(tmp_path / "vault").put_all({NAME: DATA}, report)


@pytest.mark.parametrize("has_syncfs", [True, False])
def test_objects_whose_folder_is_lost_before_the_sync_do_not_count_as_stored(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, has_syncfs: bool
) -> None:
    monkeypatch.setattr(batch_sync, "_can_use_syncfs", lambda folder: has_syncfs)
    with pytest.raises(StoreError):
        DirectoryStore(tmp_path / "vault").put_all({NAME: DATA}, lambda done: shutil.rmtree(tmp_path / "vault"))
