"""Everything that runs when a contract is called: one closure for each construct of the language.

The checker assembles these closures only for well-typed programs of bounded cost, so they neither check types nor count
steps. They evaluate in the same order as CPython. No text of a program ever reaches `eval`, `compile` or `getattr`.

A closure takes a frame: a list with the `Run` at index 0, followed by the function's variables. An expression returns
its value, which is never None. A statement returns None to continue, or else the value that its function returns.
"""

import operator
from collections.abc import Callable, Mapping, Sequence
from typing import Any, TypeAlias

from p2pledger.contracts.limits import INT_MAX, INT_MIN, ITEMS_MAX
from p2pledger.contracts.tables import TableSchema
from p2pledger.primitives.codec import encode
from p2pledger.state.view import Values

Frame: TypeAlias = list[Any]
Closure: TypeAlias = Callable[[Frame], Any]
Read: TypeAlias = Callable[[bytes], bytes | None]
Fetch: TypeAlias = Callable[["Run", bytes], bytes | None]

FAULTS = ("a number is too large", "division by zero", "there is no such row", "a tuple is too long")
FAULTS_BY_LANGUAGE = {1: FAULTS, 2: (*FAULTS, "there is no such item", "the table's contract is retired")}
"""The first reasons of every program. The reasons of its `require` statements follow, in source order."""
OVERFLOW, DIVISION_BY_ZERO, NO_ROW, TUPLE_TOO_LONG, NO_ITEM, RETIRED = range(6)
NO_VALUE = ()
"""The result of a bare `return`. It cannot be None, which means "continue"."""


class Aborted(Exception):
    """A call ended with a fault or a failed `require`. The caller must discard its `Run`."""

    def __init__(self, reason: int, position: int = 0, key: bytes | None = None) -> None:
        self.reason = reason
        """An index into `Program.reasons`."""
        self.position = position
        """The node of the program's tree at which the call ended. Only the reason enters a receipt."""
        self.key = key
        """The key of the row that could not be read, within its contract."""


class Run:
    """The buffered writes and events of a call. It writes only the state keys that start with `prefix`."""

    __slots__ = ("added_bytes", "events", "prefix", "rows_of", "state", "writes")

    def __init__(self, state: Values, prefix: bytes, rows_of: Callable[[str], Read | None] = lambda _: None) -> None:
        self.state, self.prefix = state, prefix
        self.rows_of = rows_of
        """Returns a function that reads another contract's rows, or None if that contract is retired."""
        self.writes: dict[bytes, bytes | None] = {}
        self.events: list[tuple[str, bytes]] = []
        """The name of each event's row type, and its encoded fields."""
        self.added_bytes = 0
        """The growth of the contract's keys and values, which is negative if they shrank."""

    def read(self, key: bytes) -> bytes | None:
        """Return an encoded row, or None."""
        key = self.prefix + key
        return self.writes[key] if key in self.writes else self.state.get(key)

    def write(self, key: bytes, value: bytes | None) -> None:
        """Store an encoded row, or delete the row if `value` is None."""
        before = self.read(key)
        key = self.prefix + key
        if before is not None:
            self.added_bytes -= len(key) + len(before)
        if value is not None:
            self.added_bytes += len(key) + len(value)
        self.writes[key] = value

    def add_missing(self, other: "Run") -> None:
        """Add the writes of another run on the same state and prefix, except to rows that this one has written."""
        for key, value in other.writes.items():
            if key not in self.writes:
                self.write(key.removeprefix(self.prefix), value)


# Expressions. None of them writes.


def constant(value: Any) -> Closure:
    return lambda frame: value


def variable(slot: int) -> Closure:
    return operator.itemgetter(slot)


def field(row: Closure, index: int) -> Closure:
    return lambda frame: row(frame)[index]


def unary(operate: Callable[[Any], Any], operand: Closure) -> Closure:
    """Apply an operator that cannot fail: `not` or `len`."""
    return lambda frame: operate(operand(frame))


def binary(operate: Callable[[Any, Any], Any], left: Closure, right: Closure) -> Closure:
    """Apply an operator that cannot fail: a comparison, `min` or `max`."""
    return lambda frame: operate(left(frame), right(frame))


def both(left: Closure, right: Closure) -> Closure:
    return lambda frame: left(frame) and right(frame)


def either(left: Closure, right: Closure) -> Closure:
    return lambda frame: left(frame) or right(frame)


def contains(item: Closure, items: Closure) -> Closure:
    return lambda frame: item(frame) in items(frame)


def branch(test: Closure, then: Closure, otherwise: Closure) -> Closure:
    """Run an `if` statement or a conditional expression."""
    return lambda frame: then(frame) if test(frame) else otherwise(frame)


def arithmetic(operate: Callable[[int, int], int], left: Closure, right: Closure, position: int) -> Closure:
    def run(frame: Frame) -> int:
        try:
            result = operate(left(frame), right(frame))
        except ZeroDivisionError:
            raise Aborted(DIVISION_BY_ZERO, position) from None
        if not INT_MIN <= result <= INT_MAX:
            raise Aborted(OVERFLOW, position)
        return result

    return run


