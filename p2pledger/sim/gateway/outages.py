"""Take a hospital's gateways through outages of the chain and the database, and check that every access is logged."""

import secrets
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from random import Random
from typing import TYPE_CHECKING, Any, TypeVar, cast
from unittest.mock import patch

import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.client.ledger import LedgerClient, Outcome
from p2pledger.primitives import signatures
from p2pledger.sim.checker import InvariantBroken, Observer
from p2pledger.sim.checker.journal import check_logged
from p2pledger.sim.clinic import HOUR_MS
from p2pledger.sim.gateway import parts
from p2pledger.sim.gateway.database import SharedDatabase
from p2pledger.sim.gateway.process import GatewayProcess
from p2pledger.sim.gateway.staff import GatewayHospital
from p2pledger.sim.whole.homes import Setup
from p2pledger.sim.whole.nodes import Nodes, WholeResult, scratch_folder
from p2pledger.sim.whole.trouble import Hazards, Trouble

if TYPE_CHECKING:
    from p2pledger.sim.world import World

T = TypeVar("T")

_OUTAGES_MS = (0, HOUR_MS, 24 * HOUR_MS, 72 * HOUR_MS)
"""The time that passes in the middle of an outage. A journalled transaction expires after 23 hours."""
_WAITS_MS = (0, 0, 660_000, 660_000, 24 * HOUR_MS, 660_000, 24 * HOUR_MS, 0, 660_000, 0)
"""The time that passes after healing, step by step, while the journals are not empty. Gateways wait ten minutes before
they sign a failed access again, and a day for a reader who is not registered.
"""
_STEP_S = 3.0


