"""Read from the upstream server: fetch the records, check them against consents, and answer once the chain has decided.

A hidden record looks like one that does not exist. The answer is the same, and the gateway makes the same requests to
the custodian service and waits as long, except where a decision needs further records from the upstream server.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field, replace

import trio

from p2pledger.custodian.service.patient_index import identifiers_in
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.responses.bundles import PAGE, remarks_of
from p2pledger.gateway.disclosure.break_glass import refusal, requester_for
from p2pledger.gateway.disclosure.coalescing import SharedAccesses
from p2pledger.gateway.disclosure.decisions import AccessOutcome, Decisions
from p2pledger.gateway.disclosure.leases.lookups import LeaseLookups
from p2pledger.gateway.disclosure.leases.open_leases import Visit
from p2pledger.gateway.disclosure.query import WHOLE, RecordQuery, Slice, Visible, name_of
from p2pledger.gateway.disclosure.selection import ChartSelection, PatientChart, decidable, deciding_consents
from p2pledger.gateway.disclosure.timing import DecisionTiming
from p2pledger.gateway.errors import NEEDS_PATIENT, NOT_FOUND, STRANGERS
from p2pledger.gateway.labels.handles import is_plain
from p2pledger.gateway.labels.lookup import Labeller
from p2pledger.gateway.people.member_directory import MemberDirectory, Practitioner
from p2pledger.gateway.precheck.chart import Chart
from p2pledger.gateway.precheck.requester import Requester
from p2pledger.gateway.r4 import OVERLAY, finds
from p2pledger.gateway.requests import NOBODY
from p2pledger.gateway.upstream.charts import BinaryDocuments, ChartRecord, in_charts, in_search_order, patient_records
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, Upstream, UpstreamResult
from p2pledger.http.errors import RequestError
from p2pledger.records.chart_index import ChartIndex

MERGED_NOT_COVERED = "This patient is merged with another Patient, whose records this token does not cover."
_PATIENTS_AT_ONCE = 16
_ACCESS_MS = 60_000
"""An access lasts only as long as its answer needs."""


@dataclass(frozen=True, slots=True)
class OverlayReading:
    """Serves the upstream server's records as far as consents allow."""

    upstream: Upstream
    directory: MemberDirectory
    decisions: Decisions
    labeller: Labeller
    accesses: SharedAccesses
    pace: DecisionTiming = field(default_factory=DecisionTiming)
    documents: BinaryDocuments = field(default_factory=BinaryDocuments)
    leased: LeaseLookups | None = None

    async def read(self, query: RecordQuery, *path: str) -> Visible:
        """Return a resource or one version of it. Raises NOT_FOUND whether it is hidden or does not exist."""
        resource_type = path[0]
        member = await self._member(query, resource_type)
        is_shared = OVERLAY.types[resource_type].source == "directory"
        try:
            item = await self.upstream.read(*path)
        except RequestError as failure:
            if failure.fault in (NOT_FOUND, FORBIDDEN_UPSTREAM) and not is_shared:
                await self._chart_of(member, None, resource_type)
            raise
        if item.resource_type != resource_type:
            raise RequestError(STRANGERS)
        if is_shared:
            if not query.caller.scopes.show(item.resource):
                raise RequestError(NOT_FOUND)
            return Visible((item,), 1)
        if resource_type == "Binary":
            return await self._binary(query, member, item)
        return await self._of_owner(query, member, [item])

    async def _binary(self, query: RecordQuery, member: Practitioner | None, binary: ExtractedResource) -> Visible:
        """Return a Binary if the reader may see every document that points to it, and log an access to those."""
        documents = await self.documents.of(self.upstream, binary)
        if not documents or not query.caller.scopes.show(binary.resource):
            await self._chart_of(member, None, "DocumentReference")
        shown = await self._of_owner(query, member, documents)
        if len(shown.items) < len(documents):
            raise RequestError(NOT_FOUND)
        query.trail.opened_with(documents[0], binary)
        return Visible((binary,), 1, shown.is_journalled)

    async def history(self, query: RecordQuery, *path: str) -> Visible:
        """Return the versions that the reader may see. Raises as `read` does."""
        member = await self._member(query, path[0])
        try:
            items = await self.upstream.search((*path, "_history"))
        except RequestError as failure:
            if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM):
                raise
            items = []
        if not items:
            await self._chart_of(member, None, path[0])
        return await self._of_owner(query, member, items)

    async def _of_owner(
        self, query: RecordQuery, member: Practitioner | None, items: Sequence[ExtractedResource]
    ) -> Visible:
        """Return the records that the reader may see. Raises NOT_FOUND if there are none, or if patients are mixed."""
        self.documents.note(self.upstream, items)
        records, kind = await in_charts(self.upstream, items), items[0].resource_type
        owners = {one.patient for one in records}.union(*map(self.upstream.owners, items))
        patient = next(iter(owners), "")
        items = (await self._eligible(query, member, records)).items if len(owners) == 1 else ()
        is_theirs = bool(items) and len(owners) == 1 and query.is_about(patient)
        if member is None and is_theirs:
            _note_own(query, await self.directory.pid(patient), items)
            return Visible(tuple(items), len(items))
        visit = self._visit(query, member, patient) if is_theirs else None
        if visit is not None and (leased := await self._under_lease(query, visit, items)) is not None:
            return leased
        pid, chart = await self._chart_of(member, patient if is_theirs else None, kind)
        assert member is not None, "patients have no other chart"
        requester = requester_for(query, member, self.directory, _ACCESS_MS)
        items = [items[place] for place in decidable(chart, requester, items)]
        if not items:
            await self._chart_of(member, None, kind)
        with self.accesses.coming(requester, pid):
            lookup = await self.labeller.begin(patient, items, requester.purpose)
            # Refuse a record that its own labels hide before any lookup, which would take time and so reveal it.
            await self._planned(chart, requester, pid, items, lookup.own)
            if await self.directory.merged(patient):  # A link that is new brings a duplicate's objections.
                chart = await self.directory.chart(pid)
            chart, allowed, index = await self._planned(
                chart, requester, pid, items, await lookup.complete(range(len(items)))
            )
        selection = ChartSelection(chart, requester, index, allowed, frozenset(range(len(allowed))))
        return await self._read_selected(query, patient, selection)

    async def _under_lease(
        self, query: RecordQuery, visit: Visit, items: Sequence[ExtractedResource]
    ) -> Visible | None:
        """Return the records if there is a lease and they are visible, and otherwise None.

        Nobody is asked before the records are known to have been visible. A hidden record thus takes the same way as
        without a lease, on which it looks like a missing one.
        """
        assert self.leased is not None
        requester, handles, lease = (
            visit.requester,
            self.directory.handles,
            next(iter(self.leased.leases.of(visit)), None),
        )
        if lease is None or not handles.has(lease.request.pid) or not is_plain(lease.last_chart.all_consents):
            return None
        pid, known = lease.request.pid, lease.last_chart
        lookup = await self.labeller.begin(visit.patient, items, requester.purpose)
        predicted = known.predict(requester, handles.draft_index(pid, items, known.consents, lookup.own))
        if predicted.isdisjoint(decidable(known, requester, items)) or await self.directory.pid(visit.patient) != pid:
            return None
        await self.leased.merged(visit)
        selection = await (await self._chart(visit, pid, items[0].resource_type)).select(requester, lookup, WHOLE)
        return await self._read_selected(query, visit.patient, selection) if selection.items else None

    async def _read_selected(self, query: RecordQuery, patient: str, selection: ChartSelection) -> Visible:
        """Return the records of a read by id that the chain allows. Raises NOT_FOUND if there are none."""
        decided = await self._decided(query, patient, selection)
        shown = tuple(selection.shown(decided.places))
        if not shown:
            raise RequestError(NOT_FOUND)
        query.trail.opened(selection.index.pid, shown, decided.access_ids, is_journalled=decided.is_journalled)
        return Visible(shown, len(shown), decided.is_journalled)

    def _may_lease(self, query: RecordQuery) -> bool:
        """Return False for writes, exports and emergencies, and wherever leases are switched off."""
        is_eligible = query.may_lease and query.may_wait and query.named_purpose != "BTG"
        is_recorded = query.trail.origin is not None
        return is_eligible and is_recorded and self.leased is not None and self.leased.leases.length_ms > 0

    def _visit(self, query: RecordQuery, member: Practitioner | None, patient: str) -> Visit | None:
        """Return what identifies the leases that this request may use, or None if it may use none."""
        if member is None or not self._may_lease(query):
            return None
        return Visit(query.as_requester(member, _ACCESS_MS), patient, query.trail)

    async def _chart(self, visit: Visit | None, pid: bytes, resource_type: str) -> PatientChart:
        if visit is None or self.leased is None:
            return await PatientChart.of(self.directory, pid, resource_type)
        rules = await self.leased.leases.admitted(visit, pid, await self.leased.chart(visit, pid))
        return await PatientChart.for_lease(self.directory, pid, resource_type, rules)

    async def _merged(self, visit: Visit | None, patient: str) -> tuple[str, ...]:
        if visit is None or self.leased is None:
            return await self.directory.merged(patient)
        return await self.leased.merged(visit)

    async def _planned(
        self,
        chart: Chart,
        requester: Requester,
        pid: bytes,
        items: Sequence[ExtractedResource],
        labels: Sequence[Sequence[str]],
    ) -> tuple[Chart, list[ExtractedResource], ChartIndex]:
        """Return the judged chart and the records that should be allowed, or queue the denial and raise NOT_FOUND."""
        index = await self.directory.index(pid, items, deciding_consents(chart, requester), labels)
        chart = await chart.judged(requester, index)
        allowed = sorted(chart.predict(requester, index))
        if not allowed:
            await self.decisions.later(requester, chart.plan(requester, index))
            await self.pace.wait()
            raise RequestError(NOT_FOUND)
        return chart, [items[place] for place in allowed], index.at(allowed)

    async def _chart_of(
        self, member: Practitioner | None, patient: str | None, resource_type: str
    ) -> tuple[bytes, Chart]:
        """Return the patient's pid and consents. Raises NOT_FOUND if the patient is None or unknown.

        Before it raises, it asks the custodian service as often as it would for a hidden record.
        """
        if member is not None:
            pid, chart = await self.directory.chart_of(patient or NOBODY)
            if patient is not None and pid is not None:
                return pid, chart
            await self.directory.index_nothing(resource_type)
        await self.pace.wait()
        raise RequestError(NOT_FOUND)

    def _shown(self, query: RecordQuery, items: Sequence[ExtractedResource], part: Slice) -> Visible:
        """Apply only the token's scopes, as for the directory or a patient's own chart."""
        return part.page([item for item in items if query.caller.scopes.show(item.resource)])

    async def _eligible(
        self, query: RecordQuery, member: Practitioner | None, records: Sequence[ChartRecord]
    ) -> Visible:
        """Return those of one patient's records that the scopes cover, and that depend on nothing hidden."""
        needed = self._shown(query, [*{name_of(x): x for one in records for x in one.depends_on}.values()], WHOLE)
        if needed.items and member is not None:
            needed = await self.preview(query, member, records[0].patient, needed.items)
        visible = set(map(name_of, needed.items))
        eligible = [one.item for one in records if visible.issuperset(map(name_of, one.depends_on))]
        return replace(self._shown(query, eligible, WHOLE), remarks=needed.remarks)

    async def preview(
        self, query: RecordQuery, member: Practitioner, patient: str, items: Sequence[ExtractedResource]
    ) -> Visible:
        """Return the records that the chain would allow, without asking it. They must not be shown on this basis."""
        return await self._predicted(query, member, patient, items[0].resource_type if items else None, items)

    async def _predicted(
        self,
        query: RecordQuery,
        member: Practitioner,
        patient: str,
        resource_type: str | None,
        items: Sequence[ExtractedResource],
    ) -> Visible:
        """Preview the results of a search for this type. Finding nothing costs as much as finding hidden records."""
        pid, requester = await self.directory.pid(patient), requester_for(query, member, self.directory, _ACCESS_MS)
        if pid is None or resource_type is None or not query.is_about(patient):
            return Visible((), 0)
        chart = await self._chart(self._visit(query, member, patient), pid, resource_type)
        if not chart.is_open_to(requester):
            return Visible((), 0)
        selection = await self._select(chart, requester, patient, items, WHOLE)
        return Visible(tuple(selection.shown(selection.page)), selection.total, remarks=selection.remarks)

    async def allowed_now(self, query: RecordQuery, patient: str, items: Sequence[ExtractedResource]) -> Visible:
        """Return those of a patient's records, which the chain has allowed earlier, that the reader may still see."""
        member = await self._member(query, "Patient")
        eligible = await self._eligible(query, member, await in_charts(self.upstream, items))
        shown = eligible if member is None else await self.preview(query, member, patient, eligible.items)
        return replace(shown, remarks=(*eligible.remarks, *shown.remarks))

    async def is_open(self, query: RecordQuery, patient: str, resource_type: str) -> bool:
        """Return whether a search of this chart would be answered, without asking the chain."""
        member = await self._member(query, "Patient")
        if member is None or not query.is_about(patient):
            return query.is_about(patient)
        pid, requester = await self.directory.pid(patient), requester_for(query, member, self.directory, _ACCESS_MS)
        visit = self._visit(query, member, patient)
        return pid is not None and await (await self._chart(visit, pid, resource_type)).is_open_by_policies(requester)

    async def require_reader(self, query: RecordQuery) -> None:
        """Raise RequestError unless the caller is a patient, or is on the staff list and has a usable purpose."""
        await self._member(query, "Patient")

    async def _select(
        self, chart: PatientChart, requester: Requester, patient: str, items: Sequence[ExtractedResource], part: Slice
    ) -> ChartSelection:
        return await chart.select(requester, await self.labeller.begin(patient, items, requester.purpose), part)

    async def named(self, query: RecordQuery, identifier: str) -> str | None:
        """Resolve an identifier with both the patient index and the upstream server, if that supports the search."""
        known = await self.directory.identifiers(identifier)
        ids = {value for system, value in known if system == self.directory.people}
        if finds(await self.upstream.stated(), "Patient", "identifier"):
            found = (await self.upstream.find(("Patient",), [("identifier", identifier)])).items
            ids |= {str(one.resource.get("id")) for one in found if _is_called(one, identifier)}
        return ids.pop() if len(ids) == 1 else None

    async def search(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
        fetched: UpstreamResult | None = None,
    ) -> Visible:
        """Search one patient's records, including those under the ids that the patient is merged with.

        An export fetches a chart in batches, and passes each as `fetched` in place of the search's results.
        """
        visit = self._visit(query, await self._member(query, resource_types[0]), patient)
        others = await self._merged(visit, patient) if query.is_about(patient) else ()
        if not others or fetched is not None or tuple(resource_types) == ("Patient",):
            return await self._search_chart(query, resource_types, patient, parameters, part, fetched)
        if query.caller.patient is not None:  # A merge must not widen a token that names one patient.
            shown = await self._search_chart(query, resource_types, patient, parameters, part)
            return replace(shown, remarks=(*shown.remarks, *remarks_of([MERGED_NOT_COVERED])))
        if not await self.is_open(query, patient, resource_types[0]):
            return await self._search_chart(query, resource_types, patient, parameters, part)
        charts = [patient, *[one for one in others if await self.is_open(query, one, resource_types[0])]]
        return await self._search_merged(query, resource_types, charts, parameters, part)

    async def _search_merged(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patients: Sequence[str],
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """Return one page of several charts. Each record is decided, and logged, under its own patient's identity."""
        member = await self.directory.member(query.caller)
        fetched, visible, withheld = dict[str, UpstreamResult](), list[ChartRecord](), list[ExtractedResource]()
        for patient in patients:
            records, warnings = await patient_records(self.upstream, resource_types, patient, parameters)
            fetched[patient] = UpstreamResult([one.item for one in records], warnings)
            eligible = await self._eligible(query, member, records)
            predicted = await self._predicted(query, member, patient, resource_types[0], eligible.items)
            visible += [ChartRecord(item, patient) for item in predicted.items]
            withheld += (*eligible.remarks, *predicted.remarks)  # The decisions below may not meet the same failure.
        visible, remarks = in_search_order(visible, resource_types, parameters)
        if (ranking := part.ranking) is not None:
            visible = ranking.sorted(
                visible, lambda one: name_of(one.item), lambda one: ranking.rank(one.item.resource)
            )
        page, decisions = part.of(visible, lambda one: name_of(one.item)), list[Visible]()
        for patient, own in fetched.items():
            names = Slice(order=[name_of(one.item) for one in page if one.patient == patient])
            decisions.append(await self._search_chart(query, resource_types, patient, parameters, names, own))
        decided = {name_of(item): item for one in decisions for item in one.items}
        shown = [one for one in page if name_of(one.item) in decided]
        return Visible(
            tuple(decided[name_of(one.item)] for one in shown),
            len(visible) - len(page) + len(shown),
            any(one.is_journalled for one in decisions),
            remarks=(*remarks_of(remarks), *withheld, *(remark for one in decisions for remark in one.remarks)),
            order=tuple(name_of(one.item) for one in visible),
            patients=tuple(one.patient for one in shown),
        )

    async def _search_chart(
        self,
        query: RecordQuery,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
        fetched: UpstreamResult | None = None,
    ) -> Visible:
        """Search the records under one id. An unknown patient is refused like one who has not consented."""
        member = await self._member(query, resource_types[0])
        pid = await self.directory.pid(patient)
        if not query.is_about(patient) or (pid is None and member is not None):
            await self.pace.wait()
            raise refusal(query, member)
        if member is None or pid is None:
            items, remarks = await self._found(query, member, resource_types, patient, parameters, fetched)
            _note_own(query, pid, items)
            return replace(part.page(items), remarks=remarks)
        requester = requester_for(query, member, self.directory, _ACCESS_MS)
        with self.accesses.coming(requester, pid):
            chart = await self._chart(self._visit(query, member, patient), pid, resource_types[0])
            is_open = await chart.is_open_by_policies(requester)
            if is_open:
                items, remarks = await self._found(query, member, resource_types, patient, parameters, fetched)
                selection = await self._select(chart, requester, patient, part.ranked(items), part)
            else:
                selection = chart.nothing(requester)
        decided = await self._decided(query, patient, selection)
        # If the chain denies what the consents allow, as for a suspended reader, an empty list would mislead.
        if not is_open or (not decided.places and chart.rules.predict(requester, selection.index)):
            raise refusal(query, member)
        shown = selection.shown(decided.places)
        query.trail.opened(pid, shown, decided.access_ids, is_journalled=decided.is_journalled)
        total, remarks = selection.left(len(shown)), (*remarks, *selection.remarks)
        return Visible(tuple(shown), total, decided.is_journalled, remarks=remarks, order=selection.order)

    async def _found(
        self,
        query: RecordQuery,
        member: Practitioner | None,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        fetched: UpstreamResult | None = None,
    ) -> tuple[tuple[ExtractedResource, ...], tuple[ExtractedResource, ...]]:
        """Return a patient's eligible matches, before consents are applied to them, and the server's warnings."""
        records, warnings = await patient_records(self.upstream, resource_types, patient, parameters, fetched)
        self.documents.note(self.upstream, [one.item for one in records])
        eligible = await self._eligible(query, member, records)
        return eligible.items, (*remarks_of(warnings), *eligible.remarks)

    async def across_charts(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Search without a patient, for example by name. The patients on the page or in the total get a log entry.

        Hidden matches are left out and are not logged as denials, or one search for a common name would fill the logs
        of strangers and use up the reader's allowance of denials.
        """
        member = await self._member(query, resource_type)
        if member is None or query.named_purpose == "BTG":
            raise RequestError(NEEDS_PATIENT)  # Breaking the glass is for one patient, not for everybody who matches.
        found = await self.upstream.find((resource_type,), parameters)
        if any(item.resource_type != resource_type for item in found.items):
            raise RequestError(STRANGERS)
        self.documents.note(self.upstream, found.items)
        records, allowed, remarks = await in_charts(self.upstream, found.items), set[str](), remarks_of(found.warnings)
        for patient, own in _by_patient(records).items():
            eligible = await self._eligible(query, member, own)
            predicted = await self.preview(query, member, patient, eligible.items)
            allowed.update(map(name_of, predicted.items))
            remarks += (*eligible.remarks, *predicted.remarks)
        visible = [one for one in records if name_of(one.item) in allowed]
        page = part.of(visible, lambda one: name_of(one.item))
        asked = [*page, *_only_counted(visible, page, part)]
        decisions = await self._decide_each(query, member, asked)
        decided = {name_of(item) for one in decisions for item in one.items}
        shown = [one for one in page if name_of(one.item) in decided]
        return Visible(
            tuple(one.item for one in shown),
            len(visible) - sum(name_of(one.item) not in decided for one in asked),
            any(one.is_journalled for one in decisions),
            remarks=remarks,
            order=tuple(name_of(one.item) for one in visible),
            patients=tuple(one.patient for one in shown),
            may_tell_total=not _is_long_list_of_patients(visible),
        )

    async def _decide_each(
        self, query: RecordQuery, member: Practitioner, records: Sequence[ChartRecord]
    ) -> list[Visible]:
        """Have the chain decide on each patient's records, several patients at a time."""
        decisions, limit = list[Visible](), trio.Semaphore(_PATIENTS_AT_ONCE)

        async def decide(own: Sequence[ChartRecord]) -> None:
            async with limit:
                try:
                    decisions.append(await self._of_owner(query, member, [one.item for one in own]))
                except RequestError as failure:
                    if failure.fault is not NOT_FOUND:  # The consent has just been withdrawn.
                        raise

        if not records:
            await self.pace.wait()
        async with trio.open_nursery() as nursery:
            for own in _by_patient(records).values():
                nursery.start_soon(decide, own)
        return decisions

    async def shared(
        self, query: RecordQuery, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """Search the directory, whose records belong to no patient."""
        await self._member(query, resource_type)
        found = await self.upstream.find((resource_type,), parameters)
        if any(item.resource_type != resource_type for item in found.items):
            raise RequestError(STRANGERS)
        return replace(self._shown(query, found.items, part), remarks=remarks_of(found.warnings))

    async def _member(self, query: RecordQuery, resource_type: str) -> Practitioner | None:
        """Return the staff member, or None if the caller is a patient. Raises RequestError for an unusable purpose.

        The purpose is checked first, because a later refusal would reveal that the record exists.
        """
        if query.caller.is_patient:
            return None
        member = await self.directory.member(query.caller)
        if OVERLAY.types[resource_type].source != "directory":
            requester_for(query, member, self.directory, _ACCESS_MS)
        return member

    async def _decided(self, query: RecordQuery, patient: str, selection: ChartSelection) -> AccessOutcome:
        """Cover the records with leases if possible, and otherwise have the chain decide on this answer."""
        requester, chart, query.trail.purpose = selection.requester, selection.rules, selection.requester.purpose
        if self.leased is not None and self._may_lease(query):
            leased = await self.leased.leases.cover(Visit(requester, patient, query.trail), chart, selection.index)
            if leased is not None:
                return leased
        began = trio.current_time()
        decided = await self.accesses.on(requester, chart, selection.asked, may_wait=query.may_wait)
        self.pace.took(trio.current_time() - began)
        return decided


def _only_counted(visible: Sequence[ChartRecord], page: Sequence[ChartRecord], part: Slice) -> list[ChartRecord]:
    """Return the matches of the patients who are not on the page, but whose log must have the search all the same.

    A total tells whether a record matches the filters, so repeated counts can read its values. A long list of Patient
    resources gets no total, or a search for a common name would write to the logs of all who have that name. It still
    tells that the list is long, and whether another page follows, so the matches that decide this are logged.
    """
    counted = list(visible) if part.order is None else []
    if _is_long_list_of_patients(visible):
        following = replace(part, start=part.start + (part.count or 0), count=1)
        counted = [*counted[: PAGE + 1], *following.of(visible, lambda one: name_of(one.item))]
    on_page = {one.patient for one in page}
    return list({name_of(one.item): one for one in counted if one.patient not in on_page}.values())


def _is_long_list_of_patients(visible: Sequence[ChartRecord]) -> bool:
    return len(visible) > PAGE and visible[0].item.resource_type == "Patient"


def _note_own(query: RecordQuery, pid: bytes | None, items: Sequence[ExtractedResource]) -> None:
    """Note that a patient's application has opened their own records, which needs no decision by the chain."""
    if pid is not None:
        query.trail.opened(pid, items)


def _by_patient(records: Sequence[ChartRecord]) -> dict[str, list[ChartRecord]]:
    found: dict[str, list[ChartRecord]] = {}
    for one in records:
        found.setdefault(one.patient, []).append(one)
    return found


def _is_called(item: ExtractedResource, token: str) -> bool:
    """Return whether the item is a Patient with this identifier: `VALUE` or `SYSTEM|VALUE`."""
    wanted_system, bar, wanted = token.rpartition("|")
    names = identifiers_in([item.resource]) if item.resource_type == "Patient" else []
    return any(value == wanted and (not bar or system == wanted_system) for system, value in names)
