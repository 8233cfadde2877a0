"""Measure the latency that the FHIR gateway adds to a search, the cost of opening charts, and the throughput.

The upstream server is HAPI's JPA server, which is downloaded and built on first use. The same server is measured alone
and behind the gateway. Everything runs on this machine, so only ratios within a run carry over to other machines.
"""

import argparse
import sys
import tempfile
from collections.abc import Sequence
from contextlib import nullcontext
from pathlib import Path

import trio

from bench.gateway.charts import copies
from bench.gateway.hospital import hapi, small_server, store_charts
from bench.gateway.measurement import MODES, Measurement, Pairs, Point, measured_hospital
from bench.gateway.programs import stop_in_order
from bench.progress import ProgressDisplay
from bench.stats import median, quantile
from p2pledger.primitives.errors import Unavailable

DOCTORS = 8
ALONE = "the FHIR server alone"


def table_of(pairs: Pairs) -> str:
    """Format the latency quantiles."""
    lines = ["milliseconds                        p50    p95"]
    rows = {
        ALONE: pairs.direct,
        "the ledger alone, until final": pairs.final,
        "through the gateway": pairs.through,
        "added by the gateway": pairs.added,
        "the first search in a chart": pairs.first,
    }
    found = {name: [quantile(sorted(values), share) for share in (0.5, 0.95)] for name, values in rows.items()}
    lines += [f"{name:32}{p50:7.1f}{p95:7.1f}" for name, (p50, p95) in found.items()]
    return "\n".join(lines)


def table_of_loads(title: str, rounds: Sequence[Sequence[Point]]) -> str:
    """Format the medians of the load figures over all rounds."""
    lines = [
        f"{title:24}{'reads/s':>9}{'p50 ms':>8}{'p99 ms':>8}{'MB':>6}{'gateway ms':>12}{'nodes ms':>10}{'failed':>8}"
    ]
    for points in zip(*rounds, strict=True):
        name = points[0].name
        values = [
            median([getattr(one, field) for one in points])
            for field in ("reads_per_s", "p50_ms", "p99_ms", "gateway_mb", "gateway_ms", "nodes_ms", "failed")
        ]
        widths = ("9.1f", "8.0f", "8.0f", "6.0f", "12.1f", "10.1f", "8.0f")
        lines.append(f"{name:24}" + "".join(f"{value:{width}}" for value, width in zip(values, widths, strict=True)))
    return "\n".join(lines)


async def loads(measurement: Measurement, clients: int, seconds: float) -> list[Point]:
    """Run one round: each configuration in turn."""
    cases = {ALONE: [measurement.direct]}
    for mode in dict.fromkeys(MODES):
        both = [measurement.base(number) for number, one in enumerate(MODES) if one == mode]
        cases |= {f"{mode}, one gateway": both[:1], f"{mode}, two gateways": both}
    return [await measurement.load(name, bases, clients, seconds) for name, bases in cases.items()]


async def run(given: argparse.Namespace) -> None:
    show = ProgressDisplay()
    given.out = given.out and str(Path(given.out).resolve())
    with nullcontext(given.out) if given.out else tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as name:
        Path(name).mkdir(exist_ok=True)
        folder, charts = Path(name), dict(copies(given.patients))
        show.step("starting the FHIR server" if given.small else "starting HAPI's JPA server, which takes a minute")
        upstream = await (small_server(folder, charts.values()) if given.small else hapi(folder))
        try:
            await upstream.start()
            if not given.small:
                for number, chart in enumerate(charts.values(), start=1):
                    show.step(f"storing chart {number} of {len(charts)} in the FHIR server")
                    await store_charts(upstream, [chart])
            async with measured_hospital(folder, upstream, charts, show, DOCTORS) as measurement:
                await measure(measurement, given, show)
        finally:
            upstream.kill()


async def measure(measurement: Measurement, given: argparse.Namespace, show: ProgressDisplay) -> None:
    for number in range(3):
        show.step(f"warming up the FHIR server, round {number + 1} of 3")
        await measurement.openings(ALONE, measurement.direct)
    show.step("timing single searches")
    print(table_of(await measurement.pairs(given.pairs)), flush=True)
    show.step("opening charts")
    bases = {ALONE: measurement.direct} | {mode: measurement.base(number) for number, mode in enumerate(MODES)}
    print(table_of_loads("chart openings", [[await measurement.openings(*one) for one in bases.items()]]), flush=True)
    rounds = []
    for number in range(given.rounds):
        show.step(f"load, round {number + 1} of {given.rounds}")
        rounds.append(await loads(measurement, given.clients, given.seconds))
    if rounds:
        print(table_of_loads("small searches", rounds))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.gateway", description=__doc__)
    parser.add_argument("--patients", type=int, default=12)
    parser.add_argument("--pairs", type=int, default=200, help="number of single searches to time")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of load; the table shows medians")
    parser.add_argument("--seconds", type=float, default=8.0, help="duration of each load")
    parser.add_argument("--clients", type=int, default=8, help="number of concurrent clients")
    parser.add_argument("--out", help="a new folder in which to keep the logs of all programs")
    parser.add_argument("--small", action="store_true", help="use the demo's FHIR server, which needs no Java")
    stop_in_order()
    given = parser.parse_args()
    if given.patients < 2 or min(given.pairs, given.clients, given.seconds) <= 0:
        parser.error("--patients must be at least 2, and --pairs, --clients and --seconds above 0")
    try:
        trio.run(run, given)
    except Unavailable as error:
        sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
