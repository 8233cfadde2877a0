"""Change parts of a resource without changing its numbers, whose exact text matters in FHIR: 1.50 is not 1.5."""

import json
from collections.abc import Iterator
from typing import Any

import msgspec

from p2pledger.fhir.spans import ExtractedResource

_DECODER = msgspec.json.Decoder(dict[str, Any], float_hook=msgspec.Raw)


def editable(item: ExtractedResource) -> dict[str, Any]:
    """Return a copy of a resource that can be changed. Write it with `msgspec.json.encode` or `edited`."""
    return _DECODER.decode(item.data)


def edited(resource: dict[str, Any]) -> ExtractedResource:
    """Turn a copy from `editable` back into a resource, after it has been changed."""
    data = msgspec.json.encode(resource)
    return ExtractedResource(0, data, json.loads(data, parse_float=str))


def objects_in(resource: dict[str, Any]) -> Iterator[dict[str, Any]]:
    """Yield the resource and every JSON object in it. The caller may change each one."""
    waiting: list[Any] = [resource]
    while waiting:
        value = waiting.pop()
        if isinstance(value, dict):
            yield value
            waiting += value.values()
        elif isinstance(value, list):
            waiting += value
