"""The process that runs a host's validators and load processes for the controller: `python -m bench.remote.agent`.

It talks over stdin and stdout, or with `--listen` over TCP to whoever knows the token in BENCH_AGENT_TOKEN. When the
controller goes away, the agent kills everything that it started and removes its files.
"""

import argparse
import hmac
import os
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import msgspec
import trio

from bench import environment, floor
from bench.floor import Floor
from bench.load import Due, LoadResult, run_load
from bench.load_plan import ClientPlan
from bench.procfs import Usage, confine
from bench.remote import rpc
from bench.remote.shaper import Shaper
from bench.validators import READY_S_MAX, Counters, counters_of, usage_of
from p2pledger.demo.cluster import Cluster, Member
from p2pledger.home.config import Address
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import CreatedMember, render_config
from p2pledger.primitives.errors import InvalidInput
from p2pledger.sim.wan import Wan

TOKEN = "BENCH_AGENT_TOKEN"
"""The environment variable with the secret that a controller must show to an agent that listens on TCP."""
TOKEN_CHARS_MIN = 16
CHUNK_BYTES = 4 * 1024 * 1024
APPLICATION, CLIENT_HOME = "application", "client-home"
"""The folders of a stage that hold the user's application, and the genesis for the load processes."""


class HostPlan(msgspec.Struct, frozen=True):
    """What a host must know to run its validators, whose homes have already been copied to it."""

    seats: list[int]
    """The indexes of this host's validators."""
    names: list[str]
    peers: list[Address]
    """The peer port of every validator in the consortium. Its client port is the next one."""
    application: str
    """The setting `node.application`, with any path relative to the folder APPLICATION."""
    environ: dict[str, str]
    cores: tuple[int, ...]
    wan: Wan | None
    """The network to emulate, or None for direct links."""
    seed: int


