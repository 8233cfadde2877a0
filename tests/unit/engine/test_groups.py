"""State sync sends a deep or very large part of the state in pieces, and verifies each piece on arrival."""

from collections.abc import Callable

import pytest
from msgspec.structs import replace

from p2pledger.engine.ports import StateFlush
from p2pledger.engine.statesync import serve
from p2pledger.engine.statesync.missing import MissingState
from p2pledger.engine.statesync.received import ReceivedState
from p2pledger.messages import GroupsReply, GroupsRequest, PairsReply, PairsRequest, StateShown
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height
from p2pledger.state import tree
from p2pledger.state.tree_shape import TreeShape
from p2pledger.storage.memory import MemoryStateStore
from p2pledger.storage.staging import MemoryStagingStore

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
