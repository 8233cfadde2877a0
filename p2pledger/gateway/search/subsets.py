"""Cut a resource down to the top-level elements that `_elements` or `_summary` asks for."""

import json
from collections.abc import Iterable, Sequence
from dataclasses import replace

import msgspec

from p2pledger.gateway.search.definitions import ELEMENTS, values_at
from p2pledger.health.fhir.spans import ExtractedResource
from p2pledger.service.http.errors import Fault, RequestError

_SUBSETTED = {"system": "http://terminology.hl7.org/CodeSystem/v3-ObservationValue", "code": "SUBSETTED"}
_ALWAYS = frozenset({"resourceType", "id", "meta", "implicitRules", "modifierExtension"})
_UNSUPPORTED = Fault(
    400, "not-supported", "Use either _elements with top-level elements, or one _summary of true, text, data or false."
)


def subset_in(given: Iterable[tuple[str, str]]) -> tuple[tuple[str, str], ...]:
    """Return a request's `_elements` or `_summary` parameter, if it has one. Refuse one that is not supported."""
    pairs = [(name, value) for name, value in given if value and (name, value) != ("_summary", "false")]
    elements = ",".join(value for name, value in pairs if name == "_elements")
    summaries = {value for name, value in pairs if name == "_summary"}
    is_unsupported = "." in elements or any(name.startswith(("_elements:", "_summary:")) for name, _ in pairs)
    if is_unsupported or len(summaries) + bool(elements) > 1 or not summaries <= {"true", "text", "data"}:
        raise RequestError(_UNSUPPORTED)
    return (("_elements", elements),) if elements else tuple(("_summary", one) for one in summaries)


def subset(item: ExtractedResource, asked: Sequence[tuple[str, str]]) -> ExtractedResource:
    """Return the resource with only the requested elements, tagged SUBSETTED. Values keep their exact text."""
    if not asked or item.resource_type not in ELEMENTS:
        return item
    ((name, value),) = asked
    known, members = ELEMENTS[item.resource_type], msgspec.json.decode(item.data, type=dict[str, msgspec.Raw])
    by_summary = {"true": known.summary, "text": {"text", *known.mandatory}, "data": members.keys() - {"text"}}
    wanted = _ALWAYS | {*(map(str.strip, value.split(",")) if name == "_elements" else by_summary[value])}
    choices = tuple(known.choices & wanted)
    kept = {
        key: text for key, text in members.items() if key.lstrip("_") in wanted or key.lstrip("_").startswith(choices)
    }
    meta = next((one for one in values_at(item.resource, ["meta"]) if isinstance(one, dict)), {})
    data = msgspec.json.encode({**kept, "meta": {**meta, "tag": [*values_at(meta, ["tag"]), _SUBSETTED]}})
    return replace(item, data=data, resource=json.loads(data))
