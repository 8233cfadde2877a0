"""Read EPCIS 1.2 and 2.0 in XML into the same events as JSON-LD, and write EPCIS 1.2, which many partners still use.

Versions 1.1 and 1.2 put their new fields inside `extension` elements; the reader looks through those. Nothing is
fetched, and a document with a DOCTYPE is refused.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any, NoReturn
from xml.parsers import expat

from p2pledger.applications.medicines.epcis.context import prefixes_of
from p2pledger.applications.medicines.epcis.documents import (
    DEPTH_MAX,
    EVENTS_MAX,
    EpcisDocument,
    checked_event,
    demand_size,
    fields_of,
    parse_json,
)
from p2pledger.applications.medicines.epcis.events import Event
from p2pledger.applications.medicines.epcis.vocabulary import DISPOSITIONS, ERRORS, PARTIES, STEPS, TRANSACTIONS
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.xml_parser import XmlHandlers, create_parser

EPCIS = "urn:epcglobal:epcis:xsd:1"
_NAMESPACES = {f"urn:epcglobal:{schema}:xsd:{version}" for schema in ("epcis", "epcis-query") for version in (1, 2)}
"""The schema puts only the root in one of these, but many programs make it the default namespace."""
_SCHEMA_INSTANCE = "http://www.w3.org/2001/XMLSchema-instance "
_ENVELOPE = {"EPCISBody", "QueryResults", "resultsBody"}
_SENSOR_PARTS = {"sensorMetadata", "sensorReport"}
_SENSOR_NUMBERS = {"value", "minValue", "maxValue", "meanValue", "sDev", "percRank", "percValue"}
_WRAPPERS = {"extension", "baseExtension"}
_STANDARD = {
    "cbvmda": "urn:epcglobal:cbv:mda",
    "gs1": "https://gs1.org/voc/",
    "rdfs": "http://www.w3.org/2000/01/rdf-schema#",
    "xml": "http://www.w3.org/XML/1998/namespace",
}
"""The prefixes that JSON documents need not declare."""
_TEXTS = {"epcList", "childEPCs", "inputEPCList", "outputEPCList", "correctiveEventIDs"}
_QUANTITIES = {"quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"}
_TYPED = {"bizTransactionList": TRANSACTIONS, "sourceList": PARTIES, "destinationList": PARTIES}
_WITH_FIELDS = {"readPoint", "bizLocation", "errorDeclaration", "ilmd"}

# The order of the fields in EPCIS 1.2. Those after `|` go inside an `extension` element.
_FIRST = "eventTime recordTime eventTimeZoneOffset"
_WHERE = "bizStep disposition readPoint bizLocation"
_ORDERS = {
    "ObjectEvent": f"epcList action {_WHERE} bizTransactionList | quantityList sourceList destinationList ilmd",
    "AggregationEvent": f"parentID childEPCs action {_WHERE} bizTransactionList | "
    "childQuantityList sourceList destinationList",
    "TransactionEvent": f"bizTransactionList parentID epcList action {_WHERE} | "
    "quantityList sourceList destinationList",
    "TransformationEvent": "inputEPCList inputQuantityList outputEPCList outputQuantityList transformationID "
    f"{_WHERE} bizTransactionList sourceList destinationList ilmd |",
}
_EMPTY = {"ObjectEvent": "epcList", "AggregationEvent": "childEPCs", "TransactionEvent": "epcList"}
"""The list that the schema requires in each event type, even when it is empty."""


@dataclass(slots=True)
class _Node:
    name: str
    """The local name, preceded by the namespace and a space unless the element is one of the standard's."""
    attributes: Mapping[str, str]
    line: int = 0
    inside: "list[_Node]" = field(default_factory=list)
    text: str = ""

    @property
    def local_name(self) -> str:
        return self.name.rpartition(" ")[2]

    def error(self, problem: str) -> InvalidInput:
        return InvalidInput(f"line {self.line}: {self.local_name[:60]} {problem}")


# Reading


def read_json_or_xml(data: bytes) -> tuple[Event, ...]:
    """Return the events of a JSON-LD or XML document. Raises InvalidInput."""
    return parse_json_or_xml(data).events


def parse_json_or_xml(data: bytes) -> EpcisDocument:
    """Read a JSON-LD or XML document. Raises InvalidInput."""
    is_xml = data.lstrip(b"\xef\xbb\xbf\xff\xfe\0 \t\r\n").startswith(b"<")  # in UTF-8 or UTF-16
    return _parse_xml(data) if is_xml else parse_json(data)


def read_xml(data: bytes) -> tuple[Event, ...]:
    """Return the events of an EPCISDocument or EPCISQueryDocument in XML. Raises InvalidInput."""
    return _parse_xml(data).events


