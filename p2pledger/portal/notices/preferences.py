"""Handle patients' requests to show, turn on or turn off their notices.

Each request is signed with the patient's current key on the chain. The signature covers a single-use challenge from
this process, so a request cannot be replayed.
"""

import secrets
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Literal

import structlog
import trio
from cachetools import LRUCache
from msgspec import Meta

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.i18n import LANGUAGES
from p2pledger.moved import names_of
from p2pledger.portal.notices.addresses import AddressBook
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.rate_limit import WindowRateLimiter
from p2pledger.portal.notices.sender import log_length
from p2pledger.portal.notices.smtp import DeliveryUnconfirmed, MailServer, RecipientRefused, is_mail_address
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, signed_bytes, verify
from p2pledger.primitives.errors import Code, Refused, Unavailable
from p2pledger.primitives.ids import Bytes16, Signature

_log = structlog.get_logger()
NOTICE_REQUEST_BYTES_MAX = 2_048
CHALLENGE_S, CHALLENGES_MAX = 120.0, 10_000
CODE_DIGITS, CODE_S, GUESSES_MAX = 6, 3600.0, 5
CODES_PER_DAY = 3
"""The limit per patient and per address, so that nobody can use the hospital to flood somebody's mailbox."""
CODE_WAIT_S = 20.0
"""How long a request waits for the mail server to accept a code.

It must be well below the relay's `REPLY_TIMEOUT_S`.
"""
_DAY_S = 86_400.0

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
class _Unconfirmed:
    """An address that awaits confirmation. It is kept only in memory."""

    address: str
    language: str
    code: str
    until: float
    guesses: int = 0
    attempted: trio.Event = field(default_factory=trio.Event)
    """Set when the attempt to send the code has ended."""
    error: Unavailable | None = None


