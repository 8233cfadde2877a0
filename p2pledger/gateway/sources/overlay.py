"""List the upstream server's records for a reader: by id, in one chart, across charts, and in the directory.

`Authoriser` says which of them the consents allow, and asks the chain about those that the gate puts on the page.
"""

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import NoReturn, TypeVar

import trio

from p2pledger.custodian.service.patient_index import identifiers_in
from p2pledger.fhir.code_tables import tag_labels
from p2pledger.fhir.inheritance import RecordLinks
from p2pledger.fhir.sensitivity import has_only_unknown_labels
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.authoriser import Authoriser, Verdict
from p2pledger.gateway.disclosure.gate import Opened, Page
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.prediction import Prediction
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NEEDS_PATIENT, NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.files.binary import BinaryFile
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import DIRECTORY, supports_search
from p2pledger.gateway.search.paging import PAGE, WHOLE, Parameters, Slice
from p2pledger.gateway.search.references import name_of, referred_to
from p2pledger.gateway.sources.directory import UNKNOWN_LABELS, DirectoryRecords, DirectoryResults
from p2pledger.gateway.sources.locator import Location, Locator
from p2pledger.gateway.sources.source import MERGED_NOT_COVERED
from p2pledger.gateway.upstream.charts import ChartRecord, in_charts, in_search_order, patient_records, read_if_exists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream, UpstreamResult
from p2pledger.gateway.upstream.downloads import FileDownload
from p2pledger.gateway.upstream.files import FileRecords, FileSearch
from p2pledger.http.errors import RequestError

_PATIENTS_AT_ONCE = 16
_LOCATED = frozenset({"Binary", *DIRECTORY})
"""The types whose records do not name their patient, and are found through the records that refer to them."""


@dataclass(frozen=True, slots=True)
class _Match:
    """A record that the chain should allow."""

    key: str
    item: ExtractedResource
    patient: str
    place: int
    """The record's position in the prediction for its patient."""


P = TypeVar("P", _Match, ChartRecord)
V = TypeVar("V", _Match, GrantedRecord)


@dataclass(frozen=True, slots=True)
class Preview:
    """The records that a reader would be allowed to see. A preview alone never permits showing them."""

    items: Sequence[ExtractedResource] = ()
    warnings: Sequence[str] = ()


