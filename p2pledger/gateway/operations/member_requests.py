"""Serve the upstream server's records to other members' staff, who ask as `http/federation_wire.py` describes.

Such a reader sees what a consent or the chain's default policy allows, once our own node confirms the chain's decision.
An offer depends on no record that the reader may not see.
"""

from collections.abc import Collection, Sequence
from contextlib import suppress
from dataclasses import dataclass
from urllib.parse import urlencode

import trio
from msgspec.structs import replace
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.fhir.directory_types import CORE_DIRECTORY
from p2pledger.fhir.search.ranking import Ranking
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.gate import Opened, Page, Released
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.prediction import PatientChart, Prediction
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry, Origin, Trail
from p2pledger.gateway.errors import DENIED, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.labels.stays import like_reduced
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import OVERLAY, SHARED_TYPES, Interface
from p2pledger.gateway.requests import NOBODY, parse, unsupported, valid_id
from p2pledger.gateway.search.paging import Slice
from p2pledger.gateway.search.references import name_of, referred_to
from p2pledger.gateway.sources.directory import DirectoryRecords
from p2pledger.gateway.upstream.charts import ChartRecord, patient_records
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.upstream.files import FileSearch
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE, IN_DOUBT, failures_among
from p2pledger.health.consent.contracts import AccessRequest
from p2pledger.http.auth.scopes import Scopes
from p2pledger.http.auth.tokens import Bearer
from p2pledger.http.errors import RequestError
from p2pledger.http.federation_wire import (
    REQUEST_BYTES_MAX,
    THE_PATIENT,
    AskChart,
    AskRecords,
    ChartNote,
    ChartOffer,
    Offer,
    OfferedPart,
    OfferNote,
    listed_name,
    name_hash,
)
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Bytes32, Bytes64, Millis
from p2pledger.vault.details_wire import Requestor

_PAUSES_S = (0.05, 0.1, 0.2, 0.4, 0.8)
"""Pauses between retries: our own node may be a block behind the reader's."""
_FOR_ALL_TYPES = ("_id", "_lastUpdated")
_ALL_SCOPES = Scopes.parse("user/*.rs")
_DUPLICATE = "This patient is merged with another Patient, whose records are not included."
_NOT_SEARCHED = "not searched yet"
"""Marks the note of an offer that only puts a proxy's search into the patient's log."""
_NO_DIRECTORY = "Records that the results refer to could not be read."


@dataclass(frozen=True, slots=True)
class _Results:
    """What the upstream server has for a request, before any consent is applied."""

    records: Sequence[ChartRecord] = ()
    patient: str = ""
    """The upstream server's id for the patient."""
    warnings: Sequence[str] = ()
    ranking: Ranking | None = None
    file: BinaryFile | None = None
    """The file that was asked for. The records are then those that point to it, and all of them must be allowed."""
    failure: RequestError | None = None
    """Why further records may point to the file."""


@dataclass(frozen=True, slots=True)
class Disclosure:
    """A page that may be sent to another member's reader."""

    released: Released
    reader_key: bytes
    """The key that the chain has for the access."""
    listing: tuple[tuple[str, tuple[str, ...]], ...]
    """The name and rank of every result, as in `ChartPage`."""
    further_warnings: Sequence[str]
    """Warnings that are not sent to a gateway of release 0.2.0, which would treat them as a failure."""


