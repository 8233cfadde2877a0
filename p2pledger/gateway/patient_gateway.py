"""Run a patient's own gateway: the same FHIR API on the patient's machine, using the wallet's keys.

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
from p2pledger.gateway.api.routes import FhirApi
from p2pledger.gateway.config import LimitsSection
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.errors import DENIED, NOT_FOUND
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.cursors import Cursors
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.people.charts import Charts
from p2pledger.gateway.people.staff_readers import Practitioner
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Cosigner
from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.gateway.stores import Stores
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.stored import ReadOnly
from p2pledger.health.consent.evaluator import Reader
from p2pledger.home.files import make_folder
from p2pledger.home.store_settings import Location
from p2pledger.moved import names_of
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import BAD_TOKEN, RequestError
from p2pledger.wallet.keyring import PersonKeys

_TOKEN_S = 3600.0
_SCOPES = "patient/*.cruds"


@dataclass(frozen=True, slots=True)
class PatientCustodian:
    """A custodian that holds records of the wallet's owner."""

    name: str
    keys: PersonKeys
    """The owner's id and keys at this custodian."""
    address: VaultAddress

    @property
    def path(self) -> str:
        """The path of this custodian's records below the gateway's address, such as `/at/city-hospital`."""
        return "/at/" + "-".join("".join(one if one.isalnum() else " " for one in self.name.lower()).split())


@dataclass(frozen=True, slots=True)
class PatientGatewaySetup:
    """The settings of a patient's own gateway."""

    token: str
    custodians: Sequence[PatientCustodian]
    nodes: Sequence[Node]
    epochs: Epochs
    folder: Path
    """The folder for the gateway's journal and exports."""
    now_s: Callable[[], float] = time


@dataclass(frozen=True, slots=True)
class LocalToken:
    """Authenticates whoever presents the local token as the wallet's owner."""

    token: str
    patient: str
    now_s: Callable[[], float]

    async def caller(self, authorization: str | None) -> Bearer:
        """Return the wallet's owner if the header has the local token. Otherwise raise BAD_TOKEN."""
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

    async def discovery_document(self) -> Mapping[str, Any]:
        """Raise NOT_FOUND, because there is no identity provider and so no discovery document."""
        raise RequestError(NOT_FOUND)


@dataclass(frozen=True, slots=True)
class WalletDirectory:
    """A `PeopleDirectory` that knows only the wallet's owner, at one custodian."""

    custodian: CustodianClient
    ledger: LedgerClient
    keys: PersonKeys
    patient: str
    """The owner's FHIR id in this custodian's records."""
    people: str = ""

    async def member(self, caller: Bearer) -> Practitioner:
        """Return the owner as a reader without roles."""
        reader = Reader(self.keys.did, self.keys.organisation, (), (), may_break_glass=False)
        return Practitioner(self.keys, reader)

    async def reader(self, caller: Bearer) -> Practitioner:
        """Return the owner, whose own keys decrypt the records."""
        return await self.member(caller)

    def cosigner(self, subject: str) -> Cosigner:
        """Raise DENIED. The owner needs no consent, and so never breaks the glass."""
        raise RequestError(DENIED)

    async def pid(self, patient: str) -> bytes | None:
        """Return the owner's pid, or None for any other patient."""
        return self.keys.did if patient == self.patient else None

    async def pid_at(self, holder: bytes, system: str, patient: str) -> bytes | None:
        """Return what `pid` returns, since this directory has only one custodian."""
        return await self.pid(patient)

    async def identifiers(self, token: str) -> tuple[tuple[str, str], ...]:
        """Return no identifiers, because a patient's own gateway has no identifier table."""
        return ()

    async def holders(self, token: str) -> tuple[tuple[str, ...], ...]:
        """Return nobody, for the same reason."""
        return ()

    async def chart(self, pid: bytes) -> Chart:
        """Return the state that decides other readers' access to the owner's records."""
        return await Charts(self.custodian, self.ledger).for_owner(pid)


@asynccontextmanager
async def open_patient_gateway(own: PatientGatewaySetup, base: str) -> AsyncIterator[Starlette]:
    """Yield the gateway's application, for the base URL `base`. Raise Unavailable if a custodian does not answer."""
    async with trio.open_nursery() as nursery:
        parts = [await nursery.start(_run_custodian, own, holder, base + holder.path) for holder in own.custodians]
        yield Starlette(routes=parts)
        nursery.cancel_scope.cancel()


async def _run_custodian(
    own: PatientGatewaySetup, holder: PatientCustodian, base: str, task_status: trio.TaskStatus[Mount]
) -> None:
    """Connect to one custodian, report its routes through `task_status`, and keep running until cancelled."""
    founding, keys = own.epochs.charters.founding, holder.keys
    async with (
        open_ledger(founding, own.nodes, keys.signing, now_s=own.now_s, epochs=own.epochs) as ledger,
        trio.open_nursery() as nursery,
    ):
        custodian = CustodianClient(
            VaultConnectionPool(nursery, founding.chain, keys.signing), holder.address, keys.organisation
        )
        directory = WalletDirectory(custodian, ledger, keys, await _fhir_id_of(custodian, keys))
        ledgers, folder = Ledgers(ledger), own.folder / keys.organisation.hex()
        make_folder(folder)
        secret = blake2b(own.token.encode(), digest_size=32).digest()
        store = Store(Location(folder / "gateway.db", journal="wal"), StoreKeys.derive(secret, "gateway"), own.now_s)
        sessions = VaultSessions(founding.chain, ledgers, Decisions(ledgers, Journal(Stores(store)), None))
        records, urls = (
            VaultReader([VaultCustodian(custodian, holder.name, "")], directory, sessions),
            BaseUrls(base, None),
        )
        exports = Exports(ExportStore(store, folder), records, nursery, own.now_s)
        interface, cursors = VAULT.for_patients(), Cursors(secret)
        fhir = FhirApi(
            reads=Reads(interface, directory, records, urls, cursors, ReadOnly()),
            provider=LocalToken(own.token, directory.patient, own.now_s),
            consents=ConsentHandler(directory),
            started=datetime.now(UTC).isoformat(timespec="seconds"),
            now_s=own.now_s,
            extra_routes=[ExportHandler(exports, interface, urls)],
        )
        task_status.started(Mount(holder.path, fhir.app("", Middleware(LimitsSection(), CollectorRegistry()))))
        await trio.sleep_forever()


async def _fhir_id_of(custodian: CustodianClient, keys: PersonKeys) -> str:
    """Return the owner's FHIR id in the custodian's records, or the pid in hex if there is no Patient resource."""
    parts = await custodian.allowed(keys, keys.did, "PATRQT")
    names = (one.resource_id for part in parts for one in part.records if one.resource_type == "Patient")
    return next(filter(None, names), keys.did.hex())


__getattr__ = names_of(__name__)
