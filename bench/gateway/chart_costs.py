"""Measure what it costs to read a chart that is long, restricted, in a vault or at several hospitals, and a ward.

The first hospital's FHIR server is HAPI JPA, which is also measured alone. CPU times are those of the gateways, vault
services and four nodes, without what they use at rest and without the later close of a lease. A run fails if a request
is refused or an answer lacks records. The tables then have the figures of the other cases.

A lease closes after five minutes, and that transaction counts for whichever case is running then. The progress lines
have the count of each single run.
"""

import argparse
import re
import sys
import tempfile
import time
from collections import defaultdict
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import nullcontext
from itertools import groupby
from pathlib import Path
from statistics import fmean, median
from typing import NamedTuple

import trio

from bench.gateway import chart_cases as cases
from bench.gateway.chart_cases import Case, Person
from bench.gateway.chart_region import MEMBERS, PROTOCOL, Region, doctors_of, running_region
from bench.gateway.charts import sensitive_in
from bench.gateway.clients import Answer
from bench.gateway.hospital import hapi
from bench.gateway.measurement import FAILURES, JAVA_COMPILERS, Meter, pid_of, reason_of
from bench.gateway.openings import open_chart, records_in, require_complete
from bench.gateway.programs import Program, stop_in_order
from bench.gateway.weekly_charts import bundle_of
from bench.procfs import peak_rss_bytes
from bench.progress import ProgressDisplay
from p2pledger.demo.r4_server import BASE
from p2pledger.primitives.errors import Unavailable

_DELIVERY_S = 1.2
"""A gateway delivers its access details once a second. By then it shares no lookup either."""
_HEADINGS = ("ms", "CPU ms", "gateways'", "transactions", "shown", "requests", "records sent", "server CPU ms")
_HEADINGS_ALONE = ("alone: ms", "its CPU ms")


class Cost(NamedTuple):
    """What a case's work has taken. The counts and the server's time are those of all FHIR servers."""

    took_ms: float
    cpu_ms: float
    gateways_ms: float
    transactions: float
    shown: float
    requests: float
    records_sent: float
    server_ms: float
    alone_ms: float
    """How long the same requests take at the FHIR server alone. Like its CPU time, 0 if it has no such answer."""
    alone_server_ms: float


class CaseMeter:
    """Measures the cases in one region. Methods raise Unavailable."""

    def __init__(self, region: Region, *, has_hapi: bool) -> None:
        self._region, self._first, self._has_hapi = region, region.hospitals[0], has_hapi
        self._gateways = Meter(pid_of(gateway) for one in region.hospitals for gateway in one.gateways)
        self._others = Meter([*(pid_of(one.vault) for one in region.hospitals), *self._first.cluster.pids().values()])
        self._servers = Meter(map(pid_of, region.servers), JAVA_COMPILERS)
        self._tokens = {kind: [*map(self._first.token, doctors_of(kind))] for kind in region.gateways}

    async def warm_up(self, people: Sequence[Person], openings: int) -> None:
        """Sign everybody in, let Java compile the searches, and learn what the programs use at rest."""
        for person in people:
            for number in range(max(2, openings if self._has_hapi and person.gateway == ("overlay", 1) else 0)):
                await open_chart(self._base(person), self._tokens[person.gateway][number % 2], person.id)
        meters, rates = (self._gateways, self._others, self._servers), list[list[float]]()
        for _ in range(9):
            before, began_s = self._read_clocks(), time.monotonic()
            await trio.sleep(2)
            rates.append([one / (time.monotonic() - began_s) for one in _since(before, self._read_clocks())])
        for at, meter in enumerate(meters):
            meter.rest_ms_per_s = median(one[at] for one in rates)

    async def measure(self, case: Case, person: Person, doctor: int) -> Cost:
        """Do a case's work once through the gateway, and once at the FHIR server alone."""
        executed = await self._transactions()
        before, began_s = self._read_clocks(), time.monotonic()
        answers = await case.work(self._base(person), self._tokens[person.gateway][doctor], person.id)
        took_ms = 1000 * (time.monotonic() - began_s)
        await trio.sleep(_DELIVERY_S)
        gateways_ms, others_ms, server_ms, requests, sent = _since(before, self._read_clocks())
        counts = await self._transactions() - executed, _count_shown(case, person, answers), requests, sent
        alone = await self._alone(case, person, answers)
        return Cost(took_ms, gateways_ms + others_ms, gateways_ms, *counts, server_ms, *alone)

    async def _alone(self, case: Case, person: Person, shown: Sequence[Answer]) -> tuple[float, float]:
        is_answered = self._has_hapi if case.needs_hapi else case.records is None
        if person.gateway != ("overlay", 1) or person.hides_visit or not is_answered:
            return 0, 0
        before_ms, began_s = self._servers.ms(), time.monotonic()
        answers = await case.work(self._first.upstream.url + BASE, "", person.id)
        cost = 1000 * (time.monotonic() - began_s), self._servers.ms() - before_ms
        if case.records is None:
            sensitive = sensitive_in(bundle_of(person.charts[0])) if case.name == cases.PLAIN else set()
            require_complete(shown, answers, sensitive)
        return cost

    def _read_clocks(self) -> Sequence[float]:
        return self._gateways.ms(), self._others.ms(), self._servers.ms(), *self._region.relay.counts

    def _base(self, person: Person) -> str:
        return f"{self._region.gateways[person.gateway].url}/r4"

    async def _transactions(self) -> float:
        return await self._first.cluster.metric(self._first.member, "p2pledger_execution_transactions_total") or 0