class Outages:
    """The gateways that run beside the nodes, and the faults that are aimed at them."""

    def __init__(self, nodes: Nodes, hospital: GatewayHospital, folder: Path) -> None:
        self._nodes, self._hospital, self._chance = nodes, hospital, nodes.chance
        self._world = cast("World", nodes.world)
        names = [f"gateway-{number}" for number in range(self._chance.choice([1, 2]))]
        self._database = self._chance.choice([None, SharedDatabase(folder / "database.db")])
        self._gateways = [GatewayProcess(folder / name, nodes, hospital, self._database) for name in names]
        self._stored = [*{store.location: store for one in self._gateways for store in one.stored}.values()]
        self._faults = trio.CancelScope()

    async def run(self) -> None:
        """Run the gateways until cancelled, and disturb them and the chain until `heal` is called."""
        kill_writing = self._chance.choice([0.0, 0.02, 0.08])
        async with trio.open_nursery() as nursery:
            for gateway in self._gateways:
                gateway.kill_writing = kill_writing
                nursery.start_soon(gateway.keep_alive)
            with self._faults:
                async with trio.open_nursery() as faults:
                    faults.start_soon(self._stall_chain)
                    faults.start_soon(self._kill_gateways)
                    if self._database is not None:
                        faults.start_soon(self._disturb_database, self._database)

    async def _stall_chain(self) -> None:
        """Take so many nodes down that there is no quorum, again and again. The hospital's own goes last."""
        chance, machines = self._chance, self._nodes.machines
        while not self._hospital.is_ready:
            await trio.sleep(0.1)
        while True:
            await trio.sleep(chance.uniform(0.5, 2.5))
            down = chance.sample(machines[1:] or machines, (len(machines) - 1) // 3 + 1)
            for machine in down:
                machine.is_held = True
                machine.kill("for an outage")
            if chance.random() < 0.5:
                self._hospital.admit_newcomers(self._world)
            await trio.sleep(chance.uniform(1.0, 2.0))
            self._world.pass_time(chance.choice(_OUTAGES_MS))
            await trio.sleep(chance.uniform(0.2, 1.0))
            self._hospital.dismiss_locum()
            for machine in down:
                machine.is_held = False

    async def _kill_gateways(self) -> None:
        while True:
            await trio.sleep(self._chance.uniform(1.0, 6.0))
            self._chance.choice(self._gateways).kill("at some await")

    async def _disturb_database(self, database: SharedDatabase) -> None:
        database.lost_replies = self._chance.choice([0.0, 0.1, 0.3])
        while True:
            await trio.sleep(self._chance.uniform(0.3, 3.0))
            database.is_down = not database.is_down

    def heal(self) -> None:
        """End the faults and the reads."""
        self._faults.cancel()
        if self._database is not None:
            self._database.is_down, self._database.lost_replies = False, 0.0
        self._hospital.withdraws = False
        self._hospital.dismiss_locum()
        for machine in self._nodes.machines:
            machine.is_held = False
        for gateway in self._gateways:
            gateway.kill_writing, gateway.has_visitors = 0.0, False

    async def finish(self) -> None:
        """Kill the gateways, and wait until they have emptied their journals. Raises InvariantBroken."""
        for gateway in self._gateways:
            while gateway.is_dead:
                await trio.sleep(0.1)
            gateway.kill("after healing")
        for wait_ms in _WAITS_MS:
            self._world.pass_time(wait_ms)
            await trio.sleep(_STEP_S)
            if not parts.waiting(self._stored):
                return
        left = len(parts.waiting(self._stored))
        raise InvariantBroken(f"I19: {left} accesses are still in the journals two days after the last outage")

    def check(self) -> None:
        """Check the patients' logs against what the gateways have answered. Raises InvariantBroken."""
        observer = self._nodes.testimony.observer
        assert observer.health is not None
        contradicted = parts.contradicted(self._stored)
        observer.reached["gateway access contradicted"] += len(contradicted)
        asked = [one for gateway in self._gateways for one in gateway.asked]
        check_logged(asked, observer.health.accesses.decisions, contradicted)


def run_seed(seed: int, n: int = 4, events: list[str] | None = None, rules: int | None = None) -> WholeResult:
    """Run one seed with gateways and whole nodes. Raises InvariantBroken, with the command that replays the failure."""
    signatures.remember_verifications()
    chance, hospital, rules = Random(f"gateway {seed} {n}"), GatewayHospital(), rules or PROTOCOL_VERSION
    hazards = Hazards(power_cuts=0.5, down_s=(0.05, 0.5))
    trouble = Trouble(8.0, resets=chance.choice([0.0, 2.0]), kills=chance.choice([0.0, 0.3]), hazards=hazards)
    parameters = Parameters(timeout_ms=300, timeout_cap_ms=1_200, checkpoint_interval=chance.choice([5, 100]))
    try:
        with scratch_folder() as folder, _without_threads_or_secrets(chance):
            nodes = Nodes(seed, n, trouble, parameters, folder, events, Setup(hospital, rules, ""))
            with _reporting_submissions(nodes.testimony.observer):
                return nodes.simulate(Outages(nodes, hospital, folder))
    except InvariantBroken as broken:
        replay = f"p2pledger sim replay {seed} --layer gateway --nodes {n} --rules {rules}"
        raise InvariantBroken(f"{broken}\nreplay with: {replay}") from broken.__cause__


@contextmanager
def _reporting_submissions(observer: Observer) -> Iterator[None]:
    """Tell the checker of the transactions that gateways sign and send by themselves."""
    real = LedgerClient.send_all

    async def send_all(ledger: LedgerClient, data: Sequence[bytes], **options: Any) -> list[Outcome]:
        for transaction in data:
            observer.submitted(transaction)
        return await real(ledger, data, **options)

    with patch.object(LedgerClient, "send_all", send_all):
        yield


@contextmanager
def _without_threads_or_secrets(chance: Random) -> Iterator[None]:
    """Run the gateway's disk work in its own task, and draw its lanes of nonces so that gateways often share one."""
    lanes = chance.choice([1, 16])

    async def run_sync(work: Callable[..., T], *arguments: object) -> T:
        await trio.sleep(0.002)
        result = work(*arguments)
        await trio.lowlevel.checkpoint()
        return result

    with (
        patch.object(trio.to_thread, "run_sync", run_sync),
        parts.in_virtual_time(run_sync),
        patch.object(secrets, "randbelow", lambda most: chance.randrange(min(most, lanes))),
    ):
        yield
