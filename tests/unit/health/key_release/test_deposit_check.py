"""A validator checks its shares only for the batch's own members, and only in capsules that the chain commits to."""

import pytest
from msgspec.structs import replace

from p2pledger.health.identity.membership import OrganisationSuspend
from p2pledger.health.key_release.deposit_check import VerifiedCapsule, VerifiedDeposit, to_check
from p2pledger.health.threshold.one_time import OneTime
from p2pledger.primitives.errors import Code
from tests.support.health.one_time import OneTimeChart
from tests.support.health.world import BERG, SEE, WALD, account
from tests.support.ledger.ledger import hash32, id16
from tests.unit.health.records.test_versions import erase


@pytest.fixture
def chart():
    return OneTimeChart(n=2)


def checked(chart, *openings, sender="Berg"):
    return to_check(chart.world.state, chart.world.chain, account(sender), openings)


def test_the_custodian_and_the_author_deposit_while_they_are_active(chart):
    opening = chart.opening(0)
    verified = VerifiedDeposit(chart.batch_id, chart.table, (VerifiedCapsule(chart.label(0), opening.capsule),))
    answers = [checked(chart, opening, sender=name) for name in ("Berg", "Tal", "See", "doctor")]
    assert answers == [verified, verified, Code.E_ROLE, Code.E_ROLE]
    assert chart.world.submit(SEE, OrganisationSuspend(id16("Tal")), cosigners=[BERG, WALD]) == Code.OK
    assert checked(chart, opening, sender="Tal") == Code.E_ROLE


def test_each_record_is_shown_once_and_as_the_chain_has_it(chart):
    opening = chart.opening(0)
    forged = replace(opening.proof, leaf=replace(opening.proof.leaf, commitment=hash32("another record")))
    assert checked(chart, opening, opening) == Code.E_FORMAT
    assert checked(chart, replace(opening, batch_id=id16("unknown"))) == Code.E_NOT_FOUND
    assert checked(chart, replace(opening, proof=forged)) == Code.E_COMMIT_MISMATCH
    assert checked(chart, replace(opening, key_epoch=1)) == Code.E_CAPSULE


def test_an_erased_record_is_not_deposited(chart):
    erase(chart.world, (chart.batch_id, 0))
    assert checked(chart, chart.opening(1), chart.opening(0)) == Code.E_ERASED
    assert isinstance(checked(chart, chart.opening(1)), VerifiedDeposit)


def test_all_capsules_are_for_one_table_of_this_chain(chart):
    chart.batch_id, chart.n = id16("mixed"), 3
    unknown_table = OneTime(chart.table.boxes, chart.table.threshold, chart.table.number + 1)
    chart.capsules = [chart.sealed(chart.table.release)[0], chart.sealed(unknown_table)[1], b"not a capsule"]
    chart.commit()
    assert checked(chart, chart.opening(0), chart.opening(1)) == Code.E_FORMAT
    assert checked(chart, chart.opening(1)) == Code.E_NOT_FOUND
    assert checked(chart, chart.opening(2)) == Code.E_CAPSULE
