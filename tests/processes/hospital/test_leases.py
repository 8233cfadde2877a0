"""Leases with four real nodes, a real custodian service and a gateway that is killed at every step."""

import json
import signal
import sys
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, replace
from pathlib import Path

import httpx2
import pytest
import trio

from bench.gateway.hospital import Hospital, made, small_server, standing
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.demo.cluster import Cluster
from p2pledger.health.access.leases import is_opening
from p2pledger.records.audit.leases import CheckedLease, check_leases
from p2pledger.wallet.consents import ConsentCard, Scope, grant_consent, revoke_consent
from tests.unit.gateway.lease_steps import STEPS
from tests.unit.gateway.place import HOUR_MS, observation

pytestmark = [pytest.mark.extended("hospital"), pytest.mark.timeout(1_200)]
PATIENTS = [f"p{number}" for number in range(len(STEPS))]
_PATIENT_LIMITS = "limits.decision_s = 30\nlimits.request_s = 90\nlimits.upstream_s = 60\n"


@dataclass
class Ward:
    hospital: Hospital
    ledger: LedgerClient
    http: httpx2.AsyncClient
    cards: dict[str, ConsentCard]

    async def get(self, path: str) -> int:
        headers = {"Authorization": f"Bearer {self.hospital.token('doctor')}"}
        return (await self.http.get(f"{self.hospital.gateways[0].url}/r4/{path}", headers=headers)).status_code

    async def proven(self, name: str) -> list[CheckedLease]:
        """Wait until every line of a patient's log belongs to a lease whose list of records is proven."""
        pid = self.hospital.people[name].did
        with trio.fail_after(120):
            while True:
                log = await self.ledger.log(pid)
                leases = check_leases(log.lines, AccessDetails(self.hospital._tables).of(pid))
                if not log.newer and 2 * sum(one.proof == "proven" for one in leases) == len(log.lines):
                    return leases
                await trio.sleep(0.3)


def chart(name: str) -> bytes:
    records = [{"resourceType": "Patient", "id": name}, observation(name, subject={"reference": f"Patient/{name}"})]
    entries = [{"resource": one} for one in records]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


@asynccontextmanager
async def ward_in(folder: Path) -> AsyncIterator[Ward]:
    upstream = await small_server(folder, map(chart, PATIENTS))
    with Cluster.create(folder / "net", params={"timeout_ms": 4_000}, rules=3) as cluster:
        await cluster.start()
        await cluster.wait_ready(timeout_s=120)
        with standing(await made(cluster, folder, upstream, settings=_PATIENT_LIMITS)) as hospital:
            hospital.staff({"doctor": "physician"})
            await hospital.start()
            wallet = cluster.wallet(hospital.member)
            async with (
                open_ledger(cluster.founding, cluster.addresses(), wallet.account) as ledger,
                httpx2.AsyncClient(timeout=100, trust_env=False) as http,
            ):
                await hospital.enter(ledger, PATIENTS)
                now_ms = ledger.time.now_ms()
                terms = (wallet.organisation, (), ("TREAT",), now_ms - HOUR_MS, now_ms + HOUR_MS)
                given = [
                    (name, *grant_consent(person, *terms, kind="organisation", scope=Scope(labels=())))
                    for name, person in hospital.people.items()
                ]
                await hospital.consent(ledger, given)
                yield Ward(hospital, ledger, http, {name: card for name, _, card in given})


async def test_after_a_kill_at_any_step_the_log_proves_every_record_that_was_shown(tmp_path: Path) -> None:
    async with ward_in(tmp_path) as ward:
        (gateway,) = ward.hospital.gateways
        # An opening that was never sent is looked for in every later round, so the steps that leave one come last.
        for name, step in zip(PATIENTS, reversed(STEPS), strict=True):
            gateway.process.terminate()
            await trio.to_thread.run_sync(gateway.process.wait)
            gateway.kill()
            shown = await read_until_killed(ward, step, name)
            await gateway.start()
            leases = await ward.proven(name)
            assert shown <= {record for lease in leases for one in lease.answers for record in one.records}, step
            assert len(leases) == (step not in ("after:planning", "before:opening")), step


async def read_until_killed(ward: Ward, step: str, name: str) -> set[str]:
    """Take a new gateway through a lease until it dies at this step. Return the records that it has shown."""
    (gateway,), shown = ward.hospital.gateways, set[str]()
    doomed = replace(
        gateway, command=[sys.executable, "-m", "tests.unit.gateway.lease_steps", step, *gateway.command[3:]]
    )
    try:
        await doomed.start()
        with suppress(httpx2.TransportError):
            for record in (f"Patient/{name}", f"Observation/{name}"):
                assert await ward.get(record) == 200
                shown.add(record)
        doomed.process.terminate()  # A gateway that stops delivers its details and closes its leases.
        assert await trio.to_thread.run_sync(doomed.process.wait) == -signal.SIGKILL, f"{step} was never reached"
    finally:
        doomed.kill()
    return shown


async def test_no_request_that_begins_a_second_after_a_revocation_is_answered(tmp_path: Path) -> None:
    async with ward_in(tmp_path) as ward:
        for name in PATIENTS:
            search = f"Observation?patient={name}"
            assert [await ward.get(search) for _ in range(3)] == [200] * 3
            log = await ward.ledger.log(ward.hospital.people[name].did)
            assert list(map(is_opening, (*log.lines, *log.newer))) == [True]
            await ward.hospital.consent(ward.ledger, [(name, revoke_consent(ward.cards[name].consent_id), None)])
            revoked_s = began_s = trio.current_time()
            while (status := await ward.get(search)) == 200:
                assert began_s < revoked_s + 1
                began_s = trio.current_time()
            assert status == 403
