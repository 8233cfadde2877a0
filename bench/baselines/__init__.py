"""Benchmark other systems in the same run, on the same machine, with the same load processes and transaction bytes.

Like any external system, each is reached through an adapter command that reads transactions as JSON lines
(`AdapterSession` in bench/sessions.py). CAVEATS and README.md say which work each system does not do.
"""

import glob
import math
import random
import shutil
import socket
import sys
import time
from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from functools import partial
from importlib.util import find_spec
from itertools import islice
from pathlib import Path

import msgspec
import trio

from bench.baselines.links import PeerLinks, peer_links
from bench.baselines.released import run_release
from bench.baselines.servers import Servers, cometbft, etcd, postgres
from bench.load import Due, run_load
from bench.load_plan import ClientPlan
from bench.population import PlannedTransaction, Population
from bench.progress import ProgressDisplay
from bench.scenario import COMETBFT_TUNINGS, Baseline, Point, Scenario
from bench.stats import arrivals, ratio
from bench.summary import PointResult, client_figures, clients_us_per_tx, window_of
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.errors import Unavailable

SERVERS = 3
VALIDATORS = 4
POOL_TPS_LEAST = 6_000
IN_FLIGHT_FACTORS = {"cometbft": 3}
"""Without mempool gossip, transactions wait for their node's turn, so it takes more of them to reach the peak."""
COMETBFT = Path(__file__).with_name("cometbft")
INSTALL = {
    "cometbft": "https://go.dev/dl, 1.21 or newer",
    "etcd": "apt-get install etcd-server",
    "postgres": "apt-get install postgresql",
    "pysyncobj": "python -m pip install --require-hashes -r requirements/bench.txt",
    "grpc": "python -m pip install --require-hashes -r requirements/bench.txt",
    "asyncpg": "python -m pip install --require-hashes -r requirements/bench.txt",
}
CAVEATS = {
    "pysyncobj": "3 nodes, crash faults only, no signatures; its journal is a memory map that is not synced",
    "etcd": "3 nodes, crash faults only, no signatures, no TLS; fsync on; gRPC from Python",
    "postgres": "1 server, no replication, no signatures, no TLS; synchronous_commit and fsync on",
    "cometbft": "tuned for throughput: no mempool gossip, batch verification; no contracts, receipts or state tree",
    "cometbft-latency": "tuned for latency: mempool gossip, short timers; no contracts, receipts or state tree",
    "external": "its guarantees depend on the adapter command",
}
NO_WAN = "; the scenario's wan does not apply, because the benchmark runs no links between its nodes"


def _program(name: str) -> str:
    """Return the path of a server program. If it is missing, raise Unavailable with the command that installs it."""
    found = shutil.which(name) or next(iter(sorted(glob.glob(f"/usr/lib/postgresql/*/bin/{name}"), reverse=True)), None)
    if found is None:
        package = "etcd" if name == "etcd" else "postgres"
        raise Unavailable(f"{name} is not installed: {INSTALL[package]}")
    return found


def _require_module(name: str) -> None:
    if find_spec(name) is None:
        raise Unavailable(f"the Python package {name} is not installed: {INSTALL[name]}")


async def _cometbft_program() -> str:
    """Build the CometBFT program next to this file, using Go's build cache. Raise Unavailable if that fails."""
    compiler = shutil.which("go")
    if compiler is None:
        raise Unavailable(f"go is not installed: {INSTALL['cometbft']}")
    program = Path("build/bench/cometbft").absolute()
    command = [compiler, "build", "-o", str(program), "."]
    built = await trio.run_process(command, cwd=COMETBFT, capture_stderr=True, check=False)
    if built.returncode:
        reason = built.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Unavailable(f"go build exited with status {built.returncode}: {reason}")
    return str(program)


def free_ports(count: int) -> list[int]:
    """Return loopback ports that were free a moment ago."""
    probes = [socket.socket() for _ in range(count)]
    try:
        for probe in probes:
            probe.bind(("127.0.0.1", 0))
        return [int(probe.getsockname()[1]) for probe in probes]
    finally:
        for probe in probes:
            probe.close()