def _parse_xml(data: bytes) -> EpcisDocument:
    demand_size(data)
    reader = _Reader()
    root = reader.read(data)
    if root.name not in ("EPCISDocument", "EPCISQueryDocument"):
        raise InvalidInput(
            f"this is not an EPCIS document: its root must be EPCISDocument or EPCISQueryDocument in the namespace "
            f"{EPCIS} (or of version 2, or of queries), but is {root.name[:120]!r}"
        )
    if not any(one.name == "EPCISBody" for one in root.inside):
        raise root.error("has no EPCISBody; the standard's elements must be in no namespace or in that of EPCIS")
    names, unread = _Prefixes(reader.prefixes), list[str]()
    events = list(_events(root, unread))
    if len(events) > EVENTS_MAX:
        raise InvalidInput(f"the document has {len(events)} events; the limit is {EVENTS_MAX}")
    listed = [{**_fields(event, names), "type": event.name} for event in events]
    read = (checked_event({**one, "@context": names.context}, number) for number, one in enumerate(listed, start=1))
    unread += (name for event in events for name in _unread_attributes(event))
    return EpcisDocument(tuple(read), tuple(dict.fromkeys(unread)))


class _Reader:
    """A parser that turns XML into a tree of `_Node`s."""

    def __init__(self) -> None:
        self.prefixes: dict[str, str] = {}
        """The document's prefix for each namespace."""
        self._top = _Node("", {})
        self._around: list[tuple[_Node, list[str]]] = [(self._top, [])]
        """The open elements, each with the pieces of its text."""
        self._parser = create_parser(XmlHandlers(self._start, self._characters, self._end, self._doctype), " ")
        self._parser.StartNamespaceDeclHandler = self._prefix

    def read(self, data: bytes) -> _Node:
        try:
            self._parser.Parse(data, True)
        except expat.ExpatError as error:
            raise InvalidInput(f"invalid XML in line {error.lineno}: {expat.ErrorString(error.code)}") from error
        except (LookupError, ValueError) as error:
            raise InvalidInput(f"invalid XML: {error}") from error
        return self._top.inside[0]

    def _start(self, name: str, attributes: Mapping[str, str]) -> None:
        if len(self._around) > DEPTH_MAX:
            raise InvalidInput(f"the document is nested deeper than {DEPTH_MAX} levels")
        namespace, _, local = name.rpartition(" ")
        node = _Node(local if namespace in _NAMESPACES else name, attributes, self._parser.CurrentLineNumber)
        self._around[-1][0].inside.append(node)
        self._around.append((node, []))

    def _end(self, _: str) -> None:
        node, pieces = self._around.pop()
        node.text = "".join(pieces)

    def _characters(self, text: str) -> None:
        self._around[-1][1].append(text)

    def _prefix(self, prefix: str | None, namespace: str) -> None:
        self.prefixes.setdefault(namespace, prefix or "ns")

    def _doctype(self, *_: object) -> NoReturn:
        raise InvalidInput("the document has a DOCTYPE, which EPCIS does not use and which could declare entities")


class _Prefixes:
    """The mapping from namespaces to unique prefixes, as JSON-LD needs it."""

    def __init__(self, declared: Mapping[str, str]) -> None:
        self._declared = declared
        self._prefixes = {namespace: prefix for prefix, namespace in _STANDARD.items()}
        self.context: dict[str, str] = {}

    def json_name(self, name: str) -> str:
        namespace, _, local = name.rpartition(" ")
        if not namespace:
            return local
        if namespace not in self._prefixes:
            wanted, taken = self._declared.get(namespace, "ns"), set(self._prefixes.values())
            numbered = (f"{wanted}{number}" for number in range(2, len(taken) + 3))
            prefix = wanted if wanted not in taken else next(one for one in numbered if one not in taken)
            self._prefixes[namespace], self.context[prefix] = prefix, namespace
        return f"{self._prefixes[namespace]}:{local}"


def _events(node: _Node, unread: list[str]) -> Iterator[_Node]:
    """Yield the event elements below the envelope, and add the names of its other parts to `unread`."""
    for one in _unwrapped(node):
        if one.name == "EventList":
            yield from _unwrapped(one)
        elif one.name in _ENVELOPE:
            yield from _events(one, unread)
        elif misplaced := _first_event(one):
            raise misplaced.error("is not in the EventList of the EPCISBody, or is in the wrong namespace")
        elif one.name not in ("queryName", "subscriptionID"):
            unread.append(one.local_name)


