"""The names that a consortium's own contract or policy imports.

Nodes run neither these definitions nor the author's file. `parser` turns the file into a syntax tree, and nodes check
that tree (`checker`) and run it (`interpreter`). The definitions here make the same file ordinary Python as well, for
editors, mypy and pytest.
"""

from collections.abc import Callable
from typing import Any, Generic, NamedTuple, NewType, TypeVar

from p2pledger.contracts import hashing

Id = NewType("Id", bytes)
"""16 bytes that identify a person or an organisation, or a random handle."""
Hash = NewType("Hash", bytes)
"""32 bytes: a salted commitment to something that stays off the chain."""
Code = NewType("Code", str)
"""A short identifier from outside the chain, such as J1100. Its form (`values.CODE_RULE`) leaves no room for text."""

K = TypeVar("K")
V = TypeVar("V")
F = TypeVar("F", bound=Callable[..., Any])


class Call(NamedTuple):
    """The caller of an action, according to the chain's directory."""

    caller: Id
    kind: str
    """The kind of person, such as "patient", or of organisation, such as "insurer"."""
    organisation: Id
    """The organisation for which the caller acts. It is all zeros for a patient."""
    roles: tuple[str, ...]
    time_ms: int


class Access(NamedTuple):
    """An access request that the patient's consents allow, as a policy sees it."""

    patient: Id
    reader: Id
    organisation: Id
    roles: tuple[str, ...]
    cosigner_roles: tuple[str, ...]
    """The roles of the other people who signed the request."""
    purpose: str
    records: int
    is_sensitive: bool
    consent: Id
    """The consent that allows the access. It is all zeros if the chain's default allows it."""
    time_ms: int


class Unmet(Exception):
    """A `require` failed. The message is its reason."""


class Table(dict[K, V], Generic[K, V]):
    """A table in the contract's own state. A contract reads its rows by key, and clients can list them.

    Other contracts may read a table that is `public`.
    """

    def __init__(self, *rows: Any, public: bool = False, **named: V) -> None:
        super().__init__(*rows, **named)


class OrderedTable(Table[K, V]):
    """A table whose first keys a contract can take, however many rows it has.

    `per` names the first fields of the key. Each of their values then has a list of its own.
    """

    def __init__(self, *, per: str | tuple[str, ...] = (), public: bool = False) -> None:
        super().__init__()

    def first(self, count: int, *group: object) -> tuple[K, ...]:
        """Return up to `count` of the smallest keys whose `per` fields have these values, in ascending order."""
        keys: list[Any] = list(self)
        return tuple(sorted(key for key in keys if not group or key[: len(group)] == group)[:count])


class ForeignTable(dict[K, V], Generic[K, V]):
    """A public table of another contract, which this contract can read by key."""

    def __init__(self, contract: str, table: str) -> None:
        super().__init__()


class Index:
    """Lets clients list a table's rows by these fields."""

    def __init__(self, table: Table[Any, Any], *fields: str) -> None:
        self.table, self.fields = table, fields


def sha256(*values: bool | int | str | bytes) -> Hash:
    """Return the SHA-256 hash of some values, for example to open a salted commitment."""
    return Hash(hashing.sha256(*values))


EMITTED: list[tuple[Any, ...]] = []
"""The events that contracts have emitted while running as ordinary Python."""


def require(condition: bool, reason: str) -> None:
    """End the call unless the condition is true. The receipt or the access log then gives the reason."""
    if not condition:
        raise Unmet(reason)


def emit(event: tuple[Any, ...]) -> None:
    """Add a row to the transaction's receipt as an event."""
    EMITTED.append(event)


def action(function: F) -> F:
    """Mark a function that registered organisations and people may call in a transaction."""
    return function


def admits(function: F) -> F:
    """Mark the policy hook that runs once, when an access is decided. It may write, for example to count accesses."""
    return function


def holds(function: F) -> F:
    """Mark the read-only policy hook that runs after `admits`, and again before every key release."""
    return function
