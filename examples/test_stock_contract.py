"""Test your own contract in the simulator, with crashes, partitions and Byzantine validators.

Usage: python -m pytest test_stock_contract.py

The contract manages a shared stock of 20 units, which must never fall below zero. It is tested in three ways.
"""

from collections.abc import Callable, Sequence
from random import Random

from hypothesis import HealthCheck, given, settings
from msgspec.structs import replace

from p2pledger.chain.block import Header
from p2pledger.chain.genesis import Parameters
from p2pledger.execution.contract import Call, Outcome
from p2pledger.execution.plain import PlainApplication
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Refused
from p2pledger.sim import Plan, Result, Rewriter, Workload, World, run_plan
from p2pledger.sim.campaign import demand_progress, go_through_faults
from p2pledger.sim.strategies import fault_plans
from p2pledger.state.view import StateView

pytest_plugins = ["p2pledger.sim.pytest_plugin"]  # Needed only if p2pledger was set up by neither pip nor make.


class Take(Record, frozen=True, tag=1):
    """The operation: take some units out of the stock."""

    units: int


def take(operation: Take, call: Call, state: StateView) -> Outcome:
    """The contract, which every node executes."""
    left = int(state.get(b"stock") or b"20") - operation.units
    if left < 0:
        raise Refused(Code.E_STATE)
    return Outcome({b"stock": b"%d" % left})


class StockApplication(PlainApplication):
    """The application: the contract for each type of operation."""

    def __init__(self) -> None:
        super().__init__("stock 1", {Take: take})


class Stock(Workload):
    """What clients submit, and what must be true of the state after every block on every correct node."""

    def operations(self, random: Random, round_: int) -> Sequence[Record]:
        return [Take(random.randint(1, 5))]

    def check(self, state: StateView) -> None:
        assert int(state.get(b"stock") or b"20") >= 0


@settings(max_examples=10, derandomize=True, deadline=None, suppress_health_check=list(HealthCheck))
@given(fault_plans(nodes=4, heights=5))
def test_stock_never_runs_below_zero(plan: Plan) -> None:
    """Hypothesis generates the faults and operations, and shrinks both if a run fails."""
    run_plan(plan, Stock(StockApplication()))


def test_stock_in_drawn_worlds(fault_plan: Plan, run_world: Callable[[Plan, Workload], Result]) -> None:
    """p2pledger's pytest plugin draws one plan for each seed. After a failure it saves the trace, diagram and plan."""
    assert max(run_world(fault_plan, Stock(StockApplication())).heights) >= 20


class Backdater(Rewriter):
    """A Byzantine validator of your own.

    An `Adversary` sits between a validator's engine and the network. A `Rewriter` is one that changes its proposals.
    """

    def spoil(self, header: Header) -> Header:
        self.acts()
        return replace(header, time_ms=self.world.consortium.founding.header.time_ms + 1)


def test_a_backdating_primary_loses_its_view() -> None:
    """The chain makes progress although one validator backdates the blocks that it proposes."""
    often = Parameters(timeout_ms=300, timeout_cap_ms=2_400, term_heights=3)  # The primary changes often.
    world = World(1, adversaries={0: Backdater()}, parameters=often, workload=Stock(StockApplication()))
    go_through_faults(world, rounds=30, heights=5)
    world.heal()
    demand_progress(world, heights=5)
    assert world.observer.reached["lie of Backdater"] > 0
