"""Query the upstream FHIR server: return its records as exact bytes, and work out which patient each is about.

The gateway trusts the content of the server's records, but not that a search returns only the patient it asked for.
The caller's token is never sent upstream. The server's error texts may mention hidden records, so they are never passed
on; only the meaning of its status is. The client works around the server's lasting traits (`traits.py`) by itself.

One thing in a record is changed: a reference under the gateway's own base URL gets the server's, so that the rest of
the gateway knows only one address for a record. Responses change it back (`urls.py`).
"""

import json
import re
from collections.abc import Callable, Hashable, Iterable, Iterator, Mapping, Sequence
from contextlib import AbstractContextManager, contextmanager, nullcontext, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field, replace
from functools import partial
from math import inf
from operator import itemgetter
from typing import Any, TypeAlias
from urllib.parse import parse_qsl, urljoin, urlsplit

import httpx2
import structlog
import trio
from cachetools import LRUCache, TTLCache
from msgspec import structs

from p2pledger.client.concurrency import gather
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND
from p2pledger.gateway.files.content import FileSpace
from p2pledger.gateway.search.definitions import patient_filter, values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.references import name_of, with_references_moved
from p2pledger.gateway.search.type_filters import for_type
from p2pledger.gateway.time_limits import time_left_s, time_limit
from p2pledger.gateway.upstream.notices import (
    WITHHELD,
    Notice,
    failures_among,
    incomplete_warning,
    notices_in,
    outage_warning,
)
from p2pledger.gateway.upstream.record_cache import RESPONSE_BYTES_MAX, RecordCache
from p2pledger.gateway.upstream.searches import BY_LAST_UPDATED, UpstreamSearch
from p2pledger.gateway.upstream.stay_searches import refuse_by_absence, with_filters
from p2pledger.gateway.upstream.traits import USUAL_CATEGORIES, ServerTraits
from p2pledger.gateway.urls import url_below
from p2pledger.health.fhir.spans import BundleEnd, ExtractedResource, LeftOut
from p2pledger.health.fhir.subjects import UNKNOWN, subjects_inside, subjects_of
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import InvalidInput
from p2pledger.service.http.client import get_with_headers
from p2pledger.service.http.errors import FHIR_JSON, TOO_MANY, Fault, RequestError

SEARCH_REFUSED = Fault(
    400,
    "invalid",
    "The upstream server refuses this search. Check the parameters and their values; some servers also require a "
    "category or a code.",
)
FORBIDDEN_UPSTREAM = Fault(403, "forbidden", "The upstream server does not allow the gateway to read this type.")
_THROTTLED = Fault(429, "throttled", "The upstream server is receiving too many requests. Try again later.", retry_s=10)
_UNAVAILABLE = Fault(503, "transient", "The upstream server is temporarily unavailable.", retry_s=10)
_OPTIONAL_MODIFIER = re.compile(r"(?::|%3A)(?:contains|of-type|missing|text)=")
"""The modifiers that HAPI can have switched off, which it says with status 405."""
_MODIFIER_OFF = Fault(405, "not-supported", "The upstream server has switched off a modifier of this search.")
_FAULTS = {
    400: SEARCH_REFUSED,
    403: FORBIDDEN_UPSTREAM,
    404: NOT_FOUND,
    410: NOT_FOUND,
    422: SEARCH_REFUSED,
    429: _THROTTLED,
    503: _UNAVAILABLE,
}
_UNAUTHORISED = "the upstream server refuses the gateway's credentials; check them in the table [overlay]"
CONSISTENT = {"x-amz-fhir-history-consistency-level": "strong"}
"""Without this header, HealthLake leaves a changed record out of all searches until it is indexed again. Other servers
ignore the header, so it is always sent and no setting can be forgotten.
"""
_SEARCHES_AT_ONCE = 4
_SHORT = 256 * 1024
"""A response below this size is parsed in milliseconds, so it needs no thread."""
REDIRECTS = (301, 302, 303, 307, 308)
REDIRECTS_MAX = 3
_STATEMENT_S, _STATEMENT_RETRY_S = 600.0, 10.0
_LONG_LISTS_MAX, _LONG_LIST_S = 4_096, 60.0
_EXAMINED_BYTES_MAX = 16 * 1024 * 1024
_OUTCOME_BYTES_MAX = 64 * 1024
_HAPI_OFFSET = re.compile(r"[?&]_getpagesoffset=([0-9]{1,12})")
_HAPI_CUT_MIN = 2_000
"""With its default pre-fetch thresholds, HAPI cuts no search that has fewer results."""
_ID = re.compile(r"(?!\.+$)[\w.-]{1,256}")
_NO_ANSWER = "the upstream server does not answer in time"
_log = structlog.get_logger()
_response_limit_s: ContextVar[float] = ContextVar("upstream_response_limit_s", default=inf)
_silent_types: ContextVar[tuple[set[str], float] | None] = ContextVar("upstream_silent_types", default=None)
_Keyed: TypeAlias = dict[object, ExtractedResource]


