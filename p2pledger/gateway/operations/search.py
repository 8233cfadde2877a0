"""Answer requests whose result is a paged Bundle: searches, history, `$everything` and `$docref`."""

import re
from collections.abc import Sequence
from dataclasses import dataclass
from dataclasses import replace as replace_field
from hashlib import sha256

from msgspec.structs import replace

from p2pledger.gateway.chained_parameters import is_join, joins_in, sort_keys_in
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.break_glass import refusal_among
from p2pledger.gateway.disclosure.gate import Page, Released
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.number_holders import chart_to_search
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import LogEntry
from p2pledger.gateway.errors import DAMAGED_RECORD, NEEDS_PATIENT, NO_SCOPE, NO_SERVICE
from p2pledger.gateway.operations.cursors import CURSOR, Cursors, PageCursor
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.operations.joins import JoinedSearch
from p2pledger.gateway.operations.last_n import LAST_N, MAX, NOT_LAST_N, latest, require_last_n
from p2pledger.gateway.operations.listed_duplicates import ListedDuplicates
from p2pledger.gateway.operations.record_graphs import around_encounter
from p2pledger.gateway.operations.related import RelatedRecords
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import count_in, offset_in, parse, types_of, unsupported
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.joins import Criteria
from p2pledger.gateway.search.matching import LocalSearch, search_range
from p2pledger.gateway.search.page_orders import PAGE_LINK_S, PageOrders, fingerprint
from p2pledger.gateway.search.paging import COUNTED_MAX, PAGE, Parameters, Slice
from p2pledger.gateway.search.references import name_of
from p2pledger.gateway.search.subsets import subset_in
from p2pledger.gateway.search.type_filters import NOT_FILTERABLE, TYPE_FILTER, type_filters_in
from p2pledger.gateway.sources.ledger import search_ledger
from p2pledger.gateway.sources.merged import upstream_source
from p2pledger.gateway.sources.source import RecordSource, damage_among, merge_doubt_among
from p2pledger.gateway.urls import BaseUrls
from p2pledger.health.fhir.directory_types import EQUIPMENT
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.primitives.codec import Value
from p2pledger.records.wire.details_wire import Action
from p2pledger.service.http.errors import Fault, RequestError

_INCLUDED_MAX = 100
"""How many directory records a page link remembers, so that `$everything` does not repeat them."""
_LISTED_AT_ONCE = 1_000
"""How many further results are listed when a reader pages past the known part of a long search."""
_CHANGED = Fault(410, "conflict", "The results have changed since the first page. Start the search again.")
_UNKNOWN_TYPE = Fault(
    400, "not-supported", "_type names a type that is not served as part of a chart. See GET metadata."
)
_NO_LAST_UPDATED = Fault(
    400, "not-supported", "_since is not supported, because these records do not say when they changed."
)
_TOO_MANY_TO_COUNT = Fault(
    400, "too-costly", "More than 50 patients match, and they are not counted. Narrow the search."
)
_ALL_DATES = (
    "start and end were not applied, so the answer has the records of all dates. To limit it, search each type by date."
)
"""Care dates are not defined for most types, and an old allergy or diagnosis still bears on the care of any period."""
_ABOUT_THE_PAGE = ("_count", "_offset", "_elements", "_summary")
_WARNINGS_MAX = 1_000
"""How many characters of warnings a page link carries."""
_SEE_FIRST_PAGE = "Records may be missing. The first page says why."


@dataclass(frozen=True, slots=True)
class ReleasedPage:
    """A page that may be sent, and how to present it."""

    released: Released
    own_url: str
    next_url: str | None = None
    subset: Parameters = ()
    """The `_elements` or `_summary` parameter."""
    is_history: bool = False
    has_provenance: bool = False
    has_ignored: bool = False
    """Whether the client asked for lenient handling, and a parameter was ignored."""
    is_list: bool = False
    """Whether staff have searched without naming one patient, so that whole patients may be missing."""
    previous_url: str | None = None


