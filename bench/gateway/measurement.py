"""Measure several gateways, and the FHIR server alone, in turn. A change in the machine's speed then affects all alike.

CPU times leave out what each program uses at rest, and what Java's compiler uses. They include the delivery of access
details, but not the close of a lease, which comes minutes later. Every answer is compared with the FHIR server's own. A
gateway that fails has no figures for that part of the run, and the others go on.
"""

import math
import random
import time
from collections.abc import AsyncIterator, Iterable, Iterator, Sequence, Set
from contextlib import asynccontextmanager, contextmanager
from dataclasses import dataclass, field
from itertools import count

import h11
import trio

from bench.gateway.clients import Answer, client
from bench.gateway.openings import SMALL_SEARCH, open_chart, records_in, require_complete, search
from bench.gateway.programs import Program
from bench.gateway.setups import Setup, Site
from bench.procfs import family_cpu_s, family_of, threads_cpu_s, usage
from bench.progress import ProgressDisplay
from bench.stats import median, quantile
from p2pledger.demo.r4_server import BASE
from p2pledger.primitives.errors import Unavailable

ALONE = "the FHIR server alone"
_REST_SAMPLES, _IN_A_ROW, _LOADED_CHARTS = 9, 10, 3
_DELIVERY_S = 1.2
"""A gateway delivers its access details once a second."""
JAVA_COMPILERS = ("C1 Compiler", "C2 Compiler")
FAILURES = (Unavailable, OSError, trio.BrokenResourceError, trio.TooSlowError, h11.RemoteProtocolError)


class Meter:
    """The CPU time of some processes and their children."""

    def __init__(self, pids: Iterable[int], without_threads: tuple[str, ...] = ()) -> None:
        self.pids, self.rest_ms_per_s, self._without_threads = [*pids], 0.0, without_threads

    def ms(self) -> float:
        """Read a clock that stands still while the processes are at rest."""
        left_out_s = sum(threads_cpu_s(pid, self._without_threads) for pid in self.pids if self._without_threads)
        return 1000 * (sum(map(family_cpu_s, self.pids)) - left_out_s) - self.rest_ms_per_s * time.monotonic()


@dataclass(frozen=True, slots=True)
class Opening:
    """What it took to open one chart."""

    took_ms: float
    records: int
    gateway_ms: float
    """CPU time, of all workers."""
    others_ms: float
    """CPU time of the vault service and the nodes."""
    database_ms: float
    upstream_ms: float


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


@dataclass(eq=False)
class Way:
    """One way to the records, and what has been measured of it."""

    setup: Setup | None
    """None for the FHIR server alone."""
    base: str
    meter: Meter
    tokens: Sequence[str] = ("",)
    failure: str = ""
    """Why it has no figures in the current part of the run."""
    openings: list[Opening] = field(default_factory=list)
    search_ms: list[float] = field(default_factory=list)
    added_ms: list[float] = field(default_factory=list)
    """How much longer each small search took than at the FHIR server alone."""
    loads: list[Load] = field(default_factory=list)

    def __str__(self) -> str:
        return ALONE if self.setup is None else str(self.setup)

    def token(self, number: int) -> str:
        return self.tokens[number % len(self.tokens)]


