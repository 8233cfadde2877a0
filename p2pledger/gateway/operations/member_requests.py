"""Serve the upstream server's records to other members' staff, whose own gateways ask for them (see `wire.py`).

Such a reader sees what a consent or the chain's default policy allows, once our own node confirms the chain's decision.
An offer depends on no record that the reader may not see.
"""

from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass
from typing import TypeVar

import trio
from msgspec.structs import replace
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox
from starlette.requests import Request as HttpRequest
from starlette.routing import Route

from p2pledger.client.encryption import seal_to
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.middleware import HttpReply, Middleware
from p2pledger.gateway.api.responses.bundles import Writer, remarks_of
from p2pledger.gateway.api.write import Authenticate, body_of
from p2pledger.gateway.disclosure.query import WHOLE, Slice, name_of
from p2pledger.gateway.disclosure.selection import ChartSelection, PatientChart
from p2pledger.gateway.errors import DENIED, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.federation.disclosures import Disclosures
from p2pledger.gateway.federation.guests import Guests
from p2pledger.gateway.federation.wire import (
    CHART_PATH,
    OCTETS,
    PATH,
    QUESTION_BYTES_MAX,
    THE_PATIENT,
    AskChart,
    AskRecords,
    ChartNote,
    ChartOffer,
    ChartPage,
    Offer,
    OfferedPart,
    OfferNote,
    RecordsPage,
    SealedPage,
    listed_name,
    name_hash,
    read_question,
    read_signed,
)
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import DIRECTORY, OVERLAY, SHARED_TYPES, Interface
from p2pledger.gateway.requests import NOBODY, parse, unsupported
from p2pledger.gateway.search.ranking import Ranking
from p2pledger.gateway.search.references import addresses_in, comma_lists, target_of
from p2pledger.gateway.upstream.charts import patient_records
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.http.errors import RequestError
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32, Bytes64, Millis

N = TypeVar("N", OfferNote, ChartNote)
_PAUSES_S = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Pauses between retries: our own node may be a block behind the reader's."""
_FOR_ALL_TYPES = ("_id", "_lastUpdated")
_DUPLICATE = "This patient is merged with another Patient, whose records are not included."
_NO_DIRECTORY = "Records that the results refer to could not be read."


@dataclass(frozen=True, slots=True)
class _Results:
    """What the upstream server has for a request, before any consent is applied."""

    items: Sequence[ExtractedResource] = ()
    patient: str = ""
    """Its id for the patient."""
    warnings: Sequence[str] = ()
    ranking: Ranking | None = None


@dataclass(frozen=True, slots=True)
class _Disclosure:
    """What the chain has allowed."""

    results: _Results
    items: Sequence[ExtractedResource]
    total: int
    reader_key: bytes
    access_ids: Sequence[bytes]


