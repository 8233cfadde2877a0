"""Read another member's records for our own staff. Its gateway lists them, and we ask the chain for access.

A record can be read by its id only after a search has shown it, because an id does not say whose log to write to.
"""

import re
from collections.abc import Awaitable, Callable, Collection, Hashable, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from dataclasses import replace as replace_field
from functools import partial
from secrets import token_bytes
from typing import TypeVar

import httpx2
import trio
from cachetools import TTLCache
from msgspec.structs import replace

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.break_glass import refusal, refusal_by_merge
from p2pledger.gateway.disclosure.decisions import DENIAL_EVERY_MS, Decisions
from p2pledger.gateway.disclosure.gate import Opened, Page, Unopened
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import requester_of
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import DENIED, NEEDS_PATIENT, NO_METHOD, NO_SERVICE, NOT_FOUND
from p2pledger.gateway.federation.discovery import Demographics
from p2pledger.gateway.federation.exchange import (
    NO_REMOTE_GATEWAY,
    NOT_SUPPORTED,
    Exchange,
    OldRelease,
    SignedLeases,
    with_search,
)
from p2pledger.gateway.federation.files import FileExchange
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import REMOTE, SHARED_TYPES
from p2pledger.gateway.search.paging import PAGE_MAX, WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import name_of, referred_to
from p2pledger.gateway.single_flight import SingleFlight
from p2pledger.gateway.sources.locator import Location, Locator
from p2pledger.gateway.sources.remote_duplicates import (
    CLOSED_DUPLICATE,
    IdentityPage,
    RemoteChart,
    duplicate_of,
    key_for,
)
from p2pledger.gateway.sources.source import RefusalWithWarning
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY
from p2pledger.health.fhir.inheritance import sources
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.health.fhir.spans import REMARK, ExtractedResource, LeftOut, read
from p2pledger.primitives.errors import InvalidInput, Rejected
from p2pledger.primitives.ids import Bytes16, Millis
from p2pledger.records.wire.discovery_wire import SharedIdentity
from p2pledger.service.http.errors import Fault, RequestError
from p2pledger.service.http.federation_wire import (
    PARAMETERS_MAX,
    TEXT_MAX,
    THE_PATIENT,
    AskChart,
    AskRecords,
    ChartOffer,
    ChartPage,
    ClosedByMerge,
    Extent,
    FindPatient,
    ListedPage,
    ReadChart,
    RecordsRequest,
    listed_name,
)

DOUBTFUL = Fault(
    409,
    "conflict",
    "The other organisation has a patient with the same identifier, but cannot confirm that it is the same person. "
    "Check the identifier and the birth date.",
)
_NO_DISCOVERY = Fault(
    400, "not-supported", "The other organisation's gateway is too old to find patients by identifier."
)
_NO_FILES = Fault(404, "not-supported", "The other organisation's gateway is too old to send files.")
_INCOMPLETE = "The other organisation reports that these results may be incomplete."
_NO_DIRECTIVES = "Advance directives are not included, because the other organisation's gateway is too old."
_LISTED_NAME = re.compile("[A-Za-z]+/[0-9a-f]{16}")
_DENIALS_MAX = 100_000
_FOUND_MAX, _FOUND_S = 10_000, 60
_OLD_RELEASE_S = 60
"""How long a gateway that lacks the newest routes is asked in the older way only."""
T = TypeVar("T")
_SEARCHED = Grant(Basis.OTHER_CUSTODIAN)
"""The grant for a chart that the other member has searched, even if it has found nothing."""
_NO_IDENTIFIER = "this patient has no shared identifier to look them up by, or our records disagree on it"


@dataclass(frozen=True, slots=True)
class RemoteGateway:
    """Another member's gateway."""

    name: str
    organisation: bytes
    base: str
    """The base URL of its FHIR interface."""
    people: str
    """The identifier system under which our identifier table lists its pids. Empty if it lists none."""
    member: str = ""
    """The member's name in the consortium."""
    is_merged: bool = False
    """Whether its records appear in our own charts. Patients are then always named by our ids."""
    identifiers: tuple[str, ...] = ()
    """The identifier systems by which it is asked for patients who are not in our table."""


@dataclass(frozen=True, slots=True)
class _Search:
    """One search, together with the exchange of messages that carries it out."""

    query: RecordQuery
    patient: str
    exchange: Exchange
    request: AskRecords
    part: Slice
    is_known: bool
    """Whether the request has the patient's real pid. If not, the pid is random, and the offer is discarded."""


