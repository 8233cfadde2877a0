"""The baseline `cometbft`: four validators where Go is there, one line that says what is missing elsewhere."""

import shutil
import subprocess
import sys
from pathlib import Path

import pytest

from bench.run import load_results
from bench.series import counterparts

pytestmark = pytest.mark.extended("cometbft")

NAMES = ("cometbft-latency", "cometbft")
SCENARIO = """
name = "one"
baselines = ["cometbft-latency", "cometbft"]
baseline_seconds = 5
"""
EQUAL = """
name = "equal"
floor_seconds = 0.1
[[stages]]
name = "s"
patients = 16
compare_with = ["cometbft", "release-0.3.0"]
points = [
    { name = "peak", in_flight = 100, warm_up_s = 0, duration_s = 2, drain_s = 60, pool_tps = 500 },
    { name = "light", loop = "open", rate = 20, warm_up_s = 0, duration_s = 1, drain_s = 60 },
]
"""


@pytest.mark.timeout(1_200)  # The first run compiles CometBFT.
def test_cometbft_commits_our_transactions_or_is_named_as_left_out(tmp_path: Path) -> None:
    """Signed by p2pledger, checked and stored by it: all that are sent are done, at the peak and at a quarter."""
    scenario, out = tmp_path / "one.toml", tmp_path / "out"
    scenario.write_text(SCENARIO)
    command = [sys.executable, "-m", "bench", "run", str(scenario), "--out", str(out)]
    done = subprocess.run(command, capture_output=True, text=True, check=False)
    assert done.returncode == 0, done.stdout + done.stderr
    results = load_results(out)
    if shutil.which("go") is None:
        assert results.missing == [f"{name}: go is not installed: https://go.dev/dl, 1.21 or newer" for name in NAMES]
        return
    assert results.missing == []
    assert [one.name for one in results.points] == [f"{name} {load}" for name in NAMES for load in ("peak", "quarter")]
    assert {one.wanted_rate for one in results.points[1::2]} == {results.points[0].throughput / 4}
    assert all(one.clients_us_per_tx and one.servers_us_per_tx for one in results.points)
    assert all(one.succ > 0 and one.fail == 0 for one in results.points)


@pytest.mark.timeout(1_200)
def test_the_systems_of_a_stage_get_the_same_loads(tmp_path: Path) -> None:
    scenario, out = tmp_path / "equal.toml", tmp_path / "out"
    scenario.write_text(EQUAL)
    subprocess.run([sys.executable, "-m", "bench", "run", str(scenario), "--out", str(out)], check=True)
    results = load_results(out)
    expected = ["cometbft", "0.3.0 s"] if shutil.which("go") else ["0.3.0 s"]
    ours = [one for one in results.points if one.stage == "s"]
    assert [[other.stage for other in counterparts(one, results.points)] for one in ours] == [expected] * 2
    assert all(one.succ > 0 and one.fail == 0 for one in results.points)
    assert len({one.succ for one in results.points if one.loop == "open"}) == 1, "the same due times"
