"""Find where a resource breaks R4's structure: its elements, their cardinalities, their types and their required codes.

Invariants and profiles are left to the upstream server.
"""

import re
from collections.abc import Iterator
from itertools import zip_longest
from typing import Any

from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.patching.exact_json import DEPTH_MAX, Number
from p2pledger.health.fhir.patching.structures import RESOURCE, Element, elements_of, is_resource_type
from p2pledger.primitives.errors import InvalidInput

_TIME = r"([01]\d|2[0-3]):[0-5]\d:([0-5]\d|60)(\.\d+)?"
_INSTANT = rf"\d{{4}}-\d\d-\d\dT{_TIME}(Z|[+-](0\d|1[0-4]):[0-5]\d)"
_DATE = r"\d{4}(-\d\d(-\d\d)?)?"
_DATES = {"date": _DATE, "dateTime": f"{_DATE}|{_INSTANT}", "instant": _INSTANT}
_TEXTS = {"time": _TIME, "id": r"[A-Za-z0-9.-]{1,64}", "base64Binary": r"[A-Za-z0-9+/=\s]+", "code": r"\S(.*\S)?"}
_TEXTS |= _DATES | dict.fromkeys(("uri", "url", "canonical", "oid", "uuid"), r"\S+")
_LEAST = {"integer": -(2**31), "unsignedInt": 0, "positiveInt": 1}


def flaws(resource: Any, depth: int = 0) -> Iterator[str]:
    """Yield each flaw in a resource that `exact_json.load` has returned. It names elements, but never their values."""
    kind = resource.get("resourceType") if isinstance(resource, dict) else None
    if is_resource_type(kind):
        yield from _in_object({name: resource[name] for name in resource if name != "resourceType"}, str(kind), depth)
    else:
        yield "it has a resource of a type that R4 does not have"


def _in_object(members: dict[str, Any], type_name: str, depth: int) -> Iterator[str]:
    elements, present = elements_of(type_name), dict[str, Element]()
    for name in members:
        element = elements.get(name.removeprefix("_"))
        if element is None or (name != element.name and not element.is_primitive):
            quoted = f"element '{name}'" if re.fullmatch(r"\w{1,64}", name, re.ASCII) else "such element"
            yield f"{type_name} has no {quoted}"
        elif (other := present.setdefault(element.stem, element)) is not element:
            yield f"{type_name} cannot have both '{other.name}' and '{element.name}'"
    for stem in dict.fromkeys(one.stem for one in elements.values() if one.is_required and one.stem not in present):
        yield f"{type_name}.{stem} is required"
    for element in present.values():
        yield from _in_element(members, element, f"{type_name}.{element.name}", depth + 1)


def _in_element(members: dict[str, Any], element: Element, path: str, depth: int) -> Iterator[str]:
    names = (element.name, f"_{element.name}")
    if depth > DEPTH_MAX:
        yield f"it is nested more than {DEPTH_MAX} levels deep"
        return
    if any(isinstance(members[name], list) != element.repeats for name in names if name in members):
        yield f"{path} {'must' if element.repeats else 'cannot'} be a list"
        return
    for value, extra in zip_longest(*(members.get(x, ()) if element.repeats else [members.get(x)] for x in names)):
        if element.type == RESOURCE:
            yield from flaws(value, depth)
        elif not element.is_primitive and isinstance(value, dict):
            yield from _in_object(value, element.type, depth)
        elif not element.is_primitive or not isinstance(extra, dict | None):
            yield f"{path} is not a valid {element.type}"
        elif (value is not None or not extra) and not _is_valid(value, element):
            yield f"{path} is not {'one of its allowed codes' if element.codes else f'a valid {element.type}'}"
        elif extra:
            yield from _in_object(extra, element.type, depth)


def _is_valid(value: object, element: Element) -> bool:
    kind = element.type
    if kind in ("boolean", "decimal"):
        return isinstance(value, bool if kind == "boolean" else Number)
    if kind in _LEAST:
        return isinstance(value, Number) and value.text.lstrip("-").isdigit() and _LEAST[kind] <= value < 2**31
    if not isinstance(value, str) or not re.fullmatch(_TEXTS.get(kind, ".+"), value, re.ASCII | re.DOTALL):
        return False
    return _is_a_day(f"{value}-01-01"[:10]) if kind in _DATES else not element.codes or value in element.codes


def _is_a_day(text: str) -> bool:
    try:
        instants(text, "date")
    except InvalidInput:
        return False
    return True
