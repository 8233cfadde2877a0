"""One sync for many files is enough only where the file system says whether all of them are durable."""

import os
from pathlib import Path

import pytest

from p2pledger.home import batch_sync


@pytest.mark.parametrize(("kind", "is_alone"), [("ext4", False), ("overlay", True), ("nfs4", True), ("", True)])
def test_each_file_is_synced_by_itself_where_one_sync_could_hide_a_failure(
    kind: str, is_alone: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    synced: list[str] = []
    sync = os.fsync

    def noting(descriptor: int) -> None:
        sync(descriptor)
        synced.append(os.readlink(f"/proc/self/fd/{descriptor}"))

    monkeypatch.setattr(os, "fsync", noting)
    monkeypatch.setattr(batch_sync, "file_system_of", lambda folder: kind)
    with batch_sync.together(tmp_path) as write:
        write(tmp_path / "one", b"1")
        write(tmp_path / "other", b"2")
    files = [name for name in synced if Path(name).name.startswith((".one.", ".other."))]
    assert len(files) == (2 if is_alone else 0)
    assert ((tmp_path / "one").read_bytes(), (tmp_path / "other").read_bytes()) == (b"1", b"2")
