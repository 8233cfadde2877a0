"""EPCIS 2.0 documents as JSON-LD: read into events or refused by element, and written from events.

Of JSON-LD this knows prefixes. It fetches no context: what the standard's own says is built in.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from typing import Any

import msgspec

from p2pledger.medicines.epcis.events import FORMS, Event, when
from p2pledger.medicines.epcis.vocabulary import DISPOSITIONS, ERRORS, PARTIES, STEPS, TRANSACTIONS, Vocabulary
from p2pledger.primitives.codec import prepared
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.json_text import read_json

BYTES_MAX = 64 * 1024 * 1024
"""A pallet with ten thousand packages has one."""
EVENTS_MAX = 100_000
DEPTH_MAX = 32
"""Objects and lists in each other: the standard needs ten."""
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
"""Besides the event itself, these may have a company's own fields."""
_OWN = ":"
_SHOWN_MAX = 60


def read_document(data: bytes) -> tuple[Event, ...]:
    """The events of an EPCISDocument, a query's answer, or one event by itself; raises InvalidInput."""
    if len(data) > BYTES_MAX:
        raise InvalidInput(f"the document has {len(data)} bytes; the limit is {BYTES_MAX}")
    try:
        document = read_json(data.decode("utf-8-sig"), "an EPCIS document")
    except UnicodeDecodeError as error:
        raise InvalidInput(f"the document is not UTF-8: {error.reason} at byte {error.start}") from error
    if not isinstance(document, dict):
        raise InvalidInput("an EPCIS document is an object")
    demand_shallow(document)
    if not document.get("@context"):
        raise InvalidInput(f"@context is missing: without {CONTEXT} the words have no meaning")
    prefixes = _prefixes(document["@context"])
    return tuple(
        event_of({**fields, "@context": prefixes | _prefixes(fields.get("@context", []))}, number)
        for number, fields in enumerate(_listed(document), start=1)
    )


def write_document(events: Iterable[Event], created: str) -> bytes:
    """An EPCISDocument that was made at this time."""
    return _written(events, created, None)


def write_answer(events: Iterable[Event], created: str, query: str = "SimpleEventQuery") -> bytes:
    """An EPCISQueryDocument with the results of the query of this name."""
    return _written(events, created, query)


def _written(events: Iterable[Event], created: str, query: str | None) -> bytes:
    """Where two events have one prefix for two things, they say so."""
    shared: dict[str, str] = {}
    listed = []
    for event in events:
        fields = fields_of(event)
        for prefix, meaning in event.context.items():
            shared.setdefault(prefix, meaning)
        others = {prefix: meaning for prefix, meaning in event.context.items() if shared[prefix] != meaning}
        listed.append({**fields, "@context": others} if others else fields)
    body = {"eventList": listed}
    document = {
        "@context": [CONTEXT, *({prefix: meaning} for prefix, meaning in shared.items())],
        "type": "EPCISDocument" if query is None else "EPCISQueryDocument",
        "schemaVersion": "2.0",
        "creationDate": created,
        "epcisBody": body if query is None else {"queryResults": {"queryName": query, "resultsBody": body}},
    }
    return msgspec.json.format(msgspec.json.encode(document), indent=2) + b"\n"


def event_of(fields: Mapping[str, Any], number: int = 1) -> Event:
    """An event from its JSON fields, with its prefixes as `@context`; raises InvalidInput that names the element."""
    spelled = {name: _in_words(_VOCABULARIES.get(name), value) for name, value in fields.items()}
    for name in _EXTENDED:
        if isinstance(spelled.get(name), dict):
            spelled[name] = _own_apart(spelled[name])
    try:
        event: Event = msgspec.convert(_own_apart(spelled), prepared(Event))
        when(event)
    except msgspec.ValidationError as error:
        raise InvalidInput(f"event {number}{_told(str(error), spelled)}") from error
    except ValueError as error:
        raise InvalidInput(f"event {number}, eventTime is {fields['eventTime']!r}: {error}") from error
    return event


def fields_of(event: Event) -> dict[str, Any]:
    """Its JSON fields, as `event_of` takes them, but for the prefixes."""
    fields = _together(msgspec.to_builtins(event))
    fields.pop("@context", None)
    return fields | {name: _together(fields[name]) for name in _EXTENDED if name in fields}


def demand_shallow(value: Any) -> None:
    """Raises InvalidInput where objects and lists are nested deeper than we would follow."""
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


def _listed(document: Mapping[str, Any]) -> Iterator[Mapping[str, Any]]:
    """The fields of each event, wherever they stand."""
    kind, body = document.get("type"), document.get("epcisBody")
    if kind not in ("EPCISDocument", "EPCISQueryDocument"):
        yield document
        return
    if kind == "EPCISQueryDocument" and isinstance(body, dict):
        results = body.get("queryResults")
        body = results.get("resultsBody") if isinstance(results, dict) else None
    events = body.get("eventList") if isinstance(body, dict) else None
    if not isinstance(events, list):
        raise InvalidInput("epcisBody has no eventList")
    if len(events) > EVENTS_MAX:
        raise InvalidInput(f"the document has {len(events)} events; the limit is {EVENTS_MAX}")
    for number, event in enumerate(events, start=1):
        if not isinstance(event, dict):
            raise InvalidInput(f"event {number} is no object")
        yield event


def _prefixes(context: Any) -> dict[str, str]:
    found: dict[str, str] = {}
    for part in context if isinstance(context, list) else [context]:
        if isinstance(part, dict) and all(isinstance(meaning, str) for meaning in part.values()):
            found |= part
        elif not isinstance(part, str):
            raise InvalidInput("@context may have addresses, and prefixes with the URI that each stands for")
    return found


def _in_words(vocabulary: Vocabulary | None, value: Any) -> Any:
    """With the standard's words by themselves, however they were spelled."""
    if vocabulary is None:
        return value
    if isinstance(value, str):
        return vocabulary.bare(value)
    if isinstance(value, list):
        return [_in_words(vocabulary, one) for one in value]
    return {name: _in_words(vocabulary, one) for name, one in value.items()} if isinstance(value, dict) else value


def _own_apart(fields: Mapping[str, Any]) -> dict[str, Any]:
    """A company's own fields have a prefix."""
    own = {name: value for name, value in fields.items() if ":" in name}
    others = {name: value for name, value in fields.items() if ":" not in name}
    return others | ({_OWN: own} if own else {})


def _together(fields: Mapping[str, Any]) -> dict[str, Any]:
    return {name: value for name, value in fields.items() if name != _OWN} | dict(fields.get(_OWN, {}))


# What is wrong, in words


_KINDS = {"str": "text", "int": "a number", "float": "a number", "array": "a list", "object": "an object"}
_KINDS |= {"bool": "true or false", "null": "nothing"}


def _told(error: str, fields: Mapping[str, Any]) -> str:
    """What msgspec says, for who wrote the document: the element, its value, the rule."""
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
        return f": the standard has no {names[0]}; your own need a prefix"
    if what.startswith("Expected") and len(names) == 2:
        return f" must be {_kinds(names[0])}, not {_kinds(names[1])}"
    if what.startswith("Invalid enum value"):
        return f" is {what.removeprefix('Invalid enum value ')}, and can be ADD, OBSERVE or DELETE"
    if what.startswith("Invalid value"):
        return f" is {what.removeprefix('Invalid value ')}, which is no event of the standard"
    return f": {what}"


def _kinds(names: str) -> str:
    """As msgspec has them: `int | float | null`."""
    return " or ".join(dict.fromkeys(_KINDS.get(name, name) for name in names.removesuffix(" | null").split(" | ")))
