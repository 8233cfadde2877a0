"""Two checkouts as validators of one chain."""

import csv
import shutil
import subprocess
import sys
from pathlib import Path

import pytest

pytestmark = [pytest.mark.process, pytest.mark.extended("processes"), pytest.mark.timeout(900)]

ROOT = Path(__file__).parents[3]
SCENARIO = """
name = "two"
floor_seconds = 0.05
[[stages]]
name = "s"
workload = "regional"
patients = 16
parameters = { timeout_ms = 8_000 }
points = [{ name = "mix", in_flight = 100, warm_up_s = 0, duration_s = 100, drain_s = 100, pool_tps = 3 }]
"""
SLOWER = """
import time
_execute = _Run.execute
def _slowly(self, transaction):
    until = time.thread_time() + 0.005
    while time.thread_time() < until:
        pass
    _execute(self, transaction)
_Run.execute = _slowly
"""


def test_the_cost_that_a_change_adds_is_found_on_its_side(tmp_path: Path) -> None:
    """The changed checkout spends 5 ms more on each transaction."""
    changed, scenario, out = tmp_path / "changed", tmp_path / "two.toml", tmp_path / "out"
    shutil.copytree(ROOT / "p2pledger", changed / "p2pledger")
    (changed / ".venv").symlink_to(sys.prefix)
    with (changed / "p2pledger/execution/execute.py").open("a") as source:
        source.write(SLOWER)
    scenario.write_text(SCENARIO)
    options = [f"--before={ROOT}", f"--after={changed}", f"--out={out}"]
    subprocess.run([sys.executable, "-m", "bench", "side-by-side", str(scenario), *options], check=True)
    rows = list(csv.DictReader((out / "side-by-side.csv").read_text().splitlines()))
    before, after = ([float(row["cpu_us"]) for row in rows if row["side"] == side] for side in ("before", "after"))
    assert len(before) == len(after) == 2 and min(after) > max(before) + 2_500
    assert "s n=4 mix" in (out / "side-by-side.md").read_text()
