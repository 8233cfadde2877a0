"""Run all stages and baselines of a scenario, and save the results. No process outlives the run."""

import math
import os
import shlex
import shutil
import sys
import time
from collections import Counter
from collections.abc import AsyncIterator, Awaitable, Callable, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import TypeVar

import msgspec
import trio

from bench.alternation import alternate
from bench.baselines import run_baseline, run_external, run_rival
from bench.baselines.transactions import SignedTransactions
from bench.environment import describe, uncommitted_changes
from bench.progress import ProgressDisplay
from bench.scenario import COMETBFT_TUNINGS, Point, Scenario, Stage
from bench.stage_runner import StageRunner
from bench.summary import PointResult
from bench.validators import NAMESPACE
from p2pledger import USES_NATIVE
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError

T = TypeVar("T")
RESULTS = "results.json"
ENVIRONMENT = "environment.json"
SCENARIO = "scenario.json"
PATCH = "changes.patch"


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


@dataclass
class RunRecord:
    """What a run has found so far."""

    scenario: Scenario
    out: Path
    points: list[PointResult] = field(default_factory=list)
    missing: list[str] = field(default_factory=list)
    failed: list[str] = field(default_factory=list)

    def seed_of(self, turn: int) -> int:
        """Return a round's seed. Each round has its own, so that the rounds are independent samples."""
        return self.scenario.seed + turn

    def of_round(self, turn: int) -> list[PointResult]:
        """Return the points that a round has measured so far."""
        return [one for one in self.points if one.round == turn]

    def with_rates(self, stage: Stage, n: int, turn: int) -> Stage:
        """Set the rate of each point whose load refers to a baseline or to an earlier stage of this round.

        If that reference has no result, for example because Go is missing, skip the point and note why.
        """
        alike = [one for one in self.of_round(turn) if (one.n or one.servers or n) == n]
        throughputs = {f"{one.stage}/{one.point}": one.throughput for one in alike}
        points: list[Point] = []
        skipped: set[str] = set()
        for point in stage.points:
            if point.load is None or not (point.outside_reference or point.of in skipped):
                points.append(point)
            elif throughput := throughputs.get(point.outside_reference):
                points.append(msgspec.structs.replace(point, rate=point.load * throughput))
            else:
                skipped.add(point.name)
                self.missing.append(f"{stage.name} n={n} {point.name}: {point.of} has no throughput at this size")
        return msgspec.structs.replace(stage, points=tuple(points))

    @contextmanager
    def collecting(self, turn: int) -> Iterator[list[PointResult]]:
        """Yield a list for new points, and save them as part of this round however the block ends."""
        found: list[PointResult] = []
        try:
            yield found
        finally:
            self.points += [msgspec.structs.replace(one, round=turn, seed=self.seed_of(turn)) for one in found]
            self.save()

    def add(self, turn: int, point: PointResult) -> None:
        """Save a point of a chain that lasts for all rounds, and so has only one seed."""
        self.points.append(msgspec.structs.replace(point, round=turn, seed=self.scenario.seed))
        self.save()

    def save(self, *, is_finished: bool = False) -> Results:
        """Write results.json, and return its contents."""
        scenario, missing = self.scenario, list(dict.fromkeys(self.missing))
        is_complete = is_finished and not self.failed
        results = Results(scenario.name, scenario.title, self.points, missing, is_complete, self.failed)
        write_json(self.out / RESULTS, results)
        return results


def begin_record(scenario: Scenario, out: Path, command: Sequence[str]) -> RunRecord:
    """Write everything that is needed to repeat a run into the folder `out`, and return the run's empty record.

    `command` holds the arguments of `python -m bench` that repeat the run, with DIR for its folder.
    """
    out.mkdir(parents=True, exist_ok=True)
    stages = tuple(_with_copied_workload(stage, out) for stage in scenario.stages)
    write_json(out / SCENARIO, msgspec.structs.replace(scenario, stages=stages))
    environment = describe(out, scenario.seed)
    environment["time_scale"] = scenario.time_scale
    environment["started"] = time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime())
    environment["repeat"] = f"{'' if USES_NATIVE else 'P2PLEDGER_NATIVE=off '}python -m bench {shlex.join(command)}"
    write_json(out / ENVIRONMENT, environment)
    if patch := uncommitted_changes():
        (out / PATCH).write_bytes(patch)
    record = RunRecord(scenario, out)
    record.save()
    return record


def _with_copied_workload(stage: Stage, out: Path) -> Stage:
    """Copy the file of a stage's own workload into the results, with the modules beside it that it has imported."""
    source, _, name = stage.workload.rpartition(":")
    if not source.endswith(".py"):
        return stage
    path, folder = Path(source).resolve(), Path("workloads", stage.name)
    imported = {Path(file) for module in list(sys.modules.values()) if (file := getattr(module, "__file__", None))}
    (out / folder).mkdir(parents=True)
    for file in {path, *(one for one in imported if one.parent == path.parent)}:
        shutil.copyfile(file, out / folder / file.name)
    return msgspec.structs.replace(stage, workload=f"{folder / path.name}:{name}")


