"""Find the encounters and authors of upstream records, for consents that name them.

A record says only which ward or role it comes from. A patient who excludes a stay or a person means all of its wards
and all of their roles, so these are fetched. Nothing is fetched for a patient whose consents name neither.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from p2pledger.fhir.origins import UNKNOWN, OriginResolver
from p2pledger.fhir.spans import ExtractedResource, Resource
from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.search.references import comma_lists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream
from p2pledger.health.records.commitments import AUTHORS_MAX
from p2pledger.http.errors import RequestError

_ID = re.compile(r"(?!\.+$)[\w.-]{1,256}")
_DEPTH_MAX = 8
"""How many levels of `Encounter.partOf` are followed."""


@dataclass(slots=True)
class Origins:
    """The encounters and roles that are known for the records of one answer."""

    resolver: OriginResolver = field(default_factory=OriginResolver)
    _parents: dict[str, str | None] = field(default_factory=dict)
    """For each fetched encounter, the id of the encounter that it is part of, or None."""

    async def fetch_roles(self, upstream: Upstream, items: Sequence[ExtractedResource]) -> None:
        """Fetch the PractitionerRoles that wrote these records.

        If a role cannot be fetched, its person stays unknown.
        """
        authors = {name for item in items for name in self.resolver.authors(item.resource, AUTHORS_MAX)}
        roles = (name.partition("/")[2] for name in authors if name.startswith("PractitionerRole/"))
        for role in await _fetch_by_id(upstream, "PractitionerRole", roles):
            self.resolver.add(role)

    async def fetch_encounters(self, upstream: Upstream, items: Sequence[ExtractedResource]) -> None:
        """Fetch the encounters of these records, and those that they are part of."""
        wanted, asked = {self.resolver.encounter(item.resource) for item in items}, {"", UNKNOWN}
        for _ in range(_DEPTH_MAX):
            wanted -= asked
            asked |= wanted
            for one in await _fetch_by_id(upstream, "Encounter", wanted):
                parent = self.resolver.encounter({"resourceType": "", "encounter": one.get("partOf")})
                self._parents[str(one.get("id"))] = parent or None
            wanted = {parent for parent in self._parents.values() if parent is not None}

    def encounters(self, resource: Resource) -> list[str]:
        """Return the record's encounter and those that enclose it, ending with UNKNOWN if one is not known."""
        found = [self.resolver.encounter(resource)]
        while found[-1] not in ("", UNKNOWN) and (parent := self._parents.get(found[-1], UNKNOWN)) is not None:
            found.append(UNKNOWN if parent in found else parent)
        return found


async def _fetch_by_id(upstream: Upstream, kind: str, ids: Iterable[str]) -> list[Resource]:
    """Search for these records, and read those that the search misses. Leave out any that are unavailable."""
    wanted, found = sorted(one for one in ids if _ID.fullmatch(one)), dict[object, Resource]()
    for some in comma_lists(wanted):
        with _unless_missing():
            items = await upstream.search((kind,), [("_id", some)])
            found |= {one.resource.get("id"): one.resource for one in items if one.resource_type == kind}
    for name in wanted:
        if name not in found:
            with _unless_missing():
                found[name] = (await upstream.read(kind, name)).resource
    return list(found.values())


@contextmanager
def _unless_missing() -> Iterator[None]:
    try:
        yield
    except RequestError as failure:
        if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
            raise
