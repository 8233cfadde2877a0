"""Let a colleague confirm a practitioner's access to one chart, for policies that demand a second signature.

The rule is the gateway's: the colleague agrees within five minutes of their second factor, and the agreement ends with
those five minutes. Whoever holds the colleague's key then signs each access request. For records behind our own
gateway that is the gateway, to which this server vouches for them. For all others it is the colleague's browser.

The two browsers may talk to different staff servers, so everything passes through the store (`confirmation_rows`), and
whoever waits polls it. `confirmation_calls` has the calls that browsers make.
"""

import secrets
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from typing import TypeVar

import trio
from msgspec.structs import replace

from p2pledger.client.drafts import Draft
from p2pledger.health.consent.purposes import Purpose
from p2pledger.portal.staff.confirmation_rows import Confirmation, ConfirmationRows, SignatureRequest, WantedAccess
from p2pledger.portal.staff.errors import Outage
from p2pledger.portal.staff.sign_in import SignedIn
from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import Domain, sha256, signed_bytes, verify
from p2pledger.primitives.errors import Code, InvalidInput, Rejected, StoreError
from p2pledger.primitives.ids import AccountKey, ChainId, Signature
from p2pledger.service.database.store import Store
from p2pledger.service.http.auth.tokens import SECOND_FACTOR_MAX_AGE_S

T = TypeVar("T")
WAITING_S = 600.0
"""How long a colleague has to answer."""
SIGNING_S = 20.0
"""How long the colleague's browser has to sign one access request."""
PER_READER_MAX = 8
"""The most confirmations that one reader has at a time. A further one ends the oldest."""
_POLL_SIGNING_S, _POLL_IDLE_S = 0.05, 0.5
"""How soon a change at another server is noticed: while a reader may be waiting for signatures, and otherwise."""
_NOT_SIGNED = "your colleague's browser has not signed; ask them to keep the page 'Second signature' open"
_ENDED = "your colleague's confirmation has ended; ask for a new one"


@dataclass(frozen=True, slots=True)
class Inbox:
    """The requests that a colleague has yet to answer, and those that they have confirmed."""

    confirmations: list[Confirmation]
    """Each has only the signature requests that are still open."""

    @property
    def version(self) -> int:
        """A hash of the content, which is the same at every server and fits into a JavaScript number."""
        return int.from_bytes(sha256(encode(self.confirmations))[:6])


