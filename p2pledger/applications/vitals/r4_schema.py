"""Check an incoming Observation against the structure that FHIR R4 defines for it.

An Observation from a monitor becomes a patient's record, so it has to be valid before it is anchored. This module
checks element names, types, cardinalities, the required codes of `status` and `comparator`, and the invariants that
decide what a value means. It does not check terminology, profiles, or the inside of extensions and contained resources.

A few common slips have only one reading and are corrected: empty elements are removed, numbers and times are respelled,
and a missing `status`, `dimensions` or unit system is filled in. Errors name the element, never its value.
"""

import re
from collections.abc import Mapping
from dataclasses import replace
from decimal import Decimal
from functools import cache
from typing import Any, NoReturn

from p2pledger.health.fhir.dates import instants
from p2pledger.health.fhir.patching.structures import Element, elements_of
from p2pledger.primitives.errors import InvalidInput

STATUSES = ("registered", "preliminary", "final", "amended", "corrected", "cancelled", "entered-in-error", "unknown")
COMPARATORS = ("<", "<=", ">=", ">")
UCUM = "http://unitsofmeasure.org"
UCUM_UNITS = frozenset({
    "%", "/min", "{beats}/min", "{breaths}/min", "Cel", "[degF]", "mm[Hg]", "cm[H2O]", "kPa", "mbar", "cm", "m",
    "[in_i]", "g", "kg", "[lb_av]", "kg/m2", "L", "mL", "L/min", "mV", "uV", "ms", "s", "mg/dL", "mmol/L",
})  # fmt: skip
"""The UCUM codes that monitors commonly use. Any other unit is not claimed to be UCUM unless its sender says so."""
CODE = re.compile(r"\S+( \S+)*")
DECIMAL = re.compile(r"-?(0|[1-9][0-9]*)(\.[0-9]+)?([eE][+-]?[0-9]{1,3})?")
URI = re.compile(r"\S+")

_UNSTATED_UNIT_SYSTEM = "urn:p2pledger:unstated-unit-system"
_DEPTH_MAX = 24
"""Nested objects, each of which may be in an array: safely below the depth that record ingestion accepts."""
_CHECKED_AS = {
    "id": "code",
    "canonical": "uri",
    "markdown": "string",
    "xhtml": "string",
    "positiveInt": "integer",
    "Resource": "Contained",
    "Timing.repeat": "Any",
}
"""The types of R4 that have no check of their own here."""
_NARROWER_TYPES = {
    "Observation.status": "status",
    "Observation.referenceRange.low": "SimpleQuantity",
    "Observation.referenceRange.high": "SimpleQuantity",
    "Quantity.comparator": "comparator",
    "Range.low": "SimpleQuantity",
    "Range.high": "SimpleQuantity",
    "SampledData.origin": "SimpleQuantity",
}
_IS_REQUIRED = {"Observation.device": True, "Observation.status": False, "SampledData.dimensions": False}
"""Where we differ from R4: the device leads to the patient, and the others are filled in."""
_RESOURCE_TYPE = Element("resourceType", "resourceType", "code", repeats=False, is_attribute=False)
_OPAQUE = ("Any", "Contained", "Extension")
_TEXT = {
    "string": re.compile(r".+", re.DOTALL),
    "code": CODE,
    "uri": URI,
    "time": re.compile(r"([01][0-9]|2[0-3]):[0-5][0-9]:([0-5][0-9]|60)(\.[0-9]+)?"),
}
_CHOICES = {"status": STATUSES, "comparator": COMPARATORS}
_CONTAINABLE = ("Device", "DeviceMetric", "Location", "Organization", "Practitioner", "PractitionerRole")
_MODIFIERS = ("modifierExtension", "implicitRules")
_ISO_TIME = re.compile(
    r"(?P<day>[0-9-]{10})[T ](?P<clock>[0-9:.]+)((?P<utc>Z)|(?P<hours>[+-][0-9]{2}):?(?P<minutes>[0-9]{2})?)"
)
_NAME = re.compile(r"_?[a-z][A-Za-z0-9]{0,39}")


def checked_observation(observation: Mapping[str, Any]) -> dict[str, Any]:
    """Return a valid R4 Observation with the same meaning. Raises InvalidInput naming the element and the rule."""
    cleaned = _without_empty(observation, "Observation", 0)
    return {"status": "unknown", **_checked_object(cleaned, "Observation", "Observation")}


def _without_empty(value: Any, path: str, depth: int) -> Any:
    """Remove empty elements at any depth, and refuse the modifiers that R4 forbids a reader to ignore."""
    if depth > 2 * _DEPTH_MAX:
        _refuse("Observation", "is nested too deeply")
    if isinstance(value, list):
        items = [_without_empty(item, f"{path}[{number}]", depth + 1) for number, item in enumerate(value)]
        return [item for item in items if item not in ("", [], {})]
    if not isinstance(value, dict):
        return value
    members = {name: _without_empty(member, _inside(path, name), depth + 1) for name, member in value.items()}
    kept = {name: member for name, member in members.items() if member not in (None, "", [], {})}
    for name in _MODIFIERS:
        if name in kept:
            _refuse(f"{path}.{name}", "may change the meaning of the value, and this gateway does not understand it")
    return kept