async def run_baseline(
    name: Baseline,
    scenario: Scenario,
    folder: Path,
    points: list[PointResult],
    missing: list[str],
    show: ProgressDisplay,
    earlier: Sequence[PointResult] = (),
) -> None:
    """Run a baseline and append its results to `points`. If it cannot run, append the reason to `missing`.

    `earlier` holds the results of this round so far.
    """
    folder.mkdir(parents=True)
    wan, seed = scenario.baseline_wan, scenario.seed
    loading = partial(_Loading, name, scenario, folder, show)
    try:
        match name:
            case "pysyncobj":
                _require_module("pysyncobj")
                ports = free_ports(SERVERS)
                async with peer_links(wan, seed, ports) as links:
                    points.append(await loading(Servers(links=links), _pysyncobj_commands(folder, links)).peak())
            case "etcd":
                _require_module("grpc")
                async with etcd(_program("etcd"), folder, free_ports(2 * SERVERS), wan, seed) as servers:
                    command = (sys.executable, "-m", "bench.baselines.etcd_client", *servers.endpoints)
                    points.append(await loading(servers, [command] * 2).peak())
            case "postgres":
                _require_module("asyncpg")
                async with postgres(_program("initdb"), _program("postgres"), free_ports(1)[0]) as servers:
                    command = (sys.executable, "-m", "bench.baselines.postgres_client", *servers.endpoints)
                    points.append(await loading(servers, [command] * 2).peak())
            case "release":
                points += await run_release(scenario, folder, missing, show)
            case "cometbft" | "cometbft-latency":
                program = (await _cometbft_program(), "-tuning", COMETBFT_TUNINGS[name])
                for n in scenario.baseline_n:
                    own = folder / f"n{n}"
                    async with cometbft(program, own, free_ports(3 * n), wan, seed) as servers:
                        command = (*program, "client", str(own), *servers.endpoints)
                        size = None if scenario.baseline_n == (VALIDATORS,) else n
                        loads = _Loading(name, scenario, own, show, servers, [command] * 2, size)
                        await loads.peak_and_loads(points, earlier)
    except Unavailable as error:
        show.step(f"{name}: skipped: {error}")
        missing.append(f"{name}: {error}")


def _pysyncobj_commands(folder: Path, links: PeerLinks) -> list[tuple[str, ...]]:
    """Return one command per node. Each load process starts one node and submits its transactions to it."""
    module = (sys.executable, "-m", "bench.baselines.pysyncobj_node")
    routes = [[f"{port}:{links.port(me, other)}" for other, port in enumerate(links.ports)] for me in range(SERVERS)]
    return [(*module, str(me), str(folder / f"node-{me}"), *routes[me]) for me in range(SERVERS)]


async def run_external(
    command: tuple[str, ...], scenario: Scenario, folder: Path, show: ProgressDisplay
) -> PointResult:
    """Run the workload of the scenario's first stage against an adapter command, with one load process."""
    folder.mkdir(parents=True)
    return await _Loading("external", scenario, folder, show, Servers(), [command]).peak()


def _own_peak(scenario: Scenario) -> Point:
    """Return the first stage's closed loop, from which the baselines take the size of theirs."""
    closed = (point for stage in scenario.stages[:1] for point in stage.points if point.loop == "closed")
    return next(closed, Point(name="peak"))


def _peak_count(scenario: Scenario) -> int:
    """Return the number of transactions that a closed loop may need."""
    return int(max(POOL_TPS_LEAST, _own_peak(scenario).pool_tps) * 1.2 * scenario.baseline_seconds)


