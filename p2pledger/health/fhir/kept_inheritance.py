"""Keep an update of a sensitive record from cutting the ways along which labels reach it, or pass on from it.

`inheritance` has those ways, and `kept_protection` keeps a record's own labels and its restrictions. The functions here
change the new version in place. The caller labels the `DroppedPart`s, because that takes the rest of the chart.
"""

from collections.abc import Collection, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

from p2pledger.health.fhir.editing import edited
from p2pledger.health.fhir.inheritance import (
    VISITS,
    Link,
    identifiers_of,
    links,
    links_in,
    passes_labels,
    steps_from_referrer,
)
from p2pledger.health.fhir.kept_marks import FORMER_LINK
from p2pledger.health.fhir.kept_protection import keep_numbers, keep_sensitivity, keep_values
from p2pledger.health.fhir.resources import listed, objects_in
from p2pledger.health.fhir.spans import ExtractedResource, Resource

_LEAD_TO_HEIRS = frozenset(
    {"result", "hasMember", "derivedFrom", "focus", "basedOn", "request", "specimen", "imagingStudy", "appointment"}
)
"""The elements in which a reference that gives no type can name a record that inherits from its referrer."""
_KEEP_THEIR_LABELS = frozenset({"Binary", "Medication", "Substance"})
"""A vault keeps the labels of these, and a FHIR server's file is not served once no record points to it."""
_PLACE_OF_CARE = frozenset({"type", "location"})
"""The lists of a visit that a transfer replaces. The patient must then be on the list of her new ward."""


def drops_links(stored: ExtractedResource, new: ExtractedResource) -> bool:
    """Return whether the new version lacks a reference or an identifier along which labels could pass."""
    has_numbers = {*identifiers_of(stored.resource)} <= {*identifiers_of(new.resource)}
    return not (has_numbers and {*links(stored)} <= {*links(new)})


def with_all_passed_labels(stored: Resource) -> ExtractedResource:
    """Return a record in a form that has every label that it passes on.

    Under the narrow rule, a stay passes its diagnoses on to its letters, but has them itself only with a narrative.
    """
    return edited({"text": {}, **stored} if stored["resourceType"] in VISITS else {**stored})


def keep_heirs(stored: Resource, new: dict[str, Any]) -> None:
    """Keep a sensitive record's identifiers, by which its heirs may name it, and its own references to its heirs."""
    if not passes_labels(stored["resourceType"]):
        return
    keep_numbers(stored, new)
    present = _targets(new)
    for name in stored:
        for value in listed(stored, name):
            cut = [x for x, link in _links(name, value) if link.name not in present and _is_heir(stored, link)]
            if not cut:
                continue
            if isinstance(stored[name], list) and name != "contained":
                keep_values(new, name, [value])
            elif name != "contained" and not new.get(name):
                new[name] = value
            else:
                keep_values(new, "extension", ({"url": FORMER_LINK, "valueReference": one} for one in cut))


def _is_heir(referrer: Resource, link: Link) -> bool:
    kind = referrer["resourceType"]
    if link.kind is None:
        return link.element in _LEAD_TO_HEIRS or (kind, link.element) == ("Condition", "encounter")
    return link.kind not in _KEEP_THEIR_LABELS and bool(steps_from_referrer(kind, link.kind, is_wide=False))


@dataclass(frozen=True, slots=True)
class DroppedPart:
    """Values that the new version lacks. Their labels are lost, unless the `remaining` values bring them too."""

    dropped: Resource
    """A record that has nothing but these values."""
    remaining: Resource | None = None
    """Likewise, what a visit's new version has in the same element."""
    is_transfer: bool = False
    """Whether the new version names another service or ward instead, so that the values cannot stay."""


def dropped_parts(stored: Resource, new: Resource) -> list[DroppedPart]:
    """Return what must be labelled to tell which labels the new version would no longer get, or no longer pass on.

    It is not enough to compare the labels of both versions. A psychiatric stay without its service still has the label
    of its diagnosis, but does not pass that on to its results.
    """
    kind, present = stored["resourceType"], _targets(new)
    if kind not in VISITS:
        cut = {name: [x for x in listed(stored, name) if _targets({name: x}) - present] for name in stored}
        elements = {name: values for name, values in cut.items() if values}
        return [DroppedPart({"resourceType": kind, **elements})] if elements else []
    parts = []
    for name in (one for one in stored if one not in ("id", "meta", "text", "identifier")):
        values = listed(new, name)
        remaining = _only(new, name, new[name]) if values else None
        is_replaced = name in _PLACE_OF_CARE or not isinstance(stored[name], list)
        is_transfer = bool(values) and is_replaced and name != "hospitalization"
        for value in (one for one in listed(stored, name) if isinstance(one, dict) and one not in values):
            part = _only(stored, name, [value] if isinstance(stored[name], list) else value)
            parts.append(DroppedPart(part, remaining, is_transfer))
    return parts


def keep_part(stored: Resource, new: dict[str, Any], part: DroppedPart, lost: Collection[str]) -> None:
    """Make up for the labels that are `lost` with a part. Raises InvalidInput.

    A visit keeps the values themselves, because a security label would hide all of its care.
    """
    if stored["resourceType"] not in VISITS:
        keep_sensitivity(stored, new, lost)
    elif lost and not part.is_transfer:
        taken = [one.get("id") for one in listed(new, "contained") if isinstance(one, dict)]
        for name, value in part.dropped.items():
            if name == "contained":
                keep_values(new, name, (one for one in value if one.get("id") not in taken))
            elif isinstance(value, list):
                keep_values(new, name, value)
            elif not new.get(name):
                new[name] = value
            elif isinstance(value, dict) and isinstance(new[name], dict):
                new[name] = value | new[name]


def _only(resource: Resource, name: str, value: Any) -> Resource:
    """Return a record with one element, and with the contained resources that it refers to."""
    addresses = [one.get("reference") for one, _ in objects_in(value)]
    inside = [x for x in listed(resource, "contained") if isinstance(x, dict) and f"#{x.get('id')}" in addresses]
    return {"resourceType": resource["resourceType"], **({"contained": inside} if inside else {}), name: value}


def _links(name: str, value: Any) -> Iterator[tuple[Mapping[str, Any], Link]]:
    """Yield the links in a value of this element, each with its Reference."""
    for one, element in objects_in({name: value})[1:]:
        for link in links_in(one, element):
            yield from ((one, x) for x in (link, link.also) if x is not None)


def _targets(resource: Resource) -> set[str]:
    return {link.name for name, value in resource.items() for _, link in _links(name, value)}
