"""List the upstream server's records for a reader: by id, in one chart, across charts, and in the directory.

`Authoriser` says which of them the consents allow, and asks the chain about those that the gate puts on the page.
`matches` does the same for many patients at once, and `lists` has the searches that name no patient.
"""

from collections.abc import AsyncIterator, Awaitable, Callable, Collection, Iterable, Mapping, Sequence
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NoReturn, TypeVar

import trio

from p2pledger.custodian.patients.index import identifiers_in
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.authoriser import Authoriser, Verdict
from p2pledger.gateway.disclosure.break_glass import refusal_by_merge
from p2pledger.gateway.disclosure.gate import Opened, Page
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.number_holders import holders_in_table, holders_with
from p2pledger.gateway.disclosure.prediction import Prediction
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NEEDS_PATIENT, NO_SERVICE, NO_UPSTREAM, NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.labels.lookup import LOOKUP_FAILED
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.requests import NOBODY
from p2pledger.gateway.search.definitions import PARAMETERS, patient_filter, values_at
from p2pledger.gateway.search.paging import PAGE_MAX, WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import name_of, referred_to, targets_in
from p2pledger.gateway.sources.directory import DirectoryRecords, DirectoryResults
from p2pledger.gateway.sources.lists import OverlayLists, Wanted
from p2pledger.gateway.sources.locator import Location, Locator
from p2pledger.gateway.sources.matches import Listing, Match, Matcher, Preview, by_patient, opened
from p2pledger.gateway.sources.page_fetch import CountVisible, PageFetch
from p2pledger.gateway.sources.source import MERGE_UNKNOWN, MERGED_NOT_COVERED, MERGED_NOT_ENROLLED, MERGED_UNNAMED
from p2pledger.gateway.sources.withheld import SHARED_WITHHELD, may_mention
from p2pledger.gateway.time_limits import allow_time_for, time_left_s
from p2pledger.gateway.upstream.charts import (
    ChartRecord,
    in_charts,
    in_search_order,
    place,
    read_if_exists,
)
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream, UpstreamResult, is_outage, responses_within
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.upstream.files import FileRecords, FileSearch
from p2pledger.gateway.upstream.notices import ONLY_LATEST, failures_among
from p2pledger.health.fhir.directory_types import DIRECTORY, EQUIPMENT
from p2pledger.health.fhir.inheritance import RecordLinks
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import TOO_MANY, RequestError
from p2pledger.service.http.memory import released_on_failure, separate_account

_LOCATED = frozenset({"Binary", *DIRECTORY, *EQUIPMENT})
"""The types whose records need not name their patient, and are found through the records that refer to them."""
_NOT_LOCATED = "Records may be missing, because the gateway's database is unavailable. Try again shortly."
V = TypeVar("V", Match, GrantedRecord)


