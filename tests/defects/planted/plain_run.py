"""Run the health workload that a plain `p2pledger sim run` has for a seed."""

from p2pledger.sim import Kind, Result, run_plan


def run_seed(seed: int, n: int) -> Result:
    """Raises InvariantBroken."""
    return run_plan(Kind(n).plans(seed)[1])
