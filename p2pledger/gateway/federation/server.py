"""Answers readers of other houses, whose own gateways ask for them (`house_wire`).

They see what a consent of the patient, or the chain's default policy, lets them see, after the chain has decided it and
our own node has said so. What they are offered depends on no record that they may not see.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass

import trio
from msgspec.structs import replace
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox
from starlette.requests import Request as HttpRequest
from starlette.routing import Route

from p2pledger.client.encryption import seal_to
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.access.chart_labels import Labeller
from p2pledger.gateway.access.member_directory import MemberDirectory
from p2pledger.gateway.access.precheck import Requester
from p2pledger.gateway.access.query import Slice
from p2pledger.gateway.access.visible import PatientChart
from p2pledger.gateway.backends.overlay_records import patient_records
from p2pledger.gateway.bundles import Writer, remarks_of
from p2pledger.gateway.federation.wire import (
    QUESTION_BYTES_MAX,
    AskHouse,
    HousePage,
    HouseReply,
    Offer,
    OfferedPart,
    OfferNote,
    SealedPage,
    read_question,
)
from p2pledger.gateway.http.errors import DENIED, NO_UPSTREAM, Ended
from p2pledger.gateway.http.middleware import Gate, HttpReply
from p2pledger.gateway.r4 import ELSEWHERE, OVERLAY, Interface
from p2pledger.gateway.requests import NOBODY, parse, unsupported
from p2pledger.gateway.routes.write import Enquire, body_of
from p2pledger.gateway.upstream import Upstream
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.health.consent.evaluator import Reader
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import BoxKey, SigningKey, sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32, Bytes64, Millis
from p2pledger.wallet.keyring import Persona

PATH = "/$records-for-house"
OCTETS = "application/octet-stream"
_OFFER_MS = 60_000
_CLOCKS_MS = 120_000
"""By how much the clocks of two houses may differ."""
_NOBODY = SigningKey(bytes(32))
"""Signs what is never sent."""
_PAUSES_S = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Our own node may be a block behind the reader's."""