@dataclass(frozen=True)
class _Loading:
    """The loads for one system, which has one adapter command per load process."""

    name: str
    scenario: Scenario
    folder: Path
    show: ProgressDisplay
    servers: Servers
    commands: Sequence[tuple[str, ...]]
    size: int | None = None
    """The number of nodes, if the scenario chose it."""

    async def peak(self) -> PointResult:
        """Measure the peak throughput in a closed loop."""
        planned = list(_payloads(self.scenario, self.folder, _peak_count(self.scenario)))
        return await self._run(self._point("peak"), planned, None)

    async def peak_and_loads(self, keep: list[PointResult], earlier: Sequence[PointResult]) -> None:
        """Measure the peak throughput, and then an open loop at each of the scenario's `baseline_loads`."""
        count, loads = _peak_count(self.scenario), self.scenario.baseline_loads
        planned = _payloads(self.scenario, self.folder, count + math.ceil(count * sum(loads)))
        peak = await self._run(self._point("peak"), list(islice(planned, count)), None)
        keep.append(peak)
        first = next((one for one in earlier if one.stage in COMETBFT_TUNINGS and one.servers == self.size), peak)
        if loads and not first.throughput:
            raise Unavailable("its closed loop completed no transactions; raise baseline_seconds")
        rng, of = random.Random(self.scenario.seed), None if first is peak else f"{first.stage}/{first.point}"
        for load in loads:
            name, rate = "quarter" if load == 0.25 else f"load-{100 * load:g}", load * first.throughput
            point = msgspec.structs.replace(self._point(name), loop="open", load=load, of=of, rate=rate)
            dues = arrivals(rate, point.warm_up_s + point.duration_s, point.arrivals, rng)
            keep.append(await self._run(point, list(islice(planned, len(dues))), dues))

    def _point(self, name: str) -> Point:
        seconds = self.scenario.baseline_seconds
        in_flight = _own_peak(self.scenario).in_flight * IN_FLIGHT_FACTORS.get(self.name, 1)
        return Point(name=name, in_flight=in_flight, duration_s=seconds, warm_up_s=seconds / 5)

    async def _run(
        self, point: Point, planned: Sequence[PlannedTransaction], dues: Sequence[float] | None
    ) -> PointResult:
        seconds, is_open = point.warm_up_s + point.duration_s, dues is not None
        self.show.step(f"{self.name}: {CAVEATS[self.name]}")
        links = self.servers.links
        before_s, relay_before_s = self.servers.cpu_s(), links.cpu_s()

        async def restart_count(start: float) -> None:  # Do not charge the servers for idling while clients start.
            nonlocal before_s
            await trio.sleep(max(0.0, start - time.monotonic()))
            before_s = self.servers.cpu_s()

        shares = self._shares(point, planned, dues)
        with self.show.bar(f"{self.name}: {point.loop} loop, {seconds:g} s", len(planned)) as progress:
            loaded = await run_load(self.folder / "clients", shares, progress=progress, meanwhile=[restart_count])
        spent_s = self.servers.cpu_s() - before_s
        window, ran_dry = window_of(point, loaded.reports, loaded.rows)
        done = sum(row.is_done for row in loaded.rows)
        cost = 1e6 * spent_s / done if spent_s and done else None
        stages = self.scenario.stages
        result = PointResult(
            stage=self.name,
            n=0,
            point=point.name,
            workload=stages[0].workload if stages else "minimal",
            operations=1,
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
            caveat=CAVEATS[self.name] + (NO_WAN if self.scenario.baseline_wan and not links.wan else ""),
            servers_us_per_tx=cost,
            clients_us_per_tx=clients_us_per_tx(loaded.reports, loaded.rows),
            **client_figures(loaded.rows, window, is_open, {}),  # type: ignore[arg-type]
        )
        self.show.step(f"  {result.throughput:,.0f} tx/s, {result.succ} done, {result.fail} failed")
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
                    seed=self.scenario.seed,
                    command=command,
                ),
                items[index],
            )
            for index, command in enumerate(self.commands)
        ]


def _payloads(scenario: Scenario, folder: Path, count: int) -> Iterator[PlannedTransaction]:
    """Generate the transactions that p2pledger would receive, signed for a throwaway genesis."""
    cluster = Cluster.create(folder / "payloads", 4)
    stage = scenario.stages[0] if scenario.stages else None
    workload = stage.workload if stage else "minimal"
    patients = stage.patients if stage else 100
    wallets = [cluster.wallet(name) for name in cluster.names]
    population = Population(cluster.founding, wallets, 4, patients, scenario.seed, time.time_ns() // 1_000_000)
    population.stock(workload, count, 0.0)
    return population.plan(workload, count, 0.0)
