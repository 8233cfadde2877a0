"""Serve the HTTP API of the staff consoles.

Every call is a POST or a WebSocket, because only those carry the Origin header that protects against other sites.
"""

import dataclasses
import time
import traceback
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, TypeAlias, TypeVar

import msgspec
import structlog
import trio
from msgspec import Meta
from starlette.requests import HTTPConnection, Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

from p2pledger.custodian.naming.naming import STAFF_SERVER, check_at_start, require_sign_in
from p2pledger.custodian.patients.shared_identities import SharedIdentities
from p2pledger.custodian.staff.identity_rows import StaffDevice
from p2pledger.moved import names_of
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.bodies import BODY_BYTES_MAX, read_body
from p2pledger.portal.staff.browser_signing import BrowserConnection
from p2pledger.portal.staff.chart_locator import ChartLocator
from p2pledger.portal.staff.chart_lookup import ChartLookup, FindCall, GatewayCall
from p2pledger.portal.staff.confirmation_calls import ConfirmationCalls
from p2pledger.portal.staff.confirmations import Confirmations
from p2pledger.portal.staff.desk import DeskConsole
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.errors import FactorNeeded, Outage
from p2pledger.portal.staff.member_searches import MemberSearches
from p2pledger.portal.staff.officer.calls import require_officer
from p2pledger.portal.staff.officer_documents import DocumentFormat, OfficerDocuments
from p2pledger.portal.staff.offline_notes import OfflineNotes
from p2pledger.portal.staff.open_emergencies import OpenEmergencies
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.own_notes import OwnNotes
from p2pledger.portal.staff.patient_calls import PatientCalls
from p2pledger.portal.staff.patient_names import PatientNames
from p2pledger.portal.staff.proxy_desk import ProxyDesk
from p2pledger.portal.staff.record_requests import RecordRequests
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.portal.staff.session_store import SignIns, open_session_store
from p2pledger.portal.staff.sessions import SignedOut, StaffSessions
from p2pledger.portal.staff.sign_in import CodeFlow, SignedIn
from p2pledger.portal.staff.visits import Visits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import (
    Code,
    InvalidInput,
    P2PLedgerError,
    PeerFault,
    Refused,
    Rejected,
    StoreError,
    Unavailable,
)
from p2pledger.records.audit.csv_table import separator_for
from p2pledger.records.vault import Vault
from p2pledger.records.wire.connection import VaultAddress
from p2pledger.records.wire.naming_wire import SignIn
from p2pledger.service.database.errors import StoreUnavailable, StoreUnreachable
from p2pledger.service.http.health import health_routes

T = TypeVar("T")
CLOSE_WAIT_S = 5.0
REQUEST_S_MAX = 120.0
_NO_STORE = {"cache-control": "no-store"}
_Key = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
_Id = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]
_Authenticate: TypeAlias = Callable[[HTTPConnection], Awaitable[SignedIn]]
_Call: TypeAlias = Callable[[SignedIn, Request], Awaitable[object]]
_Conversation: TypeAlias = Callable[[SignedIn, BrowserConnection], Awaitable[None]]

log = structlog.get_logger()


class _Text(msgspec.Struct, frozen=True):
    text: str


class _OwnDevice(msgspec.Struct, frozen=True):
    account: _Key


class _Device(msgspec.Struct, frozen=True):
    subject: str
    account: _Key


class _Access(msgspec.Struct, frozen=True):
    account: _Key
    pid: _Id
    access: _Id


class _Accounting(msgspec.Struct, frozen=True):
    account: _Key
    patient: str
    form: DocumentFormat


