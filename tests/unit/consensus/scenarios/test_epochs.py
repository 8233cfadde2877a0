"""P17 and P18 on one replica: an epoch ends with its last height, and the next begins on that block alone."""

import pytest

from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.journal import LockRecord
from p2pledger.consensus.messages import Commit, Prepare, PrePrepare, ViewChange
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height, View
from tests.support.ledger.consensus_stage import Stage


@pytest.fixture
def stage() -> Stage:
    return Stage("b")


def test_a_primary_proposes_nothing_above_the_last_height() -> None:
    """P17: though its window has room."""
    stage = Stage("a")
    stage.proposes = stage.chain_of(4)
    stage.happens(on.LastHeightKnown(Height(2)))
    stage.restarts()
    stage.happens(on.LastHeightKnown(Height(2)))
    stage.hears_nothing_of_itself()
    assert [message.height for message in stage.said(PrePrepare)] == [1, 2]


def test_nobody_votes_above_the_last_height(stage: Stage) -> None:
    """P17: neither for what comes later, nor for what was accepted before the end was known."""
    blocks = stage.chain_of(4)
    stage.withheld = {block.hash for block in blocks}
    stage.sees(*map(stage.proposal, blocks[:3]))
    stage.happens(on.LastHeightKnown(Height(2)))
    for block in blocks[:3]:
        stage.happens(on.ProposalChecked(stage.charter.epoch, View(0), block.height, block.hash))
    stage.sees(stage.proposal(blocks[3]))
    assert stage.said(Prepare) == [stage.prepare("b", block) for block in blocks[:2]]
    for block in blocks[:3]:
        stage.sees(*stage.prepares("acd", block))
    assert stage.said(Commit) == [stage.commit("b", block) for block in blocks[:2]]


def test_nothing_is_committed_above_the_last_height(stage: Stage) -> None:
    """P17: not even what a quorum of the epoch has signed: they have no say there."""
    last, beyond = stage.chain_of(2)
    stage.happens(on.LastHeightKnown(last.height))
    stage.happens(on.CertificateReceived(stage.certificate("commit", beyond)))
    assert stage.committed == 0
    stage.sees(*stage.commits("acd", last), *stage.commits("acd", beyond))
    assert stage.committed == 1


def test_the_last_block_counts_once_it_is_committed(stage: Stage) -> None:
    """P18: prepared is not enough: another block may still take its place."""
    last = stage.block()
    stage.happens(on.LastHeightKnown(last.height))
    stage.sees(stage.proposal(last), *stage.prepares("acd", last))
    assert stage.committed == 0
    stage.sees(*stage.commits("acd", last))
    assert stage.committed == last.height


def test_an_epoch_that_is_over_has_no_work_left(stage: Stage) -> None:
    """P8, P17: no view changes for transactions that wait for the next epoch; who is behind still gets the end."""
    last = stage.block()
    stage.happens(on.LastHeightKnown(last.height))
    stage.happens(on.WorkChanged(True))
    assert stage.asked(do.SetTimer)[-1] == stage.last
    stage.sees(*stage.commits("acd", last))
    stage.happens(on.WorkChanged(True))
    assert do.StopTimer("progress") in stage.effects
    stage.sees(stage.view_change("a", 1), stage.view_change("c", 1))
    assert stage.said(ViewChange) == []
    stage.happens(on.PeerStatus(stage.id("d"), stage.charter.epoch, View(0), True, Height(0)))
    assert isinstance(stage.last, do.SendCertificate)
    assert stage.last.certificate.block_hash == last.hash


def test_the_next_epoch_begins_on_the_last_block(stage: Stage) -> None:
    """P18: in view 0, with the next member as its primary, after the others were asked as at any start (P20)."""
    last = stage.ends_epoch()
    first, second = stage.chain_of(2)
    assert first.parent == last.hash
    stage.proposes = [first, second]
    stage.happens(on.WorkChanged(True))
    assert stage.said(PrePrepare) == []
    stage.hears_nothing_of_itself()
    assert stage.said(PrePrepare) == [stage.proposal(first), stage.proposal(second)]
    stage.sees(*stage.prepares("acd", first), *stage.commits("acd", first))
    assert stage.committed == 2


def test_what_was_said_in_an_epoch_that_an_older_copy_did_not_know_is_not_forgotten(stage: Stage) -> None:
    """P18, P20: it starts before the end of an epoch, and again, unanswered both times, when the next has gone on."""
    stage.restarts()
    first_start = stage.replica.recovery.first_start
    stage.ends_epoch()
    block = stage.block()
    stage.happens(on.CertificateReceived(stage.certificate("commit", block)))
    stage.replica.recovery.first_start = first_start
    stage.restarts()
    said = on.Verified(stage.signed(stage.prepare("b", block)))
    stage.happens(on.RestartQueryAnswered(stage.id("a"), (said,)))
    assert len(stage.asked(do.ReportRollback)) == 1


def test_no_lock_and_no_vote_goes_along(stage: Stage) -> None:
    """P18: what was prepared before means nothing now, though the journal still has it after a crash."""
    stage.sees(stage.proposal(stage.block()), *stage.prepares("acd", stage.block()))
    before = stage.replica.lock
    last = stage.ends_epoch()
    assert before is not None and any(isinstance(record, LockRecord) for record in stage.store.journal())
    stage.restarts()
    stage.hears_nothing_of_itself()
    assert (stage.replica.lock, stage.replica.base) == (None, (last.height, last.hash))
    stage.happens(on.WorkChanged(True))
    stage.fires()
    assert stage.said(ViewChange) == [stage.view_change("b", 1)]
    with pytest.raises(InvalidInput, match="certificate of epoch 0 in epoch 1"):
        stage.sees(stage.view_change("a", 2, before))


def test_a_restart_takes_up_what_was_said_in_this_epoch_alone(stage: Stage) -> None:
    """P18, P19: what is left of the one before stands in the same journal."""
    before = stage.proposes = stage.chain_of(2)
    stage.reaches_view(1)
    assert len(stage.said(PrePrepare)) == 2
    stage.ends_epoch()
    block = stage.block()
    stage.proposes = [block]
    stage.hears_nothing_of_itself()
    assert stage.said(Prepare) == [stage.prepare("b", block)]
    said = dict(stage.replica.own.cast)
    stage.restarts()
    assert stage.replica.own.cast == said
    assert stage.replica.view == 0
    assert before[1].hash not in stage.replica.window.headers


def test_a_view_change_with_no_claims_leads_back_to_the_boundary(stage: Stage) -> None:
    """P13, P18: the base is the last block of the epoch before, not the genesis."""
    last = stage.ends_epoch()
    stage.hears_nothing_of_itself()
    stage.reaches_view(1)
    assert stage.replica.base == (last.height, last.hash)
    block = stage.block()
    stage.sees(stage.proposal(block, view=1))
    assert stage.said(Prepare) == [stage.prepare("b", block, view=1)]


def test_a_chain_that_leaves_the_last_block_aside_stops_the_replica(stage: Stage) -> None:
    """P7, P18: more than f members of the next epoch have begun on another block, perhaps a prepared one."""
    stage.ends_epoch()
    stage.hears_nothing_of_itself()
    aside = stage.block(stage.block(stage.genesis, variant=5))
    stage.sees(*stage.commits("acd", aside))
    assert isinstance(stage.last, do.Halt)
