"""Let urgent transactions overtake a backlog, but nothing that they depend on (docs/protocol.md, "Priority").

A node puts its urgent transactions into a batch of their own, and the primary orders such batches first. Batches carry
no flag for that: the primary looks at their transactions, so it need not trust their origin.
"""

from collections import Counter
from collections.abc import Collection, Container, Hashable, Iterable, Iterator, Sequence

from p2pledger.chain.transaction import Transaction, sender_and_nonce
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import PooledBatch
from p2pledger.execution import keys, validator_set
from p2pledger.execution.priority import Urgency, priority_rules_of
from p2pledger.execution.windows import WINDOW, UsedNumbers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Rejected
from p2pledger.primitives.ids import AccountKey, NodeId

Subjects = set[Hashable]
"""The application's subjects, and pairs of sender and nonce."""


class Priority:
    """Applies the application's priority rules to pending transactions, on the last executed state."""

    def __init__(self, executor: Executor) -> None:
        self._executor = executor

    def urgency(self, transaction: Transaction, wall_ms: int) -> Urgency | None:
        """Return a transaction's urgency, or None if it is an ordinary one or its sender cannot send it yet."""
        executor, body = self._executor, transaction.body
        application = executor.application
        rules = priority_rules_of(application)
        if rules is None:
            return None
        try:
            operations = transaction.operations_by(application.decode)
        except Rejected:
            return None
        urgency = rules.urgency(operations, body, wall_ms, executor.state)
        if urgency is None:
            return None
        window = self._window_of(body.sender)
        return urgency if window is not None and body.nonce <= window.highest + WINDOW else None

    def is_urgent(self, pooled: PooledBatch, wall_ms: int) -> bool:
        """Tell whether a batch has only urgent transactions, whatever they depend on."""
        return all(self.urgency(one, wall_ms) is not None for one in pooled.transactions)

    def _window_of(self, account: AccountKey) -> UsedNumbers | None:
        state = self._executor.state
        sender = validator_set.sender_of(account, state)
        return None if sender is None else keys.window_at(keys.nonces(sender.number), state)

    def subjects_of(self, transaction: Transaction, urgency: Urgency) -> Subjects:
        """Return an urgent transaction's subjects, with the unused nonces that it would push out of the window."""
        sender, nonce = sender_and_nonce(transaction)
        window = self._window_of(sender)
        if window is None or not window.unused:
            return {*urgency.subjects}
        leaving = range(window.highest - window.unused.bit_length() + 1, nonce - WINDOW + 1)
        return {*urgency.subjects, *((sender, one) for one in leaving if not window.is_used(one))}

    def changed_by(self, transactions: Sequence[Transaction]) -> Subjects:
        """Return the subjects that these transactions may change."""
        rules = priority_rules_of(self._executor.application)
        if rules is None:
            return set()
        return {*rules.changed_by(self._operations(transactions)), *map(sender_and_nonce, transactions)}

    def _operations(self, transactions: Iterable[Transaction]) -> list[Record]:
        decode, operations = self._executor.application.decode, list[Record]()
        for transaction in transactions:
            try:
                operations += transaction.operations_by(decode)
            except Rejected:  # A malformed operation never runs.
                continue
        return operations

    def any_changes(self, batches: Iterable[PooledBatch], subjects: Subjects) -> bool:
        """Tell whether any of these batches may change one of the subjects."""
        return next(self._changing(batches, subjects), None) is not None

    def _changing(self, batches: Iterable[PooledBatch], subjects: Subjects) -> Iterator[PooledBatch]:
        for pooled in batches:
            if pooled.changes is None:
                pooled.changes = self.changed_by(pooled.transactions)
            if not subjects.isdisjoint(pooled.changes):
                yield pooled

    def _subjects_if_ready(self, transaction: Transaction, wall_ms: int) -> Subjects | None:
        """Return the subjects of an urgent transaction that could run on the present state, or else None."""
        urgency = self.urgency(transaction, wall_ms)
        if urgency is None or urgency.missing or urgency.keeps_place:
            return None
        return self.subjects_of(transaction, urgency)

    def transactions_ahead(
        self, waiting: Iterable[Transaction], urgent: Container[bytes], batches: Collection[PooledBatch], wall_ms: int
    ) -> Iterator[Transaction]:
        """Yield the waiting transactions with an id in `urgent` that may overtake the other ones and these batches."""
        changed: Subjects = set()
        passed: list[Transaction] = []
        for transaction in waiting:
            subjects = self._subjects_if_ready(transaction, wall_ms) if transaction.id in urgent else None
            if subjects is not None:
                changed |= self.changed_by(passed)
                passed.clear()
                needed = self._changing(batches, subjects)
                if subjects.isdisjoint(changed) and all(self._subjects_of_batch(one, wall_ms) for one in needed):
                    yield transaction
                    continue
            passed.append(transaction)

    def _subjects_of_batch(self, pooled: PooledBatch, wall_ms: int) -> Subjects | None:
        """Return a batch's subjects if all its transactions are urgent and could run on the present state."""
        if pooled.classified_at == self._executor.executed:
            return pooled.subjects
        pooled.classified_at, pooled.subjects = self._executor.executed, None
        together: Subjects = set()
        for transaction in pooled.transactions:
            subjects = self._subjects_if_ready(transaction, wall_ms)
            if subjects is None:
                return None
            together |= subjects
        pooled.subjects = together
        return together

    def batches_ahead(self, waiting: Iterable[PooledBatch], wall_ms: int) -> list[PooledBatch]:
        """Choose the urgent batches with which the next block starts, from the unordered ones in order of arrival."""
        ahead: list[PooledBatch] = []
        passed: list[PooledBatch] = []
        oldest: dict[NodeId, int] = {}
        for pooled in waiting:
            subjects = self._subjects_of_batch(pooled, wall_ms)
            origin, sequence = pooled.batch.origin, pooled.batch.sequence
            # A batch that jumped further could push its origin's earlier ones out of the window.
            is_near = sequence - oldest.setdefault(origin, sequence) < limits.ORIGIN_WINDOW // 2
            is_free = subjects is not None and is_near and not self.any_changes(passed, subjects)
            (ahead if is_free and _fits_lane([*ahead, pooled]) else passed).append(pooled)
        return ahead


def _fits_lane(batches: Sequence[PooledBatch]) -> bool:
    """Tell whether these batches are within one block's room for urgent work, in all and for each sender."""
    senders = Counter(one.body.sender for pooled in batches for one in pooled.transactions)
    return (
        senders.total() <= limits.URGENT_BLOCK_TRANSACTIONS_MAX
        and max(senders.values()) <= limits.URGENT_PER_SENDER_MAX
        and sum(len(pooled.data) for pooled in batches) <= limits.BLOCK_BYTES_MAX - limits.BATCH_BYTES_MAX
    )