@dataclass(frozen=True, slots=True)
class StaffRoutes:
    """The routes of one staff server, and the handlers for devices, charts, documents and operators."""

    sessions: StaffSessions
    devices: StaffDevices
    requests: RecordRequests
    charts: ChartLookup
    locator: ChartLocator
    documents: OfficerDocuments
    examine: Callable[[], Mapping[str, object]]
    """Blocks, and returns what `p2pledger doctor --output json` prints."""
    portal: str | None = None
    """The URL of the patients' portal, to which the consoles' QR codes lead."""
    _doctor_limiter: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(1))

    async def check_naming(self, *, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED) -> None:
        """Raise ConfigError if this server's sign-in would give staff new identities. Start it before serving."""
        party, tables = self.sessions.flow.party, self.sessions.employer.tables
        check = partial(require_sign_in, tables, STAFF_SERVER, SignIn(party.issuer, party.subject_claim))
        await check_at_start(check, task_status=task_status)

    def all(self, further: Mapping[str, _Call] | None = None) -> list[BaseRoute]:
        """Return the routes for `portal_app`, with `further` calls behind the same sign-in."""
        employer, session = self.sessions.employer, self.sessions.active_person
        desk, visits = DeskConsole(employer, self.documents.vault), Visits(employer, self.requests.vaults)
        calls = {
            "device": self._device,
            "shift": self._shift,
            **PatientCalls(self.devices, desk, visits, ProxyDesk(desk, self.requests.vaults)).all(),
            **ConfirmationCalls(self.charts).all(),
            "gateway": self._gateway,
            "names": self._names,
            "reason": self._reason,
            "accounting": self._accounting,
            "doctor": self._doctor,
            "devices": self._devices,
            "approve": self._approve,
            "end": self._end,
            **(further or {}),
        }
        conversations: dict[str, _Conversation] = {
            "ask": self.requests.serve,
            "locate": self.locator.serve,
            "find-stranger": self.locator.serve_stranger,
            "member-search": MemberSearches(self.requests, self.charts.member_gateways).serve,
        }
        return [
            *health_routes(self.sessions.sign_ins.store),
            *self.sessions.routes(),
            Route("/staff/sign-out", self._sign_out, methods=["POST"]),
            *(self._post(name, session, one) for name, one in calls.items()),
            *(self._socket(name, session, one) for name, one in conversations.items()),
            self._post("me", self.sessions.person_in_emergency, self._me),
            self._post("find-patient", self.sessions.person_in_emergency, self._find_patient),
            self._socket("offline-note", self.sessions.person_in_emergency, OfflineNotes(self.charts).serve),
        ]

    def _post(self, name: str, authenticate: _Authenticate, call: _Call) -> Route:
        return Route(f"/staff/{name}", partial(self._answer, authenticate, call), methods=["POST"])

    def _socket(self, name: str, authenticate: _Authenticate, serve: _Conversation) -> WebSocketRoute:
        return WebSocketRoute(f"/staff/{name}", partial(self._converse, authenticate, serve))

    async def _answer(self, authenticate: _Authenticate, call: _Call, request: Request) -> Response:
        try:
            with trio.fail_after(REQUEST_S_MAX):
                found = await call(await authenticate(request), request)
        except (SignedOut, P2PLedgerError, trio.TooSlowError) as error:
            status, message = _error_response(error)
            return Response(message, status, _NO_STORE, "text/plain")
        except Exception as error:  # The message could be personal, so only the type and the place are logged.
            place = traceback.extract_tb(error.__traceback__)[-1]
            where = f"{place.filename}:{place.lineno}"
            log.error("staff_call_failed", call=request.url.path, error=type(error).__name__, where=where)
            return Response(
                "the server has failed; your operator finds the cause in its log", 500, _NO_STORE, "text/plain"
            )
        if isinstance(found, bytes):
            return Response(found, headers=_NO_STORE, media_type="application/octet-stream")
        return JSONResponse(found, headers=_NO_STORE)

    # Everybody

    async def _me(self, person: SignedIn, request: Request) -> object:
        return await self.sessions.employer.tables.despite_outage(partial(self._describe, person))

    async def _describe(self, person: SignedIn) -> object:
        employer, is_operator = self.sessions.employer, person.subject in self.sessions.operators
        try:
            employee = await employer.employee(person.subject)
        except P2PLedgerError:  # An operator must still be able to sign in and see what is wrong.
            if not is_operator:
                raise
            employee = None
        return {
            "subject": person.subject,
            "name": person.name,
            "organisation": employer.wallet().organisation.hex(),
            "cosigner": employer.wallet().account.public.hex(),
            "role": None if employee is None else employee.role,
            "portal": self.portal,
            "isOperator": is_operator,
            "isEmergencyOnly": person.is_emergency_only,
            "mayBreakGlass": employee is not None and employee.emergency is not None,
            "hasFreshFactor": person.has_fresh_factor(time.time()),
            "devices": [_device_json(one) for one in await self.devices.of(person.subject)],
        }

    async def _sign_out(self, request: Request) -> Response:
        response = await self._answer(self.sessions.person_in_emergency, self._end_session, request)
        if response.status_code != 403:  # Even without the database, the next person must not find a session.
            self.sessions.delete_cookies(response)
        return response

    async def _end_session(self, person: SignedIn, request: Request) -> None:
        if not person.is_emergency_only:
            await self.requests.confirmations.end_given_by(person.subject)
            await self.sessions.sign_out(request)

    async def _device(self, person: SignedIn, request: Request) -> None:
        employee = await self.sessions.employer.employee(person.subject)
        if employee is None:
            raise Rejected(Code.E_ROLE, "the staff list gives you no role")
        await self.devices.request_approval(person, employee.role, (await read_body(request, _Text)).text)

    # Practitioners

    async def _shift(self, person: SignedIn, request: Request) -> None:
        await self.devices.admit_for_shift(person, bytes.fromhex((await read_body(request, _OwnDevice)).account))

    async def _find_patient(self, person: SignedIn, request: Request) -> object:
        call = await read_body(request, FindCall)
        find = partial(self.charts.find, person, call)
        try:
            return await (self.sessions.employer.tables.despite_outage(find) if call.purpose == "BTG" else find())
        except Unavailable as error:
            raise _for_practitioners(error) from error

    async def _gateway(self, person: SignedIn, request: Request) -> bytes:
        return await self.charts.read(person, await read_body(request, GatewayCall))

    async def _converse(self, authenticate: _Authenticate, serve: _Conversation, socket: WebSocket) -> None:
        await socket.accept()
        browser = _Socket(socket)
        with suppress(WebSocketDisconnect):
            try:
                with trio.fail_after(REQUEST_S_MAX):
                    await serve(await authenticate(socket), browser)
            except (SignedOut, P2PLedgerError, trio.TooSlowError) as error:
                await browser.send("failed", *_error_response(_for_practitioners(error)))
            else:
                await browser.send("done")
            await browser.close_gracefully()

    # Privacy officers

    async def _require_officer(self, person: SignedIn, account: str) -> None:
        await require_officer(self.sessions.employer, self.devices, person, account)

    async def _names(self, person: SignedIn, request: Request) -> object:
        await self._require_officer(person, (await read_body(request, _OwnDevice)).account)
        return {one.did.hex(): one.name for one in await self.devices.all() if one.state != "waiting"}

    async def _reason(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _Access)
        await self._require_officer(person, body.account)
        for statement in await self.documents.access_statements(bytes.fromhex(body.pid)):
            if statement.access_id.hex() == body.access:
                await SearchLog(self.sessions.employer).add(person, "AuditEvent", [bytes.fromhex(body.pid)])
                return {"salt": statement.salt.hex(), "reason": statement.reason}
        return None

    async def _accounting(self, person: SignedIn, request: Request) -> bytes:
        body = await read_body(request, _Accounting)
        await self._require_officer(person, body.account)
        separator = separator_for(request.headers.get("accept-language", ""))
        document, employer = await self.documents.accounting(body.patient, body.form, separator), self.sessions.employer
        await SearchLog(employer).add(
            person, f"$accounting {body.patient}", [(await employer.patient(body.patient)).did]
        )
        return document

    # Operators

    def _require_operator(self, person: SignedIn) -> None:
        if person.subject not in self.sessions.operators:
            raise Rejected(Code.E_ROLE, "only operators named with --operator may do this")

    async def _doctor(self, person: SignedIn, request: Request) -> object:
        self._require_operator(person)
        report = await trio.to_thread.run_sync(self.examine, limiter=self._doctor_limiter)
        # `doctor` does not know a gateway that only this server's --gateway names.
        if (gateway := self.charts.gateway) is None or await gateway.is_answering():
            return report
        silent = {"member": gateway.base, "reason": "the consoles' FHIR gateway does not answer", "remedy": "start it"}
        findings = report.get("findings")
        return {**report, "findings": [*(findings if isinstance(findings, list | tuple) else ()), silent]}

    async def _devices(self, person: SignedIn, request: Request) -> object:
        self._require_operator(person)
        return [_device_json(one) for one in await self.devices.all() if one.state != "ended"]

    async def _approve(self, person: SignedIn, request: Request) -> None:
        self._require_operator(person)
        device = await read_body(request, _Device)
        await self.devices.approve(device.subject, bytes.fromhex(device.account), person.subject)

    async def _end(self, person: SignedIn, request: Request) -> None:
        self._require_operator(person)
        device = await read_body(request, _Device)
        await self.devices.end(device.subject, bytes.fromhex(device.account), person.subject)
        await self.sessions.end_all(device.subject)  # A lost device also has a session cookie.
        await self.requests.confirmations.end_given_by(device.subject)


