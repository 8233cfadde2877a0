"""`python -m tests.defects.planted.run [NAME...]` plants each defect and shows what notices it: the cited test, and
seeds.

Each mutant runs in a process of its own, forked from this one, which has loaded everything but p2pledger. Status 1
if any survives. `--write` notes in found.tsv how seeds found them; `--cited` leaves the seeds out, as CI does.
A test or seed that fails because the mutant merely crashes (`crashes.py`) has not found it.
"""

import argparse
import contextlib
import importlib
import io
import multiprocessing
import os
import re
import signal
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass
from pathlib import Path
from types import FrameType

import pytest

from tests.defects.planted.crashes import crash_behind, take_note
from tests.defects.planted.mutant import FOLDER, NOTES, ROOT, SIMULATORS, Mutant, Seeds, load_all
from tests.defects.planted.report import Found, Outcome, load_found, store_found, table

SECONDS_MAX = 120
"""For one test or one seed: a mutant that makes the suite hang is noticed, too."""


@dataclass(frozen=True, slots=True)
class Task:
    """One mutant to run."""

    mutant: Mutant
    with_seeds: bool


def run(task: Task) -> Outcome:
    """Plant it in a temporary folder and run there; to be called in a process that has not loaded p2pledger."""
    began = time.monotonic()
    with tempfile.TemporaryDirectory() as name:
        task.mutant.plant(Path(name))
        os.chdir(name)
        sys.path.insert(0, name)
        signal.signal(signal.SIGPROF, _give_up)
        crashes = _Crashes(Path(name) / NOTES)
        survived = tuple(test for test in task.mutant.tests if not _is_failed_by(test, crashes))
        seeds = task.mutant.seeds if task.with_seeds else None
        seed, invariant = (None, "") if seeds is None else _first_failing(seeds, crashes.is_cause_of)
    return Outcome(task.mutant, survived, seed, invariant, time.monotonic() - began, crashes.first)


class _Crashes:
    """The crashes of one planted mutant. It is also the pytest plugin that collects a test's errors."""

    def __init__(self, notes: Path) -> None:
        self.first = ""
        self.errors: list[BaseException] = []
        self._notes = notes

    def pytest_runtest_makereport(self, call: pytest.CallInfo[None]) -> None:
        if call.excinfo is not None:
            self.errors.append(call.excinfo.value)

    def is_cause_of(self, *errors: BaseException) -> bool:
        """Return whether a crash has led to one of these errors, or was noted since the last call."""
        crash = take_note(self._notes) or next(filter(None, map(crash_behind, errors)), "")
        self.first = self.first or crash
        return bool(crash)


def _give_up(number: int, frame: FrameType | None) -> None:
    raise TimeoutError(f"nothing within {SECONDS_MAX} s")


def _is_failed_by(test: str, crashes: _Crashes) -> bool:
    """Return whether the cited test fails. A crash is no proof, nor is a test that is missing or cannot be loaded."""
    options = ["-q", "-x", "-p", "no:cacheprovider", "-p", "no:xdist", "--tb=no", "--timeout-method=signal"]
    crashes.errors.clear()
    with contextlib.redirect_stdout(io.StringIO()):
        status = pytest.main([*options, f"--timeout={SECONDS_MAX}", test], [crashes])
    return not crashes.is_cause_of(*crashes.errors) and status == pytest.ExitCode.TESTS_FAILED


def _first_failing(seeds: Seeds, is_crash: Callable[[Exception], bool] = lambda _: False) -> tuple[int | None, str]:
    """Return the first seed that fails without a crash, and what it broke."""
    simulate = importlib.import_module(SIMULATORS[seeds.simulator])
    for seed in range(seeds.first, seeds.beyond):
        signal.setitimer(signal.ITIMER_PROF, SECONDS_MAX)  # CPU time, so that a busy machine finds nothing
        try:
            simulate.run_seed(seed, seeds.nodes)
        except Exception as error:  # a mutant may break in any way
            if not is_crash(error):
                return seed, _named(error)
        finally:
            signal.setitimer(signal.ITIMER_PROF, 0)
    return None, ""


def _named(error: Exception) -> str:
    """The invariant or promise that stands before the colon, or what happened instead."""
    numbered = re.search(r"^  invariant (.*)", str(error), re.MULTILINE)  # `run_plan` puts the meaning first.
    text = numbered[1] if numbered else str(error).removeprefix("InvariantBroken: ").splitlines()[0]
    if text.startswith("an honest "):
        return "an honest node stops"
    head = text.partition(": ")[0].partition(", ")[0]
    if re.fullmatch(r"[IPF]?-?\d+b?|\w+Error", head):
        return head
    return text[:60].replace("|", "/")


