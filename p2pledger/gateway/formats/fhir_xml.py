"""Convert FHIR resources between XML and JSON. The rest of the gateway knows only JSON.

lxml reads and writes the XML, and R4's structure gives each element its place and type. Nothing is validated or
normalised, so every value keeps its exact text. What the other format cannot hold is refused, never dropped. Only XML's
comments and processing instructions are ignored, as FHIR prescribes, and empty groups such as `<meta/>`.

A document type declaration is refused before parsing. Without one there are no entities and no external references.
"""

import re
from collections import defaultdict
from collections.abc import Iterator
from html.entities import html5
from itertools import zip_longest
from typing import Any, TypeAlias

from lxml import etree

from p2pledger.health.fhir.patching import exact_json
from p2pledger.health.fhir.patching.exact_json import DEPTH_MAX, Number
from p2pledger.health.fhir.patching.structures import RESOURCE, Element, elements_of, is_resource_type

TAGS_MAX = 1_000_000
"""The most tags in a document. A transaction of 16 MiB has about half as many."""
_FHIR, _XHTML = "http://hl7.org/fhir", "http://www.w3.org/1999/xhtml"
_SCHEMA_LOCATION = "{http://www.w3.org/2001/XMLSchema-instance}schemaLocation"
_INTEGER = re.compile(r"-?(?:0|[1-9][0-9]{0,17})")
_NUMBERS = dict.fromkeys(("integer", "positiveInt", "unsignedInt"), _INTEGER)
_NUMBERS["decimal"] = re.compile(r"-?(?:0|[1-9][0-9]*)(?:\.[0-9]+)?(?:[eE][+-]?[0-9]{1,9})?")
_NAME = re.compile(r"[A-Za-z_][A-Za-z0-9]{0,63}")
_ENTITY = re.compile(r"&(\w+;)")
_Node: TypeAlias = Any
"""An element of lxml, which has no type annotations."""


class NotConvertible(Exception):
    """A resource cannot be written in the other format. The message has names of elements, but never their values."""


def to_json(data: bytes) -> bytes:
    """Convert a resource from XML. Raises NotConvertible."""
    return exact_json.dump(_read_resource(_parse(data), 0))


def to_xml(resource: Any) -> bytes:
    """Convert a resource that `exact_json.load` has returned. Raises NotConvertible."""
    try:
        written: bytes = etree.tostring(_write_resource(None, resource, 0), encoding="UTF-8", xml_declaration=True)
    except ValueError as error:
        raise NotConvertible("a value has a character that XML does not allow") from error
    return written


def unconvertible_entry(bundle: Any) -> str | None:
    """Return the `Type/id` of the first record in a Bundle that XML cannot hold."""
    entries = bundle.get("entry", ()) if bundle.get("resourceType") == "Bundle" else ()
    for resource in (one["resource"] for one in entries if "resource" in one):
        try:
            to_xml(resource)
        except NotConvertible:
            name = f"{resource.get('resourceType')}/{resource.get('id')}"
            return name if name.isprintable() else None
    return None


def _parse(data: bytes) -> _Node:
    if b"<!DOCTYPE" in data:
        raise NotConvertible("document type declarations, entities and external references are not allowed")
    if data.count(b"<") > TAGS_MAX:
        raise NotConvertible(f"it has more than {TAGS_MAX:,} tags")
    # FHIR allows only UTF-8, and in another encoding a declaration would escape the check above.
    # `huge_tree` lifts the limit of 10 MB on one value, which an attachment can exceed.
    parser = etree.XMLParser(
        encoding="utf-8", resolve_entities=False, no_network=True, huge_tree=True, remove_comments=True, remove_pis=True
    )
    try:
        return etree.fromstring(data, parser)
    except etree.XMLSyntaxError as error:
        raise NotConvertible(f"it is not well-formed XML in UTF-8 (line {error.lineno})") from error


def _require_depth(depth: int) -> None:
    if depth > DEPTH_MAX:
        raise NotConvertible(f"it is nested more than {DEPTH_MAX} levels deep")


def _unknown(type_name: str, name: str) -> NotConvertible:
    return NotConvertible(f"R4's {type_name} has no {repr(name) if _NAME.fullmatch(name) else 'such element'} here")


# From XML


def _read_resource(node: _Node, depth: int) -> dict[str, Any]:
    kind = node.tag.removeprefix(f"{{{_FHIR}}}")
    if kind == node.tag or not is_resource_type(kind):
        raise NotConvertible(f"line {node.sourceline} does not start a resource of R4 in the namespace {_FHIR}")
    node.attrib.pop(_SCHEMA_LOCATION, None)
    return {"resourceType": kind, **_read_children(node, kind, depth)}


def _read_children(node: _Node, type_name: str, depth: int) -> dict[str, Any]:
    _require_depth(depth)
    _require_no_text(node)
    elements, found, children = elements_of(type_name), dict[str, Any](), defaultdict[Element, list[_Node]](list)
    for name, value in node.items():
        if name not in elements or not elements[name].is_attribute:
            raise _unknown(type_name, name)
        found[name] = value
    for child in node:
        name = child.tag.rpartition("}")[2]
        element = elements.get(name)
        if element is None or element.is_attribute or child.tag != _tag(element):
            raise _unknown(type_name, name)
        children[element].append(child)
    for element, nodes in children.items():
        if len(nodes) > 1 and not element.repeats:
            raise NotConvertible(f"{type_name}.{element.name} does not repeat")
        pairs = [_read_element(one, element, depth + 1) for one in nodes]
        pairs = [pair for pair in pairs if pair != ({}, None)] or [(None, None)]
        for name, values in zip((element.name, f"_{element.name}"), zip(*pairs, strict=True), strict=True):
            if any(one is not None for one in values):
                found[name] = [*values] if element.repeats else values[0]
    return found


