"""What a chain recovery does to the directory and the parameters, and which records it makes unreadable (L4)."""

import pytest
from msgspec.structs import replace

from p2pledger.chain.genesis import Parameters
from p2pledger.execution import keys as ledger_keys
from p2pledger.health import parameters
from p2pledger.health.chain_recovery import UnreadableRecords, continuing_writes, unreadable_after_recovery
from p2pledger.health.identity import directory
from p2pledger.primitives.errors import Code, InvalidInput
from tests.support.health.charts import Chart
from tests.support.health.one_time import OneTimeChart
from tests.support.health.world import BERG, World, account, batch
from tests.support.ledger.ledger import founding_of, hash32, id16


@pytest.fixture
def world():
    return World(rules=2)


def test_the_new_genesis_adds_its_new_members_and_sets_the_parameters(world):
    founding = founding_of(["Berg", "Meer"], Parameters(refusals_max=3), rules=2)
    world.state.apply(continuing_writes(founding, world.state))
    assert directory.organisation_by_key(account("Meer"), world.state).name == "Meer"
    assert directory.may_act(account("Meer"), world.state)
    assert ledger_keys.account_number(account("Meer"), world.state) is not None
    assert parameters.of(world.state).refusals_max == 3


@pytest.mark.parametrize(
    ("changes", "complaint"),
    [
        ({"box": hash32("former box")}, "does not match the old chain's entry"),
        ({"id": id16("namesake"), "name": "Former Meer"}, "was already used on the old chain"),
        ({"id": id16("namesake"), "account": account("namesake")}, "has another organisation called 'Meer'"),
    ],
)
def test_a_member_card_that_conflicts_with_the_old_directory_is_refused(world, changes, complaint):
    on_card = directory.Organisation(id16("Meer"), "Meer", "hospital", account("Meer"), hash32("box of Meer"), True)
    world.state.apply(directory.organisation_writes(replace(on_card, **changes), 1))
    with pytest.raises(InvalidInput, match=complaint):
        continuing_writes(founding_of(["Berg", "Meer"], rules=2), world.state)


def test_without_a_threshold_key_only_batches_with_deposited_shares_become_unreadable(world):
    chart = OneTimeChart(world)
    assert world.submit(BERG, batch(batch_id=id16("without deposits"))) == Code.OK
    chart.deposit()
    assert unreadable_after_recovery(world.state) == UnreadableRecords(records=8, batches=1, joint_keys=0)


def test_with_a_threshold_key_all_records_count_as_unreadable(world):
    Chart(world)
    assert world.submit(BERG, batch(batch_id=id16("second"))) == Code.OK
    assert unreadable_after_recovery(world.state) == UnreadableRecords(records=15, batches=2, joint_keys=1)