class UpstreamResult(Value, frozen=True):
    """The records that a search found."""

    items: list[ExtractedResource]
    warnings: tuple[str, ...] = ()
    """The reasons why records may be missing. These are our texts, never the server's."""


class ResultPage(Value, frozen=True):
    """One page of a search. It may repeat records of earlier pages."""

    search: UpstreamSearch
    items: list[ExtractedResource]
    size: int
    """The length of the response in bytes."""
    warnings: tuple[str, ...]
    """The reasons why records may be missing. These are our texts, never the server's."""
    next_url: str | None
    urls: frozenset[str]
    """The URLs of the pages so far, to detect links that form a cycle."""
    total: int | None = None
    """The number of results on all pages, if the server says."""
    searched_at: str | None = None
    """When the search ran by the server's own clock, if the server says."""
    notices: tuple[Notice, ...] = ()
    is_restart: bool = False
    """Whether the search starts again with this page, because the server has refused to go on in the earlier order."""

    @property
    def is_incomplete(self) -> bool:
        """Whether records are missing because something has failed, and not by a lasting trait of the server."""
        return bool(failures_among(self.warnings))


class _Page(Value, frozen=True):
    items: list[ExtractedResource]
    end: BundleEnd | None
    """None if the response is not a Bundle."""
    notices: tuple[Notice, ...]


@dataclass(slots=True)
class _CollectedPages:
    """The pages of one search, which may arrive from several categories at once."""

    records_max: int
    _pages: list[tuple[int, ResultPage, _Keyed]] = field(default_factory=list)
    _keys: set[object] = field(default_factory=set)
    _size: int = 0

    def add(self, place: int, page: ResultPage) -> None:
        """Add a page of the category at this place. Raises TOO_MANY."""
        records = _keyed(page, len(self._keys))
        self._pages.append((place, page, records))
        self._keys.update(records)
        self._size += page.size
        # A total may be an estimate, so only one far above the limit saves the further pages.
        is_far_over = page.next_url is not None and (page.total or 0) > 2 * self.records_max
        if is_far_over or len(self._keys) > self.records_max or self._size > RESPONSE_BYTES_MAX:
            raise TooManyRecords([text for _, one, _ in self._pages for text in one.warnings])

    def result(self) -> UpstreamResult:
        """Return the records in the order of their categories, whichever was answered first."""
        found, warnings = dict[object, ExtractedResource](), dict[str, None]()
        for _, page, records in sorted(self._pages, key=itemgetter(0)):
            found.update(records)
            warnings.update(dict.fromkeys(page.warnings))
        return UpstreamResult([*found.values()], tuple(warnings))


def _keyed(page: ResultPage, start: int) -> _Keyed:
    """Give records keys, because a server that pages by offset repeats a record when another one is added."""
    if page.search.path[-1] == "_history":
        return dict(enumerate(page.items, start))
    return {(item.resource_type, item.resource.get("id")): item for item in page.items}


class TooManyRecords(RequestError):
    """A search has more results than were allowed. A request that is short of memory has the same fault."""

    def __init__(self, warnings: Sequence[str] = ()) -> None:
        super().__init__(TOO_MANY)
        self.warnings = warnings


class Withheld(RequestError):
    """The server refuses a search with one of its standing notices."""


@dataclass(slots=True)
class _CachedStatement:
    """The server's cached CapabilityStatement."""

    lock: trio.Lock = field(default_factory=trio.Lock)
    known: Mapping[str, Any] = field(default_factory=dict)
    until_s: float = float("-inf")


