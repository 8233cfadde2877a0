"""Resolve `_include` and `_revinclude` for one page of results, starting from the records that the page shows."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from p2pledger.client.concurrency import gather
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.operations.related import SEARCHES_AT_ONCE, Related, RelatedRecords
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import Parameters
from p2pledger.gateway.search.references import Name, name_of, names_of_record, referred_to, targets_in
from p2pledger.gateway.sources.merged import MergedReader
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.health.fhir.directory_types import EQUIPMENT
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

ROUNDS_MAX, INCLUDED_MAX = 10, 10_000
"""How many references `:iterate` follows from a match, and how many records it may bring."""
_TOO_MANY = Fault(
    400,
    "too-costly",
    f":iterate finds more than {INCLUDED_MAX} records, or goes through more than {ROUNDS_MAX} references. "
    "Name the references instead of *, or lower _count.",
)


@dataclass(slots=True)
class IncludedRecords:
    """Collects the included records of one page."""

    interface: Interface
    records: RecordSource
    query: RecordQuery
    base: str | None
    """The base URL of the records' absolute references."""
    found: dict[str, GrantedRecord] = field(default_factory=dict)
    """The included records, by `Type/id`."""
    warnings: list[str] = field(default_factory=list)

    @property
    def _related(self) -> RelatedRecords:
        return RelatedRecords(self.interface, self.records, self.query, self.base, self.query.is_emergency_read)

    async def add(self, includes: Parameters, matches: Sequence[GrantedRecord], patient: str | None) -> None:
        """Add what `_include` and `_revinclude` find for the matches of a search for this patient, or for none."""
        seen, new = {name_of(one.item) for one in matches}, matches
        for _ in range(ROUNDS_MAX + 1):
            for chart, records in self._related.by_chart(new, patient).items():
                await self._add_once(includes, records, chart)
            new = [one for name, one in self.found.items() if name not in seen]
            includes = [(name, value) for name, value in includes if name.endswith(":iterate")]
            if not new or not includes:
                return
            if len(self.found) > INCLUDED_MAX:
                break
            seen.update(self.found)
        raise RequestError(_TOO_MANY)

    async def add_directory(self, matches: Sequence[GrantedRecord], types: Sequence[str]) -> None:
        """Add the directory records of these types that the matches refer to anywhere, as `$everything` requires."""
        targets = {target for one in matches for target in one.item.derived(referred_to, self.base)}
        targets -= {(one.item.resource_type, one.item.resource.get("id")) for one in matches}
        await self.add_by_id(matches, [one for one in targets if one[0] in types and one[0] not in EQUIPMENT], None)
        for kind in (one for one in EQUIPMENT if one in types):
            self._keep(await self._related.equipment(matches, kind, {name for one, name in targets if one == kind}))

    async def add_by_id(self, referrers: Sequence[GrantedRecord], targets: Sequence[Name], patient: str | None) -> None:
        """Add the records with these types and ids, which the referrers refer to. An empty type means any."""
        self._keep(await self._related.targets(referrers, targets, patient))

    async def _add_once(self, includes: Parameters, records: Sequence[GrantedRecord], patient: str | None) -> None:
        forward = [value for name, value in includes if name.startswith("_include")]
        targets = [target for value in forward for one in records for target in self._targets(value, one.item)]
        await self.add_by_id(records, [one for one in targets if "/".join(one) not in self.found], patient)
        for value in dict.fromkeys(value for name, value in includes if name.startswith("_revinclude")):
            source, name, only, *_ = (*value.split(":"), "", "")
            some = [one for one in records if only in ("", one.item.resource_type)]
            if name in ("", "*"):
                await self._add_all_referrers(source, some, patient)
            else:
                search = partial(self._related.referrers, some, source, name, patient)
                self._keep(await self._related.unless_outage(source, search))

    async def _add_all_referrers(self, source: str, records: Sequence[GrantedRecord], patient: str | None) -> None:
        """Follow every reference of one type, or of all. Those that cannot be searched get one warning together.

        Most of these searches find nothing. As a list, such a search costs no decision and no request to another
        member, so our own records are followed in that way. Otherwise one search returns all of a Patient's records.
        """
        own, listed = self._related.in_lists(records)
        in_lists, is_merged = {id(one) for one in listed}, isinstance(self.records, MergedReader)
        left = [one for one in records if id(one) not in in_lists or (is_merged and _is_patient(one))]
        patients = [one for one in left if source == "*" and _is_patient(one)]
        others = [one for one in left if source != "*" or not _is_patient(one)]
        found = Related.of(
            await self._by_every_reference(own, source, listed, None),
            await self._by_every_reference(self._related, source, others, patient),
            await self._related.whole_charts(patients) if patients else Related(),
        )
        names = {name for one in records for name in names_of_record(one.item)}
        referrers = [one for one in found.records if not names.isdisjoint(self._targets("*", one.item))]
        self._keep(Related(referrers, found.warnings, [source.strip("*")] * bool(found.skipped)))

    async def _by_every_reference(
        self, related: RelatedRecords, source: str, records: Sequence[GrantedRecord], patient: str | None
    ) -> Related:
        async def search(kind: str, name: str) -> Related:
            try:
                return await related.unless_outage(kind, partial(related.referrers, records, kind, name, patient))
            except RequestError as failure:
                if failure.fault.status != 400 or failure.fault.issue == "too-costly":
                    raise
                return Related(skipped=[kind])

        steps = [
            partial(search, kind, name)
            for kind, served in (self.interface.types.items() if records else ())
            if source in ("*", kind)
            and served.source in ("chart", "directory")
            and "search-type" in served.interactions
            for name in _widest_references(kind, served.parameters.keys() & PARAMETERS[kind].keys())
        ]
        return Related.of(*await gather(steps, SEARCHES_AT_ONCE))

    def _targets(self, include: str, item: ExtractedResource) -> Iterator[Name]:
        source, name, only, *_ = (*include.split(":"), "", "")
        for key, parameter in PARAMETERS.get(item.resource_type, {}).items():
            if source in ("*", item.resource_type) and name in (key, "*", "") and parameter.kind == "reference":
                found = targets_in(item, parameter, self.base)
                yield from ((kind or only, target) for kind, target in found if not only or kind in ("", only))

    def _keep(self, related: Related) -> None:
        found = {name_of(one.item): one for one in related.records}
        # A vault can hold two systems' records. If they use one id for different drugs, no name is safer than either.
        drugs = (one.item for one in related.records if one.item.resource_type == "Medication")
        ambiguous = {name_of(one) for one in drugs if one.data != found[name_of(one)].item.data}
        self.found |= {name: one for name, one in found.items() if name not in ambiguous}
        skipped = [*related.skipped, *["Medication"] * bool(ambiguous)]
        self.warnings += related.warnings
        self.warnings += (f"{kind or 'Some'} records cannot be included for you here." for kind in skipped)


def _is_patient(record: GrantedRecord) -> bool:
    return record.item.resource_type == "Patient"


def _widest_references(resource_type: str, names: set[str]) -> list[str]:
    """Return a type's reference parameters, without those that cover only some targets of another's elements."""
    references = {name: one for name in sorted(names) if (one := PARAMETERS[resource_type][name]).kind == "reference"}
    whole = {one.paths for one in references.values() if one.target is None}
    return [name for name, one in references.items() if one.target is None or one.paths not in whole]
