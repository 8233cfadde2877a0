"""Resolve `_include` and `_revinclude` for one page of results.

Includes are never passed upstream. Each becomes an ordinary search by the same reader, starting from the records that
the page shows, so consents and scopes apply to included records exactly as they do to any other.
"""

from collections import defaultdict
from collections.abc import Awaitable, Callable, Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.disclosure import gate
from p2pledger.gateway.disclosure.gate import Page
from p2pledger.gateway.disclosure.grants import GrantedRecord
from p2pledger.gateway.disclosure.query import RecordQuery
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.paging import WHOLE, Parameters
from p2pledger.gateway.search.references import comma_lists, name_of, referred_to, target_of
from p2pledger.gateway.sources.source import RecordSource
from p2pledger.http.errors import RequestError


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

    async def add(self, includes: Parameters, matches: Sequence[GrantedRecord], patient: str | None) -> None:
        """Add what these `_include` and `_revinclude` parameters find for the matches of one patient."""
        forward = [value for name, value in includes if name == "_include"]
        wanted = [target for value in forward for one in matches for target in self._targets(value, one.item)]
        await self.add_by_id(matches, wanted, patient)
        for value in dict.fromkeys(value for name, value in includes if name == "_revinclude"):
            source, parameter, *_ = value.split(":")
            if matches and not self.query.caller.scopes.cover(source, "s"):  # A read scope does not allow listing.
                self.warnings.append(_not_included(source))
                continue
            for some in comma_lists(name_of(one.item) for one in matches):
                await self._add(source, partial(self._search, source, patient, [(parameter, some)]))

    async def add_directory(self, matches: Sequence[GrantedRecord], types: Sequence[str]) -> None:
        """Add the records of these directory types that the matches refer to anywhere, as `$everything` requires."""
        targets = (target for one in matches for target in one.item.derived(referred_to, self.base))
        await self.add_by_id(matches, [target for target in targets if target[0] in types], None)

    def _targets(self, include: str, item: ExtractedResource) -> Iterator[tuple[str, str]]:
        source, name, *only = include.split(":")
        for key, parameter in PARAMETERS[source].items():
            if parameter.kind != "reference" or name not in (key, "*"):
                continue
            wanted = only[0] if only and only[0] else parameter.target
            for value in parameter.values(item.resource):
                address = str(value.get("reference", "") if isinstance(value, dict) else value)
                target = target_of(address, self.base)
                if target is not None and wanted in (None, target[0]):
                    yield target
                elif self.base is None and address.startswith("urn:uuid:"):  # Vaults keep a Bundle's own references.
                    yield wanted or "", address.removeprefix("urn:uuid:")

    async def add_by_id(
        self, referrers: Sequence[GrantedRecord], targets: Sequence[tuple[str, str]], patient: str | None
    ) -> None:
        """Add the records with these types and ids, which the referrers refer to. An empty type means any."""
        sent = {name_of(item): (one, item) for one in referrers for item in one.referenced}
        ids, attached = defaultdict[str, list[str]](list), list[GrantedRecord]()
        for resource_type, identifier in sorted(set(targets)):
            if (pair := sent.get(f"{resource_type}/{identifier}")) is not None and self._types(resource_type):
                attached.append(pair[0].attach(pair[1]))
            else:
                ids[resource_type].append(identifier)
        self._keep(gate.select_granted(self.query, attached))
        for kind, wanted in ids.items():
            if self._is_directory(kind):
                await self._add(kind, partial(self.records.referenced, self.query, referrers, kind, wanted))
            elif kind != "Patient":
                for some in comma_lists(wanted):
                    await self._add(kind, partial(self._search, kind, patient, [("_id", some)]))
            elif patient in wanted:
                await self._add(kind, partial(self._search, kind, patient, []))

    async def _add(self, resource_type: str, search: Callable[[], Awaitable[Page | None]]) -> None:
        """Add the results of one search, or a warning if it is not possible."""
        try:
            page = await search() if self._types(resource_type) else None
        except RequestError as failure:
            if failure.fault.status not in (403, 404):
                raise
            page = None
        if page is None:
            self.warnings.append(_not_included(resource_type))
        else:
            self._keep(page)

    def _keep(self, page: Page) -> None:
        found = {name_of(one.item): one for one in page.records}
        # A vault can hold two systems' records. If they use one id for different drugs, no name is safer than either.
        drugs = (one.item for one in page.records if one.item.resource_type == "Medication")
        ambiguous = {name_of(one) for one in drugs if one.data != found[name_of(one)].item.data}
        self.found |= {name: one for name, one in found.items() if name not in ambiguous}
        self.warnings += [_not_included("Medication")] if ambiguous else []
        self.warnings += page.warnings

    async def _search(self, resource_type: str, patient: str | None, parameters: Parameters) -> Page | None:
        types = self._types(resource_type)
        if self._is_directory(resource_type):
            return await self.records.search_directory(self.query, resource_type, parameters, WHOLE)
        if patient is not None and types[0] in self.interface.chart_types:
            return await self.records.search(self.query, types, patient, parameters, WHOLE)
        return None

    def _types(self, resource_type: str) -> list[str]:
        """Return this type, or every chart type if it is empty, as far as the token covers them."""
        named = (resource_type,) if resource_type else self.interface.chart_types
        return [one for one in named if self.query.caller.scopes.show_type(one)]

    def _is_directory(self, resource_type: str) -> bool:
        served = self.interface.types.get(resource_type)
        return served is not None and served.source == "directory"


def _not_included(resource_type: str) -> str:
    return f"{resource_type or 'Some'} records cannot be included for you here."
