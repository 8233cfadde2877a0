"""Contracts on simulated nodes: voting amid faults, a planted bug, and a flood of the most expensive calls."""

from collections import Counter

import pytest

from examples.contracts.test_authorisations import (  # noqa: F401 - the example's own tests run here
    SOURCE,
    Billing,
    granted,
    test_an_authorisation_expires,
    test_an_invoice_is_billed_once,
)
from p2pledger.execution.governance import CastVote
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.protocol_versions.four import FourthApplication
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.sim import Failure, Plan, World, run_plan
from p2pledger.sim.contracts import ContractWorkload
from p2pledger.sim.plan import draw
from tests.simulation.sampling import one_in
from tests.support.health.deployed_world import EXPENSIVE

pytestmark = pytest.mark.slow


def calls_in(world):
    return [one for one in world.history.executed() if isinstance(one.operations[0], ContractCall)]


def carry_on(world: World) -> None:
    for round_ in range(20):
        world.workload.submit(world, round_)
        world.run_until(world.now + 200)


@pytest.mark.parametrize("seed", one_in(8, range(8)))
def test_members_deploy_and_call_amid_crashes_partitions_and_a_liar(seed):
    def demands(world):
        carry_on(world)
        assert any(one.is_ok and one.operations[0].action == "claim" for one in calls_in(world))
        assert any(one.code > Code.E_CONTRACT for one in calls_in(world))

    run_plan(draw(seed, 4, "nasty", 20, 1), Billing(), demands=demands)


def test_the_simulator_finds_a_missing_require():
    with pytest.raises(Failure, match="the units do not add up"):
        run_plan(Plan(1), Billing(SOURCE.replace("(case, invoice) not in invoices", "True")))


class Idle(ContractWorkload):
    def calls(self, random, round_):
        return ()


def test_a_flood_of_expensive_calls_neither_overfills_a_block_nor_shuts_out_other_transactions():
    workload = Idle(EXPENSIVE)

    def flood(world):
        carry_on(world)
        call, views = workload.call("work", ()), [node.engine.replica.view for node in world.nodes]
        for _ in range(2):  # The second flood shows that the room comes back.
            before, ordinary = len(calls_in(world)), []
            for index in world.seated:
                for _ in range(70):
                    world.submit_operations(index, [call])
                ordinary.append(world.submit_operations(index, [CastVote(99, True)]))
            world.run_until(world.now + 1_000)
            assert all(map(world.observer.is_executed, ordinary))
            assert (len(calls_in(world)) - before) * call.steps >= 4 * limits.PENDING_STEPS_MAX
        assert any(one.rejection is Code.E_BUSY for one in world.history)
        assert all(one.is_ok for one in calls_in(world))
        assert max(Counter(one.height for one in calls_in(world)).values()) * call.steps <= limits.BLOCK_STEPS_MAX
        assert [node.engine.replica.view for node in world.nodes] == views

    run_plan(Plan(1, heights=2, rounds=0), workload, demands=flood)


def test_steps_that_depend_on_the_state_delay_transactions_but_fail_none(monkeypatch):
    """Votes stand in for accesses whose policies take a tenth of the budget each."""

    def price(application, transactions, state):
        votes = sum(isinstance(one.operations_by(application.decode)[0], CastVote) for one in transactions)
        return votes * limits.BLOCK_STEPS_MAX // 10

    def flood(world):
        carry_on(world)
        monkeypatch.setattr(FourthApplication, "steps_by_state", price)
        for index in list(world.seated)[:2]:
            for _ in range(25):
                world.submit_operations(index, [CastVote(99, True)])
        world.run_until(world.now + 2_000)
        votes = [one for one in world.history.executed() if one.operations[0] == CastVote(99, True)]
        assert len(votes) == 50 and Code.E_BUSY not in {one.code for one in votes}
        assert max(Counter(one.height for one in votes).values()) == 10

    run_plan(Plan(1, heights=2, rounds=0), Idle(EXPENSIVE), demands=flood)
