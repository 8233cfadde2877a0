"""Handle the calls for meeting a patient at the registration desk or in the consulting room.

`routes` authenticates them.
"""

from collections.abc import Awaitable, Callable, Collection
from dataclasses import dataclass
from typing import Annotated, Literal

import msgspec
from msgspec import Meta
from starlette.requests import Request

from p2pledger.custodian.patients.review_desk import FormNeeded, OpenReview
from p2pledger.custodian.staff.identity_rows import StaffDevice
from p2pledger.health.consent.evaluator import CLINICAL_ROLES
from p2pledger.portal.staff.bodies import read_body
from p2pledger.portal.staff.desk import DeskConsole
from p2pledger.portal.staff.devices import StaffDevices
from p2pledger.portal.staff.proxy_desk import ProxyDesk, ProxyForm, WitnessAnswer
from p2pledger.portal.staff.search_log import SearchLog
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.portal.staff.visits import Visits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Signature

_CLERKS = ("clerk",)
_REVIEWS_SHOWN = 50
_Pid = Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


class _FromDevice(msgspec.Struct, frozen=True):
    account: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")]


class _AboutPatient(_FromDevice, frozen=True):
    patient: str


class _Admission(_AboutPatient, frozen=True):
    slip: str


class _CodeRequest(_AboutPatient, frozen=True):
    kind: Literal["claim", "recovery"]


class _Cosigned(_FromDevice, frozen=True):
    draft: str
    signature: Annotated[str, Meta(pattern=r"^[0-9a-f]{128}\Z")]


class _Decision(_FromDevice, frozen=True, rename="camel"):
    pids: tuple[_Pid, _Pid]
    is_same: bool
    document: Annotated[str, Meta(pattern=r"^[0-9a-f]{64}\Z")] | None = None
    """The SHA-256 of the scanned form."""
    warns_first: bool = False
    """Whether a merge that would close a chart is only reported, so that the clerk can confirm it."""


class _ProxyRequest(_FromDevice, frozen=True):
    form: ProxyForm


class _ProxyWithdrawal(_FromDevice, frozen=True):
    id: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


class _Witnessed(_FromDevice, frozen=True):
    answer: WitnessAnswer


class _Visit(_FromDevice, frozen=True):
    secret: Annotated[str, Meta(pattern=r"^[0-9a-f]{32}\Z")]


