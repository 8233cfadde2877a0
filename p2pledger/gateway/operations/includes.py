"""Resolve `_include` and `_revinclude` for one page of results.

Includes are never passed upstream. Each becomes an ordinary search by the same reader, starting from the records that
the page shows, so consents and scopes apply to included records exactly as they do to any other.
"""

from collections import defaultdict
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field

from p2pledger.fhir.spans import ExtractedResource
from p2pledger.gateway.api.responses.bundles import incomplete
from p2pledger.gateway.disclosure.query import WHOLE, RecordQuery, RecordReading, Visible, name_of
from p2pledger.gateway.r4 import Interface
from p2pledger.gateway.search.definitions import PARAMETERS
from p2pledger.gateway.search.references import addresses_in, comma_lists, target_of
from p2pledger.http.errors import RequestError


@dataclass(slots=True)
class IncludedRecords:
    """Collects the included records of one page."""

    interface: Interface
    records: RecordReading
    query: RecordQuery
    base: str | None
    """The base URL of the records' absolute references."""
    items: dict[str, ExtractedResource] = field(default_factory=dict)
    remarks: list[ExtractedResource] = field(default_factory=list)
    is_journalled: bool = False

    async def add(
        self, includes: Sequence[tuple[str, str]], matches: Sequence[ExtractedResource], patient: str | None
    ) -> None:
        """Add what these `_include` and `_revinclude` parameters find for the matches of one patient."""
        forward = [value for name, value in includes if name == "_include"]
        wanted = [target for value in forward for item in matches for target in self._targets(value, item)]
        await self._add_by_id(wanted, patient)
        for value in dict.fromkeys(value for name, value in includes if name == "_revinclude"):
            source, parameter, *_ = value.split(":")
            if matches and not self.query.caller.scopes.cover(source, "s"):  # A read scope does not allow listing.
                self.remarks.append(_not_included(source))
                continue
            for some in comma_lists(map(name_of, matches)):
                await self._search(source, patient, [(parameter, some)])

    async def add_directory(self, matches: Sequence[ExtractedResource], types: Sequence[str]) -> None:
        """Add the records of these directory types that the matches refer to anywhere, as `$everything` requires."""
        addresses = (address for item in matches for address in addresses_in(item.resource, "reference"))
        targets = (target_of(address, self.base) for address in addresses)
        await self._add_by_id([target for target in targets if target and target[0] in types], None)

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

    async def _add_by_id(self, targets: Sequence[tuple[str, str]], patient: str | None) -> None:
        ids = defaultdict[str, list[str]](list)
        for resource_type, identifier in sorted(targets):
            ids[resource_type].append(identifier)
        for resource_type, wanted in ids.items():
            if resource_type != "Patient":
                for some in comma_lists(wanted):
                    await self._search(resource_type, patient, [("_id", some)])
            elif patient in wanted:
                await self._search(resource_type, patient, [])

    async def _search(self, resource_type: str, patient: str | None, parameters: Sequence[tuple[str, str]]) -> None:
        """Add the results of one search, or a warning if it is not possible. An empty type means any chart type."""
        try:
            shown = await self._found(resource_type, patient, parameters)
        except RequestError as failure:
            if failure.fault.status not in (403, 404):
                raise
            shown = None
        if shown is None:
            self.remarks.append(_not_included(resource_type))
            return
        self.items |= {name_of(item): item for item in shown.items}
        self.remarks += shown.remarks
        self.is_journalled |= shown.is_journalled

    async def _found(
        self, resource_type: str, patient: str | None, parameters: Sequence[tuple[str, str]]
    ) -> Visible | None:
        scopes, served = self.query.caller.scopes, self.interface.types.get(resource_type)
        named = (resource_type,) if resource_type else self.interface.chart_types
        types = [one for one in named if scopes.cover(one, "r") or scopes.cover(one, "s")]
        if types and served is not None and served.source == "directory":
            return await self.records.shared(self.query, resource_type, parameters, WHOLE)
        if types and patient is not None and types[0] in self.interface.chart_types:
            return await self.records.search(self.query, types, patient, parameters, WHOLE)
        return None


def _not_included(resource_type: str) -> ExtractedResource:
    return incomplete([f"{resource_type or 'Some'} records cannot be included for you here."])
