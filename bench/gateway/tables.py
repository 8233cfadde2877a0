"""Format what `measurement` has found. A way that has failed gets a row that says so."""

from collections.abc import Callable, Iterable, Mapping, Sequence
from dataclasses import astuple
from statistics import fmean

from bench.gateway.measurement import Way
from bench.gateway.openings import SEARCHES
from bench.gateway.setups import RELEASE, RELEASED
from bench.stats import median, quantile

_NAME_WIDTH = 34


def openings_table(ways: Sequence[Way]) -> str:
    """Format the cost of opening a chart. CPU times are means."""
    per_read = {"CPU ms/read: gateway": 2, "vault, nodes": 2, "database": 2}
    columns = {"p50 ms": 0, "records": 1} | per_read | {"server CPU ms/opening": 1, "gateway at rest, ms/s": 1}

    def row(way: Way) -> Sequence[float]:
        took, records, *parts, upstream = zip(*map(astuple, way.openings), strict=True)
        read_ms = (fmean(part) / SEARCHES for part in parts)
        return median(took), fmean(records), *read_ms, fmean(upstream), way.meter.rest_ms_per_s

    return _table(f"an opening of {SEARCHES} searches", columns, ways, row)


def ratios_table(ways: Sequence[Way]) -> str:
    """Format the CPU time of all openings in overlay mode, divided by the release's, and the quartiles of single ones.

    Return nothing without the release.
    """
    if (old := next((way for way in ways if way.setup == RELEASED), None)) is None:
        return ""
    if old.failure:
        return f"There are no ratios to release {RELEASE}, because its gateway has failed.\n"

    def row(way: Way) -> Sequence[float]:
        pairs = [*zip(way.openings, old.openings, strict=True)]
        gateway = _ratios([(new.gateway_ms, before.gateway_ms) for new, before in pairs])
        return *gateway, *_ratios([(new.upstream_ms, before.upstream_ms) for new, before in pairs])

    columns = {"gateway CPU per read": 2, "its p25": 2, "its p50": 2, "its p75": 2}
    columns |= {"server CPU per opening": 2, " its p25": 2, " its p50": 2, " its p75": 2}
    compared = (way for way in ways if way is not old and way.setup is not None and way.setup.mode == RELEASED.mode)
    return _table(f"÷ release {RELEASE}", columns, compared, row)


def _ratios(pairs: Sequence[tuple[float, float]]) -> list[float]:
    single = sorted(new / old for new, old in pairs)
    total = sum(new for new, _ in pairs) / sum(old for _, old in pairs)
    return [total, quantile(single, 0.25), median(single), quantile(single, 0.75)]


def searches_table(ways: Sequence[Way]) -> str:
    """Format the latency of a lone small search. The FHIR server alone is timed only beside a gateway."""
    columns = {"p50 ms": 1, "p95 ms": 1, "added p50 ms": 1, "added p95 ms": 1}

    def row(way: Way) -> Sequence[float]:
        return [quantile(sorted(took), share) for took in (way.search_ms, way.added_ms or [0]) for share in (0.5, 0.95)]

    return _table("a small search in an open chart", columns, (way for way in ways if way.setup or way.search_ms), row)


def loads_table(ways: Sequence[Way], clients: int) -> str:
    """Format the medians of the loads over all rounds."""
    speed = {"reads/s": 0, "p50 ms": 0, "p99 ms": 0}
    columns = speed | {"CPU ms/read: gateway": 2, "vault, nodes": 2, "database": 2, "gateway MB": 0}

    def row(way: Way) -> Sequence[float]:
        return [*map(median, zip(*map(astuple, way.loads), strict=True))]

    return _table(f"small searches, {clients} clients", columns, ways, row)


def _table(title: str, decimals: Mapping[str, int], ways: Iterable[Way], row: Callable[[Way], Sequence[float]]) -> str:
    def cells(way: Way) -> str:
        values = zip(decimals.items(), row(way), strict=True)
        return "".join(f"  {value:{len(name)}.{digits}f}" for (name, digits), value in values)

    lines = [f"{title:{_NAME_WIDTH}}" + "".join(f"  {name}" for name in decimals)]
    lines += [f"{way!s:{_NAME_WIDTH}}" + ("  FAILED" if way.failure else cells(way)) for way in ways]
    return "\n".join([*lines, ""])
