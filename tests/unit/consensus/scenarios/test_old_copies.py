"""P20: a validator that is put back to an older copy of its home does not sign against its own history."""

from copy import deepcopy

import pytest

from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.messages import Commit, Message, Prepare, PrePrepare
from p2pledger.engine.messages import InquiryAnswer
from p2pledger.engine.restart_queries import RestartQueries
from tests.support.ledger.consensus_stage import Stage


def answer(stage: Stage, who: str, *own: Message) -> None:
    stage.happens(on.RestartQueryAnswered(stage.id(who), tuple(on.Verified(stage.signed(message)) for message in own)))


def test_what_was_said_is_remembered_when_the_chain_has_gone_on() -> None:
    """P20: votes at committed heights and VIEW-CHANGEs of views that were entered prove the rollback as well."""
    other = Stage("a")
    first, second = other.chain_of(2)
    change = other.view_change("d", 1)
    other.sees(other.prepare("d", first), change)
    other.reaches_view(1)
    other.sees(*other.commits("bcd", second, view=1))
    assert other.committed == 2
    held = [signed.message for signed in other.replica.latest_messages_of(other.id("d"))]
    assert held == [other.prepare("d", first), other.commit("d", second, view=1), change]


@pytest.mark.parametrize("is_caught_up", [False, True])
def test_a_vote_below_what_all_have_committed_proves_the_rollback(is_caught_up: bool) -> None:
    """P20: the journal counts as it stood at the start, not as it stands once the blocks have come."""
    stage = Stage("d")
    first, second = stage.chain_of(2)
    old_copy = deepcopy(stage.store)
    stage.sees(stage.proposal(first))
    stage.store = old_copy
    stage.restarts()
    if is_caught_up:
        stage.happens(on.CertificateReceived(stage.certificate("commit", second, who="abc")))
        assert stage.committed == 2
    answer(stage, "a", stage.prepare("d", first))
    answer(stage, "b")
    assert len(stage.asked(do.ReportRollback)) == 1
    assert not stage.replica.may_sign


def put_back(stage: Stage, block: Header) -> None:
    """It prepares a block, and is put back to what it had before."""
    old_copy = deepcopy(stage.store)
    stage.sees(stage.proposal(block))
    stage.store = old_copy
    stage.restarts()


def test_who_caught_up_and_restarted_unanswered_is_still_an_old_copy() -> None:
    """P20: the first start counts for which nobody has answered, however many follow it."""
    stage = Stage("d")
    blocks = stage.chain_of(4)
    put_back(stage, blocks[0])
    for block in blocks[1:3]:
        stage.happens(on.CertificateReceived(stage.certificate("commit", block, who="abc")))
        answer(stage, "b")
        stage.restarts()
    assert stage.committed == 3
    answer(stage, "a", stage.prepare("d", blocks[0]))
    answer(stage, "b")
    assert len(stage.asked(do.ReportRollback)) == 1
    stage.sees(stage.proposal(blocks[3]))
    assert stage.sent == []


def test_who_restarts_often_before_it_is_answered_is_no_old_copy() -> None:
    """P20: after a power cut everybody starts again and again, and none of them has forgotten anything."""
    stage = Stage("d")
    first, second, third = stage.chain_of(3)
    stage.sees(stage.proposal(first), *stage.prepares("abc", first), stage.proposal(second))
    for _ in range(2):
        stage.restarts()
        stage.happens(on.CertificateReceived(stage.certificate("commit", second, who="abc")))
    answer(stage, "a", stage.prepare("d", first), stage.commit("d", first))
    answer(stage, "b", stage.prepare("d", second))
    assert stage.asked(do.ReportRollback) == []
    stage.sees(stage.proposal(third))
    assert stage.said(Prepare) == [stage.prepare("d", third)]


def test_an_answer_after_the_wait_is_compared_with_the_journal_of_the_start() -> None:
    """P20: the last to answer may be the only one who knows, and by then the blocks have come."""
    stage = Stage("d")
    blocks = stage.chain_of(3)
    put_back(stage, blocks[0])
    stage.happens(on.CertificateReceived(stage.certificate("commit", blocks[1], who="abc")))
    answer(stage, "a")
    answer(stage, "b")
    stage.sees(stage.proposal(blocks[2]))
    assert stage.said(Prepare) == [stage.prepare("d", blocks[2])]
    answer(stage, "a", stage.prepare("d", blocks[2]))
    assert stage.replica.may_sign, "it has said that in this life"
    answer(stage, "c", stage.prepare("d", blocks[0]))
    assert not stage.replica.may_sign


@pytest.mark.parametrize("is_caught_up", [False, True])
def test_a_certificate_with_its_own_vote_proves_the_rollback(is_caught_up: bool) -> None:
    """P20: blocks are there when all others have restarted and remember nothing."""
    stage = Stage("d")
    first, second, third = stage.chain_of(3)
    put_back(stage, first)
    if is_caught_up:
        stage.happens(on.CertificateReceived(stage.certificate("commit", first, who="abc")))
        stage.restarts()
    stage.happens(on.CertificateReceived(stage.certificate("commit", second, who="bcd")))
    answer(stage, "a")
    answer(stage, "b")
    assert len(stage.asked(do.ReportRollback)) == 1
    stage.sees(stage.proposal(third))
    assert stage.sent == []


