"""How an application names its urgent transactions, and what they must not overtake (docs/protocol.md, "Priority").

Dependencies are expressed as *subjects*: byte strings of the application's choice, such as the id of a consent. An
urgent transaction stays behind every pending transaction that changes one of its subjects. This is local policy, and no
vote or root depends on it.
"""

from collections.abc import Iterable, Sequence
from collections.abc import Set as AbstractSet
from typing import Protocol

from p2pledger.chain.transaction import Body
from p2pledger.execution.contract import Application
from p2pledger.primitives.codec import Record, Value
from p2pledger.state.view import StateView


class Urgency(Value, frozen=True):
    """Why a transaction is urgent, and what it depends on."""

    lane: str
    """Each lane has its own reserve in the mempool, so that one kind of urgent work cannot crowd out another."""
    subjects: AbstractSet[bytes]
    missing: AbstractSet[bytes] = frozenset()
    """The subjects that it needs but the state lacks. It would fail unless pending transactions provide them."""
    keeps_place: bool = False
    """Whether it may depend on more than its subjects. A busy node accepts it, but it overtakes nothing."""


class PriorityRules(Protocol):
    """An application's rules for urgent transactions. Neither function may fail, whatever the operations."""

    def urgency(self, operations: Sequence[Record], body: Body, time_ms: int, state: StateView) -> Urgency | None:
        """Return the urgency of a transaction, or None if it is an ordinary one."""

    def changed_by(self, operations: Iterable[Record]) -> set[bytes]:
        """Return the subjects that these operations may change."""


def priority_rules_of(application: Application) -> PriorityRules | None:
    """Return the application's `priority_rules`, or None if it has no urgent transactions."""
    return getattr(application, "priority_rules", None)
