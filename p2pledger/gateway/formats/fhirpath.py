"""Find the elements that the path of a FHIRPath Patch names, together with their places in the resource.

This is the part of FHIRPath that selects elements: names, indexes, `where`, `extension`, `ofType`, `as`, `first` and
`last`. A criterion compares with `=` or `!=` or uses `exists`, `empty` or `not`, joined by `and` and `or`. Anything
else is refused. The library fhirpathpy is not used, because it loses an element's place after `extension()`, counts a
primitive with extensions twice, and passes over syntax errors, so that a patch could change the wrong element.
"""

import json
import re
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice
from typing import Any, TypeAlias

from p2pledger.gateway.formats.exact_json import Number
from p2pledger.gateway.formats.structures import RESOURCE, Element, elements_of, is_resource_type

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
        found = [one for one in elements_of(self.type).values() if name in (one.name, one.stem)]
        if not found:
            raise BadPath(f"R4's {self.type} has no element of that name")
        return found

    def children(self, name: str) -> Iterator["Node"]:
        """Yield the values of an element. There are none if the type has no such element."""
        for element in elements_of(self.type).values():
            if name in (element.name, element.stem):
                for index, (value, extra) in enumerate(pairs_in(self.members, element.name)):
                    kind = value.get("resourceType") if element.type == RESOURCE and isinstance(value, dict) else None
                    yield Node(
                        value, str(kind) if is_resource_type(kind) else element.type, self, element, index, extra
                    )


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
            nodes = step(nodes)
        return nodes

    def without_last_step(self) -> "Path":
        return Path(self.steps[:-1], None)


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
            name = self._invocation(steps)
        while self._tokens[-1:] in (["."], ["["], ["as"]):
            token, name = self._next(), None
            if token == ".":  # noqa: S105
                name = self._invocation(steps)
            else:
                steps.append(self._index() if token == "[" else _of_type(self._name()))  # noqa: S105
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

    def _invocation(self, steps: list[_Step]) -> str | None:
        """Add the step for a name or a function call, and return the name if it is an element's."""
        name = self._name()
        if self._takes("("):
            steps.append(self._function(name))
        elif name[0].isupper():
            steps.append(_of_type(name))
        else:
            steps.append(lambda nodes: _children(nodes, name))
            return name
        return None

    def _index(self) -> _Step:
        text = self._next()
        self.expect("]")
        if not text.isdigit():
            raise BadPath(_UNSUPPORTED)
        return lambda nodes: nodes[int(text) : int(text) + 1]

    def _function(self, name: str) -> _Step:
        if name == "where":
            criterion = self._nested(self._criterion)
            return lambda nodes: [one for one in nodes if _truth(criterion.select(one))]
        if name == "extension":
            url = self._literal()
            self.expect(")")
            return lambda nodes: [one for one in _children(nodes, "extension") if one.members.get("url") == url]
        step = _of_type(self._name()) if name in ("ofType", "as") else _WITHOUT_ARGUMENTS.get(name)
        if step is None:
            raise BadPath(_UNSUPPORTED)
        self.expect(")")
        return step

    def _criterion(self) -> Path:
        """Parse comparisons that are joined by `and`, which binds first, and `or`."""
        groups = [[self._comparison()]]
        while self._tokens[-1:] in (["and"], ["or"]):
            groups += [[]] if self._next() == "or" else []
            groups[-1].append(self._comparison())

        def evaluate(nodes: list[Node]) -> list[Node]:
            return _boolean(any(all(_truth(one.select(nodes[0])) for one in group) for group in groups))

        return Path((evaluate,), None)

    def _comparison(self) -> Path:
        if self._takes("("):
            return self._nested(self._criterion)
        left = self.path()
        if self._tokens[-1:] not in (["="], ["!="]):
            return left
        is_equal, wanted = self._next() == "=", self._literal()

        def compare(nodes: list[Node]) -> list[Node]:
            values = [(type(one.value), one.value) for one in nodes if one.value is not None]
            return _boolean((values == [(type(wanted), wanted)]) == is_equal) if values else []

        return Path((*left.steps, compare), None)

    def _literal(self) -> object:
        text = self._next()
        if text in ("true", "false"):
            return text == "true"
        if text.lstrip("-")[:1].isdigit():
            return Number(text)
        if not text.startswith("'"):
            raise BadPath(_UNSUPPORTED)
        as_json = re.sub(r"\\.|\"", lambda found: _ESCAPES.get(found[0], found[0]), text[1:-1])
        try:
            return json.loads(f'"{as_json}"', strict=False)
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


def _of_type(name: str) -> _Step:
    return lambda nodes: [one for one in nodes if one.type == name]


def _boolean(value: bool) -> list[Node]:
    return [Node(value, "boolean")]


def _truth(nodes: list[Node]) -> bool:
    if len(nodes) > 1:
        raise BadPath("a criterion of where() has several values")
    return bool(nodes) and nodes[0].value is not False


_ESCAPES = {"\\'": "'", "\\`": "`", '"': '\\"'}
_WITHOUT_ARGUMENTS: dict[str, _Step] = {
    "first": lambda nodes: nodes[:1],
    "last": lambda nodes: nodes[-1:],
    "exists": lambda nodes: _boolean(bool(nodes)),
    "empty": lambda nodes: _boolean(not nodes),
    "not": lambda nodes: _boolean(not _truth(nodes)) if nodes else [],
}
