"""Benchmark an earlier p2pledger release in the same run, using that release's own source and benchmark from git."""

import gzip
import json
import os
import shutil
import sys
import tarfile
from collections.abc import Mapping, Sequence
from itertools import islice
from pathlib import Path

import msgspec
import trio

from bench.environment import has_native_code
from bench.load_plan import Row
from bench.progress import ProgressDisplay
from bench.scenario import Point, Scenario, Stage
from bench.stats import ratio
from bench.summary import PointResult, client_figures, window_of
from p2pledger.primitives.errors import Unavailable

RELEASE, COMMIT = "0.1.0", "199cfdd"
"""The release of the baseline `release`."""
RIVAL_RELEASE, RIVAL_COMMIT = "0.3.0", "7b31eeec"
"""The release that a stage's `compare_with` can name."""
CHECKOUT = Path(__file__).parents[2]
_LOAD_PROCESS, _LOAD_PROCESS_COMMIT = "bench/client.py", "8b6567af"
"""Release 0.3.0 gets this later version of the file, so that its closed loops start as gently as ours. Today's version
does not fit the rest of its benchmark.
"""
_RIVAL_EXTENSION = CHECKOUT / "build" / "bench" / f"native-{RIVAL_COMMIT}"
"""Where the Rust extension of release 0.3.0 is kept once it has been built."""


async def run_release(scenario: Scenario, folder: Path, missing: list[str], show: ProgressDisplay) -> list[PointResult]:
    """Measure each stage at its peak and at a quarter of it. Raise Unavailable if the commit is missing or the run
    fails.
    """
    stages = {stage.name: stage for stage in scenario.stages if stage.wan is None or stage.wan.is_uniform_delay}
    reason = f"the benchmark of release {RELEASE} knows only one_way_ms and jitter_ms in wan"
    missing += [f"release, stage {stage.name}: {reason}" for stage in scenario.stages if stage.name not in stages]
    if not stages:
        return []
    await unpack(folder, RELEASE, COMMIT)
    plan = folder / "plan.toml"
    plan.write_text(plan_for(msgspec.structs.replace(scenario, stages=tuple(stages.values()))))
    show.step(f"release {RELEASE}: the same stages, {scenario.baseline_seconds:g} s for each load")
    return await _measure(RELEASE, plan, stages)


async def prepare_rival(folder: Path, show: ProgressDisplay) -> None:
    """Put release 0.3.0 into a folder, with its own Rust extension if we use ours. Raise Unavailable."""
    await unpack(folder, RIVAL_RELEASE, RIVAL_COMMIT)
    await _extract(folder, RIVAL_RELEASE, _LOAD_PROCESS_COMMIT, _LOAD_PROCESS)
    if has_native_code():
        if not _RIVAL_EXTENSION.exists():
            show.step(f"building the Rust extension of release {RIVAL_RELEASE}, which takes a minute the first time")
            await _build_extension(folder)
        shutil.copytree(_RIVAL_EXTENSION, folder, dirs_exist_ok=True)  # It is found before the installed one.


async def _build_extension(folder: Path) -> None:
    """Build the release's extension as `make native` builds ours. Raise Unavailable."""
    await _extract(folder, RIVAL_RELEASE, RIVAL_COMMIT, "native")
    fresh = _RIVAL_EXTENSION.with_suffix(".new")
    shutil.rmtree(fresh, ignore_errors=True)
    install = ["install", "--quiet", "--no-build-isolation", "--no-deps", "--target", str(fresh), "./native"]
    environment = {**os.environ, "PATH": os.pathsep.join([str(Path(sys.executable).parent), *os.get_exec_path()])}
    done = await trio.run_process(
        [sys.executable, "-m", "pip", *install], cwd=folder, env=environment, capture_stderr=True, check=False
    )
    if done.returncode:
        raise Unavailable(
            "its Rust extension cannot be built; check that `make native` works, or compare both with "
            f"P2PLEDGER_NATIVE=off: {done.stderr.decode(errors='replace')[-500:]}"
        )
    fresh.rename(_RIVAL_EXTENSION)


async def run_stage(
    stage: Stage, n: int, seed: int, floor_s: float, folder: Path, show: ProgressDisplay
) -> list[PointResult]:
    """Measure a stage on n validators of the release that `prepare_rival` put into a folder. Raise Unavailable."""
    plan = folder / "plan.json"
    plan.write_bytes(stage_plan(stage, n, seed, floor_s))
    show.step(f"release {RIVAL_RELEASE}: the stage {stage.name}, run by the release's own benchmark")
    results = []
    for point, found in zip(stage.points, await _measure(RIVAL_RELEASE, plan, {stage.name: stage}), strict=True):
        one = with_our_window(found, point, _raw_rows(folder / "out" / "raw" / f"{stage.name}-n{n}-{point.name}"))
        show.step(f"  {one.name}: {one.throughput:,.0f} tx/s, {one.succ} done, {one.fail} failed")
        results.append(one)
    return results


