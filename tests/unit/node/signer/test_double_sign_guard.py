"""One key, several copies of its node, one judge (P25)."""

import pytest
from msgspec.structs import replace

from p2pledger.consensus.journal import HaltRecord, KeyJournal, VoteRecord
from p2pledger.consensus.messages import Message
from p2pledger.node.signer.double_sign_guard import DoubleSignGuard
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import Height, ValidatorId
from tests.support.attack import Without
from tests.support.node.chains import CHAIN, ME, certificate, chain_of, commit, prepare, proposed, standing, view_change

FIRST, SECOND = b"1" * 16, b"2" * 16
ONE, OTHER = b"x" * 32, b"y" * 32
GENESIS_ON = Height(0)


def on_peer_message(notary: DoubleSignGuard, life: bytes, *messages: Message, settled: int = 0) -> None:
    notary.take(life, Height(settled), None, [VoteRecord(message) for message in messages])


@pytest.fixture
def notary() -> DoubleSignGuard:
    found = DoubleSignGuard(CHAIN, ME)
    assert found.set_active_run(FIRST) is None, "whoever is first knows best what it has said"
    return found


def test_a_second_vote_for_the_same_view_and_height_is_refused(notary: DoubleSignGuard) -> None:
    """P19, P25: whoever asks, whatever became of the first one. The same vote may be signed again."""
    on_peer_message(notary, FIRST, prepare(1, ONE))
    on_peer_message(notary, FIRST, prepare(1, ONE))
    with pytest.raises(Rejected, match="contradicts"):
        on_peer_message(notary, FIRST, prepare(1, OTHER))
    assert notary.holds(prepare(1, ONE))
    assert not notary.holds(prepare(1, OTHER))
    assert not notary.holds(commit(1, ONE))


def test_nothing_is_said_at_a_settled_height(notary: DoubleSignGuard) -> None:
    """There the votes are forgotten, so any other one could be the second."""
    on_peer_message(notary, FIRST, prepare(1, ONE), prepare(2, ONE))
    on_peer_message(notary, FIRST, settled=1)
    assert not notary.holds(prepare(1, ONE))
    assert notary.holds(prepare(2, ONE))
    with pytest.raises(Rejected):
        on_peer_message(notary, FIRST, prepare(1, OTHER))


def test_nothing_new_is_said_in_a_view_that_was_left(notary: DoubleSignGuard) -> None:
    """P9: what the key claimed when it left would not cover it."""
    on_peer_message(notary, FIRST, prepare(1, ONE))
    notary.take(FIRST, GENESIS_ON, None, [VoteRecord(view_change(1)), standing(1, is_active=False).record])
    on_peer_message(notary, FIRST, prepare(1, ONE))
    with pytest.raises(Rejected, match="has left view 0 for 1"):
        on_peer_message(notary, FIRST, commit(1, ONE))


def test_who_follows_gets_all_that_was_said_and_its_predecessor_is_silent(notary: DoubleSignGuard) -> None:
    """P25: both copies run; the one that was let speak last speaks, and knows every vote of the other."""
    block = chain_of(1)[0][0]
    on_peer_message(notary, FIRST, prepare(1, ONE))
    notary.take(FIRST, Height(1), certificate(block), [VoteRecord(prepare(2, ONE)), proposed(block).record])
    assert notary.set_active_run(SECOND) == KeyJournal(Height(1), certificate(block), (VoteRecord(prepare(2, ONE)),))
    with pytest.raises(Rejected, match="another copy"):
        on_peer_message(notary, FIRST, prepare(3, ONE))
    on_peer_message(notary, SECOND, prepare(3, ONE))
    assert notary.set_active_run(SECOND) is None, "it has said the rest itself"


def test_a_notary_hears_of_its_own_key_alone(notary: DoubleSignGuard) -> None:
    """Neither votes of others nor what a node keeps for itself."""
    stranger = replace(prepare(1, ONE), author=ValidatorId(b"w" * 32))
    with pytest.raises(Rejected, match="does not hold the key"):
        on_peer_message(notary, FIRST, stranger)
    with pytest.raises(Rejected, match="HaltRecord"):
        notary.take(FIRST, GENESIS_ON, None, [HaltRecord("")])


@pytest.mark.attack("T46")
def test_a_copy_that_was_replaced_speaks_no_more(notary: DoubleSignGuard, without: Without) -> None:
    """P25: it was cut off, stood still or comes out of a backup, and knows nothing of the other's votes."""
    notary.set_active_run(SECOND)
    with without(DoubleSignGuard.take, "if life != self.speaker"):
        on_peer_message(notary, FIRST, prepare(1, ONE))
    with pytest.raises(Rejected, match="another copy"):
        on_peer_message(notary, FIRST, prepare(2, ONE))
