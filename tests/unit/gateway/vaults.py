"""A hospital for tests whose records lie in its vault, with a gateway that reads and writes them, over loopback."""

import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import httpx2
import trio
from prometheus_client import CollectorRegistry

from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.ingest.label_settings import DEFAULTS
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.demo.gateway import free_port, served
from p2pledger.demo.issuer import Issuer
from p2pledger.gateway.api.export import ExportHandler
from p2pledger.gateway.api.middleware import Middleware
from p2pledger.gateway.api.patient_operations import PatientOperations
from p2pledger.gateway.api.routes import FhirApi
from p2pledger.gateway.config import LimitsSection, RoleLimitsSection
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.journal.store import Journal
from p2pledger.gateway.disclosure.ledgers import Ledgers
from p2pledger.gateway.labels.handles import CompartmentHandles
from p2pledger.gateway.operations.consents import ConsentHandler
from p2pledger.gateway.operations.cursors import Cursors
from p2pledger.gateway.operations.emergency_summary import EmergencySummaries
from p2pledger.gateway.operations.export_jobs import Exports
from p2pledger.gateway.operations.export_store import ExportStore
from p2pledger.gateway.operations.reads import Reads
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.r4 import VAULT
from p2pledger.gateway.sources.vault import VaultCustodian, VaultReader
from p2pledger.gateway.sources.vault_sessions import VaultSessions
from p2pledger.gateway.stores import Stores
from p2pledger.gateway.urls import BaseUrls
from p2pledger.gateway.writes.conditions import ConditionLocks
from p2pledger.gateway.writes.vault import VaultWriter, VersionSupport
from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.settings import TokensSection
from p2pledger.service.http.auth.tokens import Provider
from p2pledger.service.http.client import client
from p2pledger.service.role_limits import RoleLimitTable
from tests.support.client.chain import Chain
from tests.support.client.readers import CUSTODIAN, Ward
from tests.support.custodian.stage import GATEWAY, StagedCustodian
from tests.support.health.world import BERG, PID
from tests.support.ledger.ledger import id16
from tests.unit.gateway.place import PATIENT

SYSTEM = "urn:berg:patients"
ANN = ("ann", PID)
_AUDIENCE = "https://fhir.berg.example/r4"
_SERVICES = {"scanner": RoleLimitsSection(purposes=("TREAT",)), "feed": RoleLimitsSection(source=True)}


@dataclass
class VaultPlace:
    """What a test asks; `ann` is the patient."""

    hospital: StagedCustodian
    custodian: CustodianClient
    writing: VaultWriter
    issuer: Issuer
    http: httpx2.AsyncClient
    url: str
    details: DetailQueue
    store: Store
    claims: dict[str, Any] = field(default_factory=dict)
    """What the next tokens say beside that."""

    async def ask(
        self, method: str, path: str, body: Any = None, who: str = "dr-weber", scope: str = "user/*.cruds", **more: str
    ) -> httpx2.Response:
        headers = {"Authorization": f"Bearer {self.issuer.token(who, scope, **self.claims)}", **more}
        content = None if body is None else json.dumps(body)
        return await self.http.request(method, f"{self.url}/{path}", headers=headers, content=content)

    async def take(self, *resources: dict[str, Any]) -> None:
        """Records that the hospital itself takes in."""
        data = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in resources]}
        await self.custodian.take_in(json.dumps(data).encode(), [ANN])


@asynccontextmanager
async def vault_place(folder: Path, rules: int = 2, *, sample: bool = True) -> AsyncIterator[VaultPlace]:
    """The hospital, while the block lasts. The patient lets its staff see all that is not sensitive."""
    folder.chmod(0o700)
    hospital = StagedCustodian(Ward(folder, Chain(rules), sample), folder)
    chain = hospital.ward.chain
    hospital.staff("dr-weber,physician,,", "archive,clerk,,", "audit,auditor,,")
    PeopleTable(Tables(folder / "office.db", CUSTODIAN)).enter({(SYSTEM, "ann"): Person(Bytes16(id16("Berg")), PID)})
    chain.register("gateway of Berg", "practitioner", BERG, "Berg")
    assert chain.grant(compartments=None, labels=(), actor_commits=(), purposes=("TREAT", "RECORDMGT")) == Code.OK
    chain.tick()

    def now_s() -> float:
        return chain.now_ms / 1000

    issuer = Issuer(_AUDIENCE, now_s)
    issuer.url = "https://login.berg.example"

    async def fetch(url: str) -> bytes:
        return json.dumps(issuer.keys() if url.endswith("/keys") else issuer.description()).encode()

    port = await free_port()
    base, keys = f"http://127.0.0.1:{port}/r4", StaffKeys(bytes(32), id16("Berg"))
    async with (
        hospital.open() as custodian,
        hospital.ward.reader(hospital.ward.holders(), PATIENT, account=GATEWAY) as ledger,
        client(20) as http,
        trio.open_nursery() as nursery,
    ):
        marking, ledgers = CompartmentHandles(custodian.organisation, custodian.handles), Ledgers(ledger)
        directory = MemberDirectory(custodian, AccountKey(BERG.public), ledger, keys, marking, SYSTEM)
        stores = Stores(Store(Location(folder / "gateway.db", journal="wal"), keys.store_keys(), now_s))
        decisions = Decisions(ledgers, Journal(stores), ledger.nodes[0])
        reading = VaultReader(
            [VaultCustodian(custodian, "Berg", SYSTEM)],
            directory,
            VaultSessions(chain.chain, ledgers, decisions),
            reduces_stays=(folder / DEFAULTS).exists,
        )
        changes = VaultWriter(directory, reading, VersionSupport(ledger), locks=ConditionLocks(stores.main.locks))
        urls, details = BaseUrls(base, None), DetailQueue(stores, custodian)
        exports = Exports(ExportStore(stores.main, folder), reading, nursery, now_s)
        reads = Reads(VAULT, directory, reading, urls, Cursors(keys.cursor_key()), changes)
        operations = PatientOperations(reads, EmergencySummaries(directory, decisions), "Berg")
        fhir = FhirApi(
            reads=reads,
            provider=Provider(TokensSection(issuer=issuer.url, audience=_AUDIENCE), fetch, now_s, _SERVICES),
            consents=ConsentHandler(directory),
            started="2026-01-01T00:00:00Z",
            now_s=now_s,
            role_limits=RoleLimitTable({"feed": _SERVICES["feed"]}),
            details=details,
            extra_routes=[operations, ExportHandler(exports, VAULT, urls)],
        )
        await served(nursery, fhir.app("/r4", Middleware(LimitsSection(request_s=120), CollectorRegistry())), port)
        yield VaultPlace(hospital, custodian, changes, issuer, http, base, details, stores.main)
        nursery.cancel_scope.cancel()


def finding(name: str, value: str = "70 kg", **more: Any) -> dict[str, Any]:
    """Of the patient."""
    about = {"subject": {"reference": "Patient/ann"}, "code": {"text": "weight"}}
    return {"resourceType": "Observation", "id": name, "status": "final", **about, "valueString": value, **more}
