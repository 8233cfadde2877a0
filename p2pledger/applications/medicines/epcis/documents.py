"""Read and write EPCIS 2.0 documents in JSON-LD. A refusal names the event and the field that is wrong.

This is not a general JSON-LD processor: `context` describes how much of `@context` is understood.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass
from typing import Any

import msgspec

from p2pledger.applications.medicines.epcis.context import read_context, without_standard_terms
from p2pledger.applications.medicines.epcis.events import FORMS, Event, ObjectEvent, TransformationEvent, when
from p2pledger.applications.medicines.epcis.vocabulary import (
    DISPOSITIONS,
    ERRORS,
    PARTIES,
    STEPS,
    TRANSACTIONS,
    Vocabulary,
)
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json
from p2pledger.primitives.text import text_of

BYTES_MAX = 64 * 1024 * 1024
"""The largest document, far above what a pallet of ten thousand packages needs."""
EVENTS_MAX = 100_000
DEPTH_MAX = 32
"""The deepest nesting of objects and lists. The standard needs ten levels."""
CONTEXT = "https://ref.gs1.org/standards/epcis/epcis-context.jsonld"
_VOCABULARIES = {
    "bizStep": STEPS,
    "disposition": DISPOSITIONS,
    "persistentDisposition": DISPOSITIONS,
    "bizTransactionList": TRANSACTIONS,
    "sourceList": PARTIES,
    "destinationList": PARTIES,
    "errorDeclaration": ERRORS,
}
_EXTENDED = ("readPoint", "bizLocation", "errorDeclaration")
"""The fields that may contain a company's extension fields, as the event itself may."""
_OWN = ":"
_SHOWN_MAX = 60
_NAMES_SHOWN_MAX = 10
_PATHS = {
    "EPCISDocument": ("epcisBody", "eventList"),
    "EPCISQueryDocument": ("epcisBody", "queryResults", "resultsBody", "eventList"),
}
_ENVELOPE = {"@context", "id", "type", "schemaVersion", "creationDate", "queryName", "subscriptionID"}
"""The members that describe the document itself and say nothing about goods or partners."""


@dataclass(frozen=True, slots=True)
class EpcisDocument:
    """The events of a document, and the names of its other parts."""

    events: tuple[Event, ...]
    unread: tuple[str, ...] = ()
    """The parts outside the events, such as the header and master data. They are not stored, so tell the user."""

    @property
    def warnings(self) -> list[str]:
        """Warnings for the sender about a document that is nevertheless valid."""
        names = ", ".join(name[:_SHOWN_MAX] for name in self.unread[:_NAMES_SHOWN_MAX])
        names += " and more" if len(self.unread) > _NAMES_SHOWN_MAX else ""
        unread = [f"only events are read and stored, so these parts are not: {names}"] if self.unread else []
        return unread if self.events else [*unread, "the document has no events"]


def read_document(data: bytes) -> tuple[Event, ...]:
    """Return the events of an EPCISDocument, an EPCISQueryDocument or a single event. Raises InvalidInput."""
    return parse_json(data).events


def parse_json(data: bytes) -> EpcisDocument:
    """Read a JSON-LD document that came from outside. Raises InvalidInput."""
    demand_size(data)
    document = read_json(text_of(data, "the document", BYTES_MAX), "an EPCIS document")
    if not isinstance(document, dict):
        raise InvalidInput("an EPCIS document is an object in JSON, but this is not one")
    demand_shallow(document)
    if not document.get("@context"):
        raise InvalidInput(f"@context is missing: an EPCIS document must name the context {CONTEXT}")
    shared, events, unread = without_standard_terms(read_context(document["@context"])), [], list[str]()
    for number, fields in enumerate(_listed(document, unread), start=1):
        own = without_standard_terms(read_context(fields["@context"], shared)) if "@context" in fields else shared
        events.append(checked_event({**fields, "@context": own}, number))
    return EpcisDocument(tuple(events), tuple(unread))


