"""`python -m tests.defects.systematic.run [MODULE...]` counts which mutants of consensus/ and health/ a test notices.

One process collects the tests and runs them once, noting which of them reach which line. Then each mutant gets a
forked child that runs those tests, the fastest first, until one fails. A mutant that is too slow is killed as well.
Status 1 where a survivor is not explained in survivors/, or an explained one was killed.
"""

import argparse
import gc
import os
import sys
import time
from collections import Counter, defaultdict
from collections.abc import Iterator
from dataclasses import dataclass, field
from pathlib import Path
from typing import TextIO

import coverage
import pytest

from tests.defects.systematic import report
from tests.defects.systematic.child import fork, passes
from tests.defects.systematic.journal import Journal, digest_of_tree
from tests.defects.systematic.mutants import PACKAGE, Mutant, modules, mutants_of
from tests.defects.systematic.planting import function_of
from tests.defects.systematic.reach import Reach, first_within
from tests.defects.systematic.screening import screen

TESTS = (
    "tests/unit/consensus",
    "tests/unit/health",
    "tests/unit/records/audit",
    "tests/unit/client",
    "tests/unit/contracts",
    "tests/unit/applications/medicines",
    "tests/unit/applications/trials",
    "tests/unit/applications/vitals",
    "tests/unit/wallet",
    "tests/releases/protocol_versions",
    "tests/releases/vectors",
)
LEFT_OUT = (
    "tests/unit/health/fhir/",
    "tests/unit/health/i18n/",
    "tests/unit/health/threshold/",
    "tests/releases/protocol_versions/test_adoption.py",
    "tests/unit/consensus/scenarios/test_privacy.py",
    "tests/unit/consensus/scenarios/test_recovery.py::test_a_node_that_was_away_catches_up_and_votes_again",
)
"""Tests of code that is not mutated, and whole nodes for a long time: they would cost every survivor seconds."""
CPU_S = 10
"""Each mutant may take so long, and five times what its tests took without it."""
KILLER_BYTES_MAX = 4_096
"""A longer name of a test could fill the pipe, which is read only after the process has ended."""
OPTIONS = ("-q", "-p", "no:cacheprovider", "-p", "no:xdist", "--tb=short", "--hypothesis-profile=mutation")


@dataclass
class Campaign:
    """A pytest plugin that runs the collected tests once, and then once more for every mutant."""

    mutants: list[Mutant]
    jobs: int
    out: TextIO
    journal: Journal
    quick_s: float | None = None
    """If set, a mutant faces only as many tests as take this long."""
    survived: list[Mutant] = field(default_factory=list)
    done: int = 0
    is_baseline_good: bool = False
    _items: dict[str, pytest.Item] = field(default_factory=dict)
    _cpu_s: dict[str, float] = field(default_factory=dict)
    _coverage: coverage.CoverageData | None = None
    _reach: Reach | None = None
    """For the file whose mutants are running."""
    _kills: defaultdict[str, Counter[str]] = field(default_factory=lambda: defaultdict(Counter))
    """For each function and each module, how many of its mutants a test has killed."""

    @pytest.hookimpl(tryfirst=True)
    def pytest_runtestloop(self, session: pytest.Session) -> bool:
        self._items = {item.nodeid: item for item in session.items}
        for mutant in self.mutants:
            function_of(mutant)
        failed = self._baseline()
        if failed:
            print(f"these fail without any mutant: {', '.join(failed)}", file=self.out)
            return True
        self.is_baseline_good = bool(self._items)
        gc.collect()
        gc.freeze()
        self._run_all()
        return True

    def _baseline(self) -> list[str]:
        """Which test reaches which line, and how long it takes; the tests that fail."""
        tracer = coverage.Coverage(data_file=None, include=[f"{PACKAGE}/*"], config_file=False)
        # The default core reports a line only for the first test that reaches it.
        tracer.set_option("run:core", "ctrace")
        tracer.start()
        failed = []
        for name, item in self._items.items():
            tracer.switch_context(name)
            began = time.process_time()
            if not passes(item):
                failed.append(name)
            self._cpu_s[name] = time.process_time() - began
        tracer.stop()
        self._coverage = tracer.get_data()
        print(f"{len(self._items)} tests, {sum(self._cpu_s.values()):.0f} s of CPU", file=self.out, flush=True)
        return failed

    def _tests_of(self, mutant: Mutant) -> list[str]:
        """Those that reach it; first its last killer, then those that killed its neighbours, then the cheapest."""
        assert self._coverage is not None
        if self._reach is None or self._reach.path != mutant.path:
            self._reach = Reach(mutant.path, self._coverage.contexts_by_lineno(str(mutant.path)), self._cpu_s)
        cost, last = self._reach.cost, self.journal.killers.get(mutant.name)
        near, far = self._kills[mutant.where], self._kills[mutant.module]
        tests = sorted(
            self._reach.tests_of(mutant.lines),
            key=lambda name: (name != last, not near[name], cost[name] / (1 + 4 * near[name] + far[name]), name),
        )
        return tests if self.quick_s is None else first_within(tests, self._cpu_s, self.quick_s)

    def _screen(self) -> dict[str, set[str]]:
        """For each explained survivor, the tests that it has already passed in a batch."""
        expected = report.explanations().keys() - self.journal.survives.keys()
        mutants = [mutant for mutant in self.mutants if mutant.name in expected]
        tests = {mutant: [self._items[name] for name in self._tests_of(mutant)] for mutant in mutants}
        passed: dict[str, set[str]] = {}
        for batch, names in screen(tests, self._limit_s, self.jobs):
            passed |= {mutant.name: names for mutant in batch}
            print(f"{len(passed)}/{len(mutants)} explained survivors tried in batches", file=self.out, flush=True)
        return passed

    def _run_all(self) -> None:
        running: dict[int, Child] = {}
        passed = self._screen()
        for mutant in self.mutants:
            if mutant.name in self.journal.survives:
                self._count(mutant, self.journal.survives[mutant.name])
                continue
            tests = [name for name in self._tests_of(mutant) if name not in passed.get(mutant.name, ())]
            if not tests:
                self.journal.add(mutant.name, survives=True)
                self._count(mutant, survives=True)
                continue
            if len(running) == self.jobs:
                self._wait(running)
            child = self._fork(mutant, tests)
            running[child.process] = child
        while running:
            self._wait(running)
        order = {mutant.name: place for place, mutant in enumerate(self.mutants)}
        self.survived.sort(key=lambda mutant: order[mutant.name])

    def _wait(self, running: dict[int, "Child"]) -> None:
        process, status = os.wait()
        child = running.pop(process)
        with os.fdopen(child.killer) as pipe:
            killer = pipe.read()
        survives = os.waitstatus_to_exitcode(status) == 0
        self._kills[child.mutant.where][killer] += 1
        self._kills[child.mutant.module][killer] += 1
        self.journal.add(child.mutant.name, survives, killer)
        self._count(child.mutant, survives)

    def _count(self, mutant: Mutant, survives: bool) -> None:
        self.done += 1
        if survives:
            self.survived.append(mutant)
            print(f"{self.done}/{len(self.mutants)} survived {mutant.name}", file=self.out, flush=True)
        elif self.done % 100 == 0:
            print(f"{self.done}/{len(self.mutants)} done", file=self.out, flush=True)

    def _limit_s(self, items: list[pytest.Item]) -> float:
        return CPU_S + 5 * sum(self._cpu_s[item.nodeid] for item in items)

    def _fork(self, mutant: Mutant, tests: list[str]) -> "Child":
        items = [self._items[name] for name in tests]
        reader, writer = os.pipe()

        def survives() -> bool:
            killer = next((item for item in items if not passes(item)), None)
            if killer is not None:
                os.write(writer, killer.nodeid.encode()[:KILLER_BYTES_MAX])
            return killer is None

        process = fork([mutant], self._limit_s(items), survives)
        os.close(writer)
        return Child(mutant, process, reader)


