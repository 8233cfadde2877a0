"""Check that a request comes from a reader at one of the members that may read here."""

from dataclasses import dataclass

from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.evaluator import Reader
from p2pledger.http.errors import RequestError
from p2pledger.http.federation_wire import AskRecords, FindPatient
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey
from p2pledger.wallet.keyring import PersonKeys

_OFFER_MS = 60_000
_CLOCK_SKEW_MS = 120_000
"""The largest accepted difference between the clocks of two members."""
_DUMMY_KEY = SigningKey(bytes(32))
"""A dummy key that signs the requests in an offer. The reader signs them again with the real key."""


@dataclass(frozen=True, slots=True)
class Guests:
    """Identifies the readers from the members in `overlay.welcome`."""

    directory: MemberDirectory
    welcome: frozenset[bytes]

    async def requester(self, request: AskRecords | FindPatient, colleague: AccountKey | None = None) -> Requester:
        """Return the reader as the chain knows them. Raise DENIED, whatever the reason, if they may not read here."""
        now_ms = self.directory.ledger.time.now_ms()
        is_ours = request.custodian == self.directory.custodian.organisation
        if not is_ours or abs(now_ms - request.asked_ms) > _CLOCK_SKEW_MS:
            raise RequestError(DENIED)
        try:
            found = await self.directory.custodian.reader(request.reader)
        except Rejected as error:
            raise RequestError(DENIED) from error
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
