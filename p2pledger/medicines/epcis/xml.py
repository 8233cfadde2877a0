"""EPCIS 1.2 as XML, which many partners still send: read into the same events, and written from them.

    <ObjectEvent> … <extension> <quantityList> …

Each version has put its fields into an `extension` of the one before; for events that makes no difference. Nothing is
fetched, and a document that declares entities or its own grammar is refused.
"""

import re
from collections.abc import Iterable, Iterator, Mapping
from dataclasses import dataclass, field
from typing import Any
from xml.parsers import expat

from p2pledger.medicines.epcis.documents import BYTES_MAX, DEPTH_MAX, EVENTS_MAX, event_of, fields_of, read_document
from p2pledger.medicines.epcis.events import Event
from p2pledger.medicines.epcis.vocabulary import DISPOSITIONS, ERRORS, PARTIES, STEPS, TRANSACTIONS
from p2pledger.primitives.errors import InvalidInput

EPCIS = "urn:epcglobal:epcis:xsd:1"
_ROOTS = {f"{EPCIS} EPCISDocument", "urn:epcglobal:epcis-query:xsd:1 EPCISQueryDocument"}
_WRAPPERS = {"extension", "baseExtension"}
_STANDARD = {
    "cbvmda": "urn:epcglobal:cbv:mda",
    "gs1": "https://gs1.org/voc/",
    "rdfs": "http://www.w3.org/2000/01/rdf-schema#",
    "xml": "http://www.w3.org/XML/1998/namespace",
}
"""Prefixes that JSON documents need not declare."""
_TEXTS = {"epcList", "childEPCs", "inputEPCList", "outputEPCList", "correctiveEventIDs"}
_QUANTITIES = {"quantityList", "childQuantityList", "inputQuantityList", "outputQuantityList"}
_TYPED = {"bizTransactionList": TRANSACTIONS, "sourceList": PARTIES, "destinationList": PARTIES}
_WITH_FIELDS = {"readPoint", "bizLocation", "errorDeclaration", "ilmd"}

# Fields as EPCIS 1.2 orders them, from the first version on: `|` begins what stands in an extension.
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
"""They must be there, if without anything in them."""


@dataclass(slots=True)
class _Node:
    name: str
    """Behind its namespace and a space, where it has one."""
    attributes: Mapping[str, str]
    inside: "list[_Node]" = field(default_factory=list)
    text: str = ""


# In


def read_json_or_xml(data: bytes) -> tuple[Event, ...]:
    """The events of a document of either kind; raises InvalidInput."""
    return read_xml(data) if data.lstrip(b"\xef\xbb\xbf \t\r\n").startswith(b"<") else read_document(data)


def read_xml(data: bytes) -> tuple[Event, ...]:
    """The events of a document or of a query's answer; raises InvalidInput."""
    if len(data) > BYTES_MAX:
        raise InvalidInput(f"the document has {len(data)} bytes; the limit is {BYTES_MAX}")
    reader = _Reader()
    root = reader.read(data)
    if root.name not in _ROOTS:
        raise InvalidInput("this is no document of EPCIS 1.2: of later versions send JSON")
    events = [event for found in _all(root, "EventList") for event in _unwrapped(found)]
    if len(events) > EVENTS_MAX:
        raise InvalidInput(f"the document has {len(events)} events; the limit is {EVENTS_MAX}")
    names = _Prefixes(reader.prefixes)
    listed = [{**_fields(event, names), "type": event.name} for event in events]
    return tuple(event_of({**one, "@context": names.context}, number) for number, one in enumerate(listed, start=1))


class _Reader:
    def __init__(self) -> None:
        self.prefixes: dict[str, str] = {}
        """What the document calls each namespace."""
        self._top = _Node("", {})
        self._around = [self._top]

    def read(self, data: bytes) -> _Node:
        parser = expat.ParserCreate(namespace_separator=" ")
        parser.buffer_text = True
        parser.StartElementHandler, parser.EndElementHandler = self._start, self._end
        parser.CharacterDataHandler, parser.StartNamespaceDeclHandler = self._characters, self._prefix
        parser.StartDoctypeDeclHandler = self._grammar
        try:
            parser.Parse(data, True)
        except expat.ExpatError as error:
            raise InvalidInput(f"no XML in line {error.lineno}: {expat.ErrorString(error.code)}") from error
        except (LookupError, ValueError) as error:
            raise InvalidInput(f"no XML: {error}") from error
        return self._top.inside[0]

    def _start(self, name: str, attributes: Mapping[str, str]) -> None:
        node = _Node(name, attributes)
        if len(self._around) > DEPTH_MAX:
            raise InvalidInput(f"the document is nested deeper than {DEPTH_MAX} levels")
        self._around[-1].inside.append(node)
        self._around.append(node)

    def _end(self, _: str) -> None:
        self._around.pop()

    def _characters(self, text: str) -> None:
        self._around[-1].text += text

    def _prefix(self, prefix: str | None, namespace: str) -> None:
        self.prefixes.setdefault(namespace, prefix or "ns")

    def _grammar(self, *_: object) -> None:
        raise InvalidInput("the document has a DOCTYPE: EPCIS has none, and it may declare entities")


class _Prefixes:
    """One prefix for each namespace, as JSON has it."""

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


def _all(node: _Node, name: str) -> Iterator[_Node]:
    for one in node.inside:
        if one.name == name:
            yield one
        else:
            yield from _all(one, name)


