"""Write the offers that a guest has to sign, and look up on the chain what has become of them.

An offer's state travels in an encrypted note, so that any of our gateways can continue, also one of release 0.4.0.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio
from msgspec.structs import replace
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.gateway.disclosure.guest import Guest, GuestAccess, as_offered
from p2pledger.gateway.errors import DENIED, NO_LEDGER
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.health.access.leases import is_lease
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes32, Millis
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.federation_wire import (
    REQUEST_BYTES_MAX,
    AskChart,
    AskRecords,
    ChartNote,
    ChartOffer,
    Offer,
    OfferedPart,
    OfferNote,
    ReadChart,
    name_hash,
)

_PAUSES_S = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Pauses between retries: our own node may be a block behind the reader's."""
_NOTE_MS = 10 * 60_000
"""How long a note outlasts the offered accesses. The guest chooses how long the signed ones last."""
_ANY_RESULTS = (b"any",)
_NO_RECORD = bytes(16)
"""Release 0.4.0 expects the hashes of the page's records in a note. It finds none with this one, and offers anew."""


@dataclass(frozen=True, slots=True)
class Acceptance:
    """What the chain has made of the offer whose note a request carries."""

    allowed: Sequence[GuestAccess] = ()
    is_whole: bool = True
    """Whether nothing of the offer was denied."""
    results: frozenset[bytes] | None = None
    """The `name_hash` of each result that the offer has counted. Records that have arrived since are left out."""


@dataclass(frozen=True, slots=True)
class Offers:
    """The offers of one organisation."""

    directory: MemberDirectory
    key: bytes
    """Encrypts the notes. All of an organisation's gateways share it."""

    def make(self, ask: AskChart | ReadChart, guest: Guest, results: Sequence[str] | None = None) -> ChartOffer:
        """Return the offer of the accesses that a guest lacks, for the results with these keys or for any."""
        parts = [_part(one.request, one.consent_id) for one in guest.used]
        for one in guest.needed:
            consent_id = None if one.chart is None else one.chart.decide(guest.requester, one.operation).consent_id
            parts.append(_part(one.operation, consent_id))
        listed = _ANY_RESULTS if results is None else tuple(name_hash(ask.search.pid, one) for one in results)
        note = SecretBox(self.key).encrypt(encode(ChartNote(OfferNote(_hash(ask), (*parts,), len(listed)), listed)))
        offer = Offer(tuple(one.operation for one in guest.needed), bytes(note))
        return ChartOffer(offer, any(one.should_allow for one in guest.needed))

    async def acceptance(self, ask: AskChart | ReadChart) -> Acceptance:
        """Look up the accesses in a request's note. Raise DENIED if it is not ours, or none of them is allowed."""
        search = ask.search
        if not search.note:
            return Acceptance()
        note, allowed = self._decrypt(ask), list[GuestAccess]()
        for part in note.offer.parts:
            if (request := await self._allowed_request(search, part.request)) is not None:
                consent_id = part.items[1] if part.items[:-1] == (_NO_RECORD,) else request.basis
                allowed.append(GuestAccess(replace(request, not_after_ms=_end_ms(request, part)), consent_id))
        if not allowed and not any(is_lease(one.request) for one in note.offer.parts):
            raise RequestError(DENIED)
        for access_id, statement in search.slips:
            with suppress(Rejected):  # The reason does not match its commitment on the chain.
                await self.directory.custodian.keep_slip(access_id, statement)
        results = None if note.listed == _ANY_RESULTS else frozenset(note.listed)
        return Acceptance(allowed, len(allowed) == len(note.offer.parts), results)

    def _decrypt(self, ask: AskChart | ReadChart) -> ChartNote:
        try:
            note = decode(ChartNote, SecretBox(self.key).decrypt(ask.search.note), REQUEST_BYTES_MAX)
        except (CryptoError, ValueError, InvalidInput) as error:
            raise RequestError(DENIED) from error
        ends_ms = min(one.request.not_after_ms for one in note.offer.parts) + _NOTE_MS
        if note.offer.question != _hash(ask) or self.directory.ledger.time.now_ms() > ends_ms:
            raise RequestError(DENIED)
        return note

    async def _allowed_request(self, search: AskRecords, offered: AccessRequest) -> AccessRequest | None:
        """Return the reader's request on the chain, if it is the one that was offered and the chain allows it."""
        found = await self.directory.custodian.access(offered.access_id, search.reader)
        for pause_s in _PAUSES_S:
            if found.code != Code.E_NOT_FOUND:
                break
            await trio.sleep(pause_s)
            found = await self.directory.custodian.access(offered.access_id, search.reader)
        if found.code == Code.E_STALE:
            raise RequestError(NO_LEDGER)
        if found.code != Code.OK or found.request is None or as_offered(found.request) != as_offered(offered):
            return None
        return found.request


def _part(request: AccessRequest, consent_id: bytes | None) -> OfferedPart:
    return OfferedPart(request, (_NO_RECORD,) if consent_id is None else (_NO_RECORD, consent_id))


def _end_ms(signed: AccessRequest, part: OfferedPart) -> Millis:
    return min(signed.not_after_ms, part.request.not_after_ms)


def _hash(ask: AskChart | ReadChart) -> Bytes32:
    """Hash the part of a request that is the same before and after the chain has decided."""
    if isinstance(ask, ReadChart):  # With another extent, the same access would open another page.
        return Bytes32(sha256(_hash(ask.ask) + encode(ask.extent)))
    return Bytes32(sha256(encode(replace(ask, search=replace(ask.search, note=b"", slips=(), asked_ms=Millis(0))))))
