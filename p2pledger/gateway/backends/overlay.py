"""Reading from the server behind: it is asked, what came is judged, the chain decides, and then the answer leaves.

What a caller may not see looks like what is not there, in the answer and in what it takes: as many questions go to the
server behind, to the office and to the chain before the answer.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field

import trio

from p2pledger.custodian.service.patient_index import identifiers_in
from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.access.break_glass import refusal, requester
from p2pledger.gateway.access.chart_labels import Labeller
from p2pledger.gateway.access.coalescing import Asked, SharedAccesses
from p2pledger.gateway.access.decisions import AccessOutcome, Decisions
from p2pledger.gateway.access.member_directory import FrontDesk, Practitioner
from p2pledger.gateway.access.precheck import Chart, Requester
from p2pledger.gateway.access.query import Enquiry, Slice, Visible
from p2pledger.gateway.access.timing import DecisionPace
from p2pledger.gateway.access.visible import PatientChart, decidable, deciding_consents
from p2pledger.gateway.http.errors import NOT_FOUND, STRANGERS, Ended
from p2pledger.gateway.r4 import OVERLAY, finds
from p2pledger.gateway.requests import NOBODY
from p2pledger.gateway.upstream import FORBIDDEN_UPSTREAM, Upstream

_ACCESS_MS = 60_000
"""An access lasts no longer than its answer needs."""


@dataclass(frozen=True, slots=True)
class OverlayReading:
    """The house's records, as others may see them."""

    upstream: Upstream
    desk: FrontDesk
    decisions: Decisions
    labeller: Labeller
    accesses: SharedAccesses
    pace: DecisionPace = field(default_factory=DecisionPace)

    async def read(self, enquiry: Enquiry, *path: str) -> Visible:
        """A resource or a version of it. Raises NOT_FOUND alike for what is hidden and for what is not there."""
        resource_type = path[0]
        member = await self._member(enquiry, resource_type)
        is_shared = OVERLAY.types[resource_type].source == "directory"
        try:
            item = await self.upstream.read(*path)
        except Ended as ended:
            if ended.fault in (NOT_FOUND, FORBIDDEN_UPSTREAM) and not is_shared:
                await self._chart_of(member, None, resource_type)
            raise
        if item.resource_type != resource_type:
            raise Ended(STRANGERS)
        if is_shared:
            if not enquiry.caller.scopes.show(item.resource):
                raise Ended(NOT_FOUND)
            return Visible((item,), 1)
        return await self._of_owner(enquiry, member, [item])

    async def history(self, enquiry: Enquiry, *path: str) -> Visible:
        """All versions that may be seen; raises as `read` does."""
        member = await self._member(enquiry, path[0])
        try:
            items = await self.upstream.search((*path, "_history"))
        except Ended as ended:
            if ended.fault is not NOT_FOUND:
                raise
            items = []
        if not items:
            await self._chart_of(member, None, path[0])
        return await self._of_owner(enquiry, member, items)

    async def _of_owner(
        self, enquiry: Enquiry, member: Practitioner | None, items: Sequence[ExtractedResource]
    ) -> Visible:
        """Of one patient, whom the records name."""
        owners, kind = frozenset[str]().union(*map(self.upstream.owners, items)), items[0].resource_type
        patient = next(iter(owners), "")
        items = [item for item in items if enquiry.caller.scopes.show(item.resource)]
        is_theirs = bool(items) and len(owners) == 1 and enquiry.is_about(patient)
        if member is None and is_theirs:
            return Visible(tuple(items), len(items))
        pid, chart = await self._chart_of(member, patient if is_theirs else None, kind)
        assert member is not None, "patients have no other chart"
        asker = requester(enquiry, member, self.desk, _ACCESS_MS)
        items = [items[place] for place in decidable(chart, asker, items)]
        if not items:
            await self._chart_of(member, None, kind)
        with self.accesses.coming(asker, pid):
            lookup = await self.labeller.begin(patient, items, asker.purpose)
            # Refuse a record that its own labels hide before any lookup, which would take time and so reveal it.
            await self._planned(chart, asker, pid, items, lookup.own)
            asked = await self._planned(chart, asker, pid, items, await lookup.complete(range(len(items))))
        decided = await self._decided(enquiry, asker, chart, asked)
        shown = tuple(items[place] for place in sorted(decided.places))
        if not shown:
            raise Ended(NOT_FOUND)
        return Visible(shown, len(shown), decided.is_journalled)

    async def _planned(
        self,
        chart: Chart,
        asker: Requester,
        pid: bytes,
        items: Sequence[ExtractedResource],
        labels: Sequence[Sequence[str]],
    ) -> Asked:
        """Raises NOT_FOUND where nothing of it may be seen; the patient's log has that soon after the answer."""
        index = await self.desk.index(pid, items, deciding_consents(chart, asker), labels)
        requests = chart.plan(asker, index)
        if not any(one.is_foreseen for one in requests):
            await self.decisions.later(asker, requests)
            await self.pace.wait()
            raise Ended(NOT_FOUND)
        return Asked(index, requests)

    async def _chart_of(
        self, member: Practitioner | None, patient: str | None, resource_type: str
    ) -> tuple[bytes, Chart]:
        """The patient's pid, and what decides about the chart. Raises NOT_FOUND for nobody, and without a record.

        Then the office was asked as much as about a hidden one.
        """
        if member is not None:
            pid, chart = await self.desk.chart_of(patient or NOBODY)
            if patient is not None and pid is not None:
                return pid, chart
            await self.desk.index_nothing(resource_type)
        await self.pace.wait()
        raise Ended(NOT_FOUND)

    def _shown(self, enquiry: Enquiry, items: Sequence[ExtractedResource], part: Slice) -> Visible:
        """What needs no leave of the chain: a patient's own chart, which is no disclosure, and the directory."""
        items = [item for item in items if enquiry.caller.scopes.show(item.resource)]
        return Visible(tuple(part.of(items)), len(items))

    async def named(self, enquiry: Enquiry, identifier: str) -> str | None:
        """By the house's table and by the server behind, if that finds patients by identifiers; always by both."""
        known = await self.desk.identifiers(identifier)
        ids = {value for system, value in known if system == self.desk.people}
        if finds(await self.upstream.stated(), "Patient", "identifier"):
            found = await self.upstream.search(("Patient",), [("identifier", identifier)])
            ids |= {str(one.resource.get("id")) for one in found if _is_called(one, identifier)}
        return ids.pop() if len(ids) == 1 else None

    async def search(
        self,
        enquiry: Enquiry,
        resource_types: Sequence[str],
        patient: str,
        parameters: Sequence[tuple[str, str]],
        part: Slice,
    ) -> Visible:
        """A patient's records. Raises DENIED alike for who may see nothing of them, and for nobody's id."""
        member = await self._member(enquiry, resource_types[0])
        pid = await self.desk.pid(patient)
        if not enquiry.is_about(patient) or (pid is None and member is not None):
            await self.pace.wait()
            raise refusal(enquiry, member)
        if member is None or pid is None:
            return self._shown(enquiry, await self._found(resource_types, patient, parameters), part)
        asker = requester(enquiry, member, self.desk, _ACCESS_MS)
        with self.accesses.coming(asker, pid):
            chart = await PatientChart.of(self.desk, pid, resource_types[0])
            is_open = chart.is_open_to(asker)
            if is_open:
                items = await self._found(resource_types, patient, parameters)
                items = [item for item in items if enquiry.caller.scopes.show(item.resource)]
                selection = await chart.select(asker, await self.labeller.begin(patient, items, asker.purpose), part)
            else:
                selection = chart.nothing(asker)
        decided = await self._decided(enquiry, asker, chart.rules, selection.asked)
        if not is_open:
            raise refusal(enquiry, member)
        shown = selection.shown(decided.places)
        return Visible(tuple(shown), selection.left(len(shown)), decided.is_journalled, remarks=selection.remarks)

    async def _found(
        self, resource_types: Sequence[str], patient: str, parameters: Sequence[tuple[str, str]]
    ) -> list[ExtractedResource]:
        items = await self.upstream.chart(resource_types, patient, parameters)
        if any(self.upstream.owners(item) != {patient} or item.resource_type not in resource_types for item in items):
            raise Ended(STRANGERS)
        return items

    async def shared(
        self, enquiry: Enquiry, resource_type: str, parameters: Sequence[tuple[str, str]], part: Slice
    ) -> Visible:
        """What is about no patient."""
        await self._member(enquiry, resource_type)
        items = await self.upstream.search((resource_type,), parameters)
        if any(item.resource_type != resource_type for item in items):
            raise Ended(STRANGERS)
        return self._shown(enquiry, items, part)

    async def _member(self, enquiry: Enquiry, resource_type: str) -> Practitioner | None:
        """Who of the staff it is; None: the patient. Raises Ended for a purpose with which no chart can be read.

        Later, that answer would tell what is there from what is not.
        """
        if enquiry.caller.is_patient:
            return None
        member = await self.desk.member(enquiry.caller)
        if OVERLAY.types[resource_type].source != "directory":
            requester(enquiry, member, self.desk, _ACCESS_MS)
        return member

    async def _decided(self, enquiry: Enquiry, asker: Requester, chart: Chart, asked: Asked) -> AccessOutcome:
        began = trio.current_time()
        decided = await self.accesses.on(asker, chart, asked, may_wait=enquiry.may_wait)
        self.pace.took(trio.current_time() - began)
        return decided


def _is_called(item: ExtractedResource, token: str) -> bool:
    """Whether it is a patient with this identifier: `VALUE`, or `SYSTEM|VALUE`."""
    wanted_system, bar, wanted = token.rpartition("|")
    names = identifiers_in([item.resource]) if item.resource_type == "Patient" else []
    return any(value == wanted and (not bar or system == wanted_system) for system, value in names)
