"""Serve the upstream server's records to guests, who ask as `http/federation_wire.py` describes.

The records are found, labelled and judged by the same `OverlayReader` as for our own staff. This module adds only the
exchange: a guest who lacks an access gets an offer in place of the records. An offer says how many records match, so
the first one is made before the search runs, and later ones are written into the patient's log before they leave.
"""

from collections.abc import Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from math import inf
from urllib.parse import urlencode

import trio
from cachetools import TTLCache

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.gate import Page, Released
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.guest import Guest
from p2pledger.gateway.disclosure.leases.guest_leases import GuestLeases
from p2pledger.gateway.disclosure.leases.open_leases import Visit
from p2pledger.gateway.disclosure.leases.plan import may_lease
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import STORE_SWITCHED, LogEntry, Origin, Trail
from p2pledger.gateway.errors import DENIED, NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.federation.guest_pages import GuestPages, upstream_parameters
from p2pledger.gateway.federation.offers import Acceptance, Offers
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import OVERLAY, SHARED_TYPES
from p2pledger.gateway.requests import NOBODY, unsupported, valid_id
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.paging import COUNTED_MAX, Slice
from p2pledger.gateway.search.references import referred_to
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.source import MERGED_NOT_COVERED
from p2pledger.gateway.sources.withheld import SHARED_WITHHELD
from p2pledger.gateway.time_limits import time_left_s
from p2pledger.gateway.upstream.client import skipping_silent_types
from p2pledger.gateway.upstream.notices import CLOSED_BY_MERGE, IN_DOUBT, failures_among
from p2pledger.gateway.upstream.pace import GUEST_SHARE, Pace
from p2pledger.health.access.leases import LEASE, is_lease
from p2pledger.health.consent.older_form import AFTER_EVERY_BLOCK
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.primitives.ids import Bytes16
from p2pledger.records.wire.details_wire import Requestor
from p2pledger.service.http.auth.scopes import Scopes
from p2pledger.service.http.auth.tokens import Bearer
from p2pledger.service.http.errors import TOO_MANY, Fault, RequestError
from p2pledger.service.http.federation_wire import (
    AskChart,
    AskRecords,
    ChartOffer,
    ClosedByMerge,
    Extent,
    ReadChart,
    listed_name,
    name_hash,
)

_ALL_SCOPES = Scopes.parse("user/*.rs")
_DUPLICATE = "This patient is merged with another Patient, whose records are not included."
_NO_DIRECTORY = "Records that the results refer to could not be read."
_CUT = "Only the first results of this long search are listed. Narrow the search to see the others."
_LASTING = {MERGED_NOT_COVERED: _DUPLICATE} | {one: one for one in (IN_DOUBT, CLOSED_BY_MERGE, SHARED_WITHHELD)}
"""The warnings that report no failure, and their words for a guest."""
_REMEMBERED_MAX, _REMEMBERED_S = 10_000, 300
_UNSIGNED_MAX, _UNSIGNED_S = 20, 3_600
"""The most filtered searches of a chart by a guest who signs no offer. A chart's opening sends fewer at once."""
_SILENCE_SHARE = 0.3
"""The part of a request's time that a guest's emergency waits for one type. Its gateway waits 70% in all."""
_SIGN_FIRST = Fault(429, "throttled", "Too many offers were left unsigned. Search this chart without filters first.")


@dataclass(frozen=True, slots=True)
class Disclosure:
    """A page that may be sent to a guest."""

    released: Released
    reader_key: bytes
    """The key to encrypt the page to."""
    listing: tuple[tuple[str, tuple[str, ...]], ...]
    """The name and rank of every result, as in `ChartPage`."""
    further_warnings: Sequence[str]
    """Warnings that are not sent to a gateway of release 0.2.0, which would treat them as a failure."""
    is_cut: bool = False
    duplicates: tuple[Bytes16, ...] = ()
    """As in `ListedPage`. A guest who cannot be told of them in this way gets a warning."""
    has_closed_duplicate: bool = False


