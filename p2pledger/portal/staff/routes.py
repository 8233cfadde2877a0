"""The HTTP API of the staff consoles. Every call is a POST or a WebSocket, because only those carry an
Origin header.
"""

import time
import traceback
from collections.abc import Awaitable, Callable, Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path
from typing import Annotated, TypeVar

import msgspec
import structlog
import trio
from msgspec import Meta
from starlette.requests import Request
from starlette.responses import JSONResponse, Response
from starlette.routing import BaseRoute, Route, WebSocketRoute
from starlette.websockets import WebSocket, WebSocketDisconnect

from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.bodies import BODY_BYTES_MAX, read_body
from p2pledger.portal.staff.chart_lookup import ChartLookup, FindCall, GatewayCall
from p2pledger.portal.staff.desk import DeskConsole
from p2pledger.portal.staff.devices import StaffDevice, StaffDevices
from p2pledger.portal.staff.officer.calls import require_officer
from p2pledger.portal.staff.officer_documents import OfficerDocuments, PaperForm
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.patient_calls import PatientCalls
from p2pledger.portal.staff.patient_names import PatientNames
from p2pledger.portal.staff.record_requests import RecordRequests
from p2pledger.portal.staff.sessions import SignedOut, StaffSessions
from p2pledger.portal.staff.sign_in import CodeFlow, SignedIn
from p2pledger.portal.staff.visits import Visits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Refused, Rejected, StoreError
from p2pledger.records.vault import Vault
from p2pledger.vault.connection import VaultAddress

T = TypeVar("T")
PARTING_S = 5.0
REQUEST_S_MAX = 120.0
_NOT_KEPT = {"cache-control": "no-store"}
_Key = Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]
_Id = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]

log = structlog.get_logger()


class _Text(msgspec.Struct, frozen=True):
    text: str


class _Own(msgspec.Struct, frozen=True):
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
    form: PaperForm