class Measurement:
    """Measures one site. The first chart only serves to warm up."""

    def __init__(self, site: Site, sensitive: Set[str], show: ProgressDisplay) -> None:
        hospital = site.hospital
        self._site, self._sensitive, self._show = site, sensitive, show
        self._first, *self._patients = hospital.people
        self._alone = Way(None, hospital.upstream.url + BASE, Meter(()))
        self.ways = [self._alone]
        for setup, program in site.gateways.items():
            meter = Meter([] if setup in site.not_started else [pid_of(program)])
            self.ways.append(Way(setup, f"{program.url}/r4", meter, [*map(hospital.token, setup.doctors)]))
        self.failures = list[str]()
        """What has gone wrong in any part of the run."""
        self._upstream, self._database = Meter([pid_of(hospital.upstream)], JAVA_COMPILERS), Meter(site.database)
        self._others = Meter([pid_of(hospital.vault), *hospital.cluster.pids().values()])

    async def open_charts(self, warm_up: int) -> None:
        """Have two physicians open each chart for the first time, after so many openings that are not measured."""
        self._begin_part()
        for way in _working(self.ways[1:]):
            self._show.step(f"warming up: {way}")
            with self._noting_failure(way):
                await self._warm_up(way, warm_up)
        await self._measure_rest()
        for number, patient in enumerate(self._patients):
            self._show.step(f"opening chart {number + 1} of {len(self._patients)}")
            for doctor in 0, 1 + number % 2:  # Of two workers, the second physician gets the same one every other time.
                await self._open_everywhere(in_order(self.ways, number, seed=min(doctor, 1)), doctor, patient)

    async def _warm_up(self, way: Way, openings: int) -> None:
        """Sign everybody in, and have the FHIR server run this gateway's own lookups as often as the others'."""
        async with client(way.base) as one:
            for token in way.tokens:
                await search(one, SMALL_SEARCH + self._first, token)
        for number in range(openings if way.setup and way.setup.mode == "overlay" else min(openings, 2)):
            await open_chart(way.base, way.token(number), self._first)

    async def _measure_rest(self) -> None:
        meters = [self._upstream, self._database, self._others, *(way.meter for way in self.ways)]
        rates = list[list[float]]()
        for _ in range(_REST_SAMPLES):
            began_s = time.monotonic()
            async with _spent(*meters) as spent:
                pass
            rates.append([one / (time.monotonic() - began_s) for one in spent])
        for meter, own in zip(meters, zip(*rates, strict=True), strict=True):
            meter.rest_ms_per_s = median(own)  # A job that runs once a minute must not count as if it ran always.

    async def _open_everywhere(self, ways: Sequence[Way], doctor: int, patient: str) -> None:
        shown = dict[Way, list[Answer]]()
        for way in _working(ways):
            with self._noting_failure(way):
                shown[way] = await self._open(way, way.token(doctor), patient)
        for way, answers in shown.items():
            with self._noting_failure(way):
                require_complete(answers, shown[self._alone], self._sensitive)
        first = dict[str, Way]()
        for way in _working(self.ways):
            if way.setup and not way.setup.is_release:
                other = first.setdefault(way.setup.mode, way)
                if records_in(shown[way]) != records_in(shown[other]):
                    self._fail(way, f"it shows other records than {other}")

    async def _open(self, way: Way, token: str, patient: str) -> list[Answer]:
        async with self._spent_by(way) as spent:
            upstream_ms, began_s = self._upstream.ms(), trio.current_time()
            answers = await open_chart(way.base, token, patient)
            took_ms, upstream_ms = 1000 * (trio.current_time() - began_s), self._upstream.ms() - upstream_ms
        gateway_ms, others_ms, database_ms = spent
        way.openings.append(Opening(took_ms, len(records_in(answers)), gateway_ms, others_ms, database_ms, upstream_ms))
        return answers

    async def time_searches(self, pairs: int) -> None:
        """Time a small search in an open chart, alternating with the same search at the FHIR server."""
        self._begin_part()
        for turn in range(math.ceil(pairs / _IN_A_ROW)):
            for way in _working(in_order(self.ways[1:], turn)):
                with self._noting_failure(way):
                    await self._time_pairs(way, SMALL_SEARCH + self._patients[turn % len(self._patients)])

    async def _time_pairs(self, way: Way, path: str) -> None:
        async with client(self._alone.base) as direct, client(way.base) as through:
            for number in range(_IN_A_ROW + 1):
                alone, own = [await search(one, path, way.token(0)) for one in (direct, through)]
                require_complete([own], [alone], self._sensitive)
                if number:  # The first pair also connects, and may have to renew the access.
                    self._alone.search_ms.append(1000 * alone.seconds)
                    way.search_ms.append(1000 * own.seconds)
                    way.added_ms.append(1000 * (own.seconds - alone.seconds))

    async def run_loads(self, rounds: int, clients: int, seconds: float) -> None:
        """Measure closed loops of small searches in a few open charts, by clients that are spread over the doctors."""
        self._begin_part()
        async with client(self._alone.base) as direct:
            paths = [SMALL_SEARCH + patient for patient in self._patients[:_LOADED_CHARTS]]
            expected = [(path, await search(direct, path, "")) for path in paths]
        for number in range(rounds):
            for way in _working(in_order(self.ways, number)):
                self._show.step(f"load, round {number + 1} of {rounds}: {way}")
                with self._noting_failure(way):
                    await self._load(way, expected, clients, seconds)

    async def _load(self, way: Way, expected: Sequence[tuple[str, Answer]], clients: int, seconds: float) -> None:
        await _search_in_loops(way, expected, clients, 0)  # This opens the charts.
        if way.setup and not way.loads:
            await trio.sleep(_DELIVERY_S)
        async with self._spent_by(way) as spent:
            began_s = trio.current_time()
            answers = await _search_in_loops(way, expected, clients, seconds)
            lasted_s = trio.current_time() - began_s
        for answer, alone in answers:
            require_complete([answer], [alone], self._sensitive)
        took = sorted(1000 * answer.seconds for answer, _ in answers)
        family = (usage(pid) for main in way.meter.pids for pid in family_of(main))
        gateway_ms, others_ms, database_ms = (one / len(took) for one in spent)
        speed = len(took) / lasted_s, quantile(took, 0.5), quantile(took, 0.99)
        resident_mb = sum(one.rss_bytes for one in family if one is not None) / 1e6
        way.loads.append(Load(*speed, gateway_ms, others_ms, database_ms, resident_mb))

    @asynccontextmanager
    async def _spent_by(self, way: Way) -> AsyncIterator[list[float]]:
        """Like `_spent`, for a way's gateway, for the vault service with the nodes, and for its database server."""
        if way.setup is None:
            yield [0, 0, 0]
            return
        async with _spent(
            way.meter, self._others, Meter(()) if way.setup.store == "SQLite" else self._database
        ) as spent:
            yield spent

    def _begin_part(self) -> None:
        """Give every running gateway another chance."""
        for way in self.ways:
            way.failure = ""
            if way.setup and way.setup in self._site.not_started:
                self._fail(way, self._site.not_started[way.setup])

    @contextmanager
    def _noting_failure(self, way: Way) -> Iterator[None]:
        """Mark a gateway as failed if the block fails. Raise Unavailable if it is the FHIR server that fails."""
        try:
            yield
        except* FAILURES as group:
            self._fail(way, reason_of(group))
        if self._alone.failure:
            raise Unavailable(f"{ALONE} has failed: {self._alone.failure}")

    def _fail(self, way: Way, reason: str) -> None:
        way.failure = reason
        if (report := f"{way}: {reason}") not in self.failures:
            self.failures.append(report)
            self._show.step(f"FAILED: {report}")


