"""Benchmark other systems in the same run, on the same machine, with the same load processes and transaction bytes.

Like any external system, each is reached through an adapter command that reads transactions as JSON lines
(`AdapterSession` in bench/sessions.py). `loading.CAVEATS` and README.md say which work each system does not do.
"""

import glob
import shutil
import socket
import sys
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager, contextmanager
from functools import partial
from importlib.util import find_spec
from pathlib import Path

import msgspec
import trio

from bench.baselines.links import PeerLinks, peer_links
from bench.baselines.loading import CAVEATS, Loading
from bench.baselines.released import prepare_rival, run_release, run_stage
from bench.baselines.servers import Servers, cometbft, etcd, postgres
from bench.baselines.transactions import SignedTransactions
from bench.progress import ProgressDisplay
from bench.scenario import COMETBFT_TUNINGS, WITH_CONTRACT, Baseline, Point, Rival, Scenario, Stage
from bench.summary import PointResult
from p2pledger.primitives.errors import Unavailable

SERVERS = 3
VALIDATORS = 4
CLIENTS = 2
POOL_TPS_LEAST = 6_000
IN_FLIGHT_FACTORS = {"cometbft": 3}
"""For a scenario's `baselines`, which look for each system's own peak. Without mempool gossip, transactions wait for
their node's turn, so it takes more of them to reach it. A stage's `compare_with` has no such factor.
"""
COMETBFT = Path(__file__).with_name("cometbft")
COMETBFT_PROGRAM = Path("build/bench/cometbft").absolute()
INSTALL = {
    "cometbft": "https://go.dev/dl, 1.27 or newer",
    "etcd": "apt-get install etcd-server",
    "postgres": "apt-get install postgresql",
    "pysyncobj": "python -m pip install --require-hashes -r requirements/bench.txt",
    "grpc": "python -m pip install --require-hashes -r requirements/bench.txt",
    "asyncpg": "python -m pip install --require-hashes -r requirements/bench.txt",
}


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


async def _build_cometbft(show: ProgressDisplay) -> None:
    """Build the CometBFT program next to this file, using Go's build cache. Raise Unavailable if that fails."""
    compiler = shutil.which("go")
    if compiler is None:
        raise Unavailable(f"go is not installed: {INSTALL['cometbft']}")
    if not COMETBFT_PROGRAM.exists():
        show.step("building CometBFT, which takes a few minutes the first time")
    command = [compiler, "build", "-o", str(COMETBFT_PROGRAM), "."]
    built = await trio.run_process(command, cwd=COMETBFT, capture_stderr=True, check=False)
    if built.returncode:
        reason = built.stderr.decode(errors="replace").strip().rpartition("\n")[2]
        raise Unavailable(f"go build exited with status {built.returncode}: {reason}")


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
    stage = _own_stage(name, scenario)
    signed = SignedTransactions(stage, seed, folder)
    loading = partial(Loading, name, stage, folder, show, signed)
    with _skipping(name, missing, show):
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
                    points.append(await loading(servers, [command] * CLIENTS).peak())
            case "postgres":
                _require_module("asyncpg")
                async with postgres(_program("initdb"), _program("postgres"), free_ports(1)[0]) as servers:
                    command = (sys.executable, "-m", "bench.baselines.postgres_client", *servers.endpoints)
                    points.append(await loading(servers, [command] * CLIENTS).peak())
            case "release":
                points += await run_release(scenario, folder, missing, show)
            case "cometbft" | "cometbft-latency":
                await _build_cometbft(show)
                for n in scenario.baseline_n:
                    size = None if scenario.baseline_n == (VALIDATORS,) else n
                    first = next((one.stage for one in earlier if one.stage in COMETBFT_TUNINGS), None)
                    loads = _with_open_loops(stage, scenario.baseline_loads, first)
                    async with _cometbft(name, loads, n, size, signed, folder / f"n{n}", show) as loading_cometbft:
                        await loading_cometbft.run(points, earlier)


