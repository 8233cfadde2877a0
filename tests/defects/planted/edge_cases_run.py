"""Run only the workload `edge-cases` of those seeds of a plain `p2pledger sim run` that have it."""

from itertools import count, islice

from p2pledger.sim import Kind, Result, run_plan


def run_seed(place: int, n: int) -> Result:
    """Run the seed that has this place among them. Raises InvariantBroken."""
    plans = (plan for seed in count() for plan in Kind(n).plans(seed) if plan.workload == "edge-cases")
    return run_plan(next(islice(plans, place, None)))