@dataclass(frozen=True, slots=True)
class FederationHandler:
    """Answers other members' requests for records in overlay mode."""

    upstream: Upstream
    directory: MemberDirectory
    labeller: Labeller
    writer: Writer
    welcome: frozenset[bytes]
    """The organisations whose staff may ask."""
    key: bytes
    """Encrypts the notes of offers. All of an organisation's gateways share it."""
    disclosures: Disclosures

    def routes(self, path: str, middleware: Middleware, authenticate: Authenticate) -> list[Route]:
        """Return the routes, which need no token because the reader signs each request."""
        handlers = {CHART_PATH: self._answer, PATH: self._answer_old_release}
        return [
            Route(path + where, middleware.wrap(handler, where), methods=["POST"])
            for where, handler in handlers.items()
        ]

    async def _answer(self, request: HttpRequest) -> HttpReply:
        ask = read_signed(AskChart, await body_of(request, QUESTION_BYTES_MAX), self.directory.ledger.founding.chain)
        requester = await Guests(self.directory, self.welcome).requester(ask.search)
        asked = _hashed(replace(ask, search=_first(ask.search)))
        if ask.search.note:
            note = self._opened(ChartNote, ask.search.note)
            allowed = await self._allowed(ask, note.offer, asked)
            if allowed is not None and allowed.total == note.offer.total:
                return await self._disclose(ask, requester, allowed, await self._chart_page(ask, allowed, note.listed))
        selection = await self._select(ask, requester)
        listed = () if ask.names is not None else tuple(name_hash(ask.search.pid, one) for one in selection.order)
        offered = _note(asked, ask, selection)
        offer = self._offer(offered, ChartNote(offered, listed))
        should_allow = any(one.should_allow for one in selection.asked.requests)
        return HttpReply(encode(ChartOffer(offer, should_allow)), media_type=OCTETS)

    async def _answer_old_release(self, request: HttpRequest) -> HttpReply:
        ask = AskChart(read_question(await body_of(request, QUESTION_BYTES_MAX), self.directory.ledger.founding.chain))
        requester = await Guests(self.directory, self.welcome).requester(ask.search)
        asked = _hashed(_first(ask.search))
        if ask.search.note:
            allowed = await self._allowed(ask, self._opened(OfferNote, ask.search.note), asked)
            if allowed is not None:
                return await self._disclose(ask, requester, allowed, self._page(allowed, ()))
        offered = _note(asked, ask, await self._select(ask, requester))
        return HttpReply(encode(self._offer(offered, offered)), media_type=OCTETS)

    # Before the chain has decided

    async def _select(self, ask: AskChart, requester: Requester) -> ChartSelection:
        """Choose the records to offer."""
        if any(kind not in SHARED_TYPES for kind in ask.search.types):
            raise unsupported("_type")
        patient = await self.directory.patient(ask.search.pid)
        await self.directory.merged(patient or NOBODY)  # A new link brings the duplicate's objections.
        chart = await PatientChart.of(self.directory, ask.search.pid, ask.search.types[0])
        if not chart.is_open_to(requester):
            return chart.nothing(requester)
        results = await self._results(ask)
        lookup = await self.labeller.begin(results.patient, results.items, requester.purpose)
        selection = await chart.select(requester, lookup, WHOLE if _discloses_ranks(ask) else _part(ask))
        if selection.remarks:  # An offer cannot say that it is incomplete.
            raise RequestError(NO_UPSTREAM)
        return selection

    def _offer(self, offered: OfferNote, note: OfferNote | ChartNote) -> Offer:
        return Offer(tuple(part.request for part in offered.parts), bytes(SecretBox(self.key).encrypt(encode(note))))

    async def _results(self, ask: AskChart) -> _Results:
        """Search the upstream server."""
        search = ask.search
        ranking = None if ask.sort is None else Ranking.of(search.types[0], ask.sort)
        if ask.sort is not None and ranking is None:
            raise unsupported("_sort")
        interface = OVERLAY.in_front_of(await self.upstream.stated()) if search.parameters else OVERLAY
        types = [one for one in search.types if one in interface.types]
        patient = await self.directory.patient(search.pid)
        if patient is None or not types:
            return _Results()
        given = [(name, value.replace(THE_PATIENT, f"Patient/{patient}")) for name, value in search.parameters]
        items, warnings = await self._records(types, patient, _checked(interface, types, given))
        if ask.names is not None:
            wanted = set(ask.names)
            items = [item for item in items if listed_name(search.pid, name_of(item)) in wanted]
        return _Results(Slice(ranking=ranking).ranked(items), patient, warnings, ranking)

    async def _records(
        self, types: Sequence[str], patient: str, parameters: Sequence[tuple[str, str]]
    ) -> tuple[list[ExtractedResource], Sequence[str]]:
        try:
            records, warnings = await patient_records(self.upstream, types, patient, parameters)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:  # The server does not have this type.
                raise
            return [], ()
        return [one.item for one in records], warnings

    # After the chain has decided

    def _opened(self, kind: type[N], note: bytes) -> N:
        """Decrypt a note. Raises DENIED if it is not one of ours."""
        try:
            return decode(kind, SecretBox(self.key).decrypt(note), QUESTION_BYTES_MAX)
        except (CryptoError, ValueError, InvalidInput) as error:
            raise RequestError(DENIED) from error

    async def _allowed(self, ask: AskChart, note: OfferNote, asked: bytes) -> _Disclosure | None:
        """Return what the chain has allowed, or None if those records have changed since. Raises DENIED for nothing."""
        if note.question != asked:
            raise RequestError(DENIED)
        allowed, keys, access_ids = set[bytes](), set[bytes](), list[bytes]()
        for part in note.parts:
            request = await self._standing(ask.search, part)
            if request is not None:
                access_ids.append(request.access_id)
                allowed.update(part.items)
                keys.add(request.reader_eph_x25519)
        if len(keys) != 1:
            raise RequestError(DENIED)
        for access_id, slip in ask.search.slips:
            with suppress(Rejected):  # The reason does not match its commitment on the chain.
                await self.directory.custodian.keep_slip(access_id, slip)
        results = await self._results(ask)
        items = [item for item in results.items if _hash(item) in allowed]
        if len(items) < len(allowed) or (len(access_ids) < len(note.parts) and _discloses_ranks(ask)):
            return None
        missing = sum(len(part.items) for part in note.parts) - len(allowed)
        return _Disclosure(results, items, note.total - missing, keys.pop(), access_ids)

    async def _standing(self, question: AskRecords, part: OfferedPart) -> AccessRequest | None:
        """Return the reader's request on the chain, if it is the one that was offered and the chain allows it."""
        found = await self.directory.custodian.access(part.request.access_id, question.reader)
        for pause_s in _PAUSES_S:
            if found.code != Code.E_NOT_FOUND:
                break
            await trio.sleep(pause_s)
            found = await self.directory.custodian.access(part.request.access_id, question.reader)
        if found.code != Code.OK or found.request is None or _said(found.request) != _said(part.request):
            return None
        return found.request

    async def _disclose(
        self, ask: AskChart, requester: Requester, allowed: _Disclosure, page: RecordsPage | ChartPage
    ) -> HttpReply:
        """Record the page in the patient's log, and then encrypt it to the reader."""
        await self.disclosures.record(ask.search, requester, allowed.items, allowed.access_ids)
        return HttpReply(encode(SealedPage(seal_to(allowed.reader_key, encode(page)))), media_type=OCTETS)

    def _page(self, allowed: _Disclosure, warnings: Sequence[str]) -> RecordsPage:
        remarks = remarks_of([*allowed.results.warnings, *warnings])
        return RecordsPage(tuple(map(self.writer.resource, (*allowed.items, *remarks))), allowed.total)

    async def _chart_page(self, ask: AskChart, allowed: _Disclosure, listed: Sequence[bytes]) -> ChartPage:
        pid, ranking, wanted = ask.search.pid, allowed.results.ranking, set(listed)
        names = [name for name in map(name_of, allowed.results.items) if name_hash(pid, name) in wanted]
        listing = tuple((listed_name(pid, name), () if ranking is None else ranking.ranks[name]) for name in names)
        warnings = [_DUPLICATE] if await self.directory.merged(allowed.results.patient) else []
        try:
            directory = [] if ranking is None else await self._directory(allowed.items)
        except RequestError:
            return ChartPage(self._page(allowed, [*warnings, _NO_DIRECTORY]), listing, ())
        return ChartPage(self._page(allowed, warnings), listing, tuple(map(self.writer.resource, directory)))

    async def _directory(self, items: Sequence[ExtractedResource]) -> list[ExtractedResource]:
        """Return the records that these refer to and that belong to no patient."""
        ids, found = defaultdict[str, set[str]](set), list[ExtractedResource]()
        for address in (address for item in items for address in addresses_in(item.resource, "reference")):
            target = target_of(address, self.upstream.base)
            if target is not None and target[0] in DIRECTORY:
                ids[target[0]].add(target[1])
        for kind, wanted in sorted(ids.items()):
            for some in comma_lists(wanted):
                fetched = await self.upstream.search((kind,), [("_id", some)])
                found += [one for one in fetched if one.resource_type == kind and one.resource.get("id") in wanted]
        return found


