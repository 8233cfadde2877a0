"""Replay a day at a hospital with 2,000 staff in a few minutes, and check every response of the gateway.

The expected response is computed from the patient's consent, without using the gateway's code. At the end, each
patient's access log on the chain must account for every response about that patient, with a line of its own or under a
lease whose close proves it. The exit status is 1 if any check fails.
"""

import argparse
import json
import sys
import tempfile
import time
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from pathlib import Path

import trio

from bench.gateway.clients import Answer, Ask, Client, client
from bench.gateway.day import ConsentChange, ConsentChoice, Day, Event, Export, Read
from bench.gateway.hospital import Hospital, made, small_server, standing
from bench.gateway.programs import stop_in_order
from bench.progress import ProgressDisplay
from bench.stats import quantile
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.demo.participants import MEMBERS, PATIENCE_S
from p2pledger.health.access.leases import is_close, is_opening
from p2pledger.health.consent.contracts import role_handle
from p2pledger.primitives.codec import Record
from p2pledger.primitives.durations import DAY_MS
from p2pledger.records.audit.leases import check_leases
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent, revoke_consent

RULES = {"checkpoint_interval": 10}
_AGAIN_S = 0.3
_CHANGE_S = 1.0
"""How long a change of consent may take to reach a lease."""


@dataclass
class Replay:
    """One day at one hospital."""

    day: Day
    hospital: Hospital
    ledger: LedgerClient
    """A client that signs as the hospital."""
    wills: dict[str, ConsentChoice] = field(default_factory=dict)
    cards: dict[str, ConsentCard] = field(default_factory=dict)
    answered: Counter[str] = field(default_factory=Counter)
    """The number of responses about each patient. Each must appear in the access log."""
    refused: set[tuple[str, str]] = field(default_factory=set)
    """The readers who have been refused a chart, each with its patient."""
    took: defaultdict[str, list[float]] = field(default_factory=lambda: defaultdict(list))
    """Latencies in milliseconds, by kind of request."""
    wrong: list[str] = field(default_factory=list)
    tokens: dict[str, str] = field(default_factory=dict)

    # Consent changes

    async def decide(self, wills: dict[str, ConsentChoice]) -> None:
        """Revoke each patient's current consent, and grant the new one unless it permits nobody."""
        over = [(name, revoke_consent(self.cards.pop(name).consent_id), None) for name in wills if name in self.cards]
        if over:
            await self.hospital.consent(self.ledger, over)
        given = [(name, *self._granted(name, will)) for name, will in wills.items() if will.readers != "nobody"]
        if given:
            await self.hospital.consent(self.ledger, given)
        self.cards |= {name: card for name, _, card in given}
        self.wills |= wills

    def _granted(self, name: str, will: ConsentChoice) -> tuple[Record, ConsentCard]:
        person, now_ms = self.hospital.people[name], time.time_ns() // 1_000_000
        is_all = will.readers == "staff"
        return grant_consent(
            person,
            person.organisation if is_all else role_handle("physician"),
            (),
            ("TREAT",),
            now_ms - 60_000,
            now_ms + DAY_MS,
            kind="organisation" if is_all else "role",
            scope=Scope() if will.sensitive else Scope(labels=()),
        )

    # Staff requests

    async def live(self, one: Client, event: Event) -> None:
        """Perform an event, and compare the response with the expected one."""
        match event:
            case ConsentChange():
                await self.decide({event.patient: event.will})
                await trio.sleep(_CHANGE_S)
            case Read():
                await self._read(one, event)
            case Export():
                await self._export(one, event)

    async def _read(self, one: Client, event: Read) -> None:
        chart, will = self.day.charts[event.patient], self.wills[event.patient]
        if event.record is not None:
            answer = await self._asked(one, event, "/".join(event.record), "record")
            seen = chart.visible(will, event.role) or ()
            self._expect(event, answer, 200 if event.record[1] in seen else 404)
            return
        is_whole = event.what == "chart"
        path = f"Patient/{event.patient}/$everything" if is_whole else f"{event.what}?patient={event.patient}"
        answer = await self._asked(one, event, path, event.what)
        expected = chart.visible(will, event.role, None if is_whole else event.what)
        self._expect(event, answer, 403 if expected is None else 200)
        if answer.status == 200 and _ids(answer.body) != expected:
            self.wrong.append(f"{event}: {sorted(_ids(answer.body))} instead of {sorted(expected or ())}")

    async def _export(self, one: Client, event: Export) -> None:
        begun = await self._asked(one, event, f"Patient/{event.patient}/$export", "export")
        self._expect(event, begun, 202)
        if begun.status != 202:
            return
        job = begun.headers["content-location"].rpartition("/r4/")[2]
        while (answer := await one.ask(Ask(job, self._token(event.who)))).status == 202:
            await trio.sleep(_AGAIN_S)
        expected = self.day.charts[event.patient].visible(self.wills[event.patient], event.role)
        self._expect(event, answer, 403 if expected is None else 200)
        if answer.status == 200:
            found = set[str]()
            for file in json.loads(answer.body)["output"]:
                lines = await one.ask(Ask(file["url"].rpartition("/r4/")[2], self._token(event.who)))
                found |= {json.loads(line)["id"] for line in lines.body.splitlines()}
            if found != expected:
                self.wrong.append(f"{event}: {sorted(found)} instead of {sorted(expected or ())}")
        await one.ask(Ask(job, self._token(event.who), "DELETE"))

    async def _asked(self, one: Client, event: Read | Export, path: str, what: str) -> Answer:
        answer = await one.ask(Ask(path, self._token(event.who)))
        is_repeated = answer.status == 403 and (event.who, event.patient) in self.refused
        self.answered[event.patient] += answer.status != 404 and not is_repeated  # Equal refusals share one log line.
        if answer.status == 403:
            self.refused.add((event.who, event.patient))
        self.took[what].append(1000 * answer.seconds)
        return answer

    def _expect(self, event: Event, answer: Answer, status: int) -> None:
        if answer.status != status:
            self.wrong.append(f"{event}: {answer.status} instead of {status}: {answer.body[:200]!r}")

    def _token(self, who: str) -> str:
        if who not in self.tokens:
            self.tokens[who] = self.hospital.token(who)
        return self.tokens[who]

    # Final checks

    async def check_logs(self) -> int:
        """Check that each patient's proven access log accounts for enough answers, and return the number of lines.

        The gateway is restarted, which closes its leases. Those lines take a few seconds, so wait for them.
        """
        for gateway in self.hospital.gateways:
            gateway.kill()
            await gateway.start()
        logged, lines = dict.fromkeys(self.answered, 0), dict[str, int]()
        with trio.move_on_after(PATIENCE_S):
            while late := [name for name, answered in self.answered.items() if logged[name] < answered]:
                await trio.sleep(_AGAIN_S)
                for name in late:
                    log = (await self.ledger.log(self.hospital.people[name].did)).lines
                    leases = check_leases(log, self.hospital.access_details(name))
                    leased = {answer.id for one in leases if one.proof == "proven" for answer in one.answers}
                    logged[name] = len(leased) + sum(not is_opening(one) and not is_close(one) for one in log)
                    lines[name] = len(log)
        for name in late:
            self.wrong.append(f"the log of {name} accounts for {logged[name]} of {self.answered[name]} answers")
        return sum(lines.values())


