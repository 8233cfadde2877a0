"""A new file is there whole or not at all. A synced one can still be lost with its name: folders are synced last."""

import errno
import os
from collections.abc import Callable
from pathlib import Path

import pytest

from p2pledger.home.files import create_private, make_private_folder, write_new
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium, init_member
from p2pledger.node.home.stores import opened_stores
from p2pledger.primitives.errors import InvalidInput
from p2pledger.records.objects.objects import DirectoryStore


def founded(folder: Path) -> Path:
    (made,) = create_consortium(folder, [("Alone", "hospital")], name="Alone", created_ms=1, parameters={})
    return made.home


def first_start(folder: Path) -> None:
    with opened_stores(Home.load(founded(folder), {})):
        pass


def file_in_new_folders(folder: Path) -> None:
    make_private_folder(folder / "a" / "b")
    create_private(folder / "a" / "b" / "secret", b"1")


MAKERS: dict[str, Callable[[Path], object]] = {
    "a member's keys": lambda folder: init_member(folder / "new" / "home", "Alone", "hospital"),
    "keys in a folder of their own": lambda folder: init_member(
        folder / "home", "Alone", "hospital", organisation_keys=folder / "safe" / "office"
    ),
    "a founded home": founded,
    "the stores of a first start": first_start,
    "a private file": file_in_new_folders,
    "a card": lambda folder: write_new(folder / "card", b"1"),
    "a sealed object": lambda folder: DirectoryStore(folder / "vault").put(bytes(16), b"1"),
}


@pytest.mark.parametrize("maker", MAKERS)
def test_new_names_are_durable(maker: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """What a folder held when it was synced last is what a power failure leaves of it."""
    durable: dict[int, set[str]] = {}
    sync = os.fsync

    def noting(descriptor: int) -> None:
        sync(descriptor)
        if os.path.isdir(f"/proc/self/fd/{descriptor}"):
            durable[os.fstat(descriptor).st_ino] = set(os.listdir(descriptor))

    monkeypatch.setattr(os, "fsync", noting)
    MAKERS[maker](tmp_path)
    names = {path for path in tmp_path.rglob("*") if path.name not in {"lock", "lock.mdb"}}
    assert names
    assert [path for path in names if path.name not in durable.get(path.parent.stat().st_ino, ())] == []


def test_a_new_file_has_no_name_before_it_is_whole(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A crash while a genesis is written leaves none, so that the same command can go on."""
    monkeypatch.setattr(os, "fsync", lambda _: 1 // 0)
    with pytest.raises(ZeroDivisionError):
        write_new(tmp_path / "genesis", b"1")
    assert not (tmp_path / "genesis").exists()


@pytest.mark.parametrize("has_links", [True, False])
def test_a_new_file_takes_no_other_one_s_place(
    has_links: bool, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Nor on a memory stick, where no file has two names; and nothing else stays behind."""

    def unknown(*_: object, **__: object) -> None:
        raise OSError(errno.EPERM, "not permitted")

    if not has_links:
        monkeypatch.setattr(os, "link", unknown)
    write_new(tmp_path / "card", b"1")
    with pytest.raises(InvalidInput, match="already exists"):
        write_new(tmp_path / "card", b"2")
    assert [(path.name, path.read_bytes()) for path in tmp_path.iterdir()] == [("card", b"1")]
