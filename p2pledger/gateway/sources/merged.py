"""Serve one chart from all sources: our own records, other members' servers, and vaults.

For the first page, every source ranks its results and sends the top ones. The ranks give the order of all pages, which
`PageOrders` remembers. A later page asks each source only for its records on that page, so no record is lost or
repeated. Every source decides and logs each access itself. Another source that refuses looks like one that does not
know the patient. Our own refusal, and the failure of any source, become warnings.
"""

from collections import defaultdict
from collections.abc import Collection, Sequence
from dataclasses import dataclass, field, replace
from functools import partial

import trio

from p2pledger.client.concurrency import gather
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.break_glass import refusal_as_warning
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.second_signature import CANNOT_COSIGN
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import DAMAGED_RECORD, NO_METHOD, NOT_FOUND
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.matching import LocalSearch
from p2pledger.gateway.search.paging import WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import addresses_in, name_of, referred_to, target_of
from p2pledger.gateway.sources.locator import Location, Locator
from p2pledger.gateway.sources.merged_source import ChartSearch, ChartSource, SourceAnswer
from p2pledger.gateway.sources.overlay import OverlayReader
from p2pledger.gateway.sources.same_ids import different_records, is_one_party, several_records
from p2pledger.gateway.sources.source import RecordSource, damage_among
from p2pledger.gateway.sources.vault import VaultReader
from p2pledger.health.fhir.directory_types import CORE_DIRECTORY, DIRECTORY
from p2pledger.health.fhir.search.ranking import Ranking
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError


