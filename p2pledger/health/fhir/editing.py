"""Change parts of a resource without changing its numbers, whose exact text matters in FHIR: 1.50 is not 1.5.

Decimals stay opaque here. Patches and XML have to read them, and so use the slower `patching/exact_json.py`.
"""

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from p2pledger.health.fhir.identity import is_server_id
from p2pledger.health.fhir.spans import ExtractedResource

_DECODER = msgspec.json.Decoder(dict[str, Any], float_hook=msgspec.Raw)


def editable(item: ExtractedResource | bytes) -> dict[str, Any]:
    """Return a copy of a resource that can be changed. Write it with `msgspec.json.encode` or `edited`."""
    return _DECODER.decode(item.data if isinstance(item, ExtractedResource) else item)


def edited(resource: dict[str, Any]) -> ExtractedResource:
    """Turn a copy from `editable` back into a resource, after it has been changed."""
    return parsed(msgspec.json.encode(resource))


def parsed(data: bytes) -> ExtractedResource:
    """Parse a resource that needs no checks, because we have written or stored it."""
    return ExtractedResource(0, data, json.loads(data, parse_float=str))


def with_links(value: Any, links: Mapping[str, str]) -> Any:
    """Replace `urn:` references by the targets that a manifest has noted, because a new version has no Bundle."""
    if links and isinstance(value, list):
        return [with_links(one, links) for one in value]
    if not links or not isinstance(value, dict):
        return value
    found, target = (
        {name: with_links(one, links) for name, one in value.items()},
        links.get(str(value.get("reference"))),
    )
    return found | {"reference": target} if target and is_server_id(target.partition("/")[2]) else found
