"""Read a search of one patient's records that is too long to hold, one page of the server at a time.

Nothing here knows which records a reader may see. `sources/page_fetch.py` decides how far to read, and which periods
to pass over.
"""

from collections import deque
from collections.abc import Callable, Collection, Sequence
from contextlib import suppress
from typing import TypeAlias

from p2pledger.gateway.errors import NO_UPSTREAM
from p2pledger.gateway.search.definitions import PARAMETERS, patient_filter
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.search.type_filters import for_type
from p2pledger.gateway.time_limits import allow_time_for
from p2pledger.gateway.upstream.client import (
    SEARCH_REFUSED,
    ResultPage,
    TooManyRecords,
    Upstream,
    is_later_page_refused,
)
from p2pledger.gateway.upstream.pace import Allowance, TooSlow
from p2pledger.gateway.upstream.searches import UpstreamSearch
from p2pledger.gateway.upstream.stay_searches import with_filters
from p2pledger.health.fhir.clinical_dates import months_of
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.vocabulary import Months
from p2pledger.primitives.codec import Value
from p2pledger.primitives.errors import Rejected
from p2pledger.service.http.errors import RequestError
from p2pledger.service.http.memory import require_room, separate_account

Choose: TypeAlias = Callable[[list[ExtractedResource]], list[ExtractedResource]]
"""Returns those of some records that are worth keeping."""


class Bookmark(Value, frozen=True):
    """A page of the server's results, at which a later request can go on."""

    search: UpstreamSearch
    url: str


class Scan:
    """The pages of one search, with the filters applied that the server lacks. Methods raise RequestError."""

    def __init__(
        self, upstream: Upstream, kind: str, patient: str, parameters: Parameters, skipped: Sequence[Months] = ()
    ) -> None:
        """Records that began in one of the `skipped` periods do not count as matches.

        The server still sends them. Its `date` filter would also drop records that it dates differently, or not at all.
        """
        self._skipped = skipped
        given = for_type(kind, parameters)
        filters = [pair for pair in given if pair[0] != "_sort"]
        lacking = [pair for pair in filters if not upstream.traits.can_search(kind, pair[0])]
        self.upstream, self.kind, self._patient = upstream, kind, patient
        self.sort: Parameters = [pair for pair in given if pair[0] == "_sort"]
        self.warnings = dict[str, None]()
        self._sent = [patient_filter(kind, patient), *(pair for pair in filters if pair not in lacking)]
        self._own, self.filters = LocalSearch.of(kind, lacking), filters

    def narrowed(self, name: str, value: str) -> "Scan":
        """Return a scan with one more filter, which adds its warnings to those of this one."""
        scan = Scan(self.upstream, self.kind, self._patient, [*self.filters, (name, value), *self.sort], self._skipped)
        scan.warnings = self.warnings
        return scan

    async def first(self, sort: Parameters = (), size: int | None = None) -> ResultPage:
        """Return the first page in this order. `size` asks for smaller pages than usual."""
        with separate_account():
            upstream = self.upstream if size is None else self.upstream.limited(size)
            return await upstream.first_page((self.kind,), [*self._sent, *sort])

    async def after(self, page: ResultPage) -> ResultPage | None:
        """Return the next page, or None after the last."""
        allow_time_for(len(page.items))
        with separate_account():
            return await self.upstream.next_page(page)

    def matches(self, page: ResultPage) -> list[ExtractedResource]:
        """Return a page's matches, and note its warnings."""
        self.warnings.update(dict.fromkeys(page.warnings))
        items = [one for one in page.items if not self.skips(one)]
        return with_filters(self.kind, self._own.results(items, lambda one: one.resource), self.filters)

    def skips(self, item: ExtractedResource) -> bool:
        """Return whether a record began in a skipped period."""
        with suppress(Rejected):
            months = months_of(item.resource) if self._skipped else None
            return months is not None and any(first <= months[0] <= last for first, last in self._skipped)
        return False

    def can_be_sorted(self, ranking: Ranking | None) -> bool:
        """Return whether the server should be able to send the results in the order that is wanted."""
        is_by_date = ranking is not None and ranking.sort in ("", "-date") and "date" in PARAMETERS[self.kind]
        return (bool(self.sort) or is_by_date) and self.upstream.traits.can_search(self.kind, "_sort")

    async def select(
        self, choose: Choose, most: int | None = None, allowance: Allowance | None = None
    ) -> list[ExtractedResource]:
        """Read all pages, and hold only what `choose` keeps. Raises TooManyRecords beyond `most`, and TooSlow."""
        page: ResultPage | None = await self.first()
        kept, count = list[ExtractedResource](), 0
        while page is not None:
            count += len(page.items)
            if most is not None and max(count, page.total or 0) > most:
                raise TooManyRecords
            kept = choose([*{name_of(one): one for one in (*kept, *self.matches(page))}.values()])
            require_room(sum(len(one.data) for one in kept))
            if allowance is not None and page.next_url is not None:
                allowance.require_time(count)
            page = await self.after(page)
        return kept