@dataclass(frozen=True, slots=True)
class Upstream:
    """A client for one upstream FHIR server. All requests raise RequestError if they fail."""

    http: httpx2.AsyncClient
    """Adds the gateway's credentials to each request."""
    base: str
    """The base URL, without a trailing slash."""
    records_max: int
    _statement: _CachedStatement = field(default_factory=_CachedStatement)
    cache: RecordCache = field(default_factory=RecordCache)
    public_base: str | None = None
    """The gateway's base URL. Clients copy it into records, and it may once have been the server's own."""
    traits: ServerTraits = field(default_factory=ServerTraits)
    file_space: FileSpace = field(default_factory=FileSpace)
    examined_files: LRUCache[str, ExtractedResource] = field(
        default_factory=lambda: LRUCache(_EXAMINED_BYTES_MAX, lambda one: len(one.data))
    )
    """By id, the last version of each Binary that was examined, without its data (`downloads.py`)."""
    reduces_stays: Callable[[], bool] = bool
    """Says whether readers may get stays without their diagnoses."""
    _seen_categories: frozenset[str] = frozenset()
    _withheld_types: set[str] | None = None
    _outage_warnings: list[str] | None = None
    _before_next_page: Callable[[ResultPage], None] | None = None
    _logged_types: set[str] = field(default_factory=set)
    types_with_patient_lists: set[str] = field(default_factory=set)
    """The types for which the server has been seen to understand `patient=a,b` (`bundles.py`)."""
    understands_missing: TTLCache[tuple[str, str], bool] = field(default_factory=lambda: TTLCache(256, _STATEMENT_S))
    """By type and parameter, whether the server has been seen to understand `:missing` (`labels/fetcher.py`)."""
    searches_without_patient: TTLCache[tuple[str, str], bool] = field(
        default_factory=lambda: TTLCache(256, _STATEMENT_S)
    )
    """By type and parameter, whether the server has been seen to search without a patient (`reverse_searches.py`)."""
    controls: TTLCache[Hashable, dict[str, str]] = field(
        default_factory=lambda: TTLCache(_LONG_LISTS_MAX, _LONG_LIST_S)
    )
    """By patient and type, a value for each reference parameter with which such a search must find something."""
    long_lists: TTLCache[Hashable, int] = field(default_factory=lambda: TTLCache(_LONG_LISTS_MAX, _LONG_LIST_S))
    """The lookups for labels that have lately found too much, each with a number of results that it exceeds."""

    @property
    def bases(self) -> tuple[str, ...]:
        """The base URLs under which a stored record may refer to another record of this server."""
        return tuple(dict.fromkeys((self.base, self.public_base or self.base)))

    async def capabilities(self) -> Mapping[str, Any]:
        """Return the CapabilityStatement, from the cache while the server is down. Raises NO_UPSTREAM without one."""
        stated = self._statement
        if stated.known and (trio.current_time() < stated.until_s or stated.lock.locked()):
            return stated.known
        async with stated.lock:
            if trio.current_time() >= stated.until_s:
                try:
                    # A server that hangs must not use up the request's time, since the old statement will do.
                    with responses_within(time_left_s() / 4 if stated.known else inf):
                        stated.known, kept_s = (await self.read("metadata")).resource, _STATEMENT_S
                except RequestError:
                    kept_s = _STATEMENT_S if stated.known else _STATEMENT_RETRY_S
                stated.until_s = trio.current_time() + kept_s
        if not stated.known:
            raise RequestError(NO_UPSTREAM)
        return stated.known

    async def listed_types(self) -> list[str]:
        """Return the types in the CapabilityStatement, or none if that cannot be fetched."""
        with suppress(RequestError):
            return [*values_at(await self.capabilities(), ["rest", "resource", "type"])]
        return []

    async def read(self, *path: str) -> ExtractedResource:
        """Return a resource, or one version of it. Raises NOT_FOUND if it does not exist or was deleted."""
        return await self.operation(path, ())

    async def operation(self, path: Sequence[str], arguments: Sequence[tuple[str, str]]) -> ExtractedResource:
        """Return the one resource that a GET request answers with."""
        page = await _parse(await self._get(url_below(self.base, path, arguments)), self.cache)
        if len(page.items) != 1:
            raise RequestError(NO_UPSTREAM)
        return page.items[0]

    def including(self, categories: Iterable[str]) -> "Upstream":
        """Return a client that also searches these categories of observations, if the server insists on one."""
        seen = self._seen_categories.union(categories)
        return self if seen == self._seen_categories else replace(self, _seen_categories=seen)

    def limited(self, records_max: int) -> "Upstream":
        """Return a client that takes so many records from one search, and asks for no larger pages than that needs."""
        if records_max == self.records_max >= self.traits.page_size:
            return self
        traits = replace(self.traits, page_size=min(self.traits.page_size, records_max + 1))
        return replace(self, records_max=records_max, traits=traits)

    def noting(self, withheld_types: set[str]) -> "Upstream":
        """Return a client that adds a type to this set when a search for it meets a standing notice."""
        return replace(self, _withheld_types=withheld_types)

    def skipping_outages(self, warnings: list[str]) -> "Upstream":
        """Return a client that goes on if one of several types fails, and adds a warning to this list instead."""
        return replace(self, _outage_warnings=warnings)

    def checking_pages(self, check: Callable[[ResultPage], None]) -> "Upstream":
        """Return a client that calls `check` before it goes on after a page, so that the caller can give up."""
        return replace(self, _before_next_page=check)

    def sharing_time(self) -> AbstractContextManager[None]:
        """Keep a type that hangs from using up the request's time, if the answer may do without it."""
        return nullcontext() if self._outage_warnings is None else responses_within(time_left_s() / 2)

    def try_to_skip(self, resource_type: str, failure: RequestError) -> bool:
        """Warn of a type that has failed, if the answer may do without it. Return whether it may."""
        if self._outage_warnings is None or not is_outage(failure):
            return False
        self._outage_warnings.append(outage_warning(resource_type))
        return True

    async def search(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> list[ExtractedResource]:
        """Return all results of a search that a decision depends on. Raises NO_UPSTREAM if it has partly failed."""
        found = await self.find(path, parameters)
        if failures_among(found.warnings):
            raise RequestError(NO_UPSTREAM)
        return found.items

    async def find(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> UpstreamResult:
        """Return the results on all pages of a search, with warnings if records may be missing.

        The gateway evaluates the parameters that the server is known to lack, if the search names a patient or ids.
        Raises NOT_FOUND only for the first page, where it means that the server does not have this type.
        """
        kind, given = path[0], dict(parameters)
        self._check_search(kind, parameters)
        lacking = [pair for pair in parameters if not self.traits.can_search(kind, pair[0])]
        if not lacking or not self.traits.can_search(kind) or given.keys().isdisjoint({"patient", "_id"}):
            return await self._all_pages(path, parameters)
        is_read = "patient" not in given and not self.traits.can_search(kind, "_id")
        try:
            own = LocalSearch.of(kind, parameters if is_read else lacking)
        except RequestError as failure:
            raise RequestError(SEARCH_REFUSED) from failure
        if is_read:
            found = await self.read_each(kind, given["_id"].split(","))
        else:
            found = await self._all_pages(path, [pair for pair in parameters if pair not in lacking])
        items = own.results(found.items, lambda one: one.resource)
        return structs.replace(found, items=with_filters(kind, items, parameters))

    def _check_search(self, resource_type: str, parameters: Sequence[tuple[str, str]]) -> None:
        if resource_type == "Encounter" and self.reduces_stays():
            refuse_by_absence(resource_type, parameters)

    async def read_each(self, resource_type: str, ids: Sequence[str]) -> UpstreamResult:
        """Return those of these records that exist, from a server that cannot search by id."""
        if len(ids) > self.records_max:
            raise RequestError(TOO_MANY)
        items = list[ExtractedResource]()
        for identifier in filter(_ID.fullmatch, dict.fromkeys(ids)):
            try:
                item = await self.read(resource_type, identifier)
            except RequestError as failure:
                if failure.fault is not NOT_FOUND:
                    raise
            else:
                items += [item] if name_of(item) == f"{resource_type}/{identifier}" else []
        return UpstreamResult(items)

    async def _all_pages(self, path: Sequence[str], parameters: Sequence[tuple[str, str]]) -> UpstreamResult:
        first, pages = await self.first_page(path, parameters), _CollectedPages(self.records_max)
        if first.next_url is None and not first.search.categories:  # Most searches have one page.
            pages.add(0, first)
            return pages.result()
        own, *further = first.search.split()
        try:
            await self._collect(structs.replace(first, search=own), pages, 0)
        except RequestError as failure:
            if not is_later_page_refused(failure) or "_sort" not in dict(parameters):
                raise
            return await self._sorted_here(path, parameters, failure)
        if not further:
            return pages.result()
        numbered = [*enumerate(further, start=1)]
        # Results and vital signs come first and fill long charts, where the other categories need not be asked for.
        await self._collect_categories(numbered[:1], pages)
        await self._collect_categories(numbered[1:], pages)
        return _in_one_order(pages.result(), path[0], parameters)

    async def _sorted_here(
        self, path: Sequence[str], parameters: Sequence[tuple[str, str]], failure: RequestError
    ) -> UpstreamResult:
        """Repeat a sorted search that met the server's offset limit without its order, and sort the results."""
        try:
            order = LocalSearch.of(path[0], [pair for pair in parameters if pair[0] == "_sort"])
        except RequestError:
            raise failure from None
        found = await self._all_pages(path, [pair for pair in parameters if pair[0] != "_sort"])
        return structs.replace(found, items=order.results(found.items, lambda one: one.resource))

    async def _collect(self, page: ResultPage | None, pages: _CollectedPages, place: int) -> None:
        while page is not None:
            pages.add(place, page)
            page = await self.next_page(page)

    async def _collect_categories(self, searches: Sequence[tuple[int, UpstreamSearch]], pages: _CollectedPages) -> None:
        """Run several searches at once. One after the other, they would use up the time for a lookup."""

        async def collect(place: int, search: UpstreamSearch) -> None:
            await self._collect(await self._start_further(search), pages, place)

        await gather([partial(collect, *one) for one in searches], _SEARCHES_AT_ONCE)

    async def first_page(self, path: Sequence[str], parameters: Sequence[tuple[str, str]] = ()) -> ResultPage:
        """Start a search that is read page by page, and so may be of any size. Raises NOT_FOUND as `find` does.

        If the server insists on a category and the search has none, the pages go through all known categories.
        """
        search, kind = UpstreamSearch(path, parameters), path[0]
        self._check_search(kind, parameters)
        if self.traits.offset_limit and search.can_be_sorted:
            search = search.sorted()
        is_required = kind in self.traits.required_categories
        if len(path) > 1 or not search.names.isdisjoint({"category", "_id"}):
            return await self._start(search.one_category_at_a_time() if is_required else search)
        if not is_required or "code" in search.names:
            try:
                return await self._start(search)
            except RequestError as failure:
                if failure.fault is not SEARCH_REFUSED or not (is_required or kind in USUAL_CATEGORIES):
                    raise
        return await self._start(search.in_all_categories(self.traits, self._seen_categories))

    async def next_page(self, page: ResultPage) -> ResultPage | None:
        """Return the page after this one, or None after the last."""
        url, search = page.next_url, page.search
        if url in page.urls:
            raise RequestError(NO_UPSTREAM)
        if url is not None and self._before_next_page is not None:
            self._before_next_page(page)
        try:
            if url is None:
                following = search.following()
                return None if following is None else await self._start_further(following)
            try:
                return await self._result_page(search, url, page.urls)
            except RequestError as failure:
                if failure.fault is not SEARCH_REFUSED or not search.can_be_sorted:
                    raise
            return structs.replace(await self._start(search.sorted()), is_restart=True)
        except RequestError as failure:  # An expired search is a failure, not an empty result or a bad request.
            if failure.fault in (NOT_FOUND, SEARCH_REFUSED, FORBIDDEN_UPSTREAM):
                raise RequestError(NO_UPSTREAM, "the upstream server refuses a later page of a search") from failure
            raise

    async def exact_page(self, resource_type: str, parameters: Sequence[tuple[str, str]]) -> ResultPage:
        """Return the first page of exactly this search, without working around any trait."""
        return await self._start(UpstreamSearch((resource_type,), parameters))

    async def page_at(self, resource_type: str, url: str) -> ResultPage | None:
        """Continue a list of all records of a type at the `next_url` of one of its pages."""
        search = UpstreamSearch((resource_type,), ())
        is_sorted = BY_LAST_UPDATED in parse_qsl(urlsplit(url).query)
        return await self.next_page(ResultPage(search.sorted() if is_sorted else search, [], 0, (), url, frozenset()))

    async def _start(self, search: UpstreamSearch) -> ResultPage:
        """Fetch a first page. A category that the server always withholds gives an empty one, with a warning."""
        category = [("category", one) for one in search.categories[:1]]
        url = url_below(self.base, search.path, [*search.parameters, *category, ("_count", str(self.traits.page_size))])
        try:
            return await self._result_page(search, url, frozenset())
        except Withheld:
            if not search.categories:
                raise
            self._note_withheld(search.path[0])
            return ResultPage(search, [], 0, (*search.warnings, WITHHELD), None, frozenset())

    async def _start_further(self, search: UpstreamSearch) -> ResultPage:
        """Go on with another category. If the server refuses that one, the others are still shown."""
        try:
            return await self._start(search)
        except RequestError as failure:
            if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM, NOT_FOUND):
                raise
            return ResultPage(search, [], 0, (incomplete_warning(search.path[0]),), None, frozenset())

    async def _result_page(self, search: UpstreamSearch, url: str, earlier: frozenset[str]) -> ResultPage:
        data = await self._get(url)
        page = await _parse(data, self.cache)
        if page.end is None:
            raise RequestError(NO_UPSTREAM)
        standing, failed = self.traits.standing_notices, incomplete_warning(search.path[0])
        said = [WITHHELD if one.is_among(standing) else failed for one in page.notices]
        if WITHHELD in said:
            self._note_withheld(search.path[0])
        total, time = page.end.head.get("total"), next(values_at(page.end.head, ["meta", "lastUpdated"]), None)
        next_url, offset = self._next_url(url, page.end), _HAPI_OFFSET.search(url)
        searched_at = time if isinstance(time, str) else None
        if next_url is None and offset and await self._is_cut(search, int(offset[1]) + len(page.items), searched_at):
            _log.warning("upstream_cut_search", type=search.path[0])
            said.append(failed)
        return ResultPage(
            search,
            with_filters(search.path[0], page.items, search.parameters),
            len(data),
            tuple(dict.fromkeys((*search.warnings, *said))),
            next_url,
            earlier | {url},
            total if isinstance(total, int) else None,
            searched_at,
            page.notices,
        )

    async def _is_cut(self, search: UpstreamSearch, received: int, searched_at: str | None) -> bool:
        """Return whether HAPI counts more results than it has sent. At its maximum fetch size, it stops silently."""
        if received < _HAPI_CUT_MIN or len(search.path) > 1 or search.categories:
            return False
        filters = [pair for pair in search.parameters if pair[0] not in ("_sort", "_summary", "_elements")]
        if searched_at:  # Records that were added since the search began are not missing.
            earlier = _changed_until(filters, searched_at)
            if not await self._counts_more(search, earlier, received):
                return False
            if {*filters} <= {*earlier}:
                return True
        return await self._counts_more(search, filters, received)

    async def _counts_more(self, search: UpstreamSearch, filters: Sequence[tuple[str, str]], received: int) -> bool:
        url = url_below(self.base, search.path, [*filters, ("_summary", "count")])
        try:
            return ((await self._result_page(search, url, frozenset())).total or 0) > received
        except RequestError as failure:
            if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM):
                raise
            return False  # A server that never counts must still be able to serve long charts.

    def _note_withheld(self, resource_type: str) -> None:
        if self._withheld_types is not None:
            self._withheld_types.add(resource_type)
        if resource_type not in self._logged_types:
            self._logged_types.add(resource_type)
            _log.warning("upstream_may_withhold_records", type=resource_type)

    async def records_of(
        self,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]] = (),
        too_long: set[str] | None = None,
    ) -> UpstreamResult:
        """Return a patient's records for a reader, in the order of their types.

        In a search of several types, a type that the server refuses to search yields a warning instead of an error.
        If `too_long` is given, a type with too many records is added to it and left out. With `skipping_outages`, a
        type that fails or takes half of the remaining time is left out too, unless no type is answered at all.
        """

        async def find(name: str) -> UpstreamResult:
            try:
                return await self.find((name,), [patient_filter(name, patient), *for_type(name, parameters)])
            except TooManyRecords:
                if too_long is None:
                    raise
                too_long.add(name)
                return UpstreamResult([])

        if len(resource_types) == 1:
            return await find(resource_types[0])
        found, failures = dict[str, UpstreamResult](), list[RequestError]()
        limit, listed = trio.Semaphore(_SEARCHES_AT_ONCE), await self.listed_types()
        # Without a CapabilityStatement, try every type.
        resource_types = [name for name in resource_types if name in listed or not listed]

        skipped, answered = list[RequestError](), set[str]()

        async def find_in_time(name: str) -> UpstreamResult:
            with time_limit(inf if self._outage_warnings is None else time_left_s() / 2):
                return await find(name)
            raise RequestError(NO_UPSTREAM, _NO_ANSWER)

        async def of_type(name: str) -> None:
            async with limit:
                try:
                    found[name] = await find_in_time(name)
                    answered.add(name)
                except RequestError as failure:
                    if failure.fault in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM):
                        found[name] = UpstreamResult([], (f"The upstream server refuses to list {name} records.",))
                    elif self.try_to_skip(name, failure):
                        skipped.append(failure)
                    elif failure.fault is not NOT_FOUND:
                        failures.append(failure)
                        nursery.cancel_scope.cancel()
                    elif name in listed:  # Otherwise, 404 means that the server does not have this type.
                        found[name] = UpstreamResult([], (outage_warning(name),))

        async with trio.open_nursery() as nursery:
            for name in resource_types:
                nursery.start_soon(of_type, name)
        if failures:
            raise failures[0]
        if skipped and not answered:
            raise skipped[0]
        results = [found[name] for name in resource_types if name in found]
        items = [item for one in results for item in one.items]
        return UpstreamResult(items, tuple(dict.fromkeys(warning for one in results for warning in one.warnings)))

    def owners(self, item: ExtractedResource) -> frozenset[str]:
        """Return the ids of the patients that a record, or anything contained in it, is about.

        If the record names a patient by anything but an id on this server, that name is returned unchanged. A contained
        resource whose subject has only a display text counts as being about the record's own patient.
        """
        return item.derived(_owners, self.base)

    def _next_url(self, url: str, end: BundleEnd) -> str | None:
        """Return the URL of the next page, always at the configured host.

        A server behind a proxy often writes links with another host name. Credentials must not follow such a link.
        """
        following = end.link("next")
        if following is None:
            return None
        try:
            ours, there = urlsplit(self.base), urlsplit(urljoin(url, following))
        except (ValueError, TypeError) as error:
            raise RequestError(NO_UPSTREAM) from error
        return there._replace(scheme=ours.scheme, netloc=ours.netloc).geturl()

    async def _get(self, url: str) -> bytes:
        """Return the body of a successful response. Redirects are followed only below the server's base URL."""
        for _ in range(REDIRECTS_MAX + 1):
            status, headers, body = await self._request(url)
            if status == 200:
                return self.with_own_base(body)
            if status == 401:
                raise RequestError(NO_UPSTREAM, _UNAUTHORISED)
            if status in (400, 403) and _is_standing_refusal(body, self.traits.standing_notices):
                raise Withheld(_FAULTS[status])
            if status == 405 and _OPTIONAL_MODIFIER.search(url):
                raise RequestError(_MODIFIER_OFF)
            if status not in REDIRECTS:
                raise RequestError(upstream_fault(status, headers))
            url = urljoin(url, headers.get("location", ""))
            if not url.startswith((f"{self.base}/", f"{self.base}?")):
                break
        raise RequestError(NO_UPSTREAM)

    def with_own_base(self, body: bytes) -> bytes:
        """Return a response in which references under the gateway's base URL have the server's."""
        return (
            body if self.public_base is None else with_references_moved(body, f"{self.public_base}/", f"{self.base}/")
        )

    async def _request(self, url: str) -> tuple[int, Mapping[str, str], bytes]:
        # Ask the server to refuse parameters that it would otherwise ignore, and not to reuse an earlier result.
        headers = {"Accept": FHIR_JSON, "Prefer": "handling=strict", "Cache-Control": "no-cache", **CONSISTENT}
        silent, wait_s = _silent_types.get() or (set(), inf)
        kind = re.split("[/?]", url.removeprefix(f"{self.base}/"), maxsplit=1)[0]
        if kind not in silent:
            if (limit_s := min(wait_s, _response_limit_s.get())) == inf:  # The usual case needs no cancel scope.
                return await get_with_headers(self.http, url, headers, NO_UPSTREAM)
            with trio.move_on_after(limit_s):
                return await get_with_headers(self.http, url, headers, NO_UPSTREAM)
            if limit_s == wait_s:
                silent.add(kind)
        raise RequestError(NO_UPSTREAM, _NO_ANSWER)


