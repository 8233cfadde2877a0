"""A case and its steps, and what each change does to the state."""

from dataclasses import dataclass, replace
from typing import Literal, TypeAlias, assert_never

from tests.privacy.oracle.consents import Consent, Merge
from tests.privacy.oracle.queries import Query
from tests.privacy.oracle.readers import Caller, Employee
from tests.privacy.oracle.records import Record
from tests.privacy.oracle.state import Outage, Policy, Service, State


@dataclass(frozen=True, slots=True)
class Ask:
    caller: Caller
    query: Query
    via: Literal["http", "batch", "transaction", "portal"] = "http"
    gateway: int = 0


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
    sent: tuple[Record, ...] = ()
    """What a vault ingests instead of these next versions. Whatever protected the records must still hold."""
    may_be_refused: bool = False
    """Whether a damaged vault may refuse that ingest, which then stores nothing."""


@dataclass(frozen=True, slots=True)
class Relabel:
    """A record gets a new version with this security label, without the gateway's knowledge."""

    name: str
    label: str | None


@dataclass(frozen=True, slots=True)
class Join:
    merge: Merge
    relabels: bool = False
    """Whether the vault service then relabels both charts, as its daemon does within seconds."""
    is_unsent: bool = False
    """Whether a merge at the desk reaches the chain only when the vault service next sends what is waiting."""


@dataclass(frozen=True, slots=True)
class Part:
    """Undo a merge in the way that it was made: the desk separates the two, or the links vanish."""

    number: int


@dataclass(frozen=True, slots=True)
class Depart:
    subject: str


@dataclass(frozen=True, slots=True)
class Employ:
    """Somebody's row in the staff list changes, or they are listed again."""

    subject: str
    row: Employee


@dataclass(frozen=True, slots=True)
class Suspend:
    """A member of staff, or our hospital, is suspended or resumed on the chain by hand."""

    who: str
    is_suspended: bool = True


@dataclass(frozen=True, slots=True)
class UseUpQuota:
    subject: str


@dataclass(frozen=True, slots=True)
class Adopt:
    policy: Policy


@dataclass(frozen=True, slots=True)
class Appoint:
    """A patient makes the carer her proxy, or limits the carer's powers."""

    chart: str
    extent: Literal["full", "limited"]


@dataclass(frozen=True, slots=True)
class Fail:
    """From now on exactly these parts are down. None ends every outage."""

    outage: Outage | None
    also: tuple[Outage, ...] = ()


@dataclass(frozen=True, slots=True)
class Stop:
    """Our services are killed, and stay down until the next `Restart`."""

    services: tuple[Service, ...]


@dataclass(frozen=True, slots=True)
class Restart:
    """The gateways are killed, or stopped in good order, and started again with whatever else is stopped."""

    is_kill: bool = True
    services: tuple[Service, ...] = ("gateway",)


@dataclass(frozen=True, slots=True)
class Wait:
    seconds: float


Change: TypeAlias = (
    Grant | Revoke | Store | Relabel | Join | Part | Depart | Employ | Suspend | UseUpQuota | Adopt | Appoint
    | Fail | Stop | Restart | Wait
)  # fmt: skip


@dataclass(frozen=True, slots=True)
class Together:
    """Requests that are sent at the same moment."""

    asks: tuple[Ask, ...]


@dataclass(frozen=True, slots=True)
class Interrupted:
    """A request that waits for the upstream server, while a change happens and more than a second passes."""

    ask: Ask
    change: Revoke | Grant | Suspend
    then: Fail | None = None
    """An outage that begins after that second, before the server answers."""
    waits_for: str = ""
    """If given, only the requests for this type wait, so that the change comes after the consents were loaded."""


Step: TypeAlias = Ask | Together | Interrupted | Change


@dataclass(frozen=True, slots=True)
class Case:
    start: State
    steps: tuple[Step, ...]
    seed: int = 0
    """Decides the product's random bytes and the order of its tasks."""
    mode: str = ""
    """The name under which it is replayed, if that is not the mode in its settings."""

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
            merges = tuple(replace(x, has_vanished=x.has_vanished or x.number == number) for x in kept)
            undone = (one for one in state.merges if one.number == number and one.how == "desk")
            return replace(state, merges=merges, separations=(*state.separations, *undone))
        case Depart(subject):
            return replace(state, departed=state.departed | {subject})
        case Employ(subject, row):
            changed = (*state.changed_staff, (subject, row))
            return replace(state, changed_staff=changed, departed=state.departed - {subject})
        case Suspend(who, is_suspended):
            return replace(state, suspended=state.suspended | {who} if is_suspended else state.suspended - {who})
        case UseUpQuota(subject):
            return replace(state, over_quota=state.over_quota | {subject})
        case Adopt(policy):
            return replace(state, policy=policy)
        case Appoint(chart, extent):
            return replace(state, carers=(*state.carers, (chart, extent))) if state.chart(chart) else state
        case Fail(outage, also):
            has_slept = bool(outage and (state.has_slept or state.stopped))
            return replace(state, outages=frozenset([outage, *also] if outage else ()), has_slept=has_slept)
        case Stop(services):
            return replace(state, stopped=state.stopped.union(services))
        case Restart():
            return replace(state, stopped=frozenset()) if state.stopped else state
        case Wait():
            return state
    assert_never(change)
