"""Check that a request comes from a reader at one of the members that may read here, or from a patient's proxy."""

from dataclasses import dataclass

from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent import proxies
from p2pledger.health.consent.evaluator import Reader
from p2pledger.health.identity.directory import Identity
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.readers import reader_with_key
from p2pledger.records.wire.custodian_wire import ReaderReply
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import AskRecords, FindPatient
from p2pledger.wallet.keyring import PersonKeys

_OFFER_MS = 60_000
_CLOCK_SKEW_MS = 120_000
"""The largest accepted difference between the clocks of two members."""
_DUMMY_KEY = SigningKey(bytes(32))
"""A dummy key that signs the requests in an offer. The reader signs them again with the real key."""


@dataclass(frozen=True, slots=True)
class Guests:
    """Identifies the readers from the members in `overlay.welcome`, and the proxies who use the portal."""

    directory: MemberDirectory
    welcome: frozenset[bytes]
    admits_proxies: bool = False
    trust_s: float = 0
    """How old the copy of the state may be when it says who a reader is."""

    async def requester(self, request: AskRecords | FindPatient, colleague: AccountKey | None = None) -> Requester:
        """Return the reader as the chain knows them. Raise DENIED, whatever the reason, if they may not read here."""
        now_ms = self.directory.ledger.time.now_ms()
        is_ours = request.custodian == self.directory.custodian.organisation
        if not is_ours or abs(now_ms - request.asked_ms) > _CLOCK_SKEW_MS:
            raise RequestError(DENIED)
        if isinstance(request, AskRecords) and (proxy := await self._proxy(request)) is not None:
            keys = PersonKeys(proxy.organisation, proxy.did, _DUMMY_KEY, BoxKey(bytes(32)))
            reader = Reader(proxy.did, proxy.organisation, (), (), False, False)
            return Requester(keys, reader, request.purpose, now_ms + _OFFER_MS, guest_key=request.reader, proxy=proxy)
        found = await self._reader(request.reader, now_ms)
        if found.organisation not in self.welcome:
            raise RequestError(DENIED)
        is_btg = request.purpose == "BTG"  # The reader's organisation checks the second factor, and cosigns.
        reader = Reader(found.did, found.organisation, found.roles, found.groups, found.may_break_glass, is_btg)
        keys = PersonKeys(found.organisation, found.did, _DUMMY_KEY, BoxKey(bytes(32)))
        return Requester(
            keys,
            reader,
            request.purpose,
            now_ms + _OFFER_MS,
            b"given there" if is_btg else None,
            guest_key=request.reader,
            colleague=colleague,
        )

    async def _reader(self, account: AccountKey, now_ms: int) -> Reader | ReaderReply:
        """Look up a member of staff in our copy of the state, or else ask the custodian service. Raises DENIED."""
        if (copy := self.directory.copy) is not None and copy.is_live:
            await copy.catch_up(self.trust_s)
            if (state := copy.view()) is not None and isinstance(
                found := reader_with_key(account, now_ms, state), Reader
            ):
                return found
        try:
            return await self.directory.custodian.reader(account)
        except Rejected as error:
            raise RequestError(DENIED) from error

    async def _proxy(self, request: AskRecords) -> Identity | None:
        """Return the reader if they may read for this patient now. Only the copy of the state can judge a proxy."""
        copy = self.directory.copy
        if not self.admits_proxies or request.purpose not in proxies.READING or copy is None or copy.age_ms is None:
            return None
        found = await self.directory.custodian.proxy(request.pid, request.reader)
        return None if found is None else found.identity
