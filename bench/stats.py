"""Pure statistics for the benchmarks: quantiles, arrival times, the Zipf distribution, rates and gaps."""

import random
from collections.abc import Sequence
from itertools import pairwise
from math import ceil

from p2pledger.primitives.errors import InvalidInput


def quantile(ordered: Sequence[float], share: float) -> float:
    """Return the smallest value that at least `share` of the sorted values do not exceed (nearest rank).

    Raise InvalidInput if there are no values, or if `share` is not between 0 and 1.
    """
    if not ordered:
        raise InvalidInput("cannot compute a quantile: there are no values")
    if not 0 <= share <= 1:
        raise InvalidInput(f"quantile {share} is not between 0 and 1")
    return ordered[max(0, ceil(share * len(ordered) - 1e-9) - 1)]


def cdf(ordered: Sequence[float], points: int = 200) -> list[tuple[float, float]]:
    """Return the cumulative distribution as evenly spaced (value, share) pairs, always including the largest value."""
    if not ordered:
        return []
    count = min(points, len(ordered))
    ranks = [ceil(k * len(ordered) / count) for k in range(1, count + 1)]
    return [(ordered[rank - 1], rank / len(ordered)) for rank in ranks]


def arrivals(rate: float, seconds: float, kind: str, rng: random.Random) -> list[float]:
    """Return the due times of an open loop, from 0 to `seconds`.

    The times are fixed before anything is sent, so they do not depend on earlier replies. Latency measured from them
    includes any wait caused by a stall of the system or the client, which avoids coordinated omission.
    """
    if rate <= 0:
        raise InvalidInput(f"the arrival rate must be above 0, but is {rate:g}")
    if kind == "even":
        return [index / rate for index in range(ceil(rate * seconds - 1e-9))]
    if kind != "poisson":
        raise InvalidInput(f"unknown kind of arrivals {kind!r}; use even or poisson")
    found: list[float] = []
    at = rng.expovariate(rate)
    while at < seconds:
        found.append(at)
        at += rng.expovariate(rate)
    return found


def longest_gap(moments: Sequence[float], start: float, end: float) -> float:
    """Return the longest interval between `start` and `end` that contains none of these times."""
    inside = [start, *sorted(moment for moment in moments if start <= moment <= end), end]
    return max(after - before for before, after in pairwise(inside))


def per_second(moments: Sequence[float], start: float, end: float, step: float = 1.0) -> list[tuple[float, float]]:
    """Return (seconds after `start`, events per second) for each complete step of the window."""
    counts = [0] * max(0, int((end - start) / step + 1e-9))
    for moment in moments:
        index = int((moment - start) // step)
        if 0 <= index < len(counts):
            counts[index] += 1
    return [(index * step, count / step) for index, count in enumerate(counts)]


def median(values: Sequence[float]) -> float:
    """Return the median. Raise InvalidInput if there are no values."""
    if not values:
        raise InvalidInput("cannot compute a median: there are no values")
    ordered = sorted(values)
    half = len(ordered) // 2
    return ordered[half] if len(ordered) % 2 else (ordered[half - 1] + ordered[half]) / 2


def ratio(value: float | None, base: float | None) -> float | None:
    """Return `value` divided by `base`, or None if either is missing or `base` is 0."""
    return None if value is None or not base else value / base
