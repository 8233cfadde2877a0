"""Run the hospitals for `chart_costs` on one chain, with a gateway at the first of them for each way of reading."""

import json
import sys
from collections.abc import AsyncIterator, Iterable, Mapping, Sequence
from contextlib import ExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path

import trio

from bench.gateway.chart_cases import NATIONAL, WARD_LOCATION, Person
from bench.gateway.counting_relay import CountingRelay
from bench.gateway.exclusions import exclude_visits
from bench.gateway.hospital import Hospital, made, standing, store_charts
from bench.gateway.programs import Program
from bench.gateway.setups import consent
from bench.gateway.weekly_charts import Resource, bundle_of
from bench.progress import ProgressDisplay
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import free_port
from p2pledger.gateway.config import FILE
from p2pledger.gateway.labels.lookup import SETTLED_S
from p2pledger.home.config import ENV_PREFIX

MEMBERS, PROTOCOL = 4, 4
_BATCH = 1_000
_PATIENCE = "limits.decision_s = 60\nlimits.request_s = 400\nlimits.upstream_s = 200\n"
"""A busy machine must not count as an outage."""


@dataclass(frozen=True, slots=True)
class Region:
    """The running hospitals. All readers work at the first."""

    hospitals: Sequence[Hospital]
    gateways: Mapping[tuple[str, int], Program]
    """The first hospital's, by their mode and the number of hospitals that they merge."""
    servers: Sequence[Program]
    relay: CountingRelay


def doctors_of(gateway: tuple[str, int]) -> list[str]:
    """Return the two physicians who use only this gateway."""
    return [f"dr-{gateway[0]}-{gateway[1]}-{number}" for number in range(2)]


@asynccontextmanager
async def running_region(
    folder: Path, people: Sequence[Person], hapi: Program | None, show: ProgressDisplay
) -> AsyncIterator[Region]:
    """Run as many hospitals as these patients have. The first one's server is `hapi`, if given. Raise Unavailable."""
    kinds, hospitals = sorted({one.gateway for one in people}), list[Hospital]()
    async with trio.open_nursery() as nursery:
        with ExitStack() as stack:
            show.step("starting and filling the FHIR servers")
            relay, servers = CountingRelay(nursery), await _start_servers(folder, people, hapi, stack)
            nursery.start_soon(_fill, hapi, people, filled := trio.Event())
            cluster = Cluster.create(folder / "net", MEMBERS, rules=PROTOCOL, params={"timeout_ms": 8_000})
            await stack.enter_context(cluster).start()
            for member, server in zip(cluster.names, servers, strict=False):
                (place := folder / member).mkdir()
                relayed = Program("upstream", [], await relay.port_for(server.port), server.log)
                modes = ["overlay"] if hospitals else [mode for mode, _ in kinds]
                hospital = await made(cluster, place, relayed, modes=modes, settings=_PATIENCE, member=member)
                hospitals.append(stack.enter_context(standing(hospital)))
            region = Region(hospitals, dict(zip(kinds, hospitals[0].gateways, strict=True)), servers, relay)
            _configure(region)
            show.step("starting the nodes, vault services and gateways")
            await cluster.wait_ready(timeout_s=240)
            await _start(program for one in hospitals for program in (one.provider, one.vault))
            await _start(program for one in hospitals for program in one.gateways)
            show.step(f"admitting {len(people)} patients")
            await _admit(hospitals, people)
            await filled.wait()
            yield region
        nursery.cancel_scope.cancel()


async def _start_servers(
    folder: Path, people: Sequence[Person], hapi: Program | None, stack: ExitStack
) -> list[Program]:
    servers, stored = [hapi] if hapi else [], [one for one in people if one.mode == "overlay"]
    for at in range(len(servers), max(len(one.charts) for one in people)):
        path, port = folder / f"records-{at}.json", await free_port()
        path.write_text(json.dumps([WARD_LOCATION, *(one for chart in _charts_at(at, stored) for one in chart)]))
        command = [sys.executable, "-m", "bench.gateway.indexed_server", str(path), str(port)]
        servers.append(Program("upstream", command, port, path.with_suffix(".log")))
    for server in servers:
        stack.callback(server.kill)
    await _start(servers)
    return servers


async def _fill(hapi: Program | None, people: Sequence[Person], filled: trio.Event) -> None:
    """Store the charts in HAPI. That takes minutes, during which the other programs start and the vault is filled."""
    if hapi:
        charts = [WARD_LOCATION], *(one.charts[0] for one in people if one.mode == "overlay")
        await store_charts(hapi, (batch for chart in charts for batch in _batches(chart)))
        await trio.sleep(SETTLED_S)  # New records share no lookups.
    filled.set()


def _configure(region: Region) -> None:
    first, *others = region.hospitals
    first.staff({name: "physician" for kind in region.gateways for name in doctors_of(kind)})
    first.vault.environ = {**first.vault.environ, f"{ENV_PREFIX}VAULT__OWN_KEYS": "true"}
    for other in others:
        path = other.folder / other.gateways[0].name / FILE
        path.write_text(path.read_text().replace("[overlay]\n", f'[overlay]\nwelcome = ["{first.member}"]\n'))
    for (_, count), gateway in region.gateways.items():
        with (first.folder / gateway.name / FILE).open("a") as settings:
            for at, other in enumerate(others[: count - 1]):
                settings.write(f'\n[houses.h{at}]\nmember = "{other.member}"\nbase = "{other.gateways[0].url}/r4"\n')
                settings.write(f'merge = true\nidentifiers = ["{NATIONAL}"]\n')


async def _admit(hospitals: Sequence[Hospital], people: Sequence[Person]) -> None:
    first, cluster = hospitals[0], hospitals[0].cluster
    for at, hospital in enumerate(hospitals):
        await consent(hospital, [chart[0]["id"] for chart in _charts_at(at, people)], first.member)
    if visits := {one.id: one.first_visit for one in people if one.hides_visit}:
        async with open_ledger(cluster.founding, cluster.addresses(), cluster.wallet(first.member).account) as ledger:
            await exclude_visits(first, ledger, visits)
    for person in people:
        for bundle in _batches(person.charts[0]) if person.mode == "vault" else ():
            await first.take_in({person.id: bundle})


async def _start(programs: Iterable[Program]) -> None:
    async with trio.open_nursery() as nursery:
        for program in programs:
            nursery.start_soon(program.start)


def _charts_at(hospital: int, people: Sequence[Person]) -> list[list[Resource]]:
    return [one.charts[hospital] for one in people if hospital < len(one.charts)]


def _batches(chart: Sequence[Resource]) -> Iterable[bytes]:
    """Cut a chart into Bundles. A weekly chart is cut between visits, which begin at its third record."""
    starts = [0, *range(2 + _BATCH, len(chart), _BATCH)]
    return (bundle_of(chart[start:end]) for start, end in zip(starts, [*starts[1:], len(chart)], strict=True))
