"""Another leader rule needs no change to the checker, and the guide "Change the protocol" works word for word."""

import csv
import subprocess
import sys

import pytest

from p2pledger.chain.validators import ValidatorSet
from p2pledger.sim import Failure, Plan, run_plan
from p2pledger.sim.checker.blocks import round_robin
from p2pledger.sim.script import Crash, Wait
from tests.simulation.test_guide import ROOT, follow

pytestmark = pytest.mark.slow
RECORDED_COSTS = ROOT / "tests/simulation/recorded_costs"
"""What `python -m bench simulate slow-primary` measured on two machines. With fixed costs, it is deterministic."""


def test_the_checker_follows_the_rule_that_it_is_given(monkeypatch):
    monkeypatch.setattr(ValidatorSet, "primary", lambda self, epoch, view: self.members[-view % self.n].id)
    primary = next(node.index for node in Plan(1).world().nodes if node.engine.replica.is_primary)
    plan = Plan(1, heights=2, rounds=10, script=[Crash(primary), Wait(1_500)])
    assert run_plan(plan).reached["view_entered"]
    monkeypatch.setattr("p2pledger.sim.world.nodes_leader_rule", round_robin)
    with pytest.raises(Failure, match="without a NEW-VIEW of the view's primary"):
        run_plan(plan)


def figures(comparison):
    with (comparison / "comparison.csv").open(newline="") as file:
        rows = {row["figure"]: row for row in csv.DictReader(file)}
    return rows["p50, ms"], rows["throughput, tx/s"]


def bench(copy, *words):
    return subprocess.run([sys.executable, "-m", "bench", *words], cwd=copy, check=False).returncode


def compare_with_costs_of(machine, lab):
    """Repeat the guide's comparison with recorded costs. It must find something worse."""
    before, after, costs = lab / "before", lab / "after", RECORDED_COSTS / machine
    for copy in (before, after):
        assert bench(copy, "simulate", "slow-primary", "--calibration", costs, "--out", copy / machine) == 0
    assert bench(after, "compare", before / machine, after / machine, "--out", lab / machine) == 1
    return figures(lab / machine)


@pytest.mark.extended("experiment")
@pytest.mark.timeout(3_600)
def test_the_guide_gives_a_plot_and_a_table(tmp_path):
    assert follow((ROOT / "docs/research/change-the-protocol.md").read_text(), tmp_path, ROOT) == [0, 0, 0, 1, 0, 0]
    (comparison,) = tmp_path.glob("tmp.*/comparison")
    lab = comparison.parent
    # The guide measures its costs, so these figures depend on the machine. They can differ only because of the rule.
    assert (lab / "round-robin/costs.json").read_text() == (lab / "committee/costs.json").read_text()
    median, _ = figures(comparison)
    assert median["method"] == "simulated" and median["before"] != median["after"]

    median, throughput = compare_with_costs_of("fast", lab)
    assert float(median["ratio_low"]) > 1
    assert abs(float(throughput["ratio"]) - 1) < float(median["ratio"]) - 1

    _, throughput = compare_with_costs_of("slow", lab)
    assert float(throughput["ratio_high"]) < 1
