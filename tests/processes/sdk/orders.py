"""A contract for the tests, with every kind of type, a compound key, an index, and several events in one call."""

from typing import NamedTuple

from p2pledger.contracts import Call, Code, Hash, Id, Index, Table, action, emit, require

STAGES = ("open", "paid")


class Line(NamedTuple):
    code: Code
    units: int = 1


class Order(NamedTuple):
    stage: str
    is_urgent: bool
    papers: Hash
    lines: tuple[Line, ...]


class Ordered(NamedTuple):
    order: Id
    code: Code


orders = Table[Id, Order]()
by_stage = Index(orders, "stage")
shelves = Table[tuple[int, Code], int]()


@action
def place(call: Call, order: Id, stage: str, is_urgent: bool, papers: Hash, lines: tuple[Line, ...]) -> None:
    require(stage in STAGES, "unknown stage")
    orders[order] = Order(stage, is_urgent, papers, lines)
    for line in lines:
        emit(Ordered(order, line.code))


@action
def stock(call: Call, shelf: int, code: Code, units: int) -> None:
    shelves[shelf, code] = units


@action
def take(call: Call, shelf: int, code: Code) -> None:
    shelves[shelf, code] = shelves[shelf, code] - 1