@contextmanager
def responses_within(limit_s: float) -> Iterator[None]:
    """Fail each upstream request of the block that takes longer. A search with many quick pages is not cut short."""
    outer = _response_limit_s.set(min(limit_s, _response_limit_s.get()))
    try:
        yield
    finally:
        _response_limit_s.reset(outer)


@contextmanager
def skipping_silent_types(silent: set[str], wait_s: float) -> Iterator[None]:
    """Fail the block's upstream requests for these types at once, and add each type that takes longer than `wait_s`."""
    outer = _silent_types.set((silent, wait_s))
    try:
        yield
    finally:
        _silent_types.reset(outer)


def _changed_until(filters: Sequence[tuple[str, str]], time: str) -> list[tuple[str, str]]:
    """Replace the upper limit of `_lastUpdated` in these filters, because HAPI takes only one."""
    others = [pair for pair in filters if pair[0] != "_lastUpdated"]
    limits = [re.sub(r"^(eq)?(?=[0-9])", "ge", value) for name, value in filters if name == "_lastUpdated"]
    lower = [("_lastUpdated", value) for value in limits if value.startswith(("ge", "gt", "sa"))]
    return [*others, *lower, ("_lastUpdated", f"le{time}")]


def is_later_page_refused(failure: RequestError) -> bool:
    """Return whether `next_page` has failed in the way that a server's limit on offsets makes it fail."""
    return isinstance(failure.__cause__, RequestError) and failure.__cause__.fault is SEARCH_REFUSED