@dataclass(frozen=True, slots=True)
class OverlayReader:
    """Serves the upstream server's records as far as consents allow. All methods raise RequestError."""

    upstream: Upstream
    authoriser: Authoriser
    locator: Locator = field(default_factory=Locator)

    @property
    def directory(self) -> DirectoryRecords:
        """The records that belong to no patient."""
        return DirectoryRecords(self.upstream, self.authoriser.labeller)

    # By id

    async def read(self, query: RecordQuery, *path: str) -> Page:
        """Return a resource or one version of it. Raise NOT_FOUND whether it is hidden or does not exist."""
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
        return await self._read(query, requester, [item])

    async def history(self, query: RecordQuery, *path: str) -> Page:
        """Return the versions that the reader may see. Raise as `read` does."""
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

    async def _read(self, query: RecordQuery, requester: Requester | None, items: Sequence[ExtractedResource]) -> Page:
        """Return the versions of a record that the reader may see, provided that all are about one patient."""
        records = await in_charts(self.upstream, items)
        owners = {one.patient for one in records}.union(*map(self.upstream.owners, items))
        patient = min(owners, default="")
        is_theirs = len(owners) == 1 and query.is_about(patient)
        eligible = (await self._eligible(query, requester, records)).items if is_theirs else ()
        if not eligible:
            await self.authoriser.not_found(requester, items[0].resource_type)
        if requester is None:
            own = _with_unique_keys((await self._own_grant(patient)).for_records(eligible, patient))
            return self._remember_targets(query, gate.select_granted(query, own))
        prediction = await self.authoriser.predict_by_id(query, requester, patient, eligible)

        async def open_page(wanted: Sequence[_Match], _: Sequence[_Match]) -> Opened:
            return (await self._decide_and_open(query, prediction, patient, wanted, wanted))[0]

        return self._remember_targets(
            query,
            _require_records(
                await gate.select(query, _with_unique_keys(_matches(prediction, patient)), WHOLE, open_page)
            ),
        )

    async def _file(self, query: RecordQuery, requester: Requester | None, file: BinaryFile) -> Page:
        """Return a Binary if the consents allow every record that points to it, and log an access to those."""
        binary = file.item
        location = self.locator.find(query, name_of(binary))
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

    async def resolve_identifier(self, query: RecordQuery, identifier: str) -> str | None:
        """Resolve an identifier with both the patient index and the upstream server, if that supports the search."""
        people = self.authoriser.directory
        ids = {value for system, value in await people.identifiers(identifier) if system == people.people}
        if supports_search(await self.upstream.capabilities(), "Patient", "identifier"):
            found = (await self.upstream.find(("Patient",), [("identifier", identifier)])).items
            ids |= {str(one.resource.get("id")) for one in found if _has_identifier(one, identifier)}
        return ids.pop() if len(ids) == 1 else None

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
        requester, warnings = await self.authoriser.requester(query), list[str]()
        others = await self.authoriser.merged(query, requester, patient)
        if fetched is not None or tuple(resource_types) == ("Patient",):
            others = ()
        elif others and query.caller.patient is not None:  # A merge must not widen a token that names one patient.
            others, warnings = (), [MERGED_NOT_COVERED]

        async def find(owner: str) -> Sequence[ExtractedResource]:
            records, incomplete = await patient_records(self.upstream, resource_types, owner, parameters, fetched)
            eligible = await self._eligible(query, requester, records)
            warnings.extend((*incomplete, *eligible.warnings))
            return eligible.items

        if requester is None:
            grant = await self._own_grant(patient)
            if not query.is_about(patient):
                await self._refuse_unknown(query)
            page = gate.select_granted(query, grant.for_records(await find(patient), patient), part, [grant])
            return self._remember_targets(query, page).with_warnings(warnings)
        charts = {patient: await self._search_and_predict(query, requester, patient, resource_types[0], find)}
        for other in others:
            if await self.is_open(query, other, resource_types[0]):
                charts[other] = await self._search_and_predict(query, requester, other, resource_types[0], find)
        matches = [one for owner, prediction in charts.items() for one in _matches(prediction, owner)]
        asked, results = (*resource_types, *parameters), tuple(one.key for one in matches)
        if await self.authoriser.has_new_links(query, requester, patient, asked, results):
            return await self.search(query, resource_types, patient, parameters, part, fetched)
        if len(charts) > 1:
            matches, unsorted = in_search_order(matches, resource_types, parameters)
            warnings += unsorted
        page = await gate.select(query, part.ranked(matches), part, partial(self._open_charts, query, charts))
        return self._remember_targets(query, page).with_warnings(
            [*warnings, *(text for one in charts.values() for text in one.warnings)]
        )

    async def _search_and_predict(
        self,
        query: RecordQuery,
        requester: Requester,
        patient: str,
        kind: str,
        find: Callable[[str], Awaitable[Sequence[ExtractedResource]]],
    ) -> Prediction:
        """Search one chart and predict what the reader may see.

        For a closed chart, log the denial and refuse instead.
        """
        chart = await self.authoriser.chart(query, requester, patient, kind)
        if chart is None:
            await self._refuse_unknown(query)
        with self.authoriser.accesses.preparing(requester, chart.pid):
            if await chart.is_open_by_policies(requester):
                return await self.authoriser.predict(chart, requester, patient, await find(patient))
        await self.authoriser.decide(query, patient, chart.nothing(requester), ())
        await self.authoriser.refuse_chart(query)

    async def _refuse_unknown(self, query: RecordQuery) -> NoReturn:
        await self.authoriser.timing.wait()
        await self.authoriser.refuse_chart(query)

    async def _open_charts(
        self, query: RecordQuery, charts: Mapping[str, Prediction], wanted: Sequence[_Match], counted: Sequence[_Match]
    ) -> Opened:
        """Have the chain decide on each chart's share of the page. A bare total is logged as an access to all."""
        parts, on_page, in_total = list[Opened](), _by_patient(wanted), _by_patient(counted)
        for patient, prediction in charts.items():
            shown = on_page.get(patient, [])
            opened, verdict = await self._decide_and_open(
                query, prediction, patient, shown or in_total.get(patient, []), shown
            )
            if verdict.is_refusal:  # An empty list would mislead the reader.
                await self.authoriser.refuse_chart(query)
            parts.append(opened)
        return _combine(parts)

    # Across charts

    async def across_charts(self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice) -> Page:
        """Search without a patient, for example by name. The patients on the page or in the total get a log entry.

        Hidden matches are left out and are not logged as denials, or one search for a common name would fill the logs
        of unrelated patients and use up the reader's quota of denials.
        """
        requester = await self.authoriser.requester(query)
        if requester is None or query.named_purpose == "BTG":
            raise RequestError(NEEDS_PATIENT)  # Breaking the glass is for one patient, not for everybody who matches.
        found = await self.upstream.find((resource_type,), parameters)
        if any(item.resource_type != resource_type for item in found.items):
            raise RequestError(WRONG_PATIENT)
        charts, warnings = dict[str, Prediction](), list(found.warnings)
        for patient, own in _by_patient(await in_charts(self.upstream, found.items)).items():
            eligible = await self._eligible(query, requester, own)
            warnings += eligible.warnings
            if (prediction := await self._prediction(query, requester, patient, eligible.items)) is not None:
                charts[patient] = prediction
                warnings += prediction.warnings
        by_key = {one.key: one for owner, prediction in charts.items() for one in _matches(prediction, owner)}
        matches = [by_key[key] for key in map(name_of, found.items) if key in by_key]

        async def open_page(wanted: Sequence[_Match], counted: Sequence[_Match]) -> Opened:
            return await self._open_each(
                query, charts, [*wanted, *_counted_but_not_shown(counted, wanted, part)], wanted
            )

        page = self._remember_targets(query, await gate.select(query, matches, part, open_page))
        may_tell_total = not _is_long_list_of_patients(matches)
        return replace(page.with_warnings(warnings), may_tell_total=may_tell_total, spans_charts=True)

    async def _open_each(
        self, query: RecordQuery, charts: Mapping[str, Prediction], asked: Sequence[_Match], wanted: Sequence[_Match]
    ) -> Opened:
        """Have the chain decide on each patient's records, several patients at a time."""
        parts, limit, on_page = list[Opened](), trio.Semaphore(_PATIENTS_AT_ONCE), {one.key for one in wanted}

        async def decide(patient: str, own: Sequence[_Match]) -> None:
            async with limit:
                prediction, left = await self._predict_after_links(query, charts[patient], own)
                shown = [one for one in left if one.key in on_page]
                opened, verdict = (
                    await self._decide_and_open(query, prediction, patient, left, shown) if left else (Opened(), None)
                )
            allowed = {one.key for one in left if verdict is not None and one.place in verdict.places}
            refused = {one.key for one in own} - allowed - on_page
            parts.append(replace(opened, refused=refused) if allowed else Opened(refused=refused))

        if not asked:
            await self.authoriser.timing.wait()
        async with trio.open_nursery() as nursery:
            for patient, own in _by_patient(asked).items():
                nursery.start_soon(decide, patient, own)
        return _combine(parts)

    async def _predict_after_links(
        self, query: RecordQuery, prediction: Prediction, matches: Sequence[_Match]
    ) -> tuple[Prediction, Sequence[_Match]]:
        """Follow the patient's links. If there are any, predict again, because a duplicate's objections apply too."""
        patient, requester = matches[0].patient, prediction.requester
        if not await self.authoriser.merged(query, requester, patient):
            return prediction, matches
        again = await self._prediction(query, requester, patient, [one.item for one in matches])
        return (prediction, ()) if again is None else (again, _matches(again, patient))

    # In the directory

    async def search_directory(
        self, query: RecordQuery, resource_type: str, parameters: Parameters, part: Slice
    ) -> Page:
        """Search the directory. Only a search by `_id` alone finds labelled records, as a read does."""
        await self._require_staff_or_patient(query)
        found = await self.directory.search(resource_type, parameters)
        records = (
            await self._grant_directory_records(query, found)
            if [name for name, _ in parameters] == ["_id"]
            else found.public
        )
        shown = {one.key for one in records}
        tags = tag_labels(self.authoriser.labeller.policy.tables)
        hidden = (one for one in found.labelled if name_of(one) not in shown)
        is_cut = any(has_only_unknown_labels(one.resource, tags) for one in hidden)
        warnings = (*found.warnings, *([UNKNOWN_LABELS] if is_cut else []))
        return gate.select_granted(query, records, part).with_warnings(warnings)

    async def referenced(
        self, query: RecordQuery, referrers: Sequence[GrantedRecord], resource_type: str, ids: Collection[str]
    ) -> Page:
        """Return the directory records with these ids, which the reader's records refer to."""
        return await self.directory.referenced(query, referrers, resource_type, ids)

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
        location, target = self.locator.find(query, name_of(item)), (item.resource_type, item.resource.get("id"))
        found = [] if location is None else await read_if_exists(self.upstream, location.referrer)
        found += await self.directory.prescriptions(item)
        found = [one for one in found if target in referred_to(one, self.upstream.base)]
        charts = _by_patient(await in_charts(self.upstream, found))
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
        records = [one for one in await in_charts(self.upstream, items) if one.patient == patient]
        eligible = await self._eligible(query, requester, records)
        allowed = await self.by_consents(query, requester, patient, eligible.items)
        return Preview(allowed.items, (*eligible.warnings, *allowed.warnings))

    async def by_consents(
        self, query: RecordQuery, requester: Requester | None, patient: str, items: Sequence[ExtractedResource]
    ) -> Preview:
        """Return what `preview` does, but apply only the patient's consents, without scopes, limits or dependencies."""
        if requester is None:
            return Preview(items if query.is_about(patient) else ())
        prediction = await self._prediction(query, requester, patient, items)
        return Preview() if prediction is None else Preview(prediction.items, prediction.warnings)

    async def is_open(self, query: RecordQuery, patient: str, resource_type: str) -> bool:
        """Return whether a search of this chart would be answered."""
        requester = await self.authoriser.requester(query)
        if requester is None or not query.is_about(patient):
            return query.is_about(patient)
        chart = await self.authoriser.chart(query, requester, patient, resource_type)
        return chart is not None and await chart.is_open_by_policies(requester)

    async def _prediction(
        self, query: RecordQuery, requester: Requester, patient: str, items: Sequence[ExtractedResource]
    ) -> Prediction | None:
        """Return what the chain should allow of these records, or None if the chart is closed to the reader."""
        chart = await self.authoriser.chart(query, requester, patient, items[0].resource_type) if items else None
        if chart is None or not chart.is_open_to(requester):
            return None
        return await self.authoriser.predict(chart, requester, patient, items)

    async def _eligible(
        self, query: RecordQuery, requester: Requester | None, records: Sequence[ChartRecord]
    ) -> Preview:
        """Return those of one patient's records that lie within the reader's limits, and depend on nothing hidden."""
        records = gate.within_limits(query, records)
        needed = {name_of(item): ChartRecord(item, one.patient) for one in records for item in one.depends_on}
        if not needed:
            return Preview([one.item for one in records])
        covered = [one.item for one in gate.within_limits(query, [*needed.values()])]
        allowed = await self.by_consents(query, requester, records[0].patient, covered)
        visible = set(map(name_of, allowed.items))
        return Preview([one.item for one in records if visible >= {*map(name_of, one.depends_on)}], allowed.warnings)

    # Granting

    async def _own_grant(self, patient: str) -> Grant:
        """Return the grant for a patient's own token, which needs no decision by the chain."""
        return Grant(Basis.OWN_CHART, await self.authoriser.directory.pid(patient))

    async def _decide_and_open(
        self,
        query: RecordQuery,
        prediction: Prediction,
        patient: str,
        asked: Sequence[_Match],
        shown: Sequence[_Match],
    ) -> tuple[Opened, Verdict]:
        """Ask the chain about some of a chart's records, and open those among `shown` that it allows."""
        verdict = await self.authoriser.decide(query, patient, prediction, [one.place for one in asked])
        allowed = [one for one in shown if one.place in verdict.places]
        records = verdict.grant.for_records([one.item for one in allowed], patient, [one.key for one in allowed])
        return Opened(records, [verdict.grant]), verdict

    def _remember_targets(self, query: RecordQuery, page: Page) -> Page:
        """Remember the files and directory records that a page refers to, so that the reader can then read them."""
        targets = {name: one for one in page.records for name in one.item.derived(_located_targets)}
        for name, one in targets.items():
            self.locator.note(query, name, Location(one.patient or "", name_of(one.item)))
        return page


