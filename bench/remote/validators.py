"""The validators of one stage, spread over several hosts in turn, and the load processes that drive them."""

import time
from collections.abc import Awaitable, Callable, Iterator, Sequence
from functools import partial
from pathlib import Path
from typing import Any

import trio

from bench.floor import Floor
from bench.load import START_IN_S, LoadResult, Shares
from bench.remote.agent import APPLICATION, CHUNK_BYTES, CLIENT_HOME, Agent, HostPlan
from bench.remote.bundle import application_files
from bench.remote.fleet import Machine, clock_offsets, gather
from bench.scenario import Stage
from bench.validators import SETTLE_S, Counters, Sample, Validators, environ_of
from p2pledger.client.links import Node as NodeAddress
from p2pledger.home.config import Address
from p2pledger.home.layout import Layout
from p2pledger.node.genesis.ceremony import PORTS_PER_MEMBER
from p2pledger.primitives.errors import Unavailable
from p2pledger.sim.wan import Wan

COLLECT_S_MAX = 120.0


class RemoteValidators(Validators):
    """Validators whose homes are created here and then copied to the hosts. Validator k runs on host k mod h."""

    def __init__(self, machines: Sequence[Machine], folder: Path, stage: Stage, n: int, seed: int) -> None:
        super().__init__(folder, stage, n, seed)
        hosts = [machine for machine in machines if machine.host.role == "validators"]
        self._machine = [hosts[seat % len(hosts)] for seat in range(n)]
        self._peers = [
            Address(machine.address, machine.host.first_port + PORTS_PER_MEMBER * (seat // len(hosts)))
            for seat, machine in enumerate(self._machine)
        ]
        self._hosts = hosts[:n]
        self._clients = [machine for machine in machines if machine.host.role == "clients"] or self._hosts
        self._used = list(dict.fromkeys([*self._hosts, *self._clients]))

    def _by_host(self, seats: Sequence[int]) -> dict[Machine, list[int]]:
        found: dict[Machine, list[int]] = {}
        for seat in seats:
            found.setdefault(self._machine[seat], []).append(seat)
        return found

    async def _call(self, method: Callable[[Any, list[int]], Awaitable[None]], seats: Sequence[int]) -> None:
        await gather(partial(machine.link.call, method, own) for machine, own in self._by_host(seats).items())

    # Starting and stopping

    async def start(self) -> None:
        """Copy the homes to the hosts, start all validators, and wait until they are ready."""
        await gather(partial(self._set_up, machine) for machine in self._used)
        await self.start_some(range(self.n))

    async def _set_up(self, machine: Machine) -> None:
        seats = self._by_host(range(self.n)).get(machine, [])
        reference, code = application_files(self.cluster.application) if self.cluster.application else ("", {})
        genesis = Layout(self.home).genesis
        await _upload(machine, f"{CLIENT_HOME}/{genesis.relative_to(self.home)}", genesis)
        if not seats:
            return
        for name, path in [*((f"{APPLICATION}/{name}", path) for name, path in code.items()), *self._homes(seats)]:
            await _upload(machine, name, path)
        cores = len(self.stage.validator_cores) or machine.facts["cores_usable"]
        environ = environ_of({"verify.threads": max(0, cores // len(seats) - 1), **self.stage.settings})
        wan = (self.stage.wan or Wan()) if self.distance else None
        plan = HostPlan(
            seats,
            list(self.names),
            self._peers,
            reference,
            environ,
            self.stage.validator_cores,
            wan,
            self._seed + seats[0],
        )
        await machine.link.call(Agent.configure, plan)

    def _homes(self, seats: Sequence[int]) -> Iterator[tuple[str, Path]]:
        for seat in seats:
            home = self.cluster.member(self.names[seat]).home
            for path in sorted(home.rglob("*")):
                if path.is_file() and path.name != "lock.mdb":
                    yield f"{seat}/{path.relative_to(home)}", path

    async def start_some(self, seats: Sequence[int]) -> None:
        await self.launch(seats)
        await self._call(Agent.wait_ready, seats)

    async def launch(self, seats: Sequence[int]) -> None:
        await self._call(Agent.launch, seats)

    async def stopped(self) -> list[int]:
        return [seat for seat, usage in enumerate((await self.sample()).usages) if usage is None]

    async def stop(self) -> None:
        await self.stop_some(sorted(set(range(self.n)) - set(await self.stopped())))

    async def stop_some(self, seats: Sequence[int]) -> None:
        await self._call(Agent.stop, seats)

    async def collect(self, folder: Path) -> None:
        """Save each validator's log, and have the hosts kill the validators and remove the stage's files."""
        folder.mkdir(parents=True, exist_ok=True)
        await gather(partial(self._collect, machine, folder) for machine in self._used)

    async def _collect(self, machine: Machine, folder: Path) -> None:
        seats = self._by_host(range(self.n)).get(machine, [])
        try:
            with trio.fail_after(COLLECT_S_MAX):
                while seats:
                    with (folder / f"validator-{seats[0]}.log").open("wb") as file:
                        while data := await machine.link.call(Agent.read_log, seats[0], file.tell()):
                            file.write(data)
                    seats.pop(0)
                await machine.link.call(Agent.clear)
        except (Unavailable, trio.TooSlowError) as error:
            reason = str(error) or f"{machine.host.name} did not answer within {COLLECT_S_MAX:g} s"
            machine.link.fail(f"it could not be cleared after an earlier stage ({reason})")
            for seat in seats:
                with (folder / f"validator-{seat}.log").open("a") as note:
                    note.write(f"The rest of this log could not be collected: {reason}\n")

    # Faults

    async def crash(self, seats: Sequence[int]) -> None:
        await self._call(Agent.kill, seats)

    async def pause(self, seat: int) -> None:
        await self._machine[seat].link.call(Agent.suspend, seat, True)

    async def resume(self, seat: int) -> None:
        if seat in self._slow:
            self._slow.pop(seat).cancel()
        await self._machine[seat].link.call(Agent.suspend, seat, False)

    async def slow(self, seat: int) -> None:
        with trio.CancelScope() as self._slow[seat]:
            await self._machine[seat].link.call(Agent.slow, seat)

    async def cut(self, seat: int) -> None:
        await self._machine[seat].link.call(Agent.cut, seat)

    async def heal(self) -> None:
        await gather(partial(machine.link.call, Agent.heal) for machine in self._hosts)

    # Load

    def addresses(self) -> list[NodeAddress]:
        keys = [address.key for address in self.cluster.addresses()]
        return [NodeAddress(peer.host, peer.port + 1, key) for peer, key in zip(self._peers, keys, strict=True)]

    async def run_load(
        self,
        shares: Shares,
        progress: Callable[[int], None],
        meanwhile: Sequence[Callable[[float], Awaitable[None]]] = (),
    ) -> LoadResult:
        """Run the load processes on the clients' hosts in turn, and start them all at the same moment."""
        machines = self._clients[: len(shares)]
        start = 0.0

        async def conduct() -> None:
            nonlocal start
            await gather(partial(machine.link.call, Agent.wait_connected) for machine in machines)
            clocks = await gather(partial(clock_offsets, machine.link) for machine in machines)
            start = time.monotonic() + START_IN_S + max(trip_s for _, _, trip_s in clocks)
            await gather(
                partial(machine.link.call, Agent.start_load, start + ahead_s)
                for machine, (ahead_s, _, _) in zip(machines, clocks, strict=True)
            )
            for task in meanwhile:
                nursery.start_soon(task, start)
            while True:
                progress(sum(await gather(partial(machine.link.call, Agent.load_progress) for machine in machines)))
                await trio.sleep(0.5)

        async def load(index: int) -> LoadResult:
            own = [(plan, list(items)) for plan, items in shares[index :: len(machines)]]
            return await machines[index].link.call(Agent.load, own, self.stage.client_cores)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(conduct)
            parts = await gather(partial(load, index) for index in range(len(machines)))
            nursery.cancel_scope.cancel()
        rows = sorted((row for part in parts for row in part.rows), key=lambda row: row.number)
        reports = [report for part in parts for report in part.reports]
        return LoadResult(start, rows, reports, max(part.elapsed_s for part in parts))

    # Monitoring

    async def floor(self, seconds: float) -> Floor:
        """Measure the raw speed of the first host, which has at least as many validators as any other."""
        return await self._hosts[0].link.call(Agent.floor, seconds)

    @property
    def has_native_code(self) -> bool:
        return all(machine.facts["native_code"] for machine in self._hosts)

    async def relay_cpu_s(self) -> float:
        return sum(await gather(partial(machine.link.call, Agent.shaper_cpu_s) for machine in self._hosts))

    async def sample(self) -> Sample:
        asked = time.monotonic()
        parts = await gather(partial(machine.link.call, Agent.usages) for machine in self._hosts)
        usages = {seat: usage for part in parts for seat, usage in part.items()}
        return Sample(asked, tuple(usages[seat] for seat in range(self.n)))

    async def counters(self, seat: int) -> Counters | None:
        return await self._machine[seat].link.call(Agent.counters, seat)

    async def all_counters(self) -> list[Counters | None]:
        await trio.sleep(SETTLE_S)
        return await gather(partial(self.counters, seat) for seat in range(self.n))

    async def primary(self) -> int:
        """Ask all validators at once, so that a fault is not delayed by one round trip for each of them."""
        found: list[int] = []

        async def ask(seat: int) -> None:
            while (seen := await self.counters(seat)) is None or not seen.is_primary:
                await trio.sleep(0.1)
            found.append(seat)
            nursery.cancel_scope.cancel()

        with trio.move_on_after(30):
            async with trio.open_nursery() as nursery:
                for seat in range(self.n):
                    nursery.start_soon(ask, seat)
        if not found:
            raise Unavailable("no validator reports being the primary")
        return found[0]


async def _upload(machine: Machine, name: str, path: Path) -> None:
    with path.open("rb") as file:
        for offset in range(0, max(1, path.stat().st_size), CHUNK_BYTES):
            await machine.link.call(Agent.write, name, offset, file.read(CHUNK_BYTES))
