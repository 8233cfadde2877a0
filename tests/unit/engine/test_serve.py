"""P23: what others can make a node do by asking for its state is bounded."""

from p2pledger.engine.events import Now
from p2pledger.engine.messages import RowsReply, RowsRequest, StateShown
from p2pledger.engine.rate_limit import RateLimit
from p2pledger.engine.statesync.serve import GROWTH_MAX, IDLE_MS, SCAN_IDLE_MS, SCANS_MAX, VIEW_MS, StateServer
from p2pledger.engine.timers import Timers
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.state.tree import PARTS
from tests.unit.engine.test_transfers import pruned

EVERYTHING = b"\xff" * (PARTS // 8)


class Stage:
    """A node that has a state to show, and a clock."""

    def __init__(self) -> None:
        node = pruned(0)
        node.engine.start()
        self.timers = Timers(Now(0, 0))
        self.limit = RateLimit(self.timers)
        self.showing = StateServer(node.engine.executor, node.ledger, self.timers, self.limit)

    def passes(self, ms: int) -> None:
        self.timers.now = Now(self.timers.monotonic_ms + ms, 0)
        self.showing.close_due()

    def rows_for(self, asker: int, checkpoint: Height) -> object:
        request = RowsRequest(checkpoint, EVERYTHING, b"")
        return self.showing.answer(NodeId(bytes([asker]) * 32), request)

    @property
    def is_open(self) -> bool:
        return self.showing.is_open


def test_a_view_ends_when_nobody_asks_when_it_is_old_and_when_much_has_changed() -> None:
    """The store keeps for a view whatever has changed since."""
    stage = Stage()
    assert isinstance(stage.showing.shown(), StateShown) and stage.is_open
    stage.passes(IDLE_MS)
    assert not stage.is_open
    checkpoint = stage.showing.shown().checkpoint
    for _ in range(VIEW_MS // (IDLE_MS // 2)):
        assert stage.is_open
        stage.rows_for(1, checkpoint)
        stage.passes(IDLE_MS // 2)
    assert not stage.is_open
    stage.showing.shown()
    stage.limit.chain_grew(GROWTH_MAX + 1)
    stage.passes(1)
    assert not stage.is_open


def test_asking_what_is_served_does_not_keep_a_view_open() -> None:
    stage = Stage()
    for _ in range(2):
        stage.showing.shown()
        stage.passes(IDLE_MS // 2)
    assert not stage.is_open


def test_few_get_rows_at_the_same_time() -> None:
    """Others ask elsewhere, until one of these has stopped asking."""
    stage = Stage()
    shown = stage.showing.shown()
    assert shown is not None
    for asker in range(SCANS_MAX):
        assert isinstance(stage.rows_for(asker, shown.checkpoint), RowsReply)
    assert stage.rows_for(SCANS_MAX, shown.checkpoint) is None
    assert stage.showing.count_downloading({NodeId(bytes(32)), NodeId(bytes([SCANS_MAX]) * 32)}) == 1
    stage.passes(SCAN_IDLE_MS)
    assert stage.showing.count_downloading({NodeId(bytes(32))}) == 0
    assert isinstance(stage.rows_for(SCANS_MAX, shown.checkpoint), RowsReply)


def test_who_asks_for_another_checkpoint_is_told_which_is_shown() -> None:
    """Then it can go on with that one."""
    stage = Stage()
    shown = stage.showing.shown()
    assert shown is not None
    assert stage.rows_for(0, Height(shown.checkpoint - 1)) == shown