def _located_targets(item: ExtractedResource) -> tuple[str, ...]:
    return tuple(f"{kind}/{name}" for kind, name in item.derived(RecordLinks.of).references if kind in _LOCATED)


def _covers_file(query: RecordQuery, binary: ExtractedResource, found: FileRecords) -> bool:
    """Return whether the reader's scopes and role limits cover a file, and at least one record that points to it."""
    file, *records = (ChartRecord(item, found.patient) for item in (binary, *found.items))
    return bool(gate.within_limits(query, [file]) and gate.within_limits(query, records))


def _matches(prediction: Prediction, patient: str) -> list[_Match]:
    return [_Match(name_of(item), item, patient, place) for place, item in enumerate(prediction.items)]


def _with_unique_keys(versions: Sequence[V]) -> list[V]:
    """Give each version of a record a unique key."""
    return [replace(one, key=f"{one.key}/{number}") for number, one in enumerate(versions)]


def _require_records(page: Page) -> Page:
    if not page.records:
        raise RequestError(NOT_FOUND)
    return page


def _combine(parts: Sequence[Opened]) -> Opened:
    return Opened(
        [record for one in parts for record in one.records],
        [grant for one in parts for grant in one.grants],
        [key for one in parts for key in one.refused],
    )


def _counted_but_not_shown(counted: Sequence[_Match], wanted: Sequence[_Match], part: Slice) -> list[_Match]:
    """Return the matches of the patients who are not on the page, but whose log must have the search all the same.

    A total tells whether a record matches the filters, so repeated counts can read its values. A long list of Patient
    resources gets no total, or a search for a common name would write to the logs of all who have that name. It still
    tells that the list is long, and whether another page follows, so the matches that decide this are logged.
    """
    logged = list(counted) if part.order is None else []
    if _is_long_list_of_patients(counted):
        following = replace(part, start=part.start + (part.count or 0), count=1)
        logged = [*logged[: PAGE + 1], *following.of(counted, lambda one: one.key)]
    on_page = {one.patient for one in wanted}
    return list({one.key: one for one in logged if one.patient not in on_page}.values())


def _is_long_list_of_patients(matches: Sequence[_Match]) -> bool:
    return len(matches) > PAGE and matches[0].item.resource_type == "Patient"


def _by_patient(records: Sequence[P]) -> dict[str, list[P]]:
    found: dict[str, list[P]] = {}
    for one in records:
        found.setdefault(one.patient, []).append(one)
    return found


def _has_identifier(item: ExtractedResource, token: str) -> bool:
    """Return whether the item is a Patient with this identifier: `VALUE` or `SYSTEM|VALUE`."""
    wanted_system, bar, wanted = token.rpartition("|")
    names = identifiers_in([item.resource]) if item.resource_type == "Patient" else []
    return any(value == wanted and (not bar or system == wanted_system) for system, value in names)
