"""Members know what a change of seats would shut before they vote, and what has been sealed anew is not among it."""

import pytest

from p2pledger.health.key_release import deposit_usage, deposits, lost_shares
from p2pledger.health.key_release.deposits import DepositKey
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.health.records.versions import RecordSupersede, Revision
from p2pledger.primitives.errors import Code
from p2pledger.rules import two
from tests.unit.execution.ledger import id16
from tests.unit.health.one_time import OneTimeChart, secret_of
from tests.unit.health.test_versions import erase
from tests.unit.health.world import World

BERG = id16("Berg")


@pytest.fixture
def chart() -> OneTimeChart:
    return OneTimeChart(World(rules=2))


def needed(chart: OneTimeChart) -> dict[int, int]:
    """Berg's records by the table that they need."""
    return dict(deposit_usage.use_of(BERG, chart.world.state))


def test_a_record_counts_once_it_can_be_read(chart: OneTimeChart) -> None:
    """Three of four shares open it: until then nobody loses anything, and the fourth changes nothing."""
    for keeper, records in zip(chart.keepers, [(0, 1), (0, 1), (1, 2), (0, 1, 2)], strict=True):
        before = needed(chart)
        assert chart.acknowledge(keeper, *records) == Code.OK
    assert before == {chart.table.number: 1}
    assert needed(chart) == {chart.table.number: 2}


def test_a_lone_validator_moves_no_record_to_another_table(chart: OneTimeChart) -> None:
    """Else the members would not be told of what a change shuts."""
    liar, *others = chart.keepers
    assert chart.world.submit(liar.node, DepositKey(secret_of(liar, "later").public)) == Code.OK
    newer = deposits.newest_number(chart.world.state)
    assert chart.acknowledge(liar, table=newer) == Code.OK
    for keeper in others:
        assert chart.acknowledge(keeper) == Code.OK
    assert needed(chart) == {chart.table.number: chart.n}


def test_what_has_a_newer_version_needs_no_table(chart: OneTimeChart) -> None:
    """Whether its shares were acknowledged before or after; the others of its batch still need theirs."""
    old = chart.batch_id
    chart.deposit(2)
    chart.batch_id = id16("new")
    chart.commit(RecordSupersede(chart.batch_id, "relabelled", (Revision(old, 0, 0),), ()))
    chart.batch_id = old
    assert chart.acknowledge(chart.keepers[2]) == Code.OK
    assert needed(chart) == {chart.table.number: chart.n - 1}
    chart.batch_id = id16("newer")
    rest = tuple(Revision(old, index, index) for index in range(1, chart.n))
    chart.commit(RecordSupersede(chart.batch_id, "relabelled", rest, ()))
    assert deposit_usage.uses(chart.world.state) == {}


def test_what_is_erased_needs_no_table(chart: OneTimeChart) -> None:
    """The others of its batch still do."""
    chart.deposit()
    erase(chart.world, (chart.batch_id, 1))
    assert needed(chart) == {chart.table.number: chart.n - 1}


def test_a_chain_that_adopts_the_rules_counts_what_it_has() -> None:
    """It comes to what would have been counted."""
    chart = OneTimeChart(World())
    chart.deposit()
    assert needed(chart) == {}
    chart.world.state.apply(two.RULES.opening_writes(chart.world.state))
    assert needed(chart) == {chart.table.number: chart.n}


def test_what_would_lose_its_last_holders_is_named(chart: OneTimeChart) -> None:
    """Three of four are needed: one may go, a second may not while records need the table."""
    chart.deposit()
    a, b, c, _ = chart.table.holders
    assert lost_shares.lost_in(chart.world.state, (a, b, c)) == LostShares((), {})
    assert lost_shares.lost_in(chart.world.state, (a, b)) == LostShares((), {BERG: chart.n})
    uses = deposit_usage.uses(chart.world.state)
    assert lost_shares.lost((a, b), (a,), (), [chart.table], uses) == LostShares((), {}), "shut already"
