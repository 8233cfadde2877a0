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
from p2pledger.primitives.codec import encode
from p2pledger.state.view import Values

Frame: TypeAlias = list[Any]
Closure: TypeAlias = Callable[[Frame], Any]

FAULTS = ("a number is too large", "division by zero", "there is no such row", "a tuple is too long")
"""The first reasons of every program. The reasons of its `require` statements follow, in source order."""
OVERFLOW, DIVISION_BY_ZERO, NO_ROW, TUPLE_TOO_LONG = range(len(FAULTS))
NO_VALUE = ()
"""The result of a bare `return`. It cannot be None, which means "continue"."""


class Aborted(Exception):
    """A call ended with a fault or a failed `require`. The caller must discard its `Run`."""

    def __init__(self, reason: int) -> None:
        self.reason = reason
        """An index into `Program.reasons`."""


class Run:
    """The buffered writes and events of a call. It reaches only the state keys that start with `prefix`."""

    __slots__ = ("added_bytes", "events", "prefix", "state", "writes")

    def __init__(self, state: Values, prefix: bytes) -> None:
        self.state, self.prefix = state, prefix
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


def arithmetic(operate: Callable[[int, int], int], left: Closure, right: Closure) -> Closure:
    def run(frame: Frame) -> int:
        try:
            result = operate(left(frame), right(frame))
        except ZeroDivisionError:
            raise Aborted(DIVISION_BY_ZERO) from None
        if not INT_MIN <= result <= INT_MAX:
            raise Aborted(OVERFLOW)
        return result

    return run


def concatenate(left: Closure, right: Closure) -> Closure:
    def run(frame: Frame) -> Any:
        result = left(frame) + right(frame)
        if len(result) > ITEMS_MAX:
            raise Aborted(TUPLE_TOO_LONG)
        return result

    return run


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


def has_row(key: Closure) -> Closure:
    return lambda frame: frame[0].read(key(frame)) is not None


def load(key: Closure, decode: Callable[[bytes], Any], default: Closure | None) -> Closure:
    def run(frame: Frame) -> Any:
        data = frame[0].read(key(frame))
        fallback = None if default is None else default(frame)  # Python evaluates a default even if it is not needed.
        if data is not None:
            return decode(data)
        if fallback is None:
            raise Aborted(NO_ROW)
        return fallback

    return run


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


def require(test: Closure, reason: int) -> Closure:
    def run(frame: Frame) -> None:
        if not test(frame):
            raise Aborted(reason)

    return run


def store(key: Closure, value: Closure) -> Closure:
    def run(frame: Frame) -> None:
        data = encode(value(frame))  # Python evaluates the value before the key.
        frame[0].write(key(frame), data)

    return run


def delete(key: Closure) -> Closure:
    def run(frame: Frame) -> None:
        encoded = key(frame)
        if frame[0].read(encoded) is None:
            raise Aborted(NO_ROW)
        frame[0].write(encoded, None)

    return run


def emit(name: str, row: Closure) -> Closure:
    def run(frame: Frame) -> None:
        frame[0].events.append((name, encode(row(frame))))

    return run