def _read_element(node: _Node, element: Element, depth: int) -> tuple[object, object]:
    """Return an element's value, and for a primitive also the object with its id and extensions."""
    if element.type == "xhtml":
        return etree.tostring(_narrative(node), encoding="unicode"), None
    if element.type == RESOURCE:
        _require_no_text(node)
        if len(node) != 1 or node.attrib:
            raise NotConvertible(f"the element in line {node.sourceline} must hold exactly one resource")
        return _read_resource(node[0], depth), None
    text = node.attrib.pop("value", None) if element.is_primitive else None
    children = _read_children(node, element.type, depth)
    if element.is_primitive and text is None and not children:
        raise NotConvertible(f"the element in line {node.sourceline} is empty")
    if not element.is_primitive:
        return children, None
    return None if text is None else _primitive(text, element), children or None


def _primitive(text: str, element: Element) -> object:
    if element.type == "boolean" and text in ("true", "false"):
        return text == "true"
    if element.type in _NUMBERS and _NUMBERS[element.type].fullmatch(text):
        return Number(text)
    if element.type == "boolean" or element.type in _NUMBERS:
        raise NotConvertible(f"the value of '{element.name}' is not a valid {element.type}")
    return text


def _require_no_text(node: _Node) -> None:
    if any(text and text.strip() for text in (node.text, *(child.tail for child in node))):
        raise NotConvertible(f"the element in line {node.sourceline} has text, which belongs in a 'value' attribute")


def _narrative(div: _Node) -> _Node:
    """Return a narrative apart from its document, with XHTML as its default namespace."""
    alone = etree.Element(div.tag, dict(div.attrib), nsmap={None: _XHTML})
    alone.text = div.text
    alone.extend(div)
    depth = 0
    for event, _ in etree.iterwalk(alone, events=("start", "end")):
        depth += 1 if event == "start" else -1
        _require_depth(depth)
    etree.cleanup_namespaces(alone)
    return alone


def _tag(element: Element) -> str:
    return f"{{{_XHTML if element.type == 'xhtml' else _FHIR}}}{element.name}"


# To XML


def _write_resource(parent: _Node | None, resource: Any, depth: int) -> _Node:
    kind = resource.get("resourceType") if isinstance(resource, dict) else None
    if not is_resource_type(kind):
        raise NotConvertible("it has a resource of a type that R4 does not have")
    tag = f"{{{_FHIR}}}{kind}"
    node = etree.Element(tag, nsmap={None: _FHIR}) if parent is None else etree.SubElement(parent, tag)
    _write_children(node, str(kind), {name: resource[name] for name in resource if name != "resourceType"}, depth)
    return node


def _write_children(node: _Node, type_name: str, value: Any, depth: int) -> None:
    _require_depth(depth)
    if not isinstance(value, dict):
        raise NotConvertible(f"a value of the type {type_name} is not an object")
    elements = elements_of(type_name)
    for name in value:
        element = elements.get(name.removeprefix("_"))
        can_be_extended = element and element.is_primitive and not element.is_attribute and element.type != "xhtml"
        if name not in elements and not can_be_extended:
            raise _unknown(type_name, name)
    for name, element in elements.items():
        for one, extra in _pairs(value, element) if name in value or f"_{name}" in value else ():
            _write_element(node, element, one, extra, depth + 1)


def _pairs(parent: dict[str, Any], element: Element) -> Iterator[tuple[Any, Any]]:
    """Yield each value of an element together with the object that has its id and extensions."""
    both = (parent.get(name) for name in (element.name, f"_{element.name}"))
    pairs = [*zip_longest(*(one if isinstance(one, list) else [one] for one in both))]
    if len(pairs) > 1 and not element.repeats:
        raise NotConvertible(f"the element '{element.name}' does not repeat")
    return ((value, extra) for value, extra in pairs if value not in (None, {}) or extra)


def _write_element(parent: _Node, element: Element, value: Any, extra: Any, depth: int) -> None:
    if element.is_attribute:
        parent.set(element.name, _text(value))
    elif element.type == "xhtml":
        parent.append(_parse_narrative(_text(value)))
    elif element.type == RESOURCE:
        _write_resource(etree.SubElement(parent, _tag(element)), value, depth)
    elif not element.is_primitive:
        _write_children(etree.SubElement(parent, _tag(element)), element.type, value, depth)
    else:
        node = etree.SubElement(parent, _tag(element), {} if value is None else {"value": _text(value)})
        if extra:
            _write_children(node, element.type, extra, depth)


def _text(value: object) -> str:
    if isinstance(value, bool):
        return str(value).lower()
    if isinstance(value, Number | str):
        return value.text if isinstance(value, Number) else value
    raise NotConvertible("a primitive element has a list or an object as its value")


def _parse_narrative(text: str) -> _Node:
    """Parse a narrative. Servers that store only JSON accept HTML's entities in it, and a missing namespace."""

    def numeric(entity: re.Match[str]) -> str:
        return "".join(f"&#{ord(one)};" for one in html5[entity[1]]) if entity[1] in html5 else entity[0]

    outer = _parse(f'<outer xmlns="{_XHTML}">{_ENTITY.sub(numeric, text)}</outer>'.encode())
    _require_no_text(outer)
    if [one.tag for one in outer] != [f"{{{_XHTML}}}div"]:
        raise NotConvertible("a narrative is not one XHTML div")
    return _narrative(outer[0])
