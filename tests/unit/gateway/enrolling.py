"""A hospital whose patients have no wallets, with its desk's commands and the story that two tests tell about it."""

import json
import math
import re
from collections.abc import AsyncIterator, Awaitable, Callable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from pathlib import Path
from typing import Any

import httpx2
import pytest
import trio
from click.testing import Result
from structlog.testing import capture_logs

from p2pledger.cli.common import clock
from p2pledger.client.ledger import open_ledger
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.enrolment import PatientRegistry
from p2pledger.custodian.patients.index import PeopleTable
from p2pledger.gateway.disclosure.journal.sender import send_once
from p2pledger.gateway.people import cached_directory
from p2pledger.health.access import log
from p2pledger.health.enrolment.status import PatientStatus, status_of
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.records.wire.links import VaultConnectionPool
from tests.support.client.town import run
from tests.unit.gateway.place import PATIENT, Place, ids, observation, place_in

MRN = "urn:example:enrolment:mrn"
Store = Callable[[Sequence[dict[str, Any]]], Awaitable[None]]
"""Puts resources on the upstream server, behind the gateway's back."""


def person(name: str, /, **more: Any) -> dict[str, Any]:
    """Return a Patient whose record number is its id."""
    return {"resourceType": "Patient", "id": name, "identifier": [{"system": MRN, "value": name}], **more}


def peer_activity(patient: str, **more: Any) -> dict[str, Any]:
    return observation(f"pulse-{patient}", subject={"reference": f"Patient/{patient}"}, **more)


def link(kind: str, other: str) -> dict[str, Any]:
    return {"type": kind, "other": {"reference": f"Patient/{other}"}}


