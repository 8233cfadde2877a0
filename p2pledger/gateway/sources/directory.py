"""Serve the upstream server's directory: the medications, people and places that belong to no patient's chart.

Most of these records are public. One that has a security label, or contains a patient's record, has no consent and no
log of its own. It is therefore shown only because a patient's visible record refers to it, under that record's grant.
"""

from collections.abc import Collection, Sequence
from dataclasses import dataclass, replace

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.labels.lookup import LOOKUP_FAILED, Labeller
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import comma_lists, name_of, referred_to
from p2pledger.gateway.upstream.charts import read_if_exists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream, UpstreamResult
from p2pledger.http.errors import RequestError

_PRESCRIPTIONS = ("MedicationRequest", "MedicationStatement", "MedicationDispense", "MedicationAdministration")
UNKNOWN_LABELS = "Some results are withheld, because they have security labels that the gateway does not know."
_PUBLIC = Grant(Basis.PUBLIC)


@dataclass(frozen=True, slots=True)
class DirectoryResults:
    """Directory records, of which only the public ones are granted."""

    public: Sequence[GrantedRecord]
    labelled: Sequence[ExtractedResource]
    warnings: Sequence[str]


@dataclass(frozen=True, slots=True)
class DirectoryRecords:
    """The directory of one upstream server. All methods raise RequestError."""

    upstream: Upstream
    labeller: Labeller

    async def split_by_label(self, found: UpstreamResult) -> DirectoryResults:
        """Split the results into public and labelled records."""
        marked = await self.labeller.are_marked(found.items)
        public, labelled = list[ExtractedResource](), list[ExtractedResource]()
        for item, is_marked in zip(found.items, marked, strict=True):
            (public if is_marked is False and not self.upstream.owners(item) else labelled).append(item)
        warnings = (*found.warnings, *([LOOKUP_FAILED] if None in marked else []))
        return DirectoryResults(_PUBLIC.for_records(public), labelled, warnings)

    async def search(self, resource_type: str, parameters: Parameters) -> DirectoryResults:
        """Search the directory."""
        found = await self.upstream.find((resource_type,), parameters)
        if any(item.resource_type != resource_type for item in found.items):
            raise RequestError(WRONG_PATIENT)
        return await self.split_by_label(found)

    async def read(self, *path: str) -> DirectoryResults:
        """Read a record or one of its versions. An old version also has the labels of the current one."""
        item = await self.upstream.read(*path)
        if item.resource_type != path[0]:
            raise RequestError(WRONG_PATIENT)
        current = await read_if_exists(self.upstream, "/".join(path[:2])) if len(path) > 2 else []
        found = await self.split_by_label(UpstreamResult([item, *current]))
        if found.warnings:
            raise RequestError(NO_UPSTREAM, "the labelling program has failed")
        return DirectoryResults((), [item], ()) if found.labelled else replace(found, public=found.public[:1])

    async def referenced(
        self, query: RecordQuery, referrers: Sequence[GrantedRecord], resource_type: str, ids: Collection[str]
    ) -> Page:
        """Return the records with these ids that are public, or that one of the patient's records refers to."""
        records, warnings = list[GrantedRecord](), list[str]()
        for some in comma_lists(ids):
            found = await self.search(resource_type, [("_id", some)])
            records += (*found.public, *self.attach_to_referrers(referrers, found.labelled))
            warnings += found.warnings
        wanted = [one for one in records if one.item.resource.get("id") in ids]  # The server might ignore `_id`.
        return gate.select_granted(query, wanted).with_warnings(warnings)

    def attach_to_referrers(
        self, referrers: Sequence[GrantedRecord], labelled: Sequence[ExtractedResource]
    ) -> list[GrantedRecord]:
        """Return each labelled record that one of the patient's records refers to, under that record's grant."""
        by_target = {
            "/".join(target): one
            for one in (referrers if labelled else ())
            if one.patient is not None
            for target in one.item.derived(referred_to, self.upstream.base)
        }
        found = ((by_target.get(name_of(item)), item) for item in labelled)
        return [one.attach(item) for one, item in found if one and self._is_covered_by(one, item)]

    def _is_covered_by(self, referrer: GrantedRecord, item: ExtractedResource) -> bool:
        """Return whether the decision about a referrer covers the patients' records that a directory record contains.

        Only a Medication passes its labels on to the records that refer to it.
        """
        return self.upstream.owners(item) <= ({referrer.patient} if item.resource_type == "Medication" else set())

    async def prescriptions(self, item: ExtractedResource) -> list[ExtractedResource]:
        """Return some records that refer to a Medication, if the server can search for them without a patient."""
        found, stated = list[ExtractedResource](), await self.upstream.capabilities()
        for kind in _PRESCRIPTIONS if item.resource_type == "Medication" else ():
            try:
                if supports_search(stated, kind, "medication"):
                    found += (await self.upstream.first_page((kind,), [("medication", name_of(item))])).items
            except RequestError as failure:
                if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
                    raise
        return found
