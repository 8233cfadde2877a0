"""Decide when to flush the state, and carry out the prunings that the members have approved (docs/decisions.md).

A pruning proceeds in steps, one per flush. Each step first removes operations from batch bodies, durably. The flush
then removes the events from the same transactions' receipts and records the progress. After a crash between the two,
the step is repeated: it finds the operations gone and does the rest. A step ends at the newest stored checkpoint whose
root is in a header, so neither a restart nor a peer that downloads that state has to execute a pruned block.

The node's own retention policy is in `retention.py`.
"""

from collections.abc import Callable, Iterator

from p2pledger.chain.pruned import PrunedBatch, prunable
from p2pledger.engine.events import Archived, EngineEffect, Flush, Flushed, Write
from p2pledger.engine.executor import Executor
from p2pledger.engine.ports import LedgerStore, PruningStep, PutPruned, StateFlush
from p2pledger.engine.retention import RetentionEnforcer
from p2pledger.engine.timers import Timers
from p2pledger.execution.contract import Pruning
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import BatchId, Height, TransactionId

STEP_HEIGHTS = 1_000
STEP_BYTES = 8 * 1024 * 1024
"""The size of one pruning step. A step is one durable write, which delays votes; this keeps it to tens of
milliseconds.
"""
LIGHT_BLOCK_TRANSACTIONS = 100
STAGGER_MS, STAGGER_GROUPS = 100, 4
"""Under a light, steady load the validators flush in this many groups, this far apart. All reach a checkpoint in the
same block, and a flush slows a node down, so otherwise no quorum would be at full speed.
"""


class FlushPolicy:
    """Flushes the state at checkpoints, each time with the next step of any approved pruning."""

    def __init__(
        self, executor: Executor, ledger: LedgerStore, timers: Timers, shown: Callable[[], Height | None]
    ) -> None:
        """`shown` returns the checkpoint that we are currently serving for state sync, if any."""
        self.letting_go = RetentionEnforcer(executor, ledger, timers, shown)
        self._executor = executor
        self._ledger = ledger
        self.position = 0
        """This node's position among the validators."""

    def hear(self, event: Flushed | Archived) -> Iterator[EngineEffect]:
        """Handle the completion of a state flush, or of archiving old blocks."""
        if isinstance(event, Archived):
            yield from self.letting_go.done(event.upto)
        else:
            self._executor.flushed(event.height)

    def due(self) -> Iterator[EngineEffect]:
        """Start archiving old blocks or flushing the state, if either is due.

        A flush starts only at a checkpoint, one at a time.
        """
        yield from self.letting_go.due()
        if not self._executor.may_flush:
            return
        step = self._step()
        writes: list[PutPruned] = []
        forgetting = None
        if step is not None:
            writes, forgetting = step
        flush = self._executor.take_flush(forgetting)
        assert flush is not None, "nothing has happened since it might be taken"
        yield from (Write(write) for write in writes)
        yield Flush(flush, self._delay_ms(flush))

    def _delay_ms(self, flush: StateFlush) -> int:
        """Return our group's delay. There is none under heavy load, or if somebody may be waiting for a proof."""
        is_light = limits.BACKLOG_TRANSACTIONS <= len(flush.receipts) <= LIGHT_BLOCK_TRANSACTIONS * len(flush.effects)
        is_steady = not self._executor.last.is_empty and 4 * len(flush.effects) >= limits.CHECKPOINT_INTERVAL
        return STAGGER_MS * (1 + self.position % STAGGER_GROUPS) if is_light and is_steady else 0

    def _step(self) -> tuple[list[PutPruned], PruningStep] | None:
        number, upto = self._executor.forgotten
        pruning = self._pruning(number)
        if pruning is None or upto >= pruning.horizon:
            number, upto = number + 1, self._executor.genesis
            pruning = self._pruning(number)
        if pruning is None:
            return None
        offered = self._executor.provable()
        last = min(pruning.horizon, 0 if offered is None else offered.height, upto + STEP_HEIGHTS)
        writes: list[PutPruned] = []
        places: list[tuple[Height, int]] = []
        size = 0
        for height in range(upto + 1, last + 1):
            upto = Height(height)
            found = self._prune(upto, pruning, places)
            writes += found
            size += sum(len(encode(write.left)) for write in found)
            if size > STEP_BYTES:
                break
        return writes, PruningStep(number, upto, places)

    def _pruning(self, number: int) -> Pruning | None:
        return self._executor.application.pruning(number, self._executor.state) if number else None

    def _prune(self, height: Height, pruning: Pruning, places: list[tuple[Height, int]]) -> list[PutPruned]:
        """Return the writes that prune a height's batches, and add the receipts to prune to `places`."""
        record = self._ledger.block(height)
        assert record is not None, f"block {height} is below the tip"
        receipts = {executed.receipt.transaction: executed for executed in self._executor.receipts_at(height)}
        writes: list[PutPruned] = []
        gone: set[TransactionId] = set()
        for key in record.header.batches:
            batch = self._batch(key, height)
            going: set[int] = set()
            for index, one in enumerate(() if batch is None else batch.transactions):
                executed = receipts.get(one.id)
                events = () if executed is None else executed.known
                if one.operations is None:
                    gone.add(one.id)
                elif (executed is not None and executed.events is None) or pruning.covers(one.operations, events):
                    gone.add(one.id)
                    going.add(index)
            if going and batch is not None:
                writes.append(PutPruned(key, batch.without(going)))
        places += [
            (height, receipts[key].receipt.index) for key in sorted(gone & receipts.keys()) if receipts[key].events
        ]
        return writes

    def _batch(self, key: BatchId, height: Height) -> PrunedBatch | None:
        """Load a batch for pruning, or return None if the retention policy has dropped it."""
        left = self._ledger.pruned(key)
        if left is not None:
            return left
        data = self._ledger.body(key)
        if data is None and height <= self._ledger.gone():
            return None
        if data is None:
            raise UnusableStore(f"ledger lacks the body of committed batch {key.hex()}")
        return prunable(data)
