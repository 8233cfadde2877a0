"""A checked program: its tables, functions and reasons. Calls never change it, so it can be cached and shared."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from msgspec import MsgspecError

from p2pledger.contracts.interpreter import FAULTS, Closure, Run
from p2pledger.contracts.limits import ARGUMENTS_BYTES_MAX
from p2pledger.contracts.values import ACCESS, CALL, Type, has_only_words
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput


class Compiled(NamedTuple):
    """A checked expression or statement."""

    type: Type
    run: Closure
    steps: int
    """Its cost in the worst case."""


class TableSchema(NamedTuple):
    """A table's types, and how its rows are stored."""

    key: Type
    value: Type
    prefix: bytes
    decode: Callable[[bytes], Any]


@dataclass(frozen=True, slots=True)
class Function:
    """An action, a policy hook or a helper."""

    role: str
    parameters: dict[str, Type]
    returns: Type
    body: Closure
    local_variables: int
    steps: int
    """The cost of a call in the worst case."""
    depth: int
    writes: bool
    """Whether it can write a row or emit an event."""
    emits: bool
    input_type: Type
    decode: Callable[[bytes], Any]
    words: set[str]
    """The string literals of the whole program."""

    @property
    def inputs(self) -> dict[str, Type]:
        """The parameters after the `Call` or `Access`: an action's arguments, or a template's settings."""
        return dict(list(self.parameters.items())[1:])

    def __call__(self, run: Run, *arguments: Any) -> Any:
        """Run the function, or raise Aborted. The arguments must have the parameters' types."""
        return self.body([run, *arguments, *(None,) * self.local_variables])

    def decode_arguments(self, data: bytes) -> tuple[Any, ...]:
        """Decode and validate the values of `inputs`, or raise InvalidInput."""
        if len(data) > ARGUMENTS_BYTES_MAX:
            raise InvalidInput(f"the arguments take {len(data):,} bytes, and the limit is {ARGUMENTS_BYTES_MAX:,}")
        try:
            arguments: tuple[Any, ...] = self.decode(data)
        except (MsgspecError, UnicodeDecodeError) as error:
            raise InvalidInput(f"the arguments do not fit the parameters: {error}") from error
        if encode(arguments) != data:
            raise InvalidInput("the arguments are not in their canonical encoding")
        if arguments and not has_only_words(arguments, self.input_type, self.words):
            raise InvalidInput("a str must be a string from the contract's source, to keep free text off the chain")
        return arguments


@dataclass(frozen=True, slots=True)
class Program:
    """The definitions of a program, which the checker fills in from top to bottom."""

    names: frozenset[str]
    """Every top-level name. A variable may not shadow one."""
    rows: dict[str, Type] = field(default_factory=lambda: {"Call": CALL, "Access": ACCESS})
    tables: dict[str, TableSchema] = field(default_factory=dict)
    constants: dict[str, Compiled] = field(default_factory=dict)
    functions: dict[str, Function] = field(default_factory=dict)
    actions: dict[str, Function] = field(default_factory=dict)
    hooks: dict[str, Function] = field(default_factory=dict)
    """The policy hooks, under "admits" and "holds"."""
    reasons: list[str] = field(default_factory=lambda: list(FAULTS))
    words: set[str] = field(default_factory=set)
