"""Rows that wait before they go into their tables: how many, for how long, and who else can read the store."""

import lzma
import subprocess
import sys
from pathlib import Path
from random import Random

import pytest

from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage import write_buffer
from p2pledger.node.storage.audit import audit_state
from p2pledger.node.storage.environment import Environment
from p2pledger.node.storage.state_store import LOG, STATE, LmdbStateStore
from p2pledger.node.storage.write_buffer import ABSENT, LEAVING_MAX, ROW_BYTES, SLICE, SMALL_FLUSHES, TURN, WriteBuffer
from p2pledger.primitives.errors import StoreError, UnusableStore
from p2pledger.primitives.ids import Height
from p2pledger.state.view import Writes
from tests.support.node.chains import CHAIN

RECORDED_ROOT = bytes.fromhex("f5f16e6e98059ef4d2fb313e787e102c0ff443737ac71efd2281798e610d2d4f")
_READER = """
import sys
from pathlib import Path
from p2pledger.node.storage.state_store import LmdbStateStore
from tests.support.node.chains import CHAIN
store = LmdbStateStore(Path(sys.argv[1]), CHAIN)
for _ in sys.stdin:
    with store.snapshot() as now:
        print(now.height, dict(now.scan(b"")), flush=True)
"""


def flush(store: LmdbStateStore, height: int, writes: Writes) -> None:
    store.flush(StateFlush(Height(height), writes, (), (), {}, ()))


def table(path: Path, name: str) -> dict[bytes, bytes]:
    """As a program finds it that knows tables only."""
    labels: dict[str, bytes | tuple[bytes, ...]] = {"kind": b"state"}
    store = Environment(path, labels, (name,), {})
    with store.reading() as txn:
        found = {bytes(key): bytes(value) for key, value in txn.cursor(db=store.tables[name])}
    store.close()
    return found


def test_neighbours_leave_together_when_there_is_no_room() -> None:
    """The next ones go on where the last ones ended."""
    names = [b"%04d" % number for number in range(6)]
    waiting = WriteBuffer({name + end: b"" for name in names for end in (b"a", b"b")})
    assert waiting.follow({}, waiting.size) == ({b"0000a": b"", b"0000b": b""}, [b"0000"], False)  # the least
    leaving, _, is_over = waiting.follow({b"0000c": b"", b"0003a": b"new"}, waiting.size - 4 * (ROW_BYTES + 5))
    assert ({*leaving}, is_over) == ({b"0001a", b"0001b", b"0002a", b"0002b", b"0003a", b"0003b"}, False)
    assert leaving[b"0003a"] == b"new"
    leaving, _, is_over = waiting.follow({}, 0)
    assert ({*leaving}, is_over, waiting.size) == ({b"0000c", b"0004a", b"0004b", b"0005a", b"0005b"}, True, 0)


def test_kinds_of_rows_take_turns() -> None:
    """One kind after the other would make some flushes three times as dear as others."""
    waiting = WriteBuffer({kind + place: b"" for kind in (b"s:a", b"s:b", b"tb0") for place in (b"1", b"2")})
    assert waiting.follow({}, 0).shards == [b"s:a1", b"s:b1", b"tb01", b"s:a2", b"s:b2", b"tb02"]


def test_many_leave_a_part_at_a_time() -> None:
    """What one transaction of LMDB has changed stays a node's memory for good."""
    rows = {number.to_bytes(4, "big"): b"" for number in range(2 * LEAVING_MAX + 5)}
    waiting = WriteBuffer({})
    parts = [waiting.follow(rows, 0)[0]]
    flushed = waiting.newest
    while waiting.is_due(0):
        parts.append(waiting.follow({}, 0)[0])
    assert [len(part) for part in parts] == [LEAVING_MAX, LEAVING_MAX, 5]
    assert parts[0] | parts[1] | parts[2] == rows
    assert flushed.next is waiting.newest, "readers of old versions look through one for all parts"
    assert dict(flushed.range(b"", b"")) == parts[1] | parts[2]
    assert waiting.newest.range(b"", b"") == []