class Agent:
    """The methods that the controller calls. All of a stage's files are in one folder, which `clear` empties."""

    def __init__(self, folder: Path, nursery: trio.Nursery) -> None:
        self._folder = folder
        self._nursery = nursery
        self._members: dict[int, Member] = {}
        self._shaper: Shaper | None = None
        self._shaping = trio.CancelScope()
        self._shaper_ended = trio.Event()
        self._new_load()

    async def clock(self) -> tuple[float, float]:
        """Return the monotonic clock and the wall clock."""
        return time.monotonic(), time.time()

    async def describe(self) -> dict[str, Any]:
        """Describe this machine and its software."""
        return environment.describe(self._folder, 0)

    # Files

    async def write(self, name: str, offset: int, data: bytes) -> None:
        """Write a part of a file."""
        path = self._path(name)
        path.parent.mkdir(parents=True, exist_ok=True)
        with path.open("r+b" if offset else "wb") as file:
            file.seek(offset)
            file.write(data)

    async def read_log(self, seat: int, offset: int) -> bytes:
        """Return the next part of a validator's log, or nothing at its end or if the validator never started."""
        with suppress(FileNotFoundError), self._path(f"{seat}/node.log").open("rb") as file:
            file.seek(offset)
            return file.read(CHUNK_BYTES)
        return b""

    def _path(self, name: str) -> Path:
        if Path(name).is_absolute() or ".." in Path(name).parts:
            raise InvalidInput(f"{name!r} is outside the run's folder")
        return self._folder / name

    async def clear(self) -> None:
        """Kill the validators, stop emulating the network, and remove the stage's files."""
        await self.kill(list(self._members))
        self._members = {}
        if self._shaper is not None:
            self._shaper = None
            self._shaping.cancel()
            await self._shaper_ended.wait()
        for path in self._folder.iterdir():
            await trio.to_thread.run_sync(shutil.rmtree, path)

    # Validators

    async def configure(self, plan: HostPlan) -> None:
        """Write the settings of this host's validators, and start emulating the network if the plan asks for it."""
        self._plan = plan
        shaping = None
        if plan.wan is not None:
            self._shaper, self._shaping, self._shaper_ended = (
                Shaper(plan.wan, plan.seed),
                trio.CancelScope(),
                trio.Event(),
            )
            shaping = await self._nursery.start(self._host_shaper)
        code = self._folder / APPLICATION
        is_file = plan.application.partition(":")[0].endswith(".py")
        application = f"{code}/{plan.application}" if is_file else plan.application
        self._environ = dict(plan.environ)
        if application and not is_file:
            self._environ["PYTHONPATH"] = os.pathsep.join(filter(None, (os.environ.get("PYTHONPATH"), str(code))))
        for seat in plan.seats:
            own, peers = await self._addresses(seat, shaping)
            home = self._folder / str(seat)
            Layout(home).config.write_text(render_config(own, peers, application=application))
            self._members[seat] = Member(plan.names[seat], home, CreatedMember(plan.names[seat], home, *own))
        founding = load_founding(self._members[plan.seats[0]].layout)
        self._cluster = Cluster(list(self._members.values()), founding)
        os.sync()  # Otherwise writing the copied stores to disk would disturb the measurement.

    async def _addresses(
        self, seat: int, shaping: trio.Nursery | None
    ) -> tuple[tuple[Address, Address, Address], dict[str, Address]]:
        """Return where a validator listens for peers, clients and metrics, and where it dials each peer."""
        plan, (host, port) = self._plan, self._plan.peers[seat]
        anywhere = "::" if ":" in host else "0.0.0.0"  # Behind NAT, the host does not own its public address.
        p2p = public = Address(anywhere, port)
        peers = {other: address for other, address in enumerate(plan.peers) if other != seat}
        if self._shaper is not None and shaping is not None:
            p2p = Address("127.0.0.1", port + 3)
            ports = await self._shaper.attach(shaping, seat, public, p2p, plan.peers)
            peers = {other: Address("127.0.0.1", ports[other]) for other in peers}
        own = p2p, Address(anywhere, port + 1), Address("127.0.0.1", port + 2)
        return own, {plan.names[other]: address for other, address in peers.items()}

    async def _host_shaper(self, task_status: trio.TaskStatus[trio.Nursery]) -> None:
        with self._shaping:
            async with trio.open_nursery() as nursery:
                task_status.started(nursery)
                await trio.sleep_forever()
        self._shaper_ended.set()

    async def launch(self, seats: list[int]) -> None:
        """Start these validators without waiting for them."""
        await self._cluster.start(*self._names(seats), environ=self._environ)
        for name, pid in self._cluster.pids().items():
            if name in self._names(seats):
                confine(pid, self._plan.cores)

    async def wait_ready(self, seats: list[int]) -> None:
        """Wait until these validators are ready. Fail with the end of the log if one exits."""
        await self._cluster.wait_ready(*self._names(seats), timeout_s=READY_S_MAX)

    async def stop(self, seats: list[int]) -> None:
        """Stop these validators cleanly."""
        await self._cluster.stop(*self._names(seats), timeout_s=60)

    async def kill(self, seats: list[int]) -> None:
        """Kill these validators with SIGKILL."""
        for member in map(self._members.__getitem__, seats):
            if member.process is not None:
                member.process.kill()
                member.process.wait()

    async def suspend(self, seat: int, is_suspended: bool) -> None:
        """Suspend or resume a validator."""
        self._signal(seat, signal.SIGSTOP if is_suspended else signal.SIGCONT)

    async def slow(self, seat: int) -> None:
        """Suspend a validator for half of every 100 ms, until this call is cancelled."""
        try:
            while True:
                for number in (signal.SIGSTOP, signal.SIGCONT):
                    self._signal(seat, number)
                    await trio.sleep(0.05)
        finally:
            self._signal(seat, signal.SIGCONT)

    async def cut(self, seat: int) -> None:
        """Cut all links of a validator."""
        assert self._shaper is not None, "the scenario's check requires relays for this fault"
        self._shaper.cut(seat)

    async def heal(self) -> None:
        """Restore all links."""
        if self._shaper is not None:
            self._shaper.heal()

    def _names(self, seats: list[int]) -> list[str]:
        return [self._members[seat].name for seat in seats]

    def _signal(self, seat: int, number: signal.Signals) -> None:
        member = self._members.get(seat)
        if member is not None and member.process is not None:
            member.process.send_signal(number)

    # Measurements

    async def usages(self) -> dict[int, Usage | None]:
        """Return the resource usage of each validator, or None for one that is not running."""
        return {seat: usage_of(member) for seat, member in self._members.items()}

    async def counters(self, seat: int) -> Counters | None:
        """Return a validator's counters, or None if it does not respond."""
        return await counters_of(self._cluster, self._members[seat].name)

    async def shaper_cpu_s(self) -> float:
        """Return this process's CPU time if it emulates the network, which is then nearly all of its work."""
        return 0.0 if self._shaper is None else time.process_time()

    async def floor(self, seconds: float) -> Floor:
        """Measure this machine's raw speed, with one process for each of its validators."""
        return await floor.measure(len(self._members), seconds, self._plan.cores, self._folder)

    # Load

    async def load(self, shares: list[tuple[ClientPlan, list[Due]]], cores: tuple[int, ...]) -> LoadResult:
        """Run load processes. They wait for `start_load` once they are connected."""
        folder, home = self._folder / "clients", str(self._folder / CLIENT_HOME)
        here = [
            (msgspec.structs.replace(plan, home=home, out=str(folder / f"client-{plan.index}.jsonl")), items)
            for plan, items in shares
        ]

        async def choose_start() -> float:
            self._load_connected.set()
            await self._load_started.wait()
            return self._load_start

        def note_progress(done: int) -> None:
            self._load_done = done

        try:
            return await run_load(folder, here, cores=cores, progress=note_progress, choose_start=choose_start)
        finally:
            self._new_load()

    def _new_load(self) -> None:
        self._load_connected, self._load_started = trio.Event(), trio.Event()
        self._load_start, self._load_done = 0.0, 0

    async def wait_connected(self) -> None:
        """Wait until the load processes are connected to their nodes."""
        await self._load_connected.wait()

    async def start_load(self, start: float) -> None:
        """Tell the load processes when to start, on this machine's monotonic clock."""
        self._load_start = start
        self._load_started.set()

    async def load_progress(self) -> int:
        """Return the number of transactions that the current load has completed."""
        return self._load_done