@dataclass(frozen=True, slots=True)
class MemberRequests:
    """Answers other members' requests for records in overlay mode. All methods raise RequestError."""

    upstream: Upstream
    directory: MemberDirectory
    labeller: Labeller
    key: bytes
    """Encrypts the notes of offers. All of an organisation's gateways share it."""
    details: DetailQueue
    base: str

    async def answer(self, ask: AskChart, requester: Requester) -> ChartOffer | Disclosure:
        """Return the records if the chain has allowed an offer that still holds, and otherwise a new offer."""
        request_hash = Bytes32(sha256(encode(replace(ask, search=_stable_part(ask.search)))))
        disclosure = (
            await self._disclose(ask, requester, self._decrypt_note(ask.search.note, request_hash))
            if ask.search.note
            else None
        )
        return disclosure or await self._offer(ask, requester, request_hash)

    # Before the chain has decided

    async def _offer(self, ask: AskChart, requester: Requester, request_hash: Bytes32) -> ChartOffer:
        """Return the access requests for the page. They cover all results if the reply will reveal their ranks."""
        prediction = await self._predict(ask, requester)
        everything = range(len(prediction.items))
        page = _part(ask).of(everything, str)
        places = everything if _discloses_ranks(ask) or not page else page
        requests = prediction.chart.rules.plan(requester, await prediction.index_for(places))
        parts = tuple(
            OfferedPart(
                request.operation,
                tuple(
                    _hash(prediction.items[one])
                    for at, one in enumerate(places)
                    if at in request.places and one in page
                ),
            )
            for request in requests
        )
        listed = tuple(name_hash(ask.search.pid, name_of(item)) for item in prediction.items)
        # Our gateways of earlier releases open the note too, so a warning is listed like a name, which they ignore.
        names = (*listed, *(name_hash(ask.search.pid, one) for one in prediction.warnings))
        note = SecretBox(self.key).encrypt(encode(ChartNote(OfferNote(request_hash, parts, len(listed)), names)))
        offer = Offer(tuple(one.operation for one in requests), bytes(note))
        return ChartOffer(offer, any(one.should_allow for one in requests))

    async def _predict(self, ask: AskChart, requester: Requester) -> Prediction:
        if not _is_for_file(ask) and any(kind not in SHARED_TYPES for kind in ask.search.types):
            raise unsupported("_type")
        patient = await self.directory.patient(ask.search.pid, requester.purpose)
        await self.directory.merged(patient or NOBODY)  # A new link brings the duplicate's objections.
        kind = "DocumentReference" if _is_for_file(ask) else ask.search.types[0]
        chart = await PatientChart.of(self.directory, ask.search.pid, kind)
        if not (requester.is_proxy or chart.is_open_to(requester)):
            return chart.nothing(requester)
        if requester.is_proxy and _has_filters(ask) and not ask.search.note:
            # An offer reveals how many records match, so the chain must log the search before it is run.
            return replace(chart.nothing(requester), warnings=(_NOT_SEARCHED,))
        results = await self._results(ask)
        lookup = await self.labeller.begin(results.patient, [one.item for one in results.records], requester.purpose)
        prediction = await chart.predict(requester, lookup)
        if failures_among(prediction.warnings):  # The reader should try again instead of getting less.
            raise RequestError(NO_UPSTREAM)
        if results.file is not None and prediction.hidden:  # The offer must be that for a missing file.
            return await chart.predict(requester, await self.labeller.begin(results.patient, [], requester.purpose))
        if results.failure is not None:
            raise results.failure
        return prediction

    async def _results(self, ask: AskChart) -> _Results:
        """Search the upstream server."""
        if _is_for_file(ask):
            return await self._file_results(ask.search)
        search = ask.search
        ranking = None if ask.sort is None else Ranking.of(search.types[0], ask.sort)
        if ask.sort is not None and ranking is None:
            raise unsupported("_sort")
        interface = OVERLAY.in_front_of(await self.upstream.capabilities()) if search.parameters else OVERLAY
        types = [one for one in search.types if one in interface.types]
        patient = await self.directory.patient(search.pid, search.purpose)
        if patient is None or not types:
            return _Results()
        given = [(name, value.replace(THE_PATIENT, f"Patient/{patient}")) for name, value in search.parameters]
        records, warnings = await self._records(types, patient, _valid_parameters(interface, types, given))
        if ask.names is not None:
            wanted = set(ask.names)
            records = [one for one in records if listed_name(search.pid, one.key) in wanted]
        return _Results(Slice(ranking=ranking).ranked(records), patient, warnings, ranking)

    async def _file_results(self, search: AskRecords) -> _Results:
        """Download a file, and find the records that point to it. Another patient's file counts as missing."""
        patient = await self.directory.patient(search.pid, search.purpose)
        try:
            file = (
                None
                if patient is None
                else await FileDownload(self.upstream, valid_id(search.parameters[0][1])).whole()
            )
        except RequestError as failure:
            if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
            file = None
        if patient is None or file is None:
            return _Results(patient=patient or "")
        files = FileSearch(self.upstream, file.item, self.labeller.listed_max)
        found = await files.records([], patient, self.directory.merged)
        if found is None or found.patient != patient:
            return _Results(patient=patient)
        return _Results([ChartRecord(one, patient) for one in found.items], patient, file=file, failure=found.failure)

    async def _records(
        self, types: Sequence[str], patient: str, parameters: Sequence[tuple[str, str]]
    ) -> tuple[list[ChartRecord], Sequence[str]]:
        try:
            return await patient_records(self.upstream, types, patient, parameters)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:  # The server does not have this type.
                raise
            return [], ()

    # After the chain has decided

    def _decrypt_note(self, note: bytes, request_hash: bytes) -> ChartNote:
        """Decrypt a note. Raise DENIED unless we wrote it for this very request."""
        try:
            found = decode(ChartNote, SecretBox(self.key).decrypt(note), REQUEST_BYTES_MAX)
        except (CryptoError, ValueError, InvalidInput) as error:
            raise RequestError(DENIED) from error
        if found.offer.question != request_hash:
            raise RequestError(DENIED)
        return found

    async def _disclose(self, ask: AskChart, requester: Requester, note: ChartNote) -> Disclosure | None:
        """Release the page that the chain has allowed, or return None if its records have changed since the offer."""
        search = ask.search
        accepted = [request for part in note.offer.parts if (request := await self._allowed_request(search, part))]
        reader_keys = {one.reader_eph_x25519 for one in accepted}
        if len(reader_keys) != 1:
            raise RequestError(DENIED)
        for access_id, statement in search.slips:
            with suppress(Rejected):  # The reason does not match its commitment on the chain.
                await self.directory.custodian.keep_slip(access_id, statement)
        if len(accepted) < len(note.offer.parts) or name_hash(search.pid, _NOT_SEARCHED) in note.listed:
            return None
        results, listed = await self._results(ask), set(note.listed)
        allowed = {one for part in note.offer.parts for one in part.items}
        offered = [
            one for one in results.records if name_hash(search.pid, one.key) in listed or _hash(one.item) in allowed
        ]
        offered = await self._as_offered(offered, allowed, requester)
        if {_hash(one.item) for one in _part(ask).of(offered, str)} != allowed:
            return None
        grant = Grant(Basis.DECISION, search.pid, requester.purpose, tuple(one.access_id for one in accepted))
        if _is_for_file(ask):
            if offered and (len(offered) < len(results.records) or results.failure):
                return None
            query = self._query(search, requester)
            files = [grant.for_file(results.file, results.patient)] if offered and results.file else []
            released = await gate.release(query, LogEntry("read"), gate.select_granted(query, files, grants=[grant]))
            return Disclosure(released, reader_keys.pop(), (), ())

        async def open_page(wanted: Sequence[ChartRecord], _: Sequence[ChartRecord]) -> Opened:
            return Opened(grant.for_records([one.item for one in wanted], results.patient), [grant])

        query = self._query(search, requester)
        page = (await gate.select(query, offered, _part(ask), open_page)).with_warnings(results.warnings)
        warnings = [_DUPLICATE] if await self.directory.merged(results.patient) else []
        warnings += (one for one in (IN_DOUBT, CLOSED_BY_MERGE) if name_hash(search.pid, one) in listed)
        try:
            directory = [] if results.ranking is None else await self._directory(query, page)
        except RequestError:
            directory, warnings = [], [*warnings, _NO_DIRECTORY]
        released = await gate.release(query, LogEntry("search-type", query.trail.request), page, directory)
        return Disclosure(released, reader_keys.pop(), _listing(ask, page, results.ranking), warnings)

    async def _as_offered(
        self, records: list[ChartRecord], hashes: Collection[bytes], requester: Requester
    ) -> list[ChartRecord]:
        """Return the records, with the reduced form of each stay that was offered in that form."""
        stays = [one.item for one in records if one.item.resource_type == "Encounter" and _hash(one.item) not in hashes]
        if not stays or not self.labeller.policy.is_narrow:
            return records
        lookup = await self.labeller.begin(records[0].patient, stays, requester.purpose)
        await lookup.complete(range(len(stays)))
        forms = (*map(like_reduced, stays), *(stay for stay, _ in lookup.reduced.values()))
        reduced = {name_of(stay): stay for stay in forms if _hash(stay) in hashes}
        return [replace(one, item=reduced.get(one.key, one.item)) for one in records]

    async def _allowed_request(self, search: AskRecords, part: OfferedPart) -> AccessRequest | None:
        """Return the reader's request on the chain, if it is the one that was offered and the chain allows it."""
        found = await self.directory.custodian.access(part.request.access_id, search.reader)
        for pause_s in _PAUSES_S:
            if found.code != Code.E_NOT_FOUND:
                break
            await trio.sleep(pause_s)
            found = await self.directory.custodian.access(part.request.access_id, search.reader)
        if (
            found.code != Code.OK
            or found.request is None
            or _record_terms(found.request) != _record_terms(part.request)
        ):
            return None
        return found.request

    def _query(self, search: AskRecords, requester: Requester) -> RecordQuery:
        """Return the request as the gate needs it. The reader's own gateway applies the token's scopes and limits."""
        reader, time = requester.reader, self.directory.ledger.time
        requestor = Requestor(Bytes16(reader.organisation), Bytes16(reader.did), "", "", "p2pledger gateway", "")
        sent = f"{','.join(search.types)}?{urlencode(search.parameters)}".rstrip("?")
        caller = Bearer("", "", _ALL_SCOPES, None, is_patient=False, purpose=None, ends_s=requester.not_after_ms / 1000)
        trail = Trail(Origin(self.details, time.now_s, self.base, requestor), sent)
        return RecordQuery(caller, requester.purpose, time.now_ms(), trail=trail)

    async def _directory(self, query: RecordQuery, page: Page) -> list[GrantedRecord]:
        """Return the directory records that a page refers to."""
        targets = {target for item in page.items for target in referred_to(item, self.upstream.base)}
        directory, found = DirectoryRecords(self.upstream, self.labeller), list[GrantedRecord]()
        for kind in CORE_DIRECTORY:
            referenced = await directory.referenced(
                query, page.records, kind, {name for one, name in targets if one == kind}
            )
            if failures_among(referenced.warnings):
                raise RequestError(NO_UPSTREAM)
            found += referenced.records
        return found


