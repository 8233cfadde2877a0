"""Run only those seeds of a plain `p2pledger sim run` that have the workloads of protocol version 4."""

from itertools import count, islice

from p2pledger.sim import Result
from p2pledger.sim.runs import HEALTH_WORKLOADS
from tests.defects.planted import plain_run


def run_seed(place: int, n: int) -> Result:
    """Run the seed that has this place among them. Raises InvariantBroken."""
    seeds = (seed for seed in count() if HEALTH_WORKLOADS[seed % len(HEALTH_WORKLOADS)].startswith("restrictions"))
    return plain_run.run_seed(next(islice(seeds, place, None)), n)
