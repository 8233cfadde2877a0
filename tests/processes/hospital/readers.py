"""Doctors who read while things fail, note what they were told, and compare it with the patients' logs in the end."""

import json
from collections import Counter
from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path

import h11
import trio

from bench.gateway.clients import Answer, Ask, client
from bench.gateway.day import Chart, ConsentChoice, Day
from bench.gateway.hospital import Hospital, made, small_server, standing
from bench.gateway.replay import Replay
from p2pledger.client.access_marks import stem_of
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.gateway import RULES
from p2pledger.demo.participants import MEMBERS

PATIENCE_S = 60.0
WILL = ConsentChoice("staff")
_SILENCES = (OSError, trio.BrokenResourceError, trio.TooSlowError, h11.RemoteProtocolError)


@dataclass
class Reader:
    """One doctor with one patient, who asks the next gateway where one does not answer."""

    chart: Chart
    token: str
    answered: int = 0
    """Times that records were shown: each must be in the patient's log."""
    statuses: Counter[int] = field(default_factory=Counter)
    """0: no answer at all."""
    slowest_s: float = 0.0
    journalled: int = 0

    async def read(self, bases: Sequence[str], is_over: trio.Event) -> None:
        """Again and again."""
        turn = 0
        while not is_over.is_set():
            async with client(bases[turn % len(bases)]) as one:
                while not is_over.is_set():
                    try:
                        answer = await one.ask(Ask(f"Observation?patient={self.chart.patient}", self.token))
                    except _SILENCES:
                        self.statuses[0] += 1
                        break
                    self._note(answer)
                    if answer.status >= 500:
                        await trio.sleep(0.1)  # or it would only show how fast errors are
            turn += 1

    def _note(self, answer: Answer) -> None:
        self.statuses[answer.status] += 1
        self.slowest_s = max(self.slowest_s, answer.seconds)
        found = json.loads(answer.body)
        if answer.status != 200:
            assert found["resourceType"] == "OperationOutcome" and "retry-after" in answer.headers, answer
            return
        shown = {entry["resource"]["id"] for entry in found["entry"]}
        visible = self.chart.visible(WILL, "physician", "Observation")
        if b"a lookup needed to check them against consent has failed" in answer.body:
            # The upstream server has stopped between the search and its label lookups, and the answer says so.
            assert shown - {"incomplete"} < visible, answer.body
            return
        assert shown == visible, answer.body
        self.answered += 1
        self.journalled += "warning" in answer.headers


@dataclass
class Ward:
    """Everything runs, and everybody reads."""

    hospital: Hospital
    ledger: LedgerClient
    readers: list[Reader]

    async def all_read(self, times: int = 3) -> None:
        """Wait until each reader was shown the records so many times more."""
        wanted = [reader.answered + times for reader in self.readers]
        with trio.fail_after(PATIENCE_S):
            while any(one.answered < count for one, count in zip(self.readers, wanted, strict=True)):
                await trio.sleep(0.05)

    async def all_hear(self, *statuses: int) -> None:
        """Wait until each reader has had one of these answers from now on."""
        before = [sum(one.statuses[status] for status in statuses) for one in self.readers]
        with trio.fail_after(PATIENCE_S):
            while any(
                sum(one.statuses[status] for status in statuses) <= count
                for one, count in zip(self.readers, before, strict=True)
            ):
                await trio.sleep(0.05)

    async def all_journal(self) -> None:
        """Wait until each reader has had an answer from the journal. Leases last until our node misses the quorum."""
        with trio.fail_after(PATIENCE_S):
            while not all(one.journalled for one in self.readers):
                await trio.sleep(0.05)

    async def logs_are_complete(self) -> None:
        """Every answer so far is in its patient's proven log, as a line of its own or as a read under a lease."""
        until_ms = self.ledger.time.now_ms()
        with trio.fail_after(PATIENCE_S):
            for reader, answered in [(one, one.answered) for one in self.readers]:
                while await self._logged(self.hospital.people[reader.chart.patient].did, until_ms) < answered:
                    await trio.sleep(0.5)

    async def _logged(self, pid: bytes, until_ms: int) -> int:
        """Count the answers up to this time whose accesses the proven log has."""
        logged = {stem_of(line.access_id) for line in (await self.ledger.log(pid)).lines}
        details = await trio.to_thread.run_sync(AccessDetails(self.hospital._tables).of, pid)
        earlier = (one.access_ids for one in details if one.time_ms <= until_ms)
        return sum(bool(ids) and logged.issuperset(map(stem_of, ids)) for ids in earlier)


@asynccontextmanager
async def ward(folder: Path, readers: int, modes: Sequence[str] = ("overlay",)) -> AsyncIterator[Ward]:
    """Each reader has a patient, and reads until the block ends."""
    day, is_over = Day(7, readers, readers, 0), trio.Event()
    async with running(folder, day, modes) as (hospital, ledger):
        charts = zip(day.charts.values(), day.staff, strict=True)
        doctors = [Reader(chart, hospital.token(who)) for chart, who in charts]
        bases = [f"{one.url}/r4" for one in hospital.gateways]
        async with trio.open_nursery() as nursery:
            for one in doctors:
                nursery.start_soon(one.read, bases, is_over)
            yield Ward(hospital, ledger, doctors)
            is_over.set()


@asynccontextmanager
async def running(
    folder: Path, day: Day, modes: Sequence[str], settings: str = "", base: str = ""
) -> AsyncIterator[tuple[Hospital, LedgerClient]]:
    """All systems, with this day's charts; its staff are physicians, and its patients have consented."""
    with Cluster.create(folder / "consortium", MEMBERS, params=RULES) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        upstream = await small_server(folder, (chart.bundle for chart in day.charts.values()))
        with standing(await made(cluster, folder, upstream, modes=modes, settings=settings, base=base)) as hospital:
            hospital.staff(dict.fromkeys(day.staff, "physician"))
            await hospital.start()
            account = cluster.wallet(hospital.member).account
            async with open_ledger(cluster.founding, cluster.addresses(), account) as ledger:
                await hospital.enter(ledger, list(day.charts))
                await Replay(day, hospital, ledger).decide(dict.fromkeys(day.charts, WILL))
                yield hospital, ledger
