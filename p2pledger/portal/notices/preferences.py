"""Handle patients' requests to show, turn on or turn off their notices.

Each request is signed with the patient's current key on the chain. The signature covers a single-use challenge, so a
request cannot be replayed. Any process of the service can take any request.
"""

import secrets
from dataclasses import dataclass, field
from typing import Annotated, Literal

import structlog
import trio
from msgspec import Meta

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.i18n import LANGUAGES
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.moved import names_of
from p2pledger.portal.notices.addresses import AddressBook
from p2pledger.portal.notices.challenges import Challenges
from p2pledger.portal.notices.codes import ConfirmationCodes, Unconfirmed
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.sender import log_length
from p2pledger.portal.notices.smtp import DeliveryUnconfirmed, MailServer, RecipientRefused, is_mail_address
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, signed_bytes, verify
from p2pledger.primitives.errors import Code, Refused, StoreError, Unavailable
from p2pledger.primitives.ids import Bytes16, Signature

_log = structlog.get_logger()
NOTICE_REQUEST_BYTES_MAX = 2_048
CODE_DIGITS = 6
CODE_WAIT_S = 20.0
"""How long a request waits for the mail server to accept a code.

It must be well below the relay's `REPLY_TIMEOUT_S`.
"""

Problem = Literal["address", "code", "often"]


class NoticeRequest(Record, frozen=True):
    """A patient's request. `begin` sends a code to the address in `text`; `confirm` has that code in `text`."""

    organisation: Bytes16
    challenge: Bytes16
    pid: Bytes16
    action: Literal["show", "begin", "confirm", "end"]
    text: str
    language: Annotated[str, Meta(max_length=8)]


class SignedNoticeRequest(Record, frozen=True):
    """A request with the patient's signature, as the browser sends it."""

    request: NoticeRequest
    signature: Signature


@dataclass(frozen=True, slots=True)
class NoticeState:
    """The reply to a patient's request."""

    address: str | None
    """The confirmed address to which notices are sent."""
    unconfirmed: str | None
    """The address to which a code was sent, while it awaits confirmation."""
    problem: Problem | None


@dataclass(slots=True)
class _Attempt:
    """An attempt to send a code."""

    pid: bytes
    unconfirmed: Unconfirmed
    ended: trio.Event = field(default_factory=trio.Event)
    error: Unavailable | None = None


