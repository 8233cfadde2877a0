"""The mempool: transactions that this node has accepted but not yet put into a batch, limited in number and size."""

from collections import Counter, deque
from collections.abc import Iterable, Iterator

from p2pledger.chain.transaction import Transaction, sender_and_nonce
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import AccountKey, Nonce, TransactionId

UNDECIDED_S = 2
"""The mempool accepts as many transactions as the chain commits in this many seconds. More would only lengthen the
queue.
"""
UNDECIDED_LEAST = 1_000
"""The number of pending transactions that is always allowed, however slow or idle the chain has been."""
UNDECIDED_SHARED = 2 * limits.BLOCK_TRANSACTIONS_MAX
"""A small consortium's nodes allow their shares of this many, so that a sudden load can fill large blocks."""
BACKLOG_LEAST = 100
"""While this many transactions stay pending, that allowance shrinks towards what the chain commits in four seconds.
Otherwise an access would keep waiting behind a queue that a slow chain needs much longer for.
"""
_SHARES_LEAST = 4
_RATE_MS = 500


class UrgentReserve:
    """The places of the pending urgent transactions, which do not count against the mempool's limits."""

    def __init__(self) -> None:
        self._lanes: dict[tuple[AccountKey, Nonce], str] = {}
        self._counts: Counter[AccountKey | str] = Counter()
        """By sender and by lane."""

    def __len__(self) -> int:
        return len(self._lanes)

    def has_room(self, transaction: Transaction, lane: str) -> bool:
        """Tell whether a transaction has a place already, or both its sender and its lane have one left."""
        return sender_and_nonce(transaction) in self._lanes or (
            self._counts[transaction.body.sender] < limits.URGENT_PER_SENDER_MAX
            and self._counts[lane] < limits.URGENT_PER_LANE_MAX
        )

    def take(self, transaction: Transaction, lane: str) -> None:
        """Give a new transaction a place."""
        self._lanes[sender_and_nonce(transaction)] = lane
        self._counts.update((transaction.body.sender, lane))

    def release(self, sender: AccountKey, nonce: Nonce) -> None:
        """Free the place of a committed transaction, if it had one."""
        lane = self._lanes.pop((sender, nonce), None)
        if lane is not None:
            self._counts.subtract((sender, lane))
            if not self._counts[sender]:
                del self._counts[sender]