@asynccontextmanager
async def open_agent(parent: Path) -> AsyncIterator[Agent]:
    """Yield an agent with a new folder in `parent`. On exit, kill its validators and remove the folder."""
    with tempfile.TemporaryDirectory(prefix="stage-", dir=parent.absolute()) as folder:
        async with trio.open_nursery() as nursery:
            agent = Agent(Path(folder), nursery)
            try:
                yield agent
            finally:
                with trio.CancelScope(shield=True):
                    await agent.clear()


async def _listen(address: Address, token: bytes) -> None:
    """Serve one controller at a time."""
    turn = trio.Lock()

    async def accept(stream: trio.SocketStream) -> None:
        shown = b""
        with trio.move_on_after(10), suppress(*rpc.ENDS):
            while len(shown) < len(token) and (data := await stream.receive_some(len(token) - len(shown))):
                shown += data
        if hmac.compare_digest(shown, token):
            async with turn, open_agent(Path()) as agent:
                await rpc.serve(agent, stream)

    await trio.serve_tcp(accept, address.port, host=None if address.host == "0.0.0.0" else address.host)


async def _main(listen: str | None) -> None:
    async def stop_on_signal() -> None:
        with trio.open_signal_receiver(signal.SIGTERM, signal.SIGINT, signal.SIGHUP) as signals:
            await anext(signals)
            nursery.cancel_scope.cancel()

    async with trio.open_nursery() as nursery:
        nursery.start_soon(stop_on_signal)
        if listen is not None:
            await _listen(Address.parse(listen), os.environ.pop(TOKEN).encode())
        else:
            stream = trio.StapledStream(trio.lowlevel.FdStream(os.dup(1)), trio.lowlevel.FdStream(os.dup(0)))
            os.dup2(2, 1)  # A stray print must not corrupt the stream.
            async with open_agent(Path()) as agent:
                await rpc.serve(agent, stream)
        nursery.cancel_scope.cancel()


if __name__ == "__main__":
    parser = argparse.ArgumentParser(prog="python -m bench.remote.agent", description=__doc__)
    parser.add_argument("--listen", metavar="HOST:PORT", help="wait for a controller on this TCP port")
    wanted = parser.parse_args().listen
    if wanted is not None and len(os.environ.get(TOKEN, "")) < TOKEN_CHARS_MIN:
        sys.exit(f"--listen needs a secret of at least {TOKEN_CHARS_MIN} characters in {TOKEN}")
    os.umask(0o077)  # Nodes refuse keys that others can read.
    trio.run(_main, wanted)