def _part(ask: AskChart) -> Slice:
    return Slice(ask.search.start, ask.search.count)


def _discloses_ranks(ask: AskChart) -> bool:
    """Return whether the reply tells the dates or other sort keys of all results, so that the access must cover all."""
    return ask.sort is not None and ask.names is None


def _note(asked: Bytes32, ask: AskChart, selection: ChartSelection) -> OfferNote:
    on_page = set(_part(ask).of(selection.order, str))
    parts = (
        OfferedPart(
            one.operation, tuple(_hash(item) for item in selection.shown(one.places) if name_of(item) in on_page)
        )
        for one in selection.asked.requests
    )
    return OfferNote(asked, tuple(parts), selection.total)


def _checked(interface: Interface, types: Sequence[str], given: Sequence[tuple[str, str]]) -> Sequence[tuple[str, str]]:
    """Return the parameters for the upstream server. Refuse any that is not a plain filter or a sort order."""
    for kind in types if given else ():
        if "search-type" not in interface.types[kind].interactions:
            raise unsupported("_type")
        accepted = parse(interface, kind, given, is_strict=True, patient=NOBODY).parameters
        for name, value in given:
            if (value and (name, value) not in accepted) or (len(types) > 1 and name not in _FOR_ALL_TYPES):
                raise unsupported(name)
    return [(name, value) for name, value in given if value]


def _first(question: AskRecords) -> AskRecords:
    """Return the part of a request that is the same before and after the chain has decided."""
    return replace(question, note=b"", slips=(), asked_ms=Millis(0))


def _hashed(question: AskRecords | AskChart) -> Bytes32:
    return Bytes32(sha256(encode(question)))


def _said(request: AccessRequest) -> bytes:
    """Return what an access request says about records. The reader fills in the rest."""
    own = {"reader_eph_x25519": Bytes32(bytes(32)), "pop": Bytes64(bytes(64)), "not_after_ms": Millis(0)}
    return encode(replace(request, reason_commit=None, **own))


def _hash(item: ExtractedResource) -> Bytes16:
    return Bytes16(sha256(item.data)[:16])