@dataclass(frozen=True, slots=True)
class FederationHandler:
    """Of one house in overlay mode. All calls raise Ended, and what asking the office raises."""

    upstream: Upstream
    desk: MemberDirectory
    labeller: Labeller
    writer: Writer
    welcome: frozenset[bytes]
    """Organisations whose people may ask."""
    key: bytes
    """Seals notes: all gateways of the house have it."""

    def routes(self, path: str, door: Gate, enquire: Enquire) -> list[Route]:
        """Beside those of the records."""
        return [Route(path + PATH, door.to(self._answer, PATH), methods=["POST"])]

    async def _answer(self, request: HttpRequest) -> HttpReply:
        data = await body_of(request, QUESTION_BYTES_MAX)
        question = read_question(data, self.desk.ledger.founding.chain)
        asker = await self._asker(question)
        reply = await (self._disclosed(question, asker) if question.note else self._offered(question, asker))
        return HttpReply(encode(reply), media_type=OCTETS)

    async def _asker(self, question: AskHouse) -> Requester:
        """Whom the chain knows by this key. Raises DENIED alike for all who may not ask."""
        now_ms = self.desk.ledger.time.now_ms()
        is_ours = question.custodian == self.desk.office.organisation
        if not is_ours or abs(now_ms - question.asked_ms) > _CLOCKS_MS:
            raise Ended(DENIED)
        try:
            found = await self.desk.office.reader(question.reader)
        except Rejected as error:
            raise Ended(DENIED) from error
        if found.organisation not in self.welcome:
            raise Ended(DENIED)
        is_btg = question.purpose == "BTG"  # reason and colleague are that house's, and the chain's to judge
        reader = Reader(found.did, found.organisation, found.roles, found.groups, found.may_break_glass, is_btg)
        persona = Persona(found.organisation, found.did, _NOBODY, BoxKey(bytes(32)))
        return Requester(persona, reader, question.purpose, now_ms + _OFFER_MS, b"given there" if is_btg else None)

    # Before the chain has decided

    async def _offered(self, question: AskHouse, asker: Requester) -> Offer:
        """What to ask the chain for."""
        chart = await PatientChart.of(self.desk, question.pid, question.types[0])
        if chart.is_open_to(asker):
            items, patient, _ = await self._found(question)
            lookup = await self.labeller.begin(patient or "", items, asker.purpose)
            selection = await chart.select(asker, lookup, Slice(question.start, question.count))
            if selection.remarks:  # An offer cannot say that it is incomplete.
                raise Ended(NO_UPSTREAM)
        else:
            selection = chart.nothing(asker)
        parts = tuple(
            OfferedPart(request.operation, tuple(map(_hash, selection.shown(request.places))))
            for request in selection.asked.requests
        )
        note = OfferNote(_asked(question), parts, selection.total)
        return Offer(tuple(part.request for part in parts), bytes(SecretBox(self.key).encrypt(encode(note))))

    async def _found(self, question: AskHouse) -> tuple[list[ExtractedResource], str | None, Sequence[str]]:
        """Return the upstream server's matching records, its id for the patient, and warnings."""
        if any(kind not in ELSEWHERE.types for kind in question.types):
            raise Ended(DENIED)
        parameters = (
            _checked(OVERLAY.in_front_of(await self.upstream.stated()), question) if question.parameters else ()
        )
        patient = await self.desk.patient(question.pid)
        if patient is None:
            return [], None, ()
        records, warnings = await patient_records(self.upstream, question.types, patient, parameters)
        return [one.item for one in records], patient, warnings

    # Afterwards

    async def _disclosed(self, question: AskHouse, asker: Requester) -> HouseReply:
        """What the chain has allowed; a new offer where that has changed meanwhile. Raises DENIED for nothing."""
        note = self._noted(question)
        allowed, keys = set[bytes](), set[bytes]()
        for part in note.parts:
            request = await self._standing(question, part)
            if request is not None:
                allowed.update(part.items)
                keys.add(request.reader_eph_x25519)
        if len(keys) != 1:
            raise Ended(DENIED)
        for access_id, slip in question.slips:
            with suppress(Rejected):  # another reason than the chain has is none
                await self.desk.office.keep_slip(access_id, slip)
        found, _, warnings = await self._found(question)
        items = [item for item in found if _hash(item) in allowed]
        if len(items) < len(allowed):
            return await self._offered(replace(question, note=b"", slips=()), asker)
        missing = sum(len(part.items) for part in note.parts) - len(allowed)
        page = HousePage(tuple(map(self.writer.resource, (*items, *remarks_of(warnings)))), note.total - missing)
        return SealedPage(seal_to(keys.pop(), encode(page)))

    def _noted(self, question: AskHouse) -> OfferNote:
        """Raises DENIED for a note that is none of ours, or belongs to another question."""
        try:
            note = decode(OfferNote, SecretBox(self.key).decrypt(question.note), QUESTION_BYTES_MAX)
        except (CryptoError, ValueError, InvalidInput) as error:
            raise Ended(DENIED) from error
        if note.question != _asked(question):
            raise Ended(DENIED)
        return note

    async def _standing(self, question: AskHouse, part: OfferedPart) -> AccessRequest | None:
        """What the reader has asked the chain for, if it is what was offered, and the chain allows it."""
        found = await self.desk.office.access(part.request.access_id, question.reader)
        for pause_s in _PAUSES_S:
            if found.code != Code.E_NOT_FOUND:
                break
            await trio.sleep(pause_s)
            found = await self.desk.office.access(part.request.access_id, question.reader)
        if found.code != Code.OK or found.request is None or _said(found.request) != _said(part.request):
            return None
        return found.request


def _checked(interface: Interface, question: AskHouse) -> Sequence[tuple[str, str]]:
    """Return the parameters for the upstream server. Raises Ended unless all are plain filters or a sort order."""
    if len(question.types) > 1:
        raise Ended(DENIED)
    asked = parse(interface, question.types[0], question.parameters, is_strict=True, patient=NOBODY).parameters
    for name, value in question.parameters:
        if value and (name, value) not in asked:
            raise unsupported(name)
    return asked


def _asked(question: AskHouse) -> Bytes32:
    """The same for both times that somebody asks."""
    return Bytes32(sha256(encode(replace(question, note=b"", slips=(), asked_ms=Millis(0)))))


def _said(request: AccessRequest) -> bytes:
    """All that a request says of records; the rest is the reader's."""
    own = {"reader_eph_x25519": Bytes32(bytes(32)), "pop": Bytes64(bytes(64)), "not_after_ms": Millis(0)}
    return encode(replace(request, reason_commit=None, **own))


def _hash(item: ExtractedResource) -> Bytes16:
    return Bytes16(sha256(item.data)[:16])
