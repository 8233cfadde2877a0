"""Fit the simulator's cost model to a measured run, by least squares on the validators' CPU time.

A run can only separate the costs that it varied. Light and full load separate the work per block from the work per
transaction, and two sizes of consortium separate the work per peer from both.
"""

import json
import math
from collections.abc import Sequence
from itertools import combinations
from pathlib import Path

from bench.goals import floor_of
from bench.run import ENVIRONMENT, load_results
from bench.scenario import Point, Scenario, Stage, scaled
from bench.simulation.costs import COSTS, CostModel, kind_of, load_costs
from bench.stats import median
from bench.summary import PointResult, mean_of, mean_phases
from p2pledger.primitives.errors import InvalidInput

SIZES = (4, 10)
LIGHT_TPS = 100
SYNCS_PER_COMMIT = 2
"""LMDB syncs the data pages, and then the meta page."""


def calibration_scenario(scenario: Scenario) -> Scenario:
    """Return a short scenario that measures all the costs needed to simulate this one."""
    stages: list[Stage] = []
    wanted = [(stage, point) for stage in scenario.stages for point in stage.points]
    for workload in dict.fromkeys(point.workload or stage.workload for stage, point in wanted):
        mine = [point for stage, point in wanted if (point.workload or stage.workload) == workload]
        operations = sorted({point.operations for point in mine})
        loads = [{"name": "light", "loop": "open", "rate": LIGHT_TPS, "operations": operations[0]}]
        loads += [{"name": f"peak-{count}", "operations": count} for count in operations]
        if payload_bytes := max(point.payload_bytes for point in mine):
            loads.append({"name": "payload", "operations": operations[0], "payload_bytes": payload_bytes})
        points = tuple(Point(warm_up_s=1, duration_s=5, pool_tps=3_000, **load) for load in loads)  # type: ignore[arg-type]
        stages.append(Stage(name=f"calibration-{len(stages)}", n=SIZES, workload=workload, points=points))
    if not stages:
        raise InvalidInput(f"scenario {scenario.name} has no stages, and baselines cannot be simulated")
    found = Scenario(name="calibration", seed=scenario.seed, stages=tuple(stages), floor_seconds=0.3)
    return scaled(found, min(1.0, max(0.4, scenario.time_scale)))


def costs_from(folder: Path) -> CostModel:
    """Return the costs that a simulated run used, or fit them to a measured run. Raise InvalidInput or OSError."""
    if (folder / COSTS).exists():
        return load_costs(folder / COSTS)
    results = load_results(folder)
    environment = json.loads((folder / ENVIRONMENT).read_text())
    started, commit, cpu = (environment.get(key) or "unknown" for key in ("started", "commit", "cpu"))
    return fit(results.points, f"scenario {results.scenario}, measured {started} at commit {commit[:12]} on {cpu}")


def fit(points: Sequence[PointResult], source: str) -> CostModel:
    """Fit a cost model to the points of a run. Raise InvalidInput if they cannot separate the costs."""
    usable = [one for one in points if _is_usable(one)]
    sizes, loops = {one.n for one in usable}, {one.loop for one in usable}
    if len(sizes) < 2 or len(loops) < 2:
        raise InvalidInput(
            "a calibration needs open and closed loops without faults, and at least two sizes above one validator, "
            f"measured by this release; the run has {len(usable)} such points, with n in {sorted(sizes)}. "
            "Leave out --calibration to measure what is needed"
        )
    kinds = sorted({kind_of(one.workload, one.operations) for one in usable})
    has_payloads = len({(one.workload, one.operations, one.payload_bytes) for one in usable}) > len(kinds)
    rows = [_relative_counts(one, kinds, has_payloads) for one in usable]
    (*transaction_us, byte_us, vote_us, commit_us), error = _nonnegative_fit(rows)
    return CostModel(
        transaction_us=dict(zip(kinds, transaction_us, strict=True)),
        byte_us=byte_us if has_payloads else None,
        vote_us=vote_us,
        commit_us=commit_us,
        sync_ms=SYNCS_PER_COMMIT * median([floor.fsync_ms for one in usable if (floor := floor_of(one))]),
        verify_share=median([_verify_share(one) for one in usable if one.loop == "closed"]),
        error=error,
        source=f"{len(usable)} points with n in {sorted(sizes)} of {source}",
    )


def _is_usable(point: PointResult) -> bool:
    is_steady = not (point.faults or point.catch_up or point.release or point.is_simulated)
    return is_steady and point.n > 1 and bool(floor_of(point) and mean_of(point.validators, "commits_per_tx"))


def _relative_counts(point: PointResult, kinds: Sequence[str], has_payloads: bool) -> list[float]:
    """Return what a transaction needed of each unit of work, divided by its CPU time so that all points weigh alike."""
    cpu_us, votes, commits = (
        mean_of(point.validators, name) or 0.0 for name in ("cpu_us_per_tx", "votes_per_tx", "commits_per_tx")
    )
    own_kind = [float(kind == kind_of(point.workload, point.operations)) for kind in kinds]
    size = (point.transaction_bytes or 0.0) if has_payloads else 0.0
    return [count / cpu_us for count in (*own_kind, size, votes, commits)]


def _verify_share(point: PointResult) -> float:
    phases = mean_phases(point.validators)
    return (phases.get("verify_batch", 0.0) + phases.get("verify_submission", 0.0)) / sum(phases.values())


def _nonnegative_fit(rows: Sequence[Sequence[float]]) -> tuple[list[float], float]:
    """Find the costs >= 0 for which each row's weighted sum is closest to 1. Return them with the RMS error.

    At the best solution some costs are 0 and the others solve an ordinary least-squares problem. There are only a few
    costs, so try every such choice.
    """
    width = len(rows[0])
    best = [0.0] * width, 1.0
    for count in range(1, width + 1):
        for columns in combinations(range(width), count):
            solved = _least_squares([[row[column] for column in columns] for row in rows])
            if solved is None or min(solved) < 0:
                continue
            costs = [solved[columns.index(column)] if column in columns else 0.0 for column in range(width)]
            error = math.sqrt(math.fsum((_dot(row, costs) - 1) ** 2 for row in rows) / len(rows))
            if error < best[1]:
                best = costs, error
    return best


def _least_squares(rows: Sequence[Sequence[float]]) -> list[float] | None:
    """Solve the normal equations by Gauss-Jordan elimination. Return None if the columns are not independent."""
    columns = list(zip(*rows, strict=True))
    system = [[*(_dot(column, other) for other in columns), math.fsum(column)] for column in columns]
    for index, column in enumerate(columns):
        pivot = system[index][index]
        if pivot <= 1e-9 * _dot(column, column):
            return None
        unit = [value / pivot for value in system[index]]
        system = [[value - row[index] * by for value, by in zip(row, unit, strict=True)] for row in system]
        system[index] = unit
    return [row[-1] for row in system]


def _dot(one: Sequence[float], other: Sequence[float]) -> float:
    return math.fsum(a * b for a, b in zip(one, other, strict=True))