def run_all(tasks: list[Task], jobs: int) -> Iterator[Outcome]:
    """In order, a fresh process for each; a bar where somebody watches."""
    for module in ("hypothesis", "trio", "msgspec", "msgpack", "nacl.signing", "lmdb", "structlog", "click"):
        __import__(module)
    assert not any(name.split(".")[0] == "p2pledger" for name in sys.modules), "p2pledger is loaded too early"
    with multiprocessing.get_context("fork").Pool(jobs, maxtasksperchild=1) as pool:
        outcomes: Iterable[Outcome] = pool.imap(run, tasks, chunksize=1)
        if sys.stderr.isatty():
            from rich.console import Console
            from rich.progress import track

            outcomes = track(outcomes, "mutants", total=len(tasks), console=Console(stderr=True))
        yield from outcomes


def controls(mutants: list[Mutant]) -> list[Seeds]:
    """The worlds of all budgets: on the tree as it is, none of them fails."""
    largest: dict[tuple[str, int], Seeds] = {}
    for seeds in (mutant.seeds for mutant in mutants if mutant.seeds is not None):
        known = largest.setdefault((seeds.simulator, seeds.nodes), seeds)
        first, beyond = min(known.first, seeds.first), max(known.beyond, seeds.beyond)
        largest[seeds.simulator, seeds.nodes] = Seeds(seeds.simulator, seeds.nodes, first, beyond)
    return list(largest.values())


def affected_by(files: set[str], mutants: Iterable[Mutant]) -> list[Mutant]:
    """Return the mutants whose patch, patched source file or cited test is among these paths."""
    return [
        mutant
        for mutant in mutants
        if f"tests/defects/planted/{mutant.name}.patch" in files
        or any(hunk.file in files for hunk in mutant.hunks)
        or any(test.partition("::")[0] in files for test in mutant.tests)
    ]


def _changed_since(revision: str) -> set[str]:
    command = ["git", "diff", "--name-only", "--merge-base", revision, "--"]
    return set(subprocess.run(command, cwd=ROOT, stdout=subprocess.PIPE, text=True, check=True).stdout.splitlines())


def main() -> int:
    """Run, print the table, say what survived."""
    parser = argparse.ArgumentParser(prog="python -m tests.defects.planted.run", description=__doc__)
    parser.add_argument("names", nargs="*", metavar="NAME", help="mutants to run; all if none is named")
    parser.add_argument("--folder", type=Path, default=FOLDER, help="where the patches are")
    parser.add_argument("--jobs", type=int, default=1, help="processes at a time")
    parser.add_argument("--cited", action="store_true", help="only the cited tests, no seeds")
    parser.add_argument("--changed-since", metavar="REV", help="only mutants whose files have changed since then")
    parser.add_argument("--write", action="store_true", help="note in found.tsv how seeds found them")
    arguments = parser.parse_args()
    known = {mutant.name: mutant for mutant in load_all(arguments.folder)}
    unknown = [name for name in arguments.names if name not in known]
    if unknown or (arguments.write and (arguments.cited or arguments.folder != FOLDER)):
        parser.error(f"no such mutant: {', '.join(unknown)}" if unknown else "--write needs a run with seeds")
    chosen = [known[name] for name in arguments.names] or list(known.values())
    if arguments.changed_since:
        chosen = affected_by(_changed_since(arguments.changed_since), chosen)
        if not chosen:
            print(f"no mutant is affected by the changes since {arguments.changed_since}")
            return 0
    outcomes = list(run_all([Task(mutant, not arguments.cited) for mutant in chosen], arguments.jobs))
    print(table(outcomes))
    for seeds in () if arguments.cited else controls(chosen):
        seed, invariant = _first_failing(seeds)
        if seed is not None:
            print(f"seed {seed} of {seeds.simulator}, {seeds.nodes} nodes, fails WITHOUT any mutant: {invariant}")
            return 1
    survivors = [outcome for outcome in outcomes if outcome.is_survivor(with_seeds=not arguments.cited)]
    for outcome in survivors:
        print(f"{outcome.mutant.name} SURVIVES {', '.join(outcome.survived) or 'its budget of seeds'}")
        if outcome.crash:
            print(f"  it merely crashes with {outcome.crash:.200}\n  rewrite the patch so that it breaks the rule")
    if arguments.write:
        fresh = {
            outcome.mutant.name: Found(int(outcome.seeds_needed), outcome.invariant)
            for outcome in outcomes
            if outcome.seed is not None and outcome not in survivors
        }
        found = load_found() | fresh
        store_found({name: found[name] for name in found if name in known and known[name].seeds is not None})
    return 1 if survivors else 0


if __name__ == "__main__":
    sys.exit(main())
