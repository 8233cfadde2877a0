"""Consortia whose members change, amid faults or among mishaps."""

from p2pledger.sim import campaign, members

CAMPAIGN = range(8)
"""The seeds that `make simulate-all` runs with NODES."""
NODES = 4
HEIGHTS = 5


def run_seed(seed: int, n: int) -> campaign.Result:
    """The life of such a chain. Raises InvariantBroken with the line that replays it."""
    return campaign.run_seed(seed, n, HEIGHTS, members.PROFILE)
