"""Benchmark an earlier p2pledger release in the same run, using that release's own source and benchmark from git."""

import os
import shutil
import sys
import tarfile
from collections.abc import Mapping
from pathlib import Path

import msgspec
import trio

from bench.environment import has_native_code
from bench.progress import ProgressDisplay
from bench.scenario import Scenario, Stage
from bench.summary import PointResult
from p2pledger.primitives.errors import Unavailable

RELEASE, COMMIT = "0.1.0", "199cfdd"
"""The release of the baseline `release`."""
RIVAL_RELEASE, RIVAL_COMMIT = "0.3.0", "7b31eeec"
"""The release that a stage's `compare_with` can name."""
CHECKOUT = Path(__file__).parents[2]
_LOAD_PROCESS = "bench/client.py"
"""Release 0.3.0 gets our version of this file, so that its closed loops start as gently as ours."""
_LIST_FALLBACKS = """
from p2pledger.primitives import native

def noting(reference, name, *sample, choose=native.native_or):
    chosen = choose(reference, name, *sample)
    if chosen is reference:
        print(name)
    return chosen

native.native_or = noting
import p2pledger.node.node
from p2pledger.primitives import signatures
from p2pledger.state import tree

for name, module in (("judged", signatures), ("InnerNodes", tree)):
    if module._native_code() is None:
        print(name)
"""
"""A script that makes a release print the functions that it cannot take from the installed Rust extension."""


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


async def run_stage(
    stage: Stage, n: int, seed: int, floor_s: float, folder: Path, show: ProgressDisplay
) -> list[PointResult]:
    """Measure a stage on n validators of release 0.3.0. Raise Unavailable if the commit is missing or the run fails."""
    await unpack(folder, RIVAL_RELEASE, RIVAL_COMMIT)
    if has_native_code() and (names := (await _python(RIVAL_RELEASE, folder, "-c", _LIST_FALLBACKS)).split()):
        raise Unavailable(
            f"release {RIVAL_RELEASE} would be slowed down, because the installed Rust extension lacks or has changed "
            f"{', '.join(names)}; run `make native`, or compare both with P2PLEDGER_NATIVE=off"
        )
    shutil.copyfile(CHECKOUT / _LOAD_PROCESS, folder / _LOAD_PROCESS)
    plan = folder / "plan.json"
    plan.write_bytes(stage_plan(stage, n, seed, floor_s))
    show.step(f"release {RIVAL_RELEASE}: the stage {stage.name}, measured by the release's own benchmark")
    points = await _measure(RIVAL_RELEASE, plan, {stage.name: stage})
    for one in points:
        show.step(f"  {one.name}: {one.throughput:,.0f} tx/s, {one.succ} done, {one.fail} failed")
    return points


def stage_plan(stage: Stage, n: int, seed: int, floor_s: float) -> bytes:
    """Return a scenario file for release 0.3.0 with only this stage. Loads relative to other stages need their rate."""
    points = [msgspec.structs.replace(one, load=None, of=None) if one.rate else one for one in stage.points]
    own = msgspec.to_builtins(msgspec.structs.replace(stage, n=(n,), points=tuple(points)))
    del own["compare_with"]  # The release refuses keys that it does not know.
    return msgspec.json.encode({"name": "release", "seed": seed, "floor_seconds": floor_s, "stages": [own]})


async def _measure(release: str, plan: Path, stages: Mapping[str, Stage]) -> list[PointResult]:
    """Run a scenario file with the release that was unpacked beside it."""
    out = plan.with_name("out")
    await _python(release, plan.parent, "-m", "bench", "run", str(plan), "--out", str(out))
    points = msgspec.json.decode((out / "results.json").read_bytes(), type=_Results).points
    return [
        msgspec.structs.replace(one, stage=f"{release} {one.stage}", release=release, wan=stages[one.stage].wan)
        for one in points
    ]


async def _python(release: str, folder: Path, *arguments: str) -> str:
    """Run Python with the release that was unpacked in a folder, and return its output. Raise Unavailable."""
    command = [sys.executable, *arguments]
    done = await trio.run_process(
        command, cwd=folder, env=_environment(folder), capture_stdout=True, capture_stderr=True, check=False
    )
    if done.returncode:
        raise Unavailable(
            f"the {release} benchmark exited with status {done.returncode}: {done.stderr.decode()[-500:]}"
        )
    return done.stdout.decode()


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
