"""State sync sends a deep or very large part of the state in pieces, and verifies each piece on arrival."""

from collections.abc import Callable
from contextlib import closing
from itertools import islice
from pathlib import Path

import pytest
from msgspec.structs import replace

from p2pledger.engine.messages import GroupsReply, GroupsRequest, PairsReply, PairsRequest, StateShown
from p2pledger.engine.ports import StateFlush
from p2pledger.engine.statesync import install, serve
from p2pledger.engine.statesync.missing import MissingState
from p2pledger.engine.statesync.received import ROW, ReceivedState, bucket_key
from p2pledger.node.storage.memory import MemoryStateStore
from p2pledger.node.storage.staging import MemoryStagingStore
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Height
from p2pledger.state import tree
from p2pledger.state.buckets import bucket_of
from p2pledger.state.tree_shape import SHAPE_KEY, TreeShape
from tests.unit.state.test_tree import Tree

PAIRS = [(number << 495).to_bytes(64, "big") for number in range(256)]
"""Four pairs for each group of the first part."""


class Download:
    """A node that lacks the first part, and its peer's snapshot."""

    def __init__(self, shape: TreeShape) -> None:
        _, records = tree.PythonNodes(lambda key: None).replace(tree.part_records(PAIRS, 0), shape)
        store = MemoryStateStore()
        store.flush(StateFlush(Height(1), {}, (), (), records | {tree.SHAPE_RECORD: shape.to_bytes()}, ()))
        self.view = store.snapshot()
        target, own = StateShown(Height(1), tree.part_hashes(self.view.tree)), tree.part_hashes(lambda key: None)
        self.missing = MissingState.beyond(target, own, ReceivedState(MemoryStagingStore()))

    def reply(self) -> PairsReply | GroupsReply | None:
        asked = self.missing.question(1)
        if isinstance(asked, GroupsRequest):
            return serve._groups(self.view, asked, asked.group)
        assert isinstance(asked, PairsRequest)
        return serve._pairs(self.view, asked)

    def finish(self) -> int:
        """Download the remaining pairs, and return the number of replies."""
        replies = 0
        while self.missing.unknown:
            reply = self.reply()
            assert isinstance(reply, GroupsReply)
            self.missing.take_groups(reply)
            replies += 1
        assert self.missing.held.missing[0] == len(PAIRS)
        return replies


@pytest.fixture(autouse=True)
def small_replies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(serve, "BYTES_MAX", 4_000)


def test_depth_6_is_served_as_released_until_a_part_outgrows_a_message(monkeypatch: pytest.MonkeyPatch) -> None:
    assert isinstance(Download(TreeShape()).reply(), PairsReply)
    monkeypatch.setattr(serve, "PAIRS_BYTES_MAX", 10_000)
    assert Download(TreeShape()).finish() == 4


def with_own_hashes(reply: GroupsReply) -> GroupsReply:
    return replace(reply, pairs=(b"",), hashes=tree.EMPTY[1] + reply.hashes[32:])


FORGERIES: dict[str, Callable[[GroupsReply], GroupsReply]] = {
    "a pair left out": lambda reply: replace(reply, pairs=(reply.pairs[0][64:],)),
    "half a pair": lambda reply: replace(reply, pairs=(reply.pairs[0][:-32],)),
    "a pair of a later group": lambda reply: replace(reply, pairs=(reply.pairs[0] + PAIRS[-1],)),
    "the rest said to be empty": lambda reply: replace(reply, pairs=(reply.pairs[0], *[b""] * 63)),
    "another depth": lambda reply: replace(reply, shape=TreeShape(7, 7)),
    "hashes that fit the lie": with_own_hashes,
}


@pytest.mark.parametrize("name", FORGERIES)
def test_a_forged_piece_is_refused_and_requested_again(name: str) -> None:
    download = Download(TreeShape(6, 8, 301))
    reply = download.reply()
    assert isinstance(reply, GroupsReply)
    with pytest.raises(InvalidInput, match="part 0"):
        download.missing.take_groups(FORGERIES[name](reply))
    assert download.finish() == 4


@pytest.mark.parametrize("written", range(3, 10))
def test_an_interrupted_installation_of_a_deeper_state_can_be_repeated(
    written: int, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(install, "ROWS_EACH", 2)
    old = {SHAPE_KEY: TreeShape(7, 7).to_bytes(), b"kept": b"1", b"deleted": b"2"}
    new = {SHAPE_KEY: TreeShape(9, 9).to_bytes(), b"kept": b"1", b"added": b"3"}
    before, after, staging = Tree(old).records, Tree(new).records, MemoryStagingStore()
    for key, value in new.items():
        hashed = tree.key_hash(key)
        staging.put({ROW + key: value, bucket_key(bucket_of(hashed)): hashed + tree.value_hash(value)})
    with closing(LmdbStateStore(tmp_path, ChainId(bytes(32)))) as store:
        store.install([StateFlush(Height(1), old, (), (), before, ())], Height(0))
        for pieces in (written, None):
            with store.snapshot() as own:
                taken = install._Taken(staging, own, StateShown(Height(1), tree.part_hashes(after.get)))
                assert taken.is_whole()
                store.install(islice(taken.pieces(), pieces), Height(0))
        with store.snapshot() as view:
            assert dict(view.scan(b"")) == new
            assert {key: view.tree(key) for key in before | after} == dict.fromkeys(before) | after
