"""The folder of files behind a vault: killed at any step, changed by hand, opened to others."""

import os
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from p2pledger.primitives.crypto import BoxKey, sha256
from p2pledger.primitives.errors import Code, ConfigError, Rejected, StoreError
from p2pledger.records.vault import Vault
from p2pledger.storage import batch_sync
from p2pledger.vault.objects import DirectoryStore

DATA = b"a sealed record" * 1000
NAME = sha256(DATA)
BATCH = b"b" * 16

KILLED = """
import os, signal, sys
from pathlib import Path
from p2pledger.primitives.crypto import sha256
from p2pledger.vault.objects import DirectoryStore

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
    monkeypatch.setattr(batch_sync, "_kind_of", lambda folder: "fuse.gocryptfs")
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


@pytest.mark.parametrize(
    "use",
    [
        lambda store: list(store.names()),
        lambda store: list(store.batches()),
        lambda store: store.put(NAME, DATA),
        lambda store: store.put(BATCH, DATA),
        lambda store: store.replace(BATCH, DATA),
        lambda store: store.put_all({NAME: DATA}, lambda done: None),
    ],
)
def test_a_lost_disk_is_a_store_error(tmp_path: Path, use) -> None:
    """A service's background tasks survive that error, so it can still serve records from the replicas."""
    store = DirectoryStore(tmp_path / "vault")
    shutil.rmtree(tmp_path / "vault")
    (tmp_path / "vault").touch()  # Otherwise a write would create the folders again.
    with pytest.raises(StoreError, match=str(tmp_path)):
        use(store)


def test_a_closed_progress_pipe_is_not_blamed_on_the_disk(tmp_path: Path) -> None:
    def report(done):
        raise BrokenPipeError

    with pytest.raises(BrokenPipeError):
        DirectoryStore(tmp_path / "vault").put_all({NAME: DATA}, report)
