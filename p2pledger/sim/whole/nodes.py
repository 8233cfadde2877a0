"""Run a consortium of whole nodes, each with the real driver, verifier, links, client port and LMDB stores.

`sim/world.py` drives only engines. This module runs the tasks around them, where a cancellation, a full queue or a
misplaced await can do harm. A workload's transactions go through real clients over the in-memory network, which accept
only verified receipts. The faults are drawn from the seed. After healing, every node must serve its client again and
prove every log. Then all machines lose power, and their disks must still hold everything.

`p2pledger sim replay S --layer node --nodes N` replays one seed.
"""

import gc
import hashlib
import shlex
import shutil
import tempfile
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import AbstractAsyncContextManager, contextmanager, nullcontext
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from pathlib import Path
from random import Random
from typing import Any, Protocol

import structlog
import trio

from p2pledger.chain.genesis import Parameters
from p2pledger.client.ledger import LedgerClient
from p2pledger.network.frame import Tag
from p2pledger.network.link import LinkSettings
from p2pledger.primitives import signatures
from p2pledger.sim.checker import InvariantBroken
from p2pledger.sim.checker.violations import liveness_bound_ms
from p2pledger.sim.node import ACCUSATIONS
from p2pledger.sim.script_runner import ScriptError
from p2pledger.sim.whole import damage, determinism, readers
from p2pledger.sim.whole.audit import same_receipts
from p2pledger.sim.whole.homes import CLIENT_PORT, IDLE_S, Setup
from p2pledger.sim.whole.machine import RUNNING, Machine, WallClock, first_of
from p2pledger.sim.whole.member_clients import MemberClients
from p2pledger.sim.whole.memory_network import MemoryNetwork, MemoryStream
from p2pledger.sim.whole.small_limits import small_limits
from p2pledger.sim.whole.trace import RunRecorder
from p2pledger.sim.whole.trouble import CALM, HEALED_DELAY_S, HEIGHTS, Trouble, draw
from p2pledger.sim.whole.workload_world import WorkloadWorld
from p2pledger.sim.workload import CallCounts

__all__ = ["CLIENT_PORT", "Nodes", "Trouble", "WholeResult", "draw", "run_seed", "run_trouble", "scratch_folder"]

WORKLOADS = (
    *("hospital", "hospital", "restrictions", "upgrade"),
    *("restrictions", "hospital", "restrictions-upgrade", "upgrade"),
)
"""Odd seeds run longer, to thin their blocks, and so get the workloads with fewer transactions."""
LOOK_EVERY_S = 0.25
LEAVES_AT_HEIGHT = 8
EASED_S_MAX = 20
"""How long the eased faults may last if the chain does not reach its height."""
RETURN_S = 1.5
"""How long the faults go on once an absent node is back."""
FETCH_S = 120
"""The time that a node has for state sync, and again for its log lines, in a healed world."""
LINKS_S = IDLE_S + LinkSettings().backoff_s_max + CALM.down_s[1]
"""How long two nodes may remain unconnected after healing: one restarts, and the other times out and redials."""
KEPT_LOG_EVENTS = frozenset({"node_stopped_itself", "contract_failed", "request_failed"})
"""The log events that must never occur in a run of honest nodes."""


@dataclass(slots=True)
class WholeResult:
    """The outcome of running the whole-node simulation with one seed."""

    seed: int
    heights: list[int]
    frames: int
    """The number of frames sent, both between nodes and between nodes and clients."""
    virtual_s: float
    receipts: int
    trace: str
    """A digest of all of the run's events, in order."""
    reached: Counter[str] = field(default_factory=Counter)
    events: list[str] | None = None
    calls: CallCounts = field(default_factory=Counter)


def healed_bound_s(f: int, parameters: Parameters) -> float:
    """Return how long a new transaction may take once all faults have ended (I9).

    This is the bound for the engine simulation, plus the time that the nodes need to reconnect.
    """
    cap_ms = parameters.timeout_cap_ms
    return liveness_bound_ms(f, cap_ms, round(HEALED_DELAY_S[1] * 1000), 2 * cap_ms) / 1000 + LINKS_S


