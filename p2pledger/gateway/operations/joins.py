"""Evaluate chained parameters, `_has` and chained sort keys over the records that the reader may see.

The upstream server is never given a chain, because it would match hidden records too. A result is kept only if the
reader has a grant for a record that satisfies each of its joins, so that record's patient has it in her log.

A search that names no patient is first narrowed by what the consents should allow, without asking the chain. Otherwise
`Encounter?patient.name=Smith` would be logged for everybody who has an encounter.

A chain also looks into contained resources, which no search finds. They are part of their record, and need no grant.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from itertools import compress
from sys import maxsize
from typing import Any

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.errors import NEEDS_PATIENT, NO_SCOPE, NO_SERVICE, NOT_FOUND
from p2pledger.gateway.operations.listed_duplicates import ListedDuplicates
from p2pledger.gateway.operations.related import Related, RelatedRecords
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.joins import Criteria, Join, SortKey, names_in_chain
from p2pledger.gateway.search.matching import sort_values, sorted_by
from p2pledger.gateway.search.paging import PAGE_MAX, WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import filters_for, name_of, referring_to
from p2pledger.gateway.sources.lists import Wanted
from p2pledger.gateway.sources.matches import UNDECIDED
from p2pledger.gateway.sources.merged import MergedReader, upstream_source
from p2pledger.gateway.sources.withheld import SHARED_WITHHELD, UNIDENTIFIED_WITHHELD, UNPLACED_WITHHELD
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_NO_RECORD = ("_id", "p2pledger-nothing")
"""A filter for a search that is known to find nothing, but whose reader and parameters must still be checked."""
_TOO_MANY_TO_EXAMINE = Fault(
    400,
    "too-costly",
    "Too many records match the other parameters to check whether they contain a resource that satisfies this chain. "
    "Add a patient, a date or a status, or drop Prefer: handling=strict to leave contained resources out.",
)
CONTAINED_SKIPPED = (
    "Results may be missing: there are too many records to apply the chain to their contained resources."
)
UNRESOLVED_SKIPPED = (
    "Results may be missing: some records refer to another by a search and not by its id, which a chain cannot follow."
)


@dataclass(slots=True)
class JoinedSearch:
    """Runs one search that looks at other records. All methods raise RequestError."""

    related: RelatedRecords
    patient: str | None
    """The patient whom the search names, if any."""
    must_be_whole: bool = False
    """Whether a chain that cannot look into all contained resources is refused, and not answered with a warning."""
    _warnings: list[str] = field(default_factory=list)
    _too_long: set[Criteria] = field(default_factory=set)
    """The criteria whose filters alone have found too many records to examine."""

    async def page(self, criteria: Criteria, sort: Parameters, keys: Sequence[SortKey], part: Slice) -> Page:
        """Return a page of the results, in the order of the source's own `sort` or else of `keys`."""
        criteria = self._within_scopes(criteria)
        if _asks_only_for_members(criteria):
            self.related = replace(self.related, query=replace(self.related.query, is_for_members=True))
        candidates = await self._candidates(criteria, sort)
        records = await self._matching(candidates.records, criteria.joins)
        for key in reversed(keys):
            values = await self._sort_values(records, key)
            records = sorted_by(records, values, is_descending=key.is_descending)
        page = gate.select_granted(self.related.query, records, part).with_warnings(candidates.warnings)
        if UNDECIDED in (*candidates.warnings, *self._warnings):
            if not records or not part.count:  # Neither an empty list nor a count would look like a failure.
                raise RequestError(replace(NO_SERVICE, text=UNDECIDED))
            page = replace(page, may_tell_total=False)
        spans_charts = self.patient is None and bool(self._chart_types(criteria))
        return replace(page.with_warnings(self._warnings), is_merged=candidates.is_merged, spans_charts=spans_charts)

    def _within_scopes(self, criteria: Criteria) -> Criteria:
        """Leave out the types of a chain that the token may not search, with a warning. Refuse if none is left."""
        joins = list[Join]()
        for join in criteria.joins:
            covered = [one for one in join.branches if self.related.query.caller.scopes.cover(one.resource_type, "s")]
            if not covered:
                raise RequestError(NO_SCOPE)
            self._keep(Related(skipped=[one.resource_type for one in join.branches if one not in covered]))
            joins.append(replace(join, branches=tuple(map(self._within_scopes, covered))))
        return replace(criteria, joins=tuple(joins))

    def _chart_types(self, criteria: Criteria) -> set[str]:
        return {*criteria.types()}.intersection(self.related.interface.chart_types)

    async def _candidates(self, criteria: Criteria, sort: Parameters) -> Page:
        """Return, with their grants, all records that may match."""
        records, query, kind = self.related.records, self.related.query, criteria.resource_type
        parameters = [*criteria.filters, *sort]
        if self.patient is not None:
            return await records.search(query, (kind,), self.patient, parameters, WHOLE)
        if criteria.joins:
            ids = (str(item.resource.get("id")) for item in await self._narrow(criteria))
            parameters = [*(filters_for(ids) or [_NO_RECORD]), *parameters]
        search = records.across_charts if kind in self.related.interface.chart_types else records.search_directory
        page = await search(query, kind, parameters, WHOLE)
        is_cut = bool(self._chart_types(criteria) - {"Patient"})
        return records.with_skipped_sources(page) if isinstance(records, MergedReader) and is_cut else page

    # With grants

    async def _matching(self, records: Sequence[GrantedRecord], joins: Sequence[Join]) -> Sequence[GrantedRecord]:
        for join in joins:
            others = list[GrantedRecord]()
            for branch in join.branches if records else ():
                others += await self._matching(await self._joined(records, join, branch), branch.joins)
            records = [*compress(records, join.linked(_items(records), _items(others), self.related.base))]
        return records

    async def _joined(self, records: Sequence[GrantedRecord], join: Join, branch: Criteria) -> list[GrantedRecord]:
        """Return the records of a branch's type that are joined to these, and match the branch's own filters."""
        found, related, kind = list[GrantedRecord](), self.related, branch.resource_type
        filters = branch.filters if branch.is_searchable else ()
        for patient, some in related.by_chart(records, self.patient).items():
            if join.is_reverse:
                found += self._keep(await related.referrers(some, kind, join.name, patient, filters))
            else:
                names = [(kind, name) for name in self._targets(_items(some), join, kind)]
                found += self._keep(await related.targets(some, names, patient, filters))
        if join.is_reverse:
            return found
        if any(join.has_unresolved_target(one.item, kind) for one in records):
            self._warnings.append(UNRESOLVED_SKIPPED)
        contained = [
            replace(one, item=x) for one in records for x in join.contained(one.item) if x.resource_type == kind
        ]
        found, unsearched = (found, contained) if branch.is_searchable else ([], found + contained)
        return found + (branch.local_search().results(unsearched, lambda one: one.item.resource) if unsearched else [])

    async def _sort_values(self, records: Sequence[GrantedRecord], key: SortKey) -> list[list[Any]]:
        """Return each record's values for a sort key. It has none through a reference to a hidden record."""

        def values(item: ExtractedResource) -> list[Any]:
            return sort_values(PARAMETERS[item.resource_type][key.name], item.resource)

        if (join := key.through) is None:
            return [values(one.item) for one in records]
        others = [x for one in join.branches for x in await self._joined(records, join, Criteria(one.resource_type))]
        by_name = {name: values(one.item) for one in others for name in names_in_chain(one.item)}
        targets = (join.targets(one.item, self.related.base) for one in records)
        return [[value for name in names for value in by_name.get(name, ())] for names in targets]

    def _keep(self, related: Related) -> Sequence[GrantedRecord]:
        self._warnings += related.warnings
        self._warnings += (
            f"Results may be missing: {one} records cannot be searched for you." for one in related.skipped
        )
        return related.records

    # Without asking the chain

    async def _narrow(self, criteria: Criteria, most: int = maxsize) -> Sequence[ExtractedResource]:
        """Return the records that should match, starting from whichever end of the search finds few enough."""
        joins = sorted(criteria.joins, key=lambda join: not join.has_only_searchable_targets)
        from_joins = [(join, min(most, PAGE_MAX)) for join in joins]
        from_filters = [(None, most)] if criteria.filters or not criteria.joins else []
        *others, last = dict.fromkeys([*from_joins, *from_filters, *((join, most) for join in joins)])
        for first, first_max in others:
            try:
                return await self._narrow_from(criteria, first, first_max, most)
            except RequestError as failure:
                if failure.fault.issue != "too-costly":
                    raise
        return await self._narrow_from(criteria, *last, most)

    async def _narrow_from(
        self, criteria: Criteria, first: Join | None, first_max: int, most: int
    ) -> Sequence[ExtractedResource]:
        if first is None:
            return await self._among(criteria, [[]], most)
        unsearched = () if first.has_only_searchable_targets else await self._unsearched(criteria, first)
        others = [item for one in first.branches if one.is_searchable for item in await self._narrow(one, first_max)]
        if not first.is_reverse and self.related.query.only_reads:
            self._warnings += await ListedDuplicates(self.related.records, self.related.query).warnings_for(others)
        rest = replace(criteria, joins=tuple(one for one in criteria.joins if one is not first))
        kind = criteria.resource_type
        links = self._named_by(others, first, kind) if first.is_reverse else _referring(others, first)
        return [*await self._among(rest, links, most), *await self._joining(unsearched, rest.joins)]

    async def _unsearched(self, criteria: Criteria, join: Join) -> Sequence[ExtractedResource]:
        """Return the records that may satisfy a chain, although no search from its other end leads to them."""
        kind, count = criteria.resource_type, len(self._warnings)
        try:
            if criteria not in self._too_long:
                is_wanted = partial(join.may_match_unsearched, base=self.related.base)
                found = await self._preview(kind, criteria.filters, maxsize, is_wanted)
                # These warnings would tell what a withheld record contains, such as the name of another patient.
                revealing = (SHARED_WITHHELD, UNIDENTIFIED_WITHHELD, UNPLACED_WITHHELD)
                self._warnings[count:] = [one for one in self._warnings[count:] if one not in revealing]
                return found
        except RequestError as failure:
            if failure.fault.issue != "too-costly":
                raise
        self._too_long.add(criteria)
        if self.must_be_whole:
            raise RequestError(_TOO_MANY_TO_EXAMINE)
        self._warnings.append(CONTAINED_SKIPPED)
        return ()

    async def _among(self, criteria: Criteria, links: Sequence[Parameters], most: int) -> Sequence[ExtractedResource]:
        """Return the records that should match, out of those that any of these further filters finds."""
        found = [
            x for link in links for x in await self._preview(criteria.resource_type, [*link, *criteria.filters], most)
        ]
        return await self._joining([*{name_of(item): item for item in found}.values()], criteria.joins)

    async def _joining(self, items: Sequence[ExtractedResource], joins: Sequence[Join]) -> Sequence[ExtractedResource]:
        """Return those of these records that should satisfy all the joins."""
        base = self.related.base
        for join in joins:
            others = list[ExtractedResource]()
            for branch in (one for one in join.branches if one.is_searchable):
                kind = branch.resource_type
                inner = _referring(items, join) if join.is_reverse else self._named_by(items, join, kind)
                others += await self._among(branch, inner, maxsize)
            linked = zip(items, join.linked(items, others, base), strict=True)
            items = [item for item, is_linked in linked if is_linked or join.may_match_unsearched(item, base)]
        return items

    async def _preview(
        self, resource_type: str, parameters: Parameters, most: int, is_wanted: Wanted | None = None
    ) -> Sequence[ExtractedResource]:
        source = upstream_source(self.related.records)
        if source is None:
            raise RequestError(NEEDS_PATIENT)
        try:
            found = await source.candidates(self.related.query, resource_type, parameters, most, is_wanted)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:  # The server does not have this type.
                raise
            return ()
        self._warnings += found.warnings
        return found.items

    def _targets(self, items: Sequence[ExtractedResource], join: Join, resource_type: str) -> set[str]:
        """Return the ids or URLs of the records of one type that these refer to."""
        targets = (target for item in items for target in join.stored_targets(item, self.related.base))
        return {name for kind, name in targets if kind in ("", resource_type)}

    def _named_by(self, items: Sequence[ExtractedResource], join: Join, resource_type: str) -> list[Parameters]:
        """Return the filters that find the records of one type which these refer to."""
        return [[one] for one in filters_for(self._targets(items, join, resource_type))]


def _referring(items: Sequence[ExtractedResource], join: Join) -> list[Parameters]:
    """Return the filter that finds the records which refer to these."""
    return [[(join.name, ",".join(referring_to(items, join.parameter)))]] if items else []


def _items(records: Sequence[GrantedRecord]) -> list[ExtractedResource]:
    return [one.item for one in records]


def _asks_only_for_members(criteria: Criteria) -> bool:
    """Return whether a search uses Lists only as `Patient?_list=ID` does, and so tells nothing else about them."""
    lists = [(join, one) for join in criteria.joins for one in join.branches if "List" in one.types()]
    forms = {(join.name, one.resource_type, one.joins, *(name for name, _ in one.filters)) for join, one in lists}
    return criteria.resource_type == "Patient" and forms == {("item", "List", (), "_id")}
