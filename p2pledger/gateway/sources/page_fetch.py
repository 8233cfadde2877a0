"""Fetch as much of a search from the upstream server as one page needs.

A later page fetches its own records by id. A first page fetches a short search whole, and of a long one only the first
results. `overlay.py` checks those against the consents, and asks for more until enough are visible. Where the results
are cut, and so whether there is a total, depends only on the visible records, unless counting takes too long.
"""

from collections import Counter, defaultdict
from collections.abc import Awaitable, Callable, Collection, Sequence
from dataclasses import dataclass, field, replace
from itertools import takewhile
from math import inf
from typing import TypeAlias, TypeVar

import msgspec

from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.hints import Hints, HintTable, Key
from p2pledger.gateway.labels.lookup import LOOKUP_FAILED
from p2pledger.gateway.search.page_orders import PAGE_LINK_S, fingerprint
from p2pledger.gateway.search.paging import PAGE_MAX, Parameters, Result, Slice
from p2pledger.gateway.search.references import comma_lists, name_of
from p2pledger.gateway.upstream.charts import is_by_target, search_chart
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, ResultPage, Upstream, UpstreamResult
from p2pledger.gateway.upstream.pace import Allowance
from p2pledger.gateway.upstream.recent_results import recent_part
from p2pledger.gateway.upstream.scans import Bookmark, OrderedScan, Scan
from p2pledger.health.fhir.search.latest import Codes, codes_of, latest_of_each, time_of
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.vocabulary import Months
from p2pledger.service.http.errors import TOO_MANY, RequestError
from p2pledger.service.http.memory import reserve, separate_account

R = TypeVar("R", bound=Result)
_BOOKMARKS = HintTable("page bookmarks", PAGE_LINK_S, texts_max=10_000, is_constant=True)
_OFFSET_MIN = 1_000
"""So many results can be skipped even if `limits.records` is lower. `$summary` relies on that."""
_SPARE_MAX = 2_000
"""The most records that one round fetches beyond those that it needs, in case that some are hidden."""
_COUNTED_AT_ONCE = 500
"""How many results are held at a time while it is open whether a search is too long for a total."""
CountVisible: TypeAlias = Callable[[str, Sequence[ExtractedResource]], Awaitable[int]]
"""Returns how many of a patient's records the reader may see."""