@dataclass(eq=False)
class PreferenceHandler:
    """Handles patients' requests to show, turn on or turn off their notices at one organisation."""

    organisation: bytes
    ledger: LedgerClient
    book: AddressBook
    server: MailServer
    letterhead: Letterhead
    nursery: trio.Nursery
    """Runs the tasks that send codes, which outlive their requests when the mail server is slow."""

    @property
    def _codes(self) -> ConfirmationCodes:
        return ConfirmationCodes(self.book)

    def challenge(self) -> bytes:
        """Issue a challenge that is valid for one request."""
        return Challenges(self.book.store).issue()

    async def answer(self, data: bytes) -> NoticeState:
        """Carry out a signed request and return the patient's resulting state.

        Raises InvalidInput if it is malformed, and Refused with E_NONCE (unknown or expired challenge), E_NOT_OWNER or
        E_FROZEN. Errors from the nodes, the store and the mail server propagate.
        """
        request = await self._authenticate(decode(SignedNoticeRequest, data, NOTICE_REQUEST_BYTES_MAX))
        problem = None
        if request.action == "begin":
            problem = await self._begin(request)
        elif request.action == "confirm":
            problem = await self._confirm(request)
        elif request.action == "end":
            await trio.to_thread.run_sync(self._codes.end_notices, request.pid)
        known = await trio.to_thread.run_sync(self.book.get, request.pid)
        waiting = await trio.to_thread.run_sync(self._codes.awaited, request.pid)
        return NoticeState(known.address if known else None, waiting.address if waiting else None, problem)

    async def _authenticate(self, signed: SignedNoticeRequest) -> NoticeRequest:
        """Authenticate a request.

        An unknown pid and a wrong key get the same refusal, so that an outsider cannot learn who is a patient here.
        """
        request, challenges = signed.request, Challenges(self.book.store)
        if not challenges.is_current(request.challenge):
            raise Refused(Code.E_NONCE)
        key = await self._key_of(request.pid)
        message = signed_bytes(Domain.NOTICE_WISH, self.ledger.founding.chain, encode(request))
        if key is None or request.organisation != self.organisation or not verify(key, message, signed.signature):
            raise Refused(Code.E_NOT_OWNER)
        if not await trio.to_thread.run_sync(challenges.use, request.challenge):
            raise Refused(Code.E_NONCE)
        if await self._is_frozen(request.pid):  # Somebody who has stolen the key must not be able to turn notices off.
            raise Refused(Code.E_FROZEN)
        return request

    async def _key_of(self, pid: bytes) -> bytes | None:
        """Return the signing key of one of our patients, or None if they are unknown, suspended or revoked."""
        identity = await self.ledger.identity(pid)
        if identity is None:
            return None
        is_ours = identity.kind == "patient" and identity.organisation == self.organisation
        return identity.key if is_ours and not identity.is_suspended and identity.revoked is None else None

    async def _is_frozen(self, pid: bytes) -> bool:
        data = await self.ledger.current(state_keys.guardianship(pid))
        if data is None:
            return False
        return decode(Guardianship, data, limits.STATE_VALUE_BYTES_MAX).frozen_at(self.ledger.time.now_ms())

    async def _begin(self, request: NoticeRequest) -> Problem | None:
        pid, address = request.pid, request.text
        if not is_mail_address(address):
            return "address"
        if not await trio.to_thread.run_sync(self._codes.take_allowance, pid, address):
            return "often"
        language = request.language if request.language in LANGUAGES else "en"
        code = f"{secrets.randbelow(10**CODE_DIGITS):0{CODE_DIGITS}}"
        attempt = _Attempt(pid, self._codes.new(address, language, code))
        self.nursery.start_soon(self._send_code, attempt)
        with trio.move_on_after(CODE_WAIT_S):
            await attempt.ended.wait()
        if attempt.error is None:  # If the server is only slow, the code must be valid when it arrives.
            await trio.to_thread.run_sync(self._codes.keep, pid, attempt.unconfirmed)
        if attempt.error is None:
            return None
        await trio.to_thread.run_sync(self._codes.withdraw, pid, attempt.unconfirmed)  # It may have failed just now.
        if isinstance(attempt.error, RecipientRefused):
            return "address"
        raise attempt.error

    async def _send_code(self, attempt: _Attempt) -> None:
        """Send a confirmation code, and record in `attempt` how that went."""
        wanted = attempt.unconfirmed
        try:
            await self.server.send(self.letterhead.code(wanted.address, wanted.language, wanted.code))
        except DeliveryUnconfirmed as error:
            _log.warning("code_unconfirmed", cause=str(error))
        except Unavailable as error:
            attempt.error = error
            try:
                await self._take_back(attempt)
            except StoreError as failure:  # The code and the allowance expire by themselves.
                _log.error("store_failed", error=str(failure))
        attempt.ended.set()

    async def _take_back(self, attempt: _Attempt) -> None:
        if await trio.to_thread.run_sync(self._codes.withdraw, attempt.pid, attempt.unconfirmed):
            _log.warning("code_not_sent", cause=str(attempt.error))  # The request has already been answered.
        if isinstance(attempt.error, RecipientRefused):
            _log.warning("code_refused", cause=str(attempt.error))
        else:
            await trio.to_thread.run_sync(self._codes.refund_allowance, attempt.pid, attempt.unconfirmed.address)

    async def _confirm(self, request: NoticeRequest) -> Problem | None:
        code, length = "".join(request.text.split()), await log_length(self.ledger, request.pid)
        return None if await trio.to_thread.run_sync(self._codes.confirm, request.pid, code, length) else "code"


__getattr__ = names_of(__name__)
