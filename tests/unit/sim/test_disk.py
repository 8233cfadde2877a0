"""The simulated disk keeps what was synced, and can lose anything else."""

import os
from collections.abc import Callable
from pathlib import Path
from random import Random

import lmdb
import pytest

from p2pledger.home.files import put_private, sync_folder
from p2pledger.sim.whole.disk import SECTOR, Disk


def outcomes(folder: Path, write: Callable[[Path], object]) -> set[tuple[tuple[str, bytes], ...]]:
    """Return the different sets of files that power cuts leave after a write. Before it, `old` has the text `old`."""
    found = set()
    for seed in range(40):
        root = folder / str(seed)
        root.mkdir()
        (root / "old").write_bytes(b"old")
        disk = Disk(root, lambda _: None)
        with disk.mounted():
            write(root)
            disk.cut_power(Random(seed))
            (root / "later").write_bytes(b"written by a dead program")
            disk.power_on()
        found.add(tuple((path.name, path.read_bytes()) for path in sorted(root.iterdir())))
    return found


def test_a_synced_file_in_a_synced_folder_survives(tmp_path: Path) -> None:
    def write(root: Path) -> None:
        put_private(root / "old", b"new")
        sync_folder(root)

    assert outcomes(tmp_path, write) == {(("old", b"new"),)}


def test_a_replacement_may_be_lost_without_a_sync_of_the_folder(tmp_path: Path) -> None:
    assert outcomes(tmp_path, lambda root: put_private(root / "old", b"new")) == {
        (("old", b"old"),),
        (("old", b"new"),),
    }


def test_a_synced_name_does_not_save_unsynced_contents(tmp_path: Path) -> None:
    def write(root: Path) -> None:
        put_private(root / "old", b"new", is_synced=False)
        sync_folder(root)

    assert {(("old", b""),), (("old", b"new"),)} <= outcomes(tmp_path, write)


def test_a_write_is_torn_between_sectors(tmp_path: Path) -> None:
    def write(root: Path) -> None:
        with (root / "old").open("wb", buffering=0) as file:
            file.write(b"a" * 2 * SECTOR)
            os.fdatasync(file.fileno())
            os.pwrite(file.fileno(), b"b" * 2 * SECTOR, 0)

    halves = (b"a" * SECTOR, b"b" * SECTOR)
    assert outcomes(tmp_path, write) == {(("old", first + second),) for first in halves for second in halves}


def test_a_renaming_is_never_half_done_and_a_removal_may_be_undone(tmp_path: Path) -> None:
    (tmp_path / "a").mkdir(), (tmp_path / "b").mkdir()
    renamed = outcomes(tmp_path / "a", lambda root: (root / "old").rename(root / "new"))
    assert renamed == {(("old", b"old"),), (("new", b"old"),)}
    assert outcomes(tmp_path / "b", lambda root: (root / "old").unlink()) == {(("old", b"old"),), ()}


@pytest.mark.parametrize("flags", [{}, {"sync": False}, {"metasync": False}])
def test_lmdb_keeps_a_commit_only_if_it_syncs(tmp_path: Path, flags: dict[str, bool]) -> None:
    disk = Disk(tmp_path, lambda _: None)
    with disk.mounted():
        with lmdb.open(str(tmp_path), **flags) as environment:
            sync_folder(tmp_path)
            with environment.begin(write=True) as txn:
                txn.put(b"key", b"value")
            disk.cut_power(Random(0))
        disk.power_on()
    with lmdb.open(str(tmp_path)) as environment, environment.begin() as txn:
        assert txn.get(b"key") == (None if flags else b"value")


def test_a_killed_program_syncs_and_commits_nothing_and_the_patches_end(tmp_path: Path) -> None:
    before = os.fsync, os.fdatasync, lmdb.open
    disk = Disk(tmp_path, lambda _: setattr(disk, "is_frozen", True))
    with disk.mounted(), lmdb.open(str(tmp_path)) as environment:
        with pytest.raises(OSError, match="killed"):
            environment.begin(write=True)
        with pytest.raises(OSError, match="killed"):
            os.fsync(0)
    assert (os.fsync, os.fdatasync, lmdb.open) == before
