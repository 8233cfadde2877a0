"""Search the upstream server across patients, as for a ward's stays, a day's appointments or a doctor's tasks.

The server finds all matches, and each patient's consents then decide about her own. Totals and pages are cut from what
is left. Hidden matches are not logged as denials, or one search for a common name would fill the logs of unrelated
patients and use up the reader's quota of denials.
"""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, replace
from typing import TypeAlias

from msgspec import structs

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Opened, Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.paging import PAGE, PAGE_MAX, Parameters, Slice
from p2pledger.gateway.search.references import name_of, target_of
from p2pledger.gateway.sources.directory import DirectoryRecords
from p2pledger.gateway.sources.matches import UNDECIDED, Match, Matcher, Preview, Verdicts, is_allowed, opened
from p2pledger.gateway.sources.withheld import (
    SHARED_WITHHELD,
    UNIDENTIFIED_WITHHELD,
    UNPLACED_WITHHELD,
    may_mention,
    mentionable_unidentified,
)
from p2pledger.gateway.upstream.charts import ChartRecord, place, search_type
from p2pledger.gateway.upstream.client import Upstream, UpstreamResult
from p2pledger.health.consent.purposes import covers
from p2pledger.health.fhir.directory_types import EQUIPMENT
from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import TOO_MANY, RequestError

Wanted: TypeAlias = Callable[[ExtractedResource], bool]
"""A condition that the server cannot evaluate. It is applied to the server's results before any consent is."""
TOO_MANY_PATIENTS = replace(
    TOO_MANY, text="This search finds the records of too many patients. Narrow it, for example by location or date."
)
ONLY_WITH_PERMISSION = (
    "A consent to treatment does not cover emergency treatment, so this list may lack patients. Ask with "
    "Purpose-Of-Use: TREAT to see them."
)


