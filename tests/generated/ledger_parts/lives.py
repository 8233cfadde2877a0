"""Consortia whose machines have mishaps, after each of which everybody votes again; each seed has one family."""

from dataclasses import replace

from p2pledger.sim import campaign
from p2pledger.sim.machine_faults import ALL, FAMILIES, GAPS
from p2pledger.sim.plan import draw

PROFILES = (*FAMILIES, ALL)
"""Of the seeds below GAPS_FROM, in turn; those above have ledgers that lack certificates."""
GAPS_FROM = 36
CAMPAIGN = range(42)
"""The seeds that `make simulate-all` runs with NODES; mutants that lives must find are found by these."""
NODES = 4
HEIGHTS = 5
"""After the mishaps there is no need for more."""


def profile_of(seed: int) -> str:
    """Which kinds of mishaps the world of a seed has."""
    return GAPS if seed >= GAPS_FROM else PROFILES[seed % len(PROFILES)]


def run_seed(seed: int, n: int) -> campaign.Result:
    """A life of `n` nodes. Raises InvariantBroken with the plan or the line that replays it.

    Votes are relayed only if some running nodes have no link. So in a world of clock faults, the first node that
    restarts lacks one link, and its relay serials must survive the clock step.
    """
    profile = profile_of(seed)
    plan = draw(seed, n, profile, HEIGHTS)
    restart = next((mishap for mishap in plan.mishaps if mishap.kind == "restart"), None)
    if profile != "clocks" or restart is None:
        return campaign.run_drawn(plan, profile, None)
    node = restart.nodes[0]
    peer = min(set(range(n)) - {node, *restart.away})
    return campaign.run_plan(replace(plan, cut=((min(node, peer), max(node, peer)),)))
