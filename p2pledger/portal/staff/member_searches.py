"""Let a practitioner search another member's FHIR server from the staff console, through that member's gateway.

The portal acts as the reader's gateway in the protocol of `http/federation_wire.py`, so the reader's organisation needs
no gateway of its own. The practitioner's key stays in the browser, which signs each step and decrypts the records.
"""

from collections.abc import Mapping
from dataclasses import dataclass
from secrets import token_bytes
from typing import Annotated

from msgspec import Meta
from msgspec.structs import replace

from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.purposes import Purpose
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.portal.gateway_client import PortalGateway
from p2pledger.portal.staff.browser_signing import BrowserConnection, BrowserSigner
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.record_requests import REASON_CHARACTERS_MAX, RecordRequests
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.ids import U64, AccountKey, Bytes16, Millis, Signature
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.service.http.federation_wire import (
    CHART_PATH,
    CHART_REPLY,
    FIND_PATH,
    OCTETS,
    PARAMETERS_MAX,
    REPLY_BYTES_MAX,
    TEXT_MAX,
    AskChart,
    AskRecords,
    Cosigned,
    FindPatient,
    Offer,
    PatientFound,
    SealedPage,
)

_ACCESS_MS = 5 * 60_000
_OFFERS_MAX = 3
"""How many offers are tried. If records change while the chain decides, the custodian makes a new offer."""
_Text = Annotated[str, Meta(max_length=TEXT_MAX)]


class MemberSearchForm(Record, frozen=True):
    """A practitioner's search at another member's gateway, as the browser sends it. `AskChart` explains the fields."""

    account: AccountKey
    pid: Bytes16
    purpose: Purpose
    reason: Annotated[str, Meta(max_length=REASON_CHARACTERS_MAX)] | None
    confirmation: str | None
    types: Annotated[tuple[_Text, ...], Meta(min_length=1, max_length=256)]
    parameters: Annotated[tuple[tuple[_Text, _Text], ...], Meta(max_length=PARAMETERS_MAX)]
    count: U64 | None
    sort: _Text | None
    names: tuple[_Text, ...] | None


@dataclass(frozen=True, slots=True)
class MemberGateway:
    """Another member's gateway, as one reader asks it. Its methods raise Unavailable and InvalidInput."""

    gateway: PortalGateway
    signer: BrowserSigner

    async def find(self, request: FindPatient) -> PatientFound:
        """Ask for a patient's pid."""
        status, body = await self.post(FIND_PATH, request)
        if status != 200:
            raise Outage("its FHIR gateway cannot search for the patient")
        return decode(PatientFound, body, REPLY_BYTES_MAX)

    async def post(self, path: str, request: AskChart | FindPatient) -> tuple[int, bytes]:
        """Send a signed request. The status is 200, or 400 if the gateway cannot carry it out."""
        signer, confirmation = self.signer, self.signer.confirmation
        await signer.browser.send("question", request)
        data = await signer.browser.receive(Signature) + encode(request)
        if confirmation is not None and confirmation.signer is not None:
            chain, question = signer.employer.ledger().founding.chain, encode(Cosigned(confirmation.signer, data))
            data = await signer.confirmations.cosigned_question(confirmation, chain, question)
        headers = {"Content-Type": OCTETS, "Authorization": f"Reader {signer.account.hex()}"}
        status, body = await self.gateway.post(path, headers, data)
        if status in (401, 403, 404, 405):
            raise Outage("its FHIR gateway does not admit your organisation's staff; tell your operator")
        if status not in (200, 400):
            raise Outage("its FHIR gateway cannot answer at present; try again, or tell your operator")
        return status, body


@dataclass(frozen=True, slots=True)
class MemberSearches:
    """Handles the searches of one organisation's practitioners at other members' gateways."""

    requests: RecordRequests
    gateways: Mapping[bytes, PortalGateway]

    async def serve(self, person: SignedIn, browser: BrowserConnection) -> None:
        """Handle one search, and send its status and encrypted page. Raises InvalidInput, Refused and Unavailable."""
        form, employer = await browser.receive(MemberSearchForm), self.requests.employer
        await self.requests.require_entitled(person, form.account, form.purpose, form.reason)
        custodian = (await employer.patient(form.pid.hex())).organisation
        if custodian not in self.gateways:
            raise Outage("this server does not know its FHIR gateway; your operator names it in --member-gateway")
        confirmation = await self.requests.confirmation_for(person, form, form.pid)
        signer = BrowserSigner(
            employer, self.requests.confirmations, browser, form.account, confirmation, self.requests.refusals
        )
        gateway = self.gateways[custodian]
        status, body = await self._search(MemberGateway(gateway, signer), form, custodian)
        await browser.send("answer", status, body, gateway.base.rstrip("/"))

    async def _search(self, gateway: MemberGateway, form: MemberSearchForm, custodian: Bytes16) -> tuple[int, bytes]:
        asked_ms = Millis(self.requests.employer.ledger().time.now_ms())
        search = AskRecords(
            custodian, form.account, form.pid, form.purpose, asked_ms, form.types, form.parameters, count=form.count
        )
        for _ in range(_OFFERS_MAX + 1):
            status, body = await gateway.post(CHART_PATH, AskChart(search, form.sort, form.names))
            if status != 200:
                return status, body
            reply = decode(CHART_REPLY, body, REPLY_BYTES_MAX)
            if isinstance(reply, SealedPage):
                return 200, reply.data
            slips = await self._accept(gateway.signer, form, reply.offer, custodian)
            if slips is None:
                return 403, b""
            search = replace(search, note=reply.offer.note, slips=slips)
        raise Outage("its records keep changing while they are being read; try again")

    async def _accept(
        self, signer: BrowserSigner, form: MemberSearchForm, offer: Offer, custodian: bytes
    ) -> tuple[tuple[Bytes16, str], ...] | None:
        """Have the chain decide on an offer. Return the statements of emergency accesses, or None if all is denied."""
        slips, is_allowed = [], False
        for offered in offer.requests:
            # An emergency request that is offered without a reason is meant to be denied.
            reason = None if offered.reason_commit is None else form.reason
            statement = AccessStatement(offered.access_id, token_bytes(SALT_BYTES), (), reason)
            is_allowed |= await signer.request_access(self._own_request(form, offered, statement), statement, custodian)
            if reason is not None:
                slips.append((offered.access_id, statement.dump()))
        return tuple(slips) if is_allowed else None

    def _own_request(self, form: MemberSearchForm, offered: AccessRequest, statement: AccessStatement) -> AccessRequest:
        """Return the request that our reader signs. Only the description of the records comes from the offer."""
        employer, reason = self.requests.employer, statement.reason
        return replace(
            offered,
            organisation=employer.wallet().organisation,
            pid=form.pid,
            purpose=form.purpose,
            not_after_ms=Millis(employer.ledger().time.now_ms() + _ACCESS_MS),
            reason_commit=None if reason is None else commit(statement.salt, "text/plain", reason.encode()),
        )
