"""Measure the gateway's cost, by alternating with direct requests to the same FHIR server within one run."""

import math
import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from functools import partial
from itertools import islice
from pathlib import Path

import trio

from bench.gateway.clients import Answer, Ask, client, closed_loop
from bench.gateway.hospital import Hospital, made, standing
from bench.gateway.openings import SMALL_SEARCH, open_chart
from bench.gateway.programs import Program
from bench.procfs import usage
from bench.progress import ProgressDisplay
from bench.stats import quantile
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import DAY_MS, MEMBERS
from p2pledger.demo.r4_server import BASE
from p2pledger.gateway.folder import STAFF
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.health.records.commitments import RecordRef
from p2pledger.records.chart_index import ChartIndex, IndexEntry
from p2pledger.records.reader import ask_for
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent
from p2pledger.wallet.keyring import PersonKeys

OVERLAY, VAULT = "overlay", "vault"
MODES = (OVERLAY, OVERLAY, VAULT, VAULT)
_PATIENCE = "limits.decision_s = 20\nlimits.request_s = 50\nlimits.upstream_s = 50\n"
"""A busy machine must not count as an outage, during which reads would bypass the chain."""


@dataclass(frozen=True, slots=True)
class Pairs:
    """The latencies in milliseconds of single requests, which are sent one at a time and alternate in kind."""

    direct: list[float] = field(default_factory=list)
    """A search sent directly to the FHIR server."""
    final: list[float] = field(default_factory=list)
    """An access request alone, until the hospital's node has committed it."""
    through: list[float] = field(default_factory=list)
    """The same search through the gateway."""
    first: list[float] = field(default_factory=list)
    """The first search through the gateway in a chart that nobody has opened."""

    @property
    def added(self) -> list[float]:
        return [through - direct for through, direct in zip(self.through, self.direct, strict=True)]


@dataclass(frozen=True, slots=True)
class Point:
    """The result of a load from several concurrent clients."""

    name: str
    reads_per_s: float
    p50_ms: float
    p99_ms: float
    gateway_mb: float
    """The largest resident memory among the gateways that were used."""
    gateway_ms: float
    """The total CPU time per read of all gateways and the vault service."""
    nodes_ms: float
    """The total CPU time per read of all nodes."""
    failed: int
    """The number of responses with a status other than 200."""


@dataclass
class Measurement:
    """A running hospital in which every user has already made one request."""

    hospital: Hospital
    ledger: LedgerClient
    """A client that signs as `physician`."""
    physician: PersonKeys
    cards: dict[str, ConsentCard]
    doctors: Sequence[str]

    @property
    def patients(self) -> list[str]:
        return list(self.cards)

    def base(self, gateway: int) -> str:
        return f"{self.hospital.gateways[gateway].url}/r4"

    @property
    def direct(self) -> str:
        return self.hospital.upstream.url + BASE

    async def pairs(self, count: int) -> Pairs:
        """Measure single requests, taking the patients in turn."""
        found, token = Pairs(), self.hospital.token(self.doctors[0])
        async with client(self.direct) as direct, client(self.base(0)) as through:
            for patient in self.patients[1:]:  # The first chart was already opened at sign-in.
                found.first.append(_ms(await through.ask(Ask(SMALL_SEARCH + patient, token))))
            for number in range(count):
                patient = self.patients[number % len(self.cards)]
                wanted = Ask(SMALL_SEARCH + patient, token)
                for kind in range(3):
                    match (kind + number) % 3:
                        case 0:
                            found.direct.append(_ms(await direct.ask(wanted)))
                        case 1:
                            found.final.append(await self._final_ms(patient))
                        case _:
                            found.through.append(_ms(await through.ask(wanted)))
        return found

    async def _final_ms(self, patient: str) -> float:
        card = self.cards[patient]
        names = [secrets.token_bytes(16) for _ in range(2)]
        entry = IndexEntry(
            RecordRef(names[0], 0), "allergy", names[1], (names[1],), (), (card.custodian,), None, 202601
        )
        index = ChartIndex(card.pid, card.custodian, (entry,))
        chain, end_ms = self.hospital.cluster.founding.chain, time.time_ns() // 1_000_000 + 60_000
        operation, _ = ask_for(self.physician, chain, index, "TREAT", end_ms, card=card)
        signed = await self.ledger.sign(operation)
        began = trio.current_time()
        (outcome,) = await self.ledger.send_all([signed])
        took_ms = 1000 * (trio.current_time() - began)
        assert getattr(outcome, "code", None) == 0, outcome
        return took_ms

    async def load(self, name: str, bases: Sequence[str], clients: int, seconds: float) -> Point:
        """Measure a closed loop with this many clients, which are spread over the doctors."""
        tokens = [self.hospital.token(who) for who in self.doctors]

        def draw(number: int) -> Iterator[Ask]:
            turn = number
            while True:
                turn += 1
                yield Ask(SMALL_SEARCH + self.patients[turn % len(self.cards)], tokens[number % len(tokens)])

        def each_chart(number: int) -> Iterator[Ask]:
            return islice(draw(number), len(self.cards))

        await closed_loop(bases, clients, math.inf, each_chart)  # Warm up: opening a chart is measured separately.
        return await self._point(name, bases, partial(closed_loop, bases, clients, seconds, draw))

    async def openings(self, name: str, base: str) -> Point:
        """Measure two physicians who open every chart, at the same time and in opposite order."""
        answers = list[Answer]()

        async def work(who: str, patients: Sequence[str]) -> None:
            token = self.hospital.token(who)
            for patient in patients:
                answers.extend(await open_chart(base, token, patient))

        async def both() -> list[Answer]:
            async with trio.open_nursery() as nursery:
                nursery.start_soon(work, self.doctors[1], self.patients[1:])  # The first was opened at sign-in.
                nursery.start_soon(work, self.doctors[2], self.patients[:0:-1])
            return answers

        return await self._point(name, [base], both)

    async def _point(self, name: str, bases: Sequence[str], work: Callable[[], Awaitable[list[Answer]]]) -> Point:
        nodes = self.hospital.cluster.pids().values()
        before = [_cpu_s(nodes), self._gateways_s()]
        began = trio.current_time()
        answers = await work()
        lasted = trio.current_time() - began
        after = [_cpu_s(nodes), self._gateways_s()]
        good = [one for one in answers if one.status == 200]
        took, count = sorted(map(_ms, good)), len(good)
        spent = [1000 * (late - early) / count for early, late in zip(before, after, strict=True)]
        asked = (one for number, one in enumerate(self.hospital.gateways) if self.base(number) in bases)
        resident = max((one.usage.rss_bytes for one in asked), default=0) / 1e6
        quantiles = quantile(took, 0.5), quantile(took, 0.99)
        return Point(name, count / lasted, *quantiles, resident, spent[1], spent[0], len(answers) - count)

    def _gateways_s(self) -> float:
        return sum(one.usage.cpu_s for one in (*self.hospital.gateways, self.hospital.vault))


