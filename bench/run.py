"""Run all stages and baselines of a scenario, and save the results. No process outlives the run."""

import math
import shutil
import time
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager
from pathlib import Path

import msgspec
import trio

from bench.baselines import run_baseline, run_external
from bench.environment import describe
from bench.progress import ProgressDisplay
from bench.scenario import Scenario
from bench.stage_runner import StageRunner
from bench.summary import PointResult
from p2pledger.primitives.errors import P2PLedgerError

RESULTS = "results.json"
ENVIRONMENT = "environment.json"
SCENARIO = "scenario.json"


class Results(msgspec.Struct, frozen=True):
    """The contents of results.json."""

    scenario: str
    title: str
    points: list[PointResult]
    missing: list[str] = []
    """The parts that were skipped, each with the reason or with what to install."""
    is_complete: bool = True
    failed: list[str] = []
    """The stages and baselines that failed, with the reason. `points` includes what they measured before failing."""


async def run_scenario(
    scenario: Scenario,
    out: Path,
    show: ProgressDisplay,
    external: tuple[str, ...] = (),
    minutes: float = math.inf,
    runner: Callable[..., StageRunner] = StageRunner,
) -> Results:
    """Run a scenario and write its results into the new folder `out`, even after a failure or Ctrl-C.

    No stage starts after `minutes`. The results list the stages that were skipped. `runner` creates the runner of
    each stage, and so decides where its validators are.
    """
    ends = time.monotonic() + 60 * minutes
    out.mkdir(parents=True)
    work = out.absolute() / "work"  # Absolute, because baseline programs run in other directories.
    (out / SCENARIO).write_bytes(msgspec.json.format(msgspec.json.encode(scenario), indent=1))
    environment = describe(out, scenario.seed)
    environment["time_scale"] = scenario.time_scale
    environment["started"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    (out / ENVIRONMENT).write_bytes(msgspec.json.format(msgspec.json.encode(environment), indent=1))
    points: list[PointResult] = []
    missing: list[str] = []
    failed: list[str] = []
    is_complete = False
    try:
        for turn in range(scenario.rounds):
            place = work / str(turn)
            for name in scenario.baselines:  # First, so that an interrupted run still has its baselines.
                async with recording_failure(f"baseline {name}", failed, show):
                    await run_baseline(name, scenario, place / name, points, missing, show)
            for stage, n in [(one, n) for one in scenario.stages for n in one.n]:
                if time.monotonic() > ends:
                    missing.append(f"stage {stage.name} n={n}: the limit of {minutes:g} minutes was reached")
                    continue
                folder, raw = place / f"{stage.name}-n{n}", out / "raw" / (str(turn) if turn else "")
                run = runner(stage, n, folder, raw, scenario.seed, scenario.floor_seconds, show)
                async with recording_failure(f"stage {stage.name} n={n}", failed, show):
                    await run.run(points)
                shutil.rmtree(folder, ignore_errors=True)
        if external:
            async with recording_failure("external", failed, show):
                points.append(await run_external(external, scenario, work / "external", show))
        is_complete = not failed
    finally:
        results = Results(scenario.name, scenario.title, points, list(dict.fromkeys(missing)), is_complete, failed)
        (out / RESULTS).write_bytes(msgspec.json.format(msgspec.json.encode(results), indent=1))
        shutil.rmtree(work, ignore_errors=True)
    return results


@asynccontextmanager
async def recording_failure(what: str, failed: list[str], show: ProgressDisplay) -> AsyncIterator[None]:
    """Record a stage's failure and let the run continue. Programming errors and interrupts still propagate."""
    try:
        yield
    except* (P2PLedgerError, OSError) as group:
        reason = f"{what}: {_first(group)}"
        show.step(f"  failed: {reason}")
        failed.append(reason)


def load_results(folder: Path) -> Results:
    """Read the results in a folder. Raise OSError or msgspec.ValidationError."""
    return msgspec.json.decode((folder / RESULTS).read_bytes(), type=Results)


def start(
    scenario: Scenario, out: Path, show: ProgressDisplay, external: tuple[str, ...] = (), minutes: float = math.inf
) -> Results:
    """Run `run_scenario` in a new event loop. If several tasks fail, raise the first error."""
    try:
        # Interrupt only at trio checkpoints. An interrupt while a process is being started would orphan it.
        return trio.run(
            run_scenario, scenario, out, show, external, minutes, restrict_keyboard_interrupt_to_checkpoints=True
        )
    except BaseExceptionGroup as group:
        raise _first(group) from group


def _first(error: BaseException) -> BaseException:
    """Return the first exception in nested groups, preferring a KeyboardInterrupt."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    interrupted = error.subgroup(KeyboardInterrupt)
    return _first((interrupted or error).exceptions[0])
