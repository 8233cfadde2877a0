"""Answer requests whose result is a paged Bundle: searches, history, `$everything` and `$docref`."""

from collections import defaultdict
from collections.abc import Sequence
from dataclasses import dataclass
from hashlib import sha256

from msgspec.structs import replace

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.middleware import HttpReply
from p2pledger.gateway.api.responses.bundles import CURSOR, Cursors, PageCursor, Writer, incomplete, outcome
from p2pledger.gateway.disclosure.query import RecordQuery, RecordReading, Slice, Visible, name_of
from p2pledger.gateway.errors import LATER, NEEDS_PATIENT, NO_SCOPE
from p2pledger.gateway.operations.includes import IncludedRecords
from p2pledger.gateway.people.directory import PeopleDirectory
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.requests import NOBODY, count_in, parse, types_of, unsupported
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.matching import LocalSearch, search_range
from p2pledger.gateway.search.page_orders import PageOrders, fingerprint
from p2pledger.gateway.search.subsets import subset, subset_in
from p2pledger.gateway.sources.ledger import LedgerRecords, whose
from p2pledger.http.errors import Fault, RequestError
from p2pledger.vault.details_wire import Action

_Given = Sequence[tuple[str, str]]
_PAGE_S = 900
_INCLUDED_MAX = 100
"""How many directory records a page link remembers, so that `$everything` does not repeat them."""
_CHANGED = Fault(410, "conflict", "The results have changed since the first page. Start the search again.")
_UNKNOWN_TYPE = Fault(
    400, "not-supported", "_type names a type that is not served as part of a chart. See GET metadata."
)
_NO_TIMES = Fault(400, "not-supported", "_since is not supported, because these records do not say when they changed.")
_TOO_MANY_TO_COUNT = Fault(
    400, "too-costly", "More than 50 patients match, and they are not counted. Narrow the search."
)
_IGNORED = "Unknown search parameters were ignored, as you asked. The self link lists those that were used."


