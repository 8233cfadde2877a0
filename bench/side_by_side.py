"""Compare two checkouts by running both as validators of one chain: `python -m bench side-by-side`.

All validators execute the same blocks at the same moment, so a busy machine affects them alike, and a checkout that
computed another root would halt. This compares CPU time and memory. Throughput and latency belong to the whole chain;
to compare those, or checkouts that cannot share a chain, run a scenario in each and use `compare`.
"""

import csv
import shutil
import subprocess
import sys
import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import astuple, dataclass, fields
from functools import partial
from pathlib import Path
from statistics import fmean

import trio

from bench import tables
from bench.confidence import ratio_interval
from bench.load import LoadResult, Shares
from bench.procfs import exact_cpu_s, peak_rss_bytes
from bench.progress import ProgressDisplay
from bench.run import begin_record, recording_failure
from bench.scenario import Scenario, Stage
from bench.stage_runner import StageRunner
from bench.summary import PointResult
from bench.validators import Validators
from p2pledger.primitives.errors import InvalidInput, Unavailable

REST_S, REST_SAMPLES = 1.0, 3
"""The quietest sample is the cost of resting. The others may include the last load's flush."""
SIDES = ("before", "after")
FIGURES = {"cpu_us": "CPU µs/tx", "net_cpu_us": "CPU µs/tx above rest", "peak_mib": "peak RSS MiB"}


@dataclass(frozen=True, slots=True)
class Checkout:
    """A source tree, and the interpreter that runs it."""

    folder: Path
    python: Path

    @staticmethod
    def at(folder: Path) -> "Checkout":
        """Find a checkout's own virtual environment. Raise InvalidInput if it is no checkout or has none."""
        folder = folder.resolve()
        if not (folder / "p2pledger" / "__main__.py").exists():
            raise InvalidInput(f"{folder} is not a checkout of p2pledger")
        python = Path(sys.executable) if folder == Path(__file__).resolve().parents[1] else folder / ".venv/bin/python"
        if not python.exists():  # Ours would give it our Rust extension.
            raise InvalidInput(f"{folder} has no virtual environment; run `make -C {folder} .venv/.native`")
        return Checkout(folder, python)

    def describe(self) -> str:
        """Return the folder, its version, and whether it uses the Rust extension."""
        code = (
            "import platform; from bench.environment import has_native_code as native; "
            "print('Python', platform.python_version(), 'with' if native() else 'without', 'the Rust extension')"
        )
        run = partial(subprocess.run, cwd=self.folder, capture_output=True, text=True, check=False)
        said = [run([self.python, *arguments]) for arguments in (["-m", "p2pledger", "version"], ["-c", code])]
        return "; ".join([str(self.folder), *(one.stdout.partition("\n")[0] or "unknown" for one in said)])


@dataclass(frozen=True, slots=True)
class Cost:
    """What one load cost one validator. It is a row of side-by-side.csv."""

    load: str
    round: int
    side: str
    validator: int
    was_primary: bool
    cpu_us: float
    net_cpu_us: float
    """Without the CPU time that a resting validator would have used meanwhile."""
    peak_mib: float
    """The highest resident memory since the validator started."""


class MixedValidators(Validators):
    """Validators that run two checkouts in turn, and note what the last load cost each of them."""

    def __init__(self, checkouts: Sequence[Checkout], folder: Path, stage: Stage, n: int, seed: int) -> None:
        super().__init__(folder, stage, n, seed)
        for seat, name in enumerate(self.names):
            checkout, member = checkouts[seat % 2], self.cluster.member(name)
            member.python, member.checkout = str(checkout.python), checkout.folder
        self._began: tuple[float, list[float]] = (0.0, [])
        self._resting_cores = 0.0
        self._primary = 0

    def _pids(self) -> list[int]:
        members = [self.cluster.member(name) for name in self.names]
        for seat, member in enumerate(members):
            if not member.is_running:
                ending = member.log.read_text(errors="replace")[-1_000:]
                raise Unavailable(f"validator {seat} ({SIDES[seat % 2]}) has stopped; its log ends with:\n{ending}")
        return [member.process.pid for member in members if member.process is not None]

    def _clocks(self) -> tuple[float, list[float]]:
        return time.monotonic(), [exact_cpu_s([pid]) for pid in self._pids()]

    async def _rest(self) -> float:
        """Return the share of a core that an average validator uses during a pause."""
        began, before = self._clocks()
        await trio.sleep(REST_S)
        ended, after = self._clocks()
        return (fmean(after) - fmean(before)) / (ended - began)

    async def run_load(
        self,
        shares: Shares,
        progress: Callable[[int], None],
        meanwhile: Sequence[Callable[[float], Awaitable[None]]] = (),
    ) -> LoadResult:
        """Measure the cost of resting, and then run the load."""
        self._primary = await self.primary()
        self._resting_cores = min([await self._rest() for _ in range(REST_SAMPLES)])
        self._began = self._clocks()
        return await super().run_load(shares, progress, meanwhile)

    async def costs(self, result: PointResult, turn: int) -> list[Cost]:
        """Return each validator's cost of the load that has just ended. Raise Unavailable if one did not keep up."""
        (began, before), (ended, after) = self._began, self._clocks()
        counts = {0 if one is None else one.executed for one in result.validators}
        if len(counts) != 1 or not (executed := max(counts)):
            raise Unavailable(f"{result.name}: the validators executed {sorted(counts)} transactions")
        primaries, rest_s = {self._primary, await self.primary()}, self._resting_cores * (ended - began)
        costs = []
        for seat, pid in enumerate(self._pids()):
            cpu_s = after[seat] - before[seat]
            figures = 1e6 * cpu_s / executed, 1e6 * (cpu_s - rest_s) / executed, peak_rss_bytes(pid) / 1024**2
            costs.append(Cost(result.name, turn, SIDES[seat % 2], seat, seat in primaries, *figures))
        return costs


