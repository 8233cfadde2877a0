"""A hospital's real custodian service, with its vault, its staff list and its patients' logs."""

import json
import sqlite3
from collections.abc import Collection, Mapping, Sequence
from contextlib import closing
from datetime import UTC, datetime
from functools import partial
from itertools import product
from pathlib import Path

import trio

from p2pledger.client.access_marks import shown_in_outage_ms, stem_of
from p2pledger.client.links import Links, Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.access_log.details import AccessDetails
from p2pledger.custodian.client import CustodianClient
from p2pledger.custodian.patients.index import PeopleTable, Person
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.service.dispatch import CustodianDispatcher
from p2pledger.custodian.staff import registration as staff
from p2pledger.custodian.staff.console_key import console_key
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health.access import log
from p2pledger.health.access.leases import CLOSE
from p2pledger.health.records.commitments import RecordRef, record_handle
from p2pledger.home.home import Home
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Bytes16
from p2pledger.records.audit.access_details import action_of
from p2pledger.records.judge.state_copy import StateCopy, copy_keys
from p2pledger.records.objects.objects import MemoryStore
from p2pledger.records.objects.replicas import Replicas
from p2pledger.records.vault import Vault
from p2pledger.records.vault_service import RecordService
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.links import VaultConnectionPool
from p2pledger.records.wire.service import Caller, vault_port
from p2pledger.records.wire.wire import Answer, FetchRecords, Question
from p2pledger.wallet.keyring import OrganisationWallet
from tests.privacy.harness import addresses
from tests.privacy.harness.chain import Chain
from tests.privacy.harness.machine import HOST, START_S, now_s
from tests.privacy.harness.resources import Resource
from tests.privacy.oracle.consents import EXPIRY_S
from tests.privacy.oracle.readers import STAFF, Employee
from tests.privacy.oracle.transcript import Detail, Line


def set_read_only(path: Path, *, is_read_only: bool) -> None:
    """Make every write to an SQLite file fail, or work again."""
    with closing(sqlite3.connect(path)) as store, store:
        tables = store.execute("SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'")
        for (table,), event in product(tables.fetchall(), ("INSERT", "UPDATE", "DELETE")):
            name = f"no_{event}_{table}"
            refusal = f"CREATE TRIGGER {name} BEFORE {event} ON {table} BEGIN SELECT RAISE(FAIL, 'full'); END"
            store.execute(refusal if is_read_only else f"DROP TRIGGER IF EXISTS {name}")


