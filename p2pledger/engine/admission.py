"""Admission control: reject a client's invalid transaction before it costs other nodes any work.

The cheap checks come first, in `preview`. The driver then verifies the signatures off the engine's thread, and calls
`admit`.
"""

from collections.abc import Callable, Sequence
from functools import partial

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.transaction import Body, Transaction
from p2pledger.engine.events import Answer, Now, Submitted
from p2pledger.engine.executor import Executor
from p2pledger.engine.gossip import BatchPool
from p2pledger.engine.mempool import Mempool
from p2pledger.engine.priority import Priority, Subjects
from p2pledger.execution import keys, validator_set
from p2pledger.execution.contract import Application, Call, Duty
from p2pledger.execution.priority import Urgency
from p2pledger.execution.steps import steps_of
from p2pledger.execution.windows import UsedNumbers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record, Value
from p2pledger.primitives.errors import Code, Refused, Rejected
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId
from p2pledger.state.view import StateView

PREVIEWED_MAX = 2 * limits.MEMPOOL_TRANSACTIONS_MAX
"""How many transactions that passed `preview` are remembered. A forgotten transaction is simply checked twice."""
SENDERS_MAX = 10_000
"""The number of senders that are cached until the next block."""


class _Sender(Value, frozen=True):
    """The state against which all of one sender's transactions are checked."""

    window: UsedNumbers
    is_validator: bool
    may_send: bool


class _NextBlock(Value, frozen=True):
    """The rules, time and state with which the next block is expected to run."""

    application: Application
    decode: Callable[[bytes], Sequence[Record]]
    time_ms: Millis
    state: StateView


