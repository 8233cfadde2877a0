"""The calibration finds the costs of a run, and a simulation in virtual time obeys them and its network."""

import io

import msgspec
import pytest
from rich.console import Console

from bench.progress import ProgressDisplay
from bench.run import load_results
from bench.scenario import load, parse
from bench.simulation.calibration import calibration_scenario, costs_from, fit
from bench.simulation.costs import CostModel
from bench.simulation.runner import simulate_scenario
from p2pledger.primitives.errors import InvalidInput
from tests.unit.bench.points import point, validator

COSTS = CostModel(
    transaction_us={"minimal": 5_000}, byte_us=None, vote_us=100, commit_us=500, sync_ms=1, verify_share=0.3
)
STAGE = 'name = "x"\n[[stages]]\nname = "s"\npatients = 4\nsenders = 4\n'
LIGHT = '[[stages.points]]\nname = "light"\nloop = "open"\nrate = 20\nwarm_up_s = 0\n'


def measured(n, loop, per_block, size=300.0):
    """Return a point whose validators spend 60 µs per transaction, 0.05 per byte, 200 per vote and 900 per commit."""
    votes, commits = 2 * n / per_block, 4 / per_block
    cpu_us = 60 + 0.05 * size + 200 * votes + 900 * commits
    figures = validator(cpu_us_per_tx=cpu_us, votes_per_tx=votes, commits_per_tx=commits)
    return point(n=n, loop=loop, validators=[figures] * n, transaction_bytes=size, payload_bytes=int(size) - 300)


def simulated(text, out, costs=COSTS):
    results = simulate_scenario(parse(STAGE + text, "x"), costs, out, ProgressDisplay(Console(file=io.StringIO())))
    assert results.failed == []
    return results


def test_the_fit_recovers_the_costs():
    points = [measured(n, *load) for n in (4, 10) for load in (("open", 5), ("closed", 800), ("closed", 500, 2300.0))]
    costs = fit(points, "a test")
    found = costs.transaction_us["minimal"], costs.byte_us, costs.vote_us, costs.commit_us
    assert found == pytest.approx((60, 0.05, 200, 900), rel=1e-4)
    assert costs.error < 1e-6


def test_a_run_that_cannot_separate_the_costs_is_refused():
    with pytest.raises(InvalidInput, match="at least two sizes"):
        fit([measured(4, "open", 5), measured(4, "closed", 800)], "a test")


@pytest.mark.parametrize("line", ['workload = "health"', "payload_bytes = 100", "operations = 2"])
def test_what_was_not_calibrated_is_refused_and_would_be_measured(line, tmp_path):
    with pytest.raises(InvalidInput, match="leave out --calibration"):
        simulated(f"{LIGHT}{line}\n", tmp_path / "out")
    (stage,) = calibration_scenario(parse(f"{STAGE}{LIGHT}{line}\n", "x")).stages
    assert stage.workload == "health" or any(one.payload_bytes or one.operations == 2 for one in stage.points)


@pytest.mark.slow
def test_the_cpu_limits_the_peak(tmp_path):
    """At 5 ms for each transaction, one core can do at most 200 a second."""
    peak = '[[stages.points]]\nname = "peak"\nin_flight = 100\nwarm_up_s = 1\nduration_s = 3\nproofs = 0.5\n'
    results = simulated(peak, tmp_path)
    (one,) = results.points
    assert 120 < one.throughput <= 220  # The window may cut through a block.
    assert (one.name, one.fail) == ("s n=4 peak (simulated)", 0)
    assert results.missing == ["stage s: the simulation ignores proofs"]


@pytest.mark.slow
def test_the_network_limits_the_latency_and_the_folder_repeats_the_run(tmp_path):
    (first,) = simulated(f"wan = {{ one_way_ms = 80, jitter_ms = 5 }}\n{LIGHT}duration_s = 1\n", tmp_path / "a").points
    assert first.succ > 0 and first.latency.min_s >= 3 * 0.08
    show = ProgressDisplay(Console(file=io.StringIO()))
    simulate_scenario(load(tmp_path / "a" / "scenario.json"), costs_from(tmp_path / "a"), tmp_path / "b", show)
    assert msgspec.json.encode(load_results(tmp_path / "b").points) == msgspec.json.encode([first])


@pytest.mark.slow
@pytest.mark.parametrize(("fault", "ending"), [("crash", "restart"), ("pause", "resume"), ("cut", "heal")])
def test_losing_the_primary_costs_a_timeout_and_no_transaction(fault, ending, tmp_path):
    faults = f'[{{ at_s = 0.5, do = "{fault}", who = "primary" }}, {{ at_s = 2.5, do = "{ending}" }}]'
    (one,) = simulated(f"relays = true\n{LIGHT}duration_s = 3\nfaults = {faults}\n", tmp_path).points
    assert [note.text.partition(":")[0] for note in one.faults] == [f"{fault} primary", ending]
    assert 0.4 < one.longest_gap_s < 2
    assert one.succ > 0 and one.fail_reasons == {}