def test_a_certificate_with_a_vote_that_it_knows_proves_nothing() -> None:
    """P20: it has voted, and the others were faster."""
    stage = Stage("d")
    first, second, third = stage.chain_of(3)
    stage.sees(*map(stage.proposal, (first, second)), *stage.prepares("abc", first), *stage.prepares("abc", second))
    assert len(stage.said(Commit)) == 2
    stage.restarts()
    stage.happens(on.CertificateReceived(stage.certificate("commit", second, who="bcd")))
    answer(stage, "a")
    answer(stage, "b")
    stage.sees(stage.proposal(third))
    assert stage.said(Prepare) == [stage.prepare("d", third)]


def test_who_merely_was_away_is_no_old_copy() -> None:
    """P20: its journal knows what the others remember, also when it has caught up before they answer."""
    stage = Stage("d")
    first, second, third = stage.chain_of(3)
    stage.sees(stage.proposal(first))
    stage.restarts()
    stage.happens(on.CertificateReceived(stage.certificate("commit", second, who="abc")))
    answer(stage, "a", stage.prepare("d", first))
    answer(stage, "b")
    assert stage.asked(do.ReportRollback) == []
    stage.sees(stage.proposal(third))
    assert stage.said(Prepare) == [stage.prepare("d", third)]


def test_every_validator_is_heard_once_also_after_the_wait() -> None:
    """P20: the last to answer may be the only one who knows; and more answers of a liar are not even verified."""
    stage = Stage("d")
    stage.restarts()
    inquiries = RestartQueries(EpochConfigs(stage.founding), stage.replica, 7)

    def on_peer_message(who: str, *own: Message) -> bool:
        said = InquiryAnswer(7, tuple(stage.signed(message) for message in own))
        heard = inquiries.heard(stage.founding.validators.node_of(stage.id(who)), said)
        if heard is not None:
            stage.happens(heard)
        return heard is not None

    assert on_peer_message("a") and not on_peer_message("a") and on_peer_message("b")
    assert stage.replica.may_sign
    assert on_peer_message("c", stage.view_change("d", 1))
    assert not stage.replica.may_sign
    assert not any(on_peer_message(who) for who in "abc")


def test_nothing_is_signed_before_it_is_where_the_others_were() -> None:
    """P20: an answer tells nothing of heights that its sender has left behind and forgotten."""
    stage = Stage("d")
    blocks = stage.chain_of(4)
    stage.restarts()
    stage.withheld.add(blocks[1].hash)
    stage.happens(on.CertificateReceived(stage.certificate("commit", blocks[2], who="abc")))
    answer(stage, "a")
    answer(stage, "b")
    stage.sees(stage.proposal(blocks[0]))
    assert stage.replica.recovery.is_waiting
    assert stage.sent == []
    stage.withheld.clear()
    stage.fires("retransmit")
    assert stage.committed == 3
    stage.sees(stage.proposal(blocks[3]))
    assert stage.said(Prepare) == [stage.prepare("d", blocks[3])]


@pytest.mark.parametrize("decided", [1, 3])
def test_nothing_is_said_at_or_below_a_height_that_is_known_to_be_decided(decided: int) -> None:
    """P20: even before the blocks have come, and for its own proposals, too."""
    for me, kinds in (("d", Prepare), ("d", Commit), ("a", PrePrepare)):
        stage = Stage(me)
        blocks, rival = stage.chain_of(3), stage.block(variant=5)
        stage.withheld.update(block.hash for block in blocks)
        stage.happens(on.CertificateReceived(stage.certificate("commit", blocks[decided - 1], who="bcd")))
        stage.proposes = [rival]
        stage.sees(*([] if me == "a" else [stage.proposal(rival)]), *stage.prepares("abc".replace(me, "d"), rival))
        stage.happens(on.WorkChanged(has_work=True))
        assert stage.said(kinds) == []


def test_the_newest_statement_is_that_of_the_latest_view() -> None:
    """P20: by view, then height. A vote higher up in an earlier view would end the silence in a view that was left."""
    other, stage = Stage("a"), Stage("d")
    first, second, third = other.chain_of(3)
    newest = other.prepare("d", first, view=1)
    other.sees(other.prepare("d", second), other.prepare("d", first))
    other.reaches_view(1)
    other.sees(newest, other.prepare("d", third))
    held = [signed.message for signed in other.replica.latest_messages_of(other.id("d"))]
    assert newest in held and not {other.prepare("d", second), other.prepare("d", third)} & {*held}
    stage.restarts()
    answer(stage, "a", *held)
    answer(stage, "b")
    stage.reaches_view(1)
    stage.happens(on.CertificateReceived(stage.certificate("commit", stage.chain_of(3)[-1], view=1, who="abc")))
    assert stage.committed == 3 and not stage.replica.may_sign
    stage.reaches_view(2)
    stage.happens(on.CertificateReceived(stage.certificate("commit", stage.chain_of(4)[-1], view=2, who="abc")))
    assert stage.committed == 4 and stage.replica.may_sign
