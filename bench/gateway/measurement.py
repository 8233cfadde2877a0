"""Measure several gateways, and the FHIR server alone, in turn. A change in the machine's speed then affects all alike.

CPU times leave out what each program uses at rest.
"""

import math
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from itertools import count, islice

import trio

from bench.gateway.clients import Ask, client, closed_loop
from bench.gateway.openings import SMALL_SEARCH, open_chart, records_in, search
from bench.gateway.programs import Program
from bench.gateway.setups import DOCTORS, Setup, Site
from bench.procfs import family_cpu_s, family_of, usage
from bench.progress import ProgressDisplay
from bench.stats import median, quantile
from p2pledger.demo.r4_server import BASE
from p2pledger.primitives.errors import Unavailable

ALONE = "the FHIR server alone"
_REST_SAMPLES, _IN_A_ROW = 9, 10
_DELIVERY_S = 1.2
"""A gateway delivers its access details once a second."""


class Meter:
    """The CPU time of some processes and their children."""

    def __init__(self, pids: Iterable[int]) -> None:
        self.pids, self.rest_ms_per_s = [*pids], 0.0

    def ms(self) -> float:
        """Read a clock that stands still while the processes are at rest."""
        return 1000 * sum(map(family_cpu_s, self.pids)) - self.rest_ms_per_s * time.monotonic()


@dataclass(frozen=True, slots=True)
class Load:
    """The result of small searches from several concurrent clients."""

    reads_per_s: float
    p50_ms: float
    p99_ms: float
    gateway_ms: float
    """CPU time per read, of all workers."""
    others_ms: float
    """CPU time per read of the vault service and the nodes."""
    database_ms: float
    gateway_mb: float
    """The resident memory of all workers. Pages that they share count once for each."""
    failed: int


@dataclass(eq=False)
class Way:
    """One way to the records, and what has been measured of it."""

    setup: Setup | None
    """None for the FHIR server alone."""
    base: str
    meter: Meter
    opening_ms: list[float] = field(default_factory=list)
    """How long each opening took."""
    upstream_ms: list[float] = field(default_factory=list)
    """The FHIR server's CPU time for each opening."""
    gateway_ms: float = 0
    """The gateway's CPU time for all openings, and for delivering their access details."""
    database_ms: float = 0
    records: int = 0
    """How many records all openings have shown."""
    search_ms: list[float] = field(default_factory=list)
    added_ms: list[float] = field(default_factory=list)
    """How much longer each small search took than at the FHIR server alone."""
    loads: list[Load] = field(default_factory=list)

    def __str__(self) -> str:
        return ALONE if self.setup is None else str(self.setup)