class Custodian:
    def __init__(self, site: str, home: Home, chain: Chain, folder: Path) -> None:
        self.site, self.home, self.chain, self._folder = site, home, chain, folder
        self.organisation = home.card.organisation
        self.wallet = OrganisationWallet.load(self.organisation, home.layout.office)
        self.address = VaultAddress(home.card.name, HOST, addresses.CUSTODIAN_PORTS[site], home.card.node)
        folder.mkdir(mode=0o700)
        self.tables = Tables(folder / "office.db", self.wallet.custodian)
        self.vault = Vault(MemoryStore(), self.wallet.custodian.box, withheld=folder / "withheld")
        self._is_read_only = False
        self.write_staff_list(STAFF)

    async def start(self, nursery: trio.Nursery, nodes: Sequence[Node], own: Collection, partners: Collection) -> None:
        """Serve the gateways with these keys, and do the service's background work."""
        self.client = CustodianClient(
            VaultConnectionPool(nursery, self.chain.chain, console_key(self.wallet.custodian)),
            self.address,
            self.organisation,
        )
        self.start_again = partial(nursery.start, self._run, nodes, own, partners)
        await self.start_again()

    async def kill(self) -> None:
        self._running.cancel()
        await self._ended.wait()

    async def _run(self, *given: Collection, task_status: trio.TaskStatus) -> None:
        self._ended = trio.Event()
        async with trio.open_nursery() as nursery:
            self._running = nursery.cancel_scope
            await self._serve(nursery, *given)
            task_status.started()
        self._ended.set()

    async def _serve(self, nursery: trio.Nursery, nodes: Sequence[Node], own: Collection, partners: Collection) -> None:
        chain, node_key, folder = self.chain, self.home.keys.node, self._folder
        nodes = sorted(nodes, key=lambda one: one.key != self.home.card.node)
        links = Links(nursery, chain.chain, nodes, self.wallet.account)
        self.ledger = TrustedLedger(chain.founding, links, self.wallet.account, ClientTimeouts(), now_s)
        keys, mark = copy_keys(bytes(32), chain.chain), chain.validators[chain.homes.index(self.home)].last_change
        self.ledger.copy = StateCopy(folder / "copy.db", keys, self.ledger.connections, last_change=mark)
        nursery.start_soon(self.ledger.copy.follow)
        replicas = Replicas(self.vault.store, [], node_key, chain.chain, 1, self.vault.can_open)
        own = {*own, AccountKey(console_key(self.wallet.custodian).public)}
        files = (folder / "office.db", folder / "labels", folder / "staff.csv", own, folder / "emergency")
        self.service = CustodianDispatcher(lambda: self.ledger, lambda: self.wallet, self.vault, replicas, *files)

        async def answer(caller: Caller, question: Question) -> Answer:
            if isinstance(question, FetchRecords):
                judge = self.service.restricted(chain.judge_release, caller)
                return await RecordService(self.vault, replicas, judge, lambda *_: None).fetch(caller.key, question)
            return await self.service.answer(caller, question)

        port = vault_port(node_key, self.home.card.certificate, chain.chain, {}, answer, {*own, *partners})
        await nursery.start(port.serve, HOST, self.address.port)
        nursery.start_soon(self.service.patients.send_always)
        nursery.start_soon(self.service.staff.check_always)
        nursery.start_soon(self.service.staff.retry_deferred_forever)

    def set_read_only(self, *, is_read_only: bool) -> None:
        """Make every write to the database fail, or work again."""
        if is_read_only != self._is_read_only:
            self._is_read_only = is_read_only
            set_read_only(self._folder / "office.db", is_read_only=is_read_only)

    def write_staff_list(self, listed: Mapping[str, Employee] | None) -> None:
        """Write the list, or with None the empty file that a failed export leaves."""
        end = datetime.fromtimestamp(START_S + EXPIRY_S, UTC).isoformat()
        rows = [f"{name},{x.role},{end * x.expires},{x.emergency},{x.status}" for name, x in (listed or {}).items()]
        lines = ["subject,role,until,emergency,status", "gateway,clerk,,,active", *rows]
        (self._folder / "staff.csv").write_text("" if listed is None else "\n".join(lines) + "\n")

    def staff_ids(self) -> dict[str, bytes]:
        """Return the ledger ids of those who have signed in."""
        return {
            name.decode(): decode(staff.Enrolled, data, len(data)).did for name, data in self.tables.all(staff.TABLE)
        }

    # Patients

    def list_patient(self, system: str, name: str, custodian: "Custodian", pid: bytes) -> None:
        """Add a row to the identifier table."""
        PeopleTable(self.tables).enter({(system, name): Person(Bytes16(custodian.organisation), Bytes16(pid))})

    def pid(self, chart: str) -> bytes | None:
        found = PeopleTable(self.tables).find(addresses.patients(self.site), chart)
        return None if found is None else found.pid

    def details(self, pid: bytes, readers: dict[bytes, str], vault_ids: dict[str, str]) -> list[Detail]:
        """Return a patient's access details, with the oracle's names for readers and records."""
        names = {made: name for name, made in vault_ids.items()}
        return [
            Detail(
                _seconds(one.time_ms),
                readers.get(one.requestor.did),
                one.purpose,
                action_of(one),
                tuple("/".join(names.get(part, part) for part in name.split("/")) for name in one.records),
                frozenset(map(stem_of, one.access_ids)),
                one.result,
                one.may_name_others,
            )
            for one in AccessDetails(self.tables).of(pid)
        ]

    def lines(self, pid: bytes, readers: dict[bytes, str]) -> list[Line]:
        return [
            Line(
                _seconds(one.time_ms),
                readers.get(one.actor),
                one.purpose,
                one.decision == Code.OK,
                bool(one.sensitive_labels),
                stem_of(one.access_id),
                shown_in_outage_ms(one.access_id) is not None,
            )
            for one in map(log.decode_line, log.lines(pid, self.chain.state))
            if not one.access_id.startswith(CLOSE)
        ]

    # The vault

    async def ingest(self, chart: str, resources: Sequence[Resource]) -> None:
        bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in resources]}
        await self.client.take_in(json.dumps(bundle).encode(), [(chart, self.pid(chart))])

    async def revise(self, chart: str, resource: Resource, earlier: RecordRef) -> RecordRef:
        return (await self.client.revise(json.dumps(resource).encode(), (chart, self.pid(chart)), earlier)).ref

    def stored(self, chart: str) -> list[tuple[str, RecordRef]]:
        """Return the id and the place of each version in a patient's vault."""
        manifests = self.vault.chart(self.pid(chart))
        return [(one.resource_id, RecordRef(each.batch_id, one.index)) for each in manifests for one in each.entries]

    def visit_origins(self) -> dict[RecordRef, RecordRef]:
        """Return the version from which each reduced, relabelled or updated visit in the vault was made."""
        manifests = map(self.vault.manifest, self.vault.batches())
        visits = ((each, one) for each in manifests for one in each.entries if one.resource_type == "Encounter")
        return {each.ref(x.index): ref for each, x in visits if (ref := x.original or each.revisions.get(x.index))}


def _seconds(time_ms: int) -> float:
    """Return a time as the transcript has it, early enough for no rounding to put it after the step that made it."""
    return time_ms / 1000 - START_S - 0.0005


def version_id(place: RecordRef) -> str:
    """Return what FHIR calls the version at this place in a vault."""
    return record_handle(place.batch_id, place.index).hex()
