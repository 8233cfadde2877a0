"""A case and its steps, and what each change does to the state."""

from dataclasses import dataclass, replace
from typing import Literal, TypeAlias, assert_never

from tests.privacy.oracle.consents import Consent, Merge
from tests.privacy.oracle.queries import Query
from tests.privacy.oracle.readers import Caller
from tests.privacy.oracle.records import Record
from tests.privacy.oracle.state import Outage, State


@dataclass(frozen=True, slots=True)
class Ask:
    caller: Caller
    query: Query
    via: Literal["http", "batch", "transaction", "portal"] = "http"


@dataclass(frozen=True, slots=True)
class Grant:
    consent: Consent


@dataclass(frozen=True, slots=True)
class Revoke:
    number: int


@dataclass(frozen=True, slots=True)
class Store:
    """New records arrive on the upstream server or in the vault, without the gateway's knowledge."""

    records: tuple[Record, ...]


@dataclass(frozen=True, slots=True)
class Relabel:
    """A record gets a new version with this security label, without the gateway's knowledge."""

    name: str
    label: str | None


@dataclass(frozen=True, slots=True)
class Join:
    merge: Merge


@dataclass(frozen=True, slots=True)
class Part:
    """Undo a merge in the way that it was made: the desk separates the two, or the links vanish."""

    number: int


@dataclass(frozen=True, slots=True)
class Depart:
    subject: str


@dataclass(frozen=True, slots=True)
class Fail:
    """An outage begins. None ends it."""

    outage: Outage | None


@dataclass(frozen=True, slots=True)
class Restart:
    """The gateways are killed, or stopped in good order, and started again."""

    is_kill: bool = True


@dataclass(frozen=True, slots=True)
class Wait:
    seconds: float


Change: TypeAlias = Grant | Revoke | Store | Relabel | Join | Part | Depart | Fail | Restart | Wait


@dataclass(frozen=True, slots=True)
class Together:
    """Requests that are sent at the same moment."""

    asks: tuple[Ask, ...]


@dataclass(frozen=True, slots=True)
class Interrupted:
    """A request that waits for the upstream server, while a change happens and more than a second passes."""

    ask: Ask
    change: Revoke | Grant


Step: TypeAlias = Ask | Together | Interrupted | Change


@dataclass(frozen=True, slots=True)
class Case:
    start: State
    steps: tuple[Step, ...]
    seed: int = 0
    """Decides the product's random bytes and the order of its tasks."""

    @property
    def records(self) -> list[Record]:
        """The records that are there at the start, and those that arrive later."""
        return [*self.start.records, *(one for step in self.steps if isinstance(step, Store) for one in step.records)]


def applied(state: State, change: Change) -> State:
    """Return the state after a change. A change to something that does not exist does nothing."""
    match change:
        case Grant(consent):
            return replace(state, consents=(*state.consents, consent)) if state.chart(consent.chart) else state
        case Revoke(number):
            is_in_force = any(one.number == number and state.is_in_force(one) for one in state.consents)
            return replace(state, revoked=state.revoked | {number}) if is_in_force else state
        case Store(records):
            return state.storing(*records)
        case Relabel(name, label):
            old = state.current.get(name)
            if old is None:
                return state
            return state.storing(replace(old, label=label, labelled_by="security", version=old.version + 1))
        case Join(merge):
            return replace(state, merges=(*state.merges, merge))
        case Part(number):
            kept = (one for one in state.merges if one.number != number or one.how != "desk")
            return replace(
                state, merges=tuple(replace(x, has_vanished=x.has_vanished or x.number == number) for x in kept)
            )
        case Depart(subject):
            return replace(state, departed=state.departed | {subject})
        case Fail(outage):
            return replace(state, outage=outage)
        case Restart() | Wait():
            return state
    assert_never(change)