class Admission:
    """Checks submitted transactions against the current state, and adds the valid ones to the mempool."""

    def __init__(
        self, founding: VerifiedGenesis, executor: Executor, mempool: Mempool, pool: BatchPool | None = None
    ) -> None:
        self._chain = founding.chain
        self._executor = executor
        self.mempool = mempool
        self._pool = BatchPool() if pool is None else pool
        self._priority = Priority(executor)
        self._past_limit: set[TransactionId] = set()
        """The transactions that were let past a limit as urgent. They get a place in the reserve, or none at all."""
        self.has_seat = True
        """Whether other nodes accept batches from this node."""
        self._previewed: set[TransactionId] = set()
        self._senders: dict[AccountKey, _Sender] = {}
        self._senders_at = Height(0)
        self._waiting_changes: tuple[object, Subjects] = (None, set())

    def preview(self, transaction: Transaction, now: Now) -> None:
        """Run the cheap checks on a transaction before signature verification, so that `admit` only rechecks the nonce.

        Raise Rejected if a check fails, with E_BUSY if the mempool has no room and it is not urgent.
        """
        self.previewer(now)(transaction)

    def previewer(self, now: Now) -> Callable[[Transaction], None]:
        """Return `preview` for many transactions that arrive together. It is valid until the engine's next event."""
        return partial(self._preview, self._next_block(now))

    def _next_block(self, now: Now) -> _NextBlock:
        executor = self._executor
        application, time_ms = executor.application, Millis(max(now.wall_ms, executor.last.time_ms))  # P3
        return _NextBlock(application, application.decode, time_ms, executor.state)

    def _preview(self, block: _NextBlock, transaction: Transaction) -> None:
        if self.mempool.room <= 0 and not self._pick_urgent((transaction,), block.time_ms):
            self.mempool.demand_room()
        self._precheck(block, transaction)
        if len(self._previewed) >= PREVIEWED_MAX:  # left over from invalid signatures
            self._previewed.clear()
        self._previewed.add(transaction.id)

    def pick_urgent(self, transactions: Sequence[Transaction], now: Now) -> list[Transaction]:
        """Return those that a busy node accepts from transactions that were sent together. The others are refused.

        An urgent transaction is refused too if it depends on one that this node has not accepted. Otherwise a
        revocation would fail, and its grant would be sent again and stand.
        """
        return self._pick_urgent(transactions, now.wall_ms)

    def _pick_urgent(self, transactions: Sequence[Transaction], time_ms: int) -> list[Transaction]:
        priority = self._priority
        picked: list[Transaction] = []
        refused: list[Transaction] = []
        changed: Subjects = set()
        for transaction in transactions:
            urgency = priority.urgency(transaction, time_ms)
            if urgency is not None and self._has_place(transaction, urgency):
                changed |= priority.changed_by(refused)
                refused.clear()
                if changed.isdisjoint(priority.subjects_of(transaction, urgency)):
                    picked.append(transaction)
                    continue
            refused.append(transaction)
        if len(self._past_limit) >= PREVIEWED_MAX:  # left over from invalid signatures
            self._past_limit.clear()
        self._past_limit.update(one.id for one in picked)
        return picked

    def _has_place(self, transaction: Transaction, urgency: Urgency) -> bool:
        """Tell whether the reserve has room for an urgent transaction, and all that it needs exists or is pending."""
        if not self.mempool.reserve.has_room(transaction, urgency.lane):
            return False
        batches = self._pool.batches.values()
        missing = {one for one in urgency.missing if not self._priority.any_changes(batches, {one})}
        return not missing or missing <= self._changed_by_waiting()

    def _changed_by_waiting(self) -> Subjects:
        """Return the subjects that the mempool's transactions change. A flood of requests must not compute it anew."""
        waiting = list(self.mempool)
        ends = (len(waiting), waiting[:1], waiting[-1:])
        if self._waiting_changes[0] != ends:
            self._waiting_changes = ends, self._priority.changed_by(waiting)
        return self._waiting_changes[1]

    def precheck(self, transaction: Transaction, now: Now) -> None:
        """Check a transaction, except for its signatures and the room in the mempool.

        Raise Rejected if a check fails.
        """
        self._precheck(self._next_block(now), transaction)

    def _precheck(self, block: _NextBlock, transaction: Transaction) -> None:
        body, time_ms, state = transaction.body, block.time_ms, block.state
        if body.chain != self._chain:
            raise Rejected(
                Code.E_CHAIN,
                f"transaction is for chain {body.chain.hex()}, but this node is on chain {self._chain.hex()}",
            )
        if body.expires_ms < time_ms:
            raise Rejected(
                Code.E_TX_EXPIRED, f"transaction expired at {body.expires_ms}, and the time is now {time_ms}"
            )
        if body.expires_ms > time_ms + limits.EXPIRY_AHEAD_MS_MAX:
            raise Rejected(Code.E_TX_EXPIRED, f"expiry {body.expires_ms} is more than a day ahead of {time_ms}")
        operations = transaction.operations_by(block.decode)
        sender = self._sender(body.sender)
        if sender is None:
            height = Height(self._executor.executed + 1)
            call = Call(self._chain, height, time_ms, transaction.id, body.sender, body.cosigners)
            self._check_stranger(operations, call, state)
            return
        self._check_nonce(body, sender)
        self._check_sender(body.sender, operations, sender)
        if not block.application.has_quota(operations, body.sender, time_ms, state):
            raise Rejected(Code.E_QUOTA, f"key {body.sender.hex()} has had too many refusals recently; try again later")

    def _sender(self, account: AccountKey) -> "_Sender | None":
        """Look up a sender's account, or return None if it has none. The result is cached until the next block."""
        if self._senders_at != self._executor.executed or len(self._senders) >= SENDERS_MAX:
            self._senders_at = self._executor.executed
            self._senders.clear()
        known = self._senders.get(account)
        if known is None:
            state = self._executor.state
            sender = validator_set.sender_of(account, state)
            if sender is None:
                return None
            window = keys.window_at(keys.nonces(sender.number), state)
            may_send = sender.is_validator or self._executor.application.may_send(account, state)
            known = _Sender(window, sender.is_validator, may_send)
            self._senders[account] = known
        return known

    def _check_nonce(self, body: Body, sender: "_Sender") -> None:
        if sender.window.use(body.nonce) is None:
            raise Rejected(Code.E_NONCE, f"nonce {body.nonce} is used or outside the window of this sender")

    def _check_stranger(self, operations: Sequence[Record], call: Call, state: StateView) -> None:
        try:
            is_let_in = self._executor.application.opens_account(operations, call, state)
        except Refused as refusal:
            raise Rejected(
                refusal.code, f"the chain would refuse to register key {call.author.hex()} with this transaction"
            ) from refusal
        if not is_let_in:
            raise Rejected(Code.E_UNKNOWN_SENDER, f"key {call.author.hex()} has no account on this chain")

    def _check_sender(self, account: AccountKey, operations: Sequence[Record], sender: "_Sender") -> None:
        duties = 0
        for operation in operations:
            duties += isinstance(operation, Duty)
        if duties != (len(operations) if sender.is_validator else 0):
            raise Rejected(
                Code.E_ROLE,
                f"{duties} of {len(operations)} operations are a validator's duties; key {account.hex()} may send "
                + ("only duties" if sender.is_validator else "none of them"),
            )
        if not sender.may_send and not self._may_report(account, operations):
            raise Rejected(Code.E_SUSPENDED, f"the identity of key {account.hex()} is suspended")

    def _may_report(self, account: AccountKey, operations: Sequence[Record]) -> bool:
        application = self._executor.application  # It need not inherit from `Application`.
        return hasattr(application, "may_report") and application.may_report(operations, account, self._executor.state)

    def admit(self, transaction: Transaction, now: Now) -> None:
        """Add a transaction with verified signatures to the mempool, or raise Rejected."""
        self._admit(transaction, now, steps_of(self._executor.application, (transaction,)))

    def _admit(self, transaction: Transaction, now: Now, steps: int) -> None:
        sender = self._sender(transaction.body.sender)
        if sender is None or transaction.id not in self._previewed:
            self.precheck(transaction, now)
        else:
            self._previewed.remove(transaction.id)
            self._check_nonce(transaction.body, sender)  # Execution catches any other change since the preview.
        self.mempool.add(transaction, now.monotonic_ms, steps, self._lane_of(transaction, now))

    def _lane_of(self, transaction: Transaction, now: Now) -> str | None:
        """Return the lane in which a transaction gets a place, or None if it waits its turn. Raise Rejected(E_BUSY).

        Places are taken only now that the signatures are verified, or anybody could use up another sender's.
        """
        urgency = self._priority.urgency(transaction, now.wall_ms)
        if urgency is None:
            return None
        is_past_limit = transaction.id in self._past_limit
        self._past_limit.discard(transaction.id)
        if not self.mempool.reserve.has_room(transaction, urgency.lane):
            if is_past_limit:
                raise Rejected(Code.E_BUSY, "too many urgent transactions are undecided; try again later")
            return None
        return urgency.lane if is_past_limit or not urgency.missing else None

    def answer(self, event: Submitted, now: Now) -> Answer:
        """Try to admit each submitted transaction, and return the results."""
        if not self.has_seat:
            refusal = Rejected(
                Code.E_UNAVAILABLE,
                "this node is not a validator at present, and has no link to one, so it cannot accept transactions; "
                "use another node",
            )
            return Answer(event.ticket, [refusal] * len(event.transactions))
        refusals: list[Rejected | None] = []
        application = self._executor.application
        is_any_metered = steps_of(application, event.transactions) > 0
        for transaction in event.transactions:
            try:
                self._admit(transaction, now, steps_of(application, (transaction,)) if is_any_metered else 0)
                refusals.append(None)
            except Rejected as refusal:
                # Any traceback would form a cycle through the `Answer`, which the garbage collector does not track.
                refusal.__cause__ = refusal.__context__ = None
                refusals.append(refusal.with_traceback(None))
        return Answer(event.ticket, refusals)
