"""Compute an event's ID from its content, with the event hash of GS1's Core Business Vocabulary 2.0.

Every spelling of an event gives the same ID. The hash is taken over one line of text, the *pre-hash*, which has the
standard's fields in a fixed order and then all other fields, sorted.

The standard is ambiguous in places, so we follow its reference implementation, epcis-event-hash-generator 1.9.3, even
where that is odd: in the position of extension fields, and in expanding a prefix in a sensor report only if the
document declares it. We do not depend on that package, because it fetches contexts from the network, includes a web
server, and carries prefixes over from one document to the next.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, timedelta
from hashlib import sha256
from typing import Any, NamedTuple, TypeAlias

from msgspec.structs import replace

from p2pledger.applications.medicines.epcis.context import prefixes_of
from p2pledger.applications.medicines.epcis.documents import fields_of
from p2pledger.applications.medicines.epcis.events import Event, parse_time
from p2pledger.applications.medicines.epcis.identifiers import canonical
from p2pledger.applications.medicines.epcis.vocabulary import (
    ALARMS,
    COMPONENTS,
    DISPOSITIONS,
    GS1,
    MEASURED,
    PARTIES,
    STEPS,
    TRANSACTIONS,
)

_Order: TypeAlias = Mapping[str, Any]
"""Field names in their order, each with the order of the fields inside it."""


def _order(names: str) -> _Order:
    return {name: {} for name in names.split()}


_THINGS = _order("epc")
_QUANTITIES = {"quantityElement": _order("epcClass quantity uom")}
_SENSORS = {
    "sensorElement": {
        "sensorMetadata": _order(
            "time startTime endTime deviceID deviceMetadata rawData dataProcessingMethod bizRules"
        ),
        "sensorReport": _order(
            "type exception deviceID deviceMetadata rawData dataProcessingMethod time microorganism chemicalSubstance "
            "value component stringValue booleanValue hexBinaryValue uriValue minValue maxValue meanValue sDev "
            "percRank percValue uom coordinateReferenceSystem"
        ),
    }
}
_FIELDS: _Order = {
    **_order("eventTime eventTimeZoneOffset certificationInfo parentID"),
    **dict.fromkeys(("epcList", "inputEPCList", "childEPCs"), _THINGS),
    **dict.fromkeys(("quantityList", "childQuantityList", "inputQuantityList"), _QUANTITIES),
    "outputEPCList": _THINGS,
    "outputQuantityList": _QUANTITIES,
    **_order("action transformationID bizStep disposition"),
    "persistentDisposition": _order("set unset"),
    "readPoint": _order("id"),
    "bizLocation": _order("id"),
    "sensorElementList": _SENSORS,
}
_LEFT_OUT = {"type", "eventID", "recordTime", "errorDeclaration"}
"""The fields that describe the record of an event rather than what happened."""
_COMMENTS = {"comment", "rdfs:comment"}
_TYPED = {"bizTransactionList": "bizTransaction", "sourceList": "source", "destinationList": "destination"}
_TYPES = {"bizTransactionList": TRANSACTIONS, "sourceList": PARTIES, "destinationList": PARTIES}


class _Field(NamedTuple):
    """A field with its value or its inner fields."""

    name: str
    text: str
    inside: "Sequence[_Field]" = ()


def event_id(event: Event) -> str:
    """Return an event's hash ID."""
    return f"ni:///sha-256;{sha256(pre_hash(event).encode()).hexdigest()}?ver=CBV2.0"


def with_ids(events: Sequence[Event]) -> list[Event]:
    """Return the events with their hash IDs as eventIDs, updating the references in error declarations to match."""
    ids = [event_id(event) for event in events]
    renamed = {event.event_id: new for event, new in zip(events, ids, strict=True)}
    found = []
    for event, new in zip(events, ids, strict=True):
        declared = event.error_declaration
        if declared is not None:
            corrective = tuple(renamed.get(one, one) for one in declared.corrective_event_ids)
            declared = replace(declared, corrective_event_ids=corrective)
        found.append(replace(event, event_id=new, error_declaration=declared))
    return found


def pre_hash(event: Event) -> str:
    """Return the line of text that is hashed for an event's ID."""
    fields, prefixes = fields_of(event), prefixes_of(event.context)
    said = [one for name, value in fields.items() if name not in _LEFT_OUT for one in _fields(name, value, prefixes)]
    text, left = _in_order(said, _FIELDS)
    return f"eventType={fields['type']}{text}{_sorted(left)}"


# From JSON to names and texts


