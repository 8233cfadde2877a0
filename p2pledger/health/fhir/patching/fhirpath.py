"""Find the elements that the path of a FHIRPath Patch names, together with their places in the resource.

This is the part of FHIRPath that selects elements: names, indexes, `where`, `extension`, `ofType`, `as`, `first` and
`last`. A criterion compares with `=` or `!=` or uses `exists`, `empty` or `not`, joined by `and` and `or`. Anything
else is refused. The library fhirpathpy is not used, because it loses an element's place after `extension()`, counts a
primitive with extensions twice, and passes over syntax errors, so that a patch could change the wrong element.
"""

import json
import re
from collections.abc import Callable, Hashable, Iterator
from dataclasses import dataclass
from functools import partial
from itertools import islice
from typing import Any, TypeAlias

from p2pledger.health.fhir.patching.exact_json import Number
from p2pledger.health.fhir.patching.patch_work import PatchWork
from p2pledger.health.fhir.patching.structures import RESOURCE, Element, alternatives_of, is_resource_type

LENGTH_MAX = 1_000
_NESTING_MAX = 8
_NODES_MAX = 10_000
_TOKEN = re.compile(r"\s*('(?:[^'\\]|\\.)*'|`\w+`|\$this|[A-Za-z]\w*|-?\d+(?:\.\d+)?|!=|[.()\[\]=])", re.ASCII)
_UNSUPPORTED = (
    "the path is not valid, or uses more of FHIRPath than names, indexes, where(), extension(), ofType(), first() and "
    "last()"
)


class BadPath(Exception):
    """A path cannot be evaluated. The message says why, without any value."""


@dataclass(frozen=True, slots=True)
class Node:
    """A resource, or one value of one of its elements."""

    value: Any
    """None for a primitive that has only extensions."""
    type: str
    work: PatchWork
    parent: "Node | None" = None
    element: Element | None = None
    index: int = 0
    extra: Any = None
    """For a primitive, the object with its id and extensions."""

    @property
    def members(self) -> dict[str, Any]:
        """The JSON object that has this node's children."""
        found = self.value if isinstance(self.value, dict) else self.extra
        return found if isinstance(found, dict) else {}

    def elements(self, name: str) -> list[Element]:
        """Return the element with this name, or all alternatives of a choice element. Raises BadPath."""
        found = alternatives_of(self.type).get(name)
        if not found:
            raise BadPath(f"R4's {self.type} has no element of that name")
        return found

    def children(self, name: str) -> Iterator["Node"]:
        """Yield the values of an element. There are none if the type has no such element."""
        for element in alternatives_of(self.type).get(name, ()):
            if element.name in self.members or f"_{element.name}" in self.members:
                for index, (value, extra) in enumerate(pairs_in(self.members, element.name)):
                    yield self.child(element, index, value, extra)

    def child(self, element: Element, index: int, value: Any, extra: Any = None) -> "Node":
        """Return the node for one value of an element."""
        self.work.spend(1)
        kind = value.get("resourceType") if element.type == RESOURCE and isinstance(value, dict) else None
        return Node(
            value, str(kind) if is_resource_type(kind) else element.type, self.work, self, element, index, extra
        )

    def indexed(self, element: Element) -> list[Any] | None:
        """Return an element's values if they are a list of objects, which `work` then indexes."""
        items = self.members.get(element.name)
        return items if element.repeats and not element.is_primitive and self.work.is_indexed(items) else None


_Step: TypeAlias = Callable[[list[Node]], list[Node]]


def pairs_in(members: dict[str, Any], name: str) -> list[tuple[Any, Any]]:
    """Return each value of an element, together with the object that has its id and extensions."""
    values, extras = (one if isinstance(one, list) else [one] for one in (members.get(name), members.get(f"_{name}")))
    size = max(len(values), len(extras))
    pairs = zip(values + [None] * (size - len(values)), extras + [None] * (size - len(extras)), strict=True)
    return [pair for pair in pairs if pair != (None, None)]