@dataclass(slots=True)
class _FirstResults:
    """The first results of one type in one chart."""

    scan: Scan
    ordered: OrderedScan
    enough: int
    items: list[ExtractedResource] = field(default_factory=list)
    _spare: int = 0

    async def widen(self, visible: Collection[str]) -> list[ExtractedResource]:
        """Return further results, unless it is known that more than enough are visible."""
        lacking = self.enough + 1 - sum(name_of(one) in visible for one in self.items)
        self._spare = min(4 * self._spare or self.enough // 10 + 1, _SPARE_MAX)
        return await self.ordered.take(lacking + self._spare) if lacking > 0 else []


@dataclass(slots=True)
class _LatestResults:
    """The latest observations of each code in one chart."""

    scan: Scan
    most: int
    is_only_source: bool
    """Whether the answer has no records of another chart or hospital."""
    items: list[ExtractedResource] = field(default_factory=list)
    _spare: int = 0
    _reach: int = 0
    """How many spare matches the period was last chosen for. Unlike `_spare`, it grows while nothing is found."""
    _seen: set[str] = field(default_factory=set)
    _with_older: set[Codes] | None = None
    _recent: Scan | None = None
    """The part of the search that is being read. It has all matches from `_since_ms` on."""
    _since_ms: float = inf

    async def widen(self, visible: Collection[str]) -> list[ExtractedResource]:
        """Return further observations, from a longer period if the present one has too few that are visible."""
        shown = [one for one in self.items if name_of(one) in visible]
        while True:
            if self._recent is not None and (found := await self._older(self._recent, shown)):
                return found
            if self._recent is self.scan or sum(one.derived(_time) >= self._since_ms for one in shown) >= self.most:
                return []
            count, self._with_older = self.most + _grown(self._reach), None
            self._recent, self._since_ms = await recent_part(self.scan, count, is_only_source=self.is_only_source)

    async def _older(self, scan: Scan, shown: Sequence[ExtractedResource]) -> list[ExtractedResource]:
        """Return older observations of each code of which too few are known to be visible."""
        counts = Counter(one.derived(_codes) for one in shown)
        wanted = None if self._with_older is None else {one for one in self._with_older if counts[one] < self.most}
        if wanted is not None and not wanted:
            return []
        with_older, spare, self._reach = set[Codes](), _grown(self._spare), _grown(self._reach)

        def choose(items: list[ExtractedResource]) -> list[ExtractedResource]:
            new = [x for x in items if name_of(x) not in self._seen and (wanted is None or x.derived(_codes) in wanted)]
            kept = latest_of_each(new, self.most + spare, lambda x: x.derived(_codes), lambda x: x.derived(_time))
            with_older.update(Counter(x.derived(_codes) for x in new) - Counter(x.derived(_codes) for x in kept))
            return kept

        found, self._with_older = await scan.select(choose), with_older
        self._spare = spare if found else self._spare
        self._seen.update(map(name_of, found))
        return found


@dataclass(slots=True)
class PageFetch:
    """Fetches the records for one page of a search of one patient. Methods raise RequestError."""

    upstream: Upstream
    hints: Hints
    types: Sequence[str]
    owners: Sequence[str]
    """The patient's id, and the ids that she is merged with."""
    parameters: Parameters
    part: Slice
    fetched: UpstreamResult | None = None
    """Records that stand in for the search's results."""
    count_visible: CountVisible | None = None
    """If given, a search with too many results for a total raises TOO_MANY, instead of holding them all."""
    warnings: list[str] = field(default_factory=list)
    hidden_periods: dict[str, Sequence[Months]] = field(default_factory=dict)
    """By owner, the periods that are closed to the reader. A long search passes over them without any lookup."""
    _allowance: Allowance | None = None
    _short: dict[str, list[ExtractedResource]] = field(default_factory=dict)
    """For each owner, the results of the types that were fetched at once."""
    _long: dict[tuple[str, str], _FirstResults | _LatestResults] = field(default_factory=dict)
    """The other results, by owner and type."""
    _deferred: Sequence[str] = ()
    """The types that come after a long one. They matter only if few of that one's results are visible."""
    _by_id: dict[str, list[ExtractedResource] | None] = field(default_factory=dict)
    _bookmarks: dict[tuple[str, str], Bookmark] = field(default_factory=dict)
    _past_cut: set[str] = field(default_factory=set)
    _held_bytes: int = 0

    def hurry(self, allowance: Allowance) -> None:
        """Read more than the page needs only in this time. A count that takes longer raises TOO_MANY."""
        self._allowance, received = allowance, Counter[str]()
        if not self.can_count_less or self.part.start + (self.part.count or 0) > PAGE_MAX:
            return
        if allowance.is_used_up:
            self.part = replace(self.part, enough=PAGE_MAX)
            return

        def check(page: ResultPage) -> None:
            received[kind := page.search.path[0]] += len(page.items)
            if kind in self.types and self._can_stop_early(kind):
                allowance.require_time(received[kind])

        self.upstream = self.upstream.checking_pages(check)

    def _can_stop_early(self, kind: str) -> bool:
        """Return whether the first results of a type can be had without reading them all."""
        scan, ranking = Scan(self.upstream, kind, self.owners[0], self.parameters), self.part.ranking
        return (ranking is None and not scan.sort) or scan.can_be_sorted(ranking)

    async def records_of(self, owner: str) -> Sequence[ExtractedResource]:
        """Return the records of one chart that have to be checked against the consents, in the search's order."""
        found = self.fetched
        if found is None and self._is_partial:
            if owner not in self._short:
                self._short[owner] = await (self._first(owner) if self.part.order is None else self._later(owner))
            found = UpstreamResult(self._items_of(owner))
        found = await search_chart(self.upstream, self.types, owner, self.parameters, found)
        self.warnings += found.warnings
        return found.items

    async def widen(self, visible: Sequence[Result], withheld: Sequence[Result]) -> bool:
        """Drop the hidden records, and fetch more if too few are left. Return whether there are new ones to check."""
        if not self._long:
            return False
        shown, kept = {one.key for one in visible}, {one.key for one in (*visible, *withheld)}
        has_new = has_enough = False
        for (_, kind), results in self._long.items():
            if kind not in self._deferred:
                results.items = [one for one in results.items if name_of(one) in kept]
                has_enough |= sum(name_of(one) in shown for one in results.items) > self._enough
                has_new |= await self._add(results, shown)
        if has_new or has_enough or not self._deferred:
            return has_new
        await self._begin_long(self._deferred)
        return True

    def cut(self, visible: Sequence[R]) -> Sequence[R]:
        """Return the visible results, given in their final order, as far as no unfetched one can come between them."""
        if not self._long:
            return visible
        places, end = {one.key: place for place, one in enumerate(visible)}, len(visible)
        for results in self._long.values():
            names = [*map(name_of, results.items)]
            shown = [name for name in names if name in places]
            if isinstance(results, _FirstResults) and len(shown) > self._enough:
                self._past_cut.update(names[names.index(shown[self._enough]) :])
                end = min(end, 1 + max(places[name] for name in shown[: self._enough]))
        self._past_cut.update(one.key for one in visible[end:])
        return self.before_cut(visible)

    def before_cut(self, results: Sequence[R]) -> Sequence[R]:
        """Leave out the results that `cut` has left for a later request."""
        return [one for one in results if one.key not in self._past_cut]

    def finish(self, page: Page) -> Page:
        """Return the page with the search's warnings. If its results are cut, note where to go on."""
        if not self._past_cut:
            return page.with_warnings(self.warnings)
        listed = self.part.listed.union(page.order)
        for key, results in self._long.items():
            for name in takewhile(lambda one: one not in self._past_cut, map(name_of, results.items)):
                if isinstance(results, _FirstResults) and name in listed and name in results.ordered.bookmarks:
                    self._bookmarks[key] = results.ordered.bookmarks[name]
        self.hints.note(_BOOKMARKS, {self._key(listed): (msgspec.json.encode([*self._bookmarks.items()]).decode(),)})
        return replace(page.with_warnings(self.warnings), is_cut=True)

    @property
    def can_count_less(self) -> bool:
        """Whether the page would need fewer records without a total."""
        return self.fetched is None and self._is_partial and (self.part.enough or 0) > PAGE_MAX

    def require_countable(self) -> None:
        """Raise TOO_MANY if the lookups have failed for many records, most of which were only fetched to be counted."""
        if LOOKUP_FAILED in self.warnings and self.can_count_less:
            count = sum(len(self._items_of(owner)) for owner in self._short)
            if count > 2 * PAGE_MAX:
                raise RequestError(TOO_MANY)

    @property
    def _is_partial(self) -> bool:
        """Whether the page can do without some results. All those that an offset skips would have to be held."""
        part = self.part
        may_cut = part.enough is not None and part.start <= max(self.upstream.records_max, _OFFSET_MIN)
        may_omit = may_cut or part.order is not None or part.latest is not None
        return may_omit and not is_by_target(self.types, self.parameters)

    @property
    def _enough(self) -> int:
        part = self.part
        return max(min(part.enough or PAGE_MAX, self.upstream.records_max), part.start + (part.count or 0))

    def _items_of(self, owner: str) -> list[ExtractedResource]:
        long = [item for (whose, _), results in self._long.items() if whose == owner for item in results.items]
        if not self._long:
            return self._short[owner]
        places = {kind: place for place, kind in enumerate(self.types)}
        items = (one for one in (*self._short[owner], *long) if one.resource_type not in self._deferred)
        return sorted(items, key=lambda one: places.get(one.resource_type, 0))

    # Listing results

    async def _first(self, owner: str) -> list[ExtractedResource]:
        """Return the results of the types that have few, and begin to read those of the others."""
        part = self.part
        if part.listed and not self._short:
            await self._load_bookmarks()
        long = {kind for whose, kind in self._bookmarks if whose == owner}
        # A search by ids is as long as its URL at most, and some servers answer it only with single reads.
        is_by_id = any(name == "_id" for name, _ in self.parameters)
        upstream, types = self.upstream.limited(self._enough), [kind for kind in self.types if kind not in long]
        found = await (self.upstream if is_by_id else upstream).records_of(types, owner, self.parameters, long)
        self.warnings += found.warnings
        # One type settles it, and observations need the fewest lookups.
        for kind in sorted(long, key=lambda one: (one != "Observation", one)):
            await self._require_few_visible(owner, kind)
        for kind in sorted(long):
            scan = Scan(self.upstream, kind, owner, self.parameters, self.hidden_periods.get(owner, ()))
            if part.latest is not None:
                is_only_source = part.ranking is None and len(self.owners) == 1
                self._long[owner, kind] = _LatestResults(scan, part.latest, is_only_source)
            else:
                bookmark = self._bookmarks.get((owner, kind))
                ordered = OrderedScan(scan, part.ranking, part.listed, bookmark, self._allowance)
                self._long[owner, kind] = _FirstResults(scan, ordered, self._enough)
        if long:
            await self._begin_long(self.types)
        return [one for one in found.items if name_of(one) not in part.listed] if part.listed else found.items

    async def _require_few_visible(self, owner: str, kind: str) -> None:
        """Raise TOO_MANY if a type has too many visible results for a total. They are counted part by part."""
        part, lacking = self.part, self._enough + 1
        is_for_total = self.can_count_less and not part.listed and part.start + (part.count or 0) < self._enough
        if self.count_visible is None or not is_for_total or self._enough <= _COUNTED_AT_ONCE:
            return
        unsorted = [pair for pair in self.parameters if pair[0] != "_sort"]
        scan = Scan(self.upstream, kind, owner, unsorted, self.hidden_periods.get(owner, ()))
        results = OrderedScan(scan, None, (), None)
        while some := await results.take(min(_COUNTED_AT_ONCE, lacking + PAGE_MAX)):
            with separate_account():
                lacking -= await self.count_visible(owner, some)
            if lacking <= 0:
                raise RequestError(TOO_MANY)

    async def _begin_long(self, types: Sequence[str]) -> None:
        """Fetch the first results of these types. If the order is by type, stop after the first long one."""
        is_by_type, self._deferred = self.part.ranking is None and len(self.owners) == 1, ()
        for place, kind in enumerate(types):
            unread = [results for (_, one), results in self._long.items() if one == kind and not results.items]
            if any([await self._add(results, ()) for results in unread]) and is_by_type:
                self._deferred = types[place + 1 :]
                return

    async def _add(self, results: _FirstResults | _LatestResults, visible: Collection[str]) -> bool:
        new = await results.widen(visible)
        results.items += new
        self.warnings += results.scan.warnings
        size = sum(len(item.data) for one in self._long.values() for item in one.items)
        reserve(max(size - self._held_bytes, 0))
        self._held_bytes = max(size, self._held_bytes)
        return bool(new)

    async def _load_bookmarks(self) -> None:
        """Find where the last request stopped. Without that, the search is read again from its start."""
        try:
            found = await self.hints.find(_BOOKMARKS, [self._key(self.part.listed)])
        except RequestError:
            return
        for (text,) in found.values():
            self._bookmarks.update(msgspec.json.decode(text, type=list[tuple[tuple[str, str], Bookmark]]))

    def _key(self, listed: Collection[str]) -> Key:
        search = self.upstream.base, *self.owners, *self.types, *self.parameters, self.part.ranking is None
        return (fingerprint([repr(search), *sorted(listed)], 0).hex(),)

    # A later page

    async def _later(self, owner: str) -> list[ExtractedResource]:
        """Return those of the page's records that still match. Where ids do not find them, repeat the search."""
        ids, keys = defaultdict[str, set[str]](set), {*self.part.keys}
        for key in keys:
            kind, _, identifier = key.partition("/")
            ids[kind].add(identifier)
        items = list[ExtractedResource]()
        for kind in filter(ids.__contains__, self.types):
            if kind not in self._by_id:
                self._by_id[kind] = await self._with_ids(kind, ids[kind])
            if (found := self._by_id[kind]) is None:
                items += await self._search_for(kind, owner, keys)
            else:
                items += (one for one in found if owner in self.upstream.owners(one))
        return items

    async def _with_ids(self, kind: str, ids: Collection[str]) -> list[ExtractedResource] | None:
        """Repeat the search for these ids. Return None unless that finds each record that still exists."""
        if kind == "Patient" or "_id" in dict(self.parameters) or not self.upstream.traits.can_search(kind, "_id"):
            return None
        upstream, found = self.upstream.limited(len(ids)), dict[str, ExtractedResource]()
        try:
            for owner in self.owners:
                for some in comma_lists({*ids} - found.keys()):
                    result = await upstream.records_of((kind,), owner, [*self.parameters, ("_id", some)])
                    found |= {name: one for one in result.items if (name := str(one.resource.get("id"))) in ids}
                    self.warnings += result.warnings
            for missing in sorted({*ids} - found.keys()):
                if (await upstream.read_each(kind, [missing])).items:
                    return None
        except RequestError as failure:
            if failure.fault not in (SEARCH_REFUSED, FORBIDDEN_UPSTREAM, NOT_FOUND, TOO_MANY):
                raise
            return None
        return [*found.values()]

    async def _search_for(self, kind: str, owner: str, keys: Collection[str]) -> list[ExtractedResource]:
        """Read a search until all of the page's records of this type have come."""
        scan, found = Scan(self.upstream, kind, owner, self.parameters), dict[str, ExtractedResource]()
        count = sum(key.startswith(f"{kind}/") for key in keys)
        page: ResultPage | None = await scan.first()
        while page is not None:
            found |= {name: one for one in scan.matches(page) if (name := name_of(one)) in keys}
            page = await scan.after(page) if len(found) < count else None
        self.warnings += scan.warnings
        reserve(sum(len(one.data) for one in found.values()))
        return [*found.values()]


def _grown(spare: int) -> int:
    return min(32 * spare or 2, _SPARE_MAX)


def _codes(item: ExtractedResource) -> Codes:
    return codes_of(item.resource)


def _time(item: ExtractedResource) -> float:
    return time_of(item.resource)