def is_outage(failure: RequestError) -> bool:
    """Return whether the upstream server has failed or is overloaded, whatever `Retry-After` it has sent."""
    return failure.fault.text in (NO_UPSTREAM.text, _UNAVAILABLE.text, _THROTTLED.text)


def upstream_fault(status: int, headers: Mapping[str, str]) -> Fault:
    """Return the gateway's answer to an error status of the upstream server, keeping its `Retry-After` seconds."""
    fault, wait = _FAULTS.get(status, NO_UPSTREAM), headers.get("retry-after", "")
    if fault.retry_s is not None and fault is not NO_UPSTREAM and wait.isascii() and wait.isdigit() and len(wait) < 7:
        return replace(fault, retry_s=int(wait))
    return fault


def _owners(item: ExtractedResource, base: str) -> frozenset[str]:
    address = f"{base}/{item.resource_type}/{item.resource.get('id')}"
    inside = {name for subjects in subjects_inside(item.resource, address) for name in subjects.names} - {UNKNOWN}
    people = subjects_of(item.resource, address).names | inside
    # Of several names for one patient, the first is the id.
    return frozenset(names.split("\n", 1)[0].removeprefix(f"{base}/Patient/") for names in people)


async def _parse(data: bytes, cache: RecordCache) -> _Page:
    """Parse a response; a long one in a thread, so that other requests can go on."""
    return _read(data, cache) if len(data) < _SHORT else await trio.to_thread.run_sync(_read, data, cache)


