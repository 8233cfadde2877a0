"""Let a colleague confirm a practitioner's access to one chart, for policies that demand a second signature.

The rule is the gateway's: the colleague agrees within five minutes of their second factor, and the agreement ends with
those five minutes. Whoever holds the colleague's key then signs each access request. For records behind our own
gateway that is the gateway, to which this server vouches for them. For all others it is the colleague's browser.

Confirmations are kept only in memory, like sessions. `confirmation_calls` has the calls that browsers make.
"""

import secrets
import time
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Literal

import trio

from p2pledger.client.drafts import Draft
from p2pledger.health.consent.purposes import Purpose
from p2pledger.http.auth.tokens import SECOND_FACTOR_MAX_AGE_S
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.crypto import Domain, signed_bytes, verify
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import AccountKey, ChainId, Signature

WAITING_S = 600.0
"""How long a colleague has to answer."""
SIGNING_S = 20.0
"""How long the colleague's browser has to sign one access request."""
PER_READER_MAX = 8
"""The most confirmations that one reader has at a time. A further one ends the oldest."""
_NOT_SIGNED = "your colleague's browser has not signed; ask them to keep the page 'Second signature' open"


@dataclass(frozen=True, slots=True)
class WantedAccess:
    """The access for which a reader asks a colleague's confirmation."""

    reader: SignedIn
    account: AccountKey
    """The key of the reader's device."""
    pid: bytes
    purpose: Purpose


@dataclass(slots=True)
class _Unsigned:
    draft: Draft
    is_signed: trio.Event = field(default_factory=trio.Event)


@dataclass(slots=True)
class _UnsignedQuestion:
    signed_bytes: bytes
    signature: Signature | None = None
    is_signed: trio.Event = field(default_factory=trio.Event)


@dataclass(slots=True)
class Confirmation:
    """One request to a colleague, and their answer."""

    id: str
    wanted: WantedAccess
    colleague: str
    """The colleague's subject."""
    ends_s: float
    state: Literal["waiting", "confirmed", "declined"] = "waiting"
    signer: AccountKey | None = None
    """The key of the device on which the colleague has confirmed."""
    second_factor_s: float = 0.0
    unsigned: dict[bytes, _Unsigned] = field(default_factory=dict)
    """The reader's transactions that await the colleague's signature, by their bodies."""
    questions: dict[bytes, _UnsignedQuestion] = field(default_factory=dict)
    """The reader's requests to another member's gateway that await it, by their encoding."""


