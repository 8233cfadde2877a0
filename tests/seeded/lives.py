"""Consortia whose machines have mishaps, after each of which everybody votes again; each seed has one family."""

from p2pledger.sim import campaign
from p2pledger.sim.machine_faults import ALL, FAMILIES, GAPS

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
    """A life of `n` nodes. Raises InvariantBroken with the line that replays it."""
    return campaign.run_seed(seed, n, HEIGHTS, profile_of(seed))