@dataclass(frozen=True, slots=True)
class ChartNetwork:
    """What a staff server needs, besides vaults and its own gateway, to put a patient's whole chart together."""

    gateways: Mapping[bytes, PortalGateway] = field(default_factory=dict)
    """The gateways of other members, by their ids."""
    shared_systems: Collection[str] = ()
    """The identifier systems by which other members are asked for a patient."""
    notes: OwnNotes = field(default_factory=OwnNotes)


def staff_routes(
    employer: Employer,
    flow: CodeFlow,
    operators: Collection[str],
    vaults: Mapping[bytes, VaultAddress],
    own: Vault,
    examine: Callable[[], Mapping[str, object]],
    portal: str | None = None,
    gateway: PortalGateway | None = None,
    font: Path | None = None,
    network: ChartNetwork | None = None,
) -> StaffRoutes:
    """Build a staff server's routes. `vaults` are the custodians' services by organisation, and `own` is our vault."""
    employer = dataclasses.replace(employer, gateway=gateway)
    devices, network = StaffDevices(employer), network or ChartNetwork()
    store = open_session_store(employer.tables.location, employer.wallet().custodian)
    sessions = StaffSessions(flow, employer, operators, SignIns(store, flow.party.realm))
    requests = RecordRequests(employer, devices, vaults, Confirmations(store), OpenEmergencies(store), network.notes)
    charts = ChartLookup(requests, PatientNames(own), gateway, network.gateways)
    organisation = employer.wallet().organisation
    identities = SharedIdentities(employer.tables, own, organisation, network.shared_systems, employer.ledger)
    documents = OfficerDocuments(employer, devices, own, font)
    locator = ChartLocator(charts, identities)
    return StaffRoutes(sessions, devices, requests, charts, locator, documents, examine, portal)