class Service(Protocol):
    """Programs that run beside the nodes, with faults and checks of their own."""

    async def run(self) -> None:
        """Run until cancelled."""

    def heal(self) -> None:
        """End the faults."""

    async def finish(self) -> None:
        """Wait until the work that the faults have held up is done."""

    def check(self) -> None:
        """Make the last checks, once the nodes have flushed everything."""


class Nodes:
    """A consortium of whole nodes in one folder."""

    def __init__(
        self,
        seed: int,
        n: int,
        trouble: Trouble,
        parameters: Parameters,
        folder: Path,
        events: list[str] | None = None,
        setup: Setup | None = None,
    ) -> None:
        setup = setup or Setup.of("hospital")
        self.seed, self.n = seed, n
        self.chance = chance = Random(f"nodes {seed} {n}")
        self.trouble = trouble
        self.consortium = setup.consortium(n, parameters)
        self.losers = frozenset(chance.sample(range(n), trouble.disk_losers))
        """The machines, at most f, that may lose their disk when killed."""
        self.testimony = RunRecorder(self.consortium, self.losers, events)
        self.network = MemoryNetwork(chance, self._tap)
        self.network.delay_s = trouble.delay_s
        self.clock = WallClock()
        homes = setup.homes(self.consortium, folder, chance.sample(range(n), trouble.tidy))
        self.machines = [Machine(home, i, self.network, self.testimony, self.clock) for i, home in enumerate(homes)]
        self._unlucky = chance.choice([one for one in self.machines if one.index not in self.losers])
        """The only machine whose line store is damaged, and which is absent. So some node always has every line."""
        self._forger = min(self.losers, default=None) if trouble.has_forger else None
        if trouble.has_forger:
            self._unlucky.tamper = self._forge
        self._bound_s = healed_bound_s((n - 1) // 3, parameters) + (FETCH_S if trouble.tidy else 0)
        self._split: set[tuple[str, str]] = set()
        self._stalled: dict[tuple[str, str], float] = {}
        self._by_name = {machine.name: machine for machine in self.machines}
        self.clients = MemberClients(self.consortium, self.network, self.testimony, CLIENT_PORT, self.clock.now_ms)
        parts = self.consortium, self.machines, self.clients, self.testimony, self.clock
        self.world = WorkloadWorld(setup.workload, *parts, Random(f"workload {seed} {n}"))

    def simulate(self, service: Service | None = None) -> WholeResult:
        """Perform the run with all its checks. Raises InvariantBroken."""
        gc.collect()  # The collector is off during runs, so by itself it would hardly ever free an earlier run's disks.
        with _as_violation(), _counted_logs(self):
            virtual_s = determinism.run(self.seed, partial(self.run, service))
            heights = self.audit()
            if service is not None:
                service.check()
        testimony = self.testimony
        receipts, digest, reached = (
            len(testimony.acknowledged),
            testimony.digest.hexdigest(),
            testimony.observer.reached,
        )
        calls = self.world.workload.call_counts()
        return WholeResult(
            self.seed, heights, self.network.frames, virtual_s, receipts, digest, reached, testimony.events, calls
        )

    async def run(self, service: Service | None = None) -> float:
        """Inject faults, heal, check the nodes, cut their power, and return the virtual seconds taken.

        Raises InvariantBroken.
        """
        for machine in self.machines:
            machine.on_executed, machine.on_down = self.world.check, self.world.crashed
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.network.deliver)
            for machine in self.machines:
                nursery.start_soon(machine.keep_alive)
            nursery.start_soon(self._check_bounds)
            async with self.clients.connected(), trio.open_nursery() as senders:
                self.world.begin()
                if service is not None:
                    senders.start_soon(service.run)
                await self._go_through_faults(senders)
                self._heal()
                if service is not None:
                    await self._finish(service, senders)
                await self._serve_everybody()
                await self.world.finish(senders)
                senders.cancel_scope.cancel()
            await self._check_convergence()
            await self._prove_logs()
            self.world.check_coverage()
            for machine in self.machines:
                machine.is_held = True
                machine.kill("at the end", cuts_power=True)
            await trio.sleep(LOOK_EVERY_S)
            nursery.cancel_scope.cancel()
        return trio.current_time()

    def audit(self) -> list[int]:
        """Check what the last power cut has left on the disks, and return each node's height."""
        heights = [machine.audit() for machine in self.machines]
        self.testimony.observer.demand_lines()
        if self.world.workload.is_modelled:
            self.testimony.observer.demand_judged()
        self.world.check_history()
        return heights

    # What goes wrong

    async def _go_through_faults(self, senders: trio.Nursery) -> None:
        trouble, chance, world = self.trouble, self.chance, self.world
        for machine in self.machines:
            machine.wall_offset_ms = chance.randint(-trouble.skew_ms, trouble.skew_ms)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(world.work, senders, trouble.lanes)
            nursery.start_soon(readers.read_logs, self.clients, self.testimony, chance)
            nursery.start_soon(readers.question_nodes, world, self.clients, chance)
            if trouble.has_absence:
                nursery.start_soon(self._leave)
            await self._inject_faults(trouble, trouble.lasts_s)
            await self._inject_faults(trouble.eased(), EASED_S_MAX, trouble.heights)
            nursery.cancel_scope.cancel()
        if trouble.has_absence or trouble.hazards.damages_lines == 1:
            self._unlucky.stop()  # It starts again with gaps in its logs, which are now at their longest.
            self._unlucky.is_held = False
            await self._inject_faults(trouble.eased(), RETURN_S)

    async def _leave(self) -> None:
        await self._until(lambda: max(self.heights()) >= LEAVES_AT_HEIGHT)
        self._unlucky.is_held = True
        self._unlucky.kill("for a long absence")

    async def _inject_faults(self, trouble: Trouble, for_s: float, until_height: float = inf) -> None:
        chance = self.chance
        for machine in self.machines:
            damages_lines = trouble.hazards.damages_lines if machine is self._unlucky else 0.0
            loses_disk = machine.index in self.losers
            machine.hazards = replace(trouble.hazards, loses_disk=loses_disk, damages_lines=damages_lines)
        self.network.slowness = {chance.choice(self.machines).name: trouble.slow}
        self.network.delay_s = trouble.delay_s
        self._split.clear()
        end = trio.current_time() + for_s
        while trio.current_time() < end and max(self.heights()) < until_height:
            pause_s = chance.uniform(0.01, 0.1)
            await trio.sleep(pause_s)
            for _ in range(chance.randint(0, 12)):  # vary the point at which the fault interrupts the running tasks
                await trio.lowlevel.checkpoint()
            self._disturb_network(trouble, pause_s)
            self._disturb_machines(trouble, pause_s)

    def _disturb_network(self, trouble: Trouble, pause_s: float) -> None:
        chance, connections = self.chance, self.network.connections()
        if connections and chance.random() < trouble.resets * pause_s:
            self._count("connection reset")
            self.network.reset(chance.choice(connections))
        if chance.random() < trouble.partitions * pause_s:
            self._partition()
        if connections and chance.random() < trouble.stalls * pause_s:
            self._stall(chance.choice(connections))
        now = trio.current_time()
        blocked = self._split | {route for route, until in self._stalled.items() if until > now}
        if blocked != self.network.blocked:
            self.network.block(blocked)

    def _disturb_machines(self, trouble: Trouble, pause_s: float) -> None:
        chance = self.chance
        if chance.random() < trouble.kills * pause_s:
            chance.choice(self.machines).kill("at some await")
        if chance.random() < trouble.stops * pause_s:
            chance.choice(self.machines).stop()
        if chance.random() < trouble.blackouts * pause_s:
            for machine in self.machines:
                machine.kill("in a blackout", cuts_power=True)
        if chance.random() < trouble.jumps * pause_s:
            self._count("clock jump")
            chance.choice(self.machines).wall_offset_ms = chance.randint(-trouble.skew_ms, trouble.skew_ms)

    def _partition(self) -> None:
        if self._split:
            self._split.clear()
            return
        chance = self.chance
        side = {machine.name for machine in self.machines if chance.random() < 0.5}
        others = {machine.name for machine in self.machines} - side
        ways = {(a, b) for a in side for b in others}
        is_one_way = chance.random() < 0.5
        self._count("one-way partition" if is_one_way else "partition")
        self._split = ways if is_one_way else ways | {(b, a) for a, b in ways}

    def _stall(self, stream: MemoryStream) -> None:
        self._count("stall")
        self._stalled[stream.inward.route] = trio.current_time() + self.chance.uniform(0.1, 1.5)

    def _forge(self, peer: int, body: bytes) -> bytes:
        """Alter the log lines from a faulty peer. If none is faulty yet, the first that sends lines turns out to be."""
        forged = damage.forge_lines(body, self.trouble.forgery)
        if forged == body or self._forger not in (None, peer):
            return body
        self._forger = peer
        self._count("lines forged")
        return forged

    def _heal(self) -> None:
        self._note("healed")
        self.network.block(())
        self.network.slowness.clear()
        self.network.delay_s = HEALED_DELAY_S
        for machine in self.machines:
            machine.hazards = CALM
        self.testimony.observer.healed()

    async def _finish(self, service: Service, senders: trio.Nursery) -> None:
        """Let a service catch up. The workload goes on meanwhile, because the service may be waiting for it."""
        service.heal()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.world.work, senders)
            await service.finish()
            nursery.cancel_scope.cancel()

    # What must hold

    async def _serve_everybody(self) -> None:
        """Check that each node by itself gives a new client a verified receipt for a new transaction."""
        served = []

        async def serve(member: int) -> None:
            async with self._visitor(member) as ledger:
                await self.world.be_served(ledger, member)
            served.append(member)

        with trio.move_on_after(self._bound_s):
            async with trio.open_nursery() as nursery:
                for member in range(self.n):
                    nursery.start_soon(serve, member)
        if len(served) < self.n:
            raise InvariantBroken(
                f"7: {self._bound_s:g} s after healing, only nodes {sorted(served)} of {self.n} have given their "
                f"client a new receipt; heights {self.heights()}"
            )

    def _visitor(self, member: int) -> AbstractAsyncContextManager[LedgerClient]:
        return self.clients.open(self.consortium.accounts[member], [self.clients.nodes[member]], f"visitor-{member}")

    async def _check_convergence(self) -> None:
        """Check that, once the clients stop, all nodes execute and flush every acknowledged transaction."""
        promised, observer = self.testimony.acknowledged, self.testimony.observer
        highest = max((executed.receipt.height for executed in promised.values()), default=0)
        with trio.move_on_after(self._bound_s):
            await self._until(lambda: observer.is_settled() and min(self._executed()) >= highest)
        for machine in self.machines:
            if machine.node is not None:
                same_receipts(machine.node, promised)
        observer.concluded(int(trio.current_time() * 1000))

    def _executed(self) -> list[int]:
        return [0 if one.engine is None else int(one.engine.executor.executed) for one in self.machines]

    async def _prove_logs(self) -> None:
        """Check that each node by itself proves every log, and give it time to store the lines that it has fetched."""
        for member in range(self.n):
            async with self._visitor(member) as ledger:
                await readers.prove_logs(ledger, self.testimony, member, FETCH_S)
        with trio.move_on_after(FETCH_S):
            await self._until(lambda: not self.testimony.observer.lacks_lines)

    @staticmethod
    async def _until(is_done: Callable[[], bool]) -> None:
        while not is_done():
            await trio.sleep(0.1)

    async def _check_bounds(self) -> None:
        while True:
            for machine in self.machines:
                machine.look()
            await trio.sleep(LOOK_EVERY_S)

    def heights(self) -> list[int]:
        """Return each node's committed height, or 0 if it is down."""
        return self.world.heights()

    def _tap(self, source: str, target: str, tag: int, body: bytes) -> None:
        self._note(f"{source}>{target} {tag} {len(body)} {hashlib.sha256(body).hexdigest()[:16]}")
        machine, receiver = self._by_name.get(source), self._by_name.get(target)
        if tag != Tag.MESSAGE or machine is None:
            return
        if receiver is None:
            self.testimony.replied(machine.index, body)
            return
        self.testimony.observer.overheard(machine.index, receiver.index, body)
        machine.about_to_say()

    def accused(self, node: int, other: str, reason: str) -> None:
        """Tell the checker that a node has blamed a peer, given by its id in hex."""
        for machine in self.machines:
            if machine.home.node.hex() == other and machine.index != self._forger:
                self.testimony.observer.accused(node, machine.index, reason)

    def _note(self, event: str) -> None:
        self.testimony.note(trio.current_time(), event)

    def _count(self, what: str) -> None:
        self.testimony.observer.reached[what] += 1


