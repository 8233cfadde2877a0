"""Decide which points of a run lie on one curve of a plot: those that differ only in the quantity on its x axis."""

from collections.abc import Callable, Iterator, Sequence
from dataclasses import dataclass

from bench.goals import EARLY
from bench.series import Series, conditions_of, group, series_of
from bench.summary import PointResult

USUAL = {"payload": "no payload", "network": "loopback", "operations": "1 operation/tx", "settings": "default settings"}


@dataclass(frozen=True, slots=True)
class Curve:
    """The points of one curve in the order in which they are joined, and the conditions that they share."""

    points: Sequence[Series]
    conditions: dict[str, str]


def load_curves(points: Sequence[PointResult]) -> list[Curve]:
    """Return the curves along which the load grows: a stage's open loops, and its closed loops if it has several.

    A single open loop is no curve by itself, so it becomes the start of the closed loops' curve.
    """
    found = []
    for alike in _alike(points, "load"):
        for members in group(alike, lambda series: series.first.stage):
            ordered = sorted(members, key=offered)
            opened, closed = ([one for one in ordered if one.first.loop == loop] for loop in ("open", "closed"))
            if len({series.first.in_flight for series in closed}) < 2:
                loads = {"": opened}
            else:
                loads = {"": ordered} if len(opened) == 1 else {"": opened, "closed loops": closed}
            found += [
                Curve(some, _curve(some, "load").conditions | {"load": load}) for load, some in loads.items() if some
            ]
    return found


def offered(series: Series) -> tuple[bool, float]:
    """Order loads from light to heavy: open loops by their rate, and then closed loops by their number in flight."""
    rate = series.estimate(lambda point: point.wanted_rate)
    return series.first.loop == "closed", rate.mean if rate else series.first.load or series.first.in_flight or 0


def sweeps(points: Sequence[PointResult], varied: str, x: Callable[[PointResult], int]) -> Iterator[Curve]:
    """Yield the curves along which the condition `varied` changes. `x` gives its value.

    Each stage that varies the condition has its own curve. Stages with a single value complete these curves, or form
    one together, unless they ran on a long chain.
    """
    for alike in _alike(points, varied):
        stages = group(alike, lambda series: series.first.stage)
        swept = [members for members in stages if len({x(series.first) for series in members}) > 1]
        single = [members[0] for members in stages if members not in swept and members[0].first.executed_before < EARLY]
        for members in swept or [[]]:
            by_x = {x(series.first): series for series in reversed([*members, *single])}
            if len(by_x) > 1:
                yield _curve([by_x[value] for value in sorted(by_x)], varied)


def labels(curves: Sequence[Curve]) -> tuple[str, list[str]]:
    """Return the conditions that all curves share, and for each curve a label with those that distinguish it."""
    keys = [key for key in curves[0].conditions if key not in ("stage", "method")]
    differing = [key for key in keys if len({curve.conditions[key] for curve in curves}) > 1]

    def text(curve: Curve, chosen: Sequence[str]) -> str:
        # The usual value of a condition is left unsaid, unless it is what distinguishes the curve.
        words = (curve.conditions[key] or (USUAL.get(key, "") if key in differing else "") for key in chosen)
        return ", ".join(filter(None, words))

    if len({text(curve, differing) for curve in curves}) < len(curves):
        differing.insert(0, "stage")
    shared = text(curves[0], [key for key in keys if key not in differing])
    return shared, [text(curve, differing) or curve.conditions["stage"] for curve in curves]


def _alike(points: Sequence[PointResult], varied: str) -> list[list[Series]]:
    """Group the points without faults by all their conditions except one."""
    steady = series_of(point for point in points if not point.faults and point.catch_up is None)
    return group(steady, lambda series: tuple((conditions_of(series.first) | {varied: ""}).values()))


def _curve(members: Sequence[Series], varied: str) -> Curve:
    stages = "/".join(dict.fromkeys(series.first.stage for series in members))
    return Curve(members, conditions_of(members[0].first) | {varied: "", "stage": stages})
