"""Find the string literals that a program compares with the purposes, roles and kinds that the chain fills in.

Literals are followed through constants, variables, tuples, rows, helpers and tables. Nodes never run this, so it may
change in any release. Which words are right is left to the caller.
"""

from collections import defaultdict
from collections.abc import Hashable, Mapping, Sequence
from dataclasses import dataclass
from typing import Literal, NamedTuple, TypeAlias

from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import Tree
from p2pledger.contracts.values import Type

Subject = Literal["purpose", "role", "kind"]
VISITS_MAX = 500_000
"""A helper is followed anew for each call, which a contrived program could make last for ever."""


class Word(NamedTuple):
    """A string literal."""

    position: int
    text: str


@dataclass(frozen=True, slots=True)
class Comparison:
    """The literals against which one test, or one table's keys, hold a value that the chain fills in."""

    subject: Subject
    words: tuple[Word, ...]


_Origin: TypeAlias = Word | Subject | Literal["argument"]
_Strings: TypeAlias = frozenset[tuple[str, _Origin]]
"""Where the strings in a value can come from, each with the field that holds it, or "" outside a row."""
_Pairs: TypeAlias = list[tuple[_Strings, _Strings]]
_Calls: TypeAlias = tuple[int, ...]
"""The positions of an entry point and of the helper calls that have led to a node."""

_NONE: _Strings = frozenset()
_FILLED_IN: dict[str, _Strings] = {
    "Access": frozenset({("purpose", "purpose"), ("roles", "role"), ("cosigner_roles", "role")}),
    "Call": frozenset({("kind", "kind"), ("roles", "role")}),
}
_SUBJECTS: tuple[Subject, ...] = ("purpose", "role", "kind")


def find_comparisons(root: Tree, program: Program) -> list[Comparison]:
    """Return the comparisons in a checked program. Raise InvalidProgram if it is too intricate to follow."""
    flow = _Flow(root, program)
    flow.settle()
    return [one for calls, compared in flow.compared.items() for one in _joined(compared, flow.connected[calls])]


def _comparisons(filled_in: _Strings, written: _Strings) -> list[Comparison]:
    """Compare field by field. A literal that only stands in for a missing value, as a table's default, is left out."""
    found = []
    for field in sorted({field for field, _ in filled_in}):
        ours, theirs = _field(filled_in, field), _field(written, field)
        words = sorted(origin for _, origin in theirs if isinstance(origin, Word))
        if len(words) < len(theirs) or ("", "argument") in ours:
            continue
        possible = {origin.text for _, origin in ours if isinstance(origin, Word)}
        tested = tuple(word for word in words if word.text not in possible)
        found += [Comparison(subject, tested) for subject in _SUBJECTS if tested and ("", subject) in ours]
    return found


def _joined(compared: Mapping[int, _Pairs], connected: Mapping[int, tuple[int, int]]) -> list[Comparison]:
    """Return a function's comparisons, with `x == "a" or x == "b"` as one, like `x in ("a", "b")`."""
    tests = {
        position: [one for a, b in pairs for one in (*_comparisons(a, b), *_comparisons(b, a))]
        for position, pairs in compared.items()
    }
    for position, (left, right) in connected.items():  # Operands come before their operator.
        operands = [*tests.get(left, ()), *tests.get(right, ())]
        if tests.get(left) and tests.get(right) and len({one.subject for one in operands}) == 1:
            words = {word for one in operands for word in one.words}
            del tests[left], tests[right]
            tests[position] = [Comparison(operands[0].subject, tuple(sorted(words)))]
    return [one for comparisons in tests.values() for one in comparisons]


def _field(row: _Strings, name: str) -> _Strings:
    return frozenset(("", origin) for field, origin in row if field == name)


def _in_field(value: _Strings, name: str) -> _Strings:
    return frozenset((name, origin) for _, origin in value)


def _unknown(kind: Type) -> _Strings:
    """Return the origins of a value that comes from outside the program."""
    row = kind.parts[0] if kind.is_tuple else kind
    return frozenset((field, "argument") for field in row.fields or ("",))


def _unnegated(tree: Tree) -> Tree:
    return _unnegated(tree.children[0]) if tree.kind == "not" else tree


