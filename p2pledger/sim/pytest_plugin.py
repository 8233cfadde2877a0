"""A pytest plugin for fault-injection tests, installed with p2pledger.

A test with a `fault_plan` argument runs once for each of `--sim-seeds` seeds (default 10), with plans drawn from
`--sim-profile` for `--sim-nodes` validators. The `run_world` fixture runs a plan with your workload.

When a simulation fails a test, whether through `run_world`, `run_plan` or Hypothesis, the plugin saves the event log,
the space-time diagram and the scenario, and says how to replay them. They go to a folder named after the test below
`--sim-out`, or else to a temporary directory.

pytest loads this plugin for every project in the environment, so the simulator is imported only when a test uses it.
"""

from __future__ import annotations

import re
import sys
import tempfile
from collections.abc import Callable, Generator, Iterator
from pathlib import Path
from typing import TYPE_CHECKING

import pytest

if TYPE_CHECKING:
    from p2pledger.sim import Failure, Plan, Result, Workload


def pytest_addoption(parser: pytest.Parser) -> None:
    """Add the options that choose the plans for `fault_plan`."""
    group = parser.getgroup("p2pledger", "simulated consortia")
    group.addoption("--sim-seeds", type=int, default=10, help="number of seeds for each test that takes `fault_plan`")
    group.addoption("--sim-first-seed", type=int, default=0, help="the first seed to run")
    group.addoption("--sim-nodes", type=int, default=4, help="number of validators to simulate")
    group.addoption("--sim-profile", default="swarm", help="which faults to inject, from `calm` (none) to `nasty`")
    group.addoption("--sim-out", type=Path, help="the folder in which to save failed simulations")


def pytest_generate_tests(metafunc: pytest.Metafunc) -> None:
    """Parametrise each test that takes `fault_plan` with one plan per seed."""
    if "fault_plan" not in metafunc.fixturenames:
        return
    from p2pledger.sim.plan import PROFILES, draw

    option = metafunc.config.getoption
    profile = option("--sim-profile")
    if profile not in PROFILES:
        raise pytest.UsageError(f"unknown --sim-profile {profile!r}; choose from {', '.join(PROFILES)}")
    if option("--sim-seeds") < 1:
        raise pytest.UsageError("--sim-seeds must be at least 1, or no test that takes `fault_plan` would run")
    first = option("--sim-first-seed")
    seeds = range(first, first + option("--sim-seeds"))
    plans = [draw(seed, option("--sim-nodes"), profile) for seed in seeds]
    metafunc.parametrize("fault_plan", plans, ids=[f"seed{seed}" for seed in seeds])


@pytest.fixture
def run_world(tmp_path: Path) -> Callable[[Plan, Workload], Result]:
    """Return a function that runs a plan with a workload, and saves the run if it fails."""
    from p2pledger.sim import Failure, run_plan

    def run(plan: Plan, workload: Workload) -> Result:
        __tracebackhide__ = True
        try:
            return run_plan(plan, workload)
        except Failure as failure:
            failure.add_line(failure.save(tmp_path))
            raise

    return run


@pytest.hookimpl(wrapper=True)
def pytest_runtest_makereport(
    item: pytest.Item, call: pytest.CallInfo[None]
) -> Generator[None, pytest.TestReport, pytest.TestReport]:
    """Save the simulations that have failed a test. Those that `run_world` saved are saved again for `--sim-out`."""
    report = yield
    if report.failed and call.excinfo is not None and "p2pledger.sim.failure" in sys.modules:
        chosen = _chosen_folder(item)
        unsaved = [failure for failure in _failures_in(call.excinfo.value) if chosen or failure.saved_in is None]
        for number, failure in enumerate(unsaved, 1):
            folder = chosen or Path(tempfile.mkdtemp(prefix="p2pledger-sim-"))
            try:
                advice = failure.save(folder if number == 1 else folder / str(number))
            except OSError as error:
                advice = f"cannot save it: {error}"
            report.sections.append(("the failed simulation", f"{failure.summary()}\n{advice}"))
    return report


def _failures_in(error: BaseException) -> Iterator[Failure]:
    """Yield the failed simulations in an exception. Hypothesis raises a group if it finds several bugs."""
    from p2pledger.sim import Failure

    if isinstance(error, Failure):
        yield error
    elif isinstance(error, BaseExceptionGroup):
        for member in error.exceptions:
            yield from _failures_in(member)


def _chosen_folder(item: pytest.Item) -> Path | None:
    """Return a test's folder below `--sim-out`, or None if that option was not given."""
    chosen: Path | None = item.config.getoption("--sim-out")
    name = re.sub(r"[^\w.]+", "-", f"{item.path.stem}.{item.nodeid.partition('::')[2]}").strip("-")
    return chosen and chosen / name[-200:]