def _unwrapped(node: _Node) -> Iterator[_Node]:
    for one in node.inside:
        if one.name in _WRAPPERS:
            yield from _unwrapped(one)
        else:
            yield one


def _fields(node: _Node, names: _Prefixes) -> dict[str, Any]:
    """As JSON has them."""
    found: dict[str, Any] = {}
    own = []
    for one in _unwrapped(node):
        if " " in one.name:
            own.append(one)
        elif one.name in found:
            raise InvalidInput(f"{one.name} stands twice in one {node.name}")
        else:
            found[one.name] = _standard(one, names)
    return {name: value for name, value in found.items() if value not in ([], {}, "")} | _own_fields(own, names)


def _own_fields(nodes: Iterable[_Node], names: _Prefixes) -> dict[str, Any]:
    """Those of a company: several with one name become a list."""
    found: dict[str, list[Any]] = {}
    for one in nodes:
        found.setdefault(names.json_name(one.name), []).append(_own(one, names))
    return {name: values if len(values) > 1 else values[0] for name, values in found.items()}


def _standard(node: _Node, names: _Prefixes) -> Any:
    if node.name in _TEXTS:
        return [one.text.strip() for one in node.inside]
    if node.name in _QUANTITIES:
        return [{part.name: _quantity(part) for part in one.inside} for one in node.inside]
    if node.name in _TYPED:
        return [{**one.attributes, one.name: one.text.strip()} for one in node.inside]
    return _fields(node, names) if node.name in _WITH_FIELDS else node.text.strip()


def _quantity(node: _Node) -> str | float:
    text = node.text.strip()
    is_number = node.name == "quantity" and re.fullmatch(r"[+-]?[0-9]+(\.[0-9]*)?", text)
    return float(text) if is_number and "." in text else int(text) if is_number else text


def _own(node: _Node, names: _Prefixes) -> Any:
    """A company's own field: text, or others inside."""
    if not node.inside and not node.attributes:
        return node.text
    said = {f"@{names.json_name(name)}": value for name, value in node.attributes.items()}
    return said | _own_fields(node.inside, names) | ({"#text": node.text.strip()} if node.text.strip() else {})


# Out


def write_xml(events: Iterable[Event], created: str) -> bytes:
    """A document of EPCIS 1.2; raises InvalidInput where an event says what that version cannot."""
    listed, prefixes = [], dict(_STANDARD)
    for number, event in enumerate(events, start=1):
        for prefix, namespace in event.context.items():
            if prefixes.setdefault(prefix, namespace) != namespace:
                raise InvalidInput(f"event {number}: {prefix} stands for something else in another one: send JSON")
        listed.append(_event(event, number))
    declared = {f"xmlns:{prefix}": namespace for prefix, namespace in prefixes.items()}
    head = {"xmlns:epcis": EPCIS, **declared, "schemaVersion": "1.2", "creationDate": created}
    body = _element("EPCISBody", _element("EventList", "".join(listed)))
    document = '<?xml version="1.0" encoding="UTF-8"?>\n' + _element("epcis:EPCISDocument", body, head) + "\n"
    _Reader().read(document.encode())  # finds a prefix that no event has declared
    return document.encode()


def _event(event: Event, number: int) -> str:
    fields = fields_of(event)
    kind = fields.pop("type")
    if kind not in _ORDERS:
        raise InvalidInput(f"event {number}: EPCIS 1.2 has no {kind}: send JSON")
    empty: dict[str, Any] = {_EMPTY[kind]: []} if kind in _EMPTY else {}
    written = {name: _written(name, value) for name, value in (empty | fields).items()}
    first, later = _ORDERS[kind].split("|")
    about = _taken(written, "eventID errorDeclaration")
    text = _taken(written, _FIRST) + (_element("baseExtension", about) if about else "") + _taken(written, first)
    more = _taken(written, later)
    text += _element("extension", more) if more else ""
    if left := [name for name in written if ":" not in name]:
        raise InvalidInput(f"event {number}: EPCIS 1.2 has no {left[0]}: send JSON")
    whole = _element(kind, text + "".join(written.values()))
    return _element("extension", whole) if kind == "TransformationEvent" else whole


def _taken(written: dict[str, str], names: str) -> str:
    return "".join(written.pop(name, "") for name in names.split())


def _written(name: str, value: Any) -> str:
    if name in _TYPED:
        return _element(name, "".join(_typed(name, one) for one in value))
    if name in _TEXTS:
        entry = "correctiveEventID" if name == "correctiveEventIDs" else "epc"
        return _element(name, "".join(_element(entry, _escaped(one)) for one in value))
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
        raise InvalidInput(f"{name[:60]!r} is no name in XML: send JSON")
    said = "".join(f' {called}="{_escaped(value)}"' for called, value in (attributes or {}).items())
    return f"<{name}{said}>{inside}</{name}>" if inside else f"<{name}{said}/>"


def _escaped(text: str) -> str:
    if re.search(r"[\x00-\x08\x0b\x0c\x0e-\x1f\ufffe\uffff]", text):
        raise InvalidInput("an event has a character that XML cannot say: send JSON")
    for plain, escape in (("&", "&amp;"), ("<", "&lt;"), (">", "&gt;"), ('"', "&quot;"), ("\r", "&#13;")):
        text = text.replace(plain, escape)
    return text