class SearchPages(Value, frozen=True):
    """Builds the pages for one request. All methods raise RequestError."""

    interface: Interface
    """The part of the interface that is supported at the moment."""
    directory: PeopleDirectory
    records: RecordSource
    urls: BaseUrls
    cursors: Cursors
    orders: PageOrders
    query: RecordQuery
    counted_max: int = COUNTED_MAX

    async def search(
        self, resource_type: str, given: Parameters, *, is_strict: bool, must_be_whole: bool = False
    ) -> ReleasedPage:
        """Return the first page of a search."""
        first, has_ignored = await self._start(resource_type, given, is_strict=is_strict)
        page = await self._page(replace(first, must_be_whole=must_be_whole))
        return replace_field(page, has_ignored=True) if has_ignored else page

    async def last_n(self, given: Parameters) -> ReleasedPage:
        """Return the first page of a patient's latest observations of each code, among those the reader may see."""
        require_last_n(given)
        first, _ = await self._start("Observation", [pair for pair in given if pair[0] != MAX], is_strict=True)
        if first.patient is None or first.joins:
            raise RequestError(NOT_LAST_N)
        parameters = (*first.parameters, (MAX, dict(given).get(MAX, "1")))
        return await self._page(replace(first, path=("Observation", LAST_N), parameters=parameters))

    async def _start(self, resource_type: str, given: Parameters, *, is_strict: bool) -> tuple[PageCursor, bool]:
        """Return the cursor of a search's first page, and whether a parameter was ignored."""
        relative = [(name, self._relative(resource_type, name, value)) for name, value in given]
        in_token = self.query.caller.patient
        search = parse(
            self.interface, resource_type, relative, is_strict=is_strict, patient=in_token, allows_joins=True
        )
        patient = search.patient
        if search.identifier is not None:
            holders = await self.records.resolve_identifier(self.query, search.identifier)
            patient = await chart_to_search(self.query, self.directory, holders, patient, resource_type)
        first = self._first((resource_type,), (resource_type,), patient, search.parameters, search.count)
        first = replace(first, includes=search.includes, subset=search.subset, joins=search.joins, start=search.offset)
        first = replace(first, is_list=search.is_list, enough=self._enough(given))
        return first, bool(search.ignored)

    async def everything(self, patient: str, given: Parameters) -> ReleasedPage:
        """Return the first page of a patient's whole chart, as far as the reader may see it."""
        _require_only(given, ("_type", TYPE_FILTER, "_since", "start", "end", *_ABOUT_THE_PAGE))
        searched = (*self.interface.chart_types, "Consent")
        searchable = {name: one.parameters for name, one in self.interface.types.items() if name in searched}
        if (filters := type_filters_in(given, searchable)) and upstream_source(self.records) is not self.records:
            raise RequestError(NOT_FILTERABLE)
        care_dates = [search_range(value) for name, value in given if name in ("start", "end") and value]
        directory = [name for name, one in self.interface.types.items() if one.source == "directory"]
        named = {one for name, value in given if name == "_type" for one in value.split(",")}
        # Here a Consent is an advance directive in the chart. A search for Consent finds those on the ledger instead.
        directives = [name for name in self.interface.types if name == "Consent" and name in named]
        if not named <= {*self.interface.chart_types, *directory, *directives}:
            raise RequestError(_UNKNOWN_TYPE)
        # A Group is a list of people, and no part of a member's medical record unless the client asks for it.
        chart = [name for name in self.interface.chart_types if name != "Group" or name in named]
        types, shared = (self._covered(types_of(given, some)) for some in (chart + directives, directory))
        if not types:
            raise RequestError(NO_SCOPE)
        since = tuple(("_lastUpdated", f"ge{value.replace(' ', '+')}") for value in _since(given))
        first = self._first(("Patient", patient, "$everything"), types, patient, since + filters, count_in(given))
        shared += tuple(one for one in EQUIPMENT if directory and one in types)
        first = replace(first, subset=subset_in(given), directory=shared, start=offset_in(given))
        return await self._page(
            replace(first, enough=self._enough(given), warnings=(_ALL_DATES,) if care_dates else ())
        )

    async def encounter(self, identifier: str, given: Parameters) -> ReleasedPage:
        """Return the first page of everything that belongs to an encounter, as far as the reader may see it."""
        _require_only([x for x in given if not self.query.names_chart(x[0])], ("_type", *_ABOUT_THE_PAGE))
        named = tuple(dict.fromkeys(one for name, value in given if name == "_type" for one in value.split(",")))
        if not all(one in self.interface.types for one in named):
            raise RequestError(_UNKNOWN_TYPE)
        types = tuple(("_type", one) for one in named)
        first = self._first(("Encounter", identifier, "$everything"), ("Encounter",), None, types, count_in(given))
        return await self._page(
            replace(first, patient=self.query.chart, subset=subset_in(given), start=offset_in(given))
        )

    async def docref(self, given: Parameters) -> ReleasedPage:
        """Answer US Core's `$docref` from stored documents: those about care in a period, or else the current ones."""
        wanted = [(name, value) for name, value in given if value and (name, value) != ("on-demand", "false")]
        _require_only(wanted, ("patient", "type", "start", "end", "_count"))
        types = ",".join(value for name, value in wanted if name == "type")  # Several types are alternatives.
        prefixes = {"start": "ge", "end": "le"}
        period = [("period", prefixes[name] + value) for name, value in wanted if name in prefixes]
        rest = [(name, value) for name, value in wanted if name in ("patient", "_count")]
        filters = [*rest, ("type", types), *(period or [("status", "current")])]
        return await self.search("DocumentReference", filters, is_strict=True)

    async def history(self, resource_type: str, identifier: str, given: Parameters) -> ReleasedPage:
        """Return the first page of a record's versions."""
        _require_only([x for x in given if not self.query.names_chart(x[0])], ("_since", *_ABOUT_THE_PAGE))
        since = tuple(("_since", value) for value in _since(given))
        first = self._first((resource_type, identifier, "_history"), (resource_type,), None, since, count_in(given))
        return await self._page(
            replace(first, patient=self.query.chart, subset=subset_in(given), start=offset_in(given))
        )

    async def next_page(self, sealed: str) -> ReleasedPage:
        """Return the page that a `next` link names."""
        caller = self.query.caller
        cursor = self.cursors.open(sealed, caller.subject, self.query.now_ms / 1000)
        if any(not caller.scopes.cover(one, "r" if cursor.path[-1] == "_history" else "s") for one in cursor.types):
            raise RequestError(NO_SCOPE)
        return await self._page(cursor)

    def _relative(self, resource_type: str, name: str, value: str) -> str:
        """Remove the gateway's own base URL from a reference, since the upstream server does not know it."""
        served = self.interface.types.get(resource_type)
        is_reference = served is not None and served.parameters.get(name.partition(":")[0]) == "reference"
        if is_join(name):
            return re.sub(rf"{re.escape(self.urls.base)}/(?=[A-Z][A-Za-z]+/[\w.-]+(,|$))", "", value)
        return value.replace(f"{self.urls.base}/", "") if is_reference else value

    def _enough(self, given: Parameters) -> int:
        """Return how many results to count, if the page has fewer. The client's choice comes before the hospital's."""
        choices = {"none": 1, "accurate": COUNTED_MAX}
        return choices.get(dict(given).get("_total", ""), self.counted_max)

    def _covered(self, types: Sequence[str]) -> tuple[str, ...]:
        return tuple(one for one in types if self.query.caller.scopes.cover(one, "s"))

    def _first(
        self, path: tuple[str, ...], types: tuple[str, ...], patient: str | None, parameters: Parameters, count: int
    ) -> PageCursor:
        ends_s = self.query.now_ms // 1000 + PAGE_LINK_S
        return PageCursor(path, types, patient, tuple(parameters), count, self.query.caller.subject, ends_s)

    async def _page(self, cursor: PageCursor) -> ReleasedPage:
        is_first = not cursor.order
        page, cursor = await self._listed_page(cursor)
        has_more = _has_more(cursor, page)
        page = page if cursor.count else replace_field(page, records=())
        included = await self._included(cursor, page.records, is_first=is_first)
        page = page.with_warnings(await self._unfollowed_merges(cursor, page))
        new = [one for one in included.found.values() if _name_hash(one.item) not in cursor.included]
        marks = (*cursor.included, *(_name_hash(one.item) for one in new))[:_INCLUDED_MAX] if cursor.directory else ()
        following = [(CURSOR, self.cursors.seal(replace(cursor.after(), included=marks)))] if has_more else None
        offset = [("_offset", str(cursor.start))] if is_first and cursor.start else []
        size = [("_count", str(cursor.count))] if cursor.count not in (0, PAGE) else []
        own = self.urls.url(cursor.path, [*cursor.self_parameters, *size, *offset])
        entry = LogEntry(_action(cursor), own, may_name_others=_is_across_charts(cursor))
        released = await gate.release(self.query, entry, page.with_warnings(included.warnings), new)
        if released.total is None and not cursor.count:
            raise RequestError(_TOO_MANY_TO_COUNT)
        return ReleasedPage(
            released,
            own,
            None if following is None else self.urls.url(cursor.path, following),
            cursor.subset,
            is_history=cursor.path[-1] == "_history",
            has_provenance=page.is_merged or cursor.path[-1] == "$everything",
            is_list=cursor.is_list and not self.query.caller.is_patient,
            previous_url=self._previous_url(cursor),
        )

    async def _unfollowed_merges(self, cursor: PageCursor, page: Page) -> list[str]:
        """Return the warnings for a list's `_revinclude`. With several sources, that searches each chart as a whole."""
        has_referrers = cursor.is_list and any(name.startswith("_revinclude") for name, _ in cursor.includes)
        is_by_reference = has_referrers and upstream_source(self.records) is self.records
        return await self._duplicates.warnings_for(page.items) if is_by_reference else []

    async def _listed_page(self, cursor: PageCursor) -> tuple[Page, PageCursor]:
        """Return a page's results, and its cursor with what later pages must know about their order."""
        order = await self._orders_for(cursor).get(cursor.order) if cursor.order else None
        if order is not None:
            if cursor.is_cut and cursor.start + cursor.count > len(order):
                order, cursor = await self._extended(order, cursor)
            page = await self._results(cursor, Slice(cursor.start, cursor.count or None, order))
            has_total = cursor.has_total and not damage_among(page.warnings)
            return replace_field(page.with_warnings(cursor.warnings), may_tell_total=has_total), cursor
        bare_total = Slice(cursor.start, only_counts=True)
        part = Slice(cursor.start, cursor.count, enough=cursor.enough) if cursor.count else bare_total
        page = (await self._results(cursor, part)).with_warnings(cursor.warnings)
        if cursor.patient is not None and not page.order and (refused := refusal_among(page.warnings)):
            raise RequestError(refused)  # An empty list of allergies would read as "none", whatever the warning says.
        _require_countable(cursor, page.warnings)
        is_empty = not (page.records or page.is_cut or _has_more(cursor, page))
        if damage_among(page.warnings) and (is_empty or not cursor.count):
            raise RequestError(DAMAGED_RECORD)  # Neither an empty list nor a count would look like a failure.
        if merge_doubt_among(page.warnings) or damage_among(page.warnings):
            page = replace_field(page, may_tell_total=False)
        key = fingerprint(page.order, page.total)
        if cursor.order not in (b"", key):
            raise RequestError(_CHANGED)
        has_total, warnings = page.may_tell_total and not page.is_cut, _for_later_pages(page)
        cursor = replace(cursor, order=key, warnings=warnings, has_total=has_total, is_cut=page.is_cut)
        self._orders_for(cursor).keep(key, page.order if _has_more(cursor, page) else ())
        return page, cursor

    async def _extended(self, order: Sequence[str], cursor: PageCursor) -> tuple[Sequence[str], PageCursor]:
        """List further results of a long search. Of those, only the first is decided, and it is on the coming page."""
        step = max(cursor.count, min(len(order), _LISTED_AT_ONCE))
        further = await self._results(cursor, Slice(0, 1, enough=step, listed=frozenset(order)))
        order, warnings = (*order, *further.order), _for_later_pages(further.with_warnings(cursor.warnings))
        cursor = replace(cursor, order=fingerprint(order, len(order)), warnings=warnings, is_cut=further.is_cut)
        self._orders_for(cursor).keep(cursor.order, order)
        return order, cursor

    def _orders_for(self, cursor: PageCursor) -> PageOrders:
        return self.orders.cut if cursor.is_cut else self.orders

    def _previous_url(self, cursor: PageCursor) -> str | None:
        """Return the link to the page before. The pages of `$everything` depend on earlier ones, and have none."""
        if not 0 < cursor.count <= cursor.start or cursor.path[-1] == "$everything":
            return None
        before = replace(cursor, start=cursor.start - cursor.count)
        return self.urls.url(cursor.path, [(CURSOR, self.cursors.seal(before))])

    async def _results(self, cursor: PageCursor, part: Slice) -> Page:
        resource_type = cursor.types[0]
        if cursor.path[-1] == "_history":
            return await self._versions(cursor, part)
        if (cursor.path[0], cursor.path[-1]) == ("Encounter", "$everything"):
            named = [value for _, value in cursor.parameters]
            included = replace_field(self._no_includes(), query=replace_field(self.query, chart=cursor.patient))
            return await around_encounter(included, cursor.path[1], named, part)
        if cursor.path[-1] == LAST_N and cursor.patient is not None:
            *filters, (_, most) = cursor.parameters
            candidates = Slice(latest=int(most))
            found = await self.records.search(self.query, cursor.types, cursor.patient, filters, candidates)
            chosen = gate.select_granted(self.query, latest(found.records, int(most)), part)
            return replace_field(chosen, warnings=found.warnings, is_merged=found.is_merged)
        if not (cursor.is_list and self.query.only_reads):
            return await self._matches(cursor, part)
        # A page link keeps the reader's own filters, so that it names no duplicate and follows a separation.
        parameters, warnings = await self._duplicates.added_to(resource_type, cursor.parameters)
        _require_countable(cursor, warnings)  # Refuse before the chain is asked about each patient.
        page = await self._matches(replace(cursor, parameters=tuple(parameters)), part)
        return page.with_warnings(warnings)

    @property
    def _duplicates(self) -> ListedDuplicates:
        return ListedDuplicates(self.records, self.query)

    async def _matches(self, cursor: PageCursor, part: Slice) -> Page:
        resource_type = cursor.types[0]
        if cursor.joins:
            return await self._joined(cursor, part)
        served = self.interface.types.get(resource_type)
        if served is not None and served.source == "ledger" and cursor.path[-1] != "$everything":
            if cursor.patient is None:
                raise RequestError(NEEDS_PATIENT)
            search = LocalSearch.of(resource_type, cursor.parameters)
            return await search_ledger(self.directory, self.query, resource_type, cursor.patient, search, part)
        if cursor.patient is not None:
            on_page = {name.partition("/")[0] for name in part.keys}  # Other types need not be fetched again.
            types = [one for one in cursor.types if one in on_page or one == resource_type] if on_page else cursor.types
            if list(types) == ["Patient"]:  # That would be a search for one Patient, which leaves out merged ones.
                types = cursor.types[:2]
            return await self.records.search(self.query, types, cursor.patient, cursor.parameters, part)
        if served is not None and served.source == "directory":
            return await self.records.search_directory(self.query, resource_type, cursor.parameters, part)
        page = part if cursor.count else Slice(0, 0)  # A bare total shows no record.
        return await self.records.across_charts(self.query, resource_type, cursor.parameters, page)

    async def _joined(self, cursor: PageCursor, part: Slice) -> Page:
        kind, related = cursor.types[0], RelatedRecords(self.interface, self.records, self.query, self.urls.upstream)
        filters, sort = (
            tuple(x for x in cursor.parameters if (x[0] == "_sort") == is_sort) for is_sort in (False, True)
        )
        criteria = Criteria(kind, filters, joins_in(self.interface, kind, cursor.joins))
        keys = sort_keys_in(self.interface, kind, cursor.joins)
        return await JoinedSearch(related, cursor.patient, cursor.must_be_whole).page(criteria, sort, keys, part)

    async def _versions(self, cursor: PageCursor, part: Slice) -> Page:
        page = await self.records.history(replace_field(self.query, chart=cursor.patient), *cursor.path[:2])
        if cursor.parameters and not all([*values_at(one.resource, ["meta", "lastUpdated"])] for one in page.items):
            raise RequestError(_NO_LAST_UPDATED)
        since = LocalSearch.of(cursor.types[0], [("_lastUpdated", f"ge{value}") for _, value in cursor.parameters])
        versions = [
            replace_field(one, key=f"{cursor.types[0]}/{sha256(one.item.data).hexdigest()}")
            for one in since.results(page.records, lambda one: one.item.resource)
        ]
        return gate.select_granted(self.query, versions, part).with_warnings(page.warnings)

    def _no_includes(self) -> IncludedRecords:
        return IncludedRecords(self.interface, self.records, self.query, self.urls.upstream)

    async def _included(
        self, cursor: PageCursor, matches: Sequence[GrantedRecord], *, is_first: bool
    ) -> IncludedRecords:
        included = self._no_includes()
        if cursor.includes and matches:
            await included.add(cursor.includes, matches, cursor.patient)
        is_chart = (cursor.path[0], cursor.path[-1]) == ("Patient", "$everything") and is_first and cursor.count > 0
        if is_chart and cursor.patient is not None and "Patient" not in cursor.types and self._covered(["Patient"]):
            await included.add_by_id(matches, [("Patient", cursor.patient)], cursor.patient)  # R4 always returns it.
        if cursor.directory:
            await included.add_directory(matches, cursor.directory)
        for record in matches if included.found else ():
            included.found.pop(name_of(record.item), None)
        return included


