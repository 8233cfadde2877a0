"""Send a scenario's load to a consortium that already runs, and measure it from the clients' side."""

import json
import time
from collections.abc import Callable, Sequence
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

import msgspec

from bench.load import LoadResult, Shares, run_load
from bench.population import application_setting, population_of
from bench.progress import ProgressDisplay
from bench.scenario import Point, Scenario, Stage, parse
from bench.stage_runner import StageRunner
from bench.summary import PointResult
from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.cli.common.connection import own_node
from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.home.config import Address
from p2pledger.home.home import Home
from p2pledger.network.status_api import StatusReply
from p2pledger.node.application import load_application, name_of
from p2pledger.primitives.errors import InvalidInput
from p2pledger.wallet.keyring import OrganisationWallet

CAVEAT = "a running consortium, measured from the clients' side only"


@dataclass(frozen=True)
class Consortium:
    """A running consortium, and the members in whose names the load is sent."""

    home: Path
    """A member's home directory, from which the genesis is read."""
    founding: VerifiedGenesis
    members: list[OrganisationWallet]
    nodes: list[Node]

    @staticmethod
    def of(homes: Sequence[Path], keys: Sequence[Path], nodes: Sequence[str]) -> "Consortium":
        """Load the members' homes. `nodes` are NAME=HOST:PORT; without any, the homes' own nodes are used.

        `keys` has the folder with each member's organisation keys, or is empty if they are in the homes.
        """
        if keys and len(keys) != len(homes):
            raise InvalidInput(f"give --organisation-keys once for each --home, not {len(keys)} times for {len(homes)}")
        loaded = [Home.load(home, {}, None, keys[index] if keys else None) for index, home in enumerate(homes)]
        founding = loaded[0].founding
        if any(home.founding.chain != founding.chain for home in loaded):
            raise InvalidInput("the homes belong to different chains")
        if len({home.card.organisation for home in loaded}) != len(loaded):
            raise InvalidInput("two of the homes belong to the same member; give each member only once")
        for home in loaded:
            home.office()  # This explains what to do if the organisation's keys are missing.
        members = [OrganisationWallet.load(home.card.organisation, home.layout.office) for home in loaded]
        keys_by_name = {card.name: card.node for card in (*founding.genesis.cards, *(home.card for home in loaded))}
        addresses = []
        for text in nodes:
            name, _, address = text.rpartition("=")
            if name not in keys_by_name:
                raise InvalidInput(f"--node {text!r} must be NAME=HOST:PORT, with one of {', '.join(keys_by_name)}")
            addresses.append(Node(*Address.parse(address), keys_by_name[name], name))
        return Consortium(homes[0].absolute(), founding, members, addresses or [own_node(home) for home in loaded])

    async def status(self) -> StatusReply:
        """Return the status of the first node, once every node has answered. Raise Unavailable otherwise."""
        async with open_ledger(self.founding, self.nodes, self.members[0].account) as ledger:
            return [await ledger.status(node) for node in ledger.nodes][0]  # noqa: RUF015

    async def next_nonce(self, member: OrganisationWallet) -> int:
        """Return the first nonce that a member has not used, as far as any of the nodes knows."""
        async with open_ledger(self.founding, self.nodes, member.account) as ledger:
            replies = [await ledger.ask_one(node, GetAccount(0), AccountReply) for node in ledger.nodes]
        if replies[0].role != "organisation":
            raise InvalidInput(f"the account {member.account.public.hex()} is not a member's current key")
        return max(reply.next_nonce for reply in replies)


def single_load(rate: float | None, seconds: float | None, workload: str | None) -> Scenario:
    """Return a scenario with one load: an open loop at `rate`, or else a closed loop. Raise InvalidInput."""
    point: dict[str, object] = {"name": "peak"} if rate is None else {"name": "steady", "loop": "open", "rate": rate}
    point |= {} if seconds is None else {"duration_s": seconds}
    stage = {"name": "load", "workload": workload or "minimal", "points": [point]}
    return parse(json.dumps({"name": "load", "stages": [stage]}), "options.json")