def _since(before: Sequence[float], now: Sequence[float]) -> list[float]:
    return [late - early for early, late in zip(before, now, strict=True)]


def _count_shown(case: Case, person: Person, answers: Sequence[Answer]) -> int:
    """Return how many different records the answers show. Raise Unavailable if those cannot be the right ones."""
    shown = {one for one in records_in(answers) if not one.startswith(("OperationOutcome/", "Provenance/"))}
    if not shown or case.records not in (None, len(shown)):
        raise Unavailable(f"{case.name}: {len(shown)} records are shown instead of {case.records or 'some'}")
    if person.hides_visit and f"Encounter/{person.first_visit}" in shown:
        raise Unavailable(f"{case.name}: the hidden visit is shown")
    if not all(any(f"h{at}." in one for one in shown) for at in range(len(person.charts) - 1)):
        raise Unavailable(f"{case.name}: a hospital's records are missing")
    return len(shown)


def costs_table(costs: Mapping[str, Cost]) -> Iterator[str]:
    """Yield a row for each case."""
    headings = [f"{one:>6}" for one in (*_HEADINGS, *_HEADINGS_ALONE)]
    yield f"{'means':30}  " + "  ".join(headings)
    for name, cost in costs.items():
        cells = zip(headings, cost if cost.alone_ms else cost[: len(_HEADINGS)], strict=False)
        yield f"{name:30}" + "".join(f"  {value:{len(head)},.{int(value < 20)}f}" for head, value in cells)


def ratios_table(costs: Mapping[str, Cost]) -> Iterator[str]:
    """Yield each opening's CPU time divided by a plain one's, or for a long chart by that of the next shorter one."""
    pairs = [(one, cases.PLAIN) for one in costs if one in (cases.HIDDEN, cases.VAULT) or one.endswith("hospitals")]
    for pattern in r"overlay \S+ no totals", r"overlay \S+", r"vault \S+":
        names = [one for one in costs if re.fullmatch(pattern, one)]
        pairs += zip(names[1:], names, strict=False)
    for name, base in (pair for pair in pairs if pair[1] in costs):
        yield f"{f'CPU time: {name} ÷ {base}':72}{costs[name].cpu_ms / costs[base].cpu_ms:6.2f}"


def _peak_mib(programs: Iterable[Program]) -> int:
    return max(peak_rss_bytes(pid_of(one)) for one in programs) // 2**20


