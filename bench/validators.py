"""Manage the validators of one stage: real daemons with their homes, ports, relays and counters."""

import os
import signal
import time
from collections.abc import Awaitable, Callable, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from types import TracebackType

import msgspec
import trio

from bench.environment import has_native_code
from bench.floor import Floor
from bench.floor import measure as measure_floor
from bench.load import LoadResult, Shares, run_load
from bench.population import application_setting
from bench.procfs import Usage, confine, map_bytes, usage
from bench.relay import RelayCommand, RelayPlan
from bench.running_relay import RunningRelay, full_mesh
from bench.scenario import Stage
from p2pledger.client.links import Node as NodeAddress
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import ENV_PREFIX, Address
from p2pledger.node.genesis.ceremony import render_config
from p2pledger.primitives.errors import InvalidInput, Unavailable
from p2pledger.sim.wan import Wan
from p2pledger.wallet.keyring import OrganisationWallet

NAMESPACE = "BENCH_NAMESPACE"
"""The environment variable that is set when a run has its own network namespace."""
READY_S_MAX = 300.0
"""The startup timeout. A node reads all its keys, perhaps millions, at startup, and up to 50 nodes share the cores."""
SETTLE_S = 0.7
"""The wait for fresh counters. A node updates them every half second."""


class Counters(msgspec.Struct, frozen=True):
    """One validator's counters since it started, from its metrics and from the kernel."""

    cpu_s: float
    phases_s: dict[str, float]
    signatures: dict[str, int]
    executed: int
    sent_bytes: int
    written_bytes: int | None
    rss_bytes: int
    height: int
    is_primary: bool
    commits: int = 0
    """Durable writes to the ledger store."""
    unflushed: int = 0
    """Executed transactions that are not yet in the state store."""
    map_bytes: int | None = None
    """The part of `rss_bytes` that belongs to LMDB's memory maps."""
    engine_thread_s: float = 0.0
    """The part of `cpu_s` that the engine's thread used. Releases before 0.3.0 do not report it."""


@dataclass(frozen=True, slots=True)
class Sample:
    """The resource usage of each validator at one time. A validator that is not running has None."""

    at: float
    """On the machine's monotonic clock."""
    usages: tuple[Usage | None, ...]


