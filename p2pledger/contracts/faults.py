"""Say where in its source a call has faulted. A receipt has only the number of the reason, so nodes never run this."""

from collections.abc import Iterator
from dataclasses import dataclass
from typing import NamedTuple

from p2pledger.contracts import interpreter
from p2pledger.contracts.arguments import format_value
from p2pledger.contracts.interpreter import Aborted
from p2pledger.contracts.parser import lines_of, translate
from p2pledger.contracts.program import Program
from p2pledger.contracts.tree import Tree, decode_tree
from p2pledger.contracts.values import stored_decoder_of

_PLACES_SHOWN = 8


class Source(NamedTuple):
    """A program's text, and what to call it in a message."""

    text: str
    file: str = "contract"


class Place(NamedTuple):
    """A line at which a call has faulted, or may have."""

    file: str
    line: int
    function: str
    text: str
    table: str | None

    def __str__(self) -> str:
        return f"{self.file}:{self.line}, in {self.function}: {self.text}"


@dataclass(frozen=True, slots=True)
class Fault:
    """Why and where a call has faulted. Its `str` explains it."""

    reason: str
    places: tuple[Place, ...]
    """The place of the fault or, if that could not be found out, all places that can give this reason."""
    key: str | None = None
    """The key of the row that could not be read, as `contract row` takes it, or None."""

    def __str__(self) -> str:
        if len(self.places) != 1:
            more = [f"and {len(self.places) - _PLACES_SHOWN} more"] if len(self.places) > _PLACES_SHOWN else []
            return "\n    ".join(["at one of these lines:", *map(str, self.places[:_PLACES_SHOWN]), *more])
        (place,) = self.places
        row = "" if place.table is None else f"\n    table {place.table}"
        return f"at {place}{row}" + ("" if self.key is None else f", key {self.key}")


def describe(aborted: Aborted, program: Program, source: Source) -> Fault:
    """Describe how a run of the program has ended. `source` must translate to that program."""
    nodes = ((top, node) for top in decode_tree(translate(*source)).children for node in top.walk())
    (place,) = _places([(top, node) for top, node in nodes if node.position == aborted.position], program, source)
    key, table = None, program.readable_table(place.table or "")
    if aborted.key is not None and table is not None:
        key = format_value(stored_decoder_of(table.key)(aborted.key.removeprefix(table.prefix)))
    return Fault(program.reasons[aborted.reason], (place,), key)


def describe_possible(reason: int, action: str, program: Program, source: Source) -> Fault:
    """Describe a fault by the places where an action and its helpers can have it."""
    reached, found = {action}, list[tuple[Tree, Tree]]()
    for top in reversed(decode_tree(translate(*source)).code()):  # A function calls only those above it.
        if top.value in reached and top.value in program.functions:
            reached.update(str(node.value) for node in top.walk() if node.kind == "call")
            found[:0] = [(top, node) for node in _can_fault(top, reason, program)]
    return Fault(program.reasons[reason], _places(found, program, source))


def _can_fault(function: Tree, reason: int, program: Program) -> Iterator[Tree]:
    for node in function.walk():
        is_table = program.readable_table(str(node.value)) is not None
        is_lookup = node.kind == "load" and len(node.children) == 1
        possible = {
            interpreter.OVERFLOW: node.kind in ("+", "-", "*", "//"),
            interpreter.DIVISION_BY_ZERO: node.kind in ("//", "%") and not _is_nonzero(node.children[1]),
            interpreter.NO_ROW: node.kind == "delete" or (is_lookup and is_table),
            interpreter.TUPLE_TOO_LONG: node.kind == "+",
            interpreter.NO_ITEM: node.kind == "item" or (is_lookup and not is_table),
            interpreter.RETIRED: node.kind in ("load", "name") and node.value in program.foreign,
        }
        if possible[reason]:
            yield node


def _is_nonzero(tree: Tree) -> bool:
    return tree.kind == "int" and tree.value != 0


def _places(nodes: list[tuple[Tree, Tree]], program: Program, source: Source) -> tuple[Place, ...]:
    numbers = lines_of(source.text)
    lines = source.text.encode().splitlines()  # Unlike str, bytes split only where Python ends a line.
    places = []
    for function, node in nodes:
        number, name = numbers[node.position], str(node.value)
        table = name if node.kind in ("load", "delete", "name") and program.readable_table(name) else None
        places.append(Place(source.file, number, str(function.value), lines[number - 1].decode().strip(), table))
    return tuple(dict.fromkeys(places))
