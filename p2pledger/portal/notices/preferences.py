"""What patients ask about their notices, each time signed with the key that the chain has for them now.

A signature covers a challenge of this process, which counts once: nobody can send a request again.
"""

import secrets
from collections import OrderedDict
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Annotated, Literal

import structlog
import trio
from msgspec import Meta

from p2pledger.client.ledger import LedgerClient
from p2pledger.health import state_keys
from p2pledger.health.identity.directory import Identity
from p2pledger.health.identity.guardian_state import Guardianship
from p2pledger.i18n import LANGUAGES
from p2pledger.portal.notices.addresses import AddressBook
from p2pledger.portal.notices.messages import Letterhead
from p2pledger.portal.notices.rate_limit import Allowance
from p2pledger.portal.notices.sender import log_length
from p2pledger.portal.notices.smtp import MailServer, ReaderRefused, is_mail_address
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import Domain, signed_bytes, verify
from p2pledger.primitives.errors import Code, Refused, Unavailable
from p2pledger.primitives.ids import Bytes16, Signature

_log = structlog.get_logger()
WISH_BYTES_MAX = 2_048
CHALLENGE_S, CHALLENGES_MAX = 120.0, 10_000
CODE_DIGITS, CODE_S, GUESSES_MAX = 6, 3600.0, 5
CODES_PER_DAY = 3
"""For one patient, and for one address: nobody fills a stranger's mailbox through the hospital."""
_DAY_S = 86_400.0

Problem = Literal["address", "code", "often"]


class NoticeWish(Record, frozen=True):
    """`begin` has a code sent to the address in `text`; `confirm` has that code in `text`."""

    organisation: Bytes16
    challenge: Bytes16
    pid: Bytes16
    action: Literal["show", "begin", "confirm", "end"]
    text: str
    language: Annotated[str, Meta(max_length=8)]


class SignedWish(Record, frozen=True):
    """What a browser sends."""

    wish: NoticeWish
    signature: Signature


@dataclass(frozen=True, slots=True)
class NoticeState:
    """What a patient is answered."""

    address: str | None
    """Where notices go."""
    unconfirmed: str | None
    """Where a code went."""
    problem: Problem | None


@dataclass(slots=True)
class _Unconfirmed:
    """Never on a disk."""

    address: str
    language: str
    code: str
    until: float
    guesses: int = 0


@dataclass(eq=False)
class WishDesk:
    """For the patients of one organisation."""

    organisation: bytes
    ledger: LedgerClient
    book: AddressBook
    server: MailServer
    head: Letterhead
    added: Callable[[bytes], None]
    """Hears of each patient who has confirmed an address."""
    _challenges: "OrderedDict[bytes, float]" = field(default_factory=OrderedDict)
    _unconfirmed: dict[bytes, _Unconfirmed] = field(default_factory=dict)
    _codes: Allowance = field(default_factory=lambda: Allowance(CODES_PER_DAY, _DAY_S))

    def challenge(self) -> bytes:
        """For one wish."""
        challenge = secrets.token_bytes(16)
        self._challenges[challenge] = trio.current_time() + CHALLENGE_S
        if len(self._challenges) > CHALLENGES_MAX:
            self._challenges.popitem(last=False)
        return challenge

    async def answer(self, data: bytes) -> NoticeState:
        """Raises InvalidInput, Refused (E_NONCE: the challenge; E_NOT_OWNER; E_FROZEN), and what nodes and mail do."""
        wish = await self._checked(decode(SignedWish, data, WISH_BYTES_MAX))
        now, problem = trio.current_time(), None
        self._unconfirmed = {pid: one for pid, one in self._unconfirmed.items() if one.until > now}
        if wish.action == "begin":
            problem = await self._begin(wish)
        elif wish.action == "confirm":
            problem = await self._confirm(wish)
        elif wish.action == "end":
            self._unconfirmed.pop(wish.pid, None)
            self.book.remove(wish.pid)
        known, waiting = self.book.get(wish.pid), self._unconfirmed.get(wish.pid)
        return NoticeState(known.address if known else None, waiting.address if waiting else None, problem)

    async def _checked(self, signed: SignedWish) -> NoticeWish:
        """One refusal for an unknown pid and for a wrong key: a stranger does not learn who is a patient here."""
        wish = signed.wish
        if self._challenges.pop(wish.challenge, float("-inf")) < trio.current_time():
            raise Refused(Code.E_NONCE)
        key = await self._key_of(wish.pid)
        said = signed_bytes(Domain.NOTICE_WISH, self.ledger.founding.chain, encode(wish))
        if key is None or wish.organisation != self.organisation or not verify(key, said, signed.signature):
            raise Refused(Code.E_NOT_OWNER)
        if await self._is_frozen(wish.pid):  # F-25: a stolen key does not silence the notices
            raise Refused(Code.E_FROZEN)
        return wish

    async def _key_of(self, pid: bytes) -> bytes | None:
        """None unless it is a patient of ours whose key may act."""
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

    async def _begin(self, wish: NoticeWish) -> Problem | None:
        address, now = wish.text, trio.current_time()
        if not is_mail_address(address):
            return "address"
        mailbox = hash(address.lower())  # so that not even memory has it after its owner has switched off
        if not self._codes.take(wish.pid, now) or not self._codes.take(mailbox, now):
            return "often"
        language = wish.language if wish.language in LANGUAGES else "en"
        code = f"{secrets.randbelow(10**CODE_DIGITS):0{CODE_DIGITS}}"
        try:
            await self.server.send(self.head.code(address, language, code))
        except ReaderRefused as error:
            _log.warning("code_refused", cause=str(error))
            return "address"
        except Unavailable:
            self._codes.give_back(wish.pid)
            self._codes.give_back(mailbox)
            raise
        self._unconfirmed[wish.pid] = _Unconfirmed(address, language, code, now + CODE_S)
        return None

    async def _confirm(self, wish: NoticeWish) -> Problem | None:
        length = await log_length(self.ledger, wish.pid)
        waiting = self._unconfirmed.pop(wish.pid, None)
        if waiting is None:
            return "code"
        if not secrets.compare_digest("".join(wish.text.split()).encode(), waiting.code.encode()):
            waiting.guesses += 1
            if waiting.guesses < GUESSES_MAX:
                self._unconfirmed[wish.pid] = waiting
            return "code"
        self.book.add(wish.pid, waiting.address, waiting.language, length)
        self.added(wish.pid)
        return None