def verify_threads(stage: Stage, n: int) -> int:
    """Return the `verify.threads` setting for a validator's share of the cores: one thread per core after the first.

    Validators that share a core verify signatures inline, because threads would only wait for each other.
    """
    processors = len(stage.validator_cores) or len(os.sched_getaffinity(0))
    return max(0, processors // n - 1)


def parameters_of(stage: Stage) -> dict[str, str | int]:
    """Return the genesis parameters in which a stage differs from a default consortium."""
    return {"heartbeat_ms": 1_000, **stage.parameters}


class Validators:
    """A context manager that creates, starts, disrupts and monitors validators. It kills them all on exit."""

    def __init__(self, folder: Path, stage: Stage, n: int, seed: int) -> None:
        parameters = parameters_of(stage)
        application = application_setting(stage)
        self.cluster = Cluster.create(folder, n, params=parameters, name="Bench consortium", application=application)
        self.stage = stage
        self.names = self.cluster.names
        self._environ = environ_of({"verify.threads": verify_threads(stage, n), **stage.settings})
        self._folder = folder
        self._seed = seed
        self._relay: RunningRelay | None = None
        self.distance = distance_of(stage)
        self._slow: dict[int, trio.CancelScope] = {}

    def __enter__(self) -> "Validators":
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for member in self.cluster.members.values():
            _continue(member)  # Resume suspended processes before killing and waiting for them.
        self.cluster.kill(*self.names)
        if self._relay is not None and self._relay.process.returncode is None:
            self._relay.process.kill()

    @property
    def n(self) -> int:
        return len(self.names)

    @property
    def f(self) -> int:
        return self.cluster.founding.tolerated_faults

    def wallets(self) -> list[OrganisationWallet]:
        """Return the founding members' wallets."""
        return [self.cluster.wallet(name) for name in self.names]

    # Starting and stopping

    async def start(self) -> None:
        """Start the relay and all validators, and wait until they are ready."""
        if self.distance:
            await self._start_relay()
        await self.start_some(range(self.n))

    async def start_some(self, seats: Sequence[int]) -> None:
        """Start these validators and wait until they are ready."""
        await self.launch(seats)
        await self.cluster.wait_ready(*(self.names[seat] for seat in seats), timeout_s=READY_S_MAX)

    async def launch(self, seats: Sequence[int]) -> None:
        """Start these validators without waiting for them."""
        names = [self.names[seat] for seat in seats]
        await self.cluster.start(*names, environ=self._environ)
        for name in names:
            process = self.cluster.member(name).process
            assert process is not None
            confine(process.pid, self.stage.validator_cores)

    async def stopped(self) -> list[int]:
        """Return the validators that are not running."""
        return [seat for seat, name in enumerate(self.names) if name not in self.cluster.running]

    async def stop(self) -> None:
        """Stop all validators cleanly. Raise ProcessFailed unless each exits with status 0."""
        await self.cluster.stop(timeout_s=60)
        if self._relay is not None:
            await self._relay.aclose()

    async def crash(self, seats: Sequence[int]) -> None:
        """Kill these validators with SIGKILL."""
        self.cluster.kill(*(self.names[seat] for seat in seats))

    async def stop_some(self, seats: Sequence[int]) -> None:
        """Stop these validators with SIGTERM, and wait for them to exit."""
        await self.cluster.stop(*(self.names[seat] for seat in seats), timeout_s=60)

    async def pause(self, seat: int) -> None:
        """Suspend a validator with SIGSTOP. It stops responding, but its connections stay open."""
        process = self.cluster.member(self.names[seat]).process
        if process is not None and process.poll() is None:
            process.send_signal(signal.SIGSTOP)

    async def resume(self, seat: int) -> None:
        """End the effect of `pause` or `slow`."""
        scope = self._slow.pop(seat, None)
        if scope is not None:
            scope.cancel()
        _continue(self.cluster.member(self.names[seat]))

    async def slow(self, seat: int) -> None:
        """Suspend a validator for half of every 100 ms, until cancelled or resumed."""
        with trio.CancelScope() as scope:
            self._slow[seat] = scope
            while True:
                await self.pause(seat)
                await trio.sleep(0.05)
                _continue(self.cluster.member(self.names[seat]))
                await trio.sleep(0.05)

    # Relays

    async def _start_relay(self) -> None:
        """Start emulating the network. With a relay, rewrite each home's configuration to dial its peers through it."""
        members = list(self.cluster.members.values())
        ports, wan = [member.created.p2p.port for member in members], self.stage.wan or Wan()
        if self.distance == "queue":
            self._relay = await RunningRelay.start_packet_delay(ports, wan, self._seed)
            return
        addresses = [(member.created.p2p, member.created.client, member.created.ops) for member in members]
        reserved = frozenset(address.port for own in addresses for address in own)
        relay = self._relay = await RunningRelay.start(RelayPlan(full_mesh(ports), wan, self._seed, reserved))
        for source, member in enumerate(members):
            others = [(target, other.name) for target, other in enumerate(members) if target != source]
            peers = {name: Address("127.0.0.1", relay.ports[source, target]) for target, name in others}
            member.layout.config.write_text(
                render_config(addresses[source], peers, application=self.cluster.application)
            )

    async def _tell_relay(self, command: RelayCommand) -> None:
        if self._relay is None:
            raise InvalidInput("cutting links needs relays; set relays = true or wan in the stage")
        await self._relay.send(command)

    async def cut(self, seat: int) -> None:
        """Cut all links of this validator, in both directions."""
        await self._tell_relay(RelayCommand(cut=seat))

    async def heal(self) -> None:
        """Restore all links."""
        await self._tell_relay(RelayCommand(heal=True))

    async def relay_cpu_s(self) -> float:
        """Return the relay's CPU time, or 0 if there is no relay."""
        return 0.0 if self._relay is None else self._relay.cpu_s()

    # Load

    @property
    def home(self) -> Path:
        """A member's home directory, from which the load processes read the genesis."""
        return self.cluster.member(self.names[0]).home

    def addresses(self) -> list[NodeAddress]:
        """Return the address of each validator's client port."""
        return self.cluster.addresses()

    async def run_load(
        self,
        shares: Shares,
        progress: Callable[[int], None],
        meanwhile: Sequence[Callable[[float], Awaitable[None]]] = (),
    ) -> LoadResult:
        """Run the load processes (see `load.run_load`)."""
        folder = self._folder.parent / "clients"
        return await run_load(folder, shares, cores=self.stage.client_cores, progress=progress, meanwhile=meanwhile)

    async def floor(self, seconds: float) -> Floor:
        """Measure the raw speed of the validators' machine."""
        return await measure_floor(self.n, seconds, self.stage.validator_cores, self._folder.parent)

    @property
    def has_native_code(self) -> bool:
        """Whether the validators use the Rust extension."""
        return has_native_code()

    async def collect(self, folder: Path) -> None:
        """Save what the validators leave on other machines. Local validators leave nothing there."""

    # Monitoring

    async def sample(self) -> Sample:
        """Return each validator's current CPU time and memory."""
        return Sample(time.monotonic(), tuple(map(usage_of, self.cluster.members.values())))

    async def counters(self, seat: int) -> Counters | None:
        """Return one validator's counters, or None if it does not respond."""
        return await counters_of(self.cluster, self.names[seat])

    async def all_counters(self) -> list[Counters | None]:
        """Wait for the counters to refresh, then return those of all validators."""
        await trio.sleep(SETTLE_S)
        return [await self.counters(seat) for seat in range(self.n)]

    async def primary(self) -> int:
        """Return the index of the validator that reports being the primary. Raise Unavailable if none does."""
        for _ in range(50):
            for seat in range(self.n):
                seen = await self.counters(seat)
                if seen is not None and seen.is_primary:
                    return seat
            await trio.sleep(0.1)
        raise Unavailable("no validator reports being the primary")


def usage_of(member: Member) -> Usage | None:
    """Return the resources that a member's node has used, or None if it is not running."""
    return usage(member.process.pid) if member.process is not None and member.is_running else None


async def counters_of(cluster: Cluster, name: str) -> Counters | None:
    """Return the counters of a node on this machine, or None if it does not respond."""
    member = cluster.member(name)
    own = usage_of(member)
    try:
        text = await cluster.ops(name, "/metrics")
    except Unavailable:
        return None
    if own is None or member.process is None:
        return None
    mapped = await trio.to_thread.run_sync(map_bytes, member.process.pid)
    return msgspec.structs.replace(parse_counters(text, own), map_bytes=mapped)


def parse_counters(text: str, own: Usage) -> Counters:
    """Extract the counters from a Prometheus metrics page. A missing counter is 0."""
    plain: dict[str, float] = {}
    labelled: dict[str, dict[str, float]] = {}
    for line in text.splitlines():
        if line.startswith("p2pledger_"):
            name, _, value = line.rpartition(" ")
            family, brace, labels = name.partition("{")
            if brace:
                labelled.setdefault(family, {})[labels.split('"')[1]] = float(value)
            else:
                plain[family] = float(value)
    signatures = labelled.get("p2pledger_verify_signatures_total", {})
    return Counters(
        cpu_s=own.cpu_s,
        phases_s=labelled.get("p2pledger_node_cpu_seconds_total", {}),
        signatures={kind: int(count) for kind, count in signatures.items()},
        executed=int(plain.get("p2pledger_execution_transactions_total", 0)),
        sent_bytes=int(plain.get("p2pledger_p2p_sent_bytes_total", 0)),
        written_bytes=own.written_bytes,
        rss_bytes=own.rss_bytes,
        height=int(plain.get("p2pledger_consensus_height", 0)),
        is_primary=plain.get("p2pledger_consensus_is_primary", 0) == 1,
        commits=int(plain.get("p2pledger_store_commits_total", 0)),
        engine_thread_s=plain.get("p2pledger_node_engine_thread_cpu_seconds_total", 0.0),
        unflushed=int(plain.get("p2pledger_execution_unflushed_transactions", 0)),
    )


def distance_of(stage: Stage) -> str:
    """Return how this stage's links are delayed or cut: `relay`, `queue` (NFQUEUE), or "" if they are direct."""
    is_cut = any(fault.do == "cut" for point in stage.points for fault in point.faults)
    if (
        stage.wan is not None
        and stage.wan.is_uniform_delay
        and NAMESPACE in os.environ
        and not (stage.relays or is_cut)
    ):
        return "queue"
    return "relay" if stage.wan is not None or stage.relays else ""


def environ_of(settings: Mapping[str, str | int]) -> dict[str, str]:
    """Return the environment variables that give a node these settings."""
    return {f"{ENV_PREFIX}{_variable(name)}": str(value) for name, value in settings.items()}


def _variable(setting: str) -> str:
    section, dot, key = setting.partition(".")
    if not dot:
        raise InvalidInput(f"setting {setting!r} does not have the form section.key")
    return f"{section}__{key}".upper()


def _continue(member: Member) -> None:
    if member.process is not None and member.process.poll() is None:
        with suppress(ProcessLookupError):
            member.process.send_signal(signal.SIGCONT)