@dataclass(eq=False)
class PreferenceHandler:
    """Handles patients' requests to show, turn on or turn off their notices at one organisation."""

    organisation: bytes
    ledger: LedgerClient
    book: AddressBook
    server: MailServer
    letterhead: Letterhead
    on_confirmed: Callable[[bytes], None]
    """Called with the pid of each patient who confirms an address."""
    nursery: trio.Nursery
    """Runs the tasks that send codes, which outlive their requests when the mail server is slow."""
    _challenges: LRUCache[bytes, float] = field(default_factory=lambda: LRUCache(CHALLENGES_MAX))
    _unconfirmed: dict[bytes, _Unconfirmed] = field(default_factory=dict)
    _codes: WindowRateLimiter = field(default_factory=lambda: WindowRateLimiter(CODES_PER_DAY, _DAY_S))

    def challenge(self) -> bytes:
        """Issue a challenge that is valid for one request."""
        challenge = secrets.token_bytes(16)
        self._challenges[challenge] = trio.current_time() + CHALLENGE_S
        return challenge

    async def answer(self, data: bytes) -> NoticeState:
        """Carry out a signed request and return the patient's resulting state.

        Raises InvalidInput if it is malformed, and Refused with E_NONCE (unknown or expired challenge), E_NOT_OWNER or
        E_FROZEN. Errors from the nodes and the mail server propagate.
        """
        request = await self._authenticate(decode(SignedNoticeRequest, data, NOTICE_REQUEST_BYTES_MAX))
        now, problem = trio.current_time(), None
        self._unconfirmed = {pid: one for pid, one in self._unconfirmed.items() if one.until > now}
        if request.action == "begin":
            problem = await self._begin(request)
        elif request.action == "confirm":
            problem = await self._confirm(request)
        elif request.action == "end":
            self._unconfirmed.pop(request.pid, None)
            self.book.remove(request.pid)
        known, waiting = self.book.get(request.pid), self._unconfirmed.get(request.pid)
        return NoticeState(known.address if known else None, waiting.address if waiting else None, problem)

    async def _authenticate(self, signed: SignedNoticeRequest) -> NoticeRequest:
        """Authenticate a request.

        An unknown pid and a wrong key get the same refusal, so that an outsider cannot learn who is a patient here.
        """
        request = signed.request
        if self._challenges.pop(request.challenge, float("-inf")) < trio.current_time():
            raise Refused(Code.E_NONCE)
        key = await self._key_of(request.pid)
        message = signed_bytes(Domain.NOTICE_WISH, self.ledger.founding.chain, encode(request))
        if key is None or request.organisation != self.organisation or not verify(key, message, signed.signature):
            raise Refused(Code.E_NOT_OWNER)
        if await self._is_frozen(request.pid):  # Somebody who has stolen the key must not be able to turn notices off.
            raise Refused(Code.E_FROZEN)
        return request

    async def _key_of(self, pid: bytes) -> bytes | None:
        """Return the signing key of one of our patients, or None if they are unknown, suspended or revoked."""
        data = await self.ledger.current(state_keys.identity(pid))
        if data is None:
            return None
        identity = decode(Identity, data, limits.STATE_VALUE_BYTES_MAX)
        is_ours = identity.kind == "patient" and identity.organisation == self.organisation
        return identity.key if is_ours and not identity.is_suspended and identity.revoked is None else None

    async def _is_frozen(self, pid: bytes) -> bool:
        data = await self.ledger.current(state_keys.guardianship(pid))
        if data is None:
            return False
        return decode(Guardianship, data, limits.STATE_VALUE_BYTES_MAX).frozen_at(self.ledger.time.now_ms())

    async def _begin(self, request: NoticeRequest) -> Problem | None:
        address, now = request.text, trio.current_time()
        if not is_mail_address(address):
            return "address"
        mailbox = hash(address.lower())  # Keep only a hash, so that a deleted address does not stay in memory.
        if not self._codes.take(request.pid, now) or not self._codes.take(mailbox, now):
            return "often"
        language = request.language if request.language in LANGUAGES else "en"
        code = f"{secrets.randbelow(10**CODE_DIGITS):0{CODE_DIGITS}}"
        pending = _Unconfirmed(address, language, code, now + CODE_S)
        self.nursery.start_soon(self._send_code, request.pid, mailbox, pending)
        with trio.move_on_after(CODE_WAIT_S):
            await pending.attempted.wait()
        if isinstance(pending.error, RecipientRefused):
            return "address"
        if pending.error is not None:
            raise pending.error
        # If the server is only slow, the code is on its way and must be valid when it arrives.
        self._unconfirmed[request.pid] = pending
        return None

    async def _send_code(self, pid: bytes, mailbox: int, pending: _Unconfirmed) -> None:
        """Send a confirmation code, and record in `pending` how that went."""
        try:
            await self.server.send(self.letterhead.code(pending.address, pending.language, pending.code))
        except DeliveryUnconfirmed as error:
            _log.warning("code_unconfirmed", cause=str(error))
        except Unavailable as error:
            pending.error = error
            if isinstance(error, RecipientRefused):
                _log.warning("code_refused", cause=str(error))
            else:
                self._codes.refund(pid)
                self._codes.refund(mailbox)
            if self._unconfirmed.get(pid) is pending:  # The request has already been answered.
                del self._unconfirmed[pid]
                _log.warning("code_not_sent", cause=str(error))
        pending.attempted.set()

    async def _confirm(self, request: NoticeRequest) -> Problem | None:
        length = await log_length(self.ledger, request.pid)
        waiting = self._unconfirmed.pop(request.pid, None)
        if waiting is None:
            return "code"
        if not secrets.compare_digest("".join(request.text.split()).encode(), waiting.code.encode()):
            waiting.guesses += 1
            if waiting.guesses < GUESSES_MAX:
                self._unconfirmed[request.pid] = waiting
            return "code"
        self.book.add(request.pid, waiting.address, waiting.language, length)
        self.on_confirmed(request.pid)
        return None


__getattr__ = names_of(__name__)
