"""Run one hospital with a gateway for each way of setting it up, and one of release 0.3.0, all with the same charts."""

import time
from collections.abc import AsyncIterator, Iterator, Mapping, Sequence
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass
from itertools import count, product
from pathlib import Path
from typing import Any

import trio

from bench.baselines.released import RIVAL_RELEASE, prepare_rival
from bench.gateway.hospital import Hospital, made, standing
from bench.gateway.programs import Program
from bench.progress import ProgressDisplay
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS
from p2pledger.gateway.api.affinity import worker_of
from p2pledger.gateway.config import FILE
from p2pledger.home.config import ENV_PREFIX
from p2pledger.network.port import ClientSettings
from p2pledger.primitives.durations import DAY_MS
from p2pledger.primitives.errors import Unavailable
from p2pledger.wallet.consents import Scope, grant_consent

RELEASE = RIVAL_RELEASE
PROTOCOL = 3
"""The newest protocol version under which that release's gateway runs."""
MODES, STORES = ("overlay", "vault"), ("SQLite", "PostgreSQL")
WORKERS_MAX = ClientSettings().sessions_per_account_max
"""The most workers of all gateways together. They share one key, and a node serves further ones at a lower rate."""
_DOCTORS = 8
_VAULT_SESSIONS = 512
"""Enough for every worker's pool. The default is meant for two to four gateways."""
_PATIENCE = "limits.decision_s = 20\nlimits.request_s = 50\nlimits.upstream_s = 50\n"
"""A busy machine must not count as an outage, during which reads would bypass the chain."""


@dataclass(frozen=True, slots=True)
class Setup:
    """One way of running a gateway. Each has a store of its own."""

    mode: str
    store: str = "SQLite"
    workers: int = 1
    is_release: bool = False

    @property
    def doctors(self) -> list[str]:
        """The gateway's own physicians, who belong to each of its workers in turn.

        A physician who used several gateways would sign with one key in all of them, which costs more.
        """
        names = (f"dr-{self.mode}-{self.store}-{self.workers}-{self.is_release:d}-{number}" for number in count())
        workers = (number % self.workers for number in range(_DOCTORS))
        return [next(name for name in names if worker_of(name, self.workers) == worker) for worker in workers]

    def __str__(self) -> str:
        workers = f"{self.workers} workers" if self.workers > 1 else "1 worker"
        return f"{self.mode}, release {RELEASE}" if self.is_release else f"{self.mode}, {self.store}, {workers}"


RELEASED = Setup("overlay", is_release=True)


def setups_of(modes: Sequence[str], stores: Sequence[str], workers: Sequence[int]) -> list[Setup]:
    """Return every combination, after the release if that has anything to be compared with."""
    return [*[RELEASED] * ("overlay" in modes), *(Setup(*one) for one in product(modes, stores, workers))]


@dataclass(frozen=True, slots=True)
class Site:
    """A running hospital whose patients have all consented."""

    hospital: Hospital
    gateways: Mapping[Setup, Program]
    database: Sequence[int]
    """The main process of the PostgreSQL server, if there is one."""
    not_started: Mapping[Setup, str]
    """The gateways that have failed to start, with the reasons."""


@asynccontextmanager
async def running_site(
    folder: Path, upstream: Program, charts: Mapping[str, bytes], setups: Sequence[Setup], show: ProgressDisplay
) -> AsyncIterator[Site]:
    """Run the gateways in front of this FHIR server, or of a vault with the same charts. Raise Unavailable."""
    modes, not_started = [one.mode for one in setups], dict[Setup, str]()

    async def start(setup: Setup, program: Program) -> None:
        try:
            await program.start()
        except Unavailable as error:
            not_started[setup] = str(error)

    with _database(setups) as postgres, Cluster.create(folder / "consortium", MEMBERS, rules=PROTOCOL) as cluster:
        show.step(f"starting four nodes, the vault service and {len(setups)} gateways")
        await cluster.start()
        with standing(await made(cluster, folder, upstream, modes=modes, settings=_PATIENCE)) as hospital:
            gateways = dict(zip(setups, hospital.gateways, strict=True))
            for setup, program in gateways.items():
                await _configure(program, setup, folder, postgres, show)
            hospital.staff({name: "physician" for one in setups for name in one.doctors})
            hospital.vault.environ = {
                **hospital.vault.environ,
                f"{ENV_PREFIX}VAULT__SESSIONS_MAX": str(_VAULT_SESSIONS),
            }
            await cluster.wait_ready(timeout_s=120)
            await hospital.provider.start()
            await hospital.vault.start()
            async with trio.open_nursery() as nursery:
                for setup, program in gateways.items():
                    nursery.start_soon(start, setup, program)
            show.step(f"{len(charts)} patients register and consent")
            await consent(hospital, [*charts], hospital.member)
            if "vault" in modes:
                show.step("ingesting their charts into the vault")
                await hospital.take_in(charts)
            yield Site(hospital, gateways, () if postgres is None else [postgres.pid], not_started)


@contextmanager
def _database(setups: Sequence[Setup]) -> Iterator[Any]:
    """Run a PostgreSQL server with durable commits, if any gateway needs it."""
    if all(one.store == "SQLite" for one in setups):
        yield None
        return
    from tests.support.postgres import PostgresServer

    with PostgresServer.create() as postgres:
        postgres.configure(fsync="on", autovacuum="on")
        yield postgres


async def _configure(program: Program, setup: Setup, folder: Path, postgres: Any, show: ProgressDisplay) -> None:
    if setup.is_release:
        (source := folder / "release").mkdir()
        await prepare_rival(source, show)
        program.command = [program.command[0], "-P", *program.command[1:]]
        program.environ = {"PYTHONPATH": str(source)}
        return
    lines = [f"workers = {setup.workers}"]
    if setup.store == "PostgreSQL":
        from tests.support.postgres import settings_of

        lines += [f'store.{name} = "{value}"' for name, value in settings_of(postgres.new_store()).items()]
    settings = folder / program.name / FILE
    settings.write_text("\n".join([*lines, settings.read_text()]))


async def consent(hospital: Hospital, patients: Sequence[str], member: str) -> None:
    """Register the patients, and have each let this member's staff read her normal records."""
    cluster, now_ms = hospital.cluster, time.time_ns() // 1_000_000
    wallet, readers = cluster.wallet(hospital.member), cluster.wallet(member).organisation
    async with open_ledger(cluster.founding, cluster.addresses(), wallet.account) as ledger:
        await hospital.enter(ledger, patients)
        period, normal = (now_ms - 60_000, now_ms + DAY_MS), Scope(labels=())
        grants = (
            (name, *grant_consent(one, readers, (), ("TREAT",), *period, kind="organisation", scope=normal))
            for name, one in hospital.people.items()
        )
        await hospital.consent(ledger, grants)