class _Flow:
    """Runs a program on sets of origins instead of values, along all branches, until nothing new turns up."""

    def __init__(self, root: Tree, program: Program) -> None:
        self._program = program
        self._definitions = {str(tree.value): tree for tree in root.code()}
        self._slots = defaultdict[Hashable, _Strings](frozenset)
        """What each variable, helper's result, table's value and part of a table's key can hold."""
        self._has_grown, self._visits = True, 0
        self.compared = defaultdict[_Calls, dict[int, _Pairs]](dict)
        """The values that each test holds against each other, by its position."""
        self.connected = defaultdict[_Calls, dict[int, tuple[int, int]]](dict)
        """The positions of the operands of each `and` and `or`."""

    def settle(self) -> None:
        while self._has_grown:
            self._has_grown = False
            for name, tree in self._definitions.items():
                if tree.kind == "constant":
                    self._add(name, self._visit(tree.children[0], ()))
                elif tree.kind == "foreign":
                    foreign = self._program.foreign[name].schema
                    self._add(name, _unknown(foreign.value))
                    self._add((name, 0), _unknown(foreign.key))
                elif tree.kind in ("action", "admits", "holds"):
                    first, *inputs = self._program.functions[name].parameters.values()
                    self._enter(tree, [_FILLED_IN[first.name], *map(_unknown, inputs)], (tree.position,))

    def _add(self, slot: Hashable, value: _Strings) -> None:
        if not value <= self._slots[slot]:
            self._slots[slot] |= value
            self._has_grown = True

    def _enter(self, function: Tree, arguments: Sequence[_Strings], calls: _Calls) -> _Strings:
        for parameter, value in zip(function.children[:-2], arguments, strict=True):
            self._add((calls, parameter.value), value)
        self._visit(function.children[-1], calls)
        return self._slots[calls, "return"]

    def _visit(self, tree: Tree, calls: _Calls) -> _Strings:
        self._visits += 1
        if self._visits > VISITS_MAX:
            raise tree.error("the helpers call each other in too many ways to check the program's words; simplify them")
        name, parts = str(tree.value), tree.children
        match tree.kind:
            case "str":
                return frozenset({("", Word(tree.position, name))})
            case "name":
                return self._slots[name if name in self._definitions else (calls, name)]
            case "field":
                return _field(self._visit(parts[0], calls), name)
            case "named":
                return _in_field(self._visit(parts[0], calls), name)
            case "assign" | "for":
                self._add((calls, name), self._visit(parts[0], calls))
                self._union(parts[1:], calls)
            case "return":
                self._add((calls, "return"), self._union(parts, calls))
            case "store":
                for number, part in enumerate(self._key(name, parts[0], calls)):
                    self._add((name, number), part)
                self._add(name, self._visit(parts[1], calls))
            case "load" if self._program.readable_table(name) is None:  # An item of a tuple.
                self._union(parts, calls)
                return self._slots[name if name in self._definitions else (calls, name)]
            case "first":
                group = zip(self._program.tables[name].key.fields, parts[1:], strict=False)
                given = _NONE.union(*(_in_field(self._visit(part, calls), field) for field, part in group))
                self.compared[calls][tree.position] = [(given, self._slots[name, 0])]
                return self._slots[name, 0]
            case "load" | "delete":
                self._look_up(tree, name, parts[0], calls)
                return self._slots[name] | self._union(parts[1:], calls)
            case "in" if parts[1].kind == "name" and self._program.readable_table(str(parts[1].value)):
                self._look_up(tree, str(parts[1].value), parts[0], calls)
            case "in" | "==" | "!=":
                self.compared[calls][tree.position] = [(self._visit(parts[0], calls), self._visit(parts[1], calls))]
            case "and" | "or":
                self._union(parts, calls)
                self.connected[calls][tree.position] = _unnegated(parts[0]).position, _unnegated(parts[1]).position
            case "replace":
                changed = {part.value for part in parts[1:]}
                kept = frozenset(one for one in self._visit(parts[0], calls) if one[0] not in changed)
                return kept | self._union(parts[1:], calls)
            case "call":
                return self._call(tree, calls)
            case "tuple" | "+" | "choice" | "item":
                return self._union(parts, calls)
            case _:
                self._union(parts, calls)
        return _NONE

    def _union(self, trees: Sequence[Tree], calls: _Calls) -> _Strings:
        return _NONE.union(*[self._visit(tree, calls) for tree in trees])

    def _call(self, tree: Tree, calls: _Calls) -> _Strings:
        name, arguments = str(tree.value), [self._visit(part, calls) for part in tree.children]
        if name in self._program.functions:
            return self._enter(self._definitions[name], arguments, (*calls, tree.position))
        if name not in self._program.rows:
            return _NONE
        given = zip(tree.children, arguments, self._program.rows[name].fields, strict=False)
        values = [value if part.kind == "named" else _in_field(value, at) for part, value, at in given]
        return _NONE.union(*values, *self._defaults(tree, calls))

    def _defaults(self, call: Tree, calls: _Calls) -> list[_Strings]:
        """Return the defaults of the fields that a call of a row's constructor leaves out."""
        named = {part.value for part in call.children if part.kind == "named"}
        row = self._definitions.get(str(call.value))
        left = [] if row is None else row.code()[len(call.children) - len(named) :]
        return [
            _in_field(self._visit(one.children[1], calls), str(one.value)) for one in left if one.value not in named
        ]

    def _key(self, table: str, key: Tree, calls: _Calls) -> list[_Strings]:
        schema = self._program.readable_table(table)
        is_compound = schema is not None and bool(schema.key.parts) and not schema.key.fields
        return [self._visit(part, calls) for part in (key.children if is_compound else [key])]

    def _look_up(self, tree: Tree, table: str, key: Tree, calls: _Calls) -> None:
        parts = enumerate(self._key(table, key, calls))
        self.compared[calls][tree.position] = [(part, self._slots[table, number]) for number, part in parts]
