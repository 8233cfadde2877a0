"""Choose how large batches and blocks are, and how long transactions wait for them to fill (P1).

Each batch and each block has a fixed cost in messages, signatures and disk syncs, so larger ones raise the throughput.
Waiting for one to fill adds latency, unless earlier work is queued ahead of it anyway. Sizes and delays therefore grow
with that work, and a light load is not affected. This is local policy within the limits that all releases share, and no
vote depends on it.
"""

from p2pledger.engine.overload import OverloadAllowance
from p2pledger.engine.round_time import RoundTime
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Height

PARTS_OF_TIMEOUT = 2
"""A block that takes more than half the view change timeout is too large."""


class BlockSizeTarget:
    """The target size of our next blocks, adjusted so that each block takes at most `time_ms`.

    On a slow machine under overload, full blocks would take longer than the timeout and cause view changes although
    nobody is faulty. The target falls by half and rises by a quarter.

    It stays above the usual size only while rounds wait for the network, or while blocks are well filled and take at
    most half of `time_ms`. That leaves a margin, because the next transactions may be slower to execute.
    """

    def __init__(self, time_ms: int, rounds: RoundTime | None = None) -> None:
        self.rounds = rounds or RoundTime()
        self.built_ms = 0
        """When we last proposed a block."""
        self.transactions = limits.BLOCK_TRANSACTIONS_TARGET
        self._time_ms = time_ms
        self._open: dict[Height, tuple[int, int]] = {}
        """The size and time of each block that we have proposed but not executed, by ascending height."""
        self._manageable = limits.BLOCK_TRANSACTIONS_MAX
        """The transactions that keep this node busy for `time_ms`."""
        self._since_ms = 0
        """When the first of those blocks was built, or when its parent was executed if that was later."""

    @property
    def delay_ms(self) -> int:
        """The longest that batches wait for a block to fill. It grows with the transactions in the open blocks."""
        ahead = sum(transactions for transactions, _ in self._open.values()) if self.rounds.is_adaptive else 0
        return _stretched(limits.BLOCK_DELAY_MS, 2 * ahead, limits.BLOCK_TRANSACTIONS_TARGET, self._time_ms // 2)

    @property
    def is_saturated(self) -> bool:
        """Whether the open blocks are work enough for now.

        Two full blocks keep every machine busy. More would only be a queue that urgent transactions cannot overtake,
        unless rounds mostly wait for the network. On slow machines, one block is enough.
        """
        ahead = sum(transactions for transactions, _ in self._open.values())
        is_enough = (len(self._open) >= 2 and ahead > self.transactions) or 4 * ahead > 3 * self._manageable
        return is_enough and not self.rounds.is_mostly_waiting

    def limit_by(self, overload: OverloadAllowance) -> None:
        """Lower the target to what this node has recently managed. A new primary has no blocks of its own to go by."""
        self._manageable = overload.transactions_within(self._time_ms)
        self.transactions = min(self.transactions, self._manageable)

    def built(self, height: Height, transactions: int, now_ms: int) -> None:
        """Record that we are proposing a block."""
        if not self._open:
            self._since_ms = now_ms
        self._open[height], self.built_ms = (transactions, now_ms), now_ms

    def forget(self) -> None:
        """Forget the proposed blocks after a view change, and any larger target, which may have caused it."""
        self.transactions = min(self.transactions, limits.BLOCK_TRANSACTIONS_TARGET)
        self._open.clear()
        self.rounds.forget()

    def executed(self, height: Height, now_ms: int) -> None:
        """Record that all blocks up to a height are executed, and adjust the target by how long they took."""
        blocks = [self._open.pop(one) for one in list(self._open) if one <= height]
        if not blocks:
            return
        done = [transactions for transactions, _ in blocks]
        self.rounds.record(now_ms - blocks[-1][1])
        took_ms, self._since_ms = (now_ms - self._since_ms) // len(done), now_ms
        if took_ms > self._time_ms:
            self.transactions = max(min(max(done), self.transactions) // 2, limits.BLOCK_TRANSACTIONS_LEAST)
        elif self.transactions > (most := self._ceiling(max(done), took_ms)):
            self.transactions = max(self.transactions * 4 // 5, most)
        elif 2 * max(done) > self.transactions:
            self.transactions = min(self.transactions * 5 // 4, most)

    def _ceiling(self, transactions: int, took_ms: int) -> int:
        """Return the highest target that a block of this size and duration justifies."""
        if self.rounds.is_network_bound:
            return limits.BLOCK_TRANSACTIONS_MAX
        if not self.rounds.is_adaptive:
            return limits.BLOCK_TRANSACTIONS_TARGET
        in_time = transactions * (self._time_ms // 2) // max(took_ms, 1)
        return max(min(in_time, 2 * transactions, limits.BLOCK_TRANSACTIONS_BUSY), limits.BLOCK_TRANSACTIONS_TARGET)


def batch_pace(in_flight: int, rounds: RoundTime, timeout_ms: int) -> tuple[int, int]:
    """Return the size at which a node closes a batch, and the longest time in ms for which it lets one fill.

    `in_flight` is the number of transactions in the node's earlier batches that wait to be ordered.
    """
    least = limits.BATCH_SEAL_TRANSACTIONS
    size = min(max(in_flight, least), limits.BATCH_TRANSACTIONS_MAX) if rounds.is_adaptive else least
    return size, _stretched(limits.BATCH_SEAL_MS, size, least, timeout_ms // PARTS_OF_TIMEOUT // 2)


def _stretched(delay_ms: int, load: int, usual: int, most_ms: int) -> int:
    """Lengthen a delay in proportion to a load above the usual one, up to `most_ms`."""
    return max(delay_ms, min(delay_ms * load // usual, most_ms))
