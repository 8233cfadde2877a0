"""Penalise origins that send junk batches, by shrinking their share of the batch pool (P23).

A batch is *junk* if its origin signed it although no correct node would have created it. Either it contains a malformed
or badly signed transaction, or, once it is ordered, most of its transactions turn out to:
- have an unknown sender or operation;
- have been expired by more than the clock drift when the batch arrived; or
- have been committed already, through the same origin or long ago.

Junk halves the origin's share of the pool and of verification work, down to one batch at a time. Good batches restore
the share step by step.

An origin is never penalised for what others can cause. A batch without its signature is not its batch. A client may
also send a transaction to another node, which commits it first. A transaction that has expired by the time it is
ordered may have been delayed by the primary. All of this is local policy: no vote depends on it, and a batch that a
block names is always accepted.
"""

from collections.abc import Mapping, Sequence
from itertools import islice, repeat
from operator import attrgetter

from p2pledger.chain.batch import Batch
from p2pledger.chain.transaction import Transaction, sender_and_nonce
from p2pledger.engine.gossip import BatchPool
from p2pledger.execution.execute import NOT_INDEXED, BlockEffects
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, BatchId, Millis, NodeId, Nonce, TransactionId

GOOD_PER_STEP = 8
"""The good batches needed to undo one halving of an origin's pool share. Mixing junk with good batches
gains nothing.
"""
DECIDED_REMEMBERED = 65_536
"""How many recently committed transactions are remembered with their origin. Every node must have seen
older commits.
"""
_FORGOTTEN_AT_ONCE = 4_096
"""Entries are evicted in bulk, because repeatedly deleting a dict's first key costs 50 µs each time."""
_DONE = (int(Code.OK), True)
_NOTHING = (None, False)
_code = attrgetter("receipt.code")
JUNK_REMEMBERED = 1_024
"""How many ids of junk batches are remembered, so that the same bytes are not verified or counted twice."""
NEVER_ADMITTED = frozenset({Code.E_TOO_LARGE, Code.E_UNKNOWN_KIND, Code.E_ALONE, Code.E_UNKNOWN_SENDER})
"""Failures that a correct origin would have caught at admission, because their cause cannot arise later."""
NOBODYS_FAULT = frozenset({Code.E_FORMAT, Code.E_NONCE})
"""Failures that a client can cause after admission, by breaking a contract's rule or moving its nonce window."""


class OriginQuota:
    """Shrinks an origin node's share of the batch pool for junk batches, and restores it for good batches.

    The pool itself stores the shares.
    """

    def __init__(self, pool: BatchPool, me: NodeId, drift_ms: int) -> None:
        self._pool = pool
        self._me = me
        self._drift_ms = drift_ms
        self._good: dict[NodeId, int] = {}
        """Each origin's good batches since its share last changed."""
        self._decided: dict[tuple[AccountKey, Nonce], NodeId] = {}
        self._junk: dict[BatchId, None] = {}

    def follow(self, drift_ms: int) -> None:
        """Start a new epoch, and forget the known junk batches, which a new protocol version may accept."""
        self._drift_ms = drift_ms
        self._junk.clear()

    def is_known_invalid(self, batch: BatchId) -> bool:
        """Tell whether this exact batch has already been found to be junk in this epoch."""
        return batch in self._junk

    def convict(self, origin: NodeId, batch: BatchId) -> None:
        """Penalise an origin for signing a batch with malformed or badly signed transactions."""
        if batch in self._junk:
            return
        self._junk[batch] = None
        if len(self._junk) > JUNK_REMEMBERED:
            del self._junk[next(iter(self._junk))]
        self._step_down(origin)

    def judge(
        self,
        time_ms: Millis,
        bodies: Sequence[tuple[Batch, Sequence[Transaction]]],
        arrived_ms: Sequence[int | None],
        effects: BlockEffects,
    ) -> None:
        """Score the batches of a block executed at `time_ms` as good or junk, and adjust their origins' pool shares.

        `arrived_ms` has each batch's wall-clock arrival time.
        """
        has_all_receipts = len(effects.receipts) == sum(len(transactions) for _, transactions in bodies)
        results = None if has_all_receipts and not any(map(_code, effects.receipts)) else _results(effects)
        for (batch, transactions), came in zip(bodies, arrived_ms, strict=True):
            if results is None:  # Every transaction has succeeded, and so has used a new nonce.
                self._decided.update(zip(map(sender_and_nonce, transactions), repeat(batch.origin)))
                useful, junk = len(transactions), 0
            else:
                useful, junk = self._count(batch.origin, transactions, time_ms, came, results)
            if batch.origin == self._me:
                continue
            if 2 * junk > len(transactions):
                self._step_down(batch.origin)
                continue
            if 2 * useful > len(transactions):
                self._step_up(batch.origin)
        self._forget()

    def _count(
        self,
        origin: NodeId,
        transactions: Sequence[Transaction],
        time_ms: Millis,
        arrived_ms: int | None,
        results: Mapping[TransactionId, tuple[int | None, bool]],
    ) -> tuple[int, int]:
        """Count a batch's useful transactions, and those that no correct origin would have included."""
        useful = junk = 0
        decided = self._decided
        for transaction in transactions:
            body = transaction.body
            place = (body.sender, body.nonce)
            through = decided.get(place)
            result = results.get(transaction.id, _NOTHING)
            if result == _DONE and through is None:  # the common case
                useful += 1
                decided[place] = origin
                continue
            code, has_used_nonce = result
            if through is not None:
                junk += through == origin
            elif code is None or code in NEVER_ADMITTED:
                junk += 1
            elif code == Code.E_TX_EXPIRED:
                junk += self._was_hopeless(body.expires_ms, time_ms, arrived_ms)
            elif code not in NOBODYS_FAULT:
                useful += 1
            if has_used_nonce and through is None:
                decided[place] = origin
        return useful, junk

    def _was_hopeless(self, expires_ms: Millis, time_ms: Millis, arrived_ms: int | None) -> bool:
        """Tell whether an expiry time was already invalid, by more than the clock drift, when the batch arrived."""
        if expires_ms > time_ms + limits.EXPIRY_AHEAD_MS_MAX + self._drift_ms:
            return True
        return arrived_ms is not None and expires_ms + self._drift_ms < arrived_ms

    def _forget(self) -> None:
        if len(self._decided) > DECIDED_REMEMBERED:
            beyond = len(self._decided) - DECIDED_REMEMBERED + _FORGOTTEN_AT_ONCE
            for place in list(islice(self._decided, beyond)):
                del self._decided[place]

    def _step_down(self, origin: NodeId) -> None:
        self._good[origin] = 0
        self._pool.halve(origin)

    def _step_up(self, origin: NodeId) -> None:
        if not self._pool.halvings.get(origin):
            return
        self._good[origin] = self._good.get(origin, 0) + 1
        if self._good[origin] >= GOOD_PER_STEP:
            self._good[origin] = 0
            self._pool.double(origin)


def _results(effects: BlockEffects) -> dict[TransactionId, tuple[int | None, bool]]:
    """Return each transaction's code, and whether it has used its nonce."""
    return {
        done.receipt.transaction: (done.receipt.code, key != NOT_INDEXED)
        for done, key in zip(effects.receipts, effects.receipt_keys, strict=True)
    }