@pytest.mark.slow
@pytest.mark.usefixtures("each_buffer")
def test_a_crash_between_the_parts_of_a_flush_loses_nothing(tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """The first part makes the flush durable, and a snapshot of before shows none of it."""
    old, new = ({number.to_bytes(2, "little"): value for number in range(3 * LEAVING_MAX)} for value in (b"o", b"n"))
    store = LmdbStateStore(tmp_path, CHAIN, room=0)
    flush(store, 0, old)
    with store.snapshot() as before:
        monkeypatch.setattr(store, "_make_room", lambda room: None)
        flush(store, 1, new)
        assert dict(before.scan(b"")) == old
    store.close()
    assert set(table(tmp_path, STATE).values()) == {b"o", b"n"}
    store = LmdbStateStore(tmp_path, CHAIN, room=0)
    with store.snapshot() as now:
        assert (now.height, dict(now.scan(b""))) == (1, new)
        store.settle()
        assert dict(now.scan(b"")) == new
    store.close()
    assert table(tmp_path, STATE) == new


@pytest.mark.usefixtures("each_buffer")
def test_a_closed_snapshot_answers_nothing_and_keeps_no_version_alive(tmp_path: Path) -> None:
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, {b"key": b"old"})
    flush(store, 1, {number.to_bytes(2, "big"): b"" for number in range(2 * TURN)} | {b"zzz": b"buffered"})
    with store.snapshot() as old:
        assert old.get(b"zzz") == b"buffered" and b"s:zzz" in store._waiting
    flush(store, 2, {b"key": b"new"})
    for height in (3, 4):
        flush(store, height, {b"key": b"newer"})
    assert store._waiting.open(old.log_number) is None
    for read in (lambda: old.get(b"zzz"), lambda: [*old.scan(b"z")], lambda: old.tree(b"z"), old.buffered_lines):
        with pytest.raises(StoreError):
            read()
    store.close()


def test_a_version_keeps_what_later_ones_change() -> None:
    """Values, rows that were not there, and rows that leave; alone and by prefix."""
    waiting = WriteBuffer({b"keep1": b"1", b"keep2": None, b"gone1": b"1"})
    before = waiting.newest
    waiting.follow({b"keep1": b"2", b"keep3": b"3"}, waiting.size)
    between = waiting.newest
    waiting.follow({}, 0)
    old = [(b"keep1", b"1"), (b"keep2", None)]
    assert before.range(b"keep", b"") == before.range(b"ke", b"ep") == old
    assert [before.get(key) for key in (b"keep1", b"keep3", b"gone1")] == [b"1", ABSENT, b"1"]
    assert between.range(b"", b"keep1") == [(b"keep1", b"2"), (b"keep2", None), (b"keep3", b"3")]
    assert between.get(b"gone1") is ABSENT
    assert waiting.newest.range(b"", b"") == []


