"""A file that cannot be examined is not taken for a missing one."""

import errno
import os
from pathlib import Path

import pytest

from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists, glob, is_dir, is_file


@pytest.fixture
def tree(tmp_path: Path) -> Path:
    (tmp_path / "a/objects/b").mkdir(parents=True)
    for name in ("x.db", ".x.1", "a/y.db", "a/objects/b/z"):
        (tmp_path / name).touch()
    for name, target in {"link": "a", "dangling": "nothing", "loop": "loop"}.items():
        (tmp_path / name).symlink_to(target)
    return tmp_path


def fail(monkeypatch: pytest.MonkeyPatch, function: str, path: Path, number: int) -> None:
    real = getattr(os, function)

    def failing(given, **options):
        if given in (path, str(path)):
            raise OSError(number, os.strerror(number))
        return real(given, **options)

    monkeypatch.setattr(os, function, failing)


@pytest.mark.parametrize("name", ["x.db", "a", "link", "dangling", "loop", "nothing", "x.db/below", "\0"])
def test_on_a_sound_disk_the_answers_are_those_of_pathlib(tree: Path, name: str) -> None:
    path = tree / name
    assert (exists(path), is_file(path), is_dir(path)) == (path.exists(), path.is_file(), path.is_dir())


@pytest.mark.parametrize("pattern", ["*", ".*.*", "*/y.db", "a/*", "x.db/*", "**/*", "**/*.db", "**/objects/**/*"])
def test_on_a_sound_disk_a_pattern_finds_what_pathlib_finds(tree: Path, pattern: str) -> None:
    assert sorted(glob(tree, pattern)) == sorted(tree.glob(pattern))
    assert [*glob(tree / "nothing", pattern)] == []


@pytest.mark.parametrize("number", [errno.EACCES, errno.EIO, errno.ESTALE])
@pytest.mark.parametrize("look", [exists, is_file, is_dir, lambda path: [*glob(path, "*")]])
def test_a_failure_is_raised(tree: Path, monkeypatch: pytest.MonkeyPatch, look, number: int) -> None:
    fail(monkeypatch, "stat", tree / "a", number)
    with pytest.raises(OSError, match=os.strerror(number)):
        look(tree / "a")


def test_a_forbidden_folder_is_skipped_but_a_failing_one_is_not(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    fail(monkeypatch, "scandir", tree / "a", errno.EACCES)
    assert [*glob(tree, "**/*.db")] == [tree / "x.db"]
    fail(monkeypatch, "scandir", tree / "a", errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        list(glob(tree, "**/*.db"))


def test_a_failing_disk_does_not_bring_back_a_replaced_account_key(tree: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    layout = Layout(tree)
    fail(monkeypatch, "stat", layout.account_now, errno.EIO)
    with pytest.raises(OSError, match=os.strerror(errno.EIO)):
        _ = layout.account_present
