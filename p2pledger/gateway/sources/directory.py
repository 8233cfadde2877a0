"""Serve the upstream server's directory: the people, places, equipment, forms and codes that belong to no chart.

Most of these records are public. One that has a security label, or names a patient or her record, has no consent and no
log of its own. It is therefore shown only because a patient's visible record refers to it, under that record's grant.
"""

from collections import defaultdict
from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass, replace

from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import Basis, Grant, GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.errors import NO_UPSTREAM, NOT_FOUND, WRONG_PATIENT
from p2pledger.gateway.labels.lookup import LOOKUP_FAILED, Labeller
from p2pledger.gateway.r4 import supports_search
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import comma_lists, filters_for, name_of, referred_to
from p2pledger.gateway.upstream.charts import place, read_if_exists, search_type
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream, UpstreamResult
from p2pledger.gateway.upstream.notices import failures_among
from p2pledger.gateway.upstream.ownership import mentioned_patients, refers_to_a_chart, refers_to_a_visit
from p2pledger.health.fhir.code_tables import tag_labels
from p2pledger.health.fhir.directory_types import DIRECTORY
from p2pledger.health.fhir.sensitivity import has_only_unknown_labels
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import RequestError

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
        """Split the results into public and labelled records, and leave out those that belong to a chart."""
        doubtful = [x for x in found.items if x.resource_type not in DIRECTORY or refers_to_a_chart(self.upstream, x)]
        placed = await place(self.upstream, doubtful)
        unowned, personal = {*map(id, placed.in_directory)}, {id(one.item) for one in placed.in_charts}
        items = [one for one in found.items if one.resource_type in DIRECTORY or id(one) in unowned]
        personal |= {id(one) for one in items if id(one) not in unowned and refers_to_a_visit(one)}
        results = await self.split_unowned([one for one in items if id(one) not in personal])
        labelled = [*results.labelled, *(one for one in items if id(one) in personal)]
        return DirectoryResults(results.public, labelled, (*found.warnings, *results.warnings))

    async def split_unowned(self, items: Sequence[ExtractedResource]) -> DirectoryResults:
        """Split records that are known to be in no chart into public and labelled ones."""
        marked = await self.labeller.are_marked(items)
        public, labelled = list[ExtractedResource](), list[ExtractedResource]()
        for item, is_marked in zip(items, marked, strict=True):
            is_personal = self.upstream.owners(item) or mentioned_patients(self.upstream, item)
            (public if is_marked is False and not is_personal else labelled).append(item)
        return DirectoryResults(_PUBLIC.for_records(public), labelled, [LOOKUP_FAILED] if None in marked else [])

    def unknown_labels(self, hidden: Iterable[ExtractedResource]) -> list[str]:
        """Return a warning if one of these records is left out only for labels that nobody has classified."""
        tags = tag_labels(self.labeller.policy.tables)
        return [UNKNOWN_LABELS] if any(has_only_unknown_labels(one.resource, tags) for one in hidden) else []

    async def search(self, resource_type: str, parameters: Parameters) -> DirectoryResults:
        """Search the directory."""
        return await self.split_by_label(await search_type(self.upstream, resource_type, parameters))

    async def read(self, *path: str) -> DirectoryResults:
        """Read a record or one of its versions. An old version also has the labels of the current one."""
        item = await self.upstream.read(*path)
        if item.resource_type != path[0]:
            raise RequestError(WRONG_PATIENT)
        return await self.versions([item], is_current=len(path) == 2)

    async def history(self, *path: str) -> DirectoryResults:
        """Read all versions of a record."""
        items = await self.upstream.search((*path, "_history"))
        if not items:
            raise RequestError(NOT_FOUND)
        if any(name_of(one) != "/".join(path) for one in items):
            raise RequestError(WRONG_PATIENT)
        return await self.versions(items, is_current=False)

    async def versions(self, items: Sequence[ExtractedResource], *, is_current: bool) -> DirectoryResults:
        """Return the versions of one record: public if all are, and none if one of them is in a chart."""
        current = [] if is_current else await read_if_exists(self.upstream, name_of(items[0]))
        found = await self.split_by_label(UpstreamResult([*items, *current]))
        if found.warnings:
            raise RequestError(NO_UPSTREAM, "the labelling program has failed")
        if len(found.public) + len(found.labelled) < len(items) + len(current):
            return DirectoryResults((), (), ())
        return DirectoryResults((), items, ()) if found.labelled else replace(found, public=found.public[: len(items)])

    async def referenced(
        self,
        query: RecordQuery,
        referrers: Sequence[GrantedRecord],
        resource_type: str,
        ids: Collection[str],
        filters: Parameters = (),
    ) -> Page:
        """Return the matching records with these ids that are public, or that a patient's record refers to."""
        records, warnings = list[GrantedRecord](), list[str]()
        for some in comma_lists(ids):
            found = await self.search(resource_type, [("_id", some), *filters])
            records += (*found.public, *self.attach_to_referrers(referrers, found.labelled))
            warnings += found.warnings
        wanted = [one for one in records if one.item.resource.get("id") in ids]  # The server might ignore `_id`.
        return gate.select_granted(query, wanted).with_warnings(warnings)

    def attach_to_referrers(
        self, referrers: Sequence[GrantedRecord], labelled: Sequence[ExtractedResource]
    ) -> list[GrantedRecord]:
        """Return each labelled record that one of the patient's records refers to, under that record's grant."""
        by_target = defaultdict[str, list[GrantedRecord]](list)
        for one in (x for x in (referrers if labelled else ()) if x.patient is not None):
            for target in one.item.derived(referred_to, self.upstream.base):
                by_target["/".join(target)].append(one)
        found = ((item, [x for x in by_target[name_of(item)] if self._is_covered_by(x, item)]) for item in labelled)
        return [covering[-1].attach(item) for item, covering in found if covering]

    def _is_covered_by(self, referrer: GrantedRecord, item: ExtractedResource) -> bool:
        """Return whether the decision about a referrer covers the patients that a directory record names or contains.

        Only a Medication passes its labels on to the records that refer to it.
        """
        covered = {referrer.patient} if item.resource_type == "Medication" else set()
        return self.upstream.owners(item) <= covered and mentioned_patients(self.upstream, item) <= {referrer.patient}

    async def operation(self, path: Sequence[str], arguments: Parameters) -> ExtractedResource:
        """Run a terminology operation. One that names or returns a labelled record is answered with NOT_FOUND."""
        named = [await self.read(*path[:2])] if len(path) > 2 else []
        for url in (value for name, value in arguments if name == "url" or (name, path[0]) == ("system", "CodeSystem")):
            named.append(await self.search(path[0], filters_for([url])))
        result = await self.upstream.operation(path, arguments)
        named.append(await self.split_unowned([result]))
        if result.resource_type not in ("Parameters", "ValueSet") or any(failures_among(x.warnings) for x in named):
            raise RequestError(NO_UPSTREAM)
        if any(one.labelled for one in named):
            raise RequestError(NOT_FOUND)
        return result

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
