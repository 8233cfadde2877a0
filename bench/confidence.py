"""Confidence intervals and significance tests for figures that were measured in a few independent rounds.

Everything uses Student's t distribution, because a run has too few rounds for the normal approximation or a bootstrap.
"""

import math
import statistics
from collections.abc import Sequence
from dataclasses import dataclass
from functools import cache

LEVEL = 0.95
_STEPS = 2_000


@dataclass(frozen=True, slots=True)
class Estimate:
    """The mean of a figure over the rounds, with its 95% confidence interval."""

    mean: float
    error: float | None
    """Half the width of the interval. None for a single round, which says nothing about the noise."""
    rounds: int

    @property
    def low(self) -> float | None:
        """The lower end of the interval. No figure can be negative."""
        return None if self.error is None else max(0.0, self.mean - self.error)

    @property
    def high(self) -> float | None:
        return None if self.error is None else self.mean + self.error


def estimate(values: Sequence[float]) -> Estimate | None:
    """Estimate a figure from its value in each round. Return None if there are no values."""
    if len(values) < 2:
        return Estimate(values[0], None, 1) if values else None
    error = t_critical(len(values) - 1) * statistics.stdev(values) / math.sqrt(len(values))
    return Estimate(statistics.fmean(values), error, len(values))


@dataclass(frozen=True, slots=True)
class Ratio:
    """The geometric mean of a ratio over the rounds, with its 95% confidence interval if there are several."""

    mean: float
    interval: tuple[float, float] | None


def ratio_interval(ratios: Sequence[float]) -> Ratio | None:
    """Estimate a ratio from its positive value in each round. Logarithms make a half and a double cancel out."""
    found = estimate([math.log(one) for one in ratios])
    if found is None:
        return None
    mean = math.exp(found.mean)
    return Ratio(mean, None if found.error is None else (mean / math.exp(found.error), mean * math.exp(found.error)))


@dataclass(frozen=True, slots=True)
class Difference:
    """The difference between the means of two samples."""

    mean: float
    standard_error: float
    degrees_of_freedom: float

    @property
    def error(self) -> float:
        """Half the width of the 95% confidence interval."""
        return t_critical(self.degrees_of_freedom) * self.standard_error

    @property
    def p_value(self) -> float:
        """The probability that noise alone gives a difference at least this large, in this direction."""
        if not self.standard_error:
            return 0.0 if self.mean else 1.0
        return t_tail(abs(self.mean) / self.standard_error, self.degrees_of_freedom)


def difference(before: Sequence[float], after: Sequence[float]) -> Difference | None:
    """Compare two samples by Welch's method. Return None if neither has more than one value.

    A sample with a single value is assumed to be as noisy as the other.
    """
    mean = statistics.fmean(after) - statistics.fmean(before)
    shorter, longer = sorted((before, after), key=len)
    if len(longer) < 2:
        return None
    if len(shorter) < 2:
        return Difference(mean, statistics.stdev(longer) * math.sqrt(1 + 1 / len(longer)), len(longer) - 1)
    one, other = (statistics.variance(sample) / len(sample) for sample in (shorter, longer))
    if not one + other:
        return Difference(mean, 0.0, len(shorter) + len(longer) - 2)
    share = one / (one + other)
    freedom = 1 / (share**2 / (len(shorter) - 1) + (1 - share) ** 2 / (len(longer) - 1))
    return Difference(mean, math.sqrt(one + other), freedom)


def significance_threshold(p_values: Sequence[float]) -> float:
    """Return the largest p-value that counts as significant when all of these are tested together.

    Among a hundred figures, a few always look significant by chance. The Benjamini-Hochberg procedure keeps the
    expected share of such false findings at 5%.
    """
    ranked = enumerate(sorted(p_values), 1)
    return max((p for rank, p in ranked if p <= (1 - LEVEL) * rank / len(p_values)), default=0.0)


def t_tail(t: float, freedom: float) -> float:
    """Return the probability that Student's t with these degrees of freedom (at least 1) exceeds `t` >= 0."""
    # With x = sqrt(freedom) / tan(angle), the density is proportional to sin(angle) ** (freedom - 1).
    step = math.atan2(math.sqrt(freedom), t) / _STEPS
    area = step * math.fsum(math.sin((index + 0.5) * step) ** (freedom - 1) for index in range(_STEPS))
    return area * math.exp(math.lgamma((freedom + 1) / 2) - math.lgamma(freedom / 2)) / math.sqrt(math.pi)


@cache
def t_critical(freedom: float) -> float:
    """Return the factor that turns a standard error into half a 95% confidence interval."""
    low, high = 1.9, 13.0  # The factor falls from 12.71 at one degree of freedom to 1.96.
    while high - low > 1e-4:
        middle = (low + high) / 2
        low, high = (middle, high) if t_tail(middle, freedom) > (1 - LEVEL) / 2 else (low, middle)
    return high