@dataclass(frozen=True, slots=True)
class _Read:
    """One request of a guest."""

    ask: AskChart
    leased: ReadChart | None
    """The request around `ask`, if the guest can sign leases."""
    visit: Visit
    guest: Guest
    query: RecordQuery
    part: Slice

    @property
    def is_filtered(self) -> bool:
        """Whether the number of results depends on what the records say."""
        return any(name not in ("_id", "_sort") for name, _ in self.ask.search.parameters)

    @property
    def entry(self) -> LogEntry:
        return LogEntry("read") if _is_for_file(self.ask) else LogEntry("search-type", self.query.trail.request)


@dataclass(frozen=True, slots=True)
class MemberRequests:
    """Answers guests' requests for records in overlay mode. All methods raise RequestError."""

    records: OverlayReader
    offers: Offers
    pages: GuestPages
    leases: GuestLeases
    details: DetailQueue
    base: str
    _patients: TTLCache[bytes, str] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _REMEMBERED_S, trio.current_time)
    )
    _announced: TTLCache[object, bytes] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _REMEMBERED_S, trio.current_time)
    )
    """For each visit without a lease, the id of an access that the chain has recently logged."""
    _unsigned: TTLCache[object, int] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _UNSIGNED_S, trio.current_time)
    )
    """For each visit that the chain has not logged, the number of its filtered searches."""
    _paces: TTLCache[object, Pace] = field(
        default_factory=lambda: TTLCache(_REMEMBERED_MAX, _REMEMBERED_S, trio.current_time)
    )

    async def answer(self, ask: AskChart | ReadChart, requester: Requester) -> ChartOffer | Disclosure:
        """Return the records if the guest has the accesses for them, and otherwise an offer."""
        pace, wait_s = self._pace(ask.search), _SILENCE_SHARE * time_left_s() if requester.purpose == "BTG" else inf
        with skipping_silent_types(pace.silent_types, wait_s):
            try:
                return await self._answer(await self._begin(ask, requester, pace))
            except RequestError as failure:
                if failure.fault is not STORE_SWITCHED:
                    raise
            return await self._answer(await self._begin(ask, requester, pace))

    def _pace(self, search: AskRecords) -> Pace:
        """Return what the guest's earlier requests for the same answer have learned about the upstream server."""
        key = search.reader, search.pid, search.purpose, search.asked_ms
        return self._paces.setdefault(key, Pace(GUEST_SHARE))

    async def _answer(self, read: _Read) -> ChartOffer | Disclosure:
        chart, guest = await self._chart(read), read.guest
        is_open = await chart.is_open_by_policies(guest.requester)
        if is_open and (offer := await self._first_offer(read, chart)) is not None:
            return offer
        page = await self._results(read) if is_open and read.visit.patient != NOBODY else None
        if page is None and not guest.needed:
            page = await self._nothing(read.query, read.visit, chart)
        if page is not None and not guest.needed:
            return await self._with_duplicates(read, await self._disclose(read, page), chart)
        if is_open:
            await self._log_search(read)
        offer = self.offers.make(read.leased or read.ask, guest, _counted(read, page) if is_open else None)
        if not is_open and read.leased is not None and chart.rules.is_closed_by_merge(guest.requester):
            return ClosedByMerge(offer.offer, offer.should_allow)
        return offer

    # Who asks about whom

    async def _begin(self, message: AskChart | ReadChart, requester: Requester, pace: Pace) -> _Read:
        ask, leased = (message.ask, message) if isinstance(message, ReadChart) else (message, None)
        search = ask.search
        if not _is_for_file(ask) and any(kind not in SHARED_TYPES for kind in search.types):
            raise unsupported("_type")
        extent = Extent(COUNTED_MAX if search.count else None) if leased is None else leased.extent
        part, is_wanted = await self.pages.part(ask, extent)
        accepted, patient = await self.offers.acceptance(message), await self._patient(search.pid, search.purpose)
        # Like a token for one patient, a guest's signature opens neither a duplicate's chart nor anybody else's.
        ends_ms = requester.not_after_ms if leased is None else leased.until_ms
        caller = Bearer("", f"guest {search.reader.hex()}", _ALL_SCOPES, patient, False, None, ends_ms / 1000)
        limits = replace(requester.role_limits, types=frozenset(search.types if leased and leased.is_narrow else ()))
        visit = Visit(replace(requester, caller=caller, role_limits=limits), patient)
        guest = Guest(
            visit.requester,
            [one for one in accepted.allowed if not is_lease(one.request)],
            leased.sender if await self._adopt(visit, accepted) and leased else None,
            gets_ranks=ask.sort is not None and ask.names is None,
            can_list_more=leased is not None,
            wants=lambda key: (
                is_wanted(key) and (accepted.results is None or name_hash(search.pid, key) in accepted.results)
            ),
        )
        is_alone = requester.colleague is None and not requester.is_proxy
        can_lease = leased is not None and leased.until_ms > 0 and is_alone and patient != NOBODY
        query = replace(self._query(ask, caller, guest), may_lease=can_lease, pace=pace)
        return _Read(ask, leased, visit, guest, query, part)

    async def _patient(self, pid: bytes, purpose: str) -> str:
        """Return the upstream server's id for a patient, or NOBODY."""
        directory, patient = self.records.authoriser.directory, self._patients.get(pid)
        if patient is None or await directory.pid_for(patient, purpose) != pid:
            patient = await directory.patient(pid, purpose)
            if patient is None:
                await directory.require_complete_table()
            else:
                self._patients[pid] = patient
        return patient or NOBODY

    async def _adopt(self, visit: Visit, accepted: Acceptance) -> bool:
        """Note a guest's new accesses. Return whether all are usable leases, so that another may be offered."""
        are_leases = accepted.is_whole
        for request in (one.request for one in accepted.allowed):
            self._unsigned.pop(visit.key, None)
            if not (is_lease(request) and await self.leases.adopt(visit, request)):
                are_leases = False
                self._announced.setdefault(visit.key, request.access_id)
        return are_leases

    def _query(self, ask: AskChart, caller: Bearer, guest: Guest) -> RecordQuery:
        """Return the request as a source takes it. The reader's own gateway applies the token's scopes and limits."""
        search, reader, time = ask.search, guest.requester.reader, self.records.authoriser.directory.ledger.time
        requestor = Requestor(Bytes16(reader.organisation), Bytes16(reader.did), "", "", "p2pledger gateway", "")
        sent = f"{','.join(search.types)}?{urlencode(search.parameters)}".rstrip("?")
        trail = Trail(Origin(self.details, time.now_s, self.base, requestor), sent)
        may_share = "_id" not in dict(search.parameters)  # That is how a guest reads by id, which shares nothing.
        return RecordQuery(caller, search.purpose, time.now_ms(), trail=trail, may_share_lookups=may_share, guest=guest)

    async def _chart(self, read: _Read) -> PatientChart:
        authoriser, search, visit = self.records.authoriser, read.ask.search, read.visit
        kind = "DocumentReference" if _is_for_file(read.ask) else search.types[0]
        await authoriser.merged(read.query, visit.requester, visit.patient)  # A link brings the duplicate's objections.
        return await authoriser.chart_by_pid(read.query, visit.requester, visit.patient, search.pid, kind)

    # Logging before anything is told

    async def _first_offer(self, read: _Read, chart: PatientChart) -> ChartOffer | None:
        """Return an offer that depends on no record, unless the chain has already logged the guest's visit."""
        if read.guest.accesses or (read.query.may_lease and self.leases.leases.of(read.visit)):
            return None
        trial = replace(read.guest, used=[], needed=[])
        await self._nothing(replace(read.query, guest=trial, trail=read.query.trail.fork()), read.visit, chart)
        is_due = read.visit.key not in self._announced or (trial.requester.is_proxy and read.is_filtered)
        if trial.needed and (is_lease(trial.needed[0].operation) or (is_due and _is_free(chart.rules, trial))):
            return self.offers.make(read.leased or read.ask, trial)
        if is_due and read.is_filtered and read.ask.search.purpose != "BTG":
            self._count_unsigned(read.visit)
        return None

    def _count_unsigned(self, visit: Visit) -> None:
        """Limit the searches that precede any access, because enough counts would spell out the records' values."""
        if (count := self._unsigned.get(visit.key, 0)) >= _UNSIGNED_MAX:
            raise RequestError(_SIGN_FIRST)
        self._unsigned[visit.key] = count + 1

    async def _log_search(self, read: _Read) -> None:
        """Record a search whose offer tells of its results, since the guest might never sign that offer."""
        search, leases = read.ask.search, tuple(self.leases.leases.of(read.visit)[:1])
        known = [*(one.request for one in read.guest.accesses), *(one.request for one in leases)]
        access_ids = tuple(one.access_id for one in known)
        grant = Grant(Basis.DECISION, search.pid, search.purpose, access_ids or self._announcement(read), leases)
        await gate.release(read.query, read.entry, gate.select_granted(read.query, (), grants=[grant]))

    def _announcement(self, read: _Read) -> tuple[bytes, ...]:
        """Return the access that has logged a visit, unless it is a lease whose answers another process lists."""
        access_id = self._announced.get(read.visit.key)
        return () if access_id is None or access_id.startswith(LEASE) else (access_id,)

    # Reading

    async def _results(self, read: _Read) -> Page | None:
        """Read as for our own staff. Return None if there is no such file or type, or an access is needed first."""
        search, patient = read.ask.search, read.visit.patient
        try:
            if _is_for_file(read.ask):
                return await self.records.read(read.query, "Binary", valid_id(search.parameters[0][1]))
            stated = OVERLAY.in_front_of(await self.records.upstream.capabilities()) if search.parameters else OVERLAY
            if not (types := [one for one in search.types if one in stated.types]):
                return None
            parameters = upstream_parameters(stated, types, search, patient)
            return await self.records.search(read.query, types, patient, parameters, read.part)
        except RequestError as failure:
            if failure.fault is NOT_FOUND and not _is_for_file(read.ask) and await self._lists_any(search.types):
                raise RequestError(NO_UPSTREAM, "the upstream server answers 404 for a type that it lists") from failure
            if failure.fault is NOT_FOUND or (failure.fault is DENIED and read.guest.needed):
                return None
            raise

    async def _lists_any(self, types: Sequence[str]) -> bool:
        """Return whether the server says that it has one of these types, apart from Patient, which is read by id."""
        with suppress(RequestError):
            listed = values_at(await self.records.upstream.capabilities(), ["rest", "resource", "type"])
            return any(one in types and one != "Patient" for one in listed)
        return False

    async def _nothing(self, query: RecordQuery, visit: Visit, chart: PatientChart) -> Page:
        """Return an answer without records, which takes an access too."""
        verdict = await self.records.authoriser.decide(query, visit.patient, chart.nothing(visit.requester), ())
        return gate.select_granted(query, (), grants=[verdict.grant])

    async def _disclose(self, read: _Read, page: Page) -> Disclosure:
        keys = {read.leased.reply_key} if read.leased else {one.request.reader_eph_x25519 for one in read.guest.used}
        if len(keys) != 1:
            raise RequestError(DENIED)
        if page.is_cut and not page.order:  # We have forgotten how far the guest has got.
            raise RequestError(TOO_MANY)
        further = [_LASTING[one] for one in page.warnings if one in _LASTING]
        warnings = [one for one in page.warnings if one not in _LASTING] + [_CUT] * (page.is_cut and not read.leased)
        try:
            directory = [] if read.part.ranking is None else await self._directory(read.query, page)
        except RequestError:
            directory, further = [], [*further, _NO_DIRECTORY]
        released = await gate.release(read.query, read.entry, replace(page, warnings=tuple(warnings)), directory)
        self.pages.remember(read.ask.search, read.part, page)
        return Disclosure(released, keys.pop(), _listing(read.ask, page, read.part.ranking), further, page.is_cut)

    async def _with_duplicates(self, read: _Read, disclosure: Disclosure, chart: PatientChart) -> Disclosure:
        """Name the patient's open duplicates to a gateway, which goes on to ask for them. Other guests are warned."""
        further, requester = [one for one in disclosure.further_warnings if one != _DUPLICATE], read.visit.requester
        authoriser, directory = self.records.authoriser, self.records.authoriser.directory
        on_chain = [one.pid for height, one in chart.rules.held.merged if height != AFTER_EVERY_BLOCK]
        pids: list[bytes | None] = []
        if read.visit.patient == NOBODY and read.ask.search.types != ("Patient",):  # Only a duplicate has a Patient.
            pids += on_chain
        elif _DUPLICATE in disclosure.further_warnings and read.leased is not None:
            others = await authoriser.merged(read.query, requester, read.visit.patient)
            pids += [await directory.pid_for(one, requester.purpose) for one in others]
        if read.leased is None:
            return replace(disclosure, further_warnings=[*further, _DUPLICATE]) if pids else disclosure
        # For a later page, the guest checks that the merge still holds, also with an identity that has no Patient.
        named = dict.fromkeys(filter(None, (*pids, *(() if read.ask.names is None else on_chain))))
        charts = [await PatientChart.of(directory, pid, "Patient") for pid in named]
        opened = tuple([Bytes16(one.pid) for one in charts if await one.is_open_by_policies(requester)])
        return replace(
            disclosure,
            further_warnings=further if pids else disclosure.further_warnings,
            duplicates=opened,
            has_closed_duplicate=not {*pids} <= {*opened},
        )

    async def _directory(self, query: RecordQuery, page: Page) -> list[GrantedRecord]:
        """Return the directory records that a page refers to."""
        targets = {target for item in page.items for target in item.derived(referred_to, self.records.upstream.base)}
        found = list[GrantedRecord]()
        for kind in CORE_DIRECTORY:
            if ids := {name for one, name in targets if one == kind}:
                referenced = await self.records.referenced(query, page.records, kind, ids)
                if failures_among(referenced.warnings):
                    raise RequestError(NO_UPSTREAM)
                found += referenced.records
        return found


