"""P17, P18: whoever votes, one after the other, amid faults and mishaps, the chain is one and goes on."""

from collections import Counter

import pytest

from p2pledger.sim import members
from p2pledger.sim.plan import Plan, draw
from tests.seeded.membership import CAMPAIGN, NODES, run_seed

pytestmark = pytest.mark.slow

SITUATIONS = ("epoch_entered", "members changed", "new rules", "copy", "crash")


@pytest.mark.long
def test_members_come_and_go() -> None:
    """From epoch to epoch nothing is forked or lost, and every correct validator votes."""
    reached: Counter[str] = Counter()
    for seed in CAMPAIGN:
        reached.update(run_seed(seed, NODES).reached)
    assert [name for name in SITUATIONS if not reached[name]] == []


def test_a_plan_with_changes_is_the_same_when_it_is_read_again() -> None:
    """A failing world can be kept as a scenario."""
    for seed in CAMPAIGN:
        plan = draw(seed, NODES, members.PROFILE)
        assert plan.changes or plan.mishaps
        assert Plan.from_json(plan.to_json()) == plan
