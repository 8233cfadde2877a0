"""A pytest plugin for fault-injection tests, installed with p2pledger.

A test with a `fault_plan` argument runs once for each of `--sim-seeds` seeds (default 10), with plans drawn from
`--sim-profile` for `--sim-nodes` validators. The `run_world` fixture runs a plan with your workload. On failure it
saves the event log and the scenario in pytest's temporary directory, and says how to replay them.

pytest loads this plugin for every project in the environment, so the simulator is imported only when a test uses it.
"""

from __future__ import annotations

from collections.abc import Callable
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from p2pledger.sim import Plan, Result, Workload


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that choose the plans for `fault_plan`."""
    group = parser.getgroup("p2pledger", "simulated consortia")
    group.addoption("--sim-seeds", type=int, default=10, help="number of seeds for each test that takes `fault_plan`")
    group.addoption("--sim-first-seed", type=int, default=0, help="the first seed to run")
    group.addoption("--sim-nodes", type=int, default=4, help="number of validators to simulate")
    group.addoption("--sim-profile", default="swarm", help="which faults to inject, from `calm` (none) to `nasty`")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrise each test that takes `fault_plan` with one plan per seed."""
    if "fault_plan" not in metafunc.fixturenames:
        return
    from p2pledger.sim.plan import PROFILES, draw

    option = metafunc.config.getoption
    profile = option("--sim-profile")
    if profile not in PROFILES:
        raise pytest.UsageError(f"unknown --sim-profile {profile!r}; choose from {', '.join(PROFILES)}")
    first = option("--sim-first-seed")
    seeds = range(first, first + option("--sim-seeds"))
    plans = [draw(seed, option("--sim-nodes"), profile) for seed in seeds]
    metafunc.parametrize("fault_plan", plans, ids=[f"seed{seed}" for seed in seeds])


@pytest.fixture
def run_world(tmp_path: Path) -> Callable[[Plan, Workload], Result]:
    """Return a function that runs a plan with a workload, and saves the event log and scenario on failure."""
    from p2pledger.sim import InvariantBroken, run_plan

    def run(plan: Plan, workload: Workload) -> Result:
        log: list[str] = []
        try:
            return run_plan(plan, workload, log)
        except InvariantBroken as broken:
            (tmp_path / "events.log").write_text("\n".join(log) + "\n", encoding="utf-8")
            scenario = tmp_path / "scenario.json"
            scenario.write_text(plan.to_json(), encoding="utf-8")
            raise InvariantBroken(
                f"{broken}\nevent log: {tmp_path / 'events.log'}\n"
                f"replay with: run_plan(Plan.from_json(Path({str(scenario)!r}).read_text()), workload)"
            ) from broken

    return run
