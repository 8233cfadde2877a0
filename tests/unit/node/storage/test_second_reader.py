"""Audits and other looks from outside: a second reader of a store costs the first neither its locks nor its pages."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from p2pledger.node.storage.environment import Environment, compacted
from p2pledger.primitives.errors import ConfigError

pytestmark = pytest.mark.slow

_READER = """
import sys
from pathlib import Path
from tests.unit.node.storage.test_second_reader import contents, opened
store = opened(Path(sys.argv[1]))
print(len(contents(store)), flush=True)
sys.stdin.read()
store.close()
"""


def opened(path: Path) -> Environment:
    return Environment(path, {"kind": b"test"}, ("rows",), {}, 1 << 26)


def write(store: Environment, value: bytes) -> None:
    with store.writing() as txn:
        for number in range(200):
            txn.put(b"%d" % number, value, db=store.tables["rows"])


def contents(store: Environment) -> dict[bytes, bytes]:
    with store.reading() as txn:
        return {bytes(key): bytes(value) for key, value in txn.cursor(db=store.tables["rows"])}


@contextmanager
def second_reader(path: Path) -> Iterator[None]:
    """Another process that has read the store and keeps it open while the block runs."""
    command = [sys.executable, "-c", _READER, str(path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True) as process:
        assert process.stdout is not None
        assert process.stdout.readline() == "200\n"
        yield
    assert process.returncode == 0


def locks_on(path: Path) -> int:
    """What the kernel holds for whoever has the store open."""
    inode = (path / "lock.mdb").stat().st_ino
    return sum(f":{inode} " in line for line in Path("/proc/locks").read_text().splitlines())


def test_a_snapshot_survives_other_readers(tmp_path: Path) -> None:
    """A reader that has lost its locks is taken for dead by the next process, and its pages are written over."""
    store = opened(tmp_path)
    write(store, b"old" * 1000)
    snapshot, held = store.snapshot(), locks_on(tmp_path)
    assert held == 2  # that it is open, and that it reads
    with second_reader(tmp_path):
        assert locks_on(tmp_path) == 2 * held
    for round_ in range(5):
        write(store, b"%d" % round_ * 1000)
    rows = dict(snapshot.cursor(db=store.tables["rows"]))
    assert set(rows.values()) == {b"old" * 1000}
    assert locks_on(tmp_path) == held
    snapshot.abort()
    store.close()
    assert locks_on(tmp_path) == 0


def test_a_store_opened_twice_in_one_process_keeps_its_locks(tmp_path: Path) -> None:
    """The second opening is refused before it touches anything."""
    store = opened(tmp_path)
    held = locks_on(tmp_path)
    with pytest.raises(ConfigError, match="already open in this process"):
        opened(tmp_path)
    assert locks_on(tmp_path) == held > 0
    store.close()


@pytest.mark.parametrize("older", [1, 2])  # LMDB has two places for its root, used in turns
def test_a_reader_of_the_old_file_does_not_spoil_the_compacted_one(tmp_path: Path, older: int) -> None:
    """The copy counts its transactions anew; by the old table of readers its writer would begin at the wrong root."""
    store = opened(tmp_path)
    for _ in range(older):
        write(store, b"old")
    write(store, b"new")
    store.close()
    with second_reader(tmp_path):
        compacted(tmp_path)
        store = opened(tmp_path)
        assert set(contents(store).values()) == {b"new"}
        write(store, b"newer")
        store.close()
    store = opened(tmp_path)
    assert set(contents(store).values()) == {b"newer"}
    store.close()
