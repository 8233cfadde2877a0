"""A checked program: its tables, functions and reasons. Calls never change it, so it can be cached and shared."""

from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, NamedTuple

from msgspec import MsgspecError

from p2pledger.contracts.interpreter import FAULTS_BY_LANGUAGE, Closure, Run
from p2pledger.contracts.limits import ARGUMENTS_BYTES_MAX, ITEMS_MAX
from p2pledger.contracts.tables import ForeignSchema, IndexSchema, TableSchema
from p2pledger.contracts.values import ACCESS, CALL, Type, has_only_words
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput

__all__ = ["Compiled", "Function", "Program", "TableSchema"]


class Compiled(NamedTuple):
    """A checked expression or statement."""

    type: Type
    run: Closure
    steps: int
    """Its cost in the worst case."""
    items_max: int = ITEMS_MAX
    """The most items that it can have, if it is a tuple."""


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
    language: int = 1
    rows: dict[str, Type] = field(default_factory=lambda: {"Call": CALL, "Access": ACCESS})
    tables: dict[str, TableSchema] = field(default_factory=dict)
    """The program's own tables."""
    indexes: dict[str, IndexSchema] = field(default_factory=dict)
    foreign: dict[str, ForeignSchema] = field(default_factory=dict)
    """The tables of other contracts that it reads."""
    constants: dict[str, Compiled] = field(default_factory=dict)
    functions: dict[str, Function] = field(default_factory=dict)
    actions: dict[str, Function] = field(default_factory=dict)
    hooks: dict[str, Function] = field(default_factory=dict)
    """The policy hooks, under "admits" and "holds"."""
    events: dict[str, Type] = field(default_factory=dict)
    """The rows that it can emit."""
    reasons: list[str] = field(default_factory=list)
    """The language's faults, and then the reasons of the `require` statements."""
    words: set[str] = field(default_factory=set)

    def __post_init__(self) -> None:
        self.reasons[:0] = FAULTS_BY_LANGUAGE[self.language]

    def is_fault(self, reason: int) -> bool:
        """Tell whether the number of a reason stands for a fault, rather than for a `require` of the author's."""
        return reason < len(FAULTS_BY_LANGUAGE[self.language])

    def has_built_in(self, name: str) -> bool:
        """Tell whether a name that version 2 added has its built-in meaning. A definition hides it, as in Python."""
        return self.language > 1 and name not in self.names

    def readable_table(self, name: str) -> TableSchema | None:
        """Return one of the program's own tables or of other contracts' tables, or None."""
        return self.foreign[name].schema if name in self.foreign else self.tables.get(name)