@dataclass(frozen=True, slots=True)
class MergedReader:
    """The records of several sources, as one chart under our own patient ids."""

    own: ChartSource
    others: Sequence[ChartSource]
    timing: DecisionTiming = field(default_factory=DecisionTiming)
    locator: Locator = field(default_factory=Locator)

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a record. Another source's record must have been in the reader's results, or referred to there."""
        source = self._source_of(path[1])
        if source is None:
            return await self.own.records.read(query, *path)
        if path[0] == "Binary" and await self._locations(query, source, ["/".join(path)]):
            return await source.file(query, path[1])
        found = await self._read_other(query, source, path[0], [path[1]])
        wanted = [one for one in found if {*path[3:]} <= {*values_at(one.item.resource, ["meta", "versionId"])}]
        visible = gate.select_granted(query, wanted).records
        different = different_records(visible)
        if len(different) > 1 and not is_one_party(path[0], await _original_id(source, path[1])):
            raise several_records(different, visible)
        if not different:
            await self.timing.wait()
            if isinstance(source.records, VaultReader):
                source.records.require_complete_lists()
            raise RequestError(NOT_FOUND)
        return gate.select_granted(query, different[:1])

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Return the versions of one of our own records."""
        if self._source_of(path[1]) is not None:
            raise RequestError(NO_METHOD)
        return await self.own.records.history(query, *path)

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> Sequence[str]:
        """Return our own ids for the patients with this identifier."""
        return await self.own.records.resolve_identifier(query, identifier)

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Search our own records. Other sources can only be asked about one patient, which the answer says."""
        shown = await self.own.records.across_charts(query, resource_type, parameters, part)
        return shown if resource_type == "Patient" else self.with_skipped_sources(shown)

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search our own directory. A search by `_id` alone also finds other sources' directory records."""
        theirs = await self._other_directories(query, resource_type, parameters)
        if not theirs:
            return await self.own.records.search_directory(query, resource_type, parameters, part)
        ours = await self.own.records.search_directory(query, resource_type, parameters, WHOLE)
        return gate.select_granted(query, [*ours.records, *theirs], part).with_warnings(ours.warnings)

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Return the directory records with these ids, whichever source has them."""
        own = [one for one in ids if self._source_of(one) is None]
        ours = await self.own.records.referenced(query, referrers, resource_type, own, filters)
        found = dict[str, GrantedRecord]()
        for patient, named in _by_chart(referrers, resource_type, ids).items():
            by_id = [("_id", ",".join(named))]
            in_chart = await self._other_directories(replace(query, chart=patient), resource_type, by_id)
            found |= {one.key: one for one in in_chart}
        theirs = [*found.values()]
        if theirs and filters:
            theirs = LocalSearch.of(resource_type, filters).results(theirs, lambda one: one.item.resource)
        is_cut = len(own) < len(ids) and resource_type in DIRECTORY and resource_type not in CORE_DIRECTORY
        warnings = (*ours.warnings, *[f"{resource_type} records of other sources are not included."] * is_cut)
        return gate.select_granted(query, [*ours.records, *theirs]).with_warnings(warnings)

    async def search(
        self, query: RecordQuery, resource_types: Sequence[str], patient: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search one patient's records at all sources. Raises RequestError unless at least one allows the access."""
        ours = self.own.records
        if query.caller.is_patient or tuple(resource_types) == ("Patient",):
            return await ours.search(query, resource_types, patient, parameters, part)
        kind, in_chart = resource_types[0], replace(query, chart=patient)
        if len(resource_types) == 1 and (theirs := await self._other_directories(in_chart, kind, parameters)):
            shown = await ours.search(query, resource_types, patient, parameters, WHOLE)  # This is vault mode.
            return gate.select_granted(query, [*shown.records, *theirs], part).with_warnings(shown.warnings)
        ranking = Ranking.of(resource_types[0], ",".join(value for name, value in parameters if name == "_sort"))
        if ranking is None:
            shown = await ours.search(query, resource_types, patient, parameters, part)
            return self.with_skipped_sources(shown, "several sources cannot be sorted in this way")
        search = ChartSearch(query, resource_types, patient, parameters)
        if part.order is None:
            return await self._first_page(search, ranking, part)
        return await self._later_page(search, ranking, part)

    async def _first_page(self, search: ChartSearch, ranking: Ranking, part: Slice) -> Page:
        """Rank all sources' results, and return a page. Any source could fill the page, so each sends that many."""
        top = replace(part, start=0, count=None if part.count is None else part.start + part.count)
        parts = [
            (one, replace(top, ranking=replace(ranking, ranks={}), listed=frozenset(one.own_names([*part.listed]))))
            for one in (self.own, *self.others)
        ]
        answers = await _ask_all(search, parts)
        _require_access(answers)
        ranks = {key: rank for one in answers for key, rank in one.ranks.items() if key not in part.listed}
        order = ranking.merged([*ranks], ranks.__getitem__)
        # Past the last result that a source has listed, its further ones would be out of order.
        ends = [order.index(one.page.order[-1]) + 1 for one in answers if one.page is not None and one.page.is_cut]
        if ends or part.listed:
            order = order[: min(ends, default=None)]
            part = replace(part, order=order)
        return replace(await self._page(search, answers, order, part), is_cut=bool(ends))

    async def _later_page(self, search: ChartSearch, ranking: Ranking, part: Slice) -> Page:
        named = [(one, one.own_names(part.keys)) for one in (self.own, *self.others)]
        parts = [(one, Slice(order=names, ranking=replace(ranking, ranks={}))) for one, names in named if names]
        return await self._page(search, await _ask_all(search, parts), part.order or (), part)

    async def _page(
        self, search: ChartSearch, answers: Sequence[SourceAnswer], order: Sequence[str], part: Slice
    ) -> Page:
        """Put the sources' records in order. Those that have gone, or are hidden by now, are skipped."""
        page = gate.merge([one.page for one in answers if one.page is not None], order, part)
        self._remember(search, page.records)
        return page.with_warnings([text for one in answers for text in await self._warnings(search, one)])

    async def _warnings(self, search: ChartSearch, answer: SourceAnswer) -> list[str]:
        """Return a source's warnings. If our own refuses, say so as it would have without the other sources."""
        ours = self.own.records
        if answer.source is not self.own or answer.fault is None or answer.has_failed:
            return answer.warnings
        assert isinstance(ours, OverlayReader | VaultReader)
        if not await ours.may_have_chart(search.patient):
            return answer.warnings
        return [refusal_as_warning(answer.fault), *(answer.warnings if answer.refusal_warning else ())]

    def with_skipped_sources(self, page: Page, why: str = "the search names no patient") -> Page:
        """Return our own results with a warning that names the sources that were not searched."""
        return page.with_warnings(f"Records of {one.title} are not included, because {why}." for one in self.others)

    # Other sources' records by their ids

    def is_own(self, item: ExtractedResource) -> bool:
        """Return whether a record is from our own source."""
        return self._source_of(str(item.resource.get("id"))) is None

    def _source_of(self, identifier: str) -> ChartSource | None:
        return next((one for one in self.others if one.aliases and identifier.startswith(one.aliases.prefix)), None)

    def _remember(self, search: ChartSearch, records: Sequence[GrantedRecord]) -> None:
        """Note where other sources' records are, and the records that they refer to."""
        foreign = [one for one in records if not self.is_own(one.item)]
        names = (name for one in foreign for name in (name_of(one.item), *_referred_to(one.item)))
        attached = {name_of(x): Location(search.patient, name_of(one.item)) for one in foreign for x in one.referenced}
        self.locator.note(search.query, dict.fromkeys(names, Location(search.patient)) | attached)

    async def _other_directories(
        self, query: RecordQuery, resource_type: str, parameters: Parameters
    ) -> list[GrantedRecord]:
        """Return the other sources' records that a search of a directory type by `_id` alone names."""
        if resource_type not in CORE_DIRECTORY or [name for name, _ in parameters] != ["_id"]:
            return []
        named = {
            at: [x for x in parameters[0][1].split(",") if self._source_of(x) is one]
            for at, one in enumerate(self.others)
        }
        steps = [partial(self._read_other, query, self.others[at], resource_type, ids) for at, ids in named.items()]
        return [record for found in await gather(steps, len(steps)) for record in found]

    async def _locations(self, query: RecordQuery, source: ChartSource, names: Collection[str]) -> dict[str, Location]:
        """Return where the reader has met these records, unless the request says in which chart of a vault to look."""
        if query.chart is not None and isinstance(source.records, VaultReader):
            return dict.fromkeys(names, Location(query.chart))
        return await self.locator.find_all(query, names)

    async def _read_other(
        self, query: RecordQuery, source: ChartSource, resource_type: str, ids: Sequence[str]
    ) -> list[GrantedRecord]:
        """Return those of a source's records that the reader may read by id. Raise RequestError if it fails.

        Another member sends a directory record only with a record that refers to it, so that one is read again.
        """
        wanted, is_attached = {f"{resource_type}/{one}" for one in ids}, resource_type in CORE_DIRECTORY and source.base
        searches = defaultdict[tuple[str, str], set[str]](set)
        for name, location in (await self._locations(query, source, wanted)).items():
            if location.referrer or not is_attached:
                kind, _, identifier = (location.referrer or name).partition("/")
                if (patient := await _chart_with(query, source, name, location)) is not None:
                    searches[patient, kind].add(identifier)
        found = dict[str, GrantedRecord]()
        for (patient, kind), names in sorted(searches.items()):
            search = ChartSearch(query, (kind,), patient, [("_id", ",".join(sorted(names)))])
            answer = await source.search(search, Slice(ranking=Ranking()))
            if answer.fault is not None and (answer.fault.status >= 429 or answer.fault is CANNOT_COSIGN):
                raise RequestError(replace(answer.fault, text=" ".join(answer.warnings)))
            if damage_among(answer.warnings):
                raise RequestError(DAMAGED_RECORD)
            records = () if answer.page is None else answer.page.records
            self._remember(search, records)
            attached = (one.attach(item) for one in records for item in one.referenced if name_of(item) in wanted)
            found |= {one.key: one for one in (attached if is_attached else records)}
        return [*found.values()]


