"""Serve one chart from all sources: our own records, other members' servers, and vaults.

For the first page, every source ranks its results and sends its best ones. The ranks give the order of all pages, which
`PageOrders` remembers. A later page asks each source only for its records on that page, so no record is lost or
repeated. Every source decides and logs each access itself. A source that refuses looks like one that does not know the
patient; a source that fails is named on every page.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import trio

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.responses.bundles import remarks_of
from p2pledger.gateway.disclosure.query import WHOLE, RecordQuery, Slice, Visible, name_of
from p2pledger.gateway.disclosure.recent import Recent
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import NO_METHOD, NOT_FOUND
from p2pledger.gateway.r4 import DIRECTORY
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.page_orders import fingerprint
from p2pledger.gateway.search.ranking import Ranking
from p2pledger.gateway.search.references import addresses_in, target_of
from p2pledger.gateway.sources.merged_source import Answer, ChartSearch, ChartSource
from p2pledger.gateway.sources.remote import READ_MS
from p2pledger.http.errors import RequestError

_Parameters = Sequence[tuple[str, str]]
_NAMES_MAX, _DIRECTORY_MAX = 200_000, 5_000
_DIRECTORY_BYTES_MAX = 16 * 1024
"""A larger directory record, such as a practitioner with a photo, is not kept."""


@dataclass(frozen=True, slots=True)
class MergedReading:
    """The records of several sources, as one chart under our own patient ids."""

    own: ChartSource
    others: Sequence[ChartSource]
    pace: DecisionTiming = field(default_factory=DecisionTiming)
    _whose: Recent[tuple[str, str], str] = field(default_factory=lambda: Recent(READ_MS, _NAMES_MAX))
    """The patient of each other source's record that was shown or referred to, by reader and `Type/id`."""
    _directory: Recent[tuple[str, str], ExtractedResource] = field(
        default_factory=lambda: Recent(READ_MS, _DIRECTORY_MAX)
    )
    """The directory records that came with another member's results, by reader and `Type/id`."""
    _warnings: Recent[object, Sequence[str]] = field(default_factory=lambda: Recent(READ_MS, _NAMES_MAX))
    """The warnings of each first page, which its later pages repeat."""

    async def read(self, query: RecordQuery, *path: str) -> Visible:
        """Return a record. Another source's record must have been in the reader's results, or referred to there."""
        source = self._source_of(path[1])
        if source is None:
            return await self.own.records.read(query, *path)
        shown = await self._read_other(query, source, path[0], [path[1]])
        versions = {one for item in shown.items for one in values_at(item.resource, ["meta", "versionId"])}
        if len(shown.items) != 1 or not versions.issuperset(path[3:]):
            await self.pace.wait()
            raise RequestError(NOT_FOUND)
        return shown

    async def history(self, query: RecordQuery, *path: str) -> Visible:
        """Return the versions of one of our own records."""
        if self._source_of(path[1]) is not None:
            raise RequestError(NO_METHOD)
        return await self.own.records.history(query, *path)

    async def named(self, query: RecordQuery, identifier: str) -> str | None:
        """Return our own id for the patient with this identifier."""
        return await self.own.records.named(query, identifier)

    async def across_charts(
        self, query: RecordQuery, resource_type: str, parameters: _Parameters, part: Slice
    ) -> Visible:
        """Search our own records. Other sources can only be asked about one patient, which the answer says."""
        shown = await self.own.records.across_charts(query, resource_type, parameters, part)
        return shown if resource_type == "Patient" else self._alone(shown, "the search names no patient")

    async def shared(self, query: RecordQuery, resource_type: str, parameters: _Parameters, part: Slice) -> Visible:
        """Search our own directory. A search by `_id` alone also finds other sources' directory records."""
        theirs = await self._other_directories(query, resource_type, parameters)
        if not theirs:
            return await self.own.records.shared(query, resource_type, parameters, part)
        ours = await self.own.records.shared(query, resource_type, parameters, WHOLE)
        return replace(part.page([*ours.items, *theirs]), remarks=ours.remarks)

    async def search(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: _Parameters, part: Slice
    ) -> Visible:
        """Search one patient's records at all sources. Raises RequestError unless at least one allows the access."""
        ours = self.own.records
        if query.caller.is_patient or tuple(resource_types) == ("Patient",):
            return await ours.search(query, resource_types, patient, parameters, part)
        if len(resource_types) == 1 and (theirs := await self._other_directories(query, resource_types[0], parameters)):
            shown = await ours.search(query, resource_types, patient, parameters, WHOLE)  # This is vault mode.
            return replace(part.page([*shown.items, *theirs]), remarks=shown.remarks)
        ranking = Ranking.of(resource_types[0], ",".join(value for name, value in parameters if name == "_sort"))
        if ranking is None:
            shown = await ours.search(query, resource_types, patient, parameters, part)
            return self._alone(shown, "several sources cannot be sorted in this way")
        search = ChartSearch(query, resource_types, patient, parameters)
        if part.order is None:
            return await self._first_page(search, ranking, part)
        return await self._later_page(search, ranking, part)

    async def _first_page(self, search: ChartSearch, ranking: Ranking, part: Slice) -> Visible:
        """Rank all sources' results, and return a page. Any source could fill the page, so each sends that many."""
        count = None if part.count is None else part.start + part.count
        parts = [(one, Slice(0, count, ranking=replace(ranking, ranks={}))) for one in (self.own, *self.others)]
        answers = await _ask_all(search, parts)
        _require_access(answers)
        ranks = {
            one.source.merged_name(name): one.ranks[name] for one in answers if one.shown for name in one.shown.order
        }
        order = tuple(ranking.merged([*ranks], ranks.__getitem__))
        warnings, key = [text for one in answers for text in one.warnings], _search_key(search, order)
        if warnings:
            self._warnings.put(key, warnings, search.query.now_ms)
        else:
            self._warnings.drop(key)
        return self._page(search, answers, replace(part, order=order), warnings)

    async def _later_page(self, search: ChartSearch, ranking: Ranking, part: Slice) -> Visible:
        named = [(one, one.own_names(part.names)) for one in (self.own, *self.others)]
        parts = [(one, Slice(order=names, ranking=replace(ranking, ranks={}))) for one, names in named if names]
        answers = await _ask_all(search, parts)
        earlier = self._warnings.get(_search_key(search, part.order or ()), search.query.now_ms) or ()
        return self._page(search, answers, part, [*earlier, *(text for one in answers for text in one.warnings)])

    def _page(self, search: ChartSearch, answers: Sequence[Answer], part: Slice, warnings: Sequence[str]) -> Visible:
        """Put the sources' records in the order of `part`. Those that have gone, or are hidden by now, are skipped."""
        entries = {name: entry for one in answers for name, entry in one.entries().items()}
        page = [entries[name] for name in part.names if name in entries]
        items, order = tuple(item for item, _ in page), tuple(part.order or ())
        self._remember(search, items, [item for one in answers if one.shown for item in one.shown.referenced])
        # Our own records may belong to a merged duplicate, and `_include` must then start from that Patient.
        ours = [one.shown for one in answers if one.shown and one.shown.patients and one.source is self.own]
        owners = {name_of(item): whose for one in ours for item, whose in zip(one.items, one.patients, strict=True)}
        return Visible(
            items,
            len(order),
            any(one.shown.is_journalled for one in answers if one.shown),
            provenance=tuple(described for _, described in page),
            remarks=remarks_of([*dict.fromkeys(warnings)]),
            order=order,
            patients=tuple(owners.get(name_of(item), search.patient) for item in items),
            is_merged=True,
        )

    def _alone(self, shown: Visible, why: str) -> Visible:
        """Return our own results with a warning that names the sources that were not searched."""
        warnings = [f"Records of {one.title} are not included, because {why}." for one in self.others]
        return replace(shown, remarks=(*shown.remarks, *remarks_of(warnings)))

    # Other sources' records by their ids

    def _source_of(self, identifier: str) -> ChartSource | None:
        return next((one for one in self.others if one.aliases and identifier.startswith(one.aliases.prefix)), None)

    def _remember(
        self, search: ChartSearch, items: Sequence[ExtractedResource], directory: Sequence[ExtractedResource]
    ) -> None:
        who, now_ms = search.query.caller.subject, search.query.now_ms
        for item in items:
            source = self._source_of(str(item.resource.get("id")))
            if source is not None:
                for name in (name_of(item), *_referred_to(item)):
                    self._whose.put((who, name), search.patient, now_ms)
        for item in directory:
            if len(item.data) <= _DIRECTORY_BYTES_MAX:
                self._directory.put((who, name_of(item)), item, now_ms)

    async def _other_directories(
        self, query: RecordQuery, resource_type: str, parameters: _Parameters
    ) -> list[ExtractedResource]:
        """Return the other sources' records that a search of a directory type by `_id` alone names."""
        if resource_type not in DIRECTORY or [name for name, _ in parameters] != ["_id"]:
            return []
        found = list[ExtractedResource]()
        for source in self.others:
            ids = [one for one in parameters[0][1].split(",") if self._source_of(one) is source]
            found += (await self._read_other(query, source, resource_type, ids)).items
        return found

    async def _read_other(
        self, query: RecordQuery, source: ChartSource, resource_type: str, ids: Sequence[str]
    ) -> Visible:
        """Return those of a source's records that the reader may read by id. Raise RequestError if it fails."""
        keys = {one: (query.caller.subject, f"{resource_type}/{one}") for one in ids}
        if resource_type in DIRECTORY and source.base is not None:
            kept = (self._directory.get(key, query.now_ms) for key in keys.values())
            items = [item for item in kept if item is not None and query.caller.scopes.show(item.resource)]
            return Visible(tuple(items), len(items))
        whose, items = {one: self._whose.get(key, query.now_ms) for one, key in keys.items()}, []
        for patient in sorted({one for one in whose.values() if one is not None}):
            wanted = [("_id", ",".join(one for one in ids if whose[one] == patient))]
            search = ChartSearch(query, (resource_type,), patient, wanted)
            answer = await source.search(search, Slice(ranking=Ranking()))
            if answer.fault is not None and answer.fault.status >= 429:
                raise RequestError(replace(answer.fault, text=" ".join(answer.warnings)))
            if answer.shown is not None:
                self._remember(search, answer.shown.items, answer.shown.referenced)
                items += answer.shown.items
        return Visible(tuple(items), len(items))


