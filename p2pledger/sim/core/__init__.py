"""Simulate consensus alone: real replicas on a seeded event queue, several times faster than whole nodes."""

from p2pledger.moved import names_of
from p2pledger.sim.core.campaign import CoreResult, draw, recovery_bound_ms, run_seed
from p2pledger.sim.core.world import Core, CoreFaults

__all__ = ["Core", "CoreFaults", "CoreResult", "draw", "recovery_bound_ms", "run_seed"]

__getattr__ = names_of(__name__)