@dataclass(frozen=True, slots=True)
class Child:
    """A process that runs the tests of one mutant."""

    mutant: Mutant
    process: int
    killer: int
    """Where it says which test failed."""


def run(
    mutants: list[Mutant],
    tests: tuple[str, ...],
    jobs: int,
    out: TextIO,
    journal: Journal,
    quick_s: float | None = None,
) -> Campaign:
    """Run the tests for every mutant; raises RuntimeError where they fail without any."""
    import hypothesis

    hypothesis.settings.register_profile(
        "mutation",
        derandomize=True,
        database=None,
        deadline=None,
        suppress_health_check=list(hypothesis.HealthCheck),
        phases=(hypothesis.Phase.explicit, hypothesis.Phase.generate),
    )
    campaign = Campaign(mutants, jobs, out, journal, quick_s)
    left_out = [f"--deselect={test}" for test in LEFT_OUT]
    pytest.main([*OPTIONS, "-m", "not (process or system or extended or long)", *left_out, *tests], plugins=[campaign])
    if not campaign.is_baseline_good or campaign.done != len(mutants):
        raise RuntimeError("the tests must pass before they can judge mutants")
    return campaign


def chosen(names: list[str], functions: list[str]) -> Iterator[Mutant]:
    """The mutants of these modules (all, if none is named), and of these functions only if any are named."""
    for module in names or modules():
        for mutant in mutants_of(module):
            if not functions or mutant.function in functions:
                yield mutant


def main() -> int:
    """Run, print the scores, say what survived without an explanation."""
    parser = argparse.ArgumentParser(prog="python -m tests.defects.systematic.run", description=__doc__)
    parser.add_argument("modules", nargs="*", metavar="MODULE", help="as in consensus.tally; all if none is named")
    parser.add_argument("--functions", nargs="+", default=[], metavar="NAME", help="only these functions")
    parser.add_argument("--tests", nargs="+", default=list(TESTS), metavar="TEST", help="what may notice a mutant")
    parser.add_argument("--jobs", type=int, default=1, help="mutants at a time")
    parser.add_argument("--journal", type=Path, metavar="FILE", help="record the verdicts there, and resume from it")
    parser.add_argument("--named", type=Path, metavar="FILE", help="only the mutants named in this file, one per line")
    parser.add_argument("--quick", type=float, metavar="SECONDS", help="give up on a mutant after tests of this length")
    parser.add_argument("--list", action="store_true", help="print the names of the mutants and stop")
    arguments = parser.parse_args()
    mutants = list(chosen(arguments.modules, arguments.functions))
    if arguments.named:
        named = set(arguments.named.read_text().splitlines())
        mutants = [mutant for mutant in mutants if mutant.name in named]
    if arguments.list:
        print("\n".join(mutant.name for mutant in mutants))
        return 0
    out = os.fdopen(os.dup(2), "w")
    tests = tuple(arguments.tests)
    journal = (
        Journal(arguments.journal, digest_of_tree((*tests, str(arguments.quick)))) if arguments.journal else Journal()
    )
    campaign = run(mutants, tests, arguments.jobs, out, journal, arguments.quick)
    print(report.table(mutants, campaign.survived))
    if arguments.tests != list(TESTS) or arguments.quick is not None:
        return 0  # explanations are about all tests
    wrong = report.unexplained(mutants, campaign.survived)
    print("\n".join(wrong))
    return 1 if wrong else 0


if __name__ == "__main__":
    sys.exit(main())
