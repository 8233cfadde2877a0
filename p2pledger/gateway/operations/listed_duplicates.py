"""Bring the charts that are merged with a list's patients into the list, or warn that they are left out.

A search for one patient follows her links on the upstream server. A list first asks the custodian service, in one
request, which of its patients have a recorded merge, and follows only their links.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.people.enrolment import is_fhir_id
from p2pledger.gateway.requests import PATIENT_FILTERS
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.sources.merged import upstream_source
from p2pledger.gateway.sources.source import MERGE_UNKNOWN, RecordSource
from p2pledger.health.fhir.spans import ExtractedResource

NOT_FOLLOWED = (
    "Some of these patients are merged with another Patient, whose records are not included. Search with patient=ID "
    "to get them."
)


@dataclass(frozen=True, slots=True)
class ListedDuplicates:
    """The duplicates of the patients in one request's list. All methods raise RequestError."""

    records: RecordSource
    query: RecordQuery

    async def added_to(self, resource_type: str, parameters: Parameters) -> tuple[Parameters, list[str]]:
        """Return the filters with the duplicates of the patients whom they name, and any warnings."""
        widened, warnings = list[tuple[str, str]](), list[str]()
        for name, value in parameters:
            duplicates, notices = await self._of(_patients_in(name, value), resource_type)
            widened.append((name, ",".join((value, *(f"Patient/{one}" for one in duplicates)))))
            warnings += notices
        return widened, warnings

    async def warnings_for(self, items: Iterable[ExtractedResource]) -> list[str]:
        """Return a warning if what refers to the Patients among these records is only a part of their charts."""
        patients = [str(one.resource.get("id")) for one in items if one.resource_type == "Patient"]
        duplicates, warnings = await self._of(patients, "Patient")
        return warnings + [NOT_FOLLOWED] * bool(duplicates)

    async def _of(self, patients: Collection[str], resource_type: str) -> tuple[list[str], list[str]]:
        """Return these patients' further ids, and any warnings. A closed chart's merges stay unknown to the reader."""
        source, query = upstream_source(self.records), self.query
        if source is None or not patients or query.caller.patient is not None or query.named_purpose == "BTG":
            return [], []
        authoriser, directory = source.authoriser, source.authoriser.directory
        if (requester := await authoriser.requester(query)) is None:
            return [], []
        if (merged := await directory.custodian.with_duplicates(directory.people, [*patients])) is None:
            return [], [MERGE_UNKNOWN]
        found, warnings = list[str](), list[str]()
        for patient in merged:
            others = await authoriser.merged(query, requester, patient)
            if others and await source.is_open(query, patient, resource_type):
                further = [one for one in others if one not in patients and one not in found]
                found += [one for one in further if await source.is_open(query, one, resource_type)]
                warnings += await authoriser.merge_warnings(query, requester, others)
        return found, warnings


def _patients_in(name: str, value: str) -> Sequence[str]:
    """Return the ids in a filter that says whose records to find."""
    if name.removesuffix(":Patient") not in PATIENT_FILTERS:
        return ()
    may_be_bare = name in ("patient", "subject") or name.endswith(":Patient")
    named = (one.removeprefix("Patient/") for one in value.split(",") if may_be_bare or one.startswith("Patient/"))
    return [*dict.fromkeys(filter(is_fhir_id, named))]