@dataclass(frozen=True, slots=True)
class Path:
    """A parsed path."""

    steps: tuple[_Step, ...]
    last_name: str | None
    """The element that the last step names, if it is a plain name."""
    equalities: tuple["_Equality", ...] = ()
    """For a criterion, comparisons that must all hold for it to be true."""

    @staticmethod
    def parse(text: str) -> "Path":
        """Parse a path. Raises BadPath."""
        if len(text) > LENGTH_MAX or _TOKEN.sub("", text).strip():
            raise BadPath(_UNSUPPORTED)
        parser = _Parser(_TOKEN.findall(text))
        path = parser.path()
        parser.expect("")
        return path

    def select(self, start: Node) -> list[Node]:
        """Return the nodes that the path leads to. Raises BadPath."""
        nodes = [start]
        for step in self.steps:
            start.work.spend(len(nodes))
            nodes = step(nodes)
        return nodes

    def without_last_step(self) -> "Path":
        return Path(self.steps[:-1], None)


@dataclass(frozen=True, slots=True)
class _Equality:
    """A comparison of a path with a literal, by which the items of a list can be looked up."""

    text: str
    path: Path
    wanted: Hashable

    def holders(self, parent: Node, element: Element, items: list[Any]) -> set[int]:
        """Return the ids of at least those items for which the comparison holds."""

        def value_of(item: Any) -> Hashable:
            found = (one.value for one in self.path.select(parent.child(element, 0, item)))
            return next((one for one in found if isinstance(one, str | bool | Number)), None)

        return parent.work.holders(items, self.text, value_of, self.wanted)


class _Parser:
    def __init__(self, tokens: list[str]) -> None:
        self._tokens, self._nesting = tokens[::-1], 0

    def expect(self, token: str) -> None:
        if self._next() != token:
            raise BadPath(_UNSUPPORTED)

    def _next(self) -> str:
        return self._tokens.pop() if self._tokens else ""

    def _takes(self, token: str) -> bool:
        return self._tokens[-1:] == [token] and bool(self._tokens.pop())

    def path(self) -> Path:
        steps, name = list[_Step](), None
        if self._takes("("):
            steps += self._nested(self.path).steps
        elif not self._takes("$this"):
            name = self._invocation(steps, None)
        while self._tokens[-1:] in (["."], ["["], ["as"]):
            token, before, name = self._next(), name, None
            if token == ".":  # noqa: S105
                name = self._invocation(steps, before)
            elif token == "[":  # noqa: S105
                self._add_slice(steps, before, self._index())
            else:
                steps.append(_of_type(self._name()))
        return Path(tuple(steps), name)

    def _nested(self, parse: Callable[[], Path]) -> Path:
        """Parse up to a closing parenthesis."""
        self._nesting += 1
        if self._nesting > _NESTING_MAX:
            raise BadPath(_UNSUPPORTED)
        inner = parse()
        self._nesting -= 1
        self.expect(")")
        return inner

    def _name(self) -> str:
        name = self._next().strip("`")
        if not name[:1].isalpha():
            raise BadPath(_UNSUPPORTED)
        return name

    def _invocation(self, steps: list[_Step], before: str | None) -> str | None:
        """Add the step for a name or a function call, and return the name if it is an element's.

        `before` is the element that the last step names. That step may be replaced by one that skips most of a list.
        """
        name = self._name()
        if self._takes("("):
            self._add_function(steps, before, name)
        elif name[0].isupper():
            steps.append(_of_type(name))
        else:
            steps.append(lambda nodes: _children(nodes, name))
            return name
        return None

    def _index(self) -> slice:
        text = self._next()
        self.expect("]")
        if not text.isdigit():
            raise BadPath(_UNSUPPORTED)
        return slice(int(text), int(text) + 1)

    @staticmethod
    def _add_slice(steps: list[_Step], before: str | None, part: slice) -> None:
        if before is None:
            steps.append(lambda nodes: nodes[part])
        else:
            steps[-1] = partial(_some_children, before, part)

    def _add_function(self, steps: list[_Step], before: str | None, name: str) -> None:
        if name == "where":
            criterion = self._nested(self._criterion)
            if before is not None and criterion.equalities:
                steps[-1] = partial(_candidates, before, criterion.equalities)
            steps.append(lambda nodes: [one for one in nodes if _truth(criterion.select(one))])
            return
        if name == "extension":
            url = self._literal()
            steps.append(partial(_candidates, name, (_Equality("url", Path.parse("url"), url),)))
            steps.append(lambda nodes: [one for one in nodes if one.members.get("url") == url])
        elif name in ("first", "last"):
            self._add_slice(steps, before, slice(1) if name == "first" else slice(-1, None))
        elif name in ("ofType", "as"):
            steps.append(_of_type(self._name()))
        elif name in _WITHOUT_ARGUMENTS:
            steps.append(_WITHOUT_ARGUMENTS[name])
        else:
            raise BadPath(_UNSUPPORTED)
        self.expect(")")

    def _criterion(self) -> Path:
        """Parse comparisons that are joined by `and`, which binds first, and `or`."""
        groups = [[self._comparison()]]
        while self._tokens[-1:] in (["and"], ["or"]):
            groups += [[]] if self._next() == "or" else []
            groups[-1].append(self._comparison())

        def evaluate(nodes: list[Node]) -> list[Node]:
            return _boolean(any(all(_truth(one.select(nodes[0])) for one in group) for group in groups))

        required = groups[0] if len(groups) == 1 else []
        return Path((evaluate,), None, tuple(equality for one in required for equality in one.equalities))

    def _comparison(self) -> Path:
        if self._takes("("):
            return self._nested(self._criterion)
        tokens = [*self._tokens]
        left = self.path()
        text = " ".join(tokens[len(self._tokens) :])
        if self._tokens[-1:] not in (["="], ["!="]):
            return left
        is_equal, wanted = self._next() == "=", self._literal()

        def compare(nodes: list[Node]) -> list[Node]:
            values = [(type(one.value), one.value) for one in nodes if one.value is not None]
            return _boolean((values == [(type(wanted), wanted)]) == is_equal) if values else []

        return Path((*left.steps, compare), None, (_Equality(text, left, wanted),) if is_equal else ())

    def _literal(self) -> Hashable:
        text = self._next()
        if text in ("true", "false"):
            return text == "true"
        if text.lstrip("-")[:1].isdigit():
            return Number(text)
        if not text.startswith("'"):
            raise BadPath(_UNSUPPORTED)
        as_json = re.sub(r"\\.|\"", lambda found: _ESCAPES.get(found[0], found[0]), text[1:-1])
        try:
            return str(json.loads(f'"{as_json}"', strict=False))
        except ValueError as error:
            raise BadPath(_UNSUPPORTED) from error