def concatenate(left: Closure, right: Closure, position: int) -> Closure:
    def run(frame: Frame) -> Any:
        result = left(frame) + right(frame)
        if len(result) > ITEMS_MAX:
            raise Aborted(TUPLE_TOO_LONG, position)
        return result

    return run


def item_at(items: Closure, index: Closure, position: int) -> Closure:
    def run(frame: Frame) -> Any:
        found, at = items(frame), index(frame)
        if not -len(found) <= at < len(found):
            raise Aborted(NO_ITEM, position)
        return found[at]

    return run


def spread(operate: Callable[..., Any], operands: Closure) -> Closure:
    """Apply a function of several values that cannot fail: `sha256`."""
    return lambda frame: operate(*operands(frame))


def make_tuple(items: Sequence[Closure]) -> Closure:
    return lambda frame: tuple([item(frame) for item in items])


def replace_fields(row: Closure, changes: Mapping[int, Closure]) -> Closure:
    pairs = tuple(changes.items())

    def run(frame: Frame) -> Any:
        fields = [*row(frame)]
        for index, value in pairs:
            fields[index] = value(frame)
        return tuple(fields)

    return run


def call(body: Closure, arguments: Closure, local_variables: int) -> Closure:
    unassigned = (None,) * local_variables
    return lambda frame: body([frame[0], *arguments(frame), *unassigned])


def row_key(table_prefix: bytes, key: Closure) -> Closure:
    return lambda frame: table_prefix + encode(key(frame))


def fetch_foreign(contract: str, position: int) -> Fetch:
    """Return the counterpart of `Run.read` for another contract's rows."""

    def fetch(run: Run, key: bytes) -> bytes | None:
        read = run.rows_of(contract)
        if read is None:  # Nobody can correct its rows any more, so they must not decide anything.
            raise Aborted(RETIRED, position, key)
        return read(key)

    return fetch


def has_row(fetch: Fetch, key: Closure) -> Closure:
    return lambda frame: fetch(frame[0], key(frame)) is not None


def load(fetch: Fetch, key: Closure, decode: Callable[[bytes], Any], default: Closure | None, position: int) -> Closure:
    def run(frame: Frame) -> Any:
        encoded = key(frame)
        data = fetch(frame[0], encoded)
        fallback = None if default is None else default(frame)  # Python evaluates a default even if it is not needed.
        if data is not None:
            return decode(data)
        if fallback is None:
            raise Aborted(NO_ROW, position, encoded)
        return fallback

    return run


def first(table: TableSchema, count: int, group: Closure) -> Closure:
    return lambda frame: table.first(frame[0], count, group(frame))


# Statements


def block(statements: Sequence[Closure]) -> Closure:
    def run(frame: Frame) -> Any:
        for statement in statements:
            if (result := statement(frame)) is not None:
                return result
        return None

    return run


def assign(slot: int, value: Closure) -> Closure:
    def run(frame: Frame) -> None:
        frame[slot] = value(frame)

    return run


def discard(helper_call: Closure) -> Closure:
    """Call a helper as a statement, so that the helper's `return` does not end the caller."""

    def run(frame: Frame) -> None:
        helper_call(frame)

    return run


def loop(slot: int, items: Closure, body: Closure) -> Closure:
    def run(frame: Frame) -> Any:
        for item in items(frame):
            frame[slot] = item
            if (result := body(frame)) is not None:
                return result
        return None

    return run


def require(test: Closure, reason: int, position: int) -> Closure:
    def run(frame: Frame) -> None:
        if not test(frame):
            raise Aborted(reason, position)

    return run


def store(key: Closure, value: Closure) -> Closure:
    def run(frame: Frame) -> None:
        data = encode(value(frame))  # Python evaluates the value before the key.
        frame[0].write(key(frame), data)

    return run


def delete(key: Closure, position: int) -> Closure:
    def run(frame: Frame) -> None:
        encoded = key(frame)
        if frame[0].read(encoded) is None:
            raise Aborted(NO_ROW, position, encoded)
        frame[0].write(encoded, None)

    return run


def store_with_upkeep(table: TableSchema, key: Closure, value: Closure) -> Closure:
    """Store a row in a table that has an index or an order. `key` gives the key itself, not its encoding."""

    def run(frame: Frame) -> None:
        row = value(frame)
        table.put(frame[0], key(frame), row)

    return run


def delete_with_upkeep(table: TableSchema, key: Closure, position: int) -> Closure:
    def run(frame: Frame) -> None:
        found = key(frame)
        if frame[0].read(encoded := table.prefix + encode(found)) is None:
            raise Aborted(NO_ROW, position, encoded)
        table.put(frame[0], found, None)

    return run


def emit(name: str, row: Closure) -> Closure:
    def run(frame: Frame) -> None:
        frame[0].events.append((name, encode(row(frame))))

    return run