def run_seed(
    seed: int,
    n: int = 4,
    events: list[str] | None = None,
    workload: str = "",
    rules: int | None = None,
    heights: int = HEIGHTS,
) -> WholeResult:
    """Run one seed with whole nodes. Raises InvariantBroken, with the command that replays the failure.

    `workload` is a name or a reference, as for `--workload`. By default the seeds take `WORKLOADS` in turn, and with
    `rules` those that upgrade give way to `hospital`. Raises InvalidInput if nodes cannot run this workload or version.
    """
    signatures.remember_verifications()
    usual = WORKLOADS[seed % len(WORKLOADS)]
    workload = workload or ("hospital" if rules is not None and usual.endswith("upgrade") else usual)
    setup = Setup.of(workload, rules)
    try:
        return run_trouble(seed, n, *draw(seed, n, heights + setup.workload.setup_heights), events, setup)
    except InvariantBroken as broken:
        words = [seed, "--layer", "node", "--nodes", n, "--heights", heights, "--workload", workload]
        replay = shlex.join(map(str, [*words, "--rules", setup.rules]))
        raise InvariantBroken(f"{broken}\nreplay with: p2pledger sim replay {replay}") from broken.__cause__


def run_trouble(
    seed: int,
    n: int,
    trouble: Trouble,
    parameters: Parameters,
    events: list[str] | None = None,
    setup: Setup | None = None,
) -> WholeResult:
    """Run whole nodes like `run_seed`, but with the given faults and parameters."""
    with scratch_folder() as folder, small_limits() if trouble.has_small_limits else nullcontext():
        return Nodes(seed, n, trouble, parameters, folder, events, setup).simulate()


