"""Which tests reach the lines of a source file, and in which order they are worth trying on a mutant."""

from collections import Counter, defaultdict
from collections.abc import Iterable
from pathlib import Path

OVERHEAD_S = 0.002
"""Added to each test's time, so that the order of very fast tests does not depend on noise."""


class Reach:
    """The coverage of one file, by test."""

    def __init__(self, path: Path, by_line: dict[int, list[str]], cpu_s: dict[str, float]) -> None:
        self.path = path
        self._by_line = {line: [name for name in names if name in cpu_s] for line, names in by_line.items()}
        lines: defaultdict[str, list[int]] = defaultdict(list)
        for line, names in sorted(self._by_line.items()):
            for name in names:
                lines[name].append(line)
        self.cost: dict[str, float] = {}
        """A test's time, multiplied for each faster test that runs the same lines: it is unlikely to notice more."""
        alike: Counter[tuple[int, ...]] = Counter()
        for name in sorted(lines, key=lambda name: (cpu_s[name], name)):
            alike[tuple(lines[name])] += 1
            self.cost[name] = (cpu_s[name] + OVERHEAD_S) * alike[tuple(lines[name])]

    def tests_of(self, lines: Iterable[int]) -> set[str]:
        """The tests that reach any of these lines."""
        return {name for line in lines for name in self._by_line.get(line, ())}


def first_within(tests: list[str], cpu_s: dict[str, float], limit_s: float) -> list[str]:
    """The first test, and then each one that still fits into the limit."""
    kept, spent_s = [], 0.0
    for name in tests:
        if not kept or spent_s + cpu_s[name] <= limit_s:
            kept.append(name)
            spent_s += cpu_s[name]
    return kept