def with_our_window(result: PointResult, point: Point, rows: Sequence[Row]) -> PointResult:
    """Compute the clients' figures of a release as we compute ours.

    The release measures a closed loop in a fixed window, and omits the wait in the client from its latency. If the loop
    ran out of transactions, only the release knows where the window ends, so its figures stay.
    """
    if result.ran_dry:
        return result
    window, _ = window_of(point, (), rows)
    figures = client_figures(rows, window, point.loop == "open", {})
    per_transaction = ratio(result.operations_per_s, result.throughput) or 0.0
    result = msgspec.structs.replace(result, **figures)
    return msgspec.structs.replace(result, operations_per_s=per_transaction * result.throughput)


def _raw_rows(stem: Path) -> list[Row]:
    with gzip.open(f"{stem}.jsonl.gz", "rt") as file:
        return [Row(*json.loads(line)) for line in islice(file, 1, None)]  # The first line names the columns.


def stage_plan(stage: Stage, n: int, seed: int, floor_s: float) -> bytes:
    """Return a scenario file for release 0.3.0 with only this stage. Loads relative to other stages need their rate."""
    points = [msgspec.structs.replace(one, load=None, of=None) if one.rate else one for one in stage.points]
    own = msgspec.to_builtins(msgspec.structs.replace(stage, n=(n,), points=tuple(points)))
    del own["compare_with"], own["alternate"]  # The release refuses keys that it does not know.
    return msgspec.json.encode({"name": "release", "seed": seed, "floor_seconds": floor_s, "stages": [own]})


async def _measure(release: str, plan: Path, stages: Mapping[str, Stage]) -> list[PointResult]:
    """Run a scenario file with the release that was unpacked beside it."""
    out = plan.with_name("out")
    command = [sys.executable, "-m", "bench", "run", str(plan), "--out", str(out)]
    done = await trio.run_process(
        command, cwd=plan.parent, env=_environment(plan.parent), capture_stdout=True, capture_stderr=True, check=False
    )
    if done.returncode:
        raise Unavailable(
            f"the {release} benchmark exited with status {done.returncode}: {done.stderr.decode()[-500:]}"
        )
    points = msgspec.json.decode((out / "results.json").read_bytes(), type=_Results).points
    return [
        msgspec.structs.replace(one, stage=f"{release} {one.stage}", release=release, wan=stages[one.stage].wan)
        for one in points
    ]


def plan_for(scenario: Scenario) -> str:
    """Return a scenario file in the release's format, with each stage's peak and its quarter load, if it has one."""
    head = f'name = "release"\nseed = {scenario.seed}\nfloor_seconds = {scenario.floor_seconds}\n'
    return head + "".join(_stage(stage, scenario.baseline_seconds) for stage in scenario.stages)


class _Results(msgspec.Struct):
    points: list[PointResult]


async def unpack(folder: Path, release: str, commit: str) -> None:
    """Put a release's source and benchmarks into a folder. Raise Unavailable."""
    await _extract(folder, release, commit, "p2pledger", "bench")


async def _extract(folder: Path, release: str, commit: str, *paths: str) -> None:
    archive = folder / "release.tar"
    command = ["git", "archive", "--output", str(archive), commit, *paths]
    try:
        done = await trio.run_process(command, cwd=CHECKOUT, capture_stderr=True, check=False)
    except OSError as error:
        raise Unavailable(f"git is not installed; it is needed to check out release {release}") from error
    if done.returncode:
        is_clone = (CHECKOUT / ".git").exists()
        advice = "run git fetch --unshallow" if is_clone else "it has no Git history, so clone the repository"
        raise Unavailable(f"commit {commit} of release {release} is not in this checkout; {advice}")
    with tarfile.open(archive) as source:
        source.extractall(folder, filter="data")


def _environment(folder: Path) -> dict[str, str]:
    """Return an environment in which the benchmark and its nodes import the release's package instead of ours."""
    return {**os.environ, "PYTHONPATH": str(folder)}


def _stage(stage: Stage, seconds: float) -> str:
    quarter = f'[[stages.points]]\nname = "quarter"\nloop = "open"\nload = 0.25\nduration_s = {seconds}\n'
    wan = f"wan = {{ one_way_ms = {stage.wan.one_way_ms}, jitter_ms = {stage.wan.jitter_ms} }}" if stage.wan else ""
    return f"""
[[stages]]
name = "{stage.name}"
workload = "{stage.workload}"
zipf = {stage.zipf}
{wan}
[[stages.points]]
name = "peak"
duration_s = {seconds}
{quarter if any(point.load == 0.25 for point in stage.points) else ""}"""
