"""Take FHIR references apart, and find the organisations that a resource refers to."""

import re
from typing import Any
from urllib.parse import urlsplit

from p2pledger.health.fhir.spans import Resource

_ORGANISATION_FIELDS = (
    "serviceProvider",
    "managingOrganization",
    "custodian",
    "provider",
    "organization",
    "manufacturer",
    "insurer",
    "performer",
    "sourceOrganization",
)
_USUAL_URL = re.compile(r"https?://[\w.:-]+/[^|]*", re.ASCII)


def organisation_references(resource: Resource) -> tuple[str, ...]:
    """Return the distinct ids in a resource's organisation elements, in order. Some may be practitioners."""
    found: dict[str, None] = {}
    for name in _ORGANISATION_FIELDS:
        value = resource.get(name)
        for item in value if isinstance(value, list) else [value]:
            actor = item.get("actor", item) if isinstance(item, dict) else None
            reference = _reference(actor)
            if reference is not None and _may_be("Organization", reference):
                found[local_id(reference)] = None
    return tuple(found)


def listed(parent: object, name: str) -> list[Any]:
    """Return the values of an element, whether it has none, one or a list of them."""
    value = parent.get(name) if isinstance(parent, dict) else None
    return [one for one in (value if isinstance(value, list) else [value]) if one is not None]


def objects_in(value: Any) -> list[tuple[dict[str, Any], str]]:
    """Return every JSON object in a value, in the order of the text, each with the name of its element."""
    found: list[tuple[dict[str, Any], str]] = []
    _collect(value, "", found)
    return found


def _collect(value: Any, element: str, found: list[tuple[dict[str, Any], str]]) -> None:
    if isinstance(value, dict):
        found.append((value, element))
        for member, inner in value.items():
            if type(inner) is list:  # Every record is walked, and most elements are lists.
                for item in inner:
                    _collect(item, member, found)
            elif type(inner) is not str:
                _collect(inner, member, found)
    elif isinstance(value, list):
        for item in value:
            _collect(item, element, found)


def local_id(reference: str) -> str:
    """Return the id in `urn:uuid:<id>`, `Type/<id>`, `Type/<id>/_history/<n>` or an absolute URL."""
    return without_version(reference).removeprefix("urn:uuid:").rsplit("/", 1)[-1]


def server_of(address: str) -> str:
    """Return `https://server/fhir` for `https://server/fhir/Patient/7`, or an empty string if it is not a URL."""
    return without_version(address).rsplit("/", 2)[0] if _USUAL_URL.fullmatch(address) or _is_url(address) else ""


def _is_url(address: str) -> bool:
    try:
        return address.count("/") > 1 and "|" not in address and urlsplit(address).netloc != ""
    except ValueError:  # A malformed URL such as `http://[server/Patient/7` counts as an unknown server.
        return True


def without_version(reference: str) -> str:
    """Remove the `/_history/<n>` suffix from a reference."""
    return reference.split("/_history/", maxsplit=1)[0]


def _may_be(kind: str, reference: str) -> bool:
    """Return whether the reference could be to this resource type. A `urn:uuid:` reference could be to any."""
    parts = without_version(reference).rsplit("/", 2)
    return len(parts) < 2 or parts[-2] == kind


def _reference(value: Any) -> str | None:
    reference = value.get("reference") if isinstance(value, dict) else None
    return reference if isinstance(reference, str) and reference and not reference.startswith("#") else None