class Confirmations:
    """The current confirmations at all staff servers. Methods raise Rejected and StoreError."""

    def __init__(self, store: Store) -> None:
        self._store = store
        self._changed = trio.Event()
        """Set when this server has changed something, so that its own waiters need not wait for their next poll."""

    # The reader

    async def ask(self, wanted: WantedAccess, colleague: str) -> Confirmation:
        """Ask a colleague. This replaces the reader's earlier request about the same patient."""
        if colleague == wanted.reader or wanted.purpose == "BTG":
            raise Rejected(Code.E_COSIGNERS, "only another person can confirm, and an emergency needs no confirmation")
        made = Confirmation(secrets.token_hex(16), wanted, colleague, self._store.now_ms() + int(WAITING_S * 1000))

        def add(rows: ConfirmationRows) -> None:
            own = rows.of("reader", wanted.reader)
            rows.remove([*own[: 1 - PER_READER_MAX], *(one for one in own if one.wanted.pid == wanted.pid)])
            rows.add(made)

        await self._change(add)
        return made

    async def of_reader(self, reader: SignedIn, identifier: str) -> Confirmation | None:
        """Return one of a reader's confirmations, or None if it has ended."""
        found = await self._read(lambda rows: rows.get(identifier))
        return found if found is not None and found.wanted.reader == reader.subject else None

    async def withdraw(self, reader: SignedIn, identifier: str) -> None:
        """End one of a reader's confirmations, if it has not ended yet."""
        if (found := await self.of_reader(reader, identifier)) is not None:
            await self._change(lambda rows: rows.remove([found]))

    async def require_confirmed(
        self, identifier: str, reader: SignedIn, account: AccountKey, purpose: Purpose
    ) -> Confirmation:
        """Return a confirmation that holds now for this reader, device and purpose. The caller checks the patient."""
        found = _require_in_force(await self.of_reader(reader, identifier))
        if (found.wanted.account, found.wanted.purpose) != (account, purpose):
            raise Rejected(Code.E_COSIGNERS, "your colleague has confirmed this for another device or purpose")
        return found

    async def cosigned(self, confirmation: Confirmation, draft: Draft) -> Draft:
        """Have the colleague's browser sign a reader's transaction. Raise Unavailable if it does not."""
        request = _new_request(confirmation, draft.body_bytes, draft.operations_bytes, draft.body_bytes)
        return draft.joined({request.signer: await self._signature(confirmation.id, request)})

    async def cosigned_question(self, confirmation: Confirmation, chain: ChainId, question: bytes) -> bytes:
        """Return a request to another member's gateway with the colleague's signature in front. Raise Unavailable."""
        request = _new_request(confirmation, question, None, signed_bytes(Domain.HOUSE_QUESTION, chain, question))
        return await self._signature(confirmation.id, request) + question

    async def _signature(self, identifier: str, request: SignatureRequest) -> Signature:
        await self._change(partial(_add_request, identifier, request))
        try:
            with trio.move_on_after(SIGNING_S):
                while True:
                    changed = self._changed
                    for one in _require_in_force(await self._read(lambda rows: rows.get(identifier))).requests:
                        if one.id == request.id and one.signature is not None:
                            return one.signature
                    with trio.move_on_after(_POLL_SIGNING_S):
                        await changed.wait()
        finally:
            with trio.CancelScope(shield=True), suppress(StoreError):  # It also ends with its confirmation.
                await self._change(partial(_remove_request, identifier, request))
        raise Outage(_NOT_SIGNED)

    # The colleague

    async def inbox(self, colleague: SignedIn, known_version: int = -1, wait_s: float = 0) -> Inbox:
        """Return a colleague's inbox as soon as it differs from the version that they know, or after `wait_s`."""
        deadline = trio.current_time() + wait_s
        while True:
            changed, inbox = self._changed, await self._read(partial(_inbox_of, colleague))
            if inbox.version != known_version or trio.current_time() >= deadline:
                return inbox
            is_signing = any(one.state == "confirmed" for one in inbox.confirmations)
            with trio.move_on_after(_POLL_SIGNING_S if is_signing else _POLL_IDLE_S):
                await changed.wait()

    async def confirm(self, colleague: SignedIn, identifier: str, device: AccountKey) -> None:
        """Record a colleague's agreement, given on this device."""

        def confirm(rows: ConfirmationRows) -> None:
            found = _require_asked_of(rows, colleague, identifier)
            if colleague.second_factor_s is None or not colleague.has_fresh_factor(rows.now_ms / 1000):
                raise Rejected(Code.E_COSIGNERS, "sign in again with your second factor first")
            factor_s = int(colleague.second_factor_s)
            ends_ms = int((factor_s + SECOND_FACTOR_MAX_AGE_S) * 1000)
            rows.add(replace(found, state="confirmed", signer=device, second_factor_s=factor_s, ends_ms=ends_ms))

        await self._change(confirm)

    async def decline(self, colleague: SignedIn, identifier: str) -> None:
        """Record a colleague's refusal, which also ends an agreement."""
        await self._change(
            lambda rows: rows.update(replace(_require_asked_of(rows, colleague, identifier), state="declined"))
        )

    async def end_given_by(self, colleague: str) -> None:
        """End a colleague's agreements. The gateway would otherwise go on signing for somebody who has left."""
        await self._change(
            lambda rows: rows.remove(one for one in rows.of("colleague", colleague) if one.state == "confirmed")
        )

    async def sign(self, colleague: SignedIn, identifier: str, body: bytes, signature: Signature) -> None:
        """Add the colleague's signature to a request that still awaits it. Raise InvalidInput if it is wrong."""

        def sign(rows: ConfirmationRows) -> None:
            found = _require_asked_of(rows, colleague, identifier)
            if any(one.body == body and not verify(one.signer, one.signed_bytes, signature) for one in found.requests):
                raise InvalidInput("this is not the colleague's signature")
            signed = (replace(one, signature=signature) if one.body == body else one for one in found.requests)
            rows.update(replace(found, requests=tuple(signed)))

        await self._change(sign)

    # The store

    async def _read(self, work: Callable[[ConfirmationRows], T]) -> T:
        def read() -> T:
            with self._store.reading() as rows:
                return work(ConfirmationRows(rows, self._store.now_ms()))

        return await trio.to_thread.run_sync(read)

    async def _change(self, work: Callable[[ConfirmationRows], None]) -> None:
        def change() -> None:
            with self._store.transaction() as rows:
                work(ConfirmationRows(rows, self._store.now_ms()))

        await trio.to_thread.run_sync(change)
        self._changed.set()
        self._changed = trio.Event()


def require_patient(confirmation: Confirmation, pid: bytes) -> None:
    """Raise Rejected unless a confirmation is about this patient."""
    if confirmation.wanted.pid != pid:
        raise Rejected(Code.E_COSIGNERS, "your colleague has confirmed this for another patient")


def _require_in_force(found: Confirmation | None) -> Confirmation:
    if found is None or found.state != "confirmed":
        raise Rejected(Code.E_COSIGNERS, _ENDED)
    return found


def _require_asked_of(rows: ConfirmationRows, colleague: SignedIn, identifier: str) -> Confirmation:
    found = rows.get(identifier)
    if found is None or found.colleague != colleague.subject or found.state == "declined":
        raise Rejected(Code.E_NOT_FOUND, "this request has ended or was withdrawn")
    return found


def _inbox_of(colleague: SignedIn, rows: ConfirmationRows) -> Inbox:
    asked = (one for one in rows.of("colleague", colleague.subject) if one.state != "declined")
    return Inbox([replace(one, requests=tuple(part for part in one.requests if not part.signature)) for one in asked])


def _new_request(confirmation: Confirmation, body: bytes, operations: bytes | None, message: bytes) -> SignatureRequest:
    assert confirmation.signer is not None, "require_confirmed comes first"
    return SignatureRequest(secrets.token_bytes(16), body, operations, message, confirmation.signer)


def _add_request(identifier: str, request: SignatureRequest, rows: ConfirmationRows) -> None:
    found = _require_in_force(rows.get(identifier))
    rows.update(replace(found, requests=(*found.requests, request)))


def _remove_request(identifier: str, request: SignatureRequest, rows: ConfirmationRows) -> None:
    if (found := rows.get(identifier)) is not None:
        rows.update(replace(found, requests=tuple(one for one in found.requests if one.id != request.id)))