def read_stored(data: bytes) -> Event:
    """Parse an EPCIS event that `write_stored` wrote, skipping the input checks that later releases added."""
    document = msgspec.json.decode(data)
    (fields,) = document["epcisBody"]["eventList"]
    return event_of({**fields, "@context": read_context(document["@context"])})


def write_stored(event: Event) -> bytes:
    """Serialise an EPCIS event as a compact document of its own, for storage."""
    return msgspec.json.encode(_document([event], event.event_time, None))


def demand_writable(event: Event) -> None:
    """Raise InvalidInput if an event is nested too deeply to be read back from a document or a query result."""
    demand_shallow(_document([event], event.event_time, "SimpleEventQuery"))


def demand_size(data: bytes) -> None:
    """Raise InvalidInput if a document is too large."""
    if len(data) > BYTES_MAX:
        raise InvalidInput(f"the document has {len(data)} bytes; the limit is {BYTES_MAX}")


def checked_event(fields: Mapping[str, Any], number: int) -> Event:
    """Build an event like `event_of`, and apply the rules for new input that stored events need not meet."""
    event = event_of(fields, number)
    for name in event.ilmd if isinstance(event, ObjectEvent | TransformationEvent) else ():
        if ":" not in name:
            raise InvalidInput(f"event {number}, ilmd: {name[:_SHOWN_MAX]!r} needs a namespace, as in cbvmda:lotNumber")
    return event


def write_document(events: Iterable[Event], created: str) -> bytes:
    """Return an EPCISDocument with these events and this creation date."""
    return _written(events, created, None)


def write_answer(events: Iterable[Event], created: str, query: str = "SimpleEventQuery") -> bytes:
    """Return an EPCISQueryDocument with these events as the results of the named query."""
    return _written(events, created, query)


def _written(events: Iterable[Event], created: str, query: str | None) -> bytes:
    return msgspec.json.format(msgspec.json.encode(_document(events, created, query)), indent=2) + b"\n"


def _document(events: Iterable[Event], created: str, query: str | None) -> dict[str, Any]:
    """Build a document. An event that uses a prefix differently from an earlier one gets its own context."""
    shared: dict[str, Any] = {}
    listed = []
    for event in events:
        fields = fields_of(event)
        for prefix, meaning in event.context.items():
            shared.setdefault(prefix, meaning)
        others = {prefix: meaning for prefix, meaning in event.context.items() if shared[prefix] != meaning}
        listed.append({**fields, "@context": others} if others else fields)
    body = {"eventList": listed}
    return {
        "@context": [CONTEXT, *({prefix: meaning} for prefix, meaning in shared.items())],
        "type": "EPCISDocument" if query is None else "EPCISQueryDocument",
        "schemaVersion": "2.0",
        "creationDate": created,
        "epcisBody": body if query is None else {"queryResults": {"queryName": query, "resultsBody": body}},
    }


def event_of(fields: Mapping[str, Any], number: int = 1) -> Event:
    """Build an event from its JSON fields, with its definitions in `@context`. Raises InvalidInput that names the
    field.
    """
    spelled = {name: _with_short_terms(_VOCABULARIES.get(name), value) for name, value in fields.items()}
    for name in _EXTENDED:
        if isinstance(spelled.get(name), dict):
            spelled[name] = _split_extensions(spelled[name])
    try:
        event: Event = msgspec.convert(_split_extensions(spelled), prepared(Event))
        when(event)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"event {number}{_explained(str(error), spelled)}") from error
    except ValueError as error:
        raise InvalidInput(f"event {number}, eventTime is {fields['eventTime']!r}: {error}") from error
    return event


def fields_of(event: Event) -> dict[str, Any]:
    """Return an event's JSON fields as `event_of` takes them, without `@context`."""
    fields = _merge_extensions(msgspec.to_builtins(event))
    fields.pop("@context", None)
    return fields | {name: _merge_extensions(fields[name]) for name in _EXTENDED if name in fields}


def demand_shallow(value: Any) -> None:
    """Raise InvalidInput if objects and lists are nested too deeply."""
    level = [value]
    for _ in range(DEPTH_MAX):
        level = [inner for outer in level for inner in _inside(outer)]
        if not level:
            return
    raise InvalidInput(f"the document is nested deeper than {DEPTH_MAX} levels")