def upstream_source(records: RecordSource) -> OverlayReader | None:
    """Return the source for our own upstream server, which alone can be searched across patients, if there is one."""
    own = records.own.records if isinstance(records, MergedReader) else records
    return own if isinstance(own, OverlayReader) else None


def _by_chart(referrers: Sequence[GrantedRecord], kind: str, ids: Collection[str]) -> dict[str | None, Collection[str]]:
    """Group ids by the patients whose records refer to them. A page has several if their charts are merged."""
    charts = {one.patient for one in referrers}
    if len(charts) < 2:
        return {next(iter(charts), None): ids}
    found = defaultdict[str | None, set[str]](set)
    for one in referrers:
        found[one.patient].update(name for of, name in referred_to(one.item, None) if of == kind and name in ids)
    return {**found}


async def _chart_with(query: RecordQuery, source: ChartSource, name: str, last_seen: Location) -> str | None:
    """Return the patient in whose chart to read another source's record. In a vault, several can have its id."""
    if not isinstance(source.records, VaultReader) or source.aliases is None:
        return last_seen.patient
    kind, _, alias = name.partition("/")
    return query.chart or await source.records.chart_meant(query, kind, await _original_id(source, alias))


async def _original_id(source: ChartSource, alias: str) -> str:
    """Return the id that a record has at its source, or an empty string if that is unknown."""
    return alias if source.aliases is None else await source.aliases.original(alias) or ""


async def _ask_all(search: ChartSearch, parts: Sequence[tuple[ChartSource, Slice]]) -> list[SourceAnswer]:
    """Ask the sources at the same time, and return their answers in the order given."""
    answers: dict[int, SourceAnswer] = {}

    async def ask(place: int, source: ChartSource, part: Slice) -> None:
        answers[place] = await source.search(search, part)

    async with trio.open_nursery() as nursery:
        for place, (source, part) in enumerate(parts):
            nursery.start_soon(ask, place, source, part)
    return [answers[place] for place in range(len(parts))]


def _require_access(answers: Sequence[SourceAnswer]) -> None:
    """Raise our own source's fault if it finds the request mistaken, or if no source has allowed the access."""
    own, *others = answers
    if own.fault is None:
        return
    if own.has_failed and own.fault.status < 429 and own.fault is not NOT_FOUND:  # A 404 is about our own server.
        raise RequestError(own.fault)
    if not any(one.page for one in others):
        # The status stays as it is, because applications offer to break the glass when they get a 403.
        # Only failures are named. The lack of an identifier would tell an unknown patient from a closed chart.
        warnings = [text for one in others if one.has_failed for text in one.warnings]
        raise RequestError(replace(own.fault, text=" ".join([own.fault.text, *warnings])) if warnings else own.fault)


def _referred_to(item: ExtractedResource) -> list[str]:
    addresses = (one for member in ("reference", "url") for one in addresses_in(item.resource, member))
    targets = (target_of(one.partition("?patient=")[0], None) for one in addresses)
    return ["/".join(target) for target in targets if target is not None]