def _chosen_cases(given: argparse.Namespace) -> Iterator[Case]:
    """Yield first the cases that open few leases, because a close counts for whatever runs five minutes later."""
    for mode, lengths in ("overlay", given.records), ("vault", given.vault_records):
        for records in sorted({*lengths}):
            yield from cases.long_cases(mode, records, reads_all=records <= given.everything)
    yield from cases.sample_cases(given.charts, given.hospitals) if given.charts else ()
    yield from cases.ward_cases(given.ward) if given.ward else ()


def _turns(chosen: Sequence[Case]) -> Iterator[tuple[Case, Person, int]]:
    """Yield each case with a patient and a physician. The cases that are compared with each other take turns."""
    for _, alike in groupby(chosen, lambda one: len(one.people)):
        group = [*alike]
        for turn in range(2 * len(group[0].people)):
            yield from ((case, case.people[turn // 2], turn % 2) for case in group)


async def run(given: argparse.Namespace, chosen: Sequence[Case], folder: Path) -> None:
    """Measure the cases in turn, so that a change in the machine's speed affects all alike, and print the tables."""
    show, found, failures = ProgressDisplay(), defaultdict[str, list[Cost]](list), dict[str, str]()
    people = [*dict.fromkeys(one for case in chosen for one in (*case.people, *case.bystanders))]
    warm = [cases.warm_up_person(*kind) for kind in sorted({one.gateway for one in people})]
    async with running_region(folder, [*warm, *people], None if given.small else await hapi(folder), show) as region:
        meter = CaseMeter(region, has_hapi=not given.small)
        await meter.warm_up(warm, given.warm_up)
        for case, person, doctor in _turns(chosen):
            try:
                found[case.name].append(cost := await meter.measure(case, person, doctor))
                counts = f"{cost.requests:,.0f} requests, {cost.transactions:,.0f} transactions"
                show.step(f"{case.name}: {cost.cpu_ms:,.0f} CPU ms, {counts}")
            except* FAILURES as group:
                failures[case.name] = f"{case.name} has failed: {reason_of(group)}"
                show.step(failures[case.name])
        gateway_mib, vault_mib = _peak_mib(region.gateways.values()), _peak_mib([region.hospitals[0].vault])
    costs = {name: Cost(*map(fmean, zip(*some, strict=True))) for name, some in found.items() if name not in failures}
    print(f"protocol version {PROTOCOL}, " + ("the demo's FHIR server" if given.small else "HAPI JPA"))
    print(*costs_table(costs), "", *ratios_table(costs), sep="\n")
    print(f"Peak resident memory: a gateway {gateway_mib} MiB, the vault service {vault_mib} MiB")
    if failures:
        raise Unavailable("; ".join(failures.values()))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.gateway.chart_costs", description=__doc__)
    add, lengths = parser.add_argument, (500, 5_000, 20_000)
    add("--charts", type=int, default=6, help="number of sample charts in each case; 0 leaves these cases out")
    add("--hospitals", nargs="*", type=int, choices=range(2, MEMBERS + 1), default=(2, 4), help="of a merged chart")
    add("--ward", type=int, default=40, help="number of patients on the ward")
    add("--records", nargs="*", type=int, default=lengths, help="the lengths of the long charts in overlay mode")
    add("--vault-records", nargs="*", type=int, default=lengths, help="and of those in a vault")
    add("--everything", type=int, default=5_000, help="the longest chart of which all pages are read")
    add("--warm-up", type=int, default=100, help="number of openings with which HAPI is warmed up")
    add("--small", action="store_true", help="use the demo's FHIR server, which needs no Java")
    add("--out", help="a new folder in which to keep the logs of all programs")
    given = parser.parse_args()
    if min(given.charts, given.ward, *(one - 25 for one in (*given.records, *given.vault_records))) < 0:
        parser.error("a long chart needs at least 25 records, and no number can be negative")
    if not (chosen := [*_chosen_cases(given)]):
        parser.error("these options leave nothing to measure")
    stop_in_order()
    with nullcontext(given.out) if given.out else tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as name:
        Path(name).mkdir(exist_ok=True)
        try:
            trio.run(run, given, chosen, Path(name).resolve())
        except* Unavailable as group:
            sys.exit(f"error: {reason_of(group)}")


if __name__ == "__main__":
    main()
