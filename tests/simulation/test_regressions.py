"""Scenarios that once failed, each with what it found, and a liar that must find it again if it comes back."""

import gc
import weakref
from pathlib import Path

import pytest

from p2pledger.consensus.window import Window
from p2pledger.engine.messages import Inquiry
from p2pledger.primitives.errors import Code
from p2pledger.sim.campaign import run_plan, run_seed
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.plan import Plan
from tests.support.attack import Without

SCENARIOS = Path(__file__).parent / "scenarios"
FOUND = {
    "access-expires-before-it-is-checked": "the workload demanded an access that a block of the same turn had expired",
    "asked-sooner-than-answered": "who caught up over one link asked sooner than it was answered, and fell behind",
    "commit-of-another-height": "a liar's COMMIT for another height was taken for a vote by the checker",
    "failed-append-is-on-the-disk": "a failed write had arrived: a restarted node has a block nobody saw it append",
    "new-view-lost-in-two-crashes": "the checker blamed a primary whose PREPARE had left it, but not its NEW-VIEW",
    "range-without-its-end": "blocks of a range longer than a frame were applied, and then once more when COMMITs came",
    "relay-of-an-outsider": "the checker wanted evidence from a relay that was dropped because no member signed it",
    "relay-serial-used-twice": "the checker wanted evidence from a relay that was dropped for its reused number",
    "two-new-views-of-a-twin": "the checker forgot a second NEW-VIEW and blamed those who had entered by it",
}
"""What each scenario file showed when it was saved."""
LONG = {"asked-sooner-than-answered", "range-without-its-end"}
NAMES = sorted(path.stem for path in SCENARIOS.glob("*.json"))


@pytest.mark.slow
@pytest.mark.parametrize("name", [pytest.param(one, marks=pytest.mark.long) if one in LONG else one for one in NAMES])
def test_it_stays_fixed(name: str) -> None:
    """One alone: p2pledger sim replay tests/simulation/scenarios/NAME.json."""
    assert FOUND[name]
    run_plan(Plan.from_json((SCENARIOS / f"{name}.json").read_text(encoding="utf-8")))


@pytest.mark.parametrize("seed", range(5_000, 5_003))
def test_a_few_ordinary_worlds_keep_every_invariant(seed: int) -> None:
    """A first sample for `make test`. The campaigns of the later tiers do not use these seeds."""
    assert max(run_seed(seed, 4).heights) >= 20


@pytest.mark.long
@pytest.mark.slow
@pytest.mark.attack("T17")
def test_a_primary_that_builds_good_blocks_on_bad_ones_stops_a_careless_network(without: Without) -> None:
    """P3: without the rule that a parent is vouched for first, one liar makes honest nodes stop; with it, nothing."""
    with without(Window.is_valid_parent, "return"):
        seed = next(seed for seed in range(20, 120) if _breaks(seed))
    run_seed(seed, 4)


def _breaks(seed: int) -> bool:
    try:
        run_seed(seed, 4)
    except InvariantBroken:
        return True
    return False


@pytest.mark.slow
def test_a_rejected_transaction_keeps_nothing_alive() -> None:
    """Its error's cause held the engine's frames for ever, so a long campaign grew by a world for each seed."""
    world = Plan(1, 1, workload="clinic").world()
    world.submit_operations(0, [Inquiry(1)])
    world.run_until(100)
    assert [request.rejection for request in world.history] == [Code.E_FORMAT]
    engine = weakref.ref(world.nodes[0].engine)
    del world
    gc.collect()
    assert engine() is None