class Mempool:
    """A first-in, first-out queue of transactions. A batched transaction's nonce is tracked until it is committed."""

    def __init__(
        self,
        transactions_max: int = limits.MEMPOOL_TRANSACTIONS_MAX,
        bytes_max: int = limits.MEMPOOL_BYTES_MAX,
    ) -> None:
        self.limit(transactions_max, bytes_max)
        self._waiting: deque[Transaction] = deque()
        self._taken: dict[tuple[AccountKey, Nonce], TransactionId] = {}
        """The transactions that are waiting or batched here and not yet committed, by sender and nonce."""
        self._bytes = 0
        self._metered: dict[tuple[AccountKey, Nonce], int] = {}
        """The steps of the metered transactions in `_taken`."""
        self._steps = 0
        self._decided = 0
        """The number of our transactions committed since the throughput was last measured."""
        self._rate_at_ms = 0
        self._share = self._undecided_least = self._undecided_now_max = UNDECIDED_LEAST
        self.oldest_ms = 0
        self.reserve = UrgentReserve()
        self.newly_urgent: set[TransactionId] = set()
        """The urgent transactions that have not been considered for an urgent batch yet."""

    def limit(self, transactions_max: int, bytes_max: int) -> None:
        """Set the limits for new transactions. Those already in the mempool stay."""
        self._transactions_max, self._bytes_max = transactions_max, bytes_max
        self._undecided_max = 4 * transactions_max

    def share_with(self, validators: int) -> None:
        """Set the number of pending transactions that a sudden load may reach, for a consortium of this size."""
        self._share = self._undecided_least = max(UNDECIDED_SHARED // max(validators, _SHARES_LEAST), UNDECIDED_LEAST)
        self._undecided_now_max = max(self._undecided_now_max, min(self._undecided_least, self._undecided_max))

    def __len__(self) -> int:
        return len(self._waiting)

    def __iter__(self) -> Iterator[Transaction]:
        return iter(self._waiting)

    @property
    def bytes_waiting(self) -> int:
        return self._bytes

    @property
    def batched(self) -> int:
        """The number of transactions that have left in batches, and are not committed yet."""
        return max(0, len(self._taken) - len(self._waiting))

    def add(self, transaction: Transaction, now_ms: int, steps: int = 0, lane: str | None = None) -> bool:
        """Add a validated transaction. Return False if the same transaction is already pending.

        Raise Rejected with E_BUSY if the mempool is full, or E_NONCE if another pending transaction has the same sender
        and nonce. Pass `lane` for an urgent transaction for which the reserve has room.
        """
        body = transaction.body
        key = (body.sender, body.nonce)
        known = self._taken.get(key)
        if known == transaction.id:
            return False
        if known is not None:
            raise Rejected(
                Code.E_NONCE, f"nonce {body.nonce} is taken by transaction {known.hex()}, which is not decided yet"
            )
        if lane is None:
            self._check_limits(transaction)
        if steps:
            if self._steps >= limits.PENDING_STEPS_MAX:  # Ordinary transactions must not queue behind contracts.
                raise Rejected(Code.E_BUSY, f"contract calls of {self._steps} steps are undecided; try again later")
            self._metered[key] = steps
            self._steps += steps
        if lane is not None:
            self.reserve.take(transaction, lane)
            self.newly_urgent.add(transaction.id)
        if not self._waiting:
            self.oldest_ms = now_ms
        self._waiting.append(transaction)
        self._taken[key] = transaction.id
        self._bytes += len(transaction.data)
        return True

    def _check_limits(self, transaction: Transaction) -> None:
        if len(self._waiting) >= self._transactions_max or self._bytes + len(transaction.data) > self._bytes_max:
            raise Rejected(Code.E_BUSY, f"{len(self._waiting)} transactions are already waiting; try again later")
        if len(self._taken) >= self._undecided_max:
            raise Rejected(Code.E_BUSY, f"{len(self._taken)} transactions are undecided; try again later")

    @property
    def room(self) -> int:
        """How many more transactions the chain could commit soon. It is negative if the chain has slowed down."""
        return self._undecided_now_max - len(self._taken) + len(self.reserve)

    @property
    def bulk_room(self) -> int:
        """The room for bulk submissions. A quarter is reserved for single transactions, for which people wait."""
        return self._undecided_now_max * 3 // 4 - len(self._taken) + len(self.reserve)

    def demand_room(self) -> None:
        """Raise Rejected(E_BUSY) if two seconds' worth of transactions are already pending.

        Call this before verifying signatures, so that an overloaded node does not waste the CPU time that it needs to
        work off its backlog.
        """
        if self.room <= 0:
            raise Rejected(Code.E_BUSY, f"{len(self._taken)} transactions are undecided; try again later")

    def take(self, count_max: int) -> list[Transaction]:
        """Remove and return the transactions for the next batch, within the batch limits."""
        taken: list[Transaction] = []
        size = 0
        while self._waiting and len(taken) < count_max:
            size += len(self._waiting[0].data) + 5
            if taken and size > limits.BATCH_BYTES_MAX - 1024:
                break
            transaction = self._waiting.popleft()
            self._bytes -= len(transaction.data)
            taken.append(transaction)
        return taken

    def take_ahead(self, transactions: Iterable[Transaction]) -> list[Transaction]:
        """Remove and return as many of these waiting transactions as fit in a batch, wherever they are in the queue."""
        taken: dict[TransactionId, Transaction] = {}
        size = 0
        for transaction in transactions:
            size += len(transaction.data) + 5
            if len(taken) == limits.BATCH_TRANSACTIONS_MAX or size > limits.BATCH_BYTES_MAX - 1024:
                break
            taken[transaction.id] = transaction
            self._bytes -= len(transaction.data)
        self._waiting = deque([one for one in self._waiting if one.id not in taken])
        return list(taken.values())

    def decided(self, sender: AccountKey, nonce: Nonce) -> None:
        """Stop tracking a sender's nonce, because the chain has committed a transaction with it."""
        if self._taken.pop((sender, nonce), None) is not None:
            self._decided += 1
            self.reserve.release(sender, nonce)
            if self._metered:
                self._steps -= self._metered.pop((sender, nonce), 0)

    def all_decided(self, transactions: Iterable[Transaction]) -> None:
        """Call `decided` for each transaction of a committed batch. Most were submitted to other nodes."""
        if self._taken:
            for sender, nonce in filter(self._taken.__contains__, map(sender_and_nonce, transactions)):
                self.decided(sender, nonce)

    def block_decided(self, now_ms: int) -> None:
        """Update the measured throughput after a block, which determines how many transactions may be pending."""
        passed_ms = now_ms - self._rate_at_ms
        if passed_ms >= _RATE_MS:
            ahead = UNDECIDED_S * 1000 * self._decided // passed_ms
            least = self._share
            if len(self._taken) >= BACKLOG_LEAST:  # Averaged, because one measurement may cover only one batch.
                least = min((7 * self._undecided_least + 2 * ahead) // 8, least)
            self._undecided_least = max(least, UNDECIDED_LEAST)
            self._undecided_now_max = min(max(ahead, self._undecided_least), self._undecided_max)
            self._decided, self._rate_at_ms = 0, now_ms

    def forget(self) -> None:
        """Drop everything, because peers do not accept this node's batches. Clients must submit to another node."""
        self._waiting.clear()
        self._taken.clear()
        self._metered.clear()
        self.reserve = UrgentReserve()
        self.newly_urgent.clear()
        self._bytes = self._steps = 0

    def put_back(self, transactions: list[Transaction]) -> None:
        """Requeue first the transactions of a batch that can no longer be ordered, except any committed since."""
        for transaction in reversed(transactions):
            if self._taken.get((transaction.body.sender, transaction.body.nonce)) == transaction.id:
                self._waiting.appendleft(transaction)
                self._bytes += len(transaction.data)
