"""Pure functions that build and validate blocks (P3). Fetching and waiting are left to `proposer.py`."""

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import Enum, auto

from p2pledger.chain.batch import Batch
from p2pledger.chain.block import Header, transaction_root, unsettled_after
from p2pledger.chain.epoch_config import EpochConfig, NextEpochConfig
from p2pledger.chain.transaction import Transaction
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import BatchPool, PooledBatch
from p2pledger.execution.contract import Application
from p2pledger.execution.steps import steps_by_state, steps_of
from p2pledger.execution.windows import EMPTY, UsedNumbers
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height, Millis, NodeId
from p2pledger.state.view import StateView


class Verdict(Enum):
    """The result of validating a proposed block."""

    GOOD = auto()
    BAD = auto()
    WAIT = auto()
    """The block's time is in the future, or a height that it lists has not been executed here yet."""


@dataclass(frozen=True, slots=True)
class Judgement:
    """The verdict on a proposed block, with its reason."""

    verdict: Verdict
    reason: str = ""


GOOD = Judgement(Verdict.GOOD)


@dataclass(slots=True)
class OriginWindows:
    """Tracks each origin node's used batch sequence numbers, in the executed state and in uncommitted blocks.

    Execution records batches one at a time, and each can push older numbers out of the origin's sliding window. This
    class does the same, so that it predicts exactly what execution will accept.
    """

    windows: dict[NodeId, UsedNumbers]
    executed: Callable[[NodeId], UsedNumbers] = lambda origin: EMPTY
    """Looks up the used sequence numbers of any other origin in the executed state, including members that
    have left.
    """

    def admits(self, batch: Batch) -> bool:
        """Tell whether a batch may be ordered next."""
        return self._of(batch.origin).use(batch.sequence) is not None

    def use(self, batch: Batch) -> bool:
        """Mark a batch as ordered next. Return False if it may not be."""
        moved = self._of(batch.origin).use(batch.sequence)
        if moved is not None:
            self.windows[batch.origin] = moved
        return moved is not None

    def copied(self) -> "OriginWindows":
        """Return an independent copy."""
        return OriginWindows(dict(self.windows), self.executed)

    def _of(self, origin: NodeId) -> UsedNumbers:
        if origin not in self.windows:
            self.windows[origin] = self.executed(origin)
        return self.windows[origin]


def judge(
    header: Header,
    parent: Header,
    bodies: Sequence[tuple[Batch, Sequence[Transaction]]],
    windows: OriginWindows,
    executor: Executor,
    charter: EpochConfig,
    wall_ms: int,
) -> Judgement:
    """Decide whether a proposed block is valid on top of `parent`. All its batch bodies must be available."""
    bad = structure_fault(header, parent, charter) or _contents(header, parent, bodies, windows, charter)
    if bad:
        return Judgement(Verdict.BAD, bad)
    if len(bodies) > 1:  # Any one batch must be orderable, or it would wait for ever. Execution cuts it short.
        steps = sum(steps_of(executor.application, transactions) for _, transactions in bodies)
        if steps > limits.BLOCK_STEPS_MAX:
            return Judgement(Verdict.BAD, f"{steps} steps are more than a block may hold")
    drift = charter.parameters.drift_ms
    if header.time_ms < max(parent.time_ms + 1, wall_ms - drift):
        return Judgement(
            Verdict.BAD,
            f"block time {header.time_ms} is not after its parent's, or is behind our clock by more than the drift",
        )
    if header.time_ms > wall_ms + drift and header.time_ms != parent.time_ms + 1:  # all clocks may have been ahead
        return Judgement(Verdict.WAIT, f"block time {header.time_ms} is ahead of our clock by more than the drift")
    return _roots(header, parent, executor, charter)


def structure_fault(header: Header, parent: Header, charter: EpochConfig) -> str:
    """Check a header against its parent and epoch. Return what is wrong, or an empty string."""
    if header.version != charter.rules:
        return f"protocol version {header.version}, this is {charter.rules}"
    if (header.chain, header.epoch, header.height) != (parent.chain, charter.epoch, parent.height + 1):
        return "chain, epoch or height does not follow the parent"
    if header.parent != parent.hash:
        return "does not name its parent"
    if header.validators_hash != charter.validators.hash:
        return "validators are not those of the epoch"
    if header.parameters_hash != charter.parameters.hash:
        return "parameters are not those of the epoch"
    if len(set(header.batches)) != len(header.batches):
        return "it names a batch twice"
    return ""