def _require_countable(cursor: PageCursor, warnings: Sequence[str]) -> None:
    """Refuse a request for only the total if that could lack the records of a merged chart."""
    if not cursor.count and (doubt := merge_doubt_among(warnings)):
        fault = replace_field(NO_SERVICE, text=f"The results cannot be counted. {doubt}")
        raise RequestError(fault, "a count could lack the records of merged charts")


def _has_more(cursor: PageCursor, page: Page) -> bool:
    return cursor.is_cut or 0 < cursor.count < max(page.total, len(page.order)) - cursor.start


def _action(cursor: PageCursor) -> Action:
    if cursor.path[-1] == "_history":
        return "history-instance"
    return "operation" if cursor.path[-1].startswith("$") else "search-type"


def _is_across_charts(cursor: PageCursor) -> bool:
    return cursor.patient is None and len(cursor.path) == 1


def _require_only(given: Parameters, known: Sequence[str]) -> None:
    for name, _ in given:
        if name not in (*known, "_format", "_pretty", "_total", "_"):
            raise unsupported(name)


def _since(given: Parameters) -> list[str]:
    found = [value for name, value in given if name == "_since" and value]
    for value in found:
        search_range(value)  # Refuses a malformed date.
    return found


def _name_hash(item: ExtractedResource) -> bytes:
    return sha256(name_of(item).encode()).digest()[:6]


def _for_later_pages(page: Page) -> tuple[str, ...]:
    return page.warnings if sum(map(len, page.warnings)) <= _WARNINGS_MAX else (_SEE_FIRST_PAGE,)
