"""Give each start of each node its own copy of the application, and watch what its contracts do.

Real nodes share no memory and lose theirs in a crash, so a contract that relies on its own attributes makes them
diverge. Class attributes and module globals are not copied: all simulated nodes run in one process and share them.
"""

import copy
from collections import deque
from collections.abc import Callable, Mapping
from dataclasses import dataclass
from typing import Any, NamedTuple, TypeVar, cast

from p2pledger.execution.contract import Application, Call, Outcome, Rulebook
from p2pledger.primitives.errors import InvalidInput, Refused, Rejected
from p2pledger.primitives.ids import TransactionId
from p2pledger.sim.notation import code_name, shortened
from p2pledger.state.view import StateView, Writes

T = TypeVar("T")

EXECUTIONS_KEPT = 5_000
"""How many executed operations are remembered to explain a failure, by each node and for comparing nodes."""


def fresh_copy(original: T) -> T:
    """Return a deep copy. Attributes that cannot be copied, such as locks and files, are shared with the original."""
    try:
        return copy.deepcopy(original)
    except TypeError, copy.Error:
        if isinstance(original, dict):
            return cast(T, {key: fresh_copy(value) for key, value in original.items()})
        if not hasattr(original, "__dict__"):
            raise
    shared = {id(value): value for value in vars(original).values() if not _can_be_copied(value, original)}
    return copy.deepcopy(original, shared)


def _can_be_copied(value: object, owner: object) -> bool:
    try:
        copy.deepcopy(value, {id(owner): owner})
    except TypeError, copy.Error:
        return False
    return True


class Execution(NamedTuple):
    """One call of a contract on one node."""

    node: int
    has_restarted: bool
    height: int
    transaction: TransactionId
    operation: object
    result: Outcome | int
    """The contract's outcome, or the code with which it refused."""
    before: Writes
    """The previous values of the keys that the contract wrote."""
    call: Call

    @property
    def who(self) -> str:
        return f"node {self.node}, which had restarted," if self.has_restarted else f"node {self.node}"

    def compared_with(self, other: "Execution") -> str:
        """Describe this result, leaving out what the other execution has in common with it."""
        mine, theirs = self.result, other.result
        if not isinstance(mine, Outcome):
            return f"refused it with {code_name(mine)}"
        if not isinstance(theirs, Outcome):
            return "accepted it"
        if mine.writes == theirs.writes:
            return f"emitted the events {shortened(repr(mine.events))}"
        own = {key: value for key, value in mine.writes.items() if theirs.writes.get(key, ...) != value}
        return f"wrote {shortened(repr(own))}" if own else "wrote fewer keys"


class Divergences:
    """Compares the nodes' results for each operation, so that a failure can name the first one on which they differ."""

    def __init__(self) -> None:
        self._first: dict[tuple[int, TransactionId, int], Execution] = {}
        self.found: tuple[Execution, Execution] | None = None
        """The first two executions of one operation that had different results."""

    def compare(self, execution: Execution, position: int) -> None:
        """Compare an execution with the first one of the operation at this position in its transaction."""
        if len(self._first) >= 2 * EXECUTIONS_KEPT:
            self._first = dict(list(self._first.items())[EXECUTIONS_KEPT:])
        first = self._first.setdefault((execution.height, execution.transaction, position), execution)
        if self.found is None and first.result != execution.result:
            self.found = first, execution


@dataclass(frozen=True, slots=True)
class Raised:
    """An exception that a method of the application raised, other than a refusal."""

    error: Exception
    method: str
    call: Call | None = None
    operation: object = None


class Instance:
    """The application of one node, from one start until the next crash."""

    def __init__(self, node: int, has_restarted: bool, template: Rulebook, divergences: Divergences) -> None:
        self.rulebook: Rulebook = {
            version: cast(Application, _Watched(application, self))
            for version, application in fresh_copy(dict(template)).items()
        }
        self.raised: Raised | None = None
        """The first unexpected exception. The engine turns it into a failed receipt, so it must be looked for here."""
        self.executions: deque[Execution] = deque(maxlen=EXECUTIONS_KEPT)
        self._node = node, has_restarted
        self._divergences = divergences
        self._position = 0

    def note(self, operation: object, call: Call, result: Outcome | int, before: Writes) -> None:
        """Record an operation's result."""
        last = self.executions[-1] if self.executions else None
        is_same = last is not None and (last.height, last.transaction) == (call.height, call.transaction)
        self._position = self._position + 1 if is_same else 0
        execution = Execution(*self._node, call.height, call.transaction, operation, result, before, call)
        self.executions.append(execution)
        self._divergences.compare(execution, self._position)


class _Watched:
    """A wrapper of an application that reports its results and exceptions to the node's `Instance`."""

    def __init__(self, application: Application, instance: Instance) -> None:
        self._application = application
        self._instance = instance
        for method in ("decode", "opens_account"):  # Like `execute`, these run where the engine swallows exceptions.
            if hasattr(application, method):
                setattr(self, method, self._guarded(method))

    def __getattr__(self, name: str) -> Any:
        return getattr(self._application, name)

    def _guarded(self, method: str) -> Callable[..., Any]:
        # A `decode` that passes on the codec's InvalidInput has recognised garbage, which Byzantine validators send.
        expected = (Refused, InvalidInput if method == "decode" else Rejected)

        def call(*arguments: Any) -> Any:
            try:
                return getattr(self._application, method)(*arguments)
            except Exception as error:
                if not isinstance(error, expected):
                    self._report(Raised(error, method))
                raise

        return call

    def execute(self, operation: Any, call: Call, state: StateView) -> Outcome:
        try:
            outcome = self._application.execute(operation, call, state)
            kept = _checked_copy(outcome)
        except (Refused, Rejected) as refusal:
            self._instance.note(operation, call, int(refusal.code), {})
            raise
        except Exception as error:
            self._report(Raised(error, "execute", call, operation))
            raise
        self._instance.note(operation, call, kept, {key: state.get(key) for key in kept.writes})
        return outcome

    def _report(self, raised: Raised) -> None:
        self._instance.raised = self._instance.raised or raised


def _checked_copy(outcome: object) -> Outcome:
    """Return a copy of what a contract returned. Raise TypeError unless it is an Outcome that consists of bytes."""
    if not isinstance(outcome, Outcome) or not isinstance(outcome.writes, Mapping):
        raise TypeError(f"a contract must return an Outcome with a mapping of writes, not {shortened(repr(outcome))}")
    values = (value for value in outcome.writes.values() if value is not None)
    for item in (*outcome.writes, *values, *outcome.events):
        if not isinstance(item, bytes | bytearray):
            raise TypeError(f"the keys, values and events of an Outcome must be bytes, not {shortened(repr(item))}")
    return Outcome(dict(outcome.writes), tuple(outcome.events))
