"""Send the points of a stage to another system that is already running, and compute its figures."""

import signal
import time
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import msgspec
import trio

from bench.baselines.servers import Servers
from bench.baselines.transactions import SignedTransactions
from bench.load import Due, run_load
from bench.load_plan import ClientPlan
from bench.population import PlannedTransaction
from bench.progress import ProgressDisplay
from bench.scenario import Point, Stage, due_times, offered_rate
from bench.stats import ratio
from bench.summary import PointResult, client_figures, clients_us_per_tx, window_of
from p2pledger.primitives.errors import Unavailable

CAVEATS = {
    "pysyncobj": "3 nodes, crash faults only, no signatures; its journal is a memory map that is not synced",
    "etcd": "3 nodes, crash faults only, no signatures, no TLS; fsync on; gRPC from Python",
    "postgres": "1 server, no replication, no signatures, no TLS; synchronous_commit and fsync on",
    "cometbft": "tuned for throughput: no mempool gossip, batch verification; no contracts, receipts or state tree",
    "cometbft-latency": "tuned for latency: mempool gossip, short timers; no contracts, receipts or state tree",
    "cometbft-consents": "tuned for throughput, with the checks, rows, receipts and state tree of our consent contract",
    "external": "its guarantees depend on the adapter command",
}
NO_WAN = "; the scenario's wan does not apply, because the benchmark runs no links between its nodes"
PROBE = Point(name="probe", in_flight=32, warm_up_s=0, duration_s=60, drain_s=60)
"""A few unmeasured transactions, which show that a system is ready."""


