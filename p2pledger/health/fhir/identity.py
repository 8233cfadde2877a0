"""Recognise a record when it is sent again, by its FHIR id and the server that assigned it, or by an identifier.

A resource without an id is known by its business identifier. R4 allows several resources to share one, so a matching
identifier only shows that two records may be the same.
"""

import re
from collections.abc import Collection, Iterator

from p2pledger.health.fhir.resources import local_id, server_of
from p2pledger.health.fhir.spans import ExtractedResource, Resource
from p2pledger.moved import names_of
from p2pledger.primitives.errors import InvalidInput

_ORIGIN = "from "
"""The prefix of a source taken from `meta.source`, which says where a record was created, not who assigned its id."""
_TEMPORARY = ("old", "temp")
_UUID = re.compile(r"[0-9a-fA-F]{8}(-?[0-9a-fA-F]{4}){3}-?[0-9a-fA-F]{12}")


def name_of(item: ExtractedResource) -> str | None:
    """Return the resource's id, or else `system|value` of its first permanent identifier, or else None."""
    own, address = item.resource.get("id"), item.full_url or ""
    if isinstance(own, str):
        return own
    if server_of(address):
        return local_id(address)
    return next(_identifiers(item.resource), None)


def is_server_id(name: str) -> bool:
    """Return whether a record's name (see `name_of`) is a FHIR id, and therefore unique on its server."""
    return "|" not in name and not name.startswith(BY_BYTES)


def is_globally_unique(identifier: str) -> bool:
    """Return whether an id contains a UUID or a hash, which no two servers choose. Digits alone may be a counter."""
    return any(not found[0].replace("-", "").isdigit() for found in _UUID.finditer(identifier))


BY_BYTES = "#"
"""The prefix of the substitute id, derived from the content, of a record with neither an id nor an identifier."""


def server_named(text: str) -> str:
    """Validate a FHIR server address entered by a user. Raises InvalidInput."""
    if not re.fullmatch(r"https?://[^\s?#|]+", text):
        raise InvalidInput(f"{text!r} is not the address of a FHIR server, such as https://server/fhir")
    return text


def source_of(item: ExtractedResource, stated: str = "") -> str:
    """Return the server that assigned the resource's id, or an empty string if it is unknown.

    The first of these is used: the server in its `fullUrl`, its Bundle's server, its own `source`, `stated`, and its
    `meta.source`. The scheme is dropped, so http and https addresses are equal.
    """
    for address in (server_of(item.full_url or ""), _base(item), item.source, stated):
        if address:
            return _plain(address)
    meta = item.resource.get("meta")
    origin = meta.get("source") if isinstance(meta, dict) else None
    made_at = _plain(origin.partition("#")[0]) if isinstance(origin, str) else ""
    return made_at and _ORIGIN + made_at


def is_server(source: str) -> bool:
    """Return whether a source is known to be the server that assigned the id."""
    return bool(source) and not source.startswith(_ORIGIN)


def more_informative(source: str, other: str) -> str:
    """Return the more informative of two descriptions of the same source FHIR server."""
    return source if is_server(source) else other or source


def may_be_same_source(source: str, other: str) -> bool:
    """Return whether two source descriptions could refer to the same server."""
    return source == other or not (source and other) or source.startswith(_ORIGIN) != other.startswith(_ORIGIN)


def is_another(server: str, sources: Collection[str]) -> bool:
    """Return whether a FHIR server is certainly different from all of these source servers."""
    return not any(may_be_same_source(_plain(server), source) for source in sources)


def are_several(sources: Collection[str]) -> bool:
    """Return whether at least two of these source FHIR servers are certainly different."""
    return any(not may_be_same_source(one, other) for one in sources for other in sources)


def _base(item: ExtractedResource) -> str:
    """Return the server from the Bundle's `self` link, which may be the URL of a search or an operation."""
    links = item.around.get("link")
    found = (one for one in (links if isinstance(links, list) else ()) if isinstance(one, dict))
    own = next((one.get("url") for one in found if one.get("relation") == "self"), None)
    if not isinstance(own, str) or "://" not in own:
        return ""
    return re.split(rf"/(?:Patient|{item.resource_type})(?=[/?]|$)|/?[?$]|/_", own, maxsplit=1)[0]


def _plain(address: str) -> str:
    scheme, _, rest = address.rstrip("/").partition("://")
    if not rest:
        return scheme
    host, slash, path = rest.partition("/")
    return host.lower() + slash + path


def _identifiers(resource: Resource) -> Iterator[str]:
    found = resource.get("identifier")
    for one in found if isinstance(found, list) else (found,):
        if isinstance(one, dict) and one.get("use") not in _TEMPORARY:
            system, value = one.get("system"), one.get("value")
            if isinstance(system, str) and isinstance(value, str) and system and value:
                yield f"{system}|{value}"


__getattr__ = names_of(__name__)
