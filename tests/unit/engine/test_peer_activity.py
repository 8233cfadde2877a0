"""What a node notices of the others: votes as they arrive, signs of life, clocks, and a chain that stands."""

from msgspec.structs import replace

from p2pledger.consensus.messages import Commit, Signed
from p2pledger.engine.events import Now
from p2pledger.engine.messages import CLOCK, Agreement, HeaderRequest, Status
from p2pledger.engine.peer_activity import SILENCE_MS_LEAST, PeerActivity
from p2pledger.engine.timers import Timers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import BlockHash, Epoch, Height, NodeId, Signature, View
from tests.support.ledger.consensus_stage import Stage

ALL = (0, 1, 2, 3)


class Listener:
    """The pulse of one of four validators; what comes and what is committed, the test says."""

    def __init__(self) -> None:
        stage = Stage("a")
        self.replica = stage.replica
        self.timers = Timers(Now(0, 0))
        self.members = stage.founding.validators.members
        self.peer_activity = PeerActivity(self.replica, self.timers)

    def node(self, number: int) -> NodeId:
        return self.members[number].node

    def passes(self, ms: int) -> None:
        self.timers.now = Now(self.timers.now.monotonic_ms + ms, self.timers.now.wall_ms + ms)

    def vote(self, height: int, number: int) -> Agreement:
        vote = Commit(Epoch(0), View(0), Height(height), BlockHash(bytes(32)), self.members[number].id)
        return Agreement(Signed(vote, Signature(bytes(64))))

    def commits(self, height: int, *voters: int) -> None:
        """These vote, then the block is committed: the replica is there already when the engine applies it."""
        for number in voters:
            self.peer_activity.on_peer_message(self.node(number), self.vote(height, number))
        self.replica.window.committed = replace(self.replica.window.committed, height=Height(height))
        self.peer_activity.on_block(Height(height))

    def missing(self) -> dict[int, int]:
        """Who has missed heights, and for how long."""
        missed = {number: self.peer_activity.missed_ms(self.node(number)) for number in ALL}
        return {number: ms for number, ms in missed.items() if ms}


def test_who_does_not_vote_is_known_though_the_certificate_is_full() -> None:
    """Counted by the votes that came, needed or not; a single missed height says nothing yet."""
    one = Listener()
    one.commits(1, *ALL)
    for height in (2, 3, 4):
        one.passes(1_000)
        one.commits(height, 0, 1, 2)
    assert one.missing() == {3: 2_000}
    one.peer_activity.on_peer_message(one.node(3), one.vote(4, 3))
    assert one.missing() == {}


def test_a_vote_that_is_always_late_counts_as_given() -> None:
    """It comes after the block, which had its quorum already."""
    one = Listener()
    for height in range(1, 20):
        one.passes(1_000)
        one.commits(height, 0, 1, 2)
        if height > 1:
            one.peer_activity.on_peer_message(one.node(3), one.vote(height - 1, 3))
    assert one.missing() == {}


def test_nobody_votes_for_another_or_for_the_far_future() -> None:
    """A member cannot hide another one's silence, nor its own for ever."""
    one = Listener()
    one.peer_activity.on_peer_message(one.node(2), one.vote(5, 3))
    one.peer_activity.on_peer_message(one.node(3), one.vote(limits.WINDOW_MAX + 1, 3))
    for height in (1, 2):
        one.passes(1_000)
        one.commits(height, 0, 1, 2)
    assert one.missing() == {3: 1_000}


def test_nobody_is_blamed_for_blocks_that_were_fetched() -> None:
    """Their votes were given while this node was away (P21)."""
    one = Listener()
    one.commits(1, 0)
    for height in range(2, 9):
        one.passes(1_000)
        one.peer_activity.on_block(Height(height))
    assert one.missing() == {}


def test_a_member_without_a_link_is_heard_through_others() -> None:
    """Until it has been silent for long; who loses its link must be heard anew."""
    one = Listener()
    status = Status(Epoch(0), View(0), True, Height(7))
    one.peer_activity.on_peer_message(one.node(1), status)
    one.passes(SILENCE_MS_LEAST - 1)
    one.peer_activity.on_peer_message(one.node(2), status)
    assert one.peer_activity.heights() == [7, 7]
    one.peer_activity.loses(one.node(2))
    now_ms = one.timers.monotonic_ms
    assert [one.peer_activity.is_peer_active(one.node(number), now_ms) for number in ALL] == [False, True, False, False]
    assert not one.peer_activity.is_peer_active(one.node(1), now_ms + 1)
    assert one.peer_activity.heights() == [7]


def test_a_member_tells_its_time_in_a_question_that_has_no_answer() -> None:
    one = Listener()
    one.passes(500)
    one.peer_activity.on_peer_message(one.node(1), HeaderRequest(Height(3_600_500), CLOCK))
    one.peer_activity.on_peer_message(one.node(2), HeaderRequest(Height(9), BlockHash(bytes(32))))
    assert [one.peer_activity.members[one.node(number)].clock_ms for number in ALL] == [None, 3_600_000, None, None]


def test_the_chain_stands_only_while_work_waits() -> None:
    """A quiet chain does not stand; from the first work on it does, until a block comes."""
    one = Listener()
    one.passes(60_000)
    assert one.peer_activity.still_ms(60_000) == 0
    assert one.peer_activity.set_has_work(True) and not one.peer_activity.set_has_work(True)
    assert one.peer_activity.still_ms(70_000) == 10_000
    one.passes(10_000)
    one.commits(1, *ALL)
    assert one.peer_activity.still_ms(70_000) == 0
    assert one.peer_activity.set_has_work(False)
    assert one.peer_activity.still_ms(90_000) == 0