@contextmanager
def _as_violation() -> Iterator[None]:
    """Raise the first error of any task as InvariantBroken, unless it says that the run cannot be performed."""
    try:
        yield
    except Exception as group:
        error = first_of(group)
        if isinstance(error, ScriptError):
            raise error from None
        said = str(error) if isinstance(error, InvariantBroken) else f"I12: {type(error).__name__}: {error}"
        raise InvariantBroken(said) from error


@contextmanager
def _counted_logs(nodes: Nodes) -> Iterator[None]:
    """Count the nodes' log events for coverage, and fail the run on any that honest nodes must never log."""
    before = structlog.get_config()

    def count(_logger: Any, _method: str, event: Any) -> Any:
        name = str(event["event"])
        node = RUNNING.get()
        if node is not None and nodes.machines[node].is_dead:
            raise structlog.DropEvent
        if node is not None:
            nodes.testimony.observer.noted(node, name)
            is_overload = str(event.get("reason")).endswith("are waiting to be verified")  # That blames nobody.
            if name in ACCUSATIONS and not is_overload:
                nodes.accused(node, str(event["node"]), str(event["reason"]))
        if name in KEPT_LOG_EVENTS:
            raise InvariantBroken(f"I12: a node logged an internal failure: {event}")
        raise structlog.DropEvent

    # A logger that cached this configuration would go on reporting to these nodes after the run.
    wrapper = structlog.make_filtering_bound_logger(20)
    structlog.configure(processors=[count], wrapper_class=wrapper, cache_logger_on_first_use=False)
    try:
        yield
    finally:
        structlog.configure(**before)


@contextmanager
def scratch_folder() -> Iterator[Path]:
    """Yield a temporary folder, in RAM if the system has such a place, so that LMDB's syncs take no time."""
    shared = Path("/dev/shm")  # noqa: S108 - as a parent of folders that mkdtemp makes
    folder = Path(tempfile.mkdtemp(prefix="p2pledger-nodes-", dir=shared if shared.is_dir() else None))
    try:
        yield folder
    finally:
        shutil.rmtree(folder, ignore_errors=True)
