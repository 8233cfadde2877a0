"""Which record a resource is, whoever sends it again: by its FHIR id, which belongs to a server, or by an identifier.

A resource without an id is known by its business identifier. R4 lets several records share one, so that it tells no
more than that they may be the same.
"""

import re
from collections.abc import Collection, Iterator

from p2pledger.fhir.resources import local_id, server_of
from p2pledger.fhir.spans import Extracted, Resource
from p2pledger.primitives.errors import InvalidInput

_ORIGIN = "from "
"""Before a `meta.source`: it says where a record was made, and not whose id it has."""
_TEMPORARY = ("old", "temp")


def name_of(item: Extracted) -> str | None:
    """Its id, or `system|value` of the first lasting identifier; None where it has neither."""
    own, address = item.resource.get("id"), item.full_url or ""
    if isinstance(own, str):
        return own
    if server_of(address):
        return local_id(address)
    return next(_identifiers(item.resource), None)


def is_own(name: str) -> bool:
    """Whether it is an id, which no other record of its server has."""
    return "|" not in name and not name.startswith(BY_BYTES)


BY_BYTES = "#"
"""Before what a record is known by that has no name at all (`ingest.Origin.known_by`)."""


def server_named(text: str) -> str:
    """What somebody typed as the address of a FHIR server; raises InvalidInput."""
    if not re.fullmatch(r"https?://[^\s?#|]+", text):
        raise InvalidInput(f"{text!r} is no address of a FHIR server, like https://server/fhir")
    return text


def source_of(item: Extracted, stated: str = "") -> str:
    """Whose id it has: the server of its address or of its Bundle, the `stated` one, or its `meta.source`.

    Empty where nobody says. An address by http is the same as by https.
    """
    for address in (server_of(item.full_url or ""), _base(item), stated):
        if address:
            return _plain(address)
    meta = item.resource.get("meta")
    origin = meta.get("source") if isinstance(meta, dict) else None
    made_at = _plain(origin.partition("#")[0]) if isinstance(origin, str) else ""
    return made_at and _ORIGIN + made_at


def clearer(source: str, other: str) -> str:
    """What says more of two that are one."""
    return source if source and not source.startswith(_ORIGIN) else other or source


def may_be_one(source: str, other: str) -> bool:
    """Whether what is said of two sources leaves open that they are the same."""
    return source == other or not (source and other) or source.startswith(_ORIGIN) != other.startswith(_ORIGIN)


def is_another(server: str, sources: Collection[str]) -> bool:
    """Whether a server is certainly none of these sources."""
    return not any(may_be_one(_plain(server), source) for source in sources)


def are_several(sources: Collection[str]) -> bool:
    """Whether some of them are certainly not the same."""
    return any(not may_be_one(one, other) for one in sources for other in sources)


def _base(item: Extracted) -> str:
    """The server that the Bundle names as its own address, which may be that of a search or an operation."""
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
