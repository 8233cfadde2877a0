"""Apply the operations of a FHIRPath Patch, which come as a Parameters resource, to a resource in JSON."""

from collections.abc import Mapping
from typing import Any, TypeAlias

from p2pledger.health.fhir.patching.exact_json import DEPTH_MAX, Number
from p2pledger.health.fhir.patching.fhirpath import BadPath, Node, Path, pairs_in
from p2pledger.health.fhir.patching.patch_work import PatchWork
from p2pledger.health.fhir.patching.structures import RESOURCE, Element, choice_name

_Pair: TypeAlias = tuple[Any, Any]
"""A value, and for a primitive the object with its id and extensions."""
_PARTS = {
    "add": {"path", "name", "value"},
    "insert": {"path", "index", "value"},
    "delete": {"path"},
    "replace": {"path", "value"},
    "move": {"path", "source", "destination"},
}
_JSON_TYPES = {"boolean": bool, **dict.fromkeys(("decimal", "integer", "positiveInt", "unsignedInt"), Number)}
_QUANTITIES = {"Quantity", "Age", "Count", "Distance", "Duration"}


def apply(resource: dict[str, Any], operation: Any, work: PatchWork) -> None:
    """Apply one `parameter` of a patch to a resource, in place. Raises BadPath or TooMuchWork."""
    parts = {one["name"]: one for one in _parts(operation)}
    kind = _plain(parts.get("type", {}), str)
    if operation.get("name") != "operation" or len(parts) < len(operation["part"]) or kind not in _PARTS:
        raise BadPath("it must be an operation of the type add, insert, delete, replace or move, with each part once")
    if parts.keys() - {"type"} != _PARTS[kind]:
        raise BadPath(f"an operation of the type {kind} has the parts type, {', '.join(sorted(_PARTS[kind]))}")
    root, path = Node(resource, resource["resourceType"], work), Path.parse(_plain(parts["path"], str))
    if path.steps and not Path(path.steps[:1], None).select(root) and _plain(parts["path"], str)[:1].isupper():
        raise BadPath("the path starts with another type of resource")
    if kind == "add":
        _add(_only(path.select(root)), _plain(parts["name"], str), parts["value"], 0)
    elif kind == "replace":
        _replace(_only(path.select(root)), parts["value"])
    elif kind == "delete":
        if nodes := path.select(root):
            _delete(_only(nodes))
    elif path.last_name is None:
        raise BadPath("the path must end with the name of a list")
    else:
        _reorder(_only(path.without_last_step().select(root)), path.last_name, parts)


def _add(parent: Node, name: str, part: Mapping[str, Any], depth: int) -> None:
    element, pair = _value(parent.elements(name), part, depth)
    if not element.repeats and any(parent.children(element.stem)):
        raise BadPath("the element has a value already; use replace")
    _splice(parent, element, slice(_count(parent, element), None), [pair])


def _replace(node: Node, part: Mapping[str, Any]) -> None:
    parent, old = _place(node)
    element, pair = _value(parent.elements(old.stem), part, 0)
    _splice(parent, element, slice(node.index, node.index + 1), [pair])
    if element != old:  # Another alternative of a choice element.
        _store(parent, old, [])


def _delete(node: Node) -> None:
    """Remove a value, and with it every element that would be left empty."""
    parent, element = _place(node)
    _splice(parent, element, slice(node.index, node.index + 1), [])
    if not parent.members and (parent.value is None or isinstance(parent.value, dict)):
        _delete(parent)


def _reorder(parent: Node, name: str, parts: Mapping[str, Mapping[str, Any]]) -> None:
    """Insert a value into a list, or move one within it."""
    element = parent.elements(name)[0]
    if not element.repeats:
        raise BadPath("the path must end with the name of a list")
    count = _count(parent, element)
    if "index" in parts:
        place, pairs = _position(parts["index"], count), [_value([element], parts["value"], 0)[1]]
    else:
        source, place = (_position(parts[one], count - 1) for one in ("source", "destination"))
        if source == place:
            return
        pairs = _splice(parent, element, slice(source, source + 1), [])
    _splice(parent, element, slice(place, place), pairs)


def _count(parent: Node, element: Element) -> int:
    return len(parent.indexed(element) or pairs_in(parent.members, element.name))


