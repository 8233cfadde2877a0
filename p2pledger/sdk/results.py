"""What the library returns and raises. In rows and events, an `Id` or `Hash` is `bytes`, and a row is a dictionary."""

from dataclasses import dataclass
from typing import Any, Literal

from p2pledger.contracts.listing import Row
from p2pledger.primitives.errors import Code, InvalidInput, Refused, Unavailable


@dataclass(frozen=True, slots=True)
class Event:
    """A proven event of a contract."""

    name: str
    """The name of the emitted row, or `contract-changed` for a deployment, upgrade or retirement."""
    fields: dict[str, Any]
    cursor: str
    """The position just after this event. Store it, and pass it to `events` to resume without a gap or a repeat."""
    transaction: bytes
    height: int


@dataclass(frozen=True, slots=True)
class CallResult:
    """A call that the contract has accepted, according to a verified receipt."""

    id: str
    """The call's id, for `lookup`."""
    transaction: bytes
    height: int
    cursor: str
    """The position just before this call. Pass it to `events` to get its events and all later ones."""
    events: tuple[Event, ...]


@dataclass(frozen=True, slots=True)
class CallStatus:
    """What has become of a call."""

    id: str
    state: Literal["unsent", "pending", "dropped", "committed", "refused"]
    """A `pending` call may still execute. A `dropped` one provably has not, and will not unless it is sent again."""
    transaction: bytes | None = None
    """The transaction that executed the call, if it is `committed` or `refused`. A trial refuses without one."""
    result: CallResult | None = None
    refusal: Refused | None = None
    """The error that a `refused` call raises."""


@dataclass(frozen=True, slots=True)
class RowPage:
    """Some rows of a table or index, each of them proven."""

    rows: tuple[Row, ...]
    """Pairs of `key` and `value`."""
    height: int
    next: str | None
    """What to pass as `after` for the next page, or None if this is the last."""
    is_complete: bool
    """Whether it is also proven that no row was left out. That is possible only for one list of an ordered table."""


class OutcomeUnknown(Unavailable):
    """A call may or may not have executed. Pass `call_id` to `send` or `lookup`; a new call could execute twice."""

    call_id: str
    rejection: Code | None
    """The code with which nodes rejected the call, if they did. It can execute all the same until it expires."""

    def __init__(self, call_id: str, reason: str, rejection: Code | None = None) -> None:
        super().__init__(call_id, reason)
        self.call_id, self.reason, self.rejection = call_id, reason, rejection

    def __str__(self) -> str:
        return f"call {self.call_id} may have executed; send it again under this id, or look it up. {self.reason}"


class UnknownCall(InvalidInput):
    """The journal has no call with this id."""


class CallIdReused(InvalidInput):
    """The id already belongs to a call with another contract, action or arguments."""