@dataclass(frozen=True)
class Loading:
    """The loads for one system, which has one adapter command per load process."""

    name: str
    stage: Stage
    folder: Path
    show: ProgressDisplay
    signed: SignedTransactions
    servers: Servers
    commands: Sequence[tuple[str, ...]]
    size: int | None = None
    """The number of nodes, if the scenario chose it."""
    _sent: set[bytes] = field(default_factory=set)
    """The transactions that this system has seen, and would refuse a second time."""

    async def peak(self) -> PointResult:
        """Measure a stage whose only point is a closed loop."""
        found: list[PointResult] = []
        await self.run(found, ())
        return found[0]

    async def run(self, keep: list[PointResult], earlier: Sequence[PointResult]) -> None:
        """Measure each point, and append its result to `keep`. `earlier` holds the results of this round so far.

        Raise Unavailable if a load is relative to a point that has no throughput.
        """
        self.show.step(f"{self.name}: {CAVEATS[self.name]}")
        alike = [one for one in earlier if self.size is None or (one.n or one.servers) in (None, self.size)]
        throughputs = {f"{one.stage}/{one.point}": one.throughput for one in alike}
        for number, point in enumerate(self.stage.points):
            if point.rate is None and point.outside_reference and point.of not in throughputs:
                raise Unavailable(f"point {point.name} is relative to {point.of}, which has not been measured")
            rate = offered_rate(self.stage, point, throughputs)
            result = await (await self.prepare(number, msgspec.structs.replace(point, rate=rate)))()
            keep.append(result)
            throughputs[point.name] = throughputs[f"{self.name}/{point.name}"] = result.throughput

    async def suspend(self) -> None:
        """Stop the servers from running."""
        self.servers.send_signal(signal.SIGSTOP)

    async def resume(self) -> None:
        """Let the servers run again, and wait until they have got over the timeouts that expired meanwhile."""
        self.servers.send_signal(signal.SIGCONT)
        await self.wait_for_commits()

    async def wait_for_commits(self) -> None:
        """Send a few transactions. Raise Unavailable unless all are committed."""
        planned = self._take(PROBE, PROBE.in_flight)
        loaded = await run_load(self.folder / "clients", self._shares(PROBE, planned, None))
        if sum(row.is_done for row in loaded.rows) < len(planned):
            raise Unavailable(f"{self.name} did not commit {len(planned)} transactions within two minutes")

    def _take(self, point: Point, count: int) -> list[PlannedTransaction]:
        planned = self.signed.first(point, count, self._sent)
        self._sent.update(one.data for one in planned)
        return planned

    async def prepare(self, number: int, point: Point) -> Callable[[], Awaitable[PointResult]]:
        """Sign the transactions of a point whose rate is known, and return the function that measures it."""
        dues = due_times(point, point.rate, self.signed.seed, number)
        count = int(point.pool_tps * (point.warm_up_s + point.duration_s)) if dues is None else len(dues)
        return partial(self._measure, point, self._take(point, count), dues)

    async def _measure(
        self, point: Point, planned: Sequence[PlannedTransaction], dues: Sequence[float] | None
    ) -> PointResult:
        seconds, is_open = point.warm_up_s + point.duration_s, point.loop == "open"
        links = self.servers.links
        before_s, relay_before_s = self.servers.cpu_s(), links.cpu_s()

        async def restart_count(start: float) -> None:  # Do not charge the servers for idling while clients start.
            nonlocal before_s
            await trio.sleep(max(0.0, start - time.monotonic()))
            before_s = self.servers.cpu_s()

        shares = self._shares(point, planned, dues)
        with self.show.bar(f"{point.name}: {point.loop} loop, {seconds:g} s", len(planned)) as progress:
            loaded = await run_load(self.folder / "clients", shares, progress=progress, meanwhile=[restart_count])
        spent_s = self.servers.cpu_s() - before_s
        self._sent.difference_update(one.data for one in planned)  # A later load can use those that were left over.
        self._sent.update(planned[row.number].data for row in loaded.rows)
        window, ran_dry = window_of(point, loaded.reports, loaded.rows)
        done = sum(row.is_done for row in loaded.rows)
        cost = 1e6 * spent_s / done if spent_s and done else None
        operations = {place: one.operations for place, one in enumerate(planned)}
        result = PointResult(
            stage=self.name,
            n=0,
            point=point.name,
            workload=self.stage.workload_name,
            operations=point.operations,
            payload_bytes=point.payload_bytes,
            loop=point.loop,
            wanted_rate=point.rate,
            load=point.load,
            load_of=point.outside_reference,
            faults=[],
            validators=[],
            floor_before=None,
            floor_after=None,
            client_cpu_cores=sum(report.cpu_s for report in loaded.reports) / loaded.elapsed_s,
            client_lateness_p99_s=max(report.lateness_p99_s for report in loaded.reports),
            ran_dry=ran_dry,
            relay_cpu_s=links.cpu_s() - relay_before_s,
            wan=links.wan,
            one_way_ms=links.wan.mean_one_way_ms(len(links.ports)) if links.wan else 0.0,
            distance="relay" if links.wan else "",
            servers=self.size,
            in_flight=None if is_open else point.in_flight,
            transaction_bytes=ratio(sum(len(one.data) for one in planned), len(planned)),
            executed_before=0,
            caveat=CAVEATS[self.name] + (NO_WAN if self.stage.wan and not links.wan else ""),
            servers_us_per_tx=cost,
            clients_us_per_tx=clients_us_per_tx(loaded.reports, loaded.rows),
            **client_figures(loaded.rows, window, is_open, operations),  # type: ignore[arg-type]
        )
        self.show.step(f"  {result.name}: {result.throughput:,.0f} tx/s, {result.succ} done, {result.fail} failed")
        return result

    def _shares(
        self, point: Point, planned: Sequence[PlannedTransaction], dues: Sequence[float] | None
    ) -> list[tuple[ClientPlan, list[Due]]]:
        count = len(self.commands)
        items: list[list[Due]] = [[] for _ in self.commands]
        for number, one in enumerate(planned):
            items[number % count].append((number, one, 0.0 if dues is None else dues[number]))
        return [
            (
                ClientPlan(
                    index=index,
                    is_open=dues is not None,
                    in_flight=max(1, point.in_flight // count),
                    until_s=point.warm_up_s + point.duration_s,
                    drain_s=point.drain_s,
                    proofs=0.0,
                    out=str(self.folder / f"client-{index}.jsonl"),
                    seed=self.signed.seed,
                    command=command,
                ),
                items[index],
            )
            for index, command in enumerate(self.commands)
        ]
