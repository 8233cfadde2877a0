"""Apply the extra rules for writing a Patient resource, which says who a patient is and which records are theirs."""

import json
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, replace

import structlog

from p2pledger.gateway.disclosure.authoriser import ACCESS_MS
from p2pledger.gateway.disclosure.break_glass import requester_for
from p2pledger.gateway.disclosure.prediction import PatientChart
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.disclosure.trail import Change
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.people.enrolment import entry_of
from p2pledger.gateway.people.member_directory import MemberDirectory
from p2pledger.gateway.people.merge_links import MERGE_LINKS
from p2pledger.gateway.search.definitions import values_at
from p2pledger.gateway.search.references import target_of
from p2pledger.gateway.upstream.client import Upstream
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.health.fhir.subjects import UNKNOWN, subjects_inside
from p2pledger.primitives.errors import P2PLedgerError
from p2pledger.service.http.errors import Fault, RequestError

_NOBODY = bytes(16)
"""A dummy pid that no patient has, so only the default policy applies to it."""
_STAFF_ONLY = Fault(403, "forbidden", "Only staff can change a Patient. Creating one needs a token for all patients.")
_NOT_ENROLLING = Fault(405, "not-supported", "This gateway enrols no patients (overlay.enrol), so it creates none.")
_OTHERS_INSIDE = Fault(422, "invalid", "A new Patient cannot contain records about other patients.")
_LINK = Fault(
    422,
    "invalid",
    "A link of type replaces or replaced-by can be added only after 'p2pledger patient merge', and removed only after "
    "'p2pledger patient separate'.",
    element="Patient.link",
)
_log = structlog.get_logger()


@dataclass(frozen=True, slots=True)
class PatientWriter:
    """Checks writes of Patient resources, and enrols new patients."""

    upstream: Upstream
    directory: MemberDirectory

    async def check(self, query: RecordQuery, item: ExtractedResource, earlier: ExtractedResource | None) -> None:
        """Refuse the write unless the caller may replace `earlier` with this Patient, or create it if there is none."""
        caller, enrolment = query.caller, self.directory.enrolment
        if caller.is_patient or (earlier is None and caller.patient is not None):
            raise RequestError(_STAFF_ONLY)
        if earlier is None and enrolment is None:
            raise RequestError(_NOT_ENROLLING)
        if earlier is None and any(one.names - {UNKNOWN} for one in subjects_inside(item.resource)):
            raise RequestError(_OTHERS_INSIDE)
        await self._require_decided_links(item, earlier)
        if enrolment is not None:
            if earlier is not None and enrolment.unrecorded.of(name := str(earlier.resource.get("id"))):
                await enrolment.enrol(name)  # The write could remove the only trace of a duplicate.
            before = () if earlier is None else entry_of(earlier, self.upstream.base).identifiers
            added = [one for one in entry_of(item, self.upstream.base).identifiers if one not in before]
            await enrolment.enrol_by_identifiers(added)

    async def _require_decided_links(self, item: ExtractedResource, earlier: ExtractedResource | None) -> None:
        """Refuse a change of merge links, unless it repeats a merge or a separation that is already recorded.

        The gateway follows these links. A new one would show a patient somebody else's log, and removing one would lift
        a duplicate's objections.
        """
        before, after = set[str]() if earlier is None else self._merge_links(earlier), self._merge_links(item)
        if before == after:
            return
        merged = set[str]() if earlier is None else {*await self.directory.merged(str(earlier.resource.get("id")))}
        if not after - before <= merged or (before - after) & merged:
            raise RequestError(_LINK)

    def _merge_links(self, item: ExtractedResource) -> set[str]:
        """Return the id that each merge link names, or the link's whole text if it names no Patient of this server."""
        found = set[str]()
        for link in values_at(item.resource, ["link"]):
            if isinstance(link, Mapping) and link.get("type") in MERGE_LINKS:
                target = target_of(next(values_at(link, ["other", "reference"]), None), self.upstream.base)
                found.add(target[1] if target is not None and target[0] == "Patient" else json.dumps(link))
        return found

    async def is_free(self, query: RecordQuery, patient: str) -> bool:
        """Return whether the caller may create patients, and the upstream server has none with this id."""
        caller = query.caller
        if caller.is_patient or caller.patient is not None or not caller.scopes.cover("Patient", "c"):
            return False
        await self.directory.member(caller)
        try:
            await self.upstream.read("Patient", patient)
        except RequestError as failure:
            if failure.fault is not NOT_FOUND:
                raise
            return True
        return False

    async def can_read_new(self, query: RecordQuery) -> bool:
        """Return whether the default policy lets the caller read a patient who has no consents yet."""
        requester = requester_for(query, await self.directory.member(query.caller), self.directory, ACCESS_MS)
        return (await PatientChart.of(self.directory, _NOBODY, "Patient")).is_open_to(requester)

    async def enrol(self, query: RecordQuery, patient: str, created: Sequence[Change]) -> None:
        """Enrol a patient who has just been written, and log the records that were created with her.

        An error would make the client repeat the write. The next request about the patient enrols her instead.
        """
        try:
            await self.directory.merged(patient)
            pid = await self.directory.pid(patient)
            async with query.trail.writing([replace(one, pid=pid) for one in created]):
                pass
        except (RequestError, P2PLedgerError) as error:
            _log.warning("new_patient_not_enrolled", reason=str(error))