class Measurement:
    """Measures one site. The first chart only serves to warm up."""

    def __init__(self, site: Site, show: ProgressDisplay) -> None:
        hospital = site.hospital
        self._show, self._tokens = show, [hospital.token(who) for who in DOCTORS]
        self._first, *self._patients = hospital.people
        self._alone = Way(None, hospital.upstream.url + BASE, Meter(()))
        gateways = (Way(setup, f"{one.url}/r4", Meter([_pid(one)])) for setup, one in site.gateways.items())
        self.ways = [self._alone, *gateways]
        self._upstream, self._database = Meter([_pid(hospital.upstream)]), Meter(site.database)
        self._others = Meter([_pid(hospital.vault), *hospital.cluster.pids().values()])

    async def warm_up(self) -> None:
        """Sign everybody in at every gateway, and then measure the cost of doing nothing."""
        for way in self.ways[1:]:
            self._show.step(f"warming up: {way}")
            for token in self._tokens[:2]:
                await open_chart(way.base, token, self._first)
            async with client(way.base) as one:
                for token in self._tokens[2:]:
                    await search(one, SMALL_SEARCH + self._first, token)
        meters = [self._upstream, self._database, self._others, *(way.meter for way in self.ways)]
        rates = list[list[float]]()
        for _ in range(_REST_SAMPLES):
            began_s = time.monotonic()
            async with _spent(*meters) as spent:
                pass
            rates.append([one / (time.monotonic() - began_s) for one in spent])
        for meter, own in zip(meters, zip(*rates, strict=True), strict=True):
            meter.rest_ms_per_s = median(own)  # A job that runs once a minute must not count as if it ran always.

    async def open_charts(self) -> None:
        """Have two physicians open each chart for the first time. Raise Unavailable if gateways of a mode disagree."""
        turns = count()
        for number, patient in enumerate(self._patients, start=1):
            self._show.step(f"opening chart {number} of {len(self._patients)}")
            for token in self._tokens[:2]:
                shown = dict[str, list[str]]()
                for way in _rotated(self.ways, next(turns)):
                    records, setup = await self._open(way, token, patient), way.setup
                    if setup and not setup.is_release and shown.setdefault(setup.mode, records) != records:
                        raise Unavailable(f"{way} shows other records than another gateway in that mode")

    async def _open(self, way: Way, token: str, patient: str) -> list[str]:
        async with _spent(way.meter, self._database) as spent:
            upstream_ms, began_s = self._upstream.ms(), trio.current_time()
            answers = await open_chart(way.base, token, patient)
            way.opening_ms.append(1000 * (trio.current_time() - began_s))
            way.upstream_ms.append(self._upstream.ms() - upstream_ms)
        way.gateway_ms += spent[0]
        way.database_ms += spent[1] if way.setup is not None and way.setup.store != "SQLite" else 0
        records = records_in(answers)
        way.records += len(records)
        return records

    async def time_searches(self, pairs: int) -> None:
        """Time a small search in an open chart, alternating with the same search at the FHIR server."""
        token = self._tokens[0]
        for turn in range(math.ceil(pairs / _IN_A_ROW)):
            path = SMALL_SEARCH + self._patients[turn % len(self._patients)]
            for way in _rotated(self.ways[1:], turn):
                async with client(self._alone.base) as direct, client(way.base) as through:
                    for number in range(_IN_A_ROW + 1):
                        alone_s, own_s = [(await search(one, path, token)).seconds for one in (direct, through)]
                        if number:  # The first pair also connects, and may have to renew the access.
                            self._alone.search_ms.append(1000 * alone_s)
                            way.search_ms.append(1000 * own_s)
                            way.added_ms.append(1000 * (own_s - alone_s))

    async def load(self, way: Way, clients: int, seconds: float) -> None:
        """Measure a closed loop of small searches in a few open charts, by clients that are spread over the doctors."""
        patients = self._patients[:3]

        def draw(number: int) -> Iterator[Ask]:
            token = self._tokens[number % len(self._tokens)]
            return (Ask(SMALL_SEARCH + patients[turn % len(patients)], token) for turn in count(number))

        await closed_loop([way.base], clients, math.inf, lambda number: islice(draw(number), len(patients)))
        async with _spent(way.meter, self._others, self._database) as spent:
            answers = await closed_loop([way.base], clients, seconds, draw)
        if not (took := sorted(1000 * one.seconds for one in answers if one.status == 200)):
            raise Unavailable(f"{way} has answered no search in {seconds:g} s")
        family = (usage(pid) for main in way.meter.pids for pid in family_of(main))
        gateway_ms, others_ms, database_ms = (one / len(took) for one in spent)
        speed = len(took) / seconds, quantile(took, 0.5), quantile(took, 0.99)
        resident_mb = sum(one.rss_bytes for one in family if one is not None) / 1e6
        way.loads.append(Load(*speed, gateway_ms, others_ms, database_ms, resident_mb, len(answers) - len(took)))


@asynccontextmanager
async def _spent(*meters: Meter) -> AsyncIterator[list[float]]:
    """Yield a list that afterwards has each meter's CPU time for the block, and for delivering its access details."""
    spent, before = list[float](), [one.ms() for one in meters]
    yield spent
    await trio.sleep(_DELIVERY_S)
    spent += (max(one.ms() - early, 0) for one, early in zip(meters, before, strict=True))


def _rotated(ways: Sequence[Way], turn: int) -> list[Way]:
    """Begin each turn with another way, because the first one fills the FHIR server's caches for the others."""
    first = turn % len(ways)
    return [*ways[first:], *ways[:first]]


def _pid(program: Program) -> int:
    assert program.process is not None, f"{program.name} has been started"
    return program.process.pid
