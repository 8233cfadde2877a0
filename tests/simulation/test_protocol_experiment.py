"""Another leader rule needs no change to the checker, and the guide "Change the protocol" works word for word."""

import csv

import pytest

from p2pledger.chain.validators import ValidatorSet
from p2pledger.sim import Failure, Plan, run_plan
from p2pledger.sim.checker.blocks import round_robin
from p2pledger.sim.script import Crash, Wait
from tests.simulation.test_guide import ROOT, follow

pytestmark = pytest.mark.slow


def test_the_checker_follows_the_rule_that_it_is_given(monkeypatch):
    monkeypatch.setattr(ValidatorSet, "primary", lambda self, epoch, view: self.members[-view % self.n].id)
    primary = next(node.index for node in Plan(1).world().nodes if node.engine.replica.is_primary)
    plan = Plan(1, heights=2, rounds=10, script=[Crash(primary), Wait(1_500)])
    assert run_plan(plan).reached["view_entered"]
    monkeypatch.setattr("p2pledger.sim.world.nodes_leader_rule", round_robin)
    with pytest.raises(Failure, match="without a NEW-VIEW of the view's primary"):
        run_plan(plan)


@pytest.mark.extended("experiment")
@pytest.mark.timeout(3_600)
def test_the_guide_gives_a_plot_and_a_table(tmp_path):
    assert follow((ROOT / "docs/research/change-the-protocol.md").read_text(), tmp_path, ROOT) == [0, 0, 0, 1, 0, 0]
    (table,) = tmp_path.glob("tmp.*/comparison/comparison.csv")
    rows = {row["figure"]: row for row in csv.DictReader(table.read_text().splitlines())}
    median, throughput = rows["p50, ms"], rows["throughput, tx/s"]
    assert float(median["ratio_low"]) > 1 and median["method"] == "simulated"
    assert abs(float(throughput["ratio"]) - 1) < float(median["ratio"]) - 1
