"""Format what `measurement` has found."""

from collections.abc import Iterable, Mapping, Sequence
from dataclasses import astuple
from statistics import fmean

from bench.gateway.measurement import Way
from bench.gateway.openings import SEARCHES
from bench.gateway.setups import RELEASE, RELEASED
from bench.stats import median, quantile

_NAME_WIDTH = 34


def openings_table(ways: Sequence[Way]) -> str:
    """Format the cost of opening a chart."""
    columns = {"p50 ms": 0, "records": 1, "gateway CPU ms/read": 2, "database CPU ms/read": 2, "server CPU ms": 1}

    def row(way: Way) -> Sequence[float]:
        openings = len(way.opening_ms)
        per_read = (total / openings / SEARCHES for total in (way.gateway_ms, way.database_ms))
        return median(way.opening_ms), way.records / openings, *per_read, fmean(way.upstream_ms)

    return _table(f"an opening of {SEARCHES} searches", columns, ((way, row(way)) for way in ways))


def ratios_table(ways: Sequence[Way]) -> str:
    """Format the cost of an opening in overlay mode, divided by the release's. Return nothing without the release."""
    if (old := next((way for way in ways if way.setup == RELEASED), None)) is None:
        return ""

    def row(way: Way) -> Sequence[float]:
        paired = sorted(new / before for new, before in zip(way.upstream_ms, old.upstream_ms, strict=True))
        totals = way.gateway_ms / old.gateway_ms, sum(way.upstream_ms) / sum(old.upstream_ms)
        return *totals, quantile(paired, 0.25), quantile(paired, 0.75)

    columns = {"gateway CPU per read": 2, "server CPU per opening": 2, "its lower quartile": 2, "upper": 2}
    compared = (way for way in ways if way is not old and way.setup is not None and way.setup.mode == RELEASED.mode)
    return _table(f"÷ release {RELEASE}", columns, ((way, row(way)) for way in compared))


def searches_table(ways: Sequence[Way]) -> str:
    """Format the latency of a lone small search."""
    columns = {"p50 ms": 1, "p95 ms": 1, "added p50 ms": 1, "added p95 ms": 1}

    def row(way: Way) -> Sequence[float]:
        return [quantile(sorted(took), share) for took in (way.search_ms, way.added_ms or [0]) for share in (0.5, 0.95)]

    return _table("a small search in an open chart", columns, ((way, row(way)) for way in ways))


def loads_table(ways: Sequence[Way], clients: int) -> str:
    """Format the medians of the loads over all rounds."""
    speed = {"reads/s": 0, "p50 ms": 0, "p99 ms": 0}
    columns = speed | {"CPU ms/read: gateway": 2, "vault, nodes": 2, "database": 2, "gateway MB": 0, "failed": 0}
    rows = ((way, [*map(median, zip(*map(astuple, way.loads), strict=True))]) for way in ways)
    return _table(f"small searches, {clients} clients", columns, rows)


def _table(title: str, decimals: Mapping[str, int], rows: Iterable[tuple[Way, Sequence[float]]]) -> str:
    lines = [f"{title:{_NAME_WIDTH}}" + "".join(f"  {name}" for name in decimals)]
    for way, values in rows:
        cells = zip(decimals.items(), values, strict=True)
        lines.append(f"{way!s:{_NAME_WIDTH}}" + "".join(f"  {x:{len(name)}.{digits}f}" for (name, digits), x in cells))
    return "\n".join([*lines, ""])