def test_a_scan_copies_a_slice_at_a_time_and_keeps_its_version_meanwhile(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(write_buffer, "SLICE", 3)
    random, keys = Random(1), [b"rows%d" % number for number in range(60)]

    def some() -> Writes:
        return {key: random.choice([None, random.randbytes(1)]) for key in random.sample(keys, 20)}

    waiting = WriteBuffer({})
    for _ in range(20):
        waiting.repeat(some(), ())
        version, start = waiting.newest, random.choice([b"", b"2", b"31"])
        expected = sorted(
            (key, value) for key in keys if key >= b"rows" + start and (value := version.get(key)) is not ABSENT
        )
        found = []
        for entry in version.scan(b"rows", start):
            found.append(entry)
            waiting.follow(some(), 2**30)
        assert found == expected != []


def test_the_first_rows_of_a_scan_cost_the_same_however_many_follow() -> None:
    class Counted(dict):
        reads = 0

        def __getitem__(self, key):
            self.reads += 1
            return super().__getitem__(key)

    waiting = WriteBuffer({b"rows%d" % number: b"" for number in range(10 * SLICE)})
    shard = waiting.shards.values[b"rows"]
    shard.values = Counted(shard.values)
    assert next(waiting.newest.scan(b"rows", b"")) == (b"rows0", b"")
    assert shard.values.reads == SLICE


@pytest.mark.usefixtures("each_buffer")
def test_the_log_stays_short_on_a_chain_that_writes_the_same_key_again_and_again(tmp_path: Path) -> None:
    """There is always room for one row, so only turns end its stay."""
    store = LmdbStateStore(tmp_path, CHAIN)
    for height in range(4 * TURN):
        flush(store, height, {b"nonce": b"%d" % height})
    store.close()
    assert len(table(tmp_path, LOG)) <= 2 * TURN


def test_small_flushes_hardly_shrink_the_buffer_under_load_but_empty_it_afterwards() -> None:
    def follow(buffer, rows):
        buffer.follow(rows, 1 << 30)
        while buffer.is_due(1 << 30):
            buffer.follow({}, 1 << 30)

    steady, bursty, chance = WriteBuffer({}), WriteBuffer({}), Random(1)
    for _ in range(2 * TURN):
        rows = {b"s:" + (chance.getrandbits(10) << 54 | chance.getrandbits(48)).to_bytes(8): b"" for _ in range(100)}
        follow(steady, rows)
        follow(bursty, rows)
        follow(bursty, {b"root": b""})
    assert 0.8 * steady.size < bursty.size < steady.size
    for _ in range(4 * SMALL_FLUSHES * TURN):
        follow(bursty, {b"root": b""})
    assert bursty.size <= ROW_BYTES + len(b"root")


@pytest.mark.usefixtures("each_buffer")
def test_a_quiet_node_that_restarts_without_settling_still_shortens_its_log(tmp_path: Path) -> None:
    """A restart begins the pass again, so a pass at the pace of small flushes might never end."""
    rows = {number.to_bytes(2, "little"): bytes(1_000) for number in range(2 * TURN)}
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, rows)
    store.close()
    store = LmdbStateStore(tmp_path, CHAIN)
    for height in range(1, 3 * TURN // 2 + 1):
        flush(store, height, {b"nonce": b"%d" % height})
    store.close()
    assert rows.items() <= table(tmp_path, STATE).items()
    assert (1).to_bytes(8) not in {key[:8] for key in table(tmp_path, LOG)}


@pytest.mark.usefixtures("each_buffer")
def test_a_settled_store_is_one_of_0_1_0(tmp_path: Path) -> None:
    """All rows are in their tables then, and the format says so; after a crash it says that some are not."""
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, {b"a": b"1", b"b": b"2"})
    flush(store, 1, {b"a": None, b"c": b"3"})
    store.close()
    assert table(tmp_path, "meta")[b"format"] == b"7"
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 2, {b"d": b"4"})
    store.settle()
    store.close()
    assert table(tmp_path, "meta")[b"format"] == b"5"
    assert table(tmp_path, STATE) == {b"b": b"2", b"c": b"3", b"d": b"4"}
    assert table(tmp_path, LOG) == {}


@pytest.mark.slow
@pytest.mark.parametrize("recorded", ["state-5.xz", "state-6.xz", "state-7.xz"])
@pytest.mark.usefixtures("each_buffer")
def test_stores_written_before_open_whole(tmp_path: Path, recorded: str) -> None:
    """By 0.1.0, and by later programs that were killed: every value is under the root that all had."""
    (tmp_path / "data.mdb").write_bytes(lzma.decompress(Path(__file__).with_name(recorded).read_bytes()))
    store = LmdbStateStore(tmp_path, CHAIN)
    with store.snapshot() as now:
        assert now.height == 2
        assert audit_state(now, RECORDED_ROOT) == 22
        before = dict(now.scan(b""))
    flush(store, 3, {b"\xf0new": b"row"})
    store.settle()
    store.close()
    assert table(tmp_path, STATE) == before | {b"\xf0new": b"row"}


@pytest.mark.usefixtures("each_buffer")
def test_another_process_reads_what_waits(tmp_path: Path) -> None:
    """Each snapshot shows one height whole, though the writer's rows are in its log only."""
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, {b"a": b"1"})
    command = [sys.executable, "-c", _READER, str(tmp_path)]
    with subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True, bufsize=1) as process:
        assert process.stdin is not None and process.stdout is not None
        for height in range(1, 4):
            flush(store, height, {b"a": None, b"%d" % height: b"x"})
            process.stdin.write("look\n")
            shown = {b"%d" % number: b"x" for number in range(1, height + 1)}
            assert process.stdout.readline() == f"{height} {shown}\n"
        process.stdin.close()
    store.close()


@pytest.mark.usefixtures("each_buffer")
def test_a_damaged_log_is_noticed(tmp_path: Path) -> None:
    """Its rows are nowhere else."""
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, {b"a": b"", b"b": b"a value that is easy to find"})
    store.close()
    data = tmp_path / "data.mdb"
    data.write_bytes(data.read_bytes().replace(b"easy", b"hard"))
    with pytest.raises(UnusableStore, match="entry 1 of the log is damaged"):
        LmdbStateStore(tmp_path, CHAIN)