def write_json(path: Path, value: object) -> None:
    """Write a value as indented JSON. A run that is killed meanwhile keeps the previous file."""
    fresh = path.with_suffix(".new")
    fresh.write_bytes(msgspec.json.format(msgspec.json.encode(value), indent=1))
    fresh.replace(path)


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
    options = ["--external", shlex.join(external)] if external else []
    options += ["--namespace"] if NAMESPACE in os.environ else []
    record = begin_record(scenario, out, ["run", f"DIR/{SCENARIO}", *options])
    try:
        for stage, n in [(one, n) for one in scenario.stages if one.alternate for n in one.n]:
            if time.monotonic() > ends:
                record.missing.append(f"stage {stage.name} n={n}: the limit of {minutes:g} minutes was reached")
            else:
                await _run_alternating(record, stage, n, work / f"{stage.name}-n{n}", show)
        began, in_rounds = time.monotonic(), [stage for stage in scenario.stages if not stage.alternate]
        for turn in range(scenario.rounds if in_rounds or scenario.baselines or external else 0):
            place, seeded = work / str(turn), msgspec.structs.replace(scenario, seed=record.seed_of(turn))
            if scenario.rounds > 1:
                show.step(_round_heading(turn, scenario.rounds, time.monotonic() - began))
            for name in scenario.baselines:  # First, so that an interrupted run still has its baselines.
                with record.collecting(turn) as points:
                    async with recording_failure(f"baseline {name}", record.failed, show):
                        await run_baseline(
                            name, seeded, place / name, points, record.missing, show, record.of_round(turn)
                        )
            for stage, n in [(one, n) for one in in_rounds for n in one.n]:
                if time.monotonic() > ends:
                    record.missing.append(f"stage {stage.name} n={n}: the limit of {minutes:g} minutes was reached")
                    continue
                await _run_rivals(record, stage, n, turn, place / f"{stage.name}-n{n}-rivals", show)
                folder, raw = place / f"{stage.name}-n{n}", out / "raw" / (str(turn) if turn else "")
                run = runner(
                    record.with_rates(stage, n, turn), n, folder, raw, seeded.seed, scenario.floor_seconds, show
                )
                with record.collecting(turn) as points:
                    async with recording_failure(f"stage {stage.name} n={n}", record.failed, show):
                        await run.run(points)
                shutil.rmtree(folder, ignore_errors=True)
            if external:
                with record.collecting(turn) as points:
                    async with recording_failure("external", record.failed, show):
                        points.append(await run_external(external, seeded, place / "external", show))
        return record.save(is_finished=True)
    finally:
        shutil.rmtree(work, ignore_errors=True)


def _round_heading(turn: int, rounds: int, spent_s: float) -> str:
    left = f", about {math.ceil(spent_s / turn * (rounds - turn) / 60)} min left" if turn else ""
    return f"round {turn} ({turn + 1} of {rounds}){left}"


async def _run_alternating(record: RunRecord, stage: Stage, n: int, folder: Path, show: ProgressDisplay) -> None:
    scenario = record.scenario
    ours = StageRunner(stage, n, folder / "ours", record.out / "raw", scenario.seed, scenario.floor_seconds, show)
    async with recording_failure(f"stage {stage.name} n={n}", record.failed, show):
        await alternate(ours, scenario.rounds, folder, record.add, record.missing, show)
    shutil.rmtree(folder, ignore_errors=True)


async def _run_rivals(record: RunRecord, stage: Stage, n: int, turn: int, folder: Path, show: ProgressDisplay) -> None:
    """Run a stage on each system in its `compare_with`."""
    signed, floor_s = SignedTransactions(stage, record.seed_of(turn), folder), record.scenario.floor_seconds
    for name in stage.compare_with:
        # A load may be relative to CometBFT's own peak, so CometBFT finds its rates while it runs.
        own = stage if name in COMETBFT_TUNINGS else record.with_rates(stage, n, turn)
        with record.collecting(turn) as points:
            async with recording_failure(f"baseline {name}", record.failed, show):
                earlier = record.of_round(turn)
                await run_rival(name, own, n, signed, floor_s, folder / name, points, record.missing, show, earlier)
    shutil.rmtree(folder, ignore_errors=True)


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
    """Read the results in a folder. Raise OSError, or InvalidInput if they are damaged."""
    try:
        results = msgspec.json.decode((folder / RESULTS).read_bytes(), type=Results)
    except msgspec.DecodeError as error:
        raise InvalidInput(f"{folder / RESULTS} is not a result file of this benchmark: {error}") from error
    return msgspec.structs.replace(results, points=list(_completed(results.points, folder / SCENARIO)))


def _completed(points: Sequence[PointResult], scenario: Path) -> Iterator[PointResult]:
    """Add the round and the payload size to the points of releases that recorded neither."""
    if all(one.seed is not None for one in points):
        yield from points
        return
    stages = msgspec.json.decode(scenario.read_bytes()).get("stages", ()) if scenario.exists() else ()
    payloads = {
        (one["name"], point["name"]): point.get("payload_bytes", 0) for one in stages for point in one["points"]
    }
    seen: Counter[str] = Counter()
    for one in points:
        payload_bytes = payloads.get((one.stage, one.point), one.payload_bytes)
        yield msgspec.structs.replace(one, round=seen[one.name], payload_bytes=payload_bytes)
        seen[one.name] += 1


def start(
    scenario: Scenario, out: Path, show: ProgressDisplay, external: tuple[str, ...] = (), minutes: float = math.inf
) -> Results:
    """Run `run_scenario` in a new event loop."""
    return in_event_loop(partial(run_scenario, scenario, out, show, external, minutes))


def in_event_loop(work: Callable[[], Awaitable[T]]) -> T:
    """Run a benchmark in a new event loop. If several tasks fail, raise the first error."""
    try:
        # Interrupt only at trio checkpoints. An interrupt while a process is being started would orphan it.
        return trio.run(work, restrict_keyboard_interrupt_to_checkpoints=True)
    except BaseExceptionGroup as group:
        raise _first(group) from group


def _first(error: BaseException) -> BaseException:
    """Return the first exception in nested groups, preferring a KeyboardInterrupt."""
    if not isinstance(error, BaseExceptionGroup):
        return error
    interrupted = error.subgroup(KeyboardInterrupt)
    return _first((interrupted or error).exceptions[0])