def _splice(parent: Node, element: Element, part: slice, new: list[_Pair]) -> list[_Pair]:
    """Replace some of an element's values, and return the old ones."""
    node = parent
    while node.parent is not None and node.element is not None:
        node.work.note_change(node.parent.members.get(node.element.name), node.value)
        node = node.parent
    if (items := parent.indexed(element)) is None:
        pairs = pairs_in(parent.members, element.name)
        parent.work.spend(len(pairs) // 4)
        old, pairs[part] = pairs[part], new
        _store(parent, element, pairs)
        return old
    old = [(one, None) for one in items[part]]
    parent.work.splice(items, part, [value for value, _ in new])
    if not items:
        _store(parent, element, [])
    return old


def _store(parent: Node, element: Element, pairs: list[_Pair]) -> None:
    """Give an element these values, or remove it if there are none."""
    members = parent.value if isinstance(parent.value, dict) else dict(parent.members)
    for side, name in enumerate((element.name, f"_{element.name}")):
        values = [pair[side] for pair in pairs]
        if all(one is None for one in values):
            members.pop(name, None)
        else:
            members[name] = values if element.repeats else values[0]
    if members is not parent.value:  # The children of a primitive are kept beside it.
        above, own = _place(parent)
        siblings = pairs_in(above.members, own.name)
        siblings[parent.index] = (parent.value, members or ({} if parent.value is None else None))
        _store(above, own, siblings)
        if not members:
            parent.members.clear()


def _value(alternatives: list[Element], part: Mapping[str, Any], depth: int) -> tuple[Element, _Pair]:
    """Return the value in a part, and the element or alternative of a choice that takes it."""
    names = {name.removeprefix("_") for name in part} - {"name"}
    if len(names) != 1 or depth > DEPTH_MAX:
        raise BadPath("a value must have exactly one of value[x], resource and part")
    (name,), first = names, alternatives[0]
    if name == "part" and len(alternatives) == 1 and not first.is_primitive and first.type != RESOURCE:
        built = Node({}, first.type, PatchWork(0))
        for one in _parts(part):
            _add(built, one["name"], one, depth + 1)
        return first, (built.value, None)
    exact = [one for one in alternatives if name == choice_name("value", one.type)]
    element, value = (exact or alternatives)[0], part.get(name)
    if element.is_primitive:  # Clients send a code or a date as any kind of string.
        fits = isinstance(value, _JSON_TYPES.get(element.type, str)) or (value is None and f"_{name}" in part)
    else:
        is_alike = element.type in _QUANTITIES and name.removeprefix("value") in _QUANTITIES
        fits = isinstance(value, dict) and (bool(exact) or is_alike or (name, element.type) == ("resource", RESOURCE))
    if not fits or (len(alternatives) > 1 and not exact):
        raise BadPath(f"the value does not have a type that '{element.stem}' allows")
    return element, (value, part.get(f"_{name}"))


def _parts(parameter: Any) -> list[dict[str, Any]]:
    parts = parameter.get("part") if isinstance(parameter, dict) else None
    is_list = isinstance(parts, list) and bool(parts)
    if not is_list or not all(isinstance(one, dict) and isinstance(one.get("name"), str) for one in parts or ()):
        raise BadPath("it must have a list of named parts")
    return [*(parts or ())]


def _plain(part: Mapping[str, Any], kind: type) -> Any:
    """Return the value of a part that has a string or a number."""
    values = [value for name, value in part.items() if name.startswith("value")]
    if len(values) != 1 or not isinstance(values[0], kind):
        raise BadPath("a part is missing, or its value has the wrong type")
    return values[0]


def _position(part: Mapping[str, Any], last: int) -> int:
    number = _plain(part, Number)
    if not number.text.isdigit() or number > last:
        raise BadPath("an index lies outside the list")
    return int(number)


def _only(nodes: list[Node]) -> Node:
    if len(nodes) != 1:
        raise BadPath(f"the path matches {'several elements' if nodes else 'no element'}")
    return nodes[0]


def _place(node: Node) -> tuple[Node, Element]:
    if node.parent is None or node.element is None:
        raise BadPath("the path must name an element of the resource")
    return node.parent, node.element
