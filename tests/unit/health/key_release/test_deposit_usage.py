"""Members know what a change of seats would shut before they vote, and what has been sealed anew is not among it."""

import pytest

from p2pledger.health import state_keys
from p2pledger.health.key_release import deposit_usage, deposits, lost_shares
from p2pledger.health.key_release.deposit_usage import TableUse
from p2pledger.health.key_release.deposits import DepositAck, DepositKey, bits_of
from p2pledger.health.key_release.lost_shares import LostShares
from p2pledger.health.protocol_versions import two
from p2pledger.health.records.batches import CompartmentCount
from p2pledger.health.records.versions import RecordSupersede, Revision
from p2pledger.health.threshold.long_term import ThresholdKey
from p2pledger.health.threshold_key.contracts import ActiveKey
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from tests.support.health.one_time import OneTimeChart, secret_of
from tests.support.health.world import ALLERGY, World, batch
from tests.support.ledger.ledger import hash32, id16, key
from tests.unit.health.records.test_versions import erase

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


@pytest.fixture
def large(chart):
    """The chart, with a batch of 70 records for which there are no capsules."""
    chart.batch_id, chart.n = id16("large"), 70
    made = batch(batch_id=chart.batch_id, n=chart.n, compartments=(CompartmentCount(ALLERGY, chart.n),))
    assert chart.world.submit(key("Berg"), made) == Code.OK
    return chart


@pytest.mark.parametrize("index", [32, 69])
def test_every_record_of_a_large_batch_counts_until_it_is_erased(large, index):
    for keeper in large.keepers[:3]:
        assert large.acknowledge(keeper, 0, 31, 32, 69) == Code.OK
    assert needed(large) == {large.table.number: 4}
    erase(large.world, (large.batch_id, index))
    assert needed(large) == {large.table.number: 3}


def test_a_batch_that_is_erased_whole_needs_no_table(chart):
    chart.deposit()
    erase(chart.world, (chart.batch_id, 0), chart.n)
    assert deposit_usage.uses(chart.world.state) == {}


def test_the_counts_are_stored_in_the_order_of_the_tables(large):
    """Whichever table was needed first, because equal counts must give equal bytes."""
    large.deposit()
    for keeper in large.keepers[:3]:
        assert large.world.submit(keeper.node, DepositAck(id16("batch"), 3, bits_of([0]))) == Code.OK
    assert large.world.state.get(state_keys.table_use(BERG)) == encode(TableUse(((3, 1), (4, 70))))


def test_a_chain_that_adopts_the_rules_stores_no_count_of_zero():
    chart = OneTimeChart(World(), n=2)
    chart.deposit(2)
    chart.world.state.apply(two.RULES.opening_writes(chart.world.state))
    assert deposit_usage.uses(chart.world.state) == {}


def test_secrets_with_no_holder_to_spare_are_lost_with_the_next(chart):
    a, b, c, _ = chart.table.holders
    keys = [
        ActiveKey(ThresholdKey(epoch, 0, len(holders), (hash32("commitment"),) * len(holders)), holders, 1, 0)
        for epoch, holders in ((1, (a, b)), (2, (a, b, c)))
    ]
    uses = {BERG: {chart.table.number: 5}}
    assert lost_shares.lost((a, b, c), (a, b), keys, [chart.table], uses) == LostShares((2,), {BERG: 5})