@dataclass(frozen=True, slots=True)
class _Socket:
    """A WebSocket that carries messages in the ledger's own encoding."""

    socket: WebSocket

    async def send(self, kind: str, *fields: object) -> None:
        await self.socket.send_bytes(encode((kind, *fields)))

    async def receive(self, kind: type[T]) -> T:
        message = await self.socket.receive()
        if message["type"] == "websocket.disconnect":
            raise WebSocketDisconnect
        return decode(kind, message.get("bytes") or b"", BODY_BYTES_MAX)

    async def close_gracefully(self) -> None:
        """Wait for the browser to close first. Firefox loses our last message if it writes to a closed socket."""
        with trio.move_on_after(CLOSE_WAIT_S):
            while (await self.socket.receive())["type"] != "websocket.disconnect":
                pass
            return
        await self.socket.close()


def _device_json(device: StaffDevice) -> dict[str, object]:
    who = {"subject": device.subject, "name": device.name, "role": device.role, "state": device.state}
    return {**who, "account": device.account.hex(), "id": device.did.hex(), "askedMs": device.asked_ms}


def _for_practitioners(error: Exception) -> Exception:
    """Log the failure of a vault or a node, whose message has internal addresses, and return a plain one instead."""
    if isinstance(error, Outage | StoreError) or not isinstance(error, Unavailable | PeerFault | trio.TooSlowError):
        return error
    log.warning("chart_source_failed", error=str(error) or type(error).__name__)
    return Outage("its vault service or the ledger is unavailable; try again, or tell your operator")


def _error_response(error: Exception) -> tuple[int, str]:
    """Return the HTTP status and the message for an error."""
    match error:
        case SignedOut():
            return 401, "you are not signed in"
        case FactorNeeded():
            return 428, error.detail
        case Rejected():
            return 403 if error.code is Code.E_ROLE else 400, error.detail
        case InvalidInput() | Refused():
            return 400, str(error)
        case StoreError():
            log.error("store_failed", error=str(error))
            return 503, _store_advice(error)
        case _:
            return 503, str(error) or f"no answer within {REQUEST_S_MAX:g} seconds"


def _store_advice(error: StoreError) -> str:
    """Say what to do, without the error's own message, which has internal addresses."""
    if isinstance(error, StoreUnreachable):
        return (
            "the database is unavailable; try again in a minute, or tell your operator. To open an emergency note "
            "meanwhile, reload this page and sign in with your second factor"
        )
    if isinstance(error, StoreUnavailable):
        return "the database is busy; try again"
    return "the server cannot use its disk or its database; tell your operator"


__getattr__ = names_of(__name__)