async def _search_in_loops(
    way: Way, expected: Sequence[tuple[str, Answer]], clients: int, seconds: float
) -> list[tuple[Answer, Answer]]:
    """Have each client send every search, and go on until the time is up. Pair each answer with the expected one.

    No request is abandoned at the end, because its CPU time would count without its answer.
    """
    answers, until_s = list[tuple[Answer, Answer]](), trio.current_time() + seconds

    async def work(number: int) -> None:
        async with client(way.base) as one:
            for turn in count():
                if turn >= len(expected) and trio.current_time() >= until_s:
                    return
                path, alone = expected[(number + turn) % len(expected)]
                answers.append((await search(one, path, way.token(number)), alone))

    async with trio.open_nursery() as nursery:
        for number in range(clients):
            nursery.start_soon(work, number)
    return answers


@asynccontextmanager
async def _spent(*meters: Meter) -> AsyncIterator[list[float]]:
    """Yield a list that afterwards has each meter's CPU time for the block, and for delivering its access details."""
    spent, before = list[float](), [one.ms() for one in meters]
    yield spent
    await trio.sleep(_DELIVERY_S)
    spent += (one.ms() - early for one, early in zip(meters, before, strict=True))


def in_order(ways: Sequence[Way], turn: int, seed: int = 0) -> list[Way]:
    """Return the order for a turn. Each way precedes each other one equally often, as it fills the server's caches."""
    shuffled = random.Random(f"{seed} {turn // 2}").sample(ways, len(ways))
    return shuffled[::-1] if turn % 2 else shuffled


def _working(ways: Iterable[Way]) -> Iterator[Way]:
    return (way for way in ways if not way.failure)


def reason_of(error: BaseException) -> str:
    """Describe an error, or the first one in a group."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return str(error) or type(error).__name__


def pid_of(program: Program) -> int:
    assert program.process is not None, f"{program.name} has been started"
    return program.process.pid
