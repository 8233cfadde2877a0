"""The shelf for others' state: on disk and in memory the same."""

from collections.abc import Callable
from pathlib import Path

import pytest

from p2pledger.engine.ports import StagingStore
from p2pledger.node.storage.staging import LmdbStagingStore, MemoryStagingStore
from p2pledger.primitives.ids import ChainId

CHAIN = ChainId(bytes(32))


@pytest.fixture(params=["memory", "lmdb"])
def opened(request: pytest.FixtureRequest, tmp_path: Path) -> Callable[[], StagingStore]:
    """Opens the same shelf, once the one before is closed."""
    if request.param == "lmdb":
        return lambda: LmdbStagingStore(tmp_path / "taken", CHAIN)
    shelf = MemoryStagingStore()
    return lambda: shelf


def test_what_was_put_is_there_until_it_is_cleared(opened: Callable[[], StagingStore]) -> None:
    """In the order of keys, also for who opens it again."""
    shelf = opened()
    assert shelf.get(b"a1") is None and [*shelf.scan(b"a")] == []
    shelf.put({b"b": b"", b"a2": b"two", b"a1": b"one"})
    shelf.put({b"a1": None, b"a3": b"three", b"none": None})
    if isinstance(shelf, LmdbStagingStore):
        shelf.close()
    shelf = opened()
    assert [*shelf.scan(b"a")] == [(b"2", b"two"), (b"3", b"three")]
    assert (shelf.get(b"b"), shelf.get(b"a1")) == (b"", None)
    shelf.clear()
    assert [*shelf.scan(b"")] == []
    shelf.put({b"c": b"again"})
    assert [*shelf.scan(b"")] == [(b"c", b"again")]


def test_a_damaged_row_is_as_good_as_none(tmp_path: Path) -> None:
    """LMDB has no checksums: a row goes into the stores as it was proven, or is taken again."""
    shelf = LmdbStagingStore(tmp_path / "taken", CHAIN)
    shelf.put({b"a": b"proven once"})
    shelf.close()
    data = tmp_path / "taken" / "data.mdb"
    data.write_bytes(data.read_bytes().replace(b"proven once", b"proven 0nce"))
    again = LmdbStagingStore(tmp_path / "taken", CHAIN)
    assert again.get(b"a") is None and [*again.scan(b"")] == []
