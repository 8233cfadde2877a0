"""A setup for measuring reads: four real validators with a threshold key, an encrypted chart, and a physician.

The chart has 182 records. A read follows the same steps as in a real client: access request, receipt, key shares over
TLS, and checking the records against their commitments. The only shortcut is that the ciphertext comes directly from
the custodian's vault instead of through the vault service.
"""

import secrets
import time
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import dataclass
from importlib.resources import files
from pathlib import Path
from typing import TypeVar

import trio

from bench.procfs import usage
from bench.stats import median
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.custodian.ingest.commit import capsules_of, keep_and_commit
from p2pledger.custodian.ingest.seal import IngestContext, prepare_bundle
from p2pledger.demo.cluster import Cluster
from p2pledger.health.key_release.policy import RecordOpening, ReleaseRequest
from p2pledger.records.chart_index import ChartIndex
from p2pledger.records.reader import OwnVault, ask_for, read_records
from p2pledger.records.tickets import Ticket
from p2pledger.records.vault import Vault
from p2pledger.wallet.consents import ConsentCard, grant_consent, issue_credential, register_identity
from p2pledger.wallet.keyring import OrganisationWallet, PersonKeys, Wallet

T = TypeVar("T")
N = 4
HOUR_MS = 3_600_000
PATIENCE_S = 120.0
SHARES = 'p2pledger_node_cpu_seconds_total{phase="release"}'


@dataclass(frozen=True, slots=True)
class ReleaseCost:
    """One validator's CPU seconds for releasing its key share of one record."""

    whole_s: float
    """The time of the whole process, including TLS, checking the request, and the blocks that it handles meanwhile."""
    shares_s: float
    """The part of `whole_s` spent on computing the share."""


@dataclass(frozen=True, slots=True)
class ChartReadCost:
    """The cost of reading a chart of 182 records, from the request for key shares to the plaintext."""

    wall_s: float
    """The median elapsed time over the rounds."""
    reader_s: float
    """The CPU time of the reader's process."""
    validators_s: float
    """The total CPU time of the four validators."""


@dataclass(frozen=True, slots=True)
class UrgentReadTimes:
    """The median elapsed times for reading seven allergy records."""

    finality_s: float
    """The time from sending the access request to having its proven receipt."""
    opening_s: float
    """The time from the receipt to having all seven records decrypted."""


@dataclass(frozen=True, slots=True)
class ReadSetup:
    """A running consortium in which the patient has consented to the physician's access."""

    cluster: Cluster
    ledger: LedgerClient
    """A client that signs as the physician."""
    physician: PersonKeys
    vault: Vault
    index: ChartIndex
    card: ConsentCard

    async def allowed(self, part: ChartIndex) -> Ticket:
        """Submit an access request for these records, and wait for its receipt."""
        chain, end_ms = self.cluster.founding.chain, _now_ms() + HOUR_MS
        request, ticket = ask_for(self.physician, chain, part, "TREAT", end_ms, card=self.card)
        await self.ledger.submit(request)
        return ticket

    async def release(self, rounds: int) -> ReleaseCost:
        """Measure all four validators releasing their key shares for the whole chart, `rounds` times."""
        ticket = await self.allowed(self.index)
        sealed = self.vault.sealed_records(ticket.scope)
        openings = tuple(RecordOpening(one.ref.batch_id, one.proof, one.key_epoch, one.capsule) for one in sealed)
        request = ReleaseRequest(ticket.access_id, ticket.salt, ticket.scope, openings)
        await self.ledger.shares(request)
        whole, shares = self._spent_s(), await self._computing_s()
        for _ in range(rounds):
            heard = await self.ledger.shares(request)
            assert len(heard.replies) == N, heard.failures
        each = N * rounds * len(openings)
        return ReleaseCost((self._spent_s() - whole) / each, (await self._computing_s() - shares) / each)

    async def chart(self, rounds: int) -> ChartReadCost:
        """Measure a reader decrypting the whole chart, `rounds` times."""
        ticket, source, took = await self.allowed(self.index), OwnVault(self.vault), []
        await read_records(self.ledger, source, ticket)
        await self._rest()
        validators, reader = self._spent_s(), time.process_time()
        for _ in range(rounds):
            began_s = time.perf_counter()
            reading = await read_records(self.ledger, source, ticket)
            took.append(time.perf_counter() - began_s)
            assert len(reading.records) == len(ticket.scope)
            assert not reading.blamed
        reader_s = time.process_time() - reader
        await self._rest()
        return ChartReadCost(median(took), reader_s / rounds, (self._spent_s() - validators) / rounds)

    async def allergies(self, rounds: int) -> UrgentReadTimes:
        """Measure an urgent read: request access to seven records, and decrypt them."""
        part, source = self.index.of_classes("allergy"), OwnVault(self.vault)
        assert len(part.refs) == 7
        final, opened = [], []
        for _ in range(rounds):
            began_s = time.perf_counter()
            ticket = await self.allowed(part)
            final_s = time.perf_counter()
            await read_records(self.ledger, source, ticket)
            opened.append(time.perf_counter() - final_s)
            final.append(final_s - began_s)
        return UrgentReadTimes(median(final), median(opened))

    async def _rest(self) -> None:
        """Wait until the validators whose shares were not needed have finished computing them."""
        before = -1.0
        while (now := await self._released()) != before:
            before = now
            await trio.sleep(0.3)

    def _spent_s(self) -> float:
        found = [usage(pid) for pid in self.cluster.pids().values()]
        return sum(one.cpu_s for one in found if one is not None)

    async def _computing_s(self) -> float:
        return sum([await self.cluster.metric(name, SHARES) for name in self.cluster.names])

    async def _released(self) -> float:
        return sum([await self.cluster.metric(name, "p2pledger_release_shares_total") for name in self.cluster.names])


