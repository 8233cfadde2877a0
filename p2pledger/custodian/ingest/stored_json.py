"""Edit a vault's records without changing their numbers, whose exact text matters in FHIR: 1.50 is not 1.5."""

import json
from collections.abc import Mapping
from typing import Any

import msgspec

from p2pledger.fhir.identity import is_server_id
from p2pledger.fhir.spans import ExtractedResource

_EXACT = msgspec.json.Decoder(dict[str, Any], float_hook=msgspec.Raw)


def editable(data: bytes) -> dict[str, Any]:
    """Parse a resource so that `msgspec.json.encode` writes its numbers as they were."""
    return _EXACT.decode(data)


def parsed(data: bytes) -> ExtractedResource:
    """Parse a resource for the labeller."""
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
