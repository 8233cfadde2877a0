"""Records of the tree of which only the changes wait: every reader gets them whole, whatever has left meanwhile."""

import random
from pathlib import Path

import pytest
from hypothesis import given
from hypothesis import strategies as st

from p2pledger.engine.ports import StateFlush
from p2pledger.node.storage import write_buffer
from p2pledger.node.storage.patches import CELL, Patch, patch_between
from p2pledger.node.storage.state_store import LOG, TREE, LmdbStateStore
from p2pledger.primitives.ids import Height
from tests.support.node.chains import CHAIN
from tests.unit.node.storage.test_write_buffer import table

ROWS = st.lists(st.integers(0, 3), max_size=12).map(lambda cells: b"".join(bytes([cell]) * CELL for cell in cells))
KEYS = [b"b%c%c%c" % (0, shard, place) for shard in range(12) for place in range(2)]


def flush(store, height, records):
    store.flush(StateFlush(Height(height), {}, (), (), records, ()))


def changed(chance, record):
    """As a bucket changes; now and then it is gone, or something else altogether."""
    if not record or chance.random() < 0.03:
        return chance.choice([None, b"short", chance.randbytes(300), *[chance.randbytes(40 * CELL)] * 5])
    at = 2 * CELL * chance.randrange(1 + len(record) // (2 * CELL))
    going, coming = chance.choice([(0, 2), (2, 0), (1, 1)])
    return record[:at] + chance.randbytes(coming * CELL) + record[at + going * CELL :]


@pytest.mark.slow
@given(ROWS, ROWS, ROWS)
def test_patches_make_the_new_row_of_the_old_alone_and_joined(first, second, third):
    one, other = patch_between(first, second), patch_between(second, third)
    assert Patch(one).applied(first) == second
    assert Patch(one + other).applied(first) == third


def test_a_patch_has_only_what_changed():
    old, pair = random.Random(1).randbytes(30 * CELL), bytes(2 * CELL)
    for at in range(0, len(old) + 1, 2 * CELL):
        new = old[:at] + pair + old[at:]
        assert (len(patch_between(old, new)), len(patch_between(new, old))) == (6 + len(pair), 6)
    assert patch_between(old, old) == b""


@pytest.mark.parametrize("row", [bytes(CELL + 1), bytes(2_049 * CELL)], ids=["no cells", "too long"])
def test_other_rows_have_no_patch(row):
    assert patch_between(row, bytes(CELL)) is None
    assert patch_between(bytes(CELL), row) is None


@pytest.mark.usefixtures("each_buffer")
def test_the_log_has_a_new_pair_and_not_its_bucket(tmp_path: Path):
    old = random.Random(1).randbytes(30 * CELL)
    store = LmdbStateStore(tmp_path, CHAIN)
    flush(store, 0, dict.fromkeys(KEYS, old))
    store.settle()
    flush(store, 1, dict.fromkeys(KEYS, old + bytes(2 * CELL)))
    store.close()
    assert 2 * CELL < sum(map(len, table(tmp_path, LOG).values())) / len(KEYS) < 3 * CELL


@pytest.mark.slow
@pytest.mark.parametrize("seed", range(6))
@pytest.mark.usefixtures("each_buffer")
def test_every_snapshot_has_the_records_of_its_height(tmp_path: Path, monkeypatch, seed):
    """Also those taken between the parts of a flush, and after crashes at any place of a turn."""
    monkeypatch.setattr(write_buffer, "LEAVING_MAX", 1)
    monkeypatch.setattr(write_buffer, "TURN", 4)
    chance, records, looks = random.Random(seed), dict.fromkeys(KEYS), []
    store = LmdbStateStore(tmp_path, CHAIN)
    write = LmdbStateStore._log_and_buffer

    def look_and_write(store, txn, changes, room):
        if not any(changes):
            looks.append((store.snapshot(), dict(records)))
        return write(store, txn, changes, room)

    monkeypatch.setattr(LmdbStateStore, "_log_and_buffer", look_and_write)
    for height in range(60):
        changes = {key: changed(chance, records[key]) for key in chance.sample(KEYS, 10)}
        records |= changes
        flush(store, height, changes)
        looks.append((store.snapshot(), dict(records)))
        for snapshot, wanted in looks:
            assert {key: snapshot.tree(key) for key in KEYS} == wanted
        if chance.random() < 0.15:
            looks.clear()
            held = store._waiting.size
            store.close()
            store = LmdbStateStore(tmp_path, CHAIN)
            assert store._waiting.size == held, "no more comes back than had waited"
    store.settle()
    store.close()
    assert table(tmp_path, TREE) == {key: record for key, record in records.items() if record is not None}