class OrderedScan:
    """Hands out a search's results in their order, each once.

    If the server can sort them, only the pages that are needed are read. Otherwise all are, to find the first results.
    """

    def __init__(
        self,
        scan: Scan,
        ranking: Ranking | None,
        listed: Collection[str],
        bookmark: Bookmark | None,
        allowance: Allowance | None = None,
    ) -> None:
        """`listed` names the results that earlier requests have taken, and `bookmark` says where those stopped."""
        self.bookmarks = dict[str, Bookmark]()
        """The page on which each result was found, if the server sorts."""
        self._scan, self._ranking, self._seen, self._resume_at = scan, ranking, {*listed}, bookmark
        self._allowance = allowance
        self._waiting = deque[ExtractedResource]()
        self._page: ResultPage | None = None
        self._has_begun = self._has_read_all = False
        self._skipped_count = 0
        self._first_count: int | None = None
        """The size of page that the search began with, until it is repeated with pages of the usual size."""

    async def take(self, count: int) -> list[ExtractedResource]:
        """Return so many further results, or all that are left."""
        while len(self._waiting) < count and not self._has_read_all:
            if not self._has_begun:
                self._has_begun, self._first_count = True, count
                await self._begin(count)
            elif self._page is None:
                await self._sort_here(count)
            elif self._is_restart_cheaper(self._page, count - len(self._waiting)):
                await self._restart()
            else:
                await self._turn(self._page)
            require_room(sum(len(one.data) for one in self._waiting))
        return [self._waiting.popleft() for _ in range(min(count, len(self._waiting)))]

    async def _begin(self, count: int) -> None:
        """Start reading in the server's order, if that is the one wanted."""
        scan = self._scan
        if self._resume_at is not None and await self._resume(self._resume_at):
            return
        if self._ranking is None and not scan.sort:
            self._add(await scan.first(size=count))
        elif not scan.can_be_sorted(self._ranking):
            return
        elif scan.sort:
            if len((page := await scan.first(scan.sort, count)).search.categories) <= 1:
                self._add(page)
        elif self._allowance is not None and self._allowance.is_used_up:
            await self._begin_by_date(count)
        else:
            try:  # A clinical date can lie in other elements than the server sorts by, so our own order is better.
                await self._sort_here(count, scan.upstream.records_max, self._allowance)
            except TooManyRecords, TooSlow:
                await self._begin_by_date(count)

    async def _begin_by_date(self, count: int) -> None:
        """Start with the newest results, unless the server refuses or ignores that order."""
        try:
            page = await self._scan.first([("_sort", "-date")], count)
        except RequestError as failure:
            if failure.fault is not SEARCH_REFUSED:
                raise
            return
        dates = [rank for one in page.items if any(rank := one.derived(_rank, ""))]
        if len(page.search.categories) <= 1 and len({*dates}) > 1 and dates == sorted(dates, reverse=True):
            self._add(page)

    def _is_restart_cheaper(self, page: ResultPage, lacking: int) -> bool:
        """Return whether so many results were hidden that the small pages of the start would take more requests."""
        size, usual = len(page.items), self._scan.upstream.traits.page_size
        if self._first_count is None or page.next_url is None or not self._first_count <= size <= usual // 4:
            return False
        lacking += self._skipped_count  # A hidden period may well go on for as long again.
        return lacking // size > (len(self._seen) + lacking) // usual + 1

    async def _restart(self) -> None:
        """Repeat the search with pages of the usual size. Results that were handed out are skipped."""
        scan, self._first_count, self._page = self._scan, None, None
        self._add(await scan.first(scan.sort or ([] if self._ranking is None else [("_sort", "-date")])))

    async def _resume(self, bookmark: Bookmark) -> bool:
        """Read a page again. Return False if it has expired, or if results may have moved up past it."""
        try:
            page = await self._scan.after(ResultPage(bookmark.search, [], 0, (), bookmark.url, frozenset()))
        except RequestError as failure:
            if failure.fault is not NO_UPSTREAM:
                raise
            return False
        if page is None or self._seen.isdisjoint(map(name_of, page.items)):
            return False
        self._add(page)
        return True

    async def _turn(self, page: ResultPage) -> None:
        try:
            following = await self._scan.after(page)
        except RequestError as failure:
            if not is_later_page_refused(failure):
                raise
            self._page = None  # Without `_sort`, the client can get past a limit on offsets.
            return
        if following is None:
            self._has_read_all = True
        else:
            self._add(following)

    def _add(self, page: ResultPage) -> None:
        new = {name: one for one in self._scan.matches(page) if (name := name_of(one)) not in self._seen}
        for url in page.urls - (frozenset() if self._page is None else self._page.urls):
            self.bookmarks.update(dict.fromkeys(new, Bookmark(page.search, url)))
        self._page = page
        self._skipped_count += sum(map(self._scan.skips, page.items))
        self._seen.update(new)
        self._waiting += new.values()

    async def _sort_here(self, count: int, most: int | None = None, allowance: Allowance | None = None) -> None:
        """Read all pages, and keep the first results that are new. Spare ones make up for those that are hidden."""
        size = 2 * count
        found = await self._scan.select(lambda some: self._sorted(some)[:size], most, allowance)
        self._has_read_all = len(found) < size
        self._seen.update(map(name_of, found))
        self._waiting += found

    def _sorted(self, items: Sequence[ExtractedResource]) -> list[ExtractedResource]:
        new, scan = [one for one in items if name_of(one) not in self._seen], self._scan
        if (ranking := self._ranking) is not None:
            return ranking.merged(sorted(new, key=name_of), lambda one: one.derived(_rank, ranking.sort))
        if scan.sort and (order := Ranking.of(scan.kind, ",".join(value for _, value in scan.sort))) is not None:
            return order.merged(new, lambda one: one.derived(_rank, order.sort))  # This computes each rank only once.
        return LocalSearch.of(scan.kind, scan.sort).results(new, lambda one: one.resource)


def _rank(item: ExtractedResource, sort: str) -> tuple[str, ...]:
    ranking = Ranking.of(item.resource_type, sort)
    if ranking is None:  # The server has sent a record of another type.
        raise RequestError(NO_UPSTREAM)
    return ranking.rank(item.resource)
