"""Reading what another house has, for our own staff: its gateway is asked, and our people ask the chain (`house_wire`).

A record is found by its id while its patient's chart is being read: nobody else's log gets a line for it.
"""

from collections import OrderedDict
from collections.abc import Sequence
from dataclasses import dataclass, field
from secrets import token_bytes

import httpx2
from msgspec.structs import replace

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.fhir.inheritance import sources
from p2pledger.fhir.spans import REMARK, ExtractedResource, LeftOut, read
from p2pledger.gateway.access.break_glass import refusal, requester
from p2pledger.gateway.access.decisions import Decisions
from p2pledger.gateway.access.member_directory import MemberDirectory, Practitioner
from p2pledger.gateway.access.precheck import Request, Requester
from p2pledger.gateway.access.query import WHOLE, RecordQuery, Slice, Visible
from p2pledger.gateway.access.timing import DecisionTiming
from p2pledger.gateway.bundles import remarks_of
from p2pledger.gateway.federation.server import OCTETS, PATH
from p2pledger.gateway.federation.wire import (
    HOUSE_REPLY,
    PARAMETERS_MAX,
    REPLY_BYTES_MAX,
    TEXT_MAX,
    AskHouse,
    HousePage,
    HouseReply,
    SealedPage,
    signed_question,
)
from p2pledger.gateway.http.client import post
from p2pledger.gateway.http.errors import DENIED, NEEDS_PATIENT, NO_METHOD, NOT_FOUND, Ended, Fault
from p2pledger.health.consent.contracts import AccessRequest, sign_pop
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Bytes16, Millis

NO_HOUSE = Fault(503, "transient", "The other house does not answer as it should.", retry_s=10)
_NOT_THERE = Fault(
    400, "not-supported", "The other organisation does not support this search. Use fewer or simpler parameters."
)
_INCOMPLETE = "The other organisation reports that these results may be incomplete."
_ACCESS_MS = 60_000
_READ_MS = 15 * 60_000
_NAMES_MAX = 100_000
_OFFERS_MAX = 3
"""Records may change while the chain decides; then there is a new offer."""


@dataclass(frozen=True, slots=True)
class RemoteGateway:
    """Whose gateway is asked."""

    name: str
    organisation: bytes
    base: str
    """The address of its FHIR interface."""
    people: str
    """The system of its patients' ids in our house's table of identifiers."""


