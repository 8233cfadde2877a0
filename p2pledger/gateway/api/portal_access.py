"""Let the portal read through the FHIR interface, with a signature in place of an access token.

Patients have a key on the ledger, but no account at the identity provider. Staff have signed in at the staff server,
which holds the organisation's key and vouches for them. After the signature check, the request is an ordinary GET, with
the same consents, limits and logs as any other. A patient's answer is encrypted, so the portal server that relays it
cannot read it.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field, replace
from urllib.parse import unquote

import trio
from starlette.requests import Request
from starlette.responses import PlainTextResponse, Response
from starlette.types import ASGIApp, Message, Receive, Scope, Send

from p2pledger.client.encryption import seal_to
from p2pledger.custodian.patients.directory import TypedNumber
from p2pledger.gateway.config import GatewayConfig
from p2pledger.gateway.hospital_rules import GatewayRules
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import verify
from p2pledger.primitives.errors import Code, InvalidInput, P2PLedgerError, Rejected
from p2pledger.records.wire.judge_wire import ServerPatients
from p2pledger.records.wire.summary_wire import IdentifyPatient, PatientKeyReply
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.portal_wire import (
    ENROL_TARGET,
    LINKS_TARGET,
    ORGANISATION_ITSELF,
    PEOPLE_TARGET,
    PORTAL_BODY_S,
    PORTAL_PATH,
    PORTAL_REQUEST_BYTES_MAX,
    READER_TARGET,
    SOURCES_TARGET,
    VERIFIED_CALLER,
    VERIFIED_COSIGNER,
    CosignedPortalRead,
    PortalAnswer,
    PortalRead,
    SignedPortalRead,
    portal_body,
)

_LIFETIME_MS_MAX = 20 * 60_000
"""A browser signs for ten minutes, and its clock may be ahead."""
_LOOKUPS_MAX = 4
"""Anybody can sign a request, so only a few keys are looked up at a time."""
_APPLICATION = "p2pledger portal"
_NOT_STORED = {"cache-control": "no-store"}


@dataclass(frozen=True, slots=True)
class PortalAccess:
    """Middleware that answers `POST BASE/$portal`, and passes all other requests on."""

    app: ASGIApp
    config: GatewayConfig
    directory: MemberDirectory
    now_s: Callable[[], float]
    rules: GatewayRules
    merged: Sequence[bytes] = ()
    """The reply to `SOURCES_TARGET`."""
    _lookups: trio.Semaphore = field(default_factory=lambda: trio.Semaphore(_LOOKUPS_MAX))

    async def __call__(self, scope: Scope, receive: Receive, send: Send) -> None:
        if scope.get("method") != "POST" or scope["path"] != self.config.path + PORTAL_PATH:
            await self.app(scope, receive, send)
            return
        try:
            with trio.fail_after(self.config.limits.request_s + PORTAL_BODY_S):
                response = Response(await self._answer(Request(scope, receive)), headers=_NOT_STORED)
        except InvalidInput as error:
            response = PlainTextResponse(str(error), 403 if isinstance(error, Rejected) else 400)
        except P2PLedgerError, RequestError, trio.TooSlowError:
            response = PlainTextResponse("the gateway cannot reach its vault service or upstream server", 503)
        await response(scope, receive, send)

    async def _answer(self, request: Request) -> bytes:
        signed = self._verified(await portal_body(request))
        is_for_links = signed.read.target.startswith(LINKS_TARGET)
        if is_for_links and signed.read.staff != ORGANISATION_ITSELF:  # The staff server relays employees' targets.
            raise Rejected(Code.E_ROLE, "only the organisation's own services may ask for merge links")
        # Neither request shows anything to a reader, and a duplicate's ban on emergency access depends on them.
        is_enrolment = signed.read.staff is not None and signed.read.target.startswith(ENROL_TARGET)
        if not (self.config.portal or is_enrolment or is_for_links):
            raise Rejected(Code.E_ROLE, "this gateway does not serve the portal; set portal = true in gateway.toml")
        if signed.read.staff is None:
            return await self._for_patient(request.scope, signed)
        async with self._lookups:
            if signed.account != await self.directory.staff.organisation_key():
                raise Rejected(Code.E_ROLE, "only the gateway's own organisation can vouch for staff")
        if signed.read.target == PEOPLE_TARGET:
            return encode(PortalAnswer(200, self.directory.people.encode()))
        if is_for_links:
            return encode(PortalAnswer(200, encode(await self._linked(signed.read.target.removeprefix(LINKS_TARGET)))))
        if is_enrolment:
            await self._enrol(TypedNumber.parse(unquote(signed.read.target.removeprefix(ENROL_TARGET))))
            return encode(PortalAnswer(204, b""))
        if signed.read.target == SOURCES_TARGET:
            return encode(PortalAnswer(200, encode(tuple(self.merged))))
        if signed.read.target == READER_TARGET:
            return encode(await self._unlimited_reader(self._caller(signed.read, None)))
        return encode(await self._get(request.scope, signed.read, self._caller(signed.read, None)))

    async def _enrol(self, number: TypedNumber) -> None:
        """Enrol the upstream server's patients who have this number, and follow their merge links."""
        if self.directory.enrolment is None:
            return
        if number.pid is None:
            await self.directory.enrolment.enrol_by_number(number.system, number.value)
        elif (patient := await self.directory.patient(number.pid)) is not None:
            await self.directory.merged(patient)

    async def _linked(self, argument: str) -> ServerPatients:
        """Return the upstream server's Patients for some identities, and those linked with them."""
        try:
            data = bytes.fromhex(argument)
        except ValueError as error:
            raise InvalidInput("the identifiers are not hexadecimal") from error
        identities = decode(tuple[tuple[tuple[str, str], ...], ...], data, PORTAL_REQUEST_BYTES_MAX)
        enrolment = self.directory.enrolment
        return ServerPatients(self.directory.people, ()) if enrolment is None else await enrolment.linked(identities)

    async def _unlimited_reader(self, caller: Bearer) -> PortalAnswer:
        """Return the caller's account key, or status 204 unless only the chain can hide records from the caller."""
        try:
            member = await self.directory.member(caller)
        except RequestError:  # The searches that follow report the reason.
            return PortalAnswer(204, b"")
        await self.rules.prepare()
        limits = self.rules.for_reader(caller.subject, member.reader.roles, int(self.now_s() * 1000))
        if limits.types or limits.first_month or member.is_waiting:
            return PortalAnswer(204, b"")
        return PortalAnswer(200, member.keys.account)

    def _verified(self, body: bytes) -> SignedPortalRead:
        signed = decode(SignedPortalRead, body, PORTAL_REQUEST_BYTES_MAX)
        if not verify(signed.account, signed.read.to_sign(self.directory.ledger.founding.chain), signed.signature):
            raise Rejected(Code.E_ROLE, "the request's signature is not valid")
        if isinstance(signed.read, CosignedPortalRead) and signed.read.staff is None:
            raise Rejected(Code.E_ROLE, "only staff can read with a colleague")
        if signed.read.organisation != self.directory.custodian.organisation:
            raise Rejected(Code.E_ROLE, "the request is for another organisation's gateway")
        if not 0 < signed.read.expires_ms - self.now_s() * 1000 <= _LIFETIME_MS_MAX:
            raise Rejected(Code.E_EXPIRED, "the request has expired or lasts too long; check the clocks")
        return signed

    async def _for_patient(self, scope: Scope, signed: SignedPortalRead) -> bytes:
        service = self.directory.custodian
        async with self._lookups:
            owner = await service.links.ask(service.address, IdentifyPatient(signed.account), PatientKeyReply)
        patient = await self.directory.patient(owner.pid)
        if patient is None:  # The upstream server has no chart of this patient.
            return seal_to(owner.box, encode(PortalAnswer(204, b"")))
        return seal_to(owner.box, encode(await self._get(scope, signed.read, self._caller(signed.read, patient))))

    def _caller(self, read: PortalRead, patient: str | None) -> Bearer:
        staff = read.staff
        return Bearer(
            issuer=self.config.tokens.issuer,
            subject=f"Patient/{patient}" if staff is None else staff.subject,
            scopes=Scopes.parse("patient/*.rs" if staff is None else "user/*.rs"),
            patient=patient,
            is_patient=staff is None,
            purpose=None,
            ends_s=read.expires_ms / 1000,
            second_factor_s=None if staff is None else staff.second_factor_s,
            application=_APPLICATION,
        )

    async def _get(self, scope: Scope, read: PortalRead, caller: Bearer) -> PortalAnswer:
        """Run the signed read as a GET request of this caller, and collect the response."""
        relative, _, query = read.target.partition("?")
        path = f"{self.config.path}/{relative}"
        # The limit on one caller's concurrent requests goes by the Authorization header.
        headers = {"accept": "application/fhir+json", "authorization": f"Portal {caller.subject}"}
        if read.staff is not None:
            headers["purpose-of-use"] = read.staff.purpose
            if read.staff.reason is not None:
                headers["break-glass-reason"] = read.staff.reason
        inner = {
            **scope,
            "method": "GET",
            "path": path,
            "raw_path": path.encode(),
            "query_string": query.encode(),
            "headers": [(name.encode(), value.encode()) for name, value in headers.items()],
            VERIFIED_CALLER: caller,
        }
        if isinstance(read, CosignedPortalRead):
            other = read.colleague
            inner[VERIFIED_COSIGNER] = replace(
                caller, subject=other.subject, patient=other.patient, second_factor_s=other.second_factor_s
            )
        unread: list[Message] = [{"type": "http.request"}]
        sent: list[Message] = []

        async def receive() -> Message:
            return unread.pop() if unread else await trio.sleep_forever()

        async def send(message: Message) -> None:
            sent.append(message)

        await self.app(inner, receive, send)
        return PortalAnswer(sent[0]["status"], b"".join(one.get("body", b"") for one in sent))
