"""What runs in a forked process: planting mutants, and running tests against them within limits."""

import os
import resource
import signal
from collections.abc import Callable, Iterable

import pytest
from _pytest.runner import runtestprotocol

from tests.defects.systematic.mutants import Mutant
from tests.defects.systematic.planting import clear_caches, plant

WAIT_S = 600
"""How much longer than its CPU limit a process may live. Only a mutant that waits for ever gets that far."""
MEMORY_BYTES = 2 << 30


def fork(mutants: Iterable[Mutant], limit_s: float, work: Callable[[], bool]) -> int:
    """Start a process that plants the mutants, and return its pid. It exits with 0 if `work` returns True."""
    process = os.fork()
    if process == 0:
        status = 1
        try:
            _confine(limit_s)
            for mutant in mutants:
                plant(mutant)
            status = int(not work())
        finally:
            os._exit(status)
    return process


def _confine(limit_s: float) -> None:
    nowhere = os.open(os.devnull, os.O_WRONLY)
    os.dup2(nowhere, 1)
    os.dup2(nowhere, 2)
    resource.setrlimit(resource.RLIMIT_CORE, (0, 0))
    resource.setrlimit(resource.RLIMIT_CPU, (int(limit_s) + 1, int(limit_s) + 5))
    resource.setrlimit(resource.RLIMIT_DATA, (MEMORY_BYTES, MEMORY_BYTES))
    signal.alarm(WAIT_S + int(limit_s))


def passes(item: pytest.Item) -> bool:
    """Run one test."""
    clear_caches()
    return not any(each.failed for each in runtestprotocol(item, log=False, nextitem=None))