class Confirmations:
    """The current confirmations of one staff server. Methods raise Rejected."""

    def __init__(self, now_s: Callable[[], float] = time.time) -> None:
        self._now_s = now_s
        self._all: dict[str, Confirmation] = {}
        self._changed = trio.Event()
        self.version = 0
        """Counts the changes, so that a colleague's browser can wait for the next one."""

    def ask(self, wanted: WantedAccess, colleague: str) -> Confirmation:
        """Ask a colleague. This replaces the reader's earlier request about the same patient."""
        if colleague == wanted.reader.subject or wanted.purpose == "BTG":
            raise Rejected(Code.E_COSIGNERS, "only another person can confirm, and an emergency needs no confirmation")
        own = [one for one in self._current() if one.wanted.reader.subject == wanted.reader.subject]
        for one in (*own[: 1 - PER_READER_MAX], *(one for one in own if one.wanted.pid == wanted.pid)):
            self._all.pop(one.id, None)
        made = Confirmation(secrets.token_hex(16), wanted, colleague, self._now_s() + WAITING_S)
        self._all[made.id] = made
        self._announce()
        return made

    def of_reader(self, reader: SignedIn, identifier: str) -> Confirmation | None:
        """Return one of a reader's confirmations, or None if it has ended."""
        own = (one for one in self._current() if one.wanted.reader.subject == reader.subject)
        return next((one for one in own if one.id == identifier), None)

    def withdraw(self, reader: SignedIn, identifier: str) -> None:
        """End one of a reader's confirmations, if it has not ended yet."""
        if self.of_reader(reader, identifier) is not None:
            del self._all[identifier]
            self._announce()

    def asked_of(self, colleague: SignedIn) -> list[Confirmation]:
        """Return the requests that a colleague has yet to answer, and those that they have confirmed."""
        return [one for one in self._current() if one.colleague == colleague.subject and one.state != "declined"]

    def confirm(self, colleague: SignedIn, identifier: str, device: AccountKey) -> None:
        """Record a colleague's agreement, given on this device."""
        found = self._require_asked_of(colleague, identifier)
        if colleague.second_factor_s is None or not colleague.has_fresh_factor(self._now_s()):
            raise Rejected(Code.E_COSIGNERS, "sign in again with your second factor first")
        found.state, found.signer, found.second_factor_s = "confirmed", device, colleague.second_factor_s
        found.ends_s = colleague.second_factor_s + SECOND_FACTOR_MAX_AGE_S
        self._announce()

    def decline(self, colleague: SignedIn, identifier: str) -> None:
        """Record a colleague's refusal, which also ends an agreement."""
        self._require_asked_of(colleague, identifier).state = "declined"
        self._announce()

    def end_given_by(self, colleague: str) -> None:
        """End a colleague's agreements. The gateway would otherwise go on signing for somebody who has left."""
        given = [one.id for one in self._current() if one.colleague == colleague and one.state == "confirmed"]
        for identifier in given:
            del self._all[identifier]
            self._announce()

    def require_confirmed(
        self, identifier: str, reader: SignedIn, account: AccountKey, purpose: Purpose
    ) -> Confirmation:
        """Return a confirmation that holds now for this reader, device and purpose. The caller checks the patient."""
        found = self.of_reader(reader, identifier)
        if found is None or found.state != "confirmed":
            raise Rejected(Code.E_COSIGNERS, "your colleague's confirmation has ended; ask for a new one")
        if (found.wanted.account, found.wanted.purpose) != (account, purpose):
            raise Rejected(Code.E_COSIGNERS, "your colleague has confirmed this for another device or purpose")
        return found

    async def cosigned(self, confirmation: Confirmation, draft: Draft) -> Draft:
        """Have the colleague's browser sign a reader's transaction. Raise Unavailable if it does not."""
        waiting = confirmation.unsigned[draft.body_bytes] = _Unsigned(draft)
        self._announce()
        try:
            with trio.move_on_after(SIGNING_S):
                await waiting.is_signed.wait()
                return waiting.draft
        finally:
            confirmation.unsigned.pop(draft.body_bytes, None)
        raise Outage(_NOT_SIGNED)

    async def cosigned_question(self, confirmation: Confirmation, chain: ChainId, question: bytes) -> bytes:
        """Return a request to another member's gateway with the colleague's signature in front. Raise Unavailable."""
        waiting = _UnsignedQuestion(signed_bytes(Domain.HOUSE_QUESTION, chain, question))
        confirmation.questions[question] = waiting
        self._announce()
        try:
            with trio.move_on_after(SIGNING_S):
                await waiting.is_signed.wait()
        finally:
            confirmation.questions.pop(question, None)
        if waiting.signature is None:
            raise Outage(_NOT_SIGNED)
        return waiting.signature + question

    def sign(self, colleague: SignedIn, identifier: str, body: bytes, signature: Signature) -> None:
        """Add the colleague's signature to a request that still awaits it. Raise InvalidInput if it is wrong."""
        found = self._require_asked_of(colleague, identifier)
        if found.signer is not None and (question := found.questions.get(body)) is not None:
            if not verify(found.signer, question.signed_bytes, signature):
                raise InvalidInput("this is not the colleague's signature")
            del found.questions[body]
            question.signature = signature
            question.is_signed.set()
        if found.signer is not None and (waiting := found.unsigned.get(body)) is not None:
            signatures = {**waiting.draft.signatures, found.signer: signature}
            waiting.draft = Draft.load(Draft(body, waiting.draft.operations_bytes, signatures).dump())  # This verifies.
            del found.unsigned[body]
            waiting.is_signed.set()

    async def wait_for_change(self, version: int) -> None:
        """Return once `version` is no longer the current one."""
        if version == self.version:
            await self._changed.wait()

    def _require_asked_of(self, colleague: SignedIn, identifier: str) -> Confirmation:
        found = next((one for one in self.asked_of(colleague) if one.id == identifier), None)
        if found is None:
            raise Rejected(Code.E_NOT_FOUND, "this request has ended or was withdrawn")
        return found

    def _current(self) -> list[Confirmation]:
        """Drop the confirmations that have ended, and return the others, oldest first."""
        self._all = {key: one for key, one in self._all.items() if self._now_s() < one.ends_s}
        return list(self._all.values())

    def _announce(self) -> None:
        self.version += 1
        self._changed.set()
        self._changed = trio.Event()


def require_patient(confirmation: Confirmation, pid: bytes) -> None:
    """Raise Rejected unless a confirmation is about this patient."""
    if confirmation.wanted.pid != pid:
        raise Rejected(Code.E_COSIGNERS, "your colleague has confirmed this for another patient")
