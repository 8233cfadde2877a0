"""P17, P18: whoever votes, one after the other, amid faults and mishaps, the chain is one and goes on."""

from collections import Counter

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.sim import InvariantBroken, Kind, members, run_plan
from p2pledger.sim.plan import Plan, draw
from p2pledger.sim.world import World
from tests.generated.ledger_parts.membership import CAMPAIGN, NODES, run_seed

pytestmark = pytest.mark.slow

SITUATIONS = ("epoch_entered", "members changed", "new rules", "copy", "crash")


@pytest.mark.long
def test_members_come_and_go() -> None:
    """From epoch to epoch nothing is forked or lost, and every correct validator votes."""
    reached: Counter[str] = Counter()
    for seed in CAMPAIGN:
        reached.update(run_seed(seed, NODES).reached)
    assert [name for name in SITUATIONS if not reached[name]] == []


@pytest.mark.long
@pytest.mark.parametrize("is_liar", [True, False])
def test_only_a_liar_may_stay_in_an_epoch_that_has_ended(is_liar, monkeypatch) -> None:
    """In this run, node 0 is silent, and misses a block just before the epoch ends."""
    plan, heal = Kind(workload="hospital").plan(20270308), World.heal

    def leave_mute(world):
        heal(world)
        world.nodes[0].adversary = None
        carry = world.carry
        world.carry = lambda sender, *rest, **named: sender == 0 or carry(sender, *rest, **named)

    if is_liar:
        assert min(run_plan(plan).heights) > 49
        return
    monkeypatch.setattr(World, "heal", leave_mute)
    with pytest.raises(InvariantBroken, match=r"P17: .* at nodes \[0\]"):
        run_plan(plan)


def test_a_plan_with_changes_is_the_same_when_it_is_read_again() -> None:
    """A failing world can be kept as a scenario."""
    for seed in CAMPAIGN:
        plan = draw(seed, NODES, members.PROFILE)
        assert plan.changes or plan.mishaps
        assert Plan.from_json(plan.to_json()) == plan


def test_a_validator_that_has_left_makes_no_batches_while_the_chain_is_quiet() -> None:
    """The state lists it until the next block. Nobody would order its batches then, so it must forward instead."""
    world = World(0, 5, parameters=Parameters(heartbeat_ms=0))
    world.run_until(1_000)
    members.adopt(world, (0, 1, 2, 3), by=0)
    world.run_until(6_000)
    engines = [node.engine for node in world.nodes]
    assert [(one.replica.epoch, one.executor.last.epoch) for one in engines] == [(1, 0)] * 5
    assert [one.admission.has_seat for one in engines] == [True, True, True, True, False]
    leaver = world.consortium.nodes[4].public
    assert [leaver in one._batches.origins for one in engines] == [True, True, True, True, False], "0.3.0 makes them"