@asynccontextmanager
async def open_read_setup(folder: Path) -> AsyncIterator[ReadSetup]:
    """Start a consortium, wait for its threshold key, encrypt the chart, and grant the physician access."""
    with Cluster.create(folder, N, params={"checkpoint_interval": 2}) as cluster:
        await cluster.start()
        await cluster.wait_ready()
        hospital = cluster.wallet(cluster.names[0])
        nodes = cluster.addresses()
        patient, physician = [Wallet(secrets.token_bytes(32)).at(hospital.organisation) for _ in range(2)]
        async with (
            open_ledger(cluster.founding, nodes, hospital.account) as custodian,
            open_ledger(cluster.founding, nodes, patient.signing) as wallet,
            open_ledger(cluster.founding, nodes, physician.signing) as ledger,
        ):
            await wallet.submit(register_identity(patient, "patient"), cosigners=[hospital.account])
            await ledger.submit(register_identity(physician, "practitioner"), cosigners=[hospital.account])
            await custodian.submit(issue_credential(physician.did, "physician", 0, 2**50))
            vault, index = await _sealed(cluster, custodian, hospital, patient, folder / "vault")
            now_ms = _now_ms()
            grant, card = grant_consent(patient, physician.did, (), ("TREAT",), now_ms, now_ms + HOUR_MS)
            await wallet.submit(grant)
            yield ReadSetup(cluster, ledger, physician, vault, index, card)


async def _sealed(
    cluster: Cluster, custodian: LedgerClient, hospital: OrganisationWallet, patient: PersonKeys, folder: Path
) -> tuple[Vault, ChartIndex]:
    """Ingest a sample chart, with its record keys in capsules for the threshold key."""
    capsules = await _until(lambda: capsules_of(custodian), "the threshold key")

    async def all_hold() -> bool:
        held = [await cluster.metric(name, "p2pledger_sharing_holds_share") for name in cluster.names]
        return sum(held) == N

    await _until(all_hold, "every validator's key share")
    name = next(path for path in (files("p2pledger") / "samples" / "bundles").iterdir() if "Fidel_Bins" in path.name)
    prepared = prepare_bundle(name.read_bytes(), IngestContext(hospital.custodian, capsules=capsules), patient.patient)
    vault = Vault(folder, hospital.custodian.box)
    await keep_and_commit(custodian, vault, prepared)
    return vault, ChartIndex.of([prepared.manifest])


async def _until(attempt: Callable[[], Awaitable[T | None]], what: str) -> T:
    """Retry until the result is truthy, and return it. Raise AssertionError on timeout."""
    with trio.move_on_after(PATIENCE_S):
        while not (found := await attempt()):
            await trio.sleep(0.05)
        return found
    raise AssertionError(f"timed out after {PATIENCE_S:g} s waiting for {what}")


def _now_ms() -> int:
    return time.time_ns() // 1_000_000