@dataclass(frozen=True, slots=True)
class RemoteGatewayReader:
    """Reads another member's records through its gateway."""

    remote: RemoteGateway
    directory: MemberDirectory
    decisions: Decisions
    http: httpx2.AsyncClient
    timing: DecisionTiming = field(default_factory=DecisionTiming)
    upstream: Upstream | None = None
    """Our own server, which knows our patients' identifiers."""
    file_space: FileSpace = field(default_factory=FileSpace)
    locator: Locator = field(default_factory=Locator)
    _denied: TTLCache[tuple[bytes, str, bytes, str | None], bool] = field(init=False)
    """The denials that were logged, by reader, purpose and pid."""
    _found: TTLCache[object, bytes] = field(init=False)
    """The pids that the other gateway has lately found, for each reader, purpose and patient."""
    _old_routes: TTLCache[str, bool] = field(init=False)
    _leases: SignedLeases = field(default_factory=SignedLeases)
    _flights: SingleFlight = field(default_factory=SingleFlight)

    def __post_init__(self) -> None:
        object.__setattr__(self, "_denied", TTLCache(_DENIALS_MAX, DENIAL_EVERY_MS / 1000, trio.current_time))
        object.__setattr__(self, "_found", TTLCache(_FOUND_MAX, _FOUND_S, trio.current_time))
        object.__setattr__(self, "_old_routes", TTLCache(1, _OLD_RELEASE_S, trio.current_time))

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a record of a chart that the caller is reading. Raises NOT_FOUND for all others."""
        resource_type, identifier = path
        known = None if resource_type == "Patient" else await self._location(query, resource_type, identifier)
        patient = identifier if resource_type == "Patient" else known and known.patient
        if not patient:
            await self.timing.wait()
            raise RequestError(NOT_FOUND)
        if known is not None and resource_type == "Binary":
            return await self._file(query, known, identifier)
        parameters = () if resource_type == "Patient" else (("_id", identifier),)
        page = await self.search(query, (resource_type,), patient, parameters, WHOLE)
        if len(page.records) != 1:
            raise RequestError(NOT_FOUND)
        return page

    async def _location(self, query: RecordQuery, resource_type: str, identifier: str) -> Location | None:
        """Return where the caller has met a record, perhaps in a reference without a type. Raises NO_STORE."""
        try:
            found = await self.locator.find(query, f"{resource_type}/{identifier}")
        except RequestError:
            return await self.locator.find(query, f"/{identifier}")
        return found or await self.locator.find(query, f"/{identifier}")

    async def _file(self, query: RecordQuery, location: Location, identifier: str) -> Page:
        """Return a file. The other gateway applies the consents, and we apply the reader's scopes and limits."""
        if not query.caller.scopes.are_unlimited:
            await self.read(query, *location.referrer.split("/")[:2])
        requester = await requester_of(query, await self.directory.member(query.caller), self.directory, ACCESS_MS)
        exchange = self._exchange(requester)
        pid = await self._pid(query, exchange, location.patient) if query.is_about(location.patient) else None
        duplicate = duplicate_of(location.referrer)
        if pid is None or (duplicate is not None and query.caller.patient is not None):
            raise RequestError(NOT_FOUND)
        pid = duplicate or pid
        asking = (Bytes16(self.remote.organisation), requester.keys.account, Bytes16(pid), requester.purpose)
        request = AskRecords(*asking, Millis(query.now_ms), ("Binary",), (("_id", identifier),))
        try:
            message = self._message(query, exchange, AskChart(request), Extent())
            file = await self._by_newest_route(FileExchange(exchange, self.file_space).fetch, message)
        except OldRelease as error:
            raise RequestError(_NO_FILES) from error
        page = gate.select_granted(query, [] if file is None else [_SEARCHED.for_file(file, location.patient)])
        if not page.records:
            raise RequestError(NOT_FOUND)
        return page

    def _exchange(self, requester: Requester) -> Exchange:
        chain = self.directory.ledger.founding.chain
        return Exchange(self.http, self.remote.base, chain, self.decisions, requester, self._leases)

    def _message(self, query: RecordQuery, exchange: Exchange, ask: AskChart, extent: Extent) -> ReadChart:
        """Return a request that may use a lease, unless we know that the chain could not decide on it now."""
        requester = exchange.requester
        may_lease = query.may_lease and not (self.decisions.is_degraded or requester.is_waiting)
        until_ms = query.ends_ms(self.directory.ledger.epochs.charters.newest.parameters.extended.lease_ms)
        until_ms, is_narrow = until_ms if may_lease else 0, bool(requester.role_limits.types)
        return ReadChart(ask, exchange.secret.public, self._leases.sender, Millis(until_ms), is_narrow, extent)

    async def _by_newest_route(self, fetch: Callable[[RecordsRequest], Awaitable[T]], message: ReadChart) -> T:
        """Carry out a request, or else the bare one that releases 0.3.0 and 0.4.0 know, which lists all results."""
        if self.remote.base not in self._old_routes:
            with suppress(OldRelease):
                return await fetch(message)
            self._old_routes[self.remote.base] = True
        return await fetch(message.ask)

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Refuse, because another organisation's directory records come only with the records that refer to them."""
        raise RequestError(NO_METHOD)

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Refuse, because another organisation is only asked for current versions."""
        raise RequestError(NO_METHOD)

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Refuse, because another organisation's directory cannot be searched."""
        raise RequestError(NO_METHOD)

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Refuse, because another organisation is only asked about one patient."""
        raise RequestError(NEEDS_PATIENT)

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> Sequence[str]:
        """Return nobody, because a reader names the patient by id."""
        return ()

    async def search(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search one patient's records. An unknown patient is refused like one who has not consented."""
        others = [one for one in resource_types if one != "Consent"]
        try:
            return await self._search_types(query, resource_types, patient, parameters, part)
        except RequestError as failure:
            if failure.fault is not NOT_SUPPORTED or len(others) in (0, len(resource_types)):
                raise
        return (await self._search_types(query, others, patient, parameters, part)).with_warnings([_NO_DIRECTIVES])

    async def _search_types(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: Parameters, part: Slice
    ) -> Page:
        if query.caller.is_patient:  # Patients ask that organisation themselves.
            raise RequestError(DENIED)
        member = await self.directory.member(query.caller)
        requester = await requester_of(query, member, self.directory, ACCESS_MS)
        if not query.is_about(patient):
            await self.timing.wait()
            raise refusal(query, member)
        types = tuple(one for one in resource_types if one in SHARED_TYPES)
        self._parameters_to_send(patient, parameters, part)  # This refuses a search before anybody is asked.
        if not types:
            raise RequestError(NOT_SUPPORTED)
        exchange = self._exchange(requester)
        try:
            pid = await self._pid(query, exchange, patient)
        except RefusalWithWarning as error:
            raise RefusalWithWarning(refusal(query, member).fault, error.warning) from error

        async def search_identity(about: bytes, share: Slice) -> IdentityPage | None:
            asking = Bytes16(self.remote.organisation), requester.keys.account, Bytes16(about), requester.purpose
            given = self._parameters_to_send(patient, parameters, share)
            request = AskRecords(*asking, Millis(query.now_ms), types, given)
            return await self._search(_Search(query, patient, exchange, request, share, pid is not None))

        shown, sort = None, ",".join(value for name, value in parameters if name == "_sort")
        # Whether the gateway is reported as silent must not depend on whether the patient is known there.
        if pid is not None or not self.remote.identifiers:
            ranking, is_alone = part.ranking or Ranking.of(types[0], sort), query.caller.patient is not None
            shown = await RemoteChart(pid or token_bytes(16), search_identity, ranking, is_alone).search(part)
        if shown is None:
            was_found = self._found.pop(self._visit(query, requester, patient), None)
            # A closed chart that our table links must look like one that it does not link.
            is_linked = pid and not was_found and self.remote.identifiers
            if is_linked and not (await self._identity(query, requester, patient)).identifiers:
                raise RefusalWithWarning(refusal(query, member).fault, _NO_IDENTIFIER)
            raise refusal(query, member)
        locations = {
            f"{kind or ''}/{name}": Location(patient, key_for(duplicate_of(one.key), name_of(one.item)))
            for one in shown.records
            for kind, name in ((one.item.resource_type, str(one.item.resource.get("id"))), *sources(one.item))
        }
        self.locator.note(query, locations)
        return shown

    def _parameters_to_send(self, patient: str, parameters: Parameters, part: Slice) -> tuple[tuple[str, str], ...]:
        """Return the parameters to send. Raises NOT_SUPPORTED if they do not fit into a request."""
        if part.ranking is not None:  # The chart is merged, so `patient` is our id, and the ranking replaces `_sort`.
            ours = f"Patient/{patient}"
            parameters = [
                (name, ",".join(THE_PATIENT if one == ours else one for one in value.split(",")))
                for name, value in parameters
                if name != "_sort"
            ]
        if len(parameters) > PARAMETERS_MAX or any(len(value) > TEXT_MAX for _, value in parameters):
            raise RequestError(NOT_SUPPORTED)
        return tuple(parameters)

    async def _pid(self, query: RecordQuery, exchange: Exchange, patient: str) -> bytes | None:
        """Return the patient's pid at the other member: from our identifier table, or else by asking its gateway."""
        remote = self.remote
        pid = await self.directory.pid_at(remote.organisation, remote.people, patient) if remote.people else None
        if pid is not None or not remote.identifiers:
            return pid
        visit = self._visit(query, exchange.requester, patient)
        return self._found.get(visit) or await self._flights.run(visit, partial(self._find, query, exchange, patient))

    def _visit(self, query: RecordQuery, requester: Requester, patient: str) -> Hashable:
        """Return the key of a match. One that was found by a duplicate's number must end with their separation."""
        reader = requester.keys.account, requester.colleague, requester.purpose, query.caller.patient
        return *reader, patient, self.directory.known_merges(patient)

    async def _identity(self, query: RecordQuery, requester: Requester, patient: str) -> SharedIdentity:
        """Return what the other member finds a patient by. A failure is ours, and must not read as its refusal."""
        is_alone = query.caller.patient is not None  # A merge must not widen a token that names one patient.
        ours = Demographics(self.directory, self.upstream, is_alone)
        try:
            return await ours.of(patient, self.remote.identifiers, requester.purpose)
        except Rejected as error:
            raise RequestError(NO_SERVICE, str(error)) from error

    async def _find(self, query: RecordQuery, exchange: Exchange, patient: str) -> bytes | None:
        requester, ours = exchange.requester, await self._identity(query, exchange.requester, patient)
        asking = Bytes16(self.remote.organisation), requester.keys.account, requester.purpose, Millis(query.now_ms)
        request = FindPatient(*asking, ours.identifiers, ours.birth_date)
        try:
            found = await exchange.find(request)
        except OldRelease as error:
            raise RequestError(_NO_DISCOVERY) from error
        if not ours.identifiers:  # Only now, so that an unknown patient takes as long as one whose charts are closed.
            raise RefusalWithWarning(NOT_FOUND, _NO_IDENTIFIER)
        if found.is_doubtful:
            raise RequestError(DOUBTFUL)
        if found.pid is not None:
            self._found[self._visit(query, requester, patient)] = found.pid
        return found.pid

    async def _search(self, search: _Search) -> IdentityPage | None:
        """Return a page of one identity's results, or None if the reader may see nothing."""
        part, request = search.part, search.request
        sort = None if part.ranking is None else part.ranking.sort
        is_whole = search.query.caller.scopes.depend_on_content  # The other gateway does not know the reader's limits.
        if is_whole or part.order is not None:
            ask, extent = AskChart(request, sort, None if part.order is None else tuple(part.keys)), Extent()
        else:
            ask = AskChart(replace(request, start=part.start, count=part.count), sort)
            # The other gateway checks a listing twice, and the page that it is for must follow in the same request.
            enough = min(part.enough, PAGE_MAX) if part.listed and part.enough else part.enough
            extent = Extent(enough, tuple(bytes.fromhex(key.partition("/")[2]) for key in part.listed), part.latest)
        try:
            message = self._message(search.query, search.exchange, ask, extent)
            reply = await self._by_newest_route(partial(self._fetch, search), message)
        except OldRelease:
            return None if (old := await self._search_old_release(search)) is None else IdentityPage(old)
        if reply is None:
            return None
        is_listed = not is_whole and part.order is None
        page = await self._first_page(search, reply) if is_listed else self._select_page(search, reply)
        return IdentityPage(page.with_warnings([CLOSED_DUPLICATE] * reply.has_closed_duplicate), reply.duplicates)

    async def _search_old_release(self, search: _Search) -> Page | None:
        """Fetch all results from a gateway of release 0.2.0, whose own pages could lose or repeat a record."""
        request = search.request
        types = tuple(one for one in request.types if one in REMOTE.types)
        names_patient = any(THE_PATIENT in value for _, value in request.parameters)
        if not types or names_patient or (request.parameters and len(types) > 1):
            raise RequestError(NOT_SUPPORTED)
        reply = await self._fetch(search, replace(request, types=types))
        shown = None if reply is None else self._select_page(search, reply)
        if shown is None or types == request.types:
            return shown
        missing = ", ".join(one for one in request.types if one not in types)
        warning = f"The other organisation's gateway is too old to serve these types: {missing}."
        return shown.with_warnings([warning])

    async def _fetch(self, search: _Search, request: RecordsRequest) -> ListedPage | None:
        """Ask for records, and have the chain decide on any offer. Return None if nothing may be shown."""
        if not search.is_known:
            await search.exchange.ask(with_search(request, replace(search.request, parameters=())))
            await self.timing.wait()
            return None
        offered = await search.exchange.ask(request)
        if not isinstance(offered, ChartOffer):
            return offered
        if not offered.should_allow and self._is_logged(search):
            await self.timing.wait()
        else:
            began = trio.current_time()
            if (page := await search.exchange.accept(request, offered.offer, search.exchange.ask)) is not None:
                return page
            self.timing.record(trio.current_time() - began)
        if isinstance(offered, ClosedByMerge):
            raise refusal_by_merge(search.query, await self.directory.member(search.query.caller))
        return None

    def _is_logged(self, search: _Search) -> bool:
        """Return whether this reader's denial was logged a short while ago. If not, the caller must log it."""
        key = (search.request.reader, search.request.purpose, search.request.pid, search.query.reason)
        if key in self._denied:
            return True
        self._denied[key] = True
        return False

    async def _first_page(self, search: _Search, listed_page: ListedPage) -> Page:
        """Return a page that the other gateway has cut from the results that it lists."""
        reply, is_cut = listed_page.chart, listed_page.is_cut
        ranking, (records, warnings) = search.part.ranking, self._granted(search, reply)
        listed = [Unopened(key) for key, _ in reply.listing if key not in search.part.listed]
        if not all(_LISTED_NAME.fullmatch(one.key) for one in listed):
            raise RequestError(NO_REMOTE_GATEWAY)
        if ranking is not None:
            if any(len(rank) != ranking.width for _, rank in reply.listing):
                raise RequestError(NO_REMOTE_GATEWAY)
            ranking.ranks.update(reply.listing)

        async def open_page(wanted: Sequence[Unopened], counted: Sequence[Unopened]) -> Opened:
            return Opened(records, [_SEARCHED])

        page = await gate.select(search.query, listed, search.part, open_page)
        if is_cut and (search.part.enough is None or not page.order):
            raise RequestError(NO_REMOTE_GATEWAY)
        return replace_field(page.with_warnings(warnings), is_cut=is_cut)

    def _select_page(self, search: _Search, reply: ListedPage) -> Page:
        """Select the page from a reply, which may hold more records than the page does."""
        records, warnings = self._granted(search, reply.chart)
        page = gate.select_granted(search.query, search.part.ranked(records), search.part, [_SEARCHED])
        return page.with_warnings(warnings)

    def _granted(self, search: _Search, reply: ChartPage) -> tuple[list[GrantedRecord], list[str]]:
        """Return the records in a reply, each with the directory records that it refers to, and any warning."""
        items, warnings = _records(reply.page.items, search.request.types)
        keys = [listed_name(search.request.pid, name_of(item)) for item in items]
        records = _SEARCHED.for_records(items, search.patient, keys)
        directory = {name_of(item): item for item in _records(reply.directory, CORE_DIRECTORY)[0]}
        for place, record in enumerate(records if directory else ()):
            names = sorted(map("/".join, referred_to(record.item, self.remote.base)))
            records[place] = replace_field(
                record, referenced=tuple(directory[one] for one in names if one in directory)
            )
        return records, warnings


def _records(encoded: Sequence[bytes], resource_types: Collection[str]) -> tuple[list[ExtractedResource], list[str]]:
    """Parse the records in a reply, and return them with a warning if an OperationOutcome follows them."""
    try:
        seen = [one for data in encoded for one in read([data.decode()])]
    except (InvalidInput, UnicodeDecodeError) as error:
        raise RequestError(NO_REMOTE_GATEWAY) from error
    kept = [one for one in seen if not (isinstance(one, LeftOut) and one.reason == REMARK)]
    items = [one for one in kept if isinstance(one, ExtractedResource) and one.resource_type in resource_types]
    if len(items) < len(kept):
        raise RequestError(NO_REMOTE_GATEWAY)
    return items, [_INCOMPLETE] if len(kept) < len(seen) else []
