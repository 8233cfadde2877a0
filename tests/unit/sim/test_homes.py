"""What the observer makes of a node whose home is an older copy, or empty: its key's history stays what it was."""

import pytest

from p2pledger.consensus.journal import VoteRecord
from p2pledger.primitives.codec import encode
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.invariants import in_words
from tests.unit.sim.histories import History


def put_back_after_a_vote() -> History:
    """Node 1 votes for a block at height 1, leaves view 0, and finds its home as it was before."""
    history = History()
    copy = history.observer.copied(1)
    history.says(history.prepare(1, history.header()))
    history.says(history.view_change(1, 1))
    history.observer.crashed(1)
    history.observer.put_back(1, copy)
    history.starts(1)
    return history


def test_an_older_copy_has_lost_votes_and_that_alone_is_no_fault() -> None:
    """Who is put back may be told so, and may vote in later views."""
    history = put_back_after_a_vote()
    history.observer.noted(1, "rollback_seen")
    history.says(history.prepare(1, history.header(), view=2))
    with pytest.raises(InvariantBroken, match=r"^4: others hold"):
        history.observer.noted(2, "rollback_seen")


def test_a_second_vote_at_a_place_that_the_copy_does_not_know_is_a_fault() -> None:
    """3: the observer remembers what the journal forgot."""
    history = put_back_after_a_vote()
    with pytest.raises(InvariantBroken, match=r"^3, I4: an honest journal"):
        history.observer.wrote(1, encode(VoteRecord(history.prepare(1, history.header(variant=1)))))


def test_a_vote_in_a_view_that_the_copy_does_not_know_to_have_left_is_a_fault() -> None:
    """P9: also at a height at which it has never voted."""
    history = put_back_after_a_vote()
    later = history.header(history.header())
    with pytest.raises(InvariantBroken, match=r"^P9: an honest validator voted in a view that it had left"):
        history.observer.wrote(1, encode(VoteRecord(history.prepare(1, later))))


def test_a_vote_in_a_view_of_which_the_copy_forgot_something_is_a_fault() -> None:
    """P20: whatever it is for; nobody knows what else was said there."""
    history = put_back_after_a_vote()
    later = history.header(history.header())
    with pytest.raises(InvariantBroken, match=r"^P20: node 1 was restored from a backup and voted again"):
        history.observer.wrote(1, encode(VoteRecord(history.prepare(1, later, view=1))))


def test_what_is_lost_once_more_is_missed() -> None:
    """9: a copy excuses what came after it, and nothing that is journalled from then on."""
    history = put_back_after_a_vote()
    history.says(history.prepare(1, history.header(), view=2))
    history.observer.crashed(1)
    with pytest.raises(InvariantBroken, match=r"^9, I5: the journal of node 1"):
        history.starts(1)


def test_an_honest_node_that_is_called_a_liar_shows_a_fault() -> None:
    """P21: what an honest node serves verifies, however it came by it."""
    History(3).observer.accused(1, 3, "a block does not hang on the one before")
    with pytest.raises(InvariantBroken, match=r"^P21: node 1 blamed honest node 2") as broken:
        History(3).observer.accused(1, 2, "a block does not hang on the one before")
    assert in_words(str(broken.value)).startswith("An honest node refused another's message")


def test_whoever_runs_and_does_not_vote_on_new_heights_is_absent() -> None:
    """I9: counted from votes that were heard, not from what a node says of itself."""
    history = History(3)
    header = history.header()
    history.says(history.prepare(0, header))
    assert history.observer.absent(0) == [1, 2]
    history.observer.crashed(2)
    assert history.observer.absent(0) == [1]