def _contents(
    header: Header,
    parent: Header,
    bodies: Sequence[tuple[Batch, Sequence[Transaction]]],
    windows: OriginWindows,
    charter: EpochConfig,
) -> str:
    seen = windows.copied()
    ids = []
    size = 0
    for batch, transactions in bodies:
        if not seen.use(batch):
            return f"batch {batch.sequence} of {batch.origin.hex()} is already in the chain, or is outside its window"
        ids += [transaction.id for transaction in transactions]
        size += sum(map(len, batch.transactions))
    if len(ids) > limits.BLOCK_TRANSACTIONS_MAX or size > limits.BLOCK_BYTES_MAX:
        return f"{len(ids)} transactions of {size} bytes are more than a block may hold"
    if header.transaction_root != transaction_root(ids):
        return "transaction root does not match the bodies"
    unsettled = unsettled_after(parent, charter.parameters.checkpoint_interval) + len(ids)
    if header.unsettled != unsettled:
        return f"{header.unsettled} transactions since the last checkpoint, by our count {unsettled}"
    return ""


def _roots(header: Header, parent: Header, executor: Executor, charter: EpochConfig) -> Judgement:
    executed = header.executed_height
    if not max(parent.executed_height, header.height - charter.parameters.window) <= executed < header.height:
        return Judgement(Verdict.BAD, f"executed height {executed} is not allowed at height {header.height}")
    if parent.next_validators_hash is not None and executed != parent.height:
        return Judgement(Verdict.BAD, "an epoch's first block must list the roots of the block before it")
    if executed > executor.executed:
        return Judgement(Verdict.WAIT, f"height {executed} is not executed here yet")
    effects, states = executor.roots_between(parent.executed_height, executed)
    if header.effects_roots != effects or header.state_roots != states:
        return Judgement(Verdict.BAD, "an effects root or state root is not ours")
    following = ended_by(header.height, executor)  # Known by now, because the block W below has been executed.
    named = None if following is None else following.hash
    if header.next_validators_hash != named:
        return Judgement(
            Verdict.BAD, "it names the wrong next epoch configuration, or names one although no epoch ends here"
        )
    if following is not None and header.batches:
        return Judgement(Verdict.BAD, "an epoch's last block must be empty")
    return GOOD


def ended_by(height: Height, executor: Executor) -> NextEpochConfig | None:
    """Return the next epoch's configuration if the current epoch ends at this height, or else None (P17)."""
    following = executor.next_charter
    return following if following is not None and following.first == height + 1 else None


@dataclass(slots=True)
class Selection:
    """The batches for one block."""

    batches: list[PooledBatch] = field(default_factory=list)
    transactions: int = 0
    bytes: int = 0
    steps: int = 0


def select(
    pool: BatchPool,
    windows: OriginWindows,
    target: int = limits.BLOCK_TRANSACTIONS_MAX,
    application: Application | None = None,
    state: StateView | None = None,
    ahead: Sequence[PooledBatch] = (),
) -> Selection:
    """Choose waiting batches in order of arrival, up to `target` transactions and within the block limits.

    The batches in `ahead` come first, and on top of the target.
    """
    chosen = Selection()
    target += sum(len(pooled.transactions) for pooled in ahead)
    for pooled in (*ahead, *pool.batches.values()):
        if not windows.admits(pooled.batch):
            continue
        count, size = len(pooled.transactions), len(pooled.data)
        if chosen.transactions + count > limits.BLOCK_TRANSACTIONS_MAX or chosen.bytes + size > limits.BLOCK_BYTES_MAX:
            break
        if len(chosen.batches) == limits.BLOCK_BATCHES_MAX or chosen.transactions >= target:
            break
        # Weighed again, because the protocol version may have changed since the batch entered the pool.
        steps = 0 if application is None else steps_of(application, pooled.transactions)
        if application is not None and state is not None:
            steps += steps_by_state(application, pooled.transactions, state)
        if chosen.batches and chosen.steps + steps > limits.BLOCK_STEPS_MAX:
            break
        windows.use(pooled.batch)
        chosen.steps += steps
        chosen.batches.append(pooled)
        chosen.transactions += count
        chosen.bytes += size
    return chosen


def build(parent: Header, chosen: Selection, executor: Executor, charter: EpochConfig, wall_ms: int) -> Header:
    """Build the header of the next block."""
    executed = executor.executed
    effects, states = executor.roots_between(parent.executed_height, executed)
    following = ended_by(Height(parent.height + 1), executor)
    ids = [transaction.id for pooled in chosen.batches for transaction in pooled.transactions]
    return Header(
        version=charter.rules,
        chain=parent.chain,
        epoch=charter.epoch,
        height=Height(parent.height + 1),
        parent=parent.hash,
        time_ms=Millis(max(parent.time_ms + 1, wall_ms)),
        validators_hash=charter.validators.hash,
        next_validators_hash=None if following is None else following.hash,
        parameters_hash=charter.parameters.hash,
        batches=tuple(pooled.id for pooled in chosen.batches),
        transaction_root=transaction_root(ids),
        unsettled=unsettled_after(parent, charter.parameters.checkpoint_interval) + len(ids),
        executed_height=executed,
        effects_roots=effects,
        state_roots=states,
    )
