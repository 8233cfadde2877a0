"""The two write buffers against each other and against a model: files, snapshots, threads, errors and crashes."""

import os
import subprocess
import sys
from concurrent.futures import ThreadPoolExecutor
from contextlib import closing
from itertools import islice
from pathlib import Path
from random import Random

import lmdb
import pytest

from p2pledger import USES_NATIVE
from p2pledger.node.storage import buffer_choice, state_log, state_store, write_buffer
from p2pledger.node.storage.buffers import STATE_ROW, StoredTable
from p2pledger.node.storage.python_buffer import PythonBuffer
from p2pledger.node.storage.state_store import LmdbStateSnapshot, LmdbStateStore
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.version import uses_native_code
from tests.support.node.chains import CHAIN
from tests.unit.node.storage.both_buffers import BUFFERS, use_buffer
from tests.unit.node.storage.state_writer import KEYS, ROOM, Tables, history


@pytest.fixture(autouse=True)
def small_steps(monkeypatch: pytest.MonkeyPatch) -> None:
    for name in ("LEAVING_MAX", "TURN", "SLICE"):
        monkeypatch.setattr(write_buffer, name, 4)


def check(snapshot: LmdbStateSnapshot, tables: Tables) -> None:
    for get, table in zip((snapshot.get, snapshot.tree, snapshot.lines.get), tables, strict=True):
        assert [*map(get, (b"", *KEYS))] == [*map(table.get, (b"", *KEYS))]
    for view, table in ((snapshot, tables[0]), (snapshot.lines, tables[2])):
        for prefix, start in ((b"", b""), (b"a", b"b\0"), (b"abc", b""), (b"\0\0", bytes(36)), (b"\xff", b"")):
            wanted = [row for row in sorted(table.items()) if row[0].startswith(prefix) and row[0] >= prefix + start]
            assert list(view.scan(prefix, start)) == wanted


def on_disk(store: LmdbStateStore) -> list[object]:
    with store._environment.reading() as txn:
        return [store._waiting.size, *(list(txn.cursor(db=one)) for one in store._environment.tables.values())]


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(3))
def test_both_write_the_same_tables_and_log_and_open_each_others(tmp_path: Path, monkeypatch, seed: int) -> None:
    chance, flushes, names = Random(seed), history(seed), list(BUFFERS)
    for _ in range(3):
        stores, snapshots, room = [], [], chance.choice((ROOM, 10 * ROOM))
        names.reverse()
        for number, name in enumerate(names):
            use_buffer(name, monkeypatch)
            stores.append(LmdbStateStore(tmp_path / str(number), CHAIN, room=room))
        for flush, tables in islice(flushes, 12):
            for store in stores:
                store.flush(flush)
                snapshots.append((store.snapshot(), tables))
            assert on_disk(stores[0]) == on_disk(stores[-1])
            while len(snapshots) > 5:
                snapshots.pop(chance.randrange(len(snapshots)))[0].close()
            for snapshot, wanted in snapshots:
                check(snapshot, wanted)
        for store in stores:
            store.close()  # Without settling, as in a crash.


@pytest.mark.slow
@pytest.mark.usefixtures("each_buffer")
def test_a_snapshot_is_whole_while_another_thread_flushes(tmp_path: Path) -> None:
    steps = list(islice(history(5), 40))
    with closing(LmdbStateStore(tmp_path, CHAIN, room=ROOM)) as store, ThreadPoolExecutor(1) as thread:
        store.flush(steps[0][0])
        writing = thread.submit(lambda: [store.flush(flush) for flush, _ in steps[1:]])
        for _ in range(200):
            with store.snapshot() as now:
                check(now, steps[now.height][1])
        writing.result()


@pytest.mark.usefixtures("each_buffer")
def test_a_flush_that_fails_is_never_shown(tmp_path: Path, monkeypatch) -> None:
    def refuse(*_: object) -> None:
        raise lmdb.DiskError("no space")

    *before, (failing, _) = islice(history(1), 6)
    with closing(LmdbStateStore(tmp_path, CHAIN)) as store:
        for flush, _ in before:
            store.flush(flush)
        monkeypatch.setattr(state_log, "append", refuse)
        for message in ("no space", "no more writes"):
            with pytest.raises(StoreError, match=message):
                store.flush(failing)
        check(store.snapshot(), before[-1][1])


@pytest.mark.usefixtures("each_buffer")
@pytest.mark.parametrize("room", [0, 10**7])
def test_a_scan_fails_instead_of_ending_early_if_its_snapshot_is_closed(tmp_path: Path, room: int) -> None:
    with closing(LmdbStateStore(tmp_path, CHAIN, room=room)) as store:
        for flush, _ in islice(history(1), 12):
            store.flush(flush)
        with store.snapshot() as now:
            next(rows := now.scan(b""))
        with pytest.raises(StoreError):
            list(rows)


@pytest.mark.parametrize("name", BUFFERS)
def test_a_damaged_page_is_reported_as_an_unusable_store(name: str) -> None:
    def damaged(*_: object) -> None:
        raise lmdb.CorruptedError("bad page")

    table = StoredTable(damaged, None, lambda error: state_store._read_error("state", error))
    with pytest.raises(UnusableStore, match="reading table state failed: bad page"):
        BUFFERS[name](0).open(0).reader(STATE_ROW, table, ())(b"key")


def test_the_extension_is_used_only_if_it_passes_the_self_test(monkeypatch) -> None:
    class Forgetful(PythonBuffer):
        def replay(self, *_: object) -> None:
            pass

    choose = buffer_choice.fastest_buffer.__wrapped__
    assert choose() is (BUFFERS.get("native", PythonBuffer) if USES_NATIVE else PythonBuffer)
    monkeypatch.setattr(buffer_choice, "native_buffer", Forgetful)
    assert choose() is PythonBuffer


def test_an_extension_without_the_buffer_is_not_reported_as_in_use(monkeypatch) -> None:
    monkeypatch.setitem(sys.modules, "p2pledger_native", object())
    monkeypatch.setattr(buffer_choice, "fastest_buffer", buffer_choice.fastest_buffer.__wrapped__)
    assert buffer_choice.fastest_buffer() is PythonBuffer
    assert not uses_native_code()


@pytest.mark.slow
def test_either_buffer_recovers_what_a_killed_writer_has_acknowledged(tmp_path: Path, monkeypatch) -> None:
    command = [sys.executable, "-m", "tests.unit.node.storage.state_writer", str(tmp_path)]
    for turn in range(4):
        environ = {**os.environ, **({"P2PLEDGER_NATIVE": "off"} if turn % 2 else {})}
        with subprocess.Popen(command, stdout=subprocess.PIPE, env=environ) as writer:
            acknowledged = [int(writer.stdout.readline()) for _ in range(5 + 3 * turn)]
            writer.kill()
            acknowledged += map(int, writer.stdout.read().split())
        for name in BUFFERS:
            use_buffer(name, monkeypatch)
            with closing(LmdbStateStore(tmp_path, CHAIN)) as store, store.snapshot() as now:
                assert now.height - acknowledged[-1] in (0, 1)
                check(now, next(islice(history(0), now.height, None))[1])