async def _ask_all(search: ChartSearch, parts: Sequence[tuple[ChartSource, Slice]]) -> list[Answer]:
    """Ask the sources at the same time, and return their answers in the order given."""
    answers: dict[int, Answer] = {}

    async def ask(place: int, source: ChartSource, part: Slice) -> None:
        answers[place] = await source.search(search, part)

    async with trio.open_nursery() as nursery:
        for place, (source, part) in enumerate(parts):
            nursery.start_soon(ask, place, source, part)
    return [answers[place] for place in range(len(parts))]


def _require_access(answers: Sequence[Answer]) -> None:
    """Raise our own source's fault if it finds the request mistaken, or if no source has allowed the access."""
    own, *others = answers
    if own.fault is None:
        return
    if own.has_failed and own.fault.status < 429:
        raise RequestError(own.fault)
    if not any(one.shown for one in others):
        # The status stays as it is, because applications offer to break the glass when they get a 403.
        warnings = [text for one in others for text in one.warnings]
        raise RequestError(replace(own.fault, text=" ".join([own.fault.text, *warnings])) if warnings else own.fault)


def _search_key(search: ChartSearch, order: Sequence[str]) -> object:
    return search.query.caller.subject, search.patient, search.types[0], *search.parameters, fingerprint(order, 0)


def _referred_to(item: ExtractedResource) -> list[str]:
    targets = (target_of(one, None) for member in ("reference", "url") for one in addresses_in(item.resource, member))
    return ["/".join(target) for target in targets if target is not None]
