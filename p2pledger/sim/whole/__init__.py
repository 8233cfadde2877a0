"""Simulate whole nodes: every node's real tasks in one trio run, with virtual time, in-memory links and real LMDB.

This finds bugs that simulated engines cannot show, such as a message sent before its write has finished, or a task that
dies unnoticed. So does a missing sync, because kills lose what was not synced (`disk.py`). TLS and threads are left to
the tests with real processes. It depends on a private flag of trio's scheduler (see `determinism.py`).
"""

from p2pledger.moved import names_of
from p2pledger.sim.whole.nodes import Trouble, WholeResult, draw, run_seed

__all__ = ["Trouble", "WholeResult", "draw", "run_seed"]

__getattr__ = names_of(__name__)