@dataclass(frozen=True, slots=True)
class RemoteGatewayReader:
    """Records at another house."""

    house: RemoteGateway
    desk: MemberDirectory
    decisions: Decisions
    http: httpx2.AsyncClient
    pace: DecisionTiming = field(default_factory=DecisionTiming)
    _whose: OrderedDict[tuple[str, str | None, str], tuple[int, str]] = field(default_factory=OrderedDict)
    """(reader, type, id) of what somebody was shown, and of what that refers to: until when, and the patient."""

    async def read(self, enquiry: RecordQuery, *path: str) -> Visible:
        """A record of a chart that the caller is reading; raises NOT_FOUND for all others."""
        resource_type, identifier = path
        who, until_ms, patient = enquiry.caller.subject, enquiry.now_ms, identifier
        if resource_type != "Patient":
            named = ((who, resource_type, identifier), (who, None, identifier))
            until_ms, patient = next((self._whose[name] for name in named if name in self._whose), (0, ""))
        if until_ms >= enquiry.now_ms:
            parameters = () if resource_type == "Patient" else (("_id", identifier),)
            shown = await self.search(enquiry, (resource_type,), patient, parameters, WHOLE)
            if len(shown.items) == 1:
                return shown
        else:
            await self.pace.wait()
        raise Ended(NOT_FOUND)

    async def history(self, enquiry: RecordQuery, *path: str) -> Visible:
        """Other houses are asked for what they have now."""
        raise Ended(NO_METHOD)

    async def shared(
        self, enquiry: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Other houses are asked for charts."""
        raise Ended(NO_METHOD)

    async def across_charts(
        self, enquiry: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Refuse, because another organisation is only asked about one patient."""
        raise Ended(NEEDS_PATIENT)

    async def named(self, enquiry: RecordQuery, identifier: str) -> str | None:
        """Other houses are asked about our patients, by our ids."""
        return None

    async def search(
        self,
        enquiry: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """A patient's records. Raises DENIED where nothing may be seen, and NO_HOUSE."""
        if enquiry.caller.is_patient:  # they ask that house themselves
            raise Ended(DENIED)
        is_too_long = len(parameters) > PARAMETERS_MAX or any(len(value) > TEXT_MAX for _, value in parameters)
        if is_too_long or (parameters and len(resource_types) > 1):
            raise Ended(_NOT_THERE)
        member = await self.desk.member(enquiry.caller)
        asker = requester(enquiry, member, self.desk, _ACCESS_MS)
        pid = await self.desk.pid_at(self.house.organisation, self.house.people, patient)
        if pid is None or not enquiry.is_about(patient):
            await self.pace.wait()
            raise refusal(enquiry, member)
        is_filtered = enquiry.caller.scopes.has_conditions
        wanted = WHOLE if is_filtered else part
        question = AskHouse(
            custodian=Bytes16(self.house.organisation),
            reader=asker.persona.account,
            pid=Bytes16(pid),
            purpose=asker.purpose,
            asked_ms=Millis(enquiry.now_ms),
            types=tuple(resource_types),
            parameters=tuple(parameters),
            start=wanted.start,
            count=wanted.count,
        )
        page = await self._page(enquiry, member, asker, question)
        found, warnings = self._items(page, resource_types)
        items = [item for item in found if enquiry.caller.scopes.show(item.resource)]
        self._remember(enquiry, patient, items)
        shown = part.page(items) if is_filtered else Visible(tuple(items), page.total)
        return Visible(shown.items, shown.total, remarks=remarks_of(warnings), order=shown.order)

    async def _page(
        self, enquiry: RecordQuery, member: Practitioner, asker: Requester, question: AskHouse
    ) -> HousePage:
        """After the chain has allowed what the house offers."""
        secret, reply = BoxKey(token_bytes(32)), await self._asked(asker, question)
        for _ in range(_OFFERS_MAX):
            if isinstance(reply, SealedPage):
                try:
                    return decode(HousePage, secret.open(reply.data), REPLY_BYTES_MAX)
                except InvalidInput as error:
                    raise Ended(NO_HOUSE) from error
            requests = [self._own(asker, question, one, secret, place) for place, one in enumerate(reply.requests)]
            if not (await self.decisions.on(asker, requests, may_wait=False)).places:
                raise refusal(enquiry, member)
            slips = tuple((one.operation.access_id, one.slip.dump()) for one in requests if one.slip is not None)
            reply = await self._asked(asker, replace(question, note=reply.note, slips=slips))
        raise Ended(NO_HOUSE)

    def _own(self, asker: Requester, question: AskHouse, offered: AccessRequest, secret: BoxKey, place: int) -> Request:
        """What our reader signs: what the house says of its records, and nothing else that is not the reader's own."""
        chain, access_id, scope = self.desk.ledger.founding.chain, offered.access_id, offered.scope_commit
        salt, reason = token_bytes(SALT_BYTES), asker.reason
        slip = None if reason is None else AccessStatement(access_id, salt, (), reason.decode())
        operation = replace(
            offered,
            organisation=asker.persona.organisation,
            pid=question.pid,
            purpose=asker.purpose,
            not_after_ms=Millis(asker.not_after_ms),
            reader_eph_x25519=secret.public,
            pop=sign_pop(asker.persona.signing, chain, secret.public, access_id, scope),
            reason_commit=None if reason is None else commit(salt, "text/plain", reason),
        )
        return Request(operation, frozenset({place}), is_foreseen=True, slip=slip)

    async def _asked(self, asker: Requester, question: AskHouse) -> HouseReply:
        """Raises DENIED, NO_HOUSE."""
        data = signed_question(question, asker.persona.signing, self.desk.ledger.founding.chain)
        headers = {"Content-Type": OCTETS, "Authorization": f"Reader {asker.persona.account.hex()}"}
        status, body = await post(self.http, self.house.base + PATH, headers, data, NO_HOUSE)
        if status != 200:
            raise Ended({400: _NOT_THERE, 403: DENIED}.get(status, NO_HOUSE))
        try:
            return decode(HOUSE_REPLY, body, REPLY_BYTES_MAX)
        except InvalidInput as error:
            raise Ended(NO_HOUSE) from error

    @staticmethod
    def _items(page: HousePage, resource_types: Sequence[str]) -> tuple[list[ExtractedResource], list[str]]:
        """Return the records of a page, and a warning if it comes with an OperationOutcome."""
        try:
            seen = [one for data in page.items for one in read([data.decode()])]
        except (InvalidInput, UnicodeDecodeError) as error:
            raise Ended(NO_HOUSE) from error
        items = [one for one in seen if not (isinstance(one, LeftOut) and one.reason == REMARK)]
        if any(not isinstance(one, ExtractedResource) or one.resource_type not in resource_types for one in items):
            raise Ended(NO_HOUSE)
        return [one for one in items if isinstance(one, ExtractedResource)], [_INCOMPLETE] if len(items) < len(
            seen
        ) else []

    def _remember(self, enquiry: RecordQuery, patient: str, items: Sequence[ExtractedResource]) -> None:
        who, until = enquiry.caller.subject, (enquiry.now_ms + _READ_MS, patient)
        for item in items:
            for kind, name in ((item.resource_type, str(item.resource.get("id"))), *sources(item)):
                self._whose[who, kind, name] = until
                self._whose.move_to_end((who, kind, name))
        while len(self._whose) > _NAMES_MAX:
            self._whose.popitem(last=False)
