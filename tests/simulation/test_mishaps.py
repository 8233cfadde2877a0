"""Whatever befalls machines in months of ordinary life, everybody's votes count again within seconds."""

from collections import Counter

import pytest

from p2pledger.sim.machine_faults import LIVES
from p2pledger.sim.plan import Plan, draw
from tests.defects.planted.mutant import load_all
from tests.generated.ledger_parts.lives import CAMPAIGN, NODES, profile_of, run_seed
from tests.simulation.sampling import one_in

pytestmark = pytest.mark.slow

SITUATIONS = {
    "clocks": [f"clock step{where}, {who}" for where in ("", " at a restart") for who in ("alone", "together")],
    "pauses": ["pause", "pause beyond the timeout"],
    "absences": ["absence", "long absence", "away while a view ended"],
    "renewals": ["renewal", "several renewed disks"],
    "copies": ["copy", "copy of a primary", "copy that caught up unanswered"],
    "mishaps": [],
    "gaps": [
        *(f"few certificates at {who}" for who in ("one", "several", "all")),
        "certificate_found",
        "range_unproven",
        "death within a range below a lost tip",
    ],
}
"""What the worlds of each profile must have met."""


@pytest.mark.parametrize("profile", one_in(len(LIVES), LIVES))
def test_everybody_votes_again_after_each_mishap(profile: str) -> None:
    """I9; no fork, no vote against a key's own history, no honest node called a liar."""
    reached: Counter[str] = Counter()
    for seed in CAMPAIGN:
        if profile_of(seed) == profile:
            reached.update(run_seed(seed, NODES).reached)
    assert [name for name in SITUATIONS[profile] if not reached[name]] == []


def test_this_campaign_finds_what_lives_must_find() -> None:
    """`make mutants` takes out each mend, and the seeds that must notice it are among those that run here."""
    budgets = [one.seeds for one in load_all() if one.seeds is not None and one.seeds.simulator == "lives"]
    assert budgets
    assert {seeds.nodes for seeds in budgets} == {NODES}
    assert all(seeds.first in CAMPAIGN and seeds.beyond - 1 in CAMPAIGN for seeds in budgets)


@pytest.mark.parametrize("profile", LIVES)
def test_a_plan_with_mishaps_is_the_same_when_it_is_read_again(profile: str) -> None:
    """A failing world can be kept as a scenario."""
    plan = draw(3, 7, profile)
    assert plan.mishaps
    assert Plan.from_json(plan.to_json()) == plan