def _fields(name: str, value: Any, prefixes: Mapping[str, str]) -> list[_Field]:
    """Return one item for each value of a field. The entries of a field named `…List` are wrapped in a single item."""
    if name in _COMMENTS:
        return []
    if name in _TYPED:
        return [_Field(name, "", [_typed(name, one, prefixes) for one in value])]
    called, values = _full_name(name, prefixes), value if isinstance(value, list | tuple) else [value]
    if not values:
        return []
    if name == "childEPCs":
        return [_Field(name, "", [_Field("epc", _text("epc", one, prefixes)) for one in values])]
    if called.endswith("List"):
        return [_Field(called, "", [_one(_entry(called, one), one, prefixes) for one in values])]
    return [_one(called, one, prefixes) for one in values]


def _one(name: str, value: Any, prefixes: Mapping[str, str]) -> _Field:
    if isinstance(value, dict):
        inside = [one for inner, each in value.items() if inner != "#text" for one in _fields(inner, each, prefixes)]
        return _Field(name, _text(name, value.get("#text", ""), prefixes), inside)
    if isinstance(value, list):
        return _Field(name, "", [_one("", one, prefixes) for one in value])
    return _Field(name, _text(name, value, prefixes))


def _entry(name: str, value: Any) -> str:
    if name.endswith("EPCList"):
        return "epc"
    entry = name.removesuffix("List")
    return "quantityElement" if entry.lower().endswith("quantity") and isinstance(value, dict) else entry


def _typed(name: str, entry: Mapping[str, str], prefixes: Mapping[str, str]) -> _Field:
    """Return a business transaction, source or destination, preceded by its type."""
    kind = [_Field("type", _TYPES[name].web_uri(_text("type", entry["type"], prefixes)))] if "type" in entry else []
    return _Field("", "", [*kind, _Field(_TYPED[name], _text(_TYPED[name], entry[_TYPED[name]], prefixes))])


def _full_name(name: str, prefixes: Mapping[str, str]) -> str:
    prefix, separator, rest = name.partition(":")
    return f"{{{prefixes[prefix]}}}{rest}" if separator and prefix in prefixes else name


def _text(name: str, value: Any, prefixes: Mapping[str, str]) -> str:
    text = str(value).strip()
    prefix, separator, rest = text.partition(":")
    if separator and prefix in prefixes:
        text = prefixes[prefix] + rest
    match name:
        case "bizStep":
            return STEPS.web_uri(text)
        case "disposition" | "set" | "unset":
            return DISPOSITIONS.web_uri(text)
        case "component":
            return COMPONENTS.web_uri(text)
        case "type" | "exception" if text in MEASURED | ALARMS:
            return GS1 + text
    return text


# From names and texts to one line


def _in_order(said: Iterable[_Field], order: _Order) -> tuple[str, list[_Field]]:
    """Return the text of the fields that `order` lists, and the remaining fields. Empty fields are left out."""
    found: dict[str, list[str]] = {name: [] for name in order}
    left = []
    for one in said:
        if one.name not in order:
            left.append(one)
            continue
        text, inside = _inside(one, order[one.name])
        value = _time(one.text) if "time" in one.name.lower() and "Offset" not in one.name else _value(one.text)
        if value or text:
            found[one.name].append(one.name + (f"={value}" if value else "") + text)
        if inside:
            left.append(one._replace(inside=inside))
    return "".join("".join(sorted(texts)) for texts in found.values()), left


def _inside(one: _Field, order: _Order) -> tuple[str, Sequence[_Field]]:
    """Like `_in_order` for a field's content, with the extensions whose namespace ends in a slash placed last."""
    if not order:
        return "", one.inside
    own = [inner for inner in one.inside if re.match(r"\{.*/\}", inner.name)]
    if len(one.inside) < 2 or any("action" in inner.name for inner in one.inside):
        own = []
    text, left = _in_order([inner for inner in one.inside if inner not in own], order)
    return text + _sorted(own), left


def _sorted(said: Sequence[_Field]) -> str:
    """Return the text of these fields in sorted order, except that a type stays before the value that it describes."""
    texts = [one.name + (f"={_value(one.text)}" if one.text else "") + _sorted(one.inside) for one in said]
    is_typed = any(one.name in _TYPED.values() for one in said)
    return "".join(texts if is_typed else sorted(texts))


def _value(text: str) -> str:
    """Return a number without redundant zeros, or an identifier as its canonical link."""
    try:
        number = float(text)
        return str(int(number) if number.is_integer() else number)
    except ValueError, OverflowError:
        return canonical(text)


def _time(text: str) -> str:
    """Return a time in UTC, rounded to the millisecond."""
    try:
        moment = parse_time(text).astimezone(UTC)
        moment += timedelta(microseconds=round(moment.microsecond, -3) - moment.microsecond)
    except ValueError, OverflowError:
        return text
    return moment.isoformat(timespec="milliseconds").removesuffix("+00:00") + "Z"
