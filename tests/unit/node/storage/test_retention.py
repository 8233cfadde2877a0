"""What every store promises about old blocks that a node lets go; on LMDB and in memory alike."""

from collections.abc import Iterator
from pathlib import Path

import pytest

from p2pledger.chain.batch import batch_id
from p2pledger.engine.ports import LetGo, PutPruned, StateFlush, TakeBack
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import StoreError
from p2pledger.primitives.ids import Height
from tests.support.node.chains import CHAIN, GENESIS, NODE, append, body, chain_of, commit_of, fill, outcome
from tests.unit.node.storage.test_pruned_stores import LEFT, Ledger, State, kind, ledger, reopened, state

__all__ = ["kind", "ledger", "state"]


def kept(ledger: Ledger, length: int) -> list[int]:
    """The heights whose batches are here."""
    return [height for height in range(1, length + 1) if ledger.has_body(batch_id(b"body 0 of %d" % height))]


def test_only_headers_stay_of_what_was_let_go(ledger: Ledger, tmp_path: Path) -> None:
    """Whole batches and what is left of pruned ones go, but for those that the state asks about; also after a start."""
    headers = fill(ledger, 6)
    ledger.apply([PutPruned(batch_id(b"body 0 of 1"), LEFT)])
    before = ledger.batch_bytes()
    ledger.apply([LetGo(Height(4), [Height(3)])])
    store = reopened(ledger, tmp_path)
    assert (store.gone(), kept(store, 6)) == (4, [3, 5, 6])
    assert [store.committed_hash(Height(height)) for height in range(1, 7)] == [one.hash for one in headers]
    assert store.batch_bytes() <= before
    with pytest.raises(StoreError, match="are already dropped"):
        store.apply([LetGo(Height(4))])


def test_blocks_come_without_batches_up_to_a_height_that_was_said(ledger: Ledger) -> None:
    """As from members that have let them go; above it every batch is needed, and what is here stays."""
    one, two, three = chain_of(3)
    ledger.apply(commit_of(*one))
    ledger.apply([LetGo(Height(2), range(2)), append(two[0])])
    with pytest.raises(StoreError, match="lacks 1 of its bodies"):
        ledger.apply([append(three[0])])
    assert kept(ledger, 3) == [1]


def test_what_was_let_go_can_come_back(ledger: Ledger, tmp_path: Path) -> None:
    """A part at a time, from the newest down; a height whose batch is missing is refused."""
    fill(ledger, 4)
    ledger.apply([LetGo(Height(3))])
    ledger.apply([body(b"body 0 of 3"), TakeBack(Height(3))])
    with pytest.raises(StoreError, match="has not been restored"):
        reopened(ledger, tmp_path).apply([TakeBack(Height(1))])
    store = reopened(ledger, tmp_path)
    assert (store.gone(), kept(store, 4)) == (2, [3, 4])


def flush(height: int) -> StateFlush:
    some = [outcome(height, 0), outcome(height, 1)] if height else []
    named = [(7, 2 * height), (0, 0)] if height else []
    return StateFlush(Height(height), {b"k": b"%d" % height}, some, named, {}, [(Height(height), bytes(64))])


def test_receipts_go_with_all_that_finds_and_proves_them(state: State) -> None:
    """Up to a height; the state itself stays, and snapshots from before keep what they saw."""
    for height in range(4):
        state.flush(flush(height))
    before = state.snapshot()
    state.drop_receipts(Height(2), [(7, 2), (7, 4)])
    with state.snapshot() as after:
        assert after.gone() == 2
        assert [len(list(after.receipts_at(Height(height)))) for height in range(4)] == [0, 0, 0, 2]
        assert [len(after.effects_leaves(Height(height))) for height in range(4)] == [0, 0, 0, 2]
        assert [after.receipt(7, nonce) for nonce in (2, 4)] == [None, None]
        assert after.receipt(7, 6) == outcome(3, 0)
        assert after.get(b"k") == b"3"
    assert before.receipt(7, 2) == outcome(1, 0)
    before.close()
    for wrong in (2, 4):
        with pytest.raises(StoreError, match="cannot drop the receipts"):
            state.drop_receipts(Height(wrong), [])


def test_a_state_comes_in_pieces(state: State) -> None:
    """Each may be written again; in the end the height and everything of them is there."""
    state.flush(flush(0))
    pieces = [
        StateFlush(Height(9), {b"k": None, b"a": b"1"}, [], [], {}, []),
        StateFlush(Height(9), {}, [outcome(8, 0)], [(7, 1)], {b"b": b"tree"}, [(Height(8), bytes(32))]),
        StateFlush(Height(9), {b"c": b"2"}, [], [], {}, []),
    ]
    state.install(iter(pieces), Height(5))
    with state.snapshot() as snapshot:
        assert (state.height(), snapshot.gone()) == (9, 5)
        assert dict(snapshot.scan(b"")) == {b"a": b"1", b"c": b"2"}
        assert (snapshot.tree(b"b"), snapshot.receipt(7, 1)) == (b"tree", outcome(8, 0))


def test_a_store_into_which_a_state_came_partly_says_so(tmp_path: Path) -> None:
    """Until the same state came in whole."""

    def pieces(is_cut: bool) -> Iterator[StateFlush]:
        yield StateFlush(Height(9), {b"a": b"1"}, [], [], {}, [])
        if is_cut:
            raise KeyboardInterrupt
        yield StateFlush(Height(9), {b"b": b"2"}, [], [], {}, [])

    store = LmdbStateStore(tmp_path, CHAIN)
    store.flush(flush(0))
    with pytest.raises(KeyboardInterrupt):
        store.install(pieces(is_cut=True), Height(0))
    store.close()
    store = LmdbStateStore(tmp_path, CHAIN)
    assert (store.is_torn, store.height()) == (True, 0)
    store.install(pieces(is_cut=False), Height(0))
    with store.snapshot() as snapshot:
        assert (store.is_torn, store.height(), snapshot.get(b"b")) == (False, 9, b"2")
    store.close()


def test_a_ledger_without_batches_is_none_of_release_0_1_0(tmp_path: Path) -> None:
    """Which would miss them."""
    store = LmdbLedgerStore(tmp_path, CHAIN, NODE, GENESIS)
    fill(store, 2)
    assert not store.has_promised
    store.apply([LetGo(Height(1))])
    assert store.has_promised
    store.close()