def _children(nodes: list[Node], name: str) -> list[Node]:
    """Return an element's values in all nodes. A misspelt name is refused, or a `delete` would silently do nothing."""
    if nodes and len({one.type for one in nodes}) == 1:
        nodes[0].elements(name)
    found = [*islice((child for one in nodes for child in one.children(name)), _NODES_MAX + 1)]
    if len(found) > _NODES_MAX:
        raise BadPath(f"a step of the path matches more than {_NODES_MAX:,} elements")
    return found


def _candidates(name: str, equalities: tuple[_Equality, ...], nodes: list[Node]) -> list[Node]:
    """Return at least those values of an element for which the comparisons hold."""
    if len(nodes) != 1 or (items := nodes[0].indexed(element := nodes[0].elements(name)[0])) is None:
        return _children(nodes, name)
    try:
        fewest = min((one.holders(nodes[0], element, items) for one in equalities), key=len)
    except BadPath:  # The criterion may never get as far as this comparison.
        return _children(nodes, name)
    return [nodes[0].child(element, place, items[place]) for place in nodes[0].work.places(items, fewest)]


def _some_children(name: str, part: slice, nodes: list[Node]) -> list[Node]:
    if len(nodes) != 1 or (items := nodes[0].indexed(element := nodes[0].elements(name)[0])) is None:
        return _children(nodes, name)[part]
    return [nodes[0].child(element, place, items[place]) for place in range(len(items))[part]]


def _of_type(name: str) -> _Step:
    return lambda nodes: [one for one in nodes if one.type == name]


def _boolean(value: bool) -> list[Node]:
    return [Node(value, "boolean", PatchWork(0))]


def _truth(nodes: list[Node]) -> bool:
    if len(nodes) > 1:
        raise BadPath("a criterion of where() has several values")
    return bool(nodes) and nodes[0].value is not False


_ESCAPES = {"\\'": "'", "\\`": "`", '"': '\\"'}
_WITHOUT_ARGUMENTS: dict[str, _Step] = {
    "exists": lambda nodes: _boolean(bool(nodes)),
    "empty": lambda nodes: _boolean(not nodes),
    "not": lambda nodes: _boolean(not _truth(nodes)) if nodes else [],
}
