"""Weigh transactions for the block's budget of steps (docs/protocol.md, "The step budget").

Most operations take so little time that the limits on a block's transactions and bytes suffice. An operation that runs
or checks a deployed program is *metered*: its cost follows from its bytes alone, without the state, so the primary and
the other validators can add up a block's steps before its ancestors have been executed.

Other steps depend on the state, such as those of the policies that judge an access. Nodes estimate them from their last
state when they fill batches and blocks, and only execution enforces them.
"""

from collections.abc import Iterable, Sequence
from contextlib import suppress

from p2pledger.chain.transaction import Transaction
from p2pledger.execution.contract import Application
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.errors import Rejected
from p2pledger.state.view import StateView


class Metered(Record, frozen=True):
    """The base class of operations that count against the block's budget. Each must be alone in its transaction."""

    def cost(self) -> int:
        """Return the most steps that the operation can take, whether it succeeds or not."""
        raise NotImplementedError


def prefixes_of(kinds: Iterable[type[Record]]) -> tuple[bytes, ...]:
    """Return the bytes with which a transaction's operations begin if they are one of the metered ones in `kinds`."""
    shapes = [(kind.__struct_config__.tag, len(kind.__struct_fields__)) for kind in kinds if issubclass(kind, Metered)]
    return tuple(encode([(tag, *(None,) * fields)]).removesuffix(encode(None) * fields) for tag, fields in shapes)


def steps_of(application: Application, transactions: Iterable[Transaction]) -> int:
    """Add up the steps of some transactions. Only the metered ones are decoded."""
    prefixes = getattr(application, "metered_prefixes", ())  # An application need not inherit from `Application`.
    steps = 0
    for transaction in transactions if prefixes else ():
        if transaction.envelope.operations.startswith(prefixes):
            with suppress(Rejected):  # A malformed operation never runs.
                (operation,) = transaction.operations_by(application.decode)
                assert isinstance(operation, Metered), "it has the tag of a metered operation"
                steps += operation.cost()
    return steps


def steps_by_state(application: Application, transactions: Sequence[Transaction], state: StateView) -> int:
    """Add up the steps that depend on the state."""
    if not hasattr(application, "steps_by_state"):  # An application need not inherit from `Application`.
        return 0
    return application.steps_by_state(transactions, state)


def count_fitting(application: Application, transactions: Sequence[Transaction], state: StateView) -> int:
    """Return how many of the first transactions fit in one block's budget. The first always does."""
    if not steps_by_state(application, transactions, state):
        return len(transactions)  # The mempool has limited the metered ones.
    steps = 0
    for count, transaction in enumerate(transactions):
        steps += steps_of(application, (transaction,)) + steps_by_state(application, (transaction,), state)
        if count and steps > limits.BLOCK_STEPS_MAX:
            return count
    return len(transactions)