def _is_for_file(ask: AskChart) -> bool:
    """Return whether a request is for one file, which has no pages and no order."""
    search = ask.search
    is_plain = (ask.sort, ask.names, search.start, search.count) == (None, None, 0, None)
    return is_plain and search.types == ("Binary",) and [name for name, _ in search.parameters] == ["_id"]


def _has_filters(ask: AskChart) -> bool:
    """Return whether a search selects records by what they say."""
    return any(name not in ("_id", "_sort") for name, _ in ask.search.parameters)


def _part(ask: AskChart) -> Slice:
    return Slice(ask.search.start, ask.search.count)


def _discloses_ranks(ask: AskChart) -> bool:
    """Return whether the reply reveals the sort keys of all results, so that the access must cover them all."""
    return ask.sort is not None and ask.names is None


def _valid_parameters(
    interface: Interface, types: Sequence[str], given: Sequence[tuple[str, str]]
) -> Sequence[tuple[str, str]]:
    """Return the parameters for the upstream server. Refuse any that is not a plain filter or a sort order."""
    for kind in types if given else ():
        if "search-type" not in interface.types[kind].interactions:
            raise unsupported("_type")
        accepted = parse(interface, kind, given, is_strict=True, patient=NOBODY).parameters
        for name, value in given:
            if (value and (name, value) not in accepted) or (len(types) > 1 and name not in _FOR_ALL_TYPES):
                raise unsupported(name)
    return [(name, value) for name, value in given if value]


def _stable_part(search: AskRecords) -> AskRecords:
    """Return the part of a request that is the same before and after the chain has decided."""
    return replace(search, note=b"", slips=(), asked_ms=Millis(0))


def _record_terms(request: AccessRequest) -> bytes:
    """Encode the part of an access request that describes the records, without the fields that the reader fills in."""
    own = {"reader_eph_x25519": Bytes32(bytes(32)), "pop": Bytes64(bytes(64)), "not_after_ms": Millis(0)}
    return encode(replace(request, reason_commit=None, **own))


def _hash(item: ExtractedResource) -> Bytes16:
    return Bytes16(sha256(item.data)[:16])


def _listing(ask: AskChart, page: Page, ranking: Ranking | None) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return the name and rank of every result, which only the first page has."""
    keys = page.order if ask.names is None else ()
    return tuple((listed_name(ask.search.pid, key), () if ranking is None else ranking.ranks[key]) for key in keys)
