"""The id of an event that follows from what it says: the event hash of GS1's Core Business Vocabulary 2.0.

Whoever gets the event in any spelling finds the same id. All that an event says stands in one line, the *pre-hash*:
the standard's fields in a fixed order, then whatever is left, sorted.

The standard's text leaves room, so this follows its reference implementation, epcis-event-hash-generator 1.9.3, also
where that is odd: where a company's own fields stand, and that a prefix in a sensor's report is written out only if the
document has declared it. That package itself is no part of ours: it fetches contexts from the network, brings a web
server, and carries the prefixes of one document over to the next.
"""

import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, datetime, timedelta
from hashlib import sha256
from typing import Any, NamedTuple, TypeAlias

from msgspec.structs import replace

from p2pledger.medicines.epcis.context import prefixes_of
from p2pledger.medicines.epcis.documents import fields_of
from p2pledger.medicines.epcis.events import Event
from p2pledger.medicines.epcis.identifiers import canonical
from p2pledger.medicines.epcis.vocabulary import (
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
"""Names of fields as they follow each other, each with the order inside of it."""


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
"""They are about the event, and not part of what has happened."""
_COMMENTS = {"comment", "rdfs:comment"}
_TYPED = {"bizTransactionList": "bizTransaction", "sourceList": "source", "destinationList": "destination"}
_TYPES = {"bizTransactionList": TRANSACTIONS, "sourceList": PARTIES, "destinationList": PARTIES}


class _Said(NamedTuple):
    """A field with its value, or with others inside."""

    name: str
    text: str
    inside: "Sequence[_Said]" = ()


def event_id(event: Event) -> str:
    """The event's id by its hash."""
    return f"ni:///sha-256;{sha256(pre_hash(event).encode()).hexdigest()}?ver=CBV2.0"


def with_ids(events: Sequence[Event]) -> list[Event]:
    """Each with the id that follows from it. What declares an error names the right events by their new ids."""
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
    """Everything that an event says, in one line."""
    fields, prefixes = fields_of(event), prefixes_of(event.context)
    said = [one for name, value in fields.items() if name not in _LEFT_OUT for one in _said(name, value, prefixes)]
    text, left = _in_order(said, _FIELDS)
    return f"eventType={fields['type']}{text}{_sorted(left)}"


# From JSON to names and texts


def _said(name: str, value: Any, prefixes: Mapping[str, str]) -> list[_Said]:
    """One for each value of a field; the entries of a list called `…List` stand in one."""
    if name in _COMMENTS:
        return []
    if name in _TYPED:
        return [_Said(name, "", [_typed(name, one, prefixes) for one in value])]
    called, values = _full_name(name, prefixes), value if isinstance(value, list | tuple) else [value]
    if not values:
        return []
    if name == "childEPCs":
        return [_Said(name, "", [_Said("epc", _text("epc", one, prefixes)) for one in values])]
    if called.endswith("List"):
        return [_Said(called, "", [_one(_entry(called, one), one, prefixes) for one in values])]
    return [_one(called, one, prefixes) for one in values]


def _one(name: str, value: Any, prefixes: Mapping[str, str]) -> _Said:
    if isinstance(value, dict):
        inside = [one for inner, each in value.items() if inner != "#text" for one in _said(inner, each, prefixes)]
        return _Said(name, _text(name, value.get("#text", ""), prefixes), inside)
    if isinstance(value, list):
        return _Said(name, "", [_one("", one, prefixes) for one in value])
    return _Said(name, _text(name, value, prefixes))


def _entry(name: str, value: Any) -> str:
    if name.endswith("EPCList"):
        return "epc"
    entry = name.removesuffix("List")
    return "quantityElement" if entry.lower().endswith("quantity") and isinstance(value, dict) else entry


def _typed(name: str, entry: Mapping[str, str], prefixes: Mapping[str, str]) -> _Said:
    """Order, source or destination, behind its type."""
    kind = [_Said("type", _TYPES[name].web_uri(_text("type", entry["type"], prefixes)))] if "type" in entry else []
    return _Said("", "", [*kind, _Said(_TYPED[name], _text(_TYPED[name], entry[_TYPED[name]], prefixes))])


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


def _in_order(said: Iterable[_Said], order: _Order) -> tuple[str, list[_Said]]:
    """The fields that have a place, and what is left. Those without anything in them are passed over."""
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


def _inside(one: _Said, order: _Order) -> tuple[str, Sequence[_Said]]:
    """As `_in_order`, with a company's own fields behind the others: those whose namespace ends with a slash."""
    if not order:
        return "", one.inside
    own = [inner for inner in one.inside if re.match(r"\{.*/\}", inner.name)]
    if len(one.inside) < 2 or any("action" in inner.name for inner in one.inside):
        own = []
    text, left = _in_order([inner for inner in one.inside if inner not in own], order)
    return text + _sorted(own), left


def _sorted(said: Sequence[_Said]) -> str:
    """All of it, by its text; a type stays before what it is the type of."""
    texts = [one.name + (f"={_value(one.text)}" if one.text else "") + _sorted(one.inside) for one in said]
    is_typed = any(one.name in _TYPED.values() for one in said)
    return "".join(texts if is_typed else sorted(texts))


def _value(text: str) -> str:
    """Numbers without zeros that say nothing, and things by their canonical links."""
    try:
        number = float(text)
        return str(int(number) if number.is_integer() else number)
    except (ValueError, OverflowError):
        return canonical(text)


def _time(text: str) -> str:
    """In UTC, to the millisecond."""
    try:
        moment = datetime.fromisoformat(text).astimezone(UTC)
        moment += timedelta(microseconds=round(moment.microsecond, -3) - moment.microsecond)
    except (ValueError, OverflowError):
        return text
    return moment.isoformat(timespec="milliseconds").removesuffix("+00:00") + "Z"
