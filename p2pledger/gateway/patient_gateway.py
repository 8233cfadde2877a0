"""A patient's own gateway: the same FHIR API on the patient's machine, using the wallet's keys.

Each custodian has its own base URL, so that references within its records resolve. The wallet's owner needs no consent,
but the reads still appear in the access log. Local programs authenticate with a token from a file next to the wallet.
"""

from collections.abc import AsyncIterator, Callable, Mapping, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime
from hashlib import blake2b
from hmac import compare_digest
from pathlib import Path
from time import time
from typing import Any

import trio
from prometheus_client import CollectorRegistry
from starlette.applications import Starlette
from starlette.routing import Mount

from p2pledger.client.epochs import Epochs
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.client.links import Node
from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.api.export import ExportHandler
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.routes import Fhir
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.errors import DENIED, NOT_FOUND
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.cursors import Cursors
from p2pledger.gateway.operations.export_files import ExportFolder
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.people.member_directory import Practitioner, deciding
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Colleague
from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.stored import ReadOnly
from p2pledger.health.consent.evaluator import Reader
from p2pledger.http.auth.scopes import Scopes
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import BAD_TOKEN, RequestError
from p2pledger.vault.connection import VaultAddress
from p2pledger.vault.links import VaultConnectionPool
from p2pledger.wallet.keyring import Persona

_TOKEN_S = 3600.0
_SCOPES = "patient/*.cruds"


@dataclass(frozen=True, slots=True)
class OwnCustodian:
    """Somebody who keeps the wallet owner's records."""

    name: str
    keys: Persona
    """Who the owner is there."""
    address: VaultAddress

    @property
    def path(self) -> str:
        """Below the gateway's address: `/at/city-hospital`."""
        return "/at/" + "-".join("".join(one if one.isalnum() else " " for one in self.name.lower()).split())


@dataclass(frozen=True, slots=True)
class OwnGateway:
    """What it is made of."""

    token: str
    custodians: Sequence[OwnCustodian]
    nodes: Sequence[Node]
    epochs: Epochs
    folder: Path
    """For what it keeps while it runs."""
    now_s: Callable[[], float] = time


@dataclass(frozen=True, slots=True)
class OwnToken:
    """Lets in who has it, as the wallet's owner."""

    token: str
    patient: str
    now_s: Callable[[], float]

    async def caller(self, authorization: str | None) -> Bearer:
        """Raises BAD_TOKEN for all others."""
        if not compare_digest((authorization or "").encode(), f"Bearer {self.token}".encode()):
            raise RequestError(BAD_TOKEN)
        return Bearer(
            issuer="",
            subject=self.patient,
            scopes=Scopes.parse(_SCOPES),
            patient=self.patient,
            is_patient=True,
            purpose="PATRQT",
            ends_s=self.now_s() + _TOKEN_S,
        )

    async def described(self) -> Mapping[str, Any]:
        """No provider gives it. Raises NOT_FOUND."""
        raise RequestError(NOT_FOUND)


@dataclass(frozen=True, slots=True)
class WalletDirectory:
    """Knows one person at one custodian."""

    custodian: CustodianClient
    ledger: LedgerClient
    keys: Persona
    patient: str
    """The id in the records."""
    people: str = ""

    async def member(self, caller: Bearer) -> Practitioner:
        """The owner, who has no role."""
        reader = Reader(self.keys.did, self.keys.organisation, (), (), may_break_glass=False)
        return Practitioner(self.keys, reader)

    async def reader(self, caller: Bearer) -> Practitioner:
        """The owner."""
        return await self.member(caller)

    def colleague(self, subject: str) -> Colleague:
        """Nobody, for whoever needs no leave. Raises DENIED."""
        raise RequestError(DENIED)

    async def pid(self, patient: str) -> bytes | None:
        """Of the owner alone."""
        return self.keys.did if patient == self.patient else None

    async def pid_at(self, holder: bytes, system: str, patient: str) -> bytes | None:
        """Of the owner alone."""
        return await self.pid(patient)

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """Nobody has told any."""
        return ()

    async def chart(self, pid: bytes) -> Chart:
        """What decides about others' access to the owner's records."""
        return deciding(await self.custodian.chart(pid), self.ledger, self.custodian)


@asynccontextmanager
async def opened_own(own: OwnGateway, base: str) -> AsyncIterator[Starlette]:
    """The application while the block lasts, at this address. Raises Unavailable where a custodian does not answer."""
    async with trio.open_nursery() as nursery:
        parts = [await nursery.start(_at, own, holder, base + holder.path) for holder in own.custodians]
        yield Starlette(routes=parts)
        nursery.cancel_scope.cancel()


async def _at(own: OwnGateway, holder: OwnCustodian, base: str, task_status: trio.TaskStatus[Mount]) -> None:
    """One custodian's part, until cancelled."""
    founding, keys = own.epochs.charters.founding, holder.keys
    async with (
        open_ledger(founding, own.nodes, keys.signing, now_s=own.now_s, epochs=own.epochs) as ledger,
        trio.open_nursery() as nursery,
    ):
        custodian = CustodianClient(
            VaultConnectionPool(nursery, founding.chain, keys.signing), holder.address, keys.organisation
        )
        directory = WalletDirectory(custodian, ledger, keys, await _name_of(custodian, keys))
        ledgers, folder = Ledgers(ledger), own.folder / keys.organisation.hex()
        sessions = VaultSessions(founding.chain, ledgers, Decisions(ledgers, Journal(folder), None))
        records, urls = (
            VaultReader([VaultCustodian(custodian, holder.name, "")], directory, sessions),
            BaseUrls(base, None),
        )
        exports = Exports(ExportFolder(folder / "exports", own.now_s), records, nursery, own.now_s)
        interface, cursors = VAULT.for_patients(), Cursors(blake2b(own.token.encode(), digest_size=32).digest())
        fhir = Fhir(
            reads=Reads(interface, directory, records, urls, cursors, ReadOnly()),
            provider=OwnToken(own.token, directory.patient, own.now_s),
            consents=ConsentHandler(directory),
            started=datetime.now(UTC).isoformat(timespec="seconds"),
            now_s=own.now_s,
            beside=[ExportHandler(exports, interface, urls)],
        )
        task_status.started(Mount(holder.path, fhir.app("", Middleware(LimitsSection(), CollectorRegistry()))))
        await trio.sleep_forever()


async def _name_of(custodian: CustodianClient, keys: Persona) -> str:
    """By which id the custodian's records call the owner; where they do not say it, the one on the ledger."""
    parts = await custodian.allowed(keys, keys.did, "PATRQT")
    names = (one.resource_id for part in parts for one in part.records if one.resource_type == "Patient")
    return next(filter(None, names), keys.did.hex())
