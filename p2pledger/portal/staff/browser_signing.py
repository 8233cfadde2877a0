"""Have a practitioner's browser sign what is sent in their name. The key of their device never leaves it.

`web/src/staff/conversation.ts` is the other side.
"""

from dataclasses import dataclass, field
from typing import Literal, Protocol, TypeAlias, TypeVar

from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.custodian.emergency.reasons import EmergencyReasons
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.wire.api import Hello
from p2pledger.portal.registration_requests import BrowserTransaction
from p2pledger.portal.staff.confirmation_rows import Confirmation
from p2pledger.portal.staff.confirmations import Confirmations
from p2pledger.portal.staff.organisation import Employer
from p2pledger.portal.staff.refusals import Refusals
from p2pledger.portal.staff.vault_client import VaultSession
from p2pledger.primitives.errors import Code, InvalidInput, Refused
from p2pledger.primitives.ids import AccountKey, Signature
from p2pledger.records.audit import words
from p2pledger.records.audit.disclosures import AccessStatement
from p2pledger.wallet.consents import decision_of

T = TypeVar("T")
MessageKind: TypeAlias = Literal[
    "hello", "question", "opening", "sign", "decided", "listed", "sealed", "need", "note", "located", "answer"
]


class BrowserConnection(Protocol):
    """The WebSocket connection to the practitioner's browser."""

    async def send(self, kind: MessageKind, *fields: object) -> None:
        """Send one message to the browser."""

    async def receive(self, kind: type[T]) -> T:
        """Receive and decode the browser's next message. Raises InvalidInput."""


@dataclass(frozen=True, slots=True)
class BrowserSigner:
    """A reader's browser, and the colleague who has confirmed their access, if there is one."""

    employer: Employer
    confirmations: Confirmations
    browser: BrowserConnection
    account: AccountKey
    confirmation: Confirmation | None = None
    refusals: Refusals = field(default_factory=Refusals)

    async def hello(self, vault: VaultSession) -> Hello:
        """Return the proof with which a session's requests are made in the reader's name."""
        multiplexer = vault.multiplexer
        await self.browser.send("hello", multiplexer.server, multiplexer.challenge.nonce, multiplexer.nonce)
        return Hello(self.account, multiplexer.nonce, await self.browser.receive(Signature))

    async def request_access(self, request: AccessRequest, statement: AccessStatement, custodian: bytes) -> bool:
        """Have the request signed, submit it, and return whether the chain allows it.

        The organisation cosigns an emergency access once it has stored the written reason.
        """
        wallet, is_emergency = self.employer.wallet(), statement.reason is not None
        colleague = None if self.confirmation is None else self.confirmation.signer
        cosigners = [*filter(None, [wallet.account.public if is_emergency else colleague])]
        await self.browser.send("sign", request, cosigners, statement.salt, statement.records, custodian)
        draft = signed_request(await self.browser.receive(BrowserTransaction), request, self.account)
        if is_emergency:
            await EmergencyReasons(self.employer.tables).keep(statement.dump(), request)
            draft = draft.signed(wallet.account)
        elif self.confirmation is not None:
            draft = await self.confirmations.cosigned(self.confirmation, draft)
        code = await self._decide(draft)
        await self.browser.send("decided", code, words.decision(code).rpartition(": ")[2], Code(code).name)
        return code == Code.OK

    async def _decide(self, draft: Draft) -> int:
        """Return the chain's decision about a signed request."""
        ledger, (request,) = self.employer.ledger(), draft.operations
        assert isinstance(request, AccessRequest)
        if (repeated := await self.refusals.repeated(ledger, draft.body, request)) is not None:
            return repeated
        receipt = await ledger.send(draft.transaction().data)
        if receipt.code != Code.OK:
            raise Refused(Code(receipt.code))
        code = decision_of(receipt.executed).decision
        self.refusals.note(draft.body, request, code)
        return code


def signed_request(transaction: BrowserTransaction, drafted: AccessRequest, reader: AccountKey) -> Draft:
    """Return the reader's transaction if it is the drafted request, apart from the reader's own key for the shares.

    Raises InvalidInput otherwise.
    """
    draft = Draft.load(
        Draft(transaction.body, transaction.operations, {reader: transaction.signature}).dump()
    )  # Loading verifies it.
    match draft.operations:
        case [AccessRequest() as signed] if draft.body.sender == reader:
            if replace(signed, reader_eph_x25519=drafted.reader_eph_x25519, pop=drafted.pop) == drafted:
                return draft
    raise InvalidInput("the browser has signed something other than this request")
