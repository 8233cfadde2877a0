"""Confirm the explained survivors in batches, because each would otherwise run every test that reaches it.

A batch is planted as a whole, and its tests run once. A test that passes need not run again for any mutant of the
batch. One that fails is then run against each of them alone, so a batch never kills a mutant. At worst, two mutants
hide each other, and an explanation stays that is no longer needed.
"""

import os
from collections import Counter, defaultdict
from collections.abc import Callable, Iterable, Iterator, Mapping
from tempfile import TemporaryFile
from typing import IO

import pytest

from tests.defects.systematic import child
from tests.defects.systematic.mutants import Mutant

BATCH_MAX = 150
"""Planting nests one wrapper for each mutant, and the stack is limited."""


def batches(mutants: Iterable[Mutant]) -> list[list[Mutant]]:
    """Group mutants so that no batch changes a function twice."""
    seen: Counter[str] = Counter()
    rounds: defaultdict[int, list[Mutant]] = defaultdict(list)
    for mutant in mutants:
        rounds[seen[mutant.where]].append(mutant)
        seen[mutant.where] += 1
    return [each[at : at + BATCH_MAX] for each in rounds.values() for at in range(0, len(each), BATCH_MAX)]


def screen(
    tests: Mapping[Mutant, list[pytest.Item]], limit_s: Callable[[list[pytest.Item]], float], jobs: int
) -> Iterator[tuple[list[Mutant], set[str]]]:
    """Yield each batch with the tests that have passed against it."""
    running: dict[int, tuple[list[Mutant], IO[bytes]]] = {}
    waiting = batches(tests)
    while waiting or running:
        while waiting and len(running) < jobs:
            batch, log = waiting.pop(0), TemporaryFile(buffering=0)  # noqa: SIM115
            items = sorted({item for mutant in batch for item in tests[mutant]}, key=lambda item: item.nodeid)
            running[_start(batch, items, limit_s(items), log)] = batch, log
        batch, log = running.pop(os.wait()[0])
        with log:
            log.seek(0)
            yield batch, set(log.read().decode().splitlines())


def _start(batch: list[Mutant], items: list[pytest.Item], limit_s: float, log: IO[bytes]) -> int:
    def work() -> bool:
        for item in filter(child.passes, items):
            log.write(item.nodeid.encode() + b"\n")
        return True

    return child.fork(batch, limit_s, work)
