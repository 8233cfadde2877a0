"""Carry out one reader's exchange with another member's gateway: its offer, the chain's decision, and its records.

`http/federation_wire.py` describes the steps. `sources/remote.py` decides what to ask for, and uses the records.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from secrets import token_bytes
from typing import TypeVar

import httpx2
from msgspec.structs import replace

from p2pledger.audit.disclosures import AccessStatement
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.contracts import AccessRequest, sign_pop
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.http.client import post
from p2pledger.http.errors import Fault, RequestError
from p2pledger.http.federation_wire import (
    CHART_PATH,
    CHART_REPLY,
    FIND_PATH,
    OCTETS,
    PATH,
    RECORDS_REPLY,
    REPLY_BYTES_MAX,
    AskChart,
    AskRecords,
    ChartOffer,
    ChartPage,
    FindPatient,
    Offer,
    PatientFound,
    RecordsPage,
    SealedPage,
    cosign_request,
    sign_request,
)
from p2pledger.moved import names_of
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import ChainId, Millis

T = TypeVar("T")
NO_REMOTE_GATEWAY = Fault(
    503, "transient", "The other organisation's gateway does not answer as it should.", retry_s=10
)
NOT_SUPPORTED = Fault(
    400, "not-supported", "The other organisation does not support this search. Use fewer or simpler parameters."
)
REMOTE_REFUSED = Fault(403, "forbidden", "The other organisation's gateway refuses this request.")
"""The other gateway refused us, for a reason that has nothing to do with consent.