@cache
def _elements(kind: str) -> Mapping[str, Element]:
    """Return R4's elements of a type, as a monitor may send them."""
    if kind == "SimpleQuantity":
        return {name: one for name, one in _elements("Quantity").items() if name != "comparator"}
    return {
        name: replace(
            one,
            type=_NARROWER_TYPES.get(f"{kind}.{name}") or _CHECKED_AS.get(one.type, one.type),
            is_required=_IS_REQUIRED.get(f"{kind}.{name}", one.is_required),
        )
        for name, one in elements_of(kind).items()
        if name not in _MODIFIERS
    } | ({"resourceType": _RESOURCE_TYPE} if kind == "Observation" else {})


@cache
def _required(kind: str) -> tuple[str, ...]:
    return tuple(name for name, one in _elements(kind).items() if one.is_required)


def _checked_object(value: Any, kind: str, path: str) -> dict[str, Any]:
    if not isinstance(value, dict):
        _refuse(path, "must be a JSON object")
    elements, checked = _elements(kind), {}
    for name, member in value.items():
        element, place = elements.get(name.removeprefix("_")), _inside(path, name)
        if element is None or (name.startswith("_") and not element.is_primitive):
            _refuse(place, "is not an element that FHIR R4 allows here")
        inner = element.type
        if name.startswith("_"):  # The extensions of a primitive element.
            checked[name] = member
        elif not element.repeats:
            checked[name] = _checked(member, inner, place)
        elif isinstance(member, list):
            checked[name] = [_checked(item, inner, f"{place}[{number}]") for number, item in enumerate(member)]
        else:
            _refuse(place, "must be a JSON array")
    for name in _required(kind):
        if name not in checked:
            _refuse(f"{path}.{name}", "is missing")
    return _with_invariants(checked, kind, path)


def _checked(value: Any, kind: str, path: str) -> Any:
    if kind[0].isupper() and kind not in _OPAQUE:
        return _checked_object(value, kind, path)
    value = _corrected(value, kind)
    if kind in _CHOICES:
        if value not in _CHOICES[kind]:
            _refuse(path, f"must be one of {', '.join(_CHOICES[kind])}")
    elif kind == "Contained":
        if not isinstance(value, dict) or value.get("resourceType") not in _CONTAINABLE or "patient" in value:
            _refuse(path, f"must be one of {', '.join(_CONTAINABLE)}, and must not name a patient")
    elif not _is_a(value, kind):
        _refuse(path, f"is not a valid {kind}")
    return value


def _corrected(value: Any, kind: str) -> Any:
    """Return a number or a time in FHIR's spelling, if it was written in another that means the same."""
    if kind in ("decimal", "integer") and isinstance(value, str) and DECIMAL.fullmatch(value):
        value = Decimal(value)
    if kind == "integer" and isinstance(value, Decimal) and -(2**31) <= value < 2**31 and value == int(value):
        return int(value)
    if kind in ("dateTime", "instant") and isinstance(value, str) and (time := _ISO_TIME.fullmatch(value)):
        return f"{time['day']}T{time['clock']}{time['utc'] or time['hours'] + ':' + (time['minutes'] or '00')}"
    return value


def _is_a(value: Any, kind: str) -> bool:
    match kind:
        case "decimal":
            return type(value) in (int, Decimal) and -1e300 < value < 1e300
        case "integer":
            return type(value) is int and -(2**31) <= value < 2**31
        case "boolean":
            return type(value) is bool
        case "dateTime" | "instant":
            return _is_date_time(value) and (kind == "dateTime" or "T" in value)
        case "Extension":
            return isinstance(value, dict) and isinstance(value.get("url"), str)
        case "Any":
            return True
        case _:
            return isinstance(value, str) and _TEXT[kind].fullmatch(value) is not None


def _is_date_time(value: Any) -> bool:
    try:
        instants(value, "")
    except InvalidInput:
        return False
    return True


def _with_invariants(value: dict[str, Any], kind: str, path: str) -> dict[str, Any]:
    match kind:
        case "Observation" | "Observation.component":
            _check_result(value, path)
        case "Quantity" | "SimpleQuantity" if "code" in value:  # qty-3: a coded unit needs a system.
            value.setdefault("system", UCUM if value["code"] in UCUM_UNITS else _UNSTATED_UNIT_SYSTEM)
        case "SampledData":
            value.setdefault("dimensions", 1)
        case "Period" if "start" in value and "end" in value:
            if instants(value["start"], "")[0] >= instants(value["end"], "")[1]:
                _refuse(path, "ends before it starts (per-1)")
        case "Observation.referenceRange" if not {"low", "high", "text"} & value.keys():
            _refuse(path, "needs a low, a high or a text (obs-3)")
    return value


def _check_result(result: Mapping[str, Any], path: str) -> None:
    values = [name for name in result if name.startswith("value")]
    if len(values) > 1 or sum(name.startswith("effective") for name in result) > 1:
        _refuse(path, "has more than one value[x] or effective[x]")
    if values and "dataAbsentReason" in result:
        _refuse(path, "has both a value and a dataAbsentReason (obs-6)")
    own = result["code"].get("coding", ())
    if values and any(one in own for part in result.get("component", ()) for one in part["code"].get("coding", ())):
        _refuse(path, "has a value, and a component with the same code (obs-7)")


def _inside(path: str, name: str) -> str:
    """Extend a path. A key that does not look like an element's name is not repeated, because it may be personal."""
    return f"{path}.{name if _NAME.fullmatch(name) else '?'}"


def _refuse(path: str, rule: str) -> NoReturn:
    raise InvalidInput(f"{path} {rule}")