def _first_event(node: _Node) -> _Node | None:
    if node.local_name in (*_ORDERS, "AssociationEvent", "QuantityEvent"):
        return node
    return next(filter(None, map(_first_event, node.inside)), None)


def _unread_attributes(node: _Node) -> Iterator[str]:
    """Yield the attributes on the standard's elements that JSON, and so a stored event, has no place for."""
    if " " in node.name or node.name in _SENSOR_PARTS:
        return
    for name in node.attributes:
        if not name.startswith(_SCHEMA_INSTANCE) and not (name == "type" and f"{node.name}List" in _TYPED):
            yield f"the attribute {name.rpartition(' ')[2]} of {node.name}"
    for one in node.inside:
        yield from _unread_attributes(one)


def _unwrapped(node: _Node) -> Iterator[_Node]:
    """Yield the children of an element that may not contain text, looking through `extension` wrappers."""
    if node.text.strip():
        raise node.error("must contain elements, not text")
    for one in node.inside:
        if one.name in _WRAPPERS:
            yield from _unwrapped(one)
        else:
            yield one


def _entries(node: _Node, *allowed: str) -> list[_Node]:
    """Return the children of a list element, which must have one of these names."""
    entries = list(_unwrapped(node))
    for one in entries:
        if one.name not in allowed:
            raise one.error(f"is not allowed in {node.name}, which may only contain {' and '.join(allowed)}")
    return entries


def _text(node: _Node) -> str:
    if node.inside:
        raise node.error("must contain text, not elements")
    return node.text.strip()


def _fields(node: _Node, names: _Prefixes) -> dict[str, Any]:
    """Return the children of an element as the JSON format has them."""
    found: dict[str, Any] = {}
    own = []
    for one in _unwrapped(node):
        if " " in one.name:
            own.append(one)
        elif one.name == "sensorReport":
            found.setdefault(one.name, []).append(_standard(one, names))
        elif one.name == "type":
            raise one.error(f"is not allowed in {node.name}")
        elif one.name in found:
            raise one.error(f"appears twice in one {node.name}")
        else:
            found[one.name] = _standard(one, names)
    return {name: value for name, value in found.items() if value not in ([], {}, "")} | _own_fields(own, names)


def _own_fields(nodes: Iterable[_Node], names: _Prefixes) -> dict[str, Any]:
    """Return a company's extension fields. Several with the same name become a list."""
    found: dict[str, list[Any]] = {}
    for one in nodes:
        found.setdefault(names.json_name(one.name), []).append(_own(one, names))
    return {name: values if len(values) > 1 else values[0] for name, values in found.items()}


def _standard(node: _Node, names: _Prefixes) -> Any:
    """Return the JSON value of one of the standard's elements."""
    if node.name in _TEXTS:
        return [_text(one) for one in _entries(node, _entry_name(node.name))]
    if node.name in _QUANTITIES:
        return [_fields(one, names) for one in _entries(node, "quantityElement")]
    if node.name in _TYPED:
        entries = _entries(node, node.name.removesuffix("List"))
        return [{**_type_of(one), one.name: _text(one)} for one in entries]
    if node.name == "sensorElementList":
        return [_fields(one, names) for one in _entries(node, "sensorElement")]
    if node.name in _SENSOR_PARTS:
        values = {names.json_name(name): _sensor_value(name, text) for name, text in node.attributes.items()}
        return values | _fields(node, names)
    if node.name == "persistentDisposition":
        entries = _entries(node, "set", "unset")
        return {name: [_text(one) for one in entries if one.name == name] for name in ("set", "unset") if entries}
    if node.name in _WITH_FIELDS:
        return _fields(node, names)
    return _number(_text(node)) if node.name == "quantity" else _text(node)


def _entry_name(list_name: str) -> str:
    return "correctiveEventID" if list_name == "correctiveEventIDs" else "epc"


def _type_of(node: _Node) -> dict[str, str]:
    return {"type": node.attributes["type"].strip()} if "type" in node.attributes else {}


def _sensor_value(name: str, text: str) -> str | float | bool:
    if name == "booleanValue":
        return {"true": True, "1": True, "false": False, "0": False}.get(text.strip(), text)
    return _number(text.strip()) if name in _SENSOR_NUMBERS else text


def _number(text: str) -> str | float:
    """Return an XML number as a number, and anything else unchanged."""
    if re.fullmatch(r"[+-]?[0-9]{1,18}", text):
        return int(text)
    is_decimal = re.fullmatch(r"[+-]?(?:[0-9]{1,18}(?:\.[0-9]*)?|\.[0-9]+)(?:[eE][+-]?[0-9]{1,2})?", text)
    return float(text) if is_decimal else text