@dataclass
class Hospital:
    """A gateway, and a second process's view of the custodian's database."""

    place: Place
    registry: PatientRegistry

    def has(self, *names: str) -> None:
        """Put patients with one observation each on the upstream server."""
        for name in names:
            self.place.behind.put(person(name, meta={"versionId": "1"}))
            self.place.behind.put(peer_activity(name))

    def just_changed(self) -> dict[str, Any]:
        """Return the `meta` of a resource that the upstream server stores now."""
        return {"meta": {"lastUpdated": datetime.fromtimestamp(self.place.chain.now_ms / 1000, UTC).isoformat()}}

    def pid(self, name: str) -> bytes:
        found = PeopleTable(self.place.tables).find(self.place.running.directory.people, name)
        assert found is not None, f"{name} is not enrolled"
        return found.pid

    def status(self, name: str) -> PatientStatus:
        return status_of(self.pid(name), self.place.chain.state)

    def log(self, name: str) -> list[tuple[str, int]]:
        lines = map(log.decode_line, log.lines(self.pid(name), self.place.chain.state))
        return [(line.purpose, line.decision) for line in lines]

    async def pulses(self, name: str, **headers: str) -> httpx2.Response:
        return await self.place.get(f"Observation?patient={name}", **headers)

    async def in_emergency(self, path: str) -> httpx2.Response:
        token = self.place.token(amr=["pwd", "otp"], auth_time=self.place.chain.now_ms // 1000)
        return await self.place.get(path, **token, **{"Purpose-Of-Use": "BTG", "Break-Glass-Reason": "unconscious"})

    async def send(self, method: str, path: str, body: dict[str, Any], **headers: str) -> httpx2.Response:
        given = self.place.token(scope="user/*.cruds") | headers
        return await self.place.http.request(method, f"{self.place.url}/{path}", headers=given, json=body)

    async def send_journal(self) -> None:
        running = self.place.running
        await send_once(running.directory.custodian, running.ledger, running.journal)

    async def command(self, *arguments: object, expect: int = 0) -> Result:
        with capture_logs():  # The servers in this process would otherwise log to the command's stdout.
            return await trio.to_thread.run_sync(partial(run, *arguments, expect=expect))

    @property
    def node(self) -> list[str]:
        assert self.place.setup is not None
        return ["--node", f"127.0.0.1:{self.place.setup.nodes[0].port}={self.place.home.card.name}"]

    async def directory(self, *arguments: object, expect: int = 0) -> Result:
        """Run a `p2pledger patient` command."""
        where = ["--home", self.place.home.layout.root, "--gateway", self.place.folder, *self.node]
        return await self.command("patient", *arguments, *where, "--output", "json", expect=expect)

    def form(self, clerk: str = "clerk") -> list[object]:
        """Return the options for a scanned form."""
        scan = self.place.folder / "scan.pdf"
        scan.write_bytes(b"%PDF signed")
        return ["--document", scan, "--clerk", clerk]


@asynccontextmanager
async def hospital_in(
    folder: Path, monkeypatch: pytest.MonkeyPatch, upstream: str | None = None, rules: int = 3, **more: Any
) -> AsyncIterator[Hospital]:
    """Start a hospital in a consortium whose default policy allows treatment."""
    async with place_in(folder, upstream, rules=rules, parameters={"default_policy": "basic-normal"}, **more) as place:
        assert place.setup is not None
        monkeypatch.setattr(
            cached_directory, "REPLY_TIMEOUT_S", math.inf
        )  # Under load, an earlier reply would be used.
        monkeypatch.setattr(clock, "machine_ms", lambda: place.chain.now_ms)
        rows = ["subject,role,until,emergency", "gateway,clerk,,", "dr-weber,physician,,er", "clerk,clerk,,"]
        (place.folder / "staff.csv").write_text("\n".join(rows) + "\n")
        wallet, setup = place.organisation, place.setup
        async with open_ledger(setup.founding, setup.nodes, wallet.account, PATIENT, setup.now_s) as ledger:
            yield Hospital(place, PatientRegistry(place.tables, lambda: ledger, wallet.custodian, wait_s=60))


async def first_day(hospital: Hospital, store: Store, patients: int) -> None:
    """Switch the gateway on, read, write, break the glass, merge two patients, and let one claim her record."""
    ann, twin, ben = (f"enrolled-{number}" for number in range(3))
    address = [{"line": ["1 <High> Street"], "city": "Town"}]
    await store([person(f"enrolled-{number}") for number in range(1, patients)])
    await store([person(ann, name=[{"given": ["Ann"], "family": "Ott"}], address=address)])
    await store([peer_activity(name) for name in (ann, twin, ben)])

    assert ids(await hospital.pulses(ann)) == [f"pulse-{ann}"]
    written = await hospital.send("POST", "Observation", peer_activity(twin))
    assert written.status_code == 201
    new = written.headers["location"].rpartition("/")[2]
    assert ids(await hospital.in_emergency(f"Observation?patient={ben}")) == [f"pulse-{ben}"]
    assert hospital.log(ben) == [("BTG", Code.OK)]
    await _treat_unidentified_arrival(hospital)

    done = await hospital.command("gateway", "enrol", hospital.place.folder)
    assert int(re.findall(r"(\d+) newly enrolled, 0 not enrolled", done.stderr)[0]) >= patients - 3
    assert all(hospital.status(f"enrolled-{number}").is_unclaimed for number in range(patients))

    await hospital.directory("merge", f"Patient/{ann}", f"{MRN}|{twin}")
    assert {*ids(await hospital.pulses(ann))} == {f"pulse-{ann}", f"pulse-{twin}", new}
    await hospital.directory("object", f"Patient/{twin}", *hospital.form())
    assert [(await hospital.pulses(name)).status_code for name in (ann, twin)] == [403, 403]
    assert len(ids(await hospital.in_emergency(f"Observation?patient={ann}"))) == 3
    assert hospital.log(ann) == [("TREAT", 0), ("TREAT", Code.E_OBJECTION), ("BTG", 0)]
    await _claim(hospital, ann, twin)


async def _treat_unidentified_arrival(hospital: Hospital) -> None:
    created = await hospital.send("POST", "Patient", {"resourceType": "Patient"})
    assert created.status_code == 201, created.text
    name = created.headers["location"].rpartition("/")[2]
    unknown = (await hospital.in_emergency(f"Patient/{name}")).json()
    assert (await hospital.send("PUT", f"Patient/{name}", unknown | {"gender": "male"})).status_code == 200
    assert ("BTG", Code.OK) in hospital.log(name)


async def _claim(hospital: Hospital, ann: str, twin: str) -> None:
    place = hospital.place
    letter, wallet = place.folder / "letter.html", place.folder / "ann" / "wallet"
    await hospital.directory("claim-code", f"Patient/{ann}", "--letter", letter)
    page = letter.read_text()
    assert "Ann Ott\n1 &lt;High&gt; Street\nTown" in page
    codes = re.findall(r'class="code">([^<]+)', page)
    assert len(codes) == 2
    own = ["--wallet", wallet, "--genesis", place.home.layout.genesis, *hospital.node]
    await hospital.command("wallet", "init", wallet, "--no-passphrase")
    for code in codes:
        place.chain.tick()
        place.chain.tick()
        await hospital.command("wallet", "claim", code, *own)
    refused = await hospital.directory("consent", f"Patient/{ann}", "--purpose", "research", *hospital.form(), expect=4)
    assert "her own key" in str(refused.exception)
    place.chain.tick()
    place.chain.tick()
    shown = json.loads((await hospital.command("wallet", "log", *own, "--output", "json")).stdout)
    history = {row["answer"] for row in shown if row["why"] == "enrolment"}
    assert {"MERGED", "OBJECTION", "CODE-ISSUED", "CLAIMED"} <= history
    accesses = [row for row in shown if row["why"] != "enrolment"]
    assert len(accesses) == len(hospital.log(ann)) + len(hospital.log(twin))
    assert all(row["proven"] for row in shown)
    for name in (ann, twin):
        proof = place.folder / f"{name}.json"
        where = ["--at", place.home.card.name, "--pid", hospital.pid(name).hex()]
        await hospital.command("audit", "export", proof, *own, *where)
        verified = await hospital.command("verify", proof, "--genesis", place.home.layout.genesis, "--output", "json")
        assert json.loads(verified.stdout)["lines"] == len(hospital.log(name))
    await _check_details(hospital, own, twin)


async def _check_details(hospital: Hospital, own: Sequence[object], twin: str) -> None:
    """Let the patient list what was shown of her duplicate's records. Another patient cannot."""
    place, name = hospital.place, hospital.place.home.card.name
    await place.running.details.send()
    await place.running.lease_closer.close_all()
    details = [
        "audit",
        "details",
        *own,
        "--at",
        name,
        "--vault",
        f"127.0.0.1:{place.setup.custodian_address.port}={name}",
    ]
    listed = await hospital.command(*details, "--pid", hospital.pid(twin).hex(), "--output", "json")
    rows = json.loads(listed.stdout)
    assert rows and all(row["proven"] for row in rows if row["purpose"] == "TREAT")
    async with trio.open_nursery() as nursery:
        links = VaultConnectionPool(nursery, place.chain.chain, place.enrol("neighbour").signing)
        with pytest.raises(Rejected, match="about themselves"):
            await CustodianClient(links, place.setup.custodian_address, place.home.card.organisation).details(
                hospital.pid(twin)
            )
        nursery.cancel_scope.cancel()