@dataclass(frozen=True, slots=True)
class StaffRoutes:
    """Of one server."""

    sessions: StaffSessions
    devices: StaffDevices
    asking: RecordRequests
    charts: ChartLookup
    papers: OfficerDocuments
    examine: Callable[[], Mapping[str, object]]
    """Blocks, and returns what `p2pledger doctor --output json` prints."""
    portal: str | None = None
    """The URL of the patients' portal, to which the consoles' QR codes lead."""
    _one_examination: trio.CapacityLimiter = field(default_factory=lambda: trio.CapacityLimiter(1))

    def all(
        self, further: Mapping[str, Callable[[SignedIn, Request], Awaitable[object]]] | None = None
    ) -> list[BaseRoute]:
        """Return the routes for `pages_app`, with `further` calls behind the same sign-in."""
        employer = self.sessions.employer
        desk, visits = DeskConsole(employer, self.papers.vault), Visits(employer, self.asking.vaults)
        calls = {
            "me": self._me,
            "sign-out": self._sign_out,
            "device": self._device,
            "shift": self._shift,
            **PatientCalls(self.devices, desk, visits).all(),
            "find-patient": self._find_patient,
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
        posts = [Route(f"/staff/{name}", partial(self._answer, one), methods=["POST"]) for name, one in calls.items()]
        return [*self.sessions.routes(), *posts, WebSocketRoute("/staff/ask", self._ask)]

    async def _answer(self, call: Callable[[SignedIn, Request], Awaitable[object]], request: Request) -> Response:
        try:
            with trio.fail_after(REQUEST_S_MAX):
                found = await call(self.sessions.person(request), request)
        except (SignedOut, P2PLedgerError, trio.TooSlowError) as error:
            status, said = _told(error)
            return Response(said, status, _NOT_KEPT, "text/plain")
        except Exception as error:  # The message could be personal, so only the type and the place are logged.
            place = traceback.extract_tb(error.__traceback__)[-1]
            where = f"{place.filename}:{place.lineno}"
            log.error("staff_call_failed", call=request.url.path, error=type(error).__name__, where=where)
            return Response(
                "the server has failed; your operator finds the cause in its log", 500, _NOT_KEPT, "text/plain"
            )
        if isinstance(found, bytes):
            return Response(found, headers=_NOT_KEPT, media_type="application/octet-stream")
        return JSONResponse(found, headers=_NOT_KEPT)

    # Everybody

    async def _me(self, person: SignedIn, request: Request) -> object:
        employer, is_operator = self.sessions.employer, person.subject in self.sessions.operators
        try:
            employee = await employer.employee(person.subject)
        except P2PLedgerError:  # an operator must get in to see what is wrong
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
            "mayBreakGlass": employee is not None and employee.emergency is not None,
            "hasFreshFactor": person.has_fresh_factor(time.time()),
            "devices": [_shown(one) for one in await self.devices.of(person.subject)],
        }

    async def _sign_out(self, person: SignedIn, request: Request) -> None:
        self.sessions.sign_out(request)

    async def _device(self, person: SignedIn, request: Request) -> None:
        employee = await self.sessions.employer.employee(person.subject)
        if employee is None:
            raise Rejected(Code.E_ROLE, "the staff list gives you no role")
        await self.devices.ask(person, employee.role, (await read_body(request, _Text)).text)

    # Practitioners

    async def _shift(self, person: SignedIn, request: Request) -> None:
        await self.devices.admit_for_shift(person, bytes.fromhex((await read_body(request, _Own)).account))

    async def _find_patient(self, person: SignedIn, request: Request) -> object:
        return await self.charts.find(person, await read_body(request, FindCall))

    async def _gateway(self, person: SignedIn, request: Request) -> bytes:
        return await self.charts.read(person, await read_body(request, GatewayCall))

    async def _ask(self, socket: WebSocket) -> None:
        await socket.accept()
        browser = _Socket(socket)
        with suppress(WebSocketDisconnect):
            try:
                with trio.fail_after(REQUEST_S_MAX):
                    await self.asking.serve(self.sessions.person(socket), browser)
            except (SignedOut, P2PLedgerError, trio.TooSlowError) as error:
                await browser.tell("failed", *_told(error))
            else:
                await browser.tell("done")
            await browser.part()

    # Privacy officers

    async def _require_officer(self, person: SignedIn, account: str) -> None:
        await require_officer(self.sessions.employer, self.devices, person, account)

    async def _names(self, person: SignedIn, request: Request) -> object:
        await self._require_officer(person, (await read_body(request, _Own)).account)
        return {one.did.hex(): one.name for one in await self.devices.all() if one.state != "waiting"}

    async def _reason(self, person: SignedIn, request: Request) -> object:
        asked = await read_body(request, _Access)
        await self._require_officer(person, asked.account)
        for slip in await self.papers.slips(bytes.fromhex(asked.pid)):
            if slip.access_id.hex() == asked.access:
                return {"salt": slip.salt.hex(), "reason": slip.reason}
        return None

    async def _accounting(self, person: SignedIn, request: Request) -> bytes:
        asked = await read_body(request, _Accounting)
        await self._require_officer(person, asked.account)
        return await self.papers.accounting(asked.patient, asked.form)

    # Operators

    def _require_operator(self, person: SignedIn) -> None:
        if person.subject not in self.sessions.operators:
            raise Rejected(Code.E_ROLE, "only operators named with --operator may do this")

    async def _doctor(self, person: SignedIn, request: Request) -> object:
        self._require_operator(person)
        return await trio.to_thread.run_sync(self.examine, limiter=self._one_examination)

    async def _devices(self, person: SignedIn, request: Request) -> object:
        self._require_operator(person)
        return [_shown(one) for one in await self.devices.all() if one.state != "ended"]

    async def _approve(self, person: SignedIn, request: Request) -> None:
        self._require_operator(person)
        device = await read_body(request, _Device)
        await self.devices.approve(device.subject, bytes.fromhex(device.account), person.subject)

    async def _end(self, person: SignedIn, request: Request) -> None:
        self._require_operator(person)
        device = await read_body(request, _Device)
        await self.devices.end(device.subject, bytes.fromhex(device.account), person.subject)
        self.sessions.sign_ins.end_all(device.subject)  # a lost device has a cookie, too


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
) -> StaffRoutes:
    """`vaults`: the services of custodians, by organisation; `own`: the house's records."""
    devices = StaffDevices(employer)
    asking, papers = RecordRequests(employer, devices, vaults), OfficerDocuments(employer, devices, own, font)
    charts = ChartLookup(asking, PatientNames(own), gateway)
    return StaffRoutes(StaffSessions(flow, employer, operators), devices, asking, charts, papers, examine, portal)


@dataclass(frozen=True, slots=True)
class _Socket:
    """Messages in the ledger's own encoding."""

    socket: WebSocket

    async def tell(self, kind: str, *fields: object) -> None:
        await self.socket.send_bytes(encode((kind, *fields)))

    async def hear(self, kind: type[T]) -> T:
        message = await self.socket.receive()
        if message["type"] == "websocket.disconnect":
            raise WebSocketDisconnect
        return decode(kind, message.get("bytes") or b"", BODY_BYTES_MAX)

    async def part(self) -> None:
        """Let the browser hang up first: Firefox loses the last message where its own one meets a closed socket."""
        with trio.move_on_after(PARTING_S):
            while (await self.socket.receive())["type"] != "websocket.disconnect":
                pass
            return
        await self.socket.close()


def _shown(device: StaffDevice) -> dict[str, object]:
    who = {"subject": device.subject, "name": device.name, "role": device.role, "state": device.state}
    return {**who, "account": device.account.hex(), "id": device.did.hex(), "askedMs": device.asked_ms}


def _told(error: Exception) -> tuple[int, str]:
    """Status and sentence."""
    match error:
        case SignedOut():
            return 401, "you are not signed in"
        case Rejected():
            return 403 if error.code is Code.E_ROLE else 400, error.detail
        case InvalidInput() | Refused():
            return 400, str(error)
        case StoreError():
            log.error("store_failed", error=str(error))
            return 503, "the server cannot use its disk; tell your operator"
        case _:
            return 503, str(error) or f"no answer within {REQUEST_S_MAX:g} seconds"
