"""Each bug in examples/pharmacy.py is found from a seed, shrunk to its essentials, and explained.

A test that depends on the course of one run names protocol version 2, whose timing no longer changes.
"""

from dataclasses import replace

import pytest
from hypothesis import HealthCheck, Phase, given, settings
from hypothesis import strategies as st

from examples import pharmacy
from p2pledger.sim import Failure, Faults, Plan, draw, run_plan
from p2pledger.sim.script import Crash, Split, Submit, Trigger
from p2pledger.sim.shrink import shrink
from p2pledger.sim.strategies import fault_plans
from tests.simulation.counters import Count, Counter, Counting

pytestmark = pytest.mark.slow


def actions(plan):
    return [instruction for instruction in plan.script if not isinstance(instruction, Trigger)]


def smallest(workload, plan, attempts):
    """Shrink a failure, and check that no random fault is left, that it replays, and that only the bug causes it."""
    failure = shrink(plan, workload, attempts)
    small = Plan.from_json(failure.plan.to_json())
    assert (small.faults, small.liars) == (Faults(), {})
    with pytest.raises(Failure) as again:
        run_plan(small)
    assert again.value.finding == failure.finding
    run_plan(small, pharmacy.Wards())
    return failure


def test_a_move_to_the_same_ward_shrinks_to_one_pack():
    failure = smallest(pharmacy.self_move, draw(0, 4), 40)
    assert (len(failure.plan.steps), failure.plan.script) == (1, ())
    assert "there are 91 packs instead of 90" in failure.finding.headline
    assert failure.finding.operation.startswith("Move(source=1, target=1, packs=1), submitted to node 0")


@pytest.mark.long
def test_a_division_by_zero_shrinks_to_the_moves_that_empty_a_ward():
    failure = smallest(pharmacy.empty_ward, replace(draw(0, 4), rules=2), 60)
    assert len(failure.plan.steps) <= 6
    assert failure.finding.headline.startswith("A contract raised ZeroDivisionError")
    assert "percent = 100 * operation.packs //" in failure.finding.traceback


@pytest.mark.long
def test_a_hidden_cache_shrinks_to_a_refused_transaction_and_a_later_one():
    failure = smallest(pharmacy.hidden_cache, draw(0, 4, "calm"), 60)
    assert len(failure.plan.steps) <= 3
    assert "packs instead of 90" in failure.finding.headline
    assert any("→ E_STATE" in line for line in failure.timeline.lines())


@pytest.mark.long
def test_a_counter_in_memory_needs_one_crash():
    failure = smallest(pharmacy.labels_in_memory, draw(4, 4), 60)
    (crash,) = actions(failure.plan)
    assert isinstance(crash, Crash)
    assert f"node {crash.node}, which had restarted, emitted the events (b'label 1',)" in str(failure)
    run_plan(replace(failure.plan, script=()))


@pytest.mark.long
def test_a_late_order_needs_a_partition():
    partitions = Faults(isolate_at="Prepare", isolate=0.01, isolate_ms=2_000)
    failure = smallest(pharmacy.late_order, Plan(0, faults=partitions, rules=2), 60)
    assert {type(action) for action in actions(failure.plan)} == {Split}
    assert "is called a duplicate, but was never filled" in failure.finding.headline
    assert failure.finding.operation.startswith("Dispense(")
    run_plan(replace(failure.plan, script=()))


class Choosy(Counter):
    def execute(self, operation, call, state):
        assert operation.units < 4
        return super().execute(operation, call, state)


@pytest.mark.long
@pytest.mark.parametrize("operations", [None, st.builds(Count, st.integers(1, 1_000))], ids=["workload", "strategy"])
def test_hypothesis_shrinks_faults_and_operations(operations):
    quiet = {"database": None, "deadline": None, "suppress_health_check": list(HealthCheck)}

    @settings(derandomize=True, phases=[Phase.generate, Phase.shrink], **quiet)
    @given(fault_plans(heights=0, operations=operations))
    def test(plan):
        run_plan(replace(plan, rules=2), Counting(Choosy()))

    with pytest.raises(Failure) as caught:
        test()
    plan = caught.value.plan
    assert (plan.faults, plan.liars) == (Faults(delay_ms=(10, 10)), {})
    assert [type(action) for action in actions(plan)] == ([] if operations is None else [Submit])
    assert len(plan.steps) == (operations is None)
    assert caught.value.finding.operation.startswith("Count(units=4)")