@dataclass(frozen=True, slots=True)
class OverlayReader:
    """Serves the upstream server's records as far as consents allow. All methods raise RequestError."""

    upstream: Upstream
    authoriser: Authoriser
    patients_max: int = 1_000
    """The most patients whose records one search may find."""
    locator: Locator = field(default_factory=Locator)

    @property
    def directory(self) -> DirectoryRecords:
        """The records that belong to no patient."""
        return DirectoryRecords(self.upstream, self.authoriser.labeller)

    @property
    def _matcher(self) -> Matcher:
        return Matcher(self.authoriser)

    @property
    def _lists(self) -> OverlayLists:
        return OverlayLists(self.upstream, self._matcher, self.directory, self.patients_max)

    # By id

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a resource or one version of it. Raise NOT_FOUND whether it is hidden or does not exist."""
        async with self._unless_outage(query, path):
            return await self._read_path(query, path)

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Return the versions that the reader may see. Raise as `read` does."""
        async with self._unless_outage(query, path):
            return await self._history(query, path)

    @asynccontextmanager
    async def _unless_outage(self, query: RecordQuery, path: Sequence[str]) -> AsyncIterator[None]:
        """Raise a temporary error instead of NOT_FOUND if an outage could be why a record was not found.

        The database might know where the reader has met it. This must not depend on whether the record exists.
        Without the custodian service, some hidden records cannot be judged, so a missing one has to fail as they do.
        """
        began_s = trio.current_time()
        try:
            yield
        except RequestError as failure:
            if failure.fault is NOT_FOUND:
                await self.authoriser.directory.require_service(began_s)
                if path[0] in _LOCATED:
                    await self.locator.find(query, "/".join(path[:2]))
            raise

    async def _location(self, query: RecordQuery, item: ExtractedResource) -> Location | None:
        """Return where the reader has met a record, if that can be told. Most records are found without it."""
        with suppress(RequestError):
            return await self.locator.find(query, name_of(item))
        return None

    async def _read_path(self, query: RecordQuery, path: Sequence[str]) -> Page:
        kind = path[0]
        if kind in DIRECTORY:
            await self._require_staff_or_patient(query)
            return _require_records(
                gate.select_granted(query, await self._grant_directory_records(query, await self.directory.read(*path)))
            )
        requester = await self.authoriser.requester(query)
        try:
            item = await (
                FileDownload(self.upstream, path[1]).whole() if kind == "Binary" else self.upstream.read(*path)
            )
        except RequestError as failure:
            if failure.fault in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                await self.authoriser.not_found(requester, kind)
            raise
        if isinstance(item, BinaryFile):
            return await self._file(query, requester, item)
        if item.resource_type != kind:
            raise RequestError(WRONG_PATIENT)
        return await self._read(query, requester, [item], is_current=len(path) == 2)

    async def _history(self, query: RecordQuery, path: Sequence[str]) -> Page:
        if path[0] in DIRECTORY:
            await self._require_staff_or_patient(query)
            found = await self.directory.history(*path)
            versions = _with_unique_keys(await self._grant_directory_records(query, found))
            return _require_records(gate.select_granted(query, versions))
        requester = await self.authoriser.requester(query)
        try:
            items = await self.upstream.search((*path, "_history"))
        except RequestError as failure:
            if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
            items = []
        if not items:
            await self.authoriser.not_found(requester, path[0])
        return await self._read(query, requester, items)

    async def _read(
        self,
        query: RecordQuery,
        requester: Requester | None,
        items: Sequence[ExtractedResource],
        *,
        is_current: bool = False,
    ) -> Page:
        """Return the versions of a record that the reader may see. One that has changed its patient is not shown."""
        placed, kind = await place(self.upstream, items), items[0].resource_type
        records = placed.in_charts
        if len(placed.in_directory) == len(items) and (requester is not None or kind in EQUIPMENT):
            found = await self.directory.versions(items, is_current=is_current)
            page = gate.select_granted(query, _with_unique_keys(await self._grant_directory_records(query, found)))
        elif any(one.is_shared for one in records):
            page = await self._read_shared(query, requester, records)
        else:
            owners = {one.patient for one in records}.union(*map(self.upstream.owners, items))
            return await self._read_own(
                query, requester, kind, records if len(owners) == 1 else (), is_current=is_current
            )
        if not page.records:
            await self.authoriser.not_found(requester, kind)
        return self._remember_targets(query, page)

    async def _read_own(
        self,
        query: RecordQuery,
        requester: Requester | None,
        kind: str,
        records: Sequence[ChartRecord],
        *,
        is_current: bool = False,
    ) -> Page:
        """Return the versions that the reader may see of one patient's record."""
        patient = records[0].patient if records else ""
        eligible = (await self._matcher.eligible(query, requester, records)).items if query.is_about(patient) else ()
        if not eligible:
            await self.authoriser.not_found(requester, kind)
        if requester is None:
            own = _with_unique_keys((await self._own_grant(patient)).for_records(eligible, patient))
            return self._remember_targets(query, gate.select_granted(query, own))
        prediction = await self.authoriser.predict_by_id(query, requester, patient, eligible)
        matches = _with_unique_keys((await self._matcher.in_chart(query, patient, prediction, records)).matches)
        warnings = list[str]()
        if not is_current and prediction.lookup and prediction.chart.conceals_reduction(requester, prediction.lookup):
            matches, warnings = await self._only_latest(matches), [ONLY_LATEST]

        async def open_page(wanted: Sequence[Match], _: Sequence[Match]) -> Opened:
            places = [one.shares[0].place for one in wanted]
            return opened(wanted, {prediction: await self.authoriser.decide(query, patient, prediction, places)})

        page = _require_records(await gate.select(query, matches, WHOLE, open_page))
        return self._remember_targets(query, page.with_warnings(warnings))

    async def _only_latest(self, versions: Sequence[Match]) -> list[Match]:
        """Return a stay's latest version. Two that look alike would tell that a hidden diagnosis was added."""
        if not versions:
            return []
        latest, path = await self.upstream.read("Encounter", versions[0].item.resource["id"]), ["meta", "versionId"]
        return [one for one in versions if [*values_at(one.item.resource, path)] == [*values_at(latest.resource, path)]]

    async def _read_shared(
        self, query: RecordQuery, requester: Requester | None, records: Sequence[ChartRecord]
    ) -> Page:
        """Return the versions that all their patients allow. A patient's own token opens nobody else's chart."""
        listing = Listing() if requester is None else await self._matcher.across_charts(query, requester, records)

        async def open_page(wanted: Sequence[Match], _: Sequence[Match]) -> Opened:
            return opened(wanted, await self._matcher.decide(query, (x for one in wanted for x in one.shares)))

        return await gate.select(query, _with_unique_keys(listing.matches), WHOLE, open_page)

    async def _file(self, query: RecordQuery, requester: Requester | None, file: BinaryFile) -> Page:
        """Return a Binary if the consents allow every record that points to it, and log an access to those."""
        binary = file.item
        location = await self._location(query, binary)
        likely = [] if location is None else await read_if_exists(self.upstream, location.referrer)
        search = FileSearch(self.upstream, binary, self.authoriser.labeller.listed_max)
        found = await search.records(likely, query.caller.patient, partial(self.authoriser.merged, query, requester))
        if found is None or not query.is_about(found.patient) or not _covers_file(query, binary, found):
            await self.authoriser.not_found(requester, "DocumentReference")
        grant = await self._file_grant(query, requester, found)
        return _require_records(gate.select_granted(query, [grant.for_file(file, found.patient)]))

    async def _file_grant(self, query: RecordQuery, requester: Requester | None, found: FileRecords) -> Grant:
        """Return the grant for all of a file's records. A failed search is reported only if the others are visible."""
        if requester is None:
            found.require_complete()
            return await self._own_grant(found.patient)
        prediction = await self.authoriser.predict_by_id(query, requester, found.patient, found.items)
        if prediction.hidden:
            await self.authoriser.refuse_hidden(prediction)
        found.require_complete()
        verdict = await self.authoriser.decide(query, found.patient, prediction, range(len(found.items)))
        if len(verdict.places) < len(found.items):
            raise RequestError(NOT_FOUND)
        return verdict.grant

    # In one chart

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> Sequence[str]:
        """Ask the identifier table and the upstream server who has a number. In an emergency, the table suffices."""
        people = self.authoriser.directory
        if not query.is_emergency_read:
            return await holders_with(query, people, identifier, await self._listing(query, identifier))
        try:
            with responses_within(time_left_s() / 3):
                return await holders_with(query, people, identifier, await self._listing(query, identifier))
        except RequestError as failure:
            if is_outage(failure) and {*(found := await holders_in_table(query, people, identifier))} - {NOBODY}:
                return found
            raise

    async def _listing(self, query: RecordQuery, identifier: str) -> set[str]:
        """Return the ids of the server's Patients that list an identifier, if it supports that search.

        A search that has partly failed may lack the number's holder or a second one. Only an emergency goes on, and
        adds the holders in the identifier table.
        """
        if not supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            return set()
        found = await self.upstream.find(("Patient",), [("identifier", identifier)])
        listed = {str(one.resource.get("id")) for one in found.items if _has_identifier(one, identifier)}
        if not failures_among(found.warnings):
            return listed
        if not (listed and query.is_emergency_read):
            raise RequestError(NO_UPSTREAM)
        return listed | {*await holders_in_table(query, self.authoriser.directory, identifier)} - {NOBODY}

    async def search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Parameters,
        part: Slice,
        fetched: UpstreamResult | None = None,
    ) -> Page:
        """Search one patient's records, including those under the ids that the patient is merged with.

        Each record is decided, and logged, under its own patient's identity. An export fetches a chart in batches, and
        passes each as `fetched` in place of the search's results.
        """
        requester = await self.authoriser.requester(query)
        others, doubts = await self.authoriser.merged_with_warnings(query, requester, patient)
        warnings = doubts + await self.authoriser.merge_warnings(query, requester, others if fetched is None else ())
        merged, is_alone = others, fetched is not None or tuple(resource_types) == ("Patient",)
        if tuple(resource_types) != ("Patient",) and query.is_about(patient):
            unrecorded = self.authoriser.directory.unrecorded
            warnings += [MERGED_NOT_ENROLLED] * unrecorded.lacks_charts(patient)
            warnings += [MERGED_UNNAMED] * unrecorded.has_lost_chart(patient)
        if is_alone:
            others = ()
        elif others and query.caller.patient is not None:  # A merge must not widen a token that names one patient.
            others, warnings = (), [*doubts, MERGED_NOT_COVERED]

        upstream = self.upstream.skipping_outages(warnings) if query.is_emergency_read else self.upstream
        fetch = PageFetch(upstream, self.locator.hints, resource_types, (patient, *others), parameters, part, fetched)
        if query.guest is None or query.guest.can_list_more:
            fetch.hurry(query.pace.allowance(patient))
        enough = None
        try:
            with released_on_failure():
                if requester is None:
                    return self._remember_targets(query, await self._search_own(query, fetch)).with_warnings(warnings)
                enough = await self._list_enough(query, requester, fetch)
        except RequestError as failure:
            if failure.fault is not TOO_MANY or not fetch.can_count_less:
                raise
        if requester is None or enough is None:  # Counting has cost too much, so start again without a total.
            allow_time_for(self.upstream.records_max)
            return await self.search(query, resource_types, patient, parameters, replace(part, enough=PAGE_MAX))
        charts, listing = enough
        if not is_alone and patient in charts:
            warnings += await self._check_cached_merges(charts[patient].chart.rules, merged)
        matches, asked = listing.matches, (*resource_types, *parameters)
        if await self.authoriser.has_new_links(query, requester, patient, asked, tuple(one.key for one in matches)):
            return await self.search(query, resource_types, patient, parameters, part, fetched)
        if len(charts) > 1:
            matches, unsorted = in_search_order(matches, resource_types, parameters)
            fetch.warnings += unsorted
        listed = fetch.cut(part.ranked(matches))
        withheld = self._withheld(((x.item, x.patients) for x in fetch.before_cut(listing.withheld)), parameters)
        page = await gate.select(query, listed, part, partial(self._open_charts, query, charts))
        return self._remember_targets(query, fetch.finish(page.with_warnings(warnings))).with_warnings(withheld)

    async def _check_cached_merges(self, chart: Chart, others: Sequence[str]) -> list[str]:
        """Compare a patient's other ids with the chain's merges, if the custodian service is down.

        Return a warning after a merge. Raise NO_SERVICE after a separation, since one chart is now somebody else's.
        """
        if not chart.has_cached_names:
            return []
        cached = {await self.authoriser.directory.pid(one) for one in others}
        current = {one.pid for one in chart.held.identities}
        if not cached <= current:
            raise RequestError(NO_SERVICE, "a merge has been undone since the vault service last answered")
        confirmed = current - {one.pid for one in (chart.held, *chart.judge.unconfirmed)}
        return [] if confirmed <= cached else [MERGE_UNKNOWN]

    async def _list_enough(
        self, query: RecordQuery, requester: Requester, fetch: PageFetch
    ) -> tuple[dict[str, Prediction], Listing]:
        """List results until enough are visible. Raise TOO_MANY if counting so many costs more than a request may."""
        # An emergency's lookups are cut short anyway.
        if requester.purpose != "BTG" and (query.guest is None or query.guest.can_list_more):
            fetch.count_visible = self._counter(query)
        charts, listing = await self._list(query, requester, fetch)
        fetch.require_countable()
        while await fetch.widen(listing.matches, listing.withheld):
            with separate_account():  # The lookups of one round are not needed in the next.
                charts, listing = await self._list(query, requester, fetch)
            fetch.require_countable()
        return charts, listing

    def _counter(self, query: RecordQuery) -> CountVisible:
        """Return a function that counts visible records. It raises TOO_MANY once the lookups fail or take too long."""
        deadline_s = trio.current_time() + self.authoriser.labeller.time_limit_s

        async def count(patient: str, items: Sequence[ExtractedResource]) -> int:
            with trio.move_on_at(deadline_s):
                visible = await self.preview(query, patient, items)
                if LOOKUP_FAILED not in visible.warnings:
                    return len(visible.items)
            raise RequestError(TOO_MANY)

        return count

    async def _find(
        self, query: RecordQuery, requester: Requester | None, fetch: PageFetch, owner: str
    ) -> tuple[Sequence[ChartRecord], Sequence[ExtractedResource]]:
        """Return what a search has fetched of one chart, and those of its records that the consents could allow."""
        records = (await place(fetch.upstream, await fetch.records_of(owner))).in_charts
        eligible = await self._matcher.eligible(query, requester, [one for one in records if one.patient == owner])
        fetch.warnings += eligible.warnings
        return records, eligible.items

    async def _search_own(self, query: RecordQuery, fetch: PageFetch) -> Page:
        """Search a patient's chart with her own token, which opens no record that she shares with others."""
        (patient,) = fetch.owners
        grant = await self._own_grant(patient)
        if not query.is_about(patient):
            await self._refuse_unknown(query)
        while True:
            records, items = await self._find(query, None, fetch, patient)
            shared = {id(one.item) for one in records if one.is_shared}
            own = grant.for_records([one for one in items if id(one) not in shared], patient)
            withheld = [ChartRecord(one, patient) for one in items if id(one) in shared]
            if not await fetch.widen(own, withheld):
                break
        page = fetch.finish(gate.select_granted(query, fetch.cut(fetch.part.ranked(own)), fetch.part, [grant]))
        mentioned = ((one.item, [patient]) for one in fetch.before_cut(withheld))
        return page.with_warnings(self._withheld(mentioned, fetch.parameters))

    async def _list(
        self, query: RecordQuery, requester: Requester, fetch: PageFetch
    ) -> tuple[dict[str, Prediction], Listing]:
        """Predict for each open chart what the reader may see of the records that a search has fetched so far."""
        (patient, *others), kind, found = fetch.owners, fetch.types[0], dict[str, Sequence[ChartRecord]]()

        async def find(owner: str, rules: Chart) -> Sequence[ExtractedResource]:
            fetch.hidden_periods[owner] = rules.hidden_periods(requester)
            found[owner], eligible = await self._find(query, requester, fetch, owner)
            return eligible

        charts = {patient: await self._search_and_predict(query, requester, patient, kind, find)}
        for other in others:
            if await self.is_open(query, other, kind):
                charts[other] = await self._search_and_predict(query, requester, other, kind, find)
        listings = [await self._matcher.in_chart(query, owner, one, found[owner]) for owner, one in charts.items()]
        fetch.warnings += (text for one in charts.values() for text in one.warnings)
        fetch.warnings += (text for one in listings for text in one.warnings)
        matches = {one.key: one for listing in listings for one in listing.matches}
        return charts, Listing([*matches.values()], [one for listing in listings for one in listing.withheld])

    def _withheld(
        self, withheld: Iterable[tuple[ExtractedResource, Collection[str]]], parameters: Parameters
    ) -> list[str]:
        """Return the warning for shared records, given each with the patients for whom the reader may see it."""
        is_told = any(may_mention(item, patients, parameters, self.upstream.base) for item, patients in withheld)
        return [SHARED_WITHHELD] if is_told else []

    async def _search_and_predict(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        kind: str,
        find: Callable[[str, Chart], Awaitable[Sequence[ExtractedResource]]],
    ) -> Prediction:
        """Search one chart and predict what the reader may see.

        For a closed chart, log the denial and refuse instead.
        """
        chart = await self.authoriser.chart(query, requester, patient, kind)
        if chart is None:
            await self._refuse_unknown(query)
        with self.authoriser.accesses.preparing(requester, chart.pid):
            if await chart.is_open_by_policies(requester):
                shared = self.authoriser.shared_lookups(query, requester, patient)
                items = await find(patient, chart.rules)
                return await self.authoriser.predict(query, chart, requester, patient, items, shared)
        # Even an export's refusal needs no quorum. An outage error would tell a closed chart from an unknown patient.
        refused = query if query.may_wait else replace(query, may_wait=True, may_lease=False)
        await self.authoriser.decide(refused, patient, chart.nothing(requester), ())
        if query.only_reads and query.guest is None and chart.rules.is_closed_by_merge(requester):
            raise refusal_by_merge(query, await self.authoriser.directory.member(query.caller))
        await self.authoriser.refuse_chart(query)

    async def _refuse_unknown(self, query: RecordQuery) -> NoReturn:
        await self.authoriser.timing.wait()
        await self.authoriser.refuse_chart(query)

    async def _open_charts(
        self, query: RecordQuery, charts: Mapping[str, Prediction], wanted: Sequence[Match], counted: Sequence[Match]
    ) -> Opened:
        """Have the chain decide on each chart's share of the page. A bare total is logged as an access to all."""
        verdicts = dict[Prediction, Verdict]()
        for patient, prediction in charts.items():
            shown, in_total = (
                [one.shares[0].place for one in some if one.shares[0].prediction is prediction]
                for some in (wanted, counted)
            )
            told = in_total if query.guest is not None and query.guest.gets_ranks else shown or in_total
            verdicts[prediction] = await self.authoriser.decide(query, patient, prediction, told)
            if verdicts[prediction].is_refusal:  # An empty list would mislead the reader.
                await self.authoriser.refuse_chart(query)
        verdicts |= await self._matcher.decide(query, (share for one in counted for share in one.shares[1:]))
        return opened(wanted, verdicts)

    # Across charts

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Search without a patient. A token for one patient finds equipment, and her own records of that type."""
        patient = query.caller.patient
        if patient is not None and resource_type in EQUIPMENT:
            shared = await self.search_directory(query, resource_type, parameters, WHOLE)
            own = await self.search(query, (resource_type,), patient, parameters, WHOLE)
            records, unsorted = in_search_order([*shared.records, *own.records], (resource_type,), parameters)
            return gate.select_granted(query, records, part).with_warnings((*shared.warnings, *own.warnings, *unsorted))
        page = await self._lists.search(query, await self._list_requester(query), resource_type, parameters, part)
        return self._remember_targets(query, page)

    async def outside_charts(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, patients: Collection[str]
    ) -> Page:
        """Return the matches that a search of these patients' charts misses: those of another subject or none."""
        parameter = PARAMETERS[resource_type].get(patient_filter(resource_type, "")[0])

        def is_outside(item: ExtractedResource) -> bool:
            named = () if parameter is None else targets_in(item, parameter, self.upstream.base)
            return not any(kind == "Patient" and name in patients for kind, name in named)

        lists = replace(self._lists, is_wanted=is_outside)
        page = await lists.search(query, await self._list_requester(query), resource_type, parameters, WHOLE)
        return self._remember_targets(query, page)

    async def candidates(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, most: int, is_wanted: Wanted | None
    ) -> Preview:
        """Return at least what a search without a patient would show. Raise TOO_MANY if the server has more."""
        upstream = replace(self.upstream, records_max=min(most, self.upstream.records_max))
        lists, patient = replace(self._lists, upstream=upstream, is_wanted=is_wanted), query.caller.patient
        await self._require_staff_or_patient(query)
        if resource_type in DIRECTORY or (patient is not None and resource_type in EQUIPMENT):
            found = await lists.find(resource_type, parameters)
            return Preview(found.items, found.warnings)
        if patient is None:
            return await lists.candidates(query, await self._list_requester(query), resource_type, parameters)
        found = await lists.find(resource_type, [patient_filter(resource_type, patient), *parameters])
        preview = await self.preview(query, patient, found.items)
        return replace(preview, warnings=(*found.warnings, *preview.warnings))

    async def _list_requester(self, query: RecordQuery) -> Requester:
        requester = await self.authoriser.requester(query)
        if requester is None or query.named_purpose == "BTG":
            raise RequestError(NEEDS_PATIENT)  # Breaking the glass is for one patient, not for everybody who matches.
        return requester

    # In the directory

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search the directory. Only a search by `_id` alone finds labelled records, as a read does."""
        await self._require_staff_or_patient(query)
        found = await self.directory.search(resource_type, parameters)
        is_by_id = [name for name, _ in parameters] == ["_id"]
        records = await self._grant_directory_records(query, found) if is_by_id else found.public
        shown = {one.key for one in records}
        hidden = (one for one in found.labelled if name_of(one) not in shown)
        warnings = [*found.warnings, *self.directory.unknown_labels(hidden)]
        named = {f"{resource_type}/{one}" for one in parameters[0][1].split(",")} if is_by_id else set()
        try:
            await self.locator.find_all(query, named - {name_of(one.item) for one in records})
        except RequestError:
            warnings.append(_NOT_LOCATED)
        return gate.select_granted(query, records, part).with_warnings(warnings)

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Return the matching directory records with these ids, which the reader's records refer to."""
        return await self.directory.referenced(query, referrers, resource_type, ids, filters)

    async def terminology(self, query: RecordQuery, path: Sequence[str], arguments: Parameters) -> bytes:
        """Return the result of an operation on a value set, a code system or a concept map."""
        await self._require_staff_or_patient(query)
        return (await self.directory.operation(path, arguments)).data

    async def _grant_directory_records(self, query: RecordQuery, found: DirectoryResults) -> list[GrantedRecord]:
        """Return the public records, and the labelled ones for which the reader may read a referring record now."""
        records = list(found.public)
        for item in found.labelled:
            if (referrer := await self._visible_referrer(query, item)) is not None:
                try:
                    page = await self._read(query, await self.authoriser.requester(query), [referrer])
                    records += self.directory.attach_to_referrers(page.records, [item])
                except RequestError as failure:
                    if failure.fault is not NOT_FOUND:  # The consent has just been withdrawn.
                        raise
        return records

    async def _visible_referrer(self, query: RecordQuery, item: ExtractedResource) -> ExtractedResource | None:
        """Return a record that refers to a labelled one, from the chart in which the reader saw the reference.

        If that chart is not known, the records must all be one patient's, or the read would be logged for the wrong
        patient.
        """
        location, target = await self._location(query, item), (item.resource_type, item.resource.get("id"))
        found = [] if location is None else await read_if_exists(self.upstream, location.referrer)
        found += await self.directory.prescriptions(item)
        found = [one for one in found if target in referred_to(one, self.upstream.base)]
        charts = by_patient(await in_charts(self.upstream, found))
        patient = query.caller.patient or (location.patient if location and location.patient in charts else None)
        if patient is None and len(charts) == 1:
            (patient,) = charts
        if patient is None or patient not in charts:
            return None
        try:
            return next(iter((await self.preview(query, patient, [one.item for one in charts[patient]])).items), None)
        except RequestError as failure:
            if failure.fault.status >= 429:
                raise
            return None  # The caller has no usable purpose. Saying so would reveal that the record exists.

    async def _require_staff_or_patient(self, query: RecordQuery) -> None:
        if not query.caller.is_patient:
            await self.authoriser.directory.member(query.caller)

    # Without asking the chain

    async def preview(self, query: RecordQuery, patient: str, items: Sequence[ExtractedResource]) -> Preview:
        """Return those of a patient's records that the reader would be allowed to see now."""
        requester = await self.authoriser.requester(query)
        records = (await place(self.upstream, items)).in_charts
        own = [one for one in records if one.patient == patient and not (requester is None and one.is_shared)]
        eligible = await self._matcher.eligible(query, requester, own)
        if requester is None:
            return eligible if query.is_about(patient) else Preview()
        prediction = await self._matcher.predict(query, requester, patient, eligible.items)
        if prediction is None:
            return Preview((), eligible.warnings)
        listing = await self._matcher.in_chart(query, patient, prediction, records)
        warnings = (*eligible.warnings, *prediction.warnings, *listing.warnings)
        return Preview([one.item for one in listing.matches], warnings)

    async def by_consents(
        self, query: RecordQuery, requester: Requester | None, patient: str, items: Sequence[ExtractedResource]
    ) -> Preview:
        """Return what `preview` does, but apply only the patient's consents, without scopes, limits or dependencies."""
        return await self._matcher.by_consents(query, requester, patient, items)

    async def is_open(self, query: RecordQuery, patient: str, resource_type: str) -> bool:
        """Return whether a search of this chart would be answered."""
        requester = await self.authoriser.requester(query)
        if requester is None or not query.is_about(patient):
            return query.is_about(patient)
        chart = await self.authoriser.chart(query, requester, patient, resource_type)
        return chart is not None and await chart.is_open_by_policies(requester)

    async def may_have_chart(self, patient: str) -> bool:
        """Return whether a refusal may concern records of ours. The patient may be known to other sources only."""
        people = self.authoriser.directory
        if await people.pid_at(people.custodian.organisation, people.people, patient) is not None:
            return True
        with suppress(RequestError):
            return bool(await read_if_exists(self.upstream, f"Patient/{patient}"))
        return True

    # Granting

    async def _own_grant(self, patient: str) -> Grant:
        """Return the grant for a patient's own token, which needs no decision by the chain."""
        return Grant(Basis.OWN_CHART, await self.authoriser.directory.pid(patient))

    def _remember_targets(self, query: RecordQuery, page: Page) -> Page:
        """Remember the files and directory records that a page refers to, so that the reader can then read them."""
        targets = {name: one for one in page.records for name in one.item.derived(_located_targets)}
        self.locator.note(query, {x: Location(one.patient or "", name_of(one.item)) for x, one in targets.items()})
        return page


def _located_targets(item: ExtractedResource) -> tuple[str, ...]:
    return tuple(f"{kind}/{name}" for kind, name in item.derived(RecordLinks.of).references if kind in _LOCATED)


def _covers_file(query: RecordQuery, binary: ExtractedResource, found: FileRecords) -> bool:
    """Return whether the reader's scopes and role limits cover a file, and at least one record that points to it."""
    file, *records = (ChartRecord(item, found.patient) for item in (binary, *found.items))
    return bool(gate.within_limits(query, [file]) and gate.within_limits(query, records))


def _with_unique_keys(versions: Sequence[V]) -> list[V]:
    """Give each version of a record a unique key."""
    return [replace(one, key=f"{one.key}/{number}") for number, one in enumerate(versions)]


def _require_records(page: Page) -> Page:
    if not page.records:
        raise RequestError(NOT_FOUND)
    return page


def _has_identifier(item: ExtractedResource, token: str) -> bool:
    """Return whether the item is a Patient with this identifier: `VALUE` or `SYSTEM|VALUE`."""
    wanted_system, bar, wanted = token.rpartition("|")
    names = identifiers_in([item.resource]) if item.resource_type == "Patient" else []
    return any(value == wanted and (not bar or system == wanted_system) for system, value in names)