def _is_for_file(ask: AskChart) -> bool:
    """Return whether a request is for one file, which has no pages and no order."""
    search = ask.search
    is_plain = (ask.sort, ask.names, search.start, search.count) == (None, None, 0, None)
    return is_plain and search.types == ("Binary",) and [name for name, _ in search.parameters] == ["_id"]


def _is_free(rules: Chart, guest: Guest) -> bool:
    """Return whether the needed access would be allowed, without using up any of what the patient has granted."""
    request = guest.needed[0].operation
    decision = rules.decide(guest.requester, request)
    has_conditions = bool(decision.conditions) or decision.consent_id in rules.held.conditional
    return may_lease(rules, guest.requester, request) and not has_conditions


def _counted(read: _Read, page: Page | None) -> Sequence[str] | None:
    """Return the results to which an offer is limited. After a failure, the next attempt may rightly find more."""
    if page is None or _is_for_file(read.ask) or any(is_lease(one.operation) for one in read.guest.needed):
        return None
    if read.query.pace.slow_charts:  # Another of our gateways may be fast enough to list all results.
        return None
    return None if failures_among(one for one in page.warnings if one not in _LASTING) else page.order


def _listing(ask: AskChart, page: Page, ranking: Ranking | None) -> tuple[tuple[str, tuple[str, ...]], ...]:
    """Return the name and rank of every result, which only the first page has."""
    keys = page.order if ask.names is None and not _is_for_file(ask) else ()
    return tuple((listed_name(ask.search.pid, key), () if ranking is None else ranking.ranks[key]) for key in keys)