@asynccontextmanager
async def measured_hospital(
    folder: Path, upstream: Program, charts: dict[str, bytes], show: ProgressDisplay, doctors: int
) -> AsyncIterator[Measurement]:
    """Run two gateways in front of this FHIR server, and two in front of a vault with the same charts."""
    names = [f"dr-{number}" for number in range(doctors + 1)]
    with Cluster.create(folder / "consortium", MEMBERS) as cluster:
        show.step("starting four nodes, the vault service and four gateways")
        await cluster.start()
        await cluster.wait_ready()
        with standing(await made(cluster, folder, upstream, modes=MODES, settings=_PATIENCE)) as hospital:
            hospital.staff(dict.fromkeys(names, "physician"))
            await hospital.start()
            organisation = cluster.wallet(hospital.member)
            async with open_ledger(cluster.founding, cluster.addresses(), organisation.account) as ledger:
                show.step(f"{len(charts)} patients register and consent")
                await hospital.enter(ledger, list(charts))
                cards, now_ms = {}, time.time_ns() // 1_000_000
                grants = []
                for name, person in hospital.people.items():
                    grant, cards[name] = grant_consent(
                        person,
                        organisation.organisation,
                        (),
                        ("TREAT",),
                        now_ms - 60_000,
                        now_ms + DAY_MS,
                        kind="organisation",
                        scope=Scope(labels=()),
                    )
                    grants.append((name, grant, cards[name]))
                await hospital.consent(ledger, grants)
            show.step("ingesting their charts into the vault")
            await hospital.take_in(charts)
            show.step("signing in all users")
            secret = folder / "gateway-1" / STAFF
            physician = StaffKeys.load(secret, organisation.organisation).of(hospital.issuer.url, names[-1])
            async with open_ledger(cluster.founding, cluster.addresses(), physician.signing) as ledger:
                measurement = Measurement(hospital, ledger, physician, cards, names[:-1])
                for gateway in range(len(MODES)):
                    async with client(measurement.base(gateway)) as one:
                        for who in names:
                            answer = await one.ask(Ask(SMALL_SEARCH + next(iter(charts)), hospital.token(who)))
                            assert answer.status == 200, (gateway, who, answer.status, answer.body[:300])
                yield measurement


def _ms(answer: Answer) -> float:
    assert answer.status == 200, (answer.status, answer.body[:300])
    return 1000 * answer.seconds


def _cpu_s(pids: Iterable[int]) -> float:
    found = [usage(pid) for pid in pids]
    return sum(one.cpu_s for one in found if one is not None)