def adapted(scenario: Scenario, consortium: Consortium, status: StatusReply) -> Scenario:
    """Give a scenario the consortium's size. Raise InvalidInput if it needs control over the validators."""
    for stage in scenario.stages:
        needs = {
            "faults": any(point.faults for point in stage.points),
            "catch_up": any(point.catch_up for point in stage.points),
            **{
                key: getattr(stage, key)
                for key in ("prefill", "wan", "relays", "settings", "parameters", "validator_cores")
            },
        }
        if unwanted := [key for key, value in needs.items() if value]:
            raise InvalidInput(
                f"stage {stage.name} has {', '.join(unwanted)}, but `bench load` does not control the validators. "
                "Remove that, or use `bench run`"
            )
        if status.epoch and any(point.proofs for point in stage.points):
            raise InvalidInput(f"stage {stage.name} has proofs, which work only while the founders are the validators")
        reference = application_setting(stage)
        wanted, actual = reference and name_of(load_application(reference)), consortium.founding.application
        if wanted != actual:
            raise InvalidInput(
                f"the workload {stage.workload_name} is for {_application(wanted)}, but this chain runs "
                f"{_application(actual)}"
            )
    size = len(consortium.members)
    stages = tuple(msgspec.structs.replace(stage, n=(status.n,), senders=min(size, 32)) for stage in scenario.stages)
    return msgspec.structs.replace(scenario, stages=stages)


def _application(name: str) -> str:
    return f"the application {name!r}" if name else "the health application"


@dataclass(frozen=True)
class _Target:
    consortium: Consortium
    folder: Path
    cores: tuple[int, ...]

    @property
    def home(self) -> Path:
        return self.consortium.home

    def addresses(self) -> list[Node]:
        return self.consortium.nodes

    async def run_load(self, shares: Shares, progress: Callable[[int], None]) -> LoadResult:
        return await run_load(self.folder, shares, cores=self.cores, progress=progress)


class LoadRunner(StageRunner):
    """One run of a stage against a running consortium."""

    def __init__(
        self,
        consortium: Consortium,
        stage: Stage,
        n: int,
        folder: Path,
        raw: Path,
        seed: int,
        floor_s: float,
        show: ProgressDisplay,
    ) -> None:
        super().__init__(stage, n, folder, raw, seed, floor_s, show)
        self._consortium = consortium
        self._target = _Target(consortium, folder / "clients", stage.client_cores)

    async def run(self, keep: list[PointResult]) -> None:
        """Register the stage's people, and append each point's result to `keep` as soon as it is measured."""
        consortium = self._consortium
        running = f"{self.n} running validator{'s' if self.n > 1 else ''}"
        self._show.step(f"{self.stage.name}: {running}, {len(consortium.members)} sending")
        nonces = [await consortium.next_nonce(member) for member in consortium.members]
        # The chain remembers the ids of earlier runs, so each run needs others. The nonces grow with every run.
        seed = self._seed + (sum(nonces) << 32) + (int.from_bytes(consortium.members[0].organisation, "big") << 96)
        now_ms = time.time_ns() // 1_000_000
        self._population = population_of(self.stage, consortium.founding, consortium.members, seed, now_ms)
        for organisation, nonce in zip(self._population.organisations, nonces, strict=True):
            organisation.sender.nonce = nonce - 1
        for kind, planned in groupby(self._population.registrations(), key=lambda one: one.kind):
            await self._send_all(list(planned), f"registering people ({kind})")
        for number, point in enumerate(self.stage.points):
            keep.append(await self._point(number, point))

    async def _point(self, number: int, point: Point) -> PointResult:
        rate, planned, dues = await self._prepare(number, point)
        seconds = point.warm_up_s + point.duration_s
        with self._show.bar(f"{point.name}: {point.loop} loop, {seconds:g} s", len(planned)) as progress:
            loaded = await self._target.run_load(self._shares(point, planned, dues), progress)
        self._keep_raw(f"{self.stage.name}-n{self.n}-{point.name}", loaded.rows, [], loaded.start)
        result = PointResult(
            wanted_rate=rate,
            faults=[],
            validators=[None] * self.n,
            floor_before=None,
            floor_after=None,
            relay_cpu_s=0.0,
            caveat=CAVEAT,
            **self._load_fields(point, planned, loaded),  # type: ignore[arg-type]
        )
        return self._finished(result, planned, loaded)