def _inside(value: Any) -> Iterable[Any]:
    if isinstance(value, dict):
        return value.values()
    return value if isinstance(value, list) else ()


def _listed(document: Mapping[str, Any], unread: list[str]) -> Iterator[Mapping[str, Any]]:
    """Yield the fields of each event, and add the names of the document's other parts to `unread`."""
    path = _PATHS.get(str(document.get("type")))
    if path is None:
        yield document
        return
    events: Any = document
    for step in path:
        members = events if isinstance(events, dict) else {}
        if step != "eventList" and "eventList" in members:
            raise InvalidInput(f"eventList is in the wrong place: it belongs in {'.'.join(path[:-1])}")
        unread += [name for name in members if name != step and name not in _ENVELOPE]
        events = members.get(step)
    if not isinstance(events, list):
        raise InvalidInput("epcisBody has no eventList")
    if len(events) > EVENTS_MAX:
        raise InvalidInput(f"the document has {len(events)} events; the limit is {EVENTS_MAX}")
    for number, event in enumerate(events, start=1):
        if not isinstance(event, dict):
            raise InvalidInput(f"event {number} is not an object")
        yield event


def _with_short_terms(vocabulary: Vocabulary | None, value: Any) -> Any:
    """Return a value with all CBV terms in their short form."""
    if vocabulary is None:
        return value
    if isinstance(value, str):
        return vocabulary.bare(value)
    if isinstance(value, list):
        return [_with_short_terms(vocabulary, one) for one in value]
    return (
        {name: _with_short_terms(vocabulary, one) for name, one in value.items()} if isinstance(value, dict) else value
    )


def _split_extensions(fields: Mapping[str, Any]) -> dict[str, Any]:
    """Move the extension fields, which are those with a prefix, into a member of their own."""
    own = {name: value for name, value in fields.items() if ":" in name}
    others = {name: value for name, value in fields.items() if ":" not in name}
    return others | ({_OWN: own} if own else {})


def _merge_extensions(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name != _OWN} | dict(fields.get(_OWN, {}))


# Error messages


_KINDS = {"str": "text", "int": "a number", "float": "a number", "array": "a list", "object": "an object"}
_KINDS |= {"bool": "true or false", "null": "nothing", "NoneType": "nothing"}


def _explained(error: str, fields: Mapping[str, Any]) -> str:
    """Reword an error from msgspec for the document's author, with the field, its value and the rule."""
    what, _, path = error.partition(" - at `$")
    steps = re.findall(r"[^.\[\]`]+", path)
    value: Any = fields
    for step in steps:
        value = value[int(step)] if isinstance(value, list) else value.get(step) if isinstance(value, dict) else None
    where = "".join(f" {int(step) + 1}" if step.isdigit() else f", {step}" for step in steps)
    for pattern, words in FORMS.items():
        if repr(pattern) in what:
            return f"{where} is {str(value)[:_SHOWN_MAX]!r}, and must be {words}"
    return where + _plainly(what)


def _plainly(what: str) -> str:
    names = re.findall(r"`([^`]+)`", what)
    if what.startswith("Object missing"):
        return f": {names[0]} is missing"
    if what.startswith("Object contains unknown"):
        return f": the standard has no {names[0]}; extension fields need a prefix"
    if what.startswith("Expected") and len(names) == 2:
        return f" must be {_kinds(names[0])}, not {_kinds(names[1])}"
    if what.startswith("Invalid enum value"):
        return f" is {what.removeprefix('Invalid enum value ')}, and can be ADD, OBSERVE or DELETE"
    if what.startswith("Invalid value"):
        return f" is {what.removeprefix('Invalid value ')}, which is not an event type of EPCIS 2.0"
    return f": {what}"


def _kinds(names: str) -> str:
    """Reword a type as msgspec prints it, such as `int | float | null`."""
    return " or ".join(dict.fromkeys(_KINDS.get(name, name) for name in names.removesuffix(" | null").split(" | ")))