async def run_rival(
    name: Rival,
    stage: Stage,
    n: int,
    signed: SignedTransactions,
    floor_s: float,
    folder: Path,
    points: list[PointResult],
    missing: list[str],
    show: ProgressDisplay,
    earlier: Sequence[PointResult],
) -> None:
    """Run a stage's points on n validators of another system. The last arguments are as for `run_baseline`.

    A system that cannot be built is `missing`. If it fails after that, raise Unavailable.
    """
    folder.mkdir(parents=True)
    try:
        await (_build_cometbft(show) if name in COMETBFT_TUNINGS else prepare_rival(folder, show))
    except Unavailable as error:
        _skip(name, error, missing, show)
        return
    if name not in COMETBFT_TUNINGS:
        points += await run_stage(stage, n, signed.seed, floor_s, folder, show)
        return
    async with _cometbft(name, stage, n, None if stage.n == (VALIDATORS,) else n, signed, folder, show) as loading:
        await loading.run(points, earlier)


@asynccontextmanager
async def running_rivals(
    stage: Stage, n: int, seed: int, folder: Path, missing: list[str], show: ProgressDisplay
) -> AsyncIterator[dict[str, Loading]]:
    """Start and suspend each CometBFT in a stage's `compare_with`. If it cannot be built, note that in `missing`."""
    signed, size = SignedTransactions(stage, seed, folder), None if stage.n == (VALIDATORS,) else n
    rivals: dict[str, Loading] = {}
    async with AsyncExitStack() as stack:
        for name in stage.compare_with:
            try:
                await _build_cometbft(show)
            except Unavailable as error:
                _skip(name, error, missing, show)
                continue
            show.step(f"{name}: {CAVEATS[name]}")
            (folder / name).mkdir(parents=True)
            rivals[name] = await stack.enter_async_context(_cometbft(name, stage, n, size, signed, folder / name, show))
            await rivals[name].wait_for_commits()
            await rivals[name].suspend()
        yield rivals


@contextmanager
def _skipping(name: str, missing: list[str], show: ProgressDisplay) -> Iterator[None]:
    try:
        yield
    except Unavailable as error:
        _skip(name, error, missing, show)


def _skip(name: str, error: Unavailable, missing: list[str], show: ProgressDisplay) -> None:
    show.step(f"{name}: skipped: {error}")
    missing.append(f"{name}: {error}")


@asynccontextmanager
async def _cometbft(
    name: str, stage: Stage, n: int, size: int | None, signed: SignedTransactions, folder: Path, show: ProgressDisplay
) -> AsyncIterator[Loading]:
    """Start n validators of CometBFT on a new chain. Call `_build_cometbft` first."""
    program: tuple[str, ...] = (str(COMETBFT_PROGRAM), "-tuning", COMETBFT_TUNINGS[name])
    if name == WITH_CONTRACT:
        signed = SignedTransactions(stage, signed.seed, folder)  # Its senders must be registered first.
        signed.write_state(folder / "state.rows")
        program += ("-state", str(folder / "state.rows"))
    async with cometbft(program, folder, free_ports(3 * n), stage.wan, signed.seed) as servers:
        command = (*program, "client", str(folder), *servers.endpoints)
        yield Loading(name, stage, folder, show, signed, servers, [command] * stage.clients, size)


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
    stage = _own_stage("external", scenario)
    signed = SignedTransactions(stage, scenario.seed, folder)
    return await Loading("external", stage, folder, show, signed, Servers(), [command]).peak()


def _own_stage(name: str, scenario: Scenario) -> Stage:
    """Return a baseline's closed loop as a stage. Its workload and its size follow the scenario's first stage."""
    first = scenario.stages[0] if scenario.stages else Stage(name=name, patients=100, points=(Point(name="peak"),))
    ours = next((point for point in first.points if point.loop == "closed"), Point(name="peak"))
    peak = Point(
        name="peak",
        in_flight=ours.in_flight * IN_FLIGHT_FACTORS.get(name, 1),
        warm_up_s=scenario.baseline_seconds / 5,
        duration_s=scenario.baseline_seconds,
        pool_tps=max(POOL_TPS_LEAST, ours.pool_tps),
    )
    return msgspec.structs.replace(first, points=(peak,), wan=scenario.baseline_wan, clients=CLIENTS)


def _with_open_loops(stage: Stage, loads: Sequence[float], of_system: str | None) -> Stage:
    """Add an open loop for each of these shares of the peak: that of another system, or else the stage's own."""
    (peak,) = stage.points
    open_loop = partial(msgspec.structs.replace, peak, loop="open", of=of_system and f"{of_system}/peak")
    added = (open_loop(name="quarter" if load == 0.25 else f"load-{100 * load:g}", load=load) for load in loads)
    return msgspec.structs.replace(stage, points=(peak, *added))
