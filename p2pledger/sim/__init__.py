"""Deterministic simulation of a whole consortium, with faults and Byzantine validators. A seed determines the run.

    from p2pledger.sim import Workload, draw, run_plan

    class Stock(Workload): ...
    run_plan(draw(seed=7, n=4, profile="nasty"), Stock(StockApplication()))

`World` is the simulated consortium, and a `Plan` says what will happen to it. `run_plan` injects the plan's faults,
then heals the world (stops all faults) and checks that the chain makes progress. `Faults` and `adversaries.BY_NAME`
list what can go wrong at random, and `p2pledger.sim.script` places faults at chosen moments. A run that fails raises a
`Failure`, which `p2pledger.sim.shrink` makes smaller. For tests, there are `p2pledger.sim.strategies` (Hypothesis) and
`p2pledger.sim.pytest_plugin`. docs/research/simulator.md is the guide.
"""

from importlib import import_module
from importlib.util import find_spec
from typing import TYPE_CHECKING

if TYPE_CHECKING:
    from p2pledger.sim.adversaries import Adversary, Rewriter
    from p2pledger.sim.campaign import Result, run_plan, run_seed
    from p2pledger.sim.checker import InvariantBroken
    from p2pledger.sim.failure import Failure
    from p2pledger.sim.faults import Faults
    from p2pledger.sim.history import History, Request
    from p2pledger.sim.plan import PROFILES, Plan, draw
    from p2pledger.sim.runs import Kind, Tally, run_many
    from p2pledger.sim.workload import Registers, Workload
    from p2pledger.sim.world import World

_MODULES = {
    "Adversary": "adversaries",
    "Rewriter": "adversaries",
    "Result": "campaign",
    "run_plan": "campaign",
    "run_seed": "campaign",
    "Failure": "failure",
    "Faults": "faults",
    "History": "history",
    "Request": "history",
    "InvariantBroken": "checker",
    "PROFILES": "plan",
    "Plan": "plan",
    "draw": "plan",
    "Kind": "runs",
    "Tally": "runs",
    "run_many": "runs",
    "Registers": "workload",
    "Workload": "workload",
    "World": "world",
}
"""The module of each public name. They are imported lazily, because pytest loads this package's plugin in every
project.
"""

__all__ = [
    "PROFILES",
    "Adversary",
    "Failure",
    "Faults",
    "History",
    "InvariantBroken",
    "Kind",
    "Plan",
    "Registers",
    "Request",
    "Result",
    "Rewriter",
    "Tally",
    "Workload",
    "World",
    "draw",
    "run_many",
    "run_plan",
    "run_seed",
]


def __getattr__(name: str) -> object:
    if name in _MODULES:
        return getattr(import_module(f"{__name__}.{_MODULES[name]}"), name)
    if name.isidentifier() and not name.startswith("_") and find_spec(f"{__name__}.{name}"):
        return import_module(f"{__name__}.{name}")  # `sim.adversaries` needs no import of its own
    raise AttributeError(f"module {__name__!r} has no attribute {name!r}")
