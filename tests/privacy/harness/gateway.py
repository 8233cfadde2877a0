"""Start and stop real gateways. This is the only module of the privacy test that imports from the gateway's package."""

import sqlite3
from collections.abc import Awaitable, Callable, Collection, Iterator, Sequence
from contextlib import AbstractContextManager, closing, contextmanager
from dataclasses import asdict
from functools import partial
from pathlib import Path
from unittest.mock import patch

import trio
from starlette.routing import Match, Route

from p2pledger.client.access_marks import stem_of
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Node
from p2pledger.gateway.config import validate_config
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.store import count_entries
from p2pledger.gateway.disclosure.leases.chains import DETAILS
from p2pledger.gateway.folder import Addresses, create
from p2pledger.gateway.patient_gateway import PatientCustodian, PatientGatewaySetup
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.r4 import DELETABLE, MAINTAINABLE
from p2pledger.gateway.serve import run, run_patient_gateway
from p2pledger.gateway.sources.remote import RemoteGateway, RemoteGatewayReader
from p2pledger.gateway.store import spool_location
from p2pledger.gateway.wiring import GatewaySetup, RemoteCustodian
from p2pledger.home.home import load_seed
from p2pledger.home.store_settings import Location
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.ids import AccountKey
from p2pledger.service.database.store import Store
from p2pledger.service.http.portal_wire import PortalAnswer, PortalRead, PortalStaff, SignedPortalRead
from p2pledger.wallet.keyring import Persona
from tests.privacy.harness import addresses
from tests.privacy.harness.custodian import Custodian
from tests.privacy.harness.machine import HOST, PROCESS, Machine, now_s
from tests.privacy.harness.resources import NATIONAL
from tests.privacy.harness.vault_faults import replica_address
from tests.privacy.oracle.readers import SERVICE, Caller, RoleLimits
from tests.privacy.oracle.records import OURS, THEIRS
from tests.privacy.oracle.resource_types import PATIENT_ELEMENTS
from tests.privacy.oracle.state import Settings

WALLET_TOKEN = "the token beside the wallet"
_LEASES = {"none": {"length_s": 0}, "asking": {"trust_s": 0}, "trusting": {}}
_UNUSED = f"{HOST}:1=here"


class GatewayProcess:
    """A gateway that can be started and stopped, as `gateway start` would run it."""

    def __init__(self, machine: Machine, folder: Path, serve: Callable[..., Awaitable[None]]) -> None:
        self._machine, self._folder, self._serve = machine, folder, serve
        self._kill, self._sigterm, self._ended = trio.CancelScope(), trio.Event(), trio.Event()

    async def run(self, task_status: trio.TaskStatus) -> None:
        self._kill, self._ended = trio.CancelScope(), trio.Event()
        PROCESS.set("gateway")
        with self._kill:
            async with trio.open_nursery() as nursery:
                await nursery.start(self._serve)
                await trio.sleep(0.01)  # It registers its key in the background.
                self._sigterm = self._machine.sigterms[-1]
                task_status.started()
        self._ended.set()

    async def stop(self, *, is_kill: bool) -> None:
        """Stop the gateway, unless it is stopped."""
        self._kill.cancel() if is_kill else self._sigterm.set()
        await self._ended.wait()

    def fail_writes(self, outages: Collection[str]) -> None:
        """Make it impossible, or possible again, to add access details to the store, or to add anything."""
        for path in self._folder.glob("gateway.db"):
            with closing(sqlite3.connect(path)) as store, store:
                tables = store.execute(
                    "SELECT name FROM sqlite_master WHERE type = 'table' AND name NOT LIKE 'sqlite%'"
                )
                events = {f"database_{name}": f"INSERT ON {name}" for (name,) in tables.fetchall()}
                events["disk_items"] = f"INSERT ON items WHEN NEW.kind = '{DETAILS}'"
                for name, event in events.items():
                    refusal = (
                        f"CREATE TRIGGER IF NOT EXISTS {name} BEFORE {event} BEGIN SELECT RAISE(FAIL, 'full'); END"
                    )
                    store.execute(refusal if name.partition("_")[0] in outages else f"DROP TRIGGER IF EXISTS {name}")


def create_folder(folder: Path, custodian: Custodian) -> AccountKey:
    """Do what `gateway init` does, and return the key by which vault services know the gateway."""
    site, home = custodian.site, custodian.home
    where = Addresses(addresses.gateway(site), addresses.upstream(site), addresses.ISSUER, _UNUSED, _UNUSED)
    return create(folder, where, home.layout.genesis.read_bytes(), home.card.organisation)


def staff_keys(folder: Path, custodian: Custodian, subject: str) -> Persona:
    """Return the keys that a gateway signs with for a member of staff."""
    return StaffKeys(load_seed(folder / "staff.secret"), custodian.organisation).of(addresses.ISSUER, subject)


def journal_of(folder: Path, custodian: Custodian) -> tuple[int, set[bytes]]:
    """Return how many accesses a gateway has yet to send, and those that it has listed for the privacy officer."""
    keys = StaffKeys(load_seed(folder / "staff.secret"), custodian.organisation).store_keys()
    store = Store(Location(folder / "gateway.db", journal="wal"), keys)
    return count_entries(store), {stem_of(one.access_id) for one in contradictions.load_all(store)}


