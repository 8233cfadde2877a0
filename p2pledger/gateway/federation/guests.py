"""Decide whether a request comes from a reader at a member that may read here."""

from dataclasses import dataclass

from p2pledger.gateway.errors import DENIED
from p2pledger.gateway.federation.wire import AskRecords, FindPatient
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.health.consent.evaluator import Reader
from p2pledger.http.errors import RequestError
from p2pledger.primitives.crypto import BoxKey, SigningKey
from p2pledger.primitives.errors import Rejected
from p2pledger.wallet.keyring import Persona

_OFFER_MS = 60_000
_CLOCKS_MS = 120_000
"""By how much the clocks of two members may differ."""
_NOBODY = SigningKey(bytes(32))
"""Signs the requests in an offer, which the reader signs again."""


@dataclass(frozen=True, slots=True)
class Guests:
    """The staff of the members in `overlay.welcome`."""

    directory: MemberDirectory
    welcome: frozenset[bytes]

    async def requester(self, question: AskRecords | FindPatient) -> Requester:
        """Return the reader as the chain knows them. Raises the same DENIED for everybody who may not ask."""
        now_ms = self.directory.ledger.time.now_ms()
        is_ours = question.custodian == self.directory.custodian.organisation
        if not is_ours or abs(now_ms - question.asked_ms) > _CLOCKS_MS:
            raise RequestError(DENIED)
        try:
            found = await self.directory.custodian.reader(question.reader)
        except Rejected as error:
            raise RequestError(DENIED) from error
        if found.organisation not in self.welcome:
            raise RequestError(DENIED)
        is_btg = question.purpose == "BTG"  # The reader's organisation checks the second factor, and cosigns.
        reader = Reader(found.did, found.organisation, found.roles, found.groups, found.may_break_glass, is_btg)
        keys = Persona(found.organisation, found.did, _NOBODY, BoxKey(bytes(32)))
        return Requester(
            keys,
            reader,
            question.purpose,
            now_ms + _OFFER_MS,
            b"given there" if is_btg else None,
            guest_key=question.reader,
        )
