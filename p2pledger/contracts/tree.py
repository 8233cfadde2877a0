"""The form in which the chain stores a program: its syntax tree as a flat list, each node before its children.

Nodes never parse Python, because what Python's parser accepts changes between its versions.
"""

import re
from collections.abc import Iterator
from functools import lru_cache
from typing import Annotated, Literal, NamedTuple

from msgspec import Meta

from p2pledger.contracts.limits import (
    DEPTH_MAX,
    DOCSTRING_MAX,
    INT_MAX,
    INT_MIN,
    LANGUAGE,
    NODES_MAX,
    PROGRAM_BYTES_MAX,
)
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.errors import InvalidInput

_NAME = re.compile(r"[A-Za-z][A-Za-z0-9_]{0,31}")
_LINE = re.compile(r"[ -~]*")
_RESERVED = frozenset(  # Written out, because the `keyword` module depends on the Python version.
    """False None True and as assert async await break class continue def del elif else except finally for from global
    if import in is lambda nonlocal not or pass raise return try while with yield Access Call Hash Id NamedTuple Table
    action admits holds emit require len min max int bool bytes str tuple""".split()  # noqa: SIM905
)
_VALUE_TYPES: dict[str, type] = {"int": int, "bool": int} | dict.fromkeys(
    """doc constant row table typed type action admits holds helper assign store delete for require call str Id Hash
    name field load named index foreign contract first""".split(),  # noqa: SIM905
    str,
)
"""The type of the value that each kind of node carries. The other kinds carry None."""


class Node(Record, frozen=True):
    """One node of the flat tree."""

    kind: Annotated[str, Meta(max_length=16)]
    value: Annotated[int, Meta(ge=INT_MIN, le=INT_MAX)] | str | None
    children: Annotated[int, Meta(ge=0, le=NODES_MAX)]


class FlatTree(Record, frozen=True):
    """An encoded program. It names its language version, so that it keeps its meaning when a later one is added.

    From version 2 on, the version is the value of the first node, and `language` stays 1. Every release must count a
    proposal's nodes alike, because they decide its steps, even under a protocol version that then refuses it.
    """

    language: Literal[1]
    nodes: Annotated[tuple[Node, ...], Meta(min_length=1, max_length=NODES_MAX)]


class InvalidProgram(InvalidInput):
    """A program breaks a rule of the language, at the node with the index `position`."""

    def __init__(self, position: int, reason: str) -> None:
        super().__init__(reason)
        self.position = position


class TooExpensive(InvalidProgram):
    """A function can take more steps than its limit."""


class Tree(NamedTuple):
    """A node with its children. The methods check its form, and raise InvalidProgram."""

    kind: str
    value: int | str | None
    children: "list[Tree]"
    position: int
    depth: int

    def error(self, reason: str) -> InvalidProgram:
        """Return an error that points at this node."""
        return InvalidProgram(self.position, reason)

    def expect(self, kind: str, count: int | None = None) -> "list[Tree]":
        """Return the children of a node that must be of this kind and, if `count` is given, have that many."""
        if self.kind != kind or count not in (None, len(self.children)):
            raise self.error(f"expected a {kind} here")
        return self.children

    def name(self) -> str:
        """Return the name that this node defines."""
        name = self.value
        if not isinstance(name, str) or not _NAME.fullmatch(name):
            raise self.error("a name starts with a letter, and has at most 32 ASCII letters, digits and underscores")
        if name in _RESERVED:
            raise self.error(f"{name} is a reserved word; choose another name")
        return name

    def text(self, length_max: int) -> str:
        """Return this node's text. Only a docstring may have several lines."""
        text = str(self.value)
        if len(text) > length_max:
            raise self.error(f"this text has {len(text):,} characters, and the limit is {length_max:,}")
        if not _LINE.fullmatch(text.replace("\n", "") if self.kind == "doc" else text):
            raise self.error("text must be printable ASCII, so that it cannot hide anything from the voters")
        return text

    def walk(self) -> "Iterator[Tree]":
        """Yield this node and all below it, in the order of the flat tree."""
        yield self
        for child in self.children:
            yield from child.walk()

    def code(self) -> "list[Tree]":
        """Return the children that are not docstrings, after checking those that are."""
        for child in self.children:
            if child.kind == "doc":
                child.expect("doc", 0)
                child.text(DOCSTRING_MAX)
        return [child for child in self.children if child.kind != "doc"]


@lru_cache(64)  # A primary weighs the waiting transactions again whenever a batch arrives.
def count_nodes(data: bytes) -> int:
    """Return the number of nodes in an encoded program without checking them, or 0 if it cannot be decoded."""
    try:
        return len(decode(FlatTree, data, PROGRAM_BYTES_MAX).nodes)
    except InvalidInput:
        return 0


def language_of(root: Tree) -> int:
    """Return a program's language version."""
    return root.value if isinstance(root.value, int) else 1


def is_first_language(data: bytes) -> bool:
    """Tell whether a valid program has language version 1, without decoding it. Its root then has no value."""
    return data.partition(encode("module"))[2].startswith(encode(None))


def encode_tree(root: Tree) -> bytes:
    """Encode a program, without checking it."""
    return encode(FlatTree(1, tuple(Node(one.kind, one.value, len(one.children)) for one in root.walk())))


def decode_tree(data: bytes) -> Tree:
    """Decode a program, or raise InvalidInput. This does not recurse, so the stack's depth cannot affect the result."""
    nodes = decode(FlatTree, data, PROGRAM_BYTES_MAX).nodes
    for position, node in enumerate(nodes):
        if position == 0 and node.kind == "module" and isinstance(node.value, int):
            if not 2 <= node.value <= LANGUAGE:
                raise InvalidProgram(0, f"this release does not know version {node.value} of the language; upgrade it")
        elif not isinstance(node.value, _VALUE_TYPES.get(node.kind, type(None))):
            raise InvalidProgram(position, "this node's value does not fit its kind")
    root = Tree(nodes[0].kind, nodes[0].value, [], 0, 0)
    parents = [(root, nodes[0].children)]
    for position, node in enumerate(nodes[1:], 1):
        while parents and len(parents[-1][0].children) == parents[-1][1]:
            parents.pop()
        if not parents:
            raise InvalidProgram(position, "there are nodes after the end of the tree")
        if len(parents) > DEPTH_MAX:
            raise InvalidProgram(position, f"this is nested more than {DEPTH_MAX} levels deep")
        tree = Tree(node.kind, node.value, [], position, len(parents))
        parents[-1][0].children.append(tree)
        parents.append((tree, node.children))
    if any(len(tree.children) != count for tree, count in parents):
        raise InvalidProgram(0, "the tree is incomplete")
    return root