def hospital_gateway(
    machine: Machine,
    folder: Path,
    settings: Settings,
    nodes: Sequence[Node],
    own: Custodian,
    other: Custodian | None,
    port: int,
) -> GatewayProcess:
    """Return the gateway of one hospital. Ours reads from the other hospital, whose gateway welcomes us."""
    sources = {}
    if other is not None and own.site == THEIRS:
        sources["welcome"] = frozenset({other.organisation})
    elif other is not None and settings.in_vault(THEIRS):
        sources["custodians"] = [RemoteCustodian(THEIRS, other.organisation, other.address, addresses.THEIR_PATIENTS)]
    elif other is not None:
        base = addresses.OLD_GATEWAY if settings.other_is_old else addresses.gateway(THEIRS)
        people, identifiers = ("", (NATIONAL,)) if settings.finds_by_identifier else (addresses.THEIR_PATIENTS, ())
        is_merged, name = settings.mode == "merged", other.home.card.name
        sources["remotes"] = [RemoteGateway(THEIRS, other.organisation, base, people, name, is_merged, identifiers)]
    if settings.has_replica:
        sources["failover_replicas"] = {other.organisation: replica_address(own)}
    config = validate_config(_settings_file(settings, own.site, port), "the privacy test")
    setup = GatewaySetup(folder, config, own.home.founding, own.home.card, nodes, own.address, now_s=now_s, **sources)
    if settings.has_spool:
        Store(spool_location(folder), setup.staff_keys().store_keys()).put("created", {b"": b""})
    return GatewayProcess(machine, folder, partial(run, setup))


def _settings_file(settings: Settings, site: str, port: int) -> dict[str, object]:
    limits = {name: asdict(one) for name, one in settings.limits if site == OURS}
    sizes = {"listed_records": int(settings.is_chart_long), "records": settings.records_max}
    found = {
        "base": addresses.gateway(site),
        "listen": f"{HOST}:{port}",
        "ops_listen": f"{HOST}:{port + 10}",
        "tokens": {"issuer": addresses.ISSUER, "audience": addresses.AUDIENCE},
        "ledger": {"nodes": [_UNUSED], "office": _UNUSED},
        "leases": _LEASES[settings.leases],
        "limits": {name: value for name, value in sizes.items() if value},
        "services": {SERVICE: limits.pop(SERVICE, asdict(RoleLimits())) | {"source": settings.has_source}},
        "roles": limits,
        "portal": True,
        "subscriptions": [addresses.SUBSCRIBER],
    }
    if settings.in_vault(site):
        return found | {"mode": "vault", "vault": {"people": addresses.patients(site)}}
    overlay = {"upstream": addresses.upstream(site), "people": addresses.patients(site)}
    overlay["delete"] = {"types": sorted(PATIENT_ELEMENTS.keys() & DELETABLE)}
    overlay["directory_writes"] = [*MAINTAINABLE]
    if settings.vendor:  # The mocks index at once here, because the oracle allows no delay.
        overlay["server"] = {"profile": settings.vendor, "index_lag_s": 0}
    return found | {"overlay": overlay, "vault": {"merge": settings.mode == "mixed"}}


def wallet_gateway(
    machine: Machine, folder: Path, nodes: Sequence[Node], custodian: Custodian, owner: Persona
) -> GatewayProcess:
    """Return the gateway that a patient runs on her own machine."""

    async def serve(task_status: trio.TaskStatus) -> None:
        custodians = [PatientCustodian(OURS, owner, custodian.address)]
        own = PatientGatewaySetup(WALLET_TOKEN, custodians, nodes, Epochs(custodian.home.founding), folder, now_s)
        await run_patient_gateway(own, addresses.GATEWAY_PORTS[OURS], task_status.started)

    return GatewayProcess(machine, folder, serve)


def portal_request(custodian: Custodian, signer: SigningKey, caller: Caller, purpose: str, target: str) -> bytes:
    """Return the body with which the portal reads for a patient, or for a member of staff."""
    reason = "unconscious" if purpose == "BTG" and caller.gives_reason else None
    factor_s = int(now_s()) if caller.has_second_factor else None
    staff = None if caller.is_patient else PortalStaff(caller.subject, purpose, reason, factor_s)
    read = PortalRead(custodian.organisation, target, int(now_s() + 600) * 1000, staff)
    return encode(SignedPortalRead(read, AccountKey(signer.public), signer.sign(read.to_sign(custodian.chain.chain))))


def portal_answer(data: bytes) -> tuple[int, bytes]:
    answer = decode(PortalAnswer, data, len(data))
    return answer.status, answer.body


@contextmanager
def watching_routes(on_offered: Callable[[str], None], on_used: Callable[[str], None]) -> Iterator[None]:
    """Report each FHIR route that a gateway sets up, and each that a request takes, as `METHOD /path`."""
    make, matches = Route.__init__, Route.matches

    def name(method: str, route: Route) -> str:
        return f"{method} {route.path.removeprefix(addresses.PATH) or '(base)'}"

    def made(route: Route, *arguments: object, **named: object) -> None:
        make(route, *arguments, **named)
        if route.path not in ("/livez", "/readyz", "/metrics", "/checks"):
            for method in (route.methods or {"GET"}) - {"HEAD"}:
                on_offered(name(method, route))

    def matched(route: Route, scope: dict) -> tuple[Match, dict]:
        found = matches(route, scope)
        if found[0] is Match.FULL:
            on_used(name(scope["method"], route))
        return found

    with patch.object(Route, "__init__", made), patch.object(Route, "matches", matched):
        yield


def older_exchange() -> AbstractContextManager[object]:
    """Make our gateway ask the other member as browsers and gateways of release 0.4.0 do, which get no lease."""
    return patch.object(RemoteGatewayReader, "_by_newest_route", lambda _, fetch, message: fetch(message.ask))