def _own(node: _Node, names: _Prefixes) -> Any:
    """Return the JSON value of an extension field: its text, or an object with its attributes and children."""
    if not node.inside and not node.attributes:
        return node.text
    said = {f"@{names.json_name(name)}": value for name, value in node.attributes.items()}
    return said | _own_fields(node.inside, names) | ({"#text": node.text.strip()} if node.text.strip() else {})


# Writing


def write_xml(events: Iterable[Event], created: str) -> bytes:
    """Return an EPCIS 1.2 document. Raises InvalidInput if an event has something that version cannot express."""
    listed, prefixes = [], dict(_STANDARD)
    for number, event in enumerate(events, start=1):
        for prefix, namespace in prefixes_of(event.context).items():
            if prefixes.setdefault(prefix, namespace) != namespace:
                raise InvalidInput(f"event {number}: {prefix} stands for something else in another event; use JSON")
        listed.append(_event(event, number))
    declared = {f"xmlns:{prefix}": namespace for prefix, namespace in prefixes.items()}
    head = {"xmlns:epcis": EPCIS, **declared, "schemaVersion": "1.2", "creationDate": created}
    body = _element("EPCISBody", _element("EventList", "".join(listed)))
    document = '<?xml version="1.0" encoding="UTF-8"?>\n' + _element("epcis:EPCISDocument", body, head) + "\n"
    _Reader().read(document.encode())  # This refuses a prefix that no event has declared.
    return document.encode()


def _event(event: Event, number: int) -> str:
    fields = fields_of(event)
    kind = fields.pop("type")
    if kind not in _ORDERS:
        raise InvalidInput(f"event {number}: EPCIS 1.2 has no {kind}; use JSON")
    empty: dict[str, Any] = {_EMPTY[kind]: []} if kind in _EMPTY else {}
    written = {name: _written(name, value) for name, value in (empty | fields).items()}
    first, later = _ORDERS[kind].split("|")
    about = _taken(written, "eventID errorDeclaration")
    text = _taken(written, _FIRST) + (_element("baseExtension", about) if about else "") + _taken(written, first)
    more = _taken(written, later)
    text += _element("extension", more) if more else ""
    if left := [name for name in written if ":" not in name]:
        raise InvalidInput(f"event {number}: EPCIS 1.2 has no {left[0]}; use JSON")
    whole = _element(kind, text + "".join(written.values()))
    return _element("extension", whole) if kind == "TransformationEvent" else whole


def _taken(written: dict[str, str], names: str) -> str:
    return "".join(written.pop(name, "") for name in names.split())


def _written(name: str, value: Any) -> str:
    if name in _TYPED:
        return _element(name, "".join(_typed(name, one) for one in value))
    if name in _TEXTS:
        return _element(name, "".join(_element(_entry_name(name), _escaped(one)) for one in value))
    if name in _QUANTITIES:
        return _element(name, "".join(_element("quantityElement", _inside(one)) for one in value))
    if isinstance(value, list | tuple):
        return "".join(_written(name, one) for one in value)
    if isinstance(value, dict):
        attributes = {one.removeprefix("@"): text for one, text in value.items() if one.startswith("@")}
        return _element(name, _escaped(value.get("#text", "")) + _inside(value), attributes)
    vocabulary = {"bizStep": STEPS, "disposition": DISPOSITIONS, "reason": ERRORS}.get(name)
    text = str(value).lower() if isinstance(value, bool) else str(value)
    return _element(name, _escaped(vocabulary.old_uri(text) if vocabulary else text))


def _inside(fields: Mapping[str, Any]) -> str:
    return "".join(_written(name, value) for name, value in fields.items() if name[0] not in "@#")


def _typed(name: str, entry: Mapping[str, str]) -> str:
    called = name.removesuffix("List")
    kind = {"type": _TYPED[name].old_uri(entry["type"])} if "type" in entry else {}
    return _element(called, _escaped(entry[called]), kind)


def _element(name: str, inside: str, attributes: Mapping[str, str] | None = None) -> str:
    if not re.fullmatch(r"[A-Za-z_][\w.-]*(:[A-Za-z_][\w.-]*)?", name):
        raise InvalidInput(f"{name[:60]!r} is not a valid name in XML; use JSON")
    said = "".join(f' {called}="{_escaped(value)}"' for called, value in (attributes or {}).items())
    return f"<{name}{said}>{inside}</{name}>" if inside else f"<{name}{said}/>"


def _escaped(text: str) -> str:
    if re.search(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]", text):
        raise InvalidInput("an event has a character that XML does not allow; use JSON")
    for plain, escape in (("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ('"', "&quot;"), ("\r", "&#13;")):
        text = text.replace(plain, escape)
    return text
