"""Compare two runs, and tell a real change from noise.

Each figure is compared over all rounds of both runs, by Welch's t-test on its logarithm. A change counts if it is both
larger than the margin and significant. Figures that depend on the machine's speed are first divided by the floor of
their own round, so that a slower machine is not mistaken for a slower ledger.
"""

import math
import statistics
from collections.abc import Iterator, Sequence
from pathlib import Path

import msgspec

from bench.confidence import difference, significance_threshold
from bench.goals import floor_of, latency_unit_ms, outside_us
from bench.series import FIGURES, Figure, Series, conditions_of, latency_ms, network_of, series_of
from bench.simulation.costs import COSTS, load_costs
from bench.stats import ratio
from bench.summary import PointResult

MARGIN = 0.10
"""Changes within this margin are too small to report."""
_ZERO = 1e-3
"""The share of a figure's largest value that stands in for 0, which has no logarithm."""


class FigureComparison(msgspec.Struct, frozen=True):
    """One figure of one point in both runs. `before` and `after` are geometric means over the rounds."""

    point: str
    figure: str
    before: float
    after: float
    more_is_better: bool
    rounds: tuple[int, int] = (1, 1)
    interval: tuple[float, float] | None = None
    """The 95% confidence interval of the ratio. None if each run has a single round."""
    p_value: float | None = None
    is_significant: bool = True
    """Whether the change stands out from the noise. Without an interval, only the margin can decide."""

    @property
    def ratio(self) -> float:
        return self.after / self.before

    def verdict(self, margin: float = MARGIN) -> str:
        """Return `better`, `worse`, `same`, or `unclear` if the rounds vary too much to tell."""

        def is_small(change: float) -> bool:
            return 1 / (1 + margin) <= change <= 1 + margin

        if all(map(is_small, self.interval or (self.ratio,))):
            return "same"
        if is_small(self.ratio) or not self.is_significant:
            return "unclear"
        return "better" if (self.ratio > 1) == self.more_is_better else "worse"

    def text(self, margin: float = MARGIN) -> str:
        """Format the comparison for printing."""
        change = f"x{self.ratio:.2f}"
        if self.interval is not None:
            low, high = self.interval
            change += f", 95% interval {low:.3g} to {high:.3g}, {self.rounds[0]} and {self.rounds[1]} rounds"
        return f"{self.verdict(margin):7} {self.point}: {self.figure} {self.before:.4g} -> {self.after:.4g} ({change})"


def compare(before: Sequence[PointResult], after: Sequence[PointResult]) -> tuple[list[FigureComparison], list[str]]:
    """Return the figures that both runs have, and the names of the points that only one run has."""
    lines = [line for pair in _pairs(before, after) for line in _compare_point(*pair)]
    # A figure that never varies, such as a count, cannot be a false finding.
    noisy = [one.p_value for one in lines if one.p_value is not None and one.interval != (one.ratio, one.ratio)]
    threshold = significance_threshold(noisy)
    lines = [msgspec.structs.replace(one, is_significant=(one.p_value or 0.0) <= threshold) for one in lines]
    return lines, sorted({point.name for point in before} ^ {point.name for point in after})


def changed_conditions(before: Sequence[PointResult], after: Sequence[PointResult]) -> list[str]:
    """Describe how the setups of points with the same name differ between two runs."""
    found = []
    for earlier, later in _pairs(before, after):
        old, new = conditions_of(earlier.first), conditions_of(later.first)
        if None in (earlier.first.in_flight, later.first.in_flight) and earlier.first.loop == "closed":
            new["load"] = old["load"]  # Older results do not record the number in flight.
        changes = [f"{key} {old[key] or 'none'} -> {new[key] or 'none'}" for key in old if old[key] != new[key]]
        if changes:
            found.append(f"{earlier.first.name} was set up differently: {'; '.join(changes)}")
    return found


def changed_costs(before: Path, after: Path) -> list[str]:
    """Warn if the runs in these folders were simulated with different costs, which changes every figure."""
    files = before / COSTS, after / COSTS
    if not all(file.exists() for file in files) or load_costs(files[0]) == load_costs(files[1]):
        return []
    return [f"the runs were simulated with different costs; repeat the second with --calibration {before}"]


def _pairs(before: Sequence[PointResult], after: Sequence[PointResult]) -> list[tuple[Series, Series]]:
    later = {series.first.name: series for series in series_of(after)}
    return [(series, later[series.first.name]) for series in series_of(before) if series.first.name in later]


def _compare_point(before: Series, after: Series) -> Iterator[FigureComparison]:
    for name, figure, more_is_better in _figures([*before.rounds, *after.rounds]):
        samples = before.values(figure), after.values(figure)
        if not all(samples) or not (largest := max(*samples[0], *samples[1])):
            continue
        earlier, later = ([math.log(value or _ZERO * largest) for value in sample] for sample in samples)
        means = math.exp(statistics.fmean(earlier)), math.exp(statistics.fmean(later))
        label = name if all(map(all, samples)) else f"{name} (0 counted as {_ZERO * largest:.2g})"
        line = FigureComparison(before.first.name, label, *means, more_is_better, (len(earlier), len(later)))
        if (change := difference(earlier, later)) is not None:
            spread = math.exp(min(change.error, 100))
            interval = line.ratio / spread, line.ratio * spread
            line = msgspec.structs.replace(line, interval=interval, p_value=change.p_value)
        yield line


def _figures(rounds: Sequence[PointResult]) -> Iterator[tuple[str, Figure, bool]]:
    """Yield the name, reader and direction of each figure that is worth comparing for these rounds of one point."""
    # Over a wide-area network, the machine's speed does not set the pace. Nor does it set a fixed offered rate.
    is_machine_bound = all(floor_of(one) is not None and not network_of(one) for one in rounds)
    if is_machine_bound and all(one.loop == "closed" or one.load is not None for one in rounds):
        yield "throughput ÷ floor", _throughput_by_floor, True
    else:
        yield "throughput, tx/s", FIGURES["throughput_tps"], True
    for quantile in ("p50", "p99"):
        if is_machine_bound:
            yield f"{quantile} ÷ (fsync + 10 verifies)", _by_latency_unit(latency_ms(f"{quantile}_s")), False
        else:
            yield f"{quantile}, ms", latency_ms(f"{quantile}_s"), False
    yield "CPU outside verification ÷ verify", _outside, False
    yield "bytes written per tx", FIGURES["written_bytes_per_tx"], False
    if any(one.fail for one in rounds):
        yield "share of successes", lambda one: ratio(one.succ, one.succ + one.fail), True


def _throughput_by_floor(point: PointResult) -> float | None:
    floor = floor_of(point)
    return None if floor is None else ratio(point.throughput, floor.tps)


def _by_latency_unit(figure: Figure) -> Figure:
    return lambda point: ratio(figure(point), latency_unit_ms(point))


def _outside(point: PointResult) -> float | None:
    floor, spent_us = floor_of(point), outside_us(point)
    # With the Rust extension the estimate can be negative, because the floor measures the slower libsodium.
    return None if floor is None or spent_us is None or spent_us <= 0 else ratio(spent_us, floor.verify_us)
