"""What a replica tells the engine and its peers: what it wants to hear, where it stands, and which timers it needs."""

import pytest
from msgspec.structs import replace

from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.journal import CommittedRecord
from p2pledger.consensus.recovery import FLOOR_LAG_HEIGHTS, HighWaterMark
from p2pledger.consensus.replica import Replica
from tests.support.ledger.consensus_stage import Stage


@pytest.fixture
def stage():
    return Stage("d")


def wanted_heights(stage, chain):
    return [block.height for block in chain if stage.replica.wants_certificate(stage.certificate("commit", block))]


def timers(effects):
    return [effect.timer for effect in effects if isinstance(effect, do.SetTimer)]


def test_only_a_commit_certificate_of_this_epoch_above_all_known_ones_is_wanted(stage):
    chain = stage.chain_of(4)
    stage.withheld.add(chain[2].hash)
    for block in (chain[0], chain[2]):
        stage.happens(on.CertificateReceived(stage.certificate("commit", block)))
    assert (stage.replica.committed, stage.replica.decided, wanted_heights(stage, chain)) == (1, 3, [4])
    assert not stage.replica.wants_certificate(stage.certificate("prepare", chain[3]))
    assert not stage.replica.wants_certificate(replace(stage.certificate("commit", chain[3]), epoch=1))


def test_the_missing_certificate_of_the_committed_block_is_wanted_too(stage):
    """P2."""
    chain = stage.chain_of(3)
    stage.replica.restore([], CommittedRecord(chain[1], None))
    assert wanted_heights(stage, chain) == [2, 3]


def test_a_known_view_change_is_not_wanted_again(stage):
    """P23."""
    change = stage.view_change("a", 1)
    stage.sees(change)
    assert not stage.replica.wants_message(stage.signed(change))


def test_a_replica_that_may_not_sign_in_its_view_says_that_it_waits_in_the_next():
    """P10b, P20: but not before the others have answered its inquiry."""
    stage = Stage("d", is_ready=False)
    stage.replica.recall(HighWaterMark(10, 0, 1), None)
    assert stage.replica.awaited_height() == 10 + stage.replica.parameters.window + FLOOR_LAG_HEIGHTS + 2
    assert stage.replica.status() == (0, True, 0)
    stage.hears_nothing_of_itself()
    assert stage.replica.status() == (1, False, 0)
    stage.reaches_view(1)
    assert stage.replica.status() == (2, False, 0)
    stage.reaches_view(2)
    assert stage.replica.status() == (2, True, 0)


def test_a_silent_replica_that_waits_for_a_view_does_not_ask_for_a_later_one(stage):
    stage.happens(on.PrimaryUnfair(0))
    stage.replica.recovery.stay_silent(5, 1)
    assert stage.replica.status() == (1, False, 0)


def test_a_silent_replica_votes_again_two_heights_above_what_it_may_have_signed(stage):
    """P20: if the chain has passed that height by the time the view is over, the next certificate ends the silence."""
    assert stage.replica.awaited_height() is None
    stage.replica.recovery.stay_silent(0, 1)
    assert stage.replica.awaited_height() == 2
    stage.replica.recovery.stay_silent(1, 1)
    stage.happens(on.CertificateReceived(stage.certificate("commit", stage.chain_of(3)[2], who="abc")))
    stage.reaches_view(1)
    assert stage.replica.awaited_height() == 3
    stage.reaches_view(2)
    assert stage.replica.awaited_height() == 5


def test_the_last_message_heard_for_a_validators_newest_place_is_kept_for_its_inquiry(stage):
    """P20."""
    first, rival = stage.prepare("a", stage.block()), stage.prepare("a", stage.block(variant=1))
    stage.sees(first, rival)
    assert stage.replica.latest_messages_of(stage.id("a")) == [stage.signed(rival)]


def test_a_peer_in_the_same_view_gets_the_proposals_and_our_votes_above_its_height(stage):
    """P16."""
    first, second, third = stage.chain_of(3)
    stage.sees(*(stage.proposal(block) for block in (third, first, second)), stage.proposal(second, 1))
    stage.happens(on.PeerStatus(stage.id("b"), 0, 0, True, 1))
    missed = (stage.proposal(second), stage.proposal(third), stage.prepare("d", second), stage.prepare("d", third))
    assert stage.asked(do.SendSigned) == [do.SendSigned(stage.id("b"), stage.signed(message)) for message in missed]


@pytest.mark.parametrize("situation", ["voting", "observer", "inquiring", "syncing", "epoch over"])
def test_only_a_replica_that_could_vote_expects_progress(situation):
    """P8."""
    stage = Stage("d", is_ready=situation != "inquiring")
    if situation == "observer":
        stage.replica = Replica(stage.charter, None)
    elif situation == "syncing":
        stage.happens(on.CertificateReceived(stage.certificate("commit", stage.chain_of(5)[4])))
    elif situation == "epoch over":
        stage.happens(on.LastHeightKnown(0))
    stage.happens(on.WorkChanged(has_work=True))
    assert ("progress" in timers(stage.effects)) is (situation == "voting")


@pytest.mark.parametrize("situation", ["voting", "later view", "changing views", "silent"])
def test_a_commit_postpones_the_next_status_only_if_the_replica_takes_part(stage, situation):
    """P16: otherwise a busy chain would keep it from ever asking for what it lacks."""
    if situation == "changing views":
        stage.happens(on.PrimaryUnfair(0))
    elif situation == "silent":
        stage.replica.recovery.stay_silent(5, 0)
    block = stage.block()
    certificate = stage.certificate("commit", block, int(situation == "later view"), "abc")
    effects = stage.replica.handle(on.CaughtUp(block, certificate))
    assert ("retransmit" in timers(effects)) is (situation == "voting")