We are not in its `overlay.welcome`, our clocks differ, or its upstream server forbids the type.
"""
_OFFERS_MAX = 3
"""How many offers are tried. If records change while the chain decides, the custodian makes a new offer."""


class OldRelease(Exception):
    """Raised if the other gateway lacks a route, because it runs an earlier release."""


@dataclass(frozen=True, slots=True)
class Exchange:
    """One reader's requests to one gateway. Methods raise RequestError, and OldRelease except for `AskRecords`."""

    http: httpx2.AsyncClient
    base: str
    chain: ChainId
    decisions: Decisions
    requester: Requester

    async def find(self, message: FindPatient) -> PatientFound:
        """Ask for a patient's pid."""
        body = await self._post(FIND_PATH, message)
        return _decode_reply(lambda: decode(PatientFound, body, REPLY_BYTES_MAX))

    async def offer(self, message: AskChart | AskRecords) -> ChartOffer:
        """Send the first request. It discloses no record, and leaves nothing on the chain."""
        reply = await self._ask(message)
        if isinstance(reply, SealedPage):
            raise RequestError(NO_REMOTE_GATEWAY)
        return reply

    async def accept(self, message: AskChart | AskRecords, offer: Offer) -> ChartPage | None:
        """Have the chain decide on an offer, and fetch the records. Return None if the chain denies the access."""

        async def fetch(again: AskChart | AskRecords, secret: BoxKey) -> ChartOffer | ChartPage:
            reply = await self._ask(again)
            return _decrypt_page(message, reply, secret) if isinstance(reply, SealedPage) else reply

        return await self.accept_with(message, offer, fetch)

    async def accept_with(
        self,
        message: AskChart | AskRecords,
        offer: Offer,
        fetch: Callable[[AskChart | AskRecords, BoxKey], Awaitable[ChartOffer | T]],
    ) -> T | None:
        """Do as `accept` does, with a function that sends the second request and decrypts its reply."""
        search, secret = message.search if isinstance(message, AskChart) else message, BoxKey(token_bytes(32))
        for _ in range(_OFFERS_MAX):
            requests = [
                self._request_from_offer(search, one, secret, place) for place, one in enumerate(offer.requests)
            ]
            if not (await self.decisions.decide(self.requester, requests, may_wait=False)).places:
                return None
            statements = tuple(
                (one.operation.access_id, one.statement.dump()) for one in requests if one.statement is not None
            )
            again = replace(search, note=offer.note, slips=statements)
            reply = await fetch(replace(message, search=again) if isinstance(message, AskChart) else again, secret)
            if not isinstance(reply, ChartOffer):
                return reply
            offer = reply.offer
        raise RequestError(NO_REMOTE_GATEWAY)

    def _request_from_offer(self, search: AskRecords, offered: AccessRequest, secret: BoxKey, place: int) -> Request:
        """Build the access request that our reader signs. Only the description of the records comes from the offer."""
        requester, access_id = self.requester, offered.access_id
        # An offer without a reason is meant to be denied (`without_basis`).
        salt, reason = token_bytes(SALT_BYTES), None if offered.reason_commit is None else requester.reason
        statement = None if reason is None else AccessStatement(access_id, salt, (), reason.decode())
        operation = replace(
            offered,
            organisation=requester.keys.organisation,
            pid=search.pid,
            purpose=requester.purpose,
            not_after_ms=Millis(requester.not_after_ms),
            reader_eph_x25519=secret.public,
            pop=sign_pop(requester.keys.signing, self.chain, secret.public, access_id, offered.scope_commit),
            reason_commit=None if reason is None else commit(salt, "text/plain", reason),
        )
        return Request(operation, frozenset({place}), should_allow=True, statement=statement)

    async def _ask(self, message: AskChart | AskRecords) -> ChartOffer | SealedPage:
        if isinstance(message, AskChart):
            body = await self._post(CHART_PATH, message)
            return _decode_reply(lambda: decode(CHART_REPLY, body, REPLY_BYTES_MAX))
        body = await self._post(PATH, message)
        reply = _decode_reply(lambda: decode(RECORDS_REPLY, body, REPLY_BYTES_MAX))
        return ChartOffer(reply, should_allow=True) if isinstance(reply, Offer) else reply

    def signed(self, message: AskChart | AskRecords | FindPatient) -> tuple[dict[str, str], bytes]:
        """Return the headers and the body of a request, signed by the reader and by the colleague, if any."""
        keys, colleague = self.requester.keys, self.requester.colleague_signing
        headers = {"Content-Type": OCTETS, "Authorization": f"Reader {keys.account.hex()}"}
        data = sign_request(message, keys.signing, self.chain)
        return headers, data if colleague is None else cosign_request(data, colleague, self.chain)

    async def _post(self, path: str, message: AskChart | AskRecords | FindPatient) -> bytes:
        headers, sent = self.signed(message)
        send = partial(post, self.http, self.base + path, headers)
        status, body = await send(sent, NO_REMOTE_GATEWAY)
        # An old gateway refuses `Cosigned` as it does an unsupported search. The plain request tells the two apart.
        if self.requester.colleague_signing is not None and status == 400:
            plain = sign_request(message, self.requester.keys.signing, self.chain)
            if (await send(plain, NO_REMOTE_GATEWAY))[0] != 400:
                raise RequestError(CANNOT_COSIGN)
        require_success(status, path)
        return body


def require_success(status: int, path: str) -> None:
    """Raise OldRelease or RequestError for the status of a failed request to another gateway."""
    if status in (404, 405) and path != PATH:
        raise OldRelease
    if status != 200:
        faults = {400: NOT_SUPPORTED, 403: REMOTE_REFUSED, 405: REMOTE_REFUSED}
        raise RequestError(faults.get(status, NO_REMOTE_GATEWAY))


def _decrypt_page(message: AskChart | AskRecords, sealed: SealedPage, secret: BoxKey) -> ChartPage:
    if isinstance(message, AskChart):
        return _decode_reply(lambda: decode(ChartPage, secret.open(sealed.data), REPLY_BYTES_MAX))
    return ChartPage(_decode_reply(lambda: decode(RecordsPage, secret.open(sealed.data), REPLY_BYTES_MAX)), (), ())


def _decode_reply(read: Callable[[], T]) -> T:
    try:
        return read()
    except InvalidInput as error:
        raise RequestError(NO_REMOTE_GATEWAY) from error


__getattr__ = names_of(__name__)
