"""Measure what the FHIR gateway costs: in both modes, on both databases, and with one and several workers.

The upstream server is HAPI's JPA server, which is downloaded and built on first use. It is also measured alone, and
behind the gateway of release 0.3.0. Everything runs on this machine, so only ratios within a run carry over to others.
The exit status is 1 if any gateway has failed; the tables then have the figures of the others.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import Mapping
from contextlib import nullcontext
from pathlib import Path

import trio

from bench.environment import has_native_code
from bench.gateway import tables
from bench.gateway.charts import copies, dated, sensitive_in
from bench.gateway.hospital import hapi, small_server, store_charts
from bench.gateway.measurement import Measurement
from bench.gateway.openings import open_chart
from bench.gateway.programs import Program, stop_in_order
from bench.gateway.setups import MODES, PROTOCOL, STORES, WORKERS_MAX, running_site, setups_of
from bench.progress import ProgressDisplay
from p2pledger.demo.r4_server import BASE
from p2pledger.gateway.labels.lookup import SETTLED_S
from p2pledger.primitives.errors import Unavailable


async def run(given: argparse.Namespace) -> list[str]:
    """Measure everything, and return what has failed."""
    show, setups = ProgressDisplay(), setups_of(given.modes, given.stores, given.workers)
    given.out = given.out and str(Path(given.out).resolve())
    with nullcontext(given.out) if given.out else tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as name:
        Path(name).mkdir(exist_ok=True)
        folder, charts = Path(name), dict(copies(given.patients))
        show.step("starting the FHIR server" if given.small else "starting HAPI's JPA server, which takes a minute")
        upstream = await (small_server(folder, map(dated, charts.values())) if given.small else hapi(folder))
        try:
            await upstream.start()
            settled_s = 0 if given.small else await _prepare_hapi(upstream, charts, given.warm_up, show)
            async with running_site(folder, upstream, charts, setups, show) as site:
                if (wait_s := settled_s - time.monotonic()) > 0:
                    show.step(f"waiting {wait_s:.0f} s, because records that have just been stored share no lookups")
                    await trio.sleep(wait_s)
                server = "the demo's FHIR server" if given.small else "HAPI JPA"
                conditions = f"protocol version {PROTOCOL}, {'with' if has_native_code() else 'no'} Rust extension"
                print(f"{2 * (len(charts) - 1)} openings, {server}, {conditions}\n", flush=True)
                measurement = Measurement(site, set[str]().union(*map(sensitive_in, charts.values())), show)
                await _measure(measurement, given, show)
                return measurement.failures
        finally:
            upstream.kill()


async def _prepare_hapi(server: Program, charts: Mapping[str, bytes], openings: int, show: ProgressDisplay) -> float:
    """Store the charts, and let Java compile the searches. Return when the records no longer count as new."""
    for number, chart in enumerate(charts.values(), start=1):
        show.step(f"storing chart {number} of {len(charts)} in the FHIR server")
        await store_charts(server, [chart])
    settled_s, patients = time.monotonic() + SETTLED_S + 1, [*charts]
    with show.bar(f"warming up the FHIR server with {openings} openings", openings) as advance:
        for number in range(openings):
            await open_chart(server.url + BASE, "", patients[number % len(patients)])
            advance(number + 1)
    return settled_s


async def _measure(measurement: Measurement, given: argparse.Namespace, show: ProgressDisplay) -> None:
    """Print each table as soon as it is complete."""
    ways = measurement.ways
    await measurement.open_charts(given.gateway_warm_up)
    print(tables.openings_table(ways), tables.ratios_table(ways), sep="\n", flush=True)
    show.step("timing single searches")
    await measurement.time_searches(given.pairs)
    print(tables.searches_table(ways), flush=True)
    if given.rounds:
        await measurement.run_loads(given.rounds, given.clients, given.seconds)
        print(tables.loads_table(ways, given.clients), flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.gateway", description=__doc__)
    parser.add_argument("--patients", type=int, default=13, help="number of charts; the first only serves to warm up")
    parser.add_argument("--modes", nargs="+", choices=MODES, default=MODES)
    parser.add_argument("--stores", nargs="+", choices=STORES, default=STORES, help="the gateways' databases")
    parser.add_argument("--workers", nargs="+", type=int, default=(1, 2), help="the numbers of worker processes")
    parser.add_argument("--pairs", type=int, default=120, help="number of single searches to time at each gateway")
    parser.add_argument("--rounds", type=int, default=3, help="rounds of load; the table shows medians")
    parser.add_argument("--seconds", type=float, default=3.0, help="duration of each load")
    parser.add_argument("--clients", type=int, default=8, help="number of concurrent clients")
    parser.add_argument("--warm-up", type=int, default=200, help="number of openings with which HAPI is warmed up")
    parser.add_argument("--gateway-warm-up", type=int, default=10, help="and further ones through each overlay gateway")
    parser.add_argument("--out", help="a new folder in which to keep the logs of all programs")
    parser.add_argument("--small", action="store_true", help="use the demo's FHIR server, which needs no Java")
    stop_in_order()
    given = parser.parse_args()
    if given.patients < 2 or min(given.pairs, given.clients, given.seconds, *given.workers) <= 0:
        parser.error("--patients must be at least 2, and --pairs, --clients, --seconds and --workers above 0")
    if sum(one.workers for one in setups_of(given.modes, given.stores, given.workers)) > WORKERS_MAX:
        parser.error(f"a node has room for {WORKERS_MAX} workers in all; choose fewer --workers, --modes or --stores")
    try:
        failures = trio.run(run, given)
    except Unavailable as error:
        sys.exit(f"error: {error}")
    if failures:
        sys.exit("\n".join([*(f"FAILED: {one}" for one in failures), "With --out FOLDER, a run keeps all logs."]))


if __name__ == "__main__":
    main()
