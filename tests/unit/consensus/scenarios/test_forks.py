"""P2, P7, P12, P13: what halts a replica for ever is proof, and whoever finds the mark can check it."""

from itertools import pairwise

import pytest

from p2pledger.chain.block import Header
from p2pledger.consensus import effects as do
from p2pledger.consensus import events as on
from p2pledger.consensus.certificates import check_certificate
from p2pledger.consensus.journal import CommittedRecord, ForkRecord, HaltRecord
from p2pledger.consensus.messages import NewView, Prepare, ViewChange
from p2pledger.engine.ports import AppendBlock
from tests.support.ledger.consensus_stage import Stage


@pytest.fixture
def voter() -> Stage:
    """Validator d: not a primary before view 3."""
    return Stage("d")


def synced(stage: Stage, *blocks: Header) -> None:
    """It took these in by a range (P21), and died before it had the certificate of the last one."""
    stage.store.apply([AppendBlock(CommittedRecord(block, None)) for block in blocks])
    stage.restarts()
    stage.hears_nothing_of_itself()


def proof(stage: Stage) -> ForkRecord:
    """The mark's, checked as a stranger would: two certificates, and headers that show them on two chains."""
    records = stage.store.journal()
    assert any(isinstance(record, HaltRecord) for record in records)
    (found,) = (record for record in records if isinstance(record, ForkRecord))
    for certificate in (found.first, found.second):
        assert certificate is not None
        check_certificate(certificate, stage.chain, stage.founding.validators)
    if found.headers:
        assert found.headers[-1].hash == found.second.block_hash
        assert all(header.parent == parent.hash for parent, header in pairwise(found.headers))
        assert found.first is not None
        assert found.headers[0].height == found.first.height + 1
        assert found.headers[0].parent != found.first.block_hash
    return found


def test_a_block_whose_certificate_is_not_here_is_not_built_upon(voter: Stage) -> None:
    """P2: it may be of a later view. The others are asked, and once it is here votes go on."""
    first, second = voter.chain_of(2)
    synced(voter, first)
    voter.sees(voter.proposal(second))
    assert voter.said(Prepare) == []
    voter.fires("retransmit")
    assert voter.asked(do.SendStatus)[-1] == do.SendStatus(voter.replica.epoch, voter.replica.view, True, 0)  # type: ignore[arg-type]
    voter.happens(on.CertificateReceived(voter.certificate("commit", first)))
    assert voter.said(Prepare) == [voter.prepare("d", second)]


@pytest.mark.parametrize(("view", "is_fork"), [(2, False), (1, False), (0, True)])
def test_a_missing_certificate_is_no_fork(voter: Stage, view: int, is_fork: bool) -> None:
    """P13: a tip that lost to the committed block says nothing before it is known in which view that was committed."""
    common = voter.block()
    lost, won = voter.chain_of(2, common), voter.block(common, variant=5)
    voter.reaches_view(1, voter.certificate("prepare", lost[1]))
    synced(voter, common, won)
    assert voter.asked(do.Halt) == []
    voter.happens(on.CertificateReceived(voter.certificate("commit", won, view=view)))
    assert bool(voter.asked(do.Halt)) == is_fork
    if is_fork:
        found = proof(voter)
        assert found.new_view == voter.replica.new_view.message  # type: ignore[union-attr]


def test_two_commit_certificates_are_kept_as_proof(voter: Stage) -> None:
    """P7: with the headers between them."""
    voter.sees(*voter.commits("abc", voter.block()))
    rival = voter.chain_of(3, variant=7)[-1]
    voter.happens(on.CertificateReceived(voter.certificate("commit", rival, view=1)))
    assert proof(voter).second.block_hash == rival.hash


def test_two_certificates_of_one_rank_are_kept_as_proof() -> None:
    """P12: each has q votes of the same view and height."""
    stage = Stage("b")
    locks = [stage.certificate("prepare", stage.block(variant=number)) for number in range(2)]
    stage.sees(stage.view_change("a", 1, locks[0]), stage.view_change("c", 1, locks[1]), stage.view_change("d", 1))
    found = proof(stage)
    assert [found.first, found.second] in (locks, locks[::-1])


@pytest.mark.parametrize(("view", "is_fork"), [(3, False), (1, True)])
def test_a_primary_judges_a_lost_tip_by_the_view_in_which_the_other_block_was_committed(
    view: int, is_fork: bool
) -> None:
    """P12: a commit before the view that it opens is proof beside another tip; a later one has only won."""
    stage = Stage("c")
    lost = stage.chain_of(2, variant=5)
    stage.withheld.add(lost[1].hash)
    stage.sees(*(stage.view_change(who, 2, stage.certificate("prepare", lost[1], view=1)) for who in "ab"))
    stage.happens(on.CertificateReceived(stage.certificate("commit", stage.block(), view=view, who="abd")))
    stage.withheld.clear()
    stage.fires("retransmit")
    assert bool(stage.asked(do.Halt)) == is_fork
    assert stage.said(NewView) == []


def test_the_certificate_of_the_committed_block_is_claimed_though_it_came_late(voter: Stage) -> None:
    """P9: a claim names the view in which the height was decided."""
    block = voter.block()
    synced(voter, block)
    voter.happens(on.CertificateReceived(voter.certificate("commit", block, view=3)))
    voter.happens(on.WorkChanged(has_work=True))
    voter.fires()
    (change,) = voter.said(ViewChange)
    assert isinstance(change, ViewChange)
    assert change.claim is not None
    assert (change.claim.view, change.claim.height) == (3, 1)
