"""A contract with every kind of value, table and failure, for the TypeScript package's tests."""

from typing import NamedTuple

from p2pledger.contracts import Call, Code, Hash, Id, Index, OrderedTable, Table, action, emit, require


class Line(NamedTuple):
    code: Code
    units: int = -7


class Entry(NamedTuple):
    owner: Id
    amount: int
    stage: str
    lines: tuple[Line, ...]


class Place(NamedTuple):
    queue: int
    rank: int


class Stored(NamedTuple):
    number: int
    amount: int


class Counted(NamedTuple):
    counter: int
    total: int


counts = Table[int, int]()
entries = Table[int, Entry]()
by_stage = Index(entries, "stage", "amount")
papers = Table[tuple[int, Hash], bool]()
waiting = OrderedTable[Place, int](per="queue")


@action
def count(call: Call, counter: int) -> None:
    counts[counter] = counts.get(counter, 0) + 1
    emit(Counted(counter, counts[counter]))


@action
def store(call: Call, number: int, amount: int, stage: str, lines: tuple[Line, ...]) -> None:
    require(stage in ("open", "paid", "void"), "unknown stage")
    require(number not in entries, "this entry exists")
    entries[number] = Entry(call.organisation, amount, stage, lines)
    emit(Stored(number, amount))
    emit(Stored(number, len(lines)))


@action
def file(call: Call, number: int, paper: Hash, is_signed: bool) -> None:
    papers[number, paper] = is_signed


@action
def wait(call: Call, place: Place) -> None:
    waiting[place] = 100 // place.rank