def _ids(body: bytes) -> set[str]:
    return {entry["resource"]["id"] for entry in json.loads(body).get("entry", ())}


async def lived(replay: Replay, base: str, workers: int) -> None:
    """Perform all events concurrently, keeping those about the same patient in order."""
    async with trio.open_nursery() as nursery:
        queues = [trio.open_memory_channel[Event](len(replay.day.staff) * 100) for _ in range(workers)]

        async def work(receive: "trio.MemoryReceiveChannel[Event]") -> None:
            async with client(base) as one:
                async for event in receive:
                    await replay.live(one, event)

        for _, receive in queues:
            nursery.start_soon(work, receive)
        places = {name: number % workers for number, name in enumerate(replay.day.charts)}
        for _, event in replay.day.events():
            await queues[places[event.patient]][0].send(event)
        for send, _ in queues:
            await send.aclose()


def table_of(replay: Replay) -> str:
    """Format the latencies by kind of request."""
    lines = [f"{'':20}{'answers':>8}{'p50 ms':>8}{'p95 ms':>8}{'p99 ms':>8}"]
    for what, took in sorted(replay.took.items()):
        ordered = sorted(took)
        shares = "".join(f"{quantile(ordered, share):8.0f}" for share in (0.5, 0.95, 0.99))
        lines.append(f"{what:20}{len(took):8}{shares}")
    return "\n".join(lines)


async def run(given: argparse.Namespace) -> int:
    show, day = ProgressDisplay(), Day(given.seed, given.people, given.patients, given.reads)
    with tempfile.TemporaryDirectory(prefix="p2pledger-day-") as name:
        folder = Path(name)
        with Cluster.create(folder / "consortium", MEMBERS, params=RULES) as cluster:
            await cluster.start()
            await cluster.wait_ready()
            upstream = await small_server(folder, (chart.bundle for chart in day.charts.values()))
            with standing(await made(cluster, folder, upstream)) as hospital:
                hospital.staff(day.staff)
                await hospital.start()
                account = cluster.wallet(hospital.member).account
                async with open_ledger(cluster.founding, cluster.addresses(), account) as ledger:
                    show.step(f"seed {day.seed}: {len(day.charts)} patients register and consent")
                    await hospital.enter(ledger, list(day.charts))
                    replay = Replay(day, hospital, ledger)
                    await replay.decide(day.first)
                    show.step(f"replaying {day.reads} reads by {len(day.staff)} staff")
                    began = time.monotonic()
                    await lived(replay, f"{hospital.gateways[0].url}/r4", given.at_once)
                    lasted_s = time.monotonic() - began
                    show.step("checking the access logs")
                    lines = await replay.check_logs()
        answers = sum(map(len, replay.took.values()))
        print(table_of(replay))
        print(
            f"{answers} answers in {lasted_s / 60:.1f} minutes, {answers / lasted_s:.0f} per second; "
            f"the patients' logs have {lines} lines"
        )
        print(f"{len(replay.wrong)} were wrong", *replay.wrong[:20], sep="\n")
    return 1 if replay.wrong else 0


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m bench.gateway.replay", description=__doc__)
    parser.add_argument("--people", type=int, default=2000)
    parser.add_argument("--patients", type=int, default=600)
    parser.add_argument("--reads", type=int, default=10_000, help="number of reads in the day")
    parser.add_argument("--at-once", type=int, default=12, help="number of concurrent clients")
    parser.add_argument("--seed", type=int, default=7)
    stop_in_order()
    return trio.run(run, parser.parse_args())


if __name__ == "__main__":
    sys.exit(main())