@dataclass(frozen=True, slots=True)
class PatientCalls:
    """The handlers for the desk and for visits. Each checks the caller's role and device."""

    devices: StaffDevices
    desk: DeskConsole
    visits: Visits
    proxies: ProxyDesk

    def all(self) -> dict[str, Callable[[SignedIn, Request], Awaitable[object]]]:
        """Return the handlers by their paths below /staff/."""
        return {
            "desk/find": self._find,
            "desk/enrol": self._enrol,
            "desk/admit": self._admit,
            "desk/draft": self._draft,
            "desk/issue": self._issue,
            "desk/reviews": self._reviews,
            "desk/decide": self._decide,
            "desk/proxies": self._proxies,
            "desk/ask-witness": self._ask_witness,
            "desk/withdraw-proxy": self._withdraw_proxy,
            "desk/to-witness": self._to_witness,
            "desk/witness": self._witness,
            "visit/begin": self._begin_visit,
            "visit/consents": self._visit_consents,
        }

    async def _require(self, roles: Collection[str], person: SignedIn, body: _FromDevice) -> StaffDevice:
        employee = await self.desk.employer.employee(person.subject)
        if employee is None or employee.role not in roles:
            raise Rejected(Code.E_ROLE, f"this needs the role {' or '.join(sorted(roles))} on the staff list")
        return await self.devices.require_approved(person.subject, bytes.fromhex(body.account), employee.role)

    async def _find(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _AboutPatient)
        await self._require(_CLERKS, person, body)
        found = await self.desk.describe(body.patient)
        shown = [found.pid] if found.pid else [one.pid for one in found.candidates]
        await SearchLog(self.desk.employer).add(person, body.patient, [*map(bytes.fromhex, shown)])
        return msgspec.to_builtins(found)

    async def _enrol(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _AboutPatient)
        await self._require(_CLERKS, person, body)
        await self.desk.enrol(body.patient)

    async def _admit(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _Admission)
        await self._require(_CLERKS, person, body)
        await self.desk.admit(body.patient, body.slip)

    async def _draft(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _CodeRequest)
        draft = self.desk.draft_claim if body.kind == "claim" else self.desk.draft_recovery
        return msgspec.to_builtins(await draft(body.patient, await self._require(_CLERKS, person, body)))

    async def _issue(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _Cosigned)
        clerk = await self._require(_CLERKS, person, body)
        await self.desk.issue(body.draft, clerk, Signature(bytes.fromhex(body.signature)))

    async def _reviews(self, person: SignedIn, request: Request) -> object:
        await self._require(_CLERKS, person, await read_body(request, _FromDevice))
        found = await self.desk.reviews().open_reviews()
        shown = found[:_REVIEWS_SHOWN]
        if shown:
            pids = dict.fromkeys(record.pid for one in shown for record in one.records)
            await SearchLog(self.desk.employer).add(person, "possible duplicates", [*pids])
        return {"total": len(found), "rows": [_review_json(one) for one in shown]}

    async def _decide(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _Decision)
        await self._require(_CLERKS, person, body)
        reviews, (pid, other) = self.desk.reviews(), map(bytes.fromhex, body.pids)
        if body.is_same:
            if body.warns_first and await reviews.would_close_a_chart(pid, other):
                return {"needsForm": False, "closesChart": True}
            await reviews.confirm(pid, other)
            return {"needsForm": False}
        try:
            await reviews.tell_apart(pid, other, person.subject, bytes.fromhex(body.document or "") or None)
        except FormNeeded:
            return {"needsForm": True}
        return {"needsForm": False}

    async def _proxies(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _AboutPatient)
        await self._require(_CLERKS, person, body)
        await SearchLog(self.desk.employer).add(person, body.patient, [await self.desk.require(body.patient)])
        return msgspec.to_builtins(await self.proxies.overview(body.patient))

    async def _ask_witness(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _ProxyRequest)
        await self._require(_CLERKS, person, body)
        pids = [await self.desk.require(number) for number in (body.form.patient, body.form.proxy)]
        await SearchLog(self.desk.employer).add(person, f"proxy request ({body.form.kind})", pids)
        await self.proxies.ask(body.form, person.name)

    async def _withdraw_proxy(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _ProxyWithdrawal)
        await self._require(_CLERKS, person, body)
        await self.proxies.withdraw(bytes.fromhex(body.id))

    async def _to_witness(self, person: SignedIn, request: Request) -> object:
        await self._require(_CLERKS, person, await read_body(request, _FromDevice))
        changes, silent = await self.proxies.to_witness()
        if changes:
            pids = dict.fromkeys(bytes.fromhex(one.pid) for one in changes)
            await SearchLog(self.desk.employer).add(person, "proxy requests to witness", [*pids])
        return {"changes": msgspec.to_builtins(changes), "silent": silent}

    async def _witness(self, person: SignedIn, request: Request) -> None:
        body = await read_body(request, _Witnessed)
        await self._require(_CLERKS, person, body)
        pid, verdict = await self.proxies.witness(body.answer), "signed" if body.answer.document else "declined"
        await SearchLog(self.desk.employer).add(person, f"proxy request {verdict} as witness", [pid])

    async def _begin_visit(self, person: SignedIn, request: Request) -> object:
        await self._require(CLINICAL_ROLES, person, await read_body(request, _FromDevice))
        secret, name = await self.visits.begin(person)
        return {"secret": secret.hex(), "code": encode((secret, name)).hex()}

    async def _visit_consents(self, person: SignedIn, request: Request) -> object:
        body = await read_body(request, _Visit)
        await self._require(CLINICAL_ROLES, person, body)
        return msgspec.to_builtins(await self.visits.consents(person, bytes.fromhex(body.secret)))


def _review_json(review: OpenReview) -> dict[str, object]:
    records = [
        {"pid": one.pid.hex(), "numbers": one.identifiers, "name": one.person.name, "born": one.person.born}
        for one in review.records
    ]
    shared = None if review.identifier is None else review.identifier[1]
    return {"records": records, "reason": review.reason, "shared": shared, "isBinding": review.shares_restrictions}