@dataclass(frozen=True, slots=True)
class SearchPages:
    """Builds the pages for one request. All methods raise RequestError."""

    interface: Interface
    """What works at the moment."""
    directory: PeopleDirectory
    records: RecordReading
    writer: Writer
    cursors: Cursors
    orders: PageOrders
    query: RecordQuery

    async def search(self, resource_type: str, given: _Given, *, is_strict: bool) -> HttpReply:
        """Return the first page of a search."""
        relative = [(name, self._relative(resource_type, name, value)) for name, value in given]
        search = parse(self.interface, resource_type, relative, is_strict=is_strict, patient=self.query.caller.patient)
        patient = search.patient
        if search.identifier is not None:
            named = await self.records.named(self.query, search.identifier)
            patient = named if named is not None and patient in (None, named) else NOBODY
        first = self._first((resource_type,), (resource_type,), patient, search.parameters, search.count)
        first = replace(first, includes=search.includes, subset=search.subset)
        return await self._page(first, [incomplete([_IGNORED], "not-supported")] if search.ignored else [])

    async def everything(self, patient: str, given: _Given) -> HttpReply:
        """Return the first page of a patient's whole chart, as far as the reader may see it."""
        _require_only(given, ("_type", "_since", "_count", "_elements", "_summary"))
        directory = [name for name, one in self.interface.types.items() if one.source == "directory"]
        named = {one for name, value in given if name == "_type" for one in value.split(",")}
        if not named <= {*self.interface.chart_types, *directory}:
            raise RequestError(_UNKNOWN_TYPE)
        # A Group is a list of people, and no part of a member's medical record unless the client asks for it.
        chart = [name for name in self.interface.chart_types if name != "Group" or name in named]
        types, shared = (self._covered(types_of(given, some)) for some in (chart, directory))
        if not types:
            raise RequestError(NO_SCOPE)
        since = tuple(("_lastUpdated", f"ge{value.replace(' ', '+')}") for value in _since(given))
        first = self._first(("Patient", patient, "$everything"), types, patient, since, count_in(given))
        return await self._page(replace(first, subset=subset_in(given), directory=shared))

    async def docref(self, given: _Given) -> HttpReply:
        """Answer US Core's `$docref` from stored documents: those about care in a period, or else the current ones."""
        wanted = [(name, value) for name, value in given if value and (name, value) != ("on-demand", "false")]
        _require_only(wanted, ("patient", "type", "start", "end", "_count"))
        types = ",".join(value for name, value in wanted if name == "type")  # Several types are alternatives.
        prefixes = {"start": "ge", "end": "le"}
        period = [("period", prefixes[name] + value) for name, value in wanted if name in prefixes]
        rest = [(name, value) for name, value in wanted if name in ("patient", "_count")]
        filters = [*rest, ("type", types), *(period or [("status", "current")])]
        return await self.search("DocumentReference", filters, is_strict=True)

    async def history(self, resource_type: str, identifier: str, given: _Given) -> HttpReply:
        """Return the first page of a record's versions."""
        _require_only(given, ("_since", "_count", "_elements", "_summary"))
        since = tuple(("_since", value) for value in _since(given))
        first = self._first((resource_type, identifier, "_history"), (resource_type,), None, since, count_in(given))
        return await self._page(replace(first, subset=subset_in(given)))

    async def next_page(self, sealed: str) -> HttpReply:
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
        return value.replace(f"{self.writer.base}/", "") if is_reference else value

    def _covered(self, types: Sequence[str]) -> tuple[str, ...]:
        return tuple(one for one in types if self.query.caller.scopes.cover(one, "s"))

    def _first(
        self, path: tuple[str, ...], types: tuple[str, ...], patient: str | None, parameters: _Given, count: int
    ) -> PageCursor:
        ends_s = self.query.now_ms // 1000 + _PAGE_S
        return PageCursor(path, types, patient, tuple(parameters), count, self.query.caller.subject, ends_s)

    async def _page(self, cursor: PageCursor, remarks: Sequence[ExtractedResource] = ()) -> HttpReply:
        order = self.orders.get(cursor.order)
        shown = await self._results(cursor, Slice(cursor.start, cursor.count or None, order))
        total = shown.total if order is None else len(order)
        has_more = cursor.count > 0 and cursor.start + cursor.count < total
        if order is None:
            key = fingerprint(shown.order, shown.total)
            if cursor.order not in (b"", key):
                raise RequestError(_CHANGED)
            self.orders.keep(key, shown.order if has_more else ())
            cursor = replace(cursor, order=key)
        matches = shown.items if cursor.count else ()
        included = await self._included(cursor, matches, shown.patients)
        new = [item for item in included.items.values() if _mark(item) not in cursor.included]
        marks = (*cursor.included, *map(_mark, new))[:_INCLUDED_MAX] if cursor.directory else ()
        sealed = self.cursors.seal(replace(cursor.after(), included=marks)) if has_more else ""
        following = self.writer.url(cursor.path, [(CURSOR, sealed)]) if has_more else None
        own, items = self.writer.url(cursor.path, cursor.own), [subset(item, cursor.subset) for item in matches]
        headers = LATER if shown.is_journalled or included.is_journalled else {}
        await self.query.trail.shown(_action(cursor), (*matches, *new), own, may_name_others=_is_across_charts(cursor))
        if cursor.path[-1] == "_history":
            return HttpReply(self.writer.history(items, total, own, following), headers)
        provenance = shown.provenance if cursor.count and (shown.is_merged or cursor.path[-1] == "$everything") else ()
        beside = (*_merged([*remarks, *shown.remarks, *included.remarks]), *provenance, *new)
        if not shown.may_tell_total and not cursor.count:
            raise RequestError(_TOO_MANY_TO_COUNT)
        return HttpReply(
            self.writer.searchset(items, total if shown.may_tell_total else None, own, following, beside), headers
        )

    async def _results(self, cursor: PageCursor, part: Slice) -> Visible:
        resource_type = cursor.types[0]
        if cursor.path[-1] == "_history":
            return await self._versions(cursor, part)
        served = self.interface.types.get(resource_type)
        if served is not None and served.source == "ledger":
            return await self._from_ledger(cursor, part)
        if cursor.patient is not None:
            on_page = {name.partition("/")[0] for name in part.names}  # Other types need not be fetched again.
            types = [one for one in cursor.types if one in on_page or one == resource_type] if on_page else cursor.types
            if list(types) == ["Patient"]:  # That would be a search for one Patient, which leaves out merged ones.
                types = cursor.types[:2]
            return await self.records.search(self.query, types, cursor.patient, cursor.parameters, part)
        if served is not None and served.source == "directory":
            return await self.records.shared(self.query, resource_type, cursor.parameters, part)
        page = part if cursor.count else Slice(0, 0)  # A bare total shows no record.
        return await self.records.across_charts(self.query, resource_type, cursor.parameters, page)

    async def _versions(self, cursor: PageCursor, part: Slice) -> Visible:
        shown = await self.records.history(self.query, *cursor.path[:2])
        if cursor.parameters and not all([*values_at(one.resource, ["meta", "lastUpdated"])] for one in shown.items):
            raise RequestError(_NO_TIMES)
        since = LocalSearch.of(cursor.types[0], [("_lastUpdated", f"ge{value}") for _, value in cursor.parameters])
        page = part.page(
            since.results(shown.items, lambda item: item.resource), lambda one: sha256(one.data).hexdigest()
        )
        return Visible(page.items, page.total, shown.is_journalled, order=page.order)

    async def _from_ledger(self, cursor: PageCursor, part: Slice) -> Visible:
        """Return a page of the patient's audit events or consents. Raises what `whose` raises."""
        if cursor.patient is None:
            raise RequestError(NEEDS_PATIENT)
        search = LocalSearch.of(cursor.types[0], cursor.parameters)
        pid = await whose(self.directory, self.query, cursor.patient)
        ledger = LedgerRecords(self.directory.custodian, self.directory.ledger)
        items = await ledger.of_type(self.query, cursor.types[0], cursor.patient, pid, await self.directory.chart(pid))
        return part.page(search.results(items, lambda item: item.resource))

    async def _included(
        self, cursor: PageCursor, matches: Sequence[ExtractedResource], patients: Sequence[str]
    ) -> IncludedRecords:
        included = IncludedRecords(self.interface, self.records, self.query, self.writer.upstream)
        by_patient = defaultdict[str | None, list[ExtractedResource]](list)
        for place, item in enumerate(matches if cursor.includes else ()):
            by_patient[patients[place] if patients else cursor.patient].append(item)
        for patient, items in by_patient.items():
            await included.add(cursor.includes, items, patient)
        if cursor.directory:
            await included.add_directory(matches, cursor.directory)
        for item in matches:
            included.items.pop(name_of(item), None)
        return included


def _action(cursor: PageCursor) -> Action:
    if cursor.path[-1] == "_history":
        return "history-instance"
    return "operation" if cursor.path[-1] == "$everything" else "search-type"


def _is_across_charts(cursor: PageCursor) -> bool:
    return cursor.patient is None and cursor.path[-1] != "_history"


def _require_only(given: _Given, known: Sequence[str]) -> None:
    for name, _ in given:
        if name not in (*known, "_format", "_pretty", "_total"):
            raise unsupported(name)


def _since(given: _Given) -> list[str]:
    found = [value for name, value in given if name == "_since" and value]
    for value in found:
        search_range(value)  # Refuses a malformed date.
    return found


def _mark(item: ExtractedResource) -> bytes:
    return sha256(name_of(item).encode()).digest()[:6]


def _merged(remarks: Sequence[ExtractedResource]) -> tuple[ExtractedResource, ...]:
    """Return one OperationOutcome with the distinct issues of all of these, or none."""
    issues = {issue["details"]["text"]: issue for one in remarks for issue in one.resource["issue"]}
    return (outcome([*issues.values()]),) if issues else ()
