"""Find the authors of upstream records, for consents that name them.

A record may say only which role it comes from. A patient who excludes a person means all of their roles, so these are
fetched. Nothing is fetched for a patient whose consents name no author.
"""

import re
from collections.abc import Iterable, Iterator, Sequence
from contextlib import contextmanager
from dataclasses import dataclass, field

from p2pledger.gateway.errors import NOT_FOUND
from p2pledger.gateway.search.references import comma_lists
from p2pledger.gateway.upstream.client import FORBIDDEN_UPSTREAM, SEARCH_REFUSED, Upstream
from p2pledger.health.fhir.origins import OriginResolver
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.health.records.commitments import AUTHORS_MAX
from p2pledger.service.http.errors import RequestError

_ID = re.compile(r"(?!\.+$)[\w.-]{1,256}")


@dataclass(slots=True)
class Origins:
    """The roles that are known for the records of one answer."""

    resolver: OriginResolver = field(default_factory=OriginResolver)

    async def fetch_roles(self, upstream: Upstream, items: Sequence[ExtractedResource]) -> set[str]:
        """Fetch the PractitionerRoles that wrote these records, and return those that the server refuses as `Type/id`.

        If a role cannot be fetched, its person stays unknown.
        """
        authors = {name for item in items for name in self.resolver.authors(item.resource, AUTHORS_MAX)}
        roles = (name.partition("/")[2] for name in authors if name.startswith("PractitionerRole/"))
        found, refused = await _fetch_by_id(upstream, "PractitionerRole", roles)
        for role in found:
            self.resolver.add(role)
        return refused


async def _fetch_by_id(upstream: Upstream, kind: str, ids: Iterable[str]) -> tuple[list[Resource], set[str]]:
    """Search for these records, and read those that the search misses. Return them, and the names of refused ones."""
    wanted, found = sorted(one for one in ids if _ID.fullmatch(one)), dict[object, Resource]()
    for some in comma_lists(wanted):
        with _unless_missing():
            items = await upstream.search((kind,), [("_id", some)])
            found |= {one.resource.get("id"): one.resource for one in items if one.resource_type == kind}
    refused = set[str]()
    for name in (one for one in wanted if one not in found):
        try:
            found[name] = (await upstream.read(kind, name)).resource
        except RequestError as failure:
            if failure.fault in (FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
                refused.add(f"{kind}/{name}")
            elif failure.fault is not NOT_FOUND:
                raise
    return list(found.values()), refused


@contextmanager
def _unless_missing() -> Iterator[None]:
    try:
        yield
    except RequestError as failure:
        if failure.fault not in (NOT_FOUND, FORBIDDEN_UPSTREAM, SEARCH_REFUSED):
            raise
