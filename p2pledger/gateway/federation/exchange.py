"""Carry out one reader's exchange with another member's gateway: its offer, the chain's decision, and its records.

`http/federation_wire.py` describes the steps. `sources/remote.py` decides what to ask for, and uses the records.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field
from functools import partial
from secrets import token_bytes
from typing import TypeVar

import httpx2
import trio
from cachetools import TTLCache
from msgspec.structs import replace

from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN
from p2pledger.gateway.precheck.chart import Request
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.single_flight import SingleFlight
from p2pledger.health.access.leases import is_lease
from p2pledger.health.consent.contracts import AccessRequest, sign_pop
from p2pledger.health.records.commitments import SALT_BYTES, commit
from p2pledger.moved import names_of
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import BoxKey
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32, ChainId, Millis
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.service.http.client import post
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.federation_wire import (
    CANNOT_SEARCH,
    CHART_PATH,
    CHART_REPLY,
    FIND_PATH,
    OCTETS,
    PATH,
    READ_FILE_PATH,
    READ_PATH,
    RECORDS_REPLY,
    REPLY_BYTES_MAX,
    AskChart,
    AskRecords,
    ChartOffer,
    ChartPage,
    FindPatient,
    ListedPage,
    Offer,
    PatientFound,
    ReadChart,
    RecordsPage,
    RecordsRequest,
    cosign_request,
    sign_request,
)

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
_OFFERS_MAX = 5
"""How many offers are tried. A first one logs the visit, and sensitive or changing records take further ones."""
_PATHS = {ReadChart: READ_PATH, AskChart: CHART_PATH, AskRecords: PATH}
_SIGNED_MAX, _SIGNED_S = 10_000, 120


class OldRelease(Exception):
    """Raised if the other gateway lacks a route, because it runs an earlier release."""


class SignedLeases:
    """The leases that this process has signed for one custodian, which offers the same one to concurrent searches."""

    def __init__(self) -> None:
        self.sender = Bytes16(token_bytes(16))
        self._ids, self._flights = TTLCache[bytes, bool](_SIGNED_MAX, _SIGNED_S, trio.current_time), SingleFlight()

    async def once(self, access_id: bytes, submit: Callable[[], Awaitable[object]]) -> None:
        """Return when the chain has decided on a lease. The custodian looks up the decision itself."""
        if access_id not in self._ids:
            try:
                await self._flights.run(access_id, submit)
            except Rejected as error:
                if error.code is not Code.E_DUP:  # A search that was cancelled may have submitted it.
                    raise
            self._ids[access_id] = True


@dataclass(frozen=True, slots=True)
class Exchange:
    """One reader's requests to one gateway. Methods raise RequestError, and OldRelease except for `AskRecords`."""

    http: httpx2.AsyncClient
    base: str
    chain: ChainId
    decisions: Decisions
    requester: Requester
    leases: SignedLeases = field(default_factory=SignedLeases)
    secret: BoxKey = field(default_factory=lambda: BoxKey(token_bytes(32)))
    """The key to which the records are encrypted."""

    async def find(self, message: FindPatient) -> PatientFound:
        """Ask for a patient's pid."""
        body = await self._post(FIND_PATH, message)
        return _decode_reply(lambda: decode(PatientFound, body, REPLY_BYTES_MAX))

    async def ask(self, message: RecordsRequest) -> ChartOffer | ListedPage:
        """Send one request, and return the records, or the offer that has to be accepted first."""
        body = await self._post(_PATHS[type(message)], message)
        return _decode_reply(lambda: self._reply_to(message, body))

    def _reply_to(self, message: RecordsRequest, body: bytes) -> ChartOffer | ListedPage:
        if isinstance(message, AskRecords):
            old = decode(RECORDS_REPLY, body, REPLY_BYTES_MAX)
            if isinstance(old, Offer):
                return ChartOffer(old, should_allow=True)
            return ListedPage(ChartPage(decode(RecordsPage, self.secret.open(old.data), REPLY_BYTES_MAX), (), ()))
        reply = decode(CHART_REPLY, body, REPLY_BYTES_MAX)
        if isinstance(reply, ChartOffer):
            return reply
        if isinstance(message, AskChart):
            return ListedPage(decode(ChartPage, self.secret.open(reply.data), REPLY_BYTES_MAX))
        return decode(ListedPage, self.secret.open(reply.data), REPLY_BYTES_MAX)

    async def accept(
        self, message: RecordsRequest, offer: Offer, ask: Callable[[RecordsRequest], Awaitable[ChartOffer | T]]
    ) -> T | None:
        """Have the chain decide on offers until `ask` returns something else. Return None if it denies the access."""
        search = message if isinstance(message, AskRecords) else message.search
        for _ in range(_OFFERS_MAX):
            if isinstance(message, ReadChart) and message.until_ms and all(map(is_lease, offer.requests)):
                requests = []
                for one in offer.requests:
                    await self.leases.once(one.access_id, partial(self._submit_lease, message, one))
            else:
                key = self.secret.public
                requests = [self._request_from_offer(search, one, key) for one in offer.requests]
                if not (await self.decisions.decide(self.requester, requests, may_wait=False)).places:
                    return None
            slips = tuple((one.operation.access_id, one.statement.dump()) for one in requests if one.statement)
            reply = await ask(with_search(message, replace(search, note=offer.note, slips=slips)))
            if not isinstance(reply, ChartOffer):
                return reply
            offer = reply.offer
        raise RequestError(NO_REMOTE_GATEWAY)

    async def _submit_lease(self, message: ReadChart, offered: AccessRequest) -> None:
        """Sign a lease that the custodian will close. Its key opens no vault, since a lease commits to no records."""
        request = self._request_from_offer(message.search, offered, offered.reader_eph_x25519)
        lease = replace(request.operation, not_after_ms=min(offered.not_after_ms, message.until_ms))
        await self.decisions.decide(self.requester, [Request(lease, request.places, should_allow=True)], may_wait=False)

    def _request_from_offer(self, search: AskRecords, offered: AccessRequest, key: Bytes32) -> Request:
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
            reader_eph_x25519=key,
            pop=sign_pop(requester.keys.signing, self.chain, key, access_id, offered.scope_commit),
            reason_commit=None if reason is None else commit(salt, "text/plain", reason),
        )
        return Request(operation, frozenset({0}), should_allow=True, statement=statement)

    def signed(self, message: RecordsRequest | FindPatient) -> tuple[dict[str, str], bytes]:
        """Return the headers and the body of a request, signed by the reader and by the colleague, if any."""
        keys, colleague = self.requester.keys, self.requester.colleague_signing
        headers = {"Content-Type": OCTETS, "Authorization": f"Reader {keys.account.hex()}"}
        data = sign_request(message, keys.signing, self.chain)
        return headers, data if colleague is None else cosign_request(data, colleague, self.chain)

    async def _post(self, path: str, message: RecordsRequest | FindPatient) -> bytes:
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
    if (status in (404, 405) and path != PATH) or (status == 400 and path in (READ_PATH, READ_FILE_PATH)):
        raise OldRelease
    if status != 200:
        faults = {400: NOT_SUPPORTED, CANNOT_SEARCH: NOT_SUPPORTED, 403: REMOTE_REFUSED, 405: REMOTE_REFUSED}
        raise RequestError(faults.get(status, NO_REMOTE_GATEWAY))


def with_search(message: RecordsRequest, search: AskRecords) -> RecordsRequest:
    """Return a request with another search inside."""
    if isinstance(message, ReadChart):
        return replace(message, ask=replace(message.ask, search=search))
    return replace(message, search=search) if isinstance(message, AskChart) else search


def _decode_reply(read: Callable[[], T]) -> T:
    try:
        return read()
    except InvalidInput as error:
        raise RequestError(NO_REMOTE_GATEWAY) from error


__getattr__ = names_of(__name__)