@dataclass(frozen=True, slots=True)
class _Results:
    """What a reader may see of a search's results."""

    listed: Sequence[Match | GrantedRecord]
    """The records of patients and the public ones, in the server's order."""
    mentioned: Sequence[Match]
    """The withheld records of which a warning tells."""
    labelled: Sequence[ExtractedResource]
    """The directory records that are shown only beside a record that refers to them."""
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class OverlayLists:
    """Answers the searches of staff that name no patient. All methods raise RequestError."""

    upstream: Upstream
    matcher: Matcher
    directory: DirectoryRecords
    patients_max: int
    is_wanted: Wanted | None = None

    async def find(self, resource_type: str, parameters: Parameters) -> UpstreamResult:
        """Return the server's results that are wanted, including hidden ones."""
        found = await search_type(self.upstream, resource_type, parameters)
        return found if self.is_wanted is None else structs.replace(found, items=[*filter(self.is_wanted, found.items)])

    async def search(
        self, query: RecordQuery, requester: Requester, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Return a page. The chain decides about every patient of whom it tells anything, in one round."""
        found = await self.find(resource_type, parameters)
        items = found.items
        if part.order is not None:  # Only the first page needs all results.
            keys = {*part.keys, *_following(part).keys}
            items = [item for item in items if name_of(item) in keys]
        lists, failures = self._skipping_undecided(query)
        results, verdicts = await lists._decided(query, await lists._results(query, requester, items, parameters), part)
        if failures and (not verdicts or part.count == 0):
            raise failures[0]
        if not verdicts and part.count is not None:
            await self.matcher.authoriser.timing.wait()

        async def open_page(wanted: Sequence[Match | GrantedRecord], _: Sequence[Match | GrantedRecord]) -> Opened:
            granted = opened([one for one in wanted if isinstance(one, Match)], verdicts)
            return Opened([*granted.records, *(x for x in wanted if isinstance(x, GrantedRecord))], granted.grants)

        page = await gate.select(query, results.listed, part, open_page)
        page = page.with_warnings((*found.warnings, *results.warnings, *[UNDECIDED] * bool(failures)))
        if covers("ETREAT", requester.purpose):
            page = page.with_warnings([ONLY_WITH_PERMISSION])
        return replace(page, may_tell_total=not failures and _is_countable(results.listed, part), spans_charts=True)

    def _skipping_undecided(self, query: RecordQuery) -> tuple["OverlayLists", list[Exception]]:
        """Return lists that leave out a patient who cannot be decided, and where they collect those errors.

        A write's condition must not miss a match, so it fails as a whole.
        """
        failures = list[Exception]()
        skipping = replace(self, matcher=structs.replace(self.matcher, failures=failures))
        return skipping if query.only_reads else self, failures

    async def _decided(self, query: RecordQuery, results: _Results, part: Slice) -> tuple[_Results, Verdicts]:
        """Ask the chain before the page is cut, and leave out what it denies, as after a very recent revocation.

        That takes another round only in a long list, where undecided matches move up.
        """
        while True:
            asked = _told(results.listed, part)
            verdicts = await self.matcher.decide(query, (x for one in (*asked, *results.mentioned) for x in one.shares))
            denied = {one.key for one in asked if not is_allowed(one, verdicts)}
            results = replace(results, listed=[one for one in results.listed if one.key not in denied])
            if all(is_allowed(one, verdicts) for one in _told(results.listed, part)):
                return results, verdicts

    async def candidates(
        self, query: RecordQuery, requester: Requester, resource_type: str, parameters: Parameters
    ) -> Preview:
        """Return what `search` would find and the labelled directory records, without asking the chain."""
        found = await self.find(resource_type, parameters)
        lists, failures = self._skipping_undecided(query)
        results = await lists._results(query, requester, found.items, parameters)
        warnings = (*found.warnings, *results.warnings, *[UNDECIDED] * bool(failures))
        return Preview([*(one.item for one in results.listed), *results.labelled], warnings)

    async def _results(
        self, query: RecordQuery, requester: Requester, items: Sequence[ExtractedResource], parameters: Parameters
    ) -> _Results:
        placed, base = await place(self.upstream, items), self.upstream.base
        if len({one.patient for one in placed.in_charts}) > self.patients_max:
            raise RequestError(TOO_MANY_PATIENTS)
        listing = await self.matcher.across_charts(query, requester, placed.in_charts)
        directory = await self.directory.split_unowned(_within_limits(query, placed.in_directory))
        mentioned = [one for one in listing.withheld if may_mention(one.item, one.patients, parameters, base)]
        warnings = [*listing.warnings, *directory.warnings, *self.directory.unknown_labels(directory.labelled)]
        warnings += [SHARED_WITHHELD] * bool(mentioned)
        for text, withheld in ((UNIDENTIFIED_WITHHELD, placed.unidentified), (UNPLACED_WITHHELD, placed.unplaced)):
            mentionable = mentionable_unidentified(_within_limits(query, withheld), parameters, base)
            warnings += [text] * (False in await self.directory.labeller.are_marked(mentionable))
        by_key: dict[str, Match | GrantedRecord] = {one.key: one for one in listing.matches}
        if query.is_for_members:
            by_key.update((one.key, _visible_members(one, base)) for one in mentioned if _is_worklist(one.item))
        by_key.update((one.key, one) for one in directory.public)
        listed = [by_key[key] for key in map(name_of, items) if key in by_key]
        return _Results(
            listed, mentioned, [one for one in directory.labelled if one.resource_type in EQUIPMENT], warnings
        )


def _is_worklist(item: ExtractedResource) -> bool:
    is_of_a_chart = (
        "subject" in item.resource or "encounter" in item.resource or "Patient" in str(item.resource.get("source"))
    )
    return item.resource_type == "List" and not is_of_a_chart


def _visible_members(worklist: Match, base: str) -> Match:
    """Reduce a List to the patients who allow it, so that one objector does not take the others off a handover."""
    resource, allowed = worklist.item.resource, {("Patient", one) for one in worklist.patients}
    named = values_at(resource, ["entry", "item", "reference"])
    entries = [{"item": {"reference": one}} for one in named if target_of(one, base) in allowed]
    return Match(worklist.key, edited({**resource, "entry": entries}), worklist.shares)


def _within_limits(query: RecordQuery, items: Sequence[ExtractedResource]) -> list[ExtractedResource]:
    return [one.item for one in gate.within_limits(query, [ChartRecord(item, "") for item in items])]


def _following(part: Slice) -> Slice:
    """Return the place after a page. Whether it is taken decides if there is a link to a next page."""
    return replace(part, start=part.start + (part.count or 0), count=1)


def _is_countable(listed: Sequence[Match | GrantedRecord], part: Slice) -> bool:
    """Return whether a total is told, which costs a log entry for each patient whom it counts.

    A total tells whether a record matches the filters, so repeated counts can read its values. A long list gets none,
    or a search for a common name would write to the logs of all who have that name.
    """
    is_asked_for = part.count == 0 and not any(one.item.resource_type == "Patient" for one in listed[:1])
    return part.count is None or is_asked_for or _short_length(listed) == len(listed)


def _short_length(listed: Sequence[Match | GrantedRecord]) -> int:
    """Return how many of the first results make a list that still gets a total."""
    patients = set[str]()
    for number, one in enumerate(listed):
        patients.update(share.patient for share in (one.shares if isinstance(one, Match) else ()))
        if len(patients) > (PAGE if one.item.resource_type == "Patient" else PAGE_MAX):
            return number
    return len(listed)


def _told(listed: Sequence[Match | GrantedRecord], part: Slice) -> list[Match]:
    """Return the matches of which a page tells. Without a total, it tells that the list is long and a page follows."""
    if part.order is None and not _is_countable(listed, part):
        listed = listed[: max(_short_length(listed), _following(part).start) + 1]
    return [one for one in listed if isinstance(one, Match)]