async def run_side_by_side(
    scenario: Scenario, checkouts: Sequence[Checkout], out: Path, show: ProgressDisplay
) -> tuple[tables.Table, list[str]]:
    """Run each stage's rounds on one mixed chain, and write the results into `out`. Return the table and failures."""
    _check(scenario)
    command = ["side-by-side", "DIR/scenario.json", *(f"--{side}={one.folder}" for side, one in _sides(checkouts))]
    record, work, costs = begin_record(scenario, out, command), out.absolute() / "work", list[Cost]()
    described = [f"{side}: {one.describe()}" for side, one in _sides(checkouts)]
    show.step("\n".join(described))
    try:
        for stage, n in [(one, n) for one in scenario.stages for n in one.n]:
            folder, mixed = work / f"{stage.name}-n{n}", partial(MixedValidators, checkouts)
            runner = StageRunner(stage, n, folder, out / "raw", scenario.seed, scenario.floor_seconds, show, mixed)
            async with recording_failure(f"stage {stage.name} n={n}", record.failed, show), runner.running() as nodes:
                assert isinstance(nodes, MixedValidators)
                for turn in range(scenario.rounds):
                    runner.begin_round(turn)
                    for number, point in enumerate(stage.points, turn * len(stage.points)):
                        result = await (await runner.prepare(number, point))()
                        costs += await nodes.costs(result, turn)
                        record.add(turn, result)
            shutil.rmtree(folder, ignore_errors=True)
        record.save(is_finished=True)
    finally:
        shutil.rmtree(work, ignore_errors=True)
        _write(out, [*described, *(f"failed: {one}" for one in record.failed)], costs)
    return table_of(costs), record.failed


def _sides(checkouts: Sequence[Checkout]) -> Iterator[tuple[str, Checkout]]:
    return zip(SIDES, checkouts, strict=True)


def _check(scenario: Scenario) -> None:
    if scenario.other_systems:
        raise InvalidInput(f"side-by-side compares two checkouts; remove {scenario.other_systems[0]} from the scenario")
    for stage in scenario.stages:
        if min(stage.n) < 4:
            raise InvalidInput(f"stage {stage.name} needs at least 4 validators, so that each checkout has a backup")
        if any(point.faults or point.catch_up or point.outside_reference for point in stage.points):
            raise InvalidInput(
                f"stage {stage.name}: side-by-side cannot run faults, catch_up or a load relative to another stage; "
                "run the scenario in each checkout, and use `python -m bench compare`"
            )


def table_of(costs: Sequence[Cost]) -> tables.Table:
    """Tabulate each figure of each load. The primary has more work than a backup, so it is left out."""
    rows: list[tuple[str, ...]] = []
    for load in dict.fromkeys(one.load for one in costs):
        backups = [one for one in costs if one.load == load and not one.was_primary]
        for figure, heading in FIGURES.items():
            pairs = list(_pairs(backups, figure))
            if figure == "peak_mib":  # A peak since the start is one measurement, however many rounds there are.
                pairs = pairs[-1:]
            means = [tables.number(fmean(pair[side] for pair in pairs) if pairs else None, 0) for side in (0, 1)]
            is_valid = all(min(pair) > 0 for pair in pairs)  # A tiny load can drown in the cost of resting.
            ratio = ratio_interval([after / before for before, after in pairs] if is_valid else [])
            rows.append((load, heading, *means, tables.ratio_range(ratio), str(len(pairs))))
    return ("Load", "Figure", *SIDES, "after ÷ before (95% interval)", "rounds"), rows


def _pairs(costs: Sequence[Cost], figure: str) -> Iterator[tuple[float, float]]:
    """Yield the mean of each side's validators, for every round in which both sides had any."""
    for turn in sorted({one.round for one in costs}):
        before, after = (
            [getattr(one, figure) for one in costs if (one.round, one.side) == (turn, side)] for side in SIDES
        )
        if before and after:
            yield fmean(before), fmean(after)


def _write(out: Path, notes: Sequence[str], costs: Sequence[Cost]) -> None:
    with (out / "side-by-side.csv").open("w", newline="") as file:
        csv.writer(file).writerows([[one.name for one in fields(Cost)], *map(astuple, costs)])
    listed = "".join(f"- {one}\n" for one in notes)
    (out / "side-by-side.md").write_text(
        f"# Two checkouts on one chain\n\n{listed}\n{tables.markdown(table_of(costs))}"
    )
