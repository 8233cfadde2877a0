"""Compare two runs by the ratios of their figures.

Throughput, latency and CPU time are first normalised by the floor measured in their own run, so that a slower machine
is not mistaken for a slower ledger.
"""

from collections.abc import Callable, Sequence

import msgspec

from bench.goals import floor_of, latency_unit_ms, outside_us
from bench.stats import ratio
from bench.summary import PointResult, mean_of

MARGIN = 0.10
"""Ratios within this margin of 1 count as unchanged. Short runs on a shared machine have about this much noise."""


class FigureComparison(msgspec.Struct, frozen=True):
    """One figure of one point in both runs."""

    point: str
    figure: str
    before: float
    after: float
    more_is_better: bool

    @property
    def ratio(self) -> float:
        return self.after / self.before

    def verdict(self, margin: float = MARGIN) -> str:
        """Return `better`, `worse` or `same`."""
        gain = self.ratio if self.more_is_better else 1 / self.ratio
        return "better" if gain > 1 + margin else "worse" if gain < 1 / (1 + margin) else "same"

    def text(self, margin: float = MARGIN) -> str:
        """Format the comparison for printing."""
        change = f"{self.before:.4g} -> {self.after:.4g} (x{self.ratio:.2f})"
        return f"{self.verdict(margin):6}  {self.point}: {self.figure} {change}"


def _throughput(point: PointResult) -> float | None:
    floor = floor_of(point)
    return point.throughput if floor is None else ratio(point.throughput, floor.tps)


def _latency(what: str) -> Callable[[PointResult], float | None]:
    def figure(point: PointResult) -> float | None:
        seen, unit = point.latency, latency_unit_ms(point)
        return None if seen is None or unit is None else 1000 * float(getattr(seen, what)) / unit

    return figure


def _outside(point: PointResult) -> float | None:
    floor = floor_of(point)
    return None if floor is None else ratio(outside_us(point), floor.verify_us)


FIGURES: tuple[tuple[str, Callable[[PointResult], float | None], bool], ...] = (
    ("throughput ÷ floor", _throughput, True),
    ("p50 ÷ (fsync + 10 verifies)", _latency("p50_s"), False),
    ("p99 ÷ (fsync + 10 verifies)", _latency("p99_s"), False),
    ("CPU outside verification ÷ verify", _outside, False),
    ("bytes written per tx", lambda point: mean_of(point.validators, "written_bytes_per_tx"), False),
)


def compare(before: Sequence[PointResult], after: Sequence[PointResult]) -> tuple[list[FigureComparison], list[str]]:
    """Return the figures that both runs have, and the names of the points that only one run has."""
    earlier = {point.name: point for point in before}
    later = {point.name: point for point in after}
    lines = []
    for name in earlier.keys() & later.keys():
        for figure, of, more_is_better in FIGURES:
            one, other = of(earlier[name]), of(later[name])
            if one and other:
                lines.append(FigureComparison(name, figure, one, other, more_is_better))
    order = {name: place for place, name in enumerate(earlier)}
    lines.sort(key=lambda line: order[line.point])
    return lines, sorted(earlier.keys() ^ later.keys())