def _read(data: bytes, cache: RecordCache) -> _Page:
    try:
        seen = cache.read(data)
    except InvalidInput as error:
        raise RequestError(NO_UPSTREAM) from error
    end = next((one for one in seen if isinstance(one, BundleEnd)), None)
    found = [one for one in seen if isinstance(one, ExtractedResource)]
    notices = (notice for one in seen if isinstance(one, LeftOut) for notice in notices_in(one.outcome))
    return _Page(found, end, tuple(notices))


def _is_standing_refusal(body: bytes, standing: frozenset[str]) -> bool:
    """Return whether every reason that an error response gives is a standing notice."""
    try:
        notices = [*notices_in(json.loads(body[:_OUTCOME_BYTES_MAX]))]
    except ValueError, RecursionError:
        return False
    return bool(notices) and not any(standing.isdisjoint(one.codes) for one in notices)


def _in_one_order(found: UpstreamResult, kind: str, parameters: Sequence[tuple[str, str]]) -> UpstreamResult:
    """Sort the results for several categories as one search would."""
    try:
        order = LocalSearch.of(kind, [(name, value) for name, value in parameters if name == "_sort"])
    except RequestError:
        return structs.replace(found, warnings=(*found.warnings, "The records of each category are sorted separately."))
    return structs.replace(found, items=order.results(found.items, lambda one: one.resource))
