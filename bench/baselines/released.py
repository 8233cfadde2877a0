"""Benchmark an earlier p2pledger release in the same run, using that release's own source and benchmark from git."""

import os
import sys
import tarfile
from pathlib import Path

import msgspec
import trio

from bench.progress import ProgressDisplay
from bench.scenario import Scenario, Stage
from bench.summary import PointResult
from p2pledger.primitives.errors import Unavailable

RELEASE, COMMIT = "0.1.0", "199cfdd"
CHECKOUT = Path(__file__).parents[2]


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
    plan, out = folder / "plan.toml", folder / "out"
    plan.write_text(plan_for(msgspec.structs.replace(scenario, stages=tuple(stages.values()))))
    show.step(f"release {RELEASE}: the same stages, {scenario.baseline_seconds:g} s for each load")
    command = [sys.executable, "-m", "bench", "run", str(plan), "--out", str(out)]
    done = await trio.run_process(
        command, cwd=folder, env=_environment(folder), capture_stdout=True, capture_stderr=True, check=False
    )
    if done.returncode:
        raise Unavailable(
            f"the {RELEASE} benchmark exited with status {done.returncode}: {done.stderr.decode()[-500:]}"
        )
    points = msgspec.json.decode((out / "results.json").read_bytes(), type=_Results).points
    return [
        msgspec.structs.replace(one, stage=f"{RELEASE} {one.stage}", release=RELEASE, wan=stages[one.stage].wan)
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
    archive = folder / "release.tar"
    command = ["git", "archive", "--output", str(archive), commit, "p2pledger", "bench"]
    try:
        done = await trio.run_process(command, cwd=CHECKOUT, capture_stderr=True, check=False)
    except OSError as error:
        raise Unavailable(f"git is not installed; it is needed to check out release {release}") from error
    if done.returncode:
        raise Unavailable(f"commit {commit} of release {release} is not in this checkout; run git fetch --unshallow")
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
