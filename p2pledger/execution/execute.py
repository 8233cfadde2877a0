"""Execute a committed block, producing byte-identical writes and receipts on every node.

Transactions run in order, each on the state left by the previous ones. The application decides what a transaction does.
This module decides whether it may run at all, and ensures that it runs only once. It assumes that signatures have been
verified, but relies on no other admission check, because a faulty node can put any signed bytes into a batch.
"""

from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import cache

from p2pledger.chain.batch import Batch
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochStart
from p2pledger.chain.receipt import Executed, block_results, effects_root
from p2pledger.chain.transaction import Transaction
from p2pledger.execution import evidence, keys, validator_set
from p2pledger.execution.contract import Application, Call, Duty, Outcome
from p2pledger.execution.evidence import ValidatorEvidence
from p2pledger.execution.logs import log_format_of
from p2pledger.execution.steps import Metered, steps_by_state
from p2pledger.execution.windows import EMPTY, UsedNumbers
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Declined, Refused, Rejected
from p2pledger.primitives.ids import ChainId, TransactionId
from p2pledger.primitives.signatures import SignatureRule, signature_rule_of
from p2pledger.state.memory import StateCache
from p2pledger.state.overlay import BlockDraft
from p2pledger.state.view import StateView, Writes

_OK, _E_NONCE = int(Code.OK), int(Code.E_NONCE)
NOT_INDEXED = (0, 0)
"""The (account number, nonce) given to the receipt of a transaction that used no nonce, and so is not indexed."""


@dataclass(frozen=True, slots=True)
class BlockEffects:
    """The results of executing a block: its writes, receipts and effects root."""

    receipts: list[Executed]
    """The receipts in block order. A duplicate transaction gets none, so there may be fewer than transactions."""
    receipt_keys: list[tuple[int, int]]
    """The (account number, nonce) of each receipt, or (0, 0) if no nonce was used."""
    writes: dict[bytes, bytes | None]
    leaves: list[bytes]
    """Leaf hashes of the effects tree."""
    root: bytes
    alarms: list[str]
    """Unexpected errors raised by contracts. They go to the log and a metric, never onto the chain."""
    memory: StateCache | None = field(default=None, compare=False)
    """The read cache, which returns to the overlay together with the writes (`Overlay.apply`)."""
    lines: dict[bytes, bytes] = field(default_factory=dict)
    """The log lines for the line store. They are not among the writes, where their logs' heads vouch for them."""


def execute_block(
    application: Application,
    chain: ChainId,
    header: Header,
    batches: Sequence[tuple[Batch, Sequence[Transaction]]],
    state: StateView,
    opening: EpochStart | None = None,
) -> BlockEffects:
    """Execute a block and return its effects, leaving `state` unchanged. Pass `opening` for an epoch's first block.

    MemoryError, RecursionError and OSError from a contract propagate. They can differ between machines, so the node
    must stop rather than record a result that other nodes do not have.
    """
    run = _Run(application, chain, header, BlockDraft(state), signature_rule_of(header.version))
    if opening is not None:
        run.state.apply(validator_set.opening_writes(opening.charter, run.state))
        if opening.has_new_rules:
            run.state.apply(application.opening_writes(run.state))
        run.state.apply(application.epoch_writes(opening.charter, run.state))
    for batch, transactions in batches:
        run.use_sequence(batch)
        for transaction in transactions:
            run.execute(transaction)
    run.close()
    return run.effects()


@dataclass(slots=True)
class _Run:
    application: Application
    chain: ChainId
    header: Header
    state: BlockDraft
    judge: SignatureRule
    outcomes: list[tuple[TransactionId, int, tuple[bytes, ...]]] = field(default_factory=list)
    receipt_keys: list[tuple[int, int]] = field(default_factory=list)
    alarms: list[str] = field(default_factory=list)
    windows: dict[int, UsedNumbers] = field(default_factory=dict)
    """The senders' nonce windows. Contracts never read them, so they are written once, at the end of the block."""
    lines: dict[bytes, bytes] = field(default_factory=dict)
    steps_left: int = limits.BLOCK_STEPS_MAX

    def use_sequence(self, batch: Batch) -> None:
        """Mark a batch's sequence number as used. Validators refuse to prepare a block that would reuse one."""
        key = keys.origin(batch.origin)
        window = keys.window_at(key, self.state).use(batch.sequence)
        assert window is not None, f"batch {batch.sequence} of {batch.origin.hex()} is in the chain twice"
        self.state.apply({key: window.encode()})

    def execute(self, transaction: Transaction) -> None:
        """Run one transaction and write its receipt."""
        body = transaction.body
        assert body.chain == self.chain, f"transaction {transaction.id.hex()} is for another chain"
        sender = validator_set.sender_of(body.sender, self.state)
        if sender is None:
            self._execute_unregistered(transaction)
            return
        number, nonce = sender.number, body.nonce
        window = self.windows.get(number)
        if window is None:
            window = keys.window_at(keys.nonces(number), self.state)
        used = window.use(nonce)
        if used is None:
            if not window.is_used(nonce):  # A replay gets no second receipt.
                self._receipt(transaction.id, _E_NONCE, (), NOT_INDEXED)
            return
        self.windows[number] = used  # A failed transaction uses its nonce too.
        steps = steps_by_state(self.application, (transaction,), self.state)
        if steps > self.steps_left:  # The sender is not at fault, so this counts against no quota.
            self._receipt(transaction.id, int(Code.E_BUSY), (), (number, nonce))
            return
        self.steps_left -= steps
        code, events = self._outcome(transaction, sender.is_validator)
        if code:
            writes = self.application.refused(self._call(transaction), self.state)
            if writes:
                _check_writes(writes)
                self.state.apply(writes)
        self.outcomes.append((transaction.id, code, events))
        self.receipt_keys.append((number, nonce))

    def _execute_unregistered(self, transaction: Transaction) -> None:
        """Run a transaction from a sender without an account, which can only register itself.

        A failed registration leaves no trace in the state and uses no nonce, so it can be ordered again until it
        expires.
        """
        body = transaction.body
        window = EMPTY.use(body.nonce)
        if window is None:
            self._receipt(transaction.id, _E_NONCE, (), NOT_INDEXED)
            return
        is_validator = validator_set.validator_of(body.sender, self.state) is not None
        code, events = self._outcome(transaction, is_validator, is_unregistered=True)
        if code:
            self._receipt(transaction.id, code, (), NOT_INDEXED)
            return
        number = self._open_account(transaction, window)
        self._receipt(transaction.id, code, events, (number, body.nonce))

    def _open_account(self, transaction: Transaction, window: UsedNumbers) -> int:
        sender = transaction.body.sender
        if keys.account_number(sender, self.state) is None:
            self.state.apply(keys.open_account(sender, self.state))
        number = keys.account_number(sender, self.state)
        assert number is not None
        self.windows[number] = window
        return number

    def _outcome(
        self, transaction: Transaction, is_validator: bool, is_unregistered: bool = False
    ) -> tuple[int, tuple[bytes, ...]]:
        """Run a transaction and return its code and events. Unless the code is OK, there are no events or changes."""
        if not self._is_in_time(transaction):
            return int(Code.E_TX_EXPIRED), ()
        try:
            return _OK, self._operate(transaction, is_validator, is_unregistered)
        except Declined as declined:
            return declined.code + declined.reason, ()
        except (Refused, Rejected) as refusal:
            return int(refusal.code), ()
        except MemoryError, RecursionError, OSError:
            raise
        except Exception as error:  # a contract must not stop the chain; every node gets the same receipt
            self.alarms.append(
                f"height {self.header.height} transaction {transaction.id.hex()}: {type(error).__name__}: {error}"
            )
            return int(Code.E_INTERNAL), ()

    def _is_in_time(self, transaction: Transaction) -> bool:
        """Tell whether a transaction is unexpired. Replay protection cannot cover an expiry more than a day ahead."""
        now = self.header.time_ms
        return now <= transaction.body.expires_ms <= now + limits.EXPIRY_AHEAD_MS_MAX

    def _operate(self, transaction: Transaction, is_validator: bool, is_unregistered: bool) -> tuple[bytes, ...]:
        """Apply a transaction's operations and return their events. If this raises, the state is unchanged."""
        operations = transaction.operations_by(self.application.decode)
        call = self._call(transaction)
        if is_unregistered and not self.application.opens_account(operations, call, self.state):
            raise Refused(Code.E_UNKNOWN_SENDER)
        if len(operations) != 1:
            return self._attempt(operations, call, is_validator)
        outcome = self._outcome_of(operations[0], call, is_validator)
        events = tuple(outcome.events)
        self.state.apply(outcome.writes)
        return events

    def _attempt(self, operations: Sequence[Record], call: Call, is_validator: bool) -> tuple[bytes, ...]:
        """Apply several operations atomically. Each one sees the changes made by those before it."""
        events: list[bytes] = []
        self.state.attempt()
        try:
            for operation in operations:
                outcome = self._outcome_of(operation, call, is_validator)
                self.state.apply(outcome.writes)
                events += outcome.events
        except BaseException:
            self.state.revert()
            raise
        self.state.keep()
        return tuple(events)

    def _outcome_of(self, operation: Record, call: Call, is_validator: bool) -> Outcome:
        """Execute one operation. Validators' nodes may send only duties, and nobody else may send duties."""
        if is_validator or not _is_ordinary(type(operation)):
            if isinstance(operation, ValidatorEvidence):
                return evidence.record(operation, call, self.state)
            if isinstance(operation, Duty) != is_validator:
                raise Refused(Code.E_ROLE)
            if isinstance(operation, Metered):
                self._spend(operation.cost())
        outcome = self.application.execute(operation, call, self.state)
        _check_writes(outcome.writes)
        return outcome

    def _spend(self, steps: int) -> None:
        """Take steps from the block's budget. Correct nodes fill batches and blocks so that it lasts."""
        if steps > self.steps_left:
            raise Refused(Code.E_BUSY)
        self.steps_left -= steps

    def _call(self, transaction: Transaction) -> Call:
        body, header = transaction.body, self.header
        judge = self.judge
        proofs = transaction.proofs and transaction.proofs_by(judge)
        return Call(
            self.chain, header.height, header.time_ms, transaction.id, body.sender, body.cosigners, judge, proofs
        )

    def _receipt(self, transaction: TransactionId, code: int, events: tuple[bytes, ...], key: tuple[int, int]) -> None:
        self.outcomes.append((transaction, code, events))
        self.receipt_keys.append(key)

    def close(self) -> None:
        """Take the block's log lines out of its writes, and apply the application's housekeeping.

        A line that the housekeeping deletes from the state moves to the line store too, so it cannot be lost.
        """
        if not hasattr(self.application, "closing_writes"):  # An application need not inherit from `Application`.
            return
        self.state.withdraw(self._keep_lines(self.state.written))
        writes = self.application.closing_writes(self.header, self.state.written, self.state)
        self._keep_lines(writes)
        self.state.apply(writes)

    def _keep_lines(self, written: Writes) -> list[bytes]:
        """Copy the lines that the draft has under any of these keys for the line store, and return their keys."""
        logs = log_format_of(self.application)
        if logs is None:
            return []
        prefixes, get = logs.prefixes, self.state.get
        found = {key: line for key in written if key.startswith(prefixes) and (line := get(key))}
        self.lines |= found
        return list(found)

    def effects(self) -> BlockEffects:
        """Finish the block and return its effects."""
        self.state.apply({keys.nonces(number): window.encode() for number, window in self.windows.items()})
        writes = self.state.written
        receipts, leaves = block_results(self.header.height, self.outcomes, writes)
        root = effects_root(self.header, leaves)
        return BlockEffects(
            receipts, self.receipt_keys, writes, leaves, root, self.alarms, self.state.memory, self.lines
        )


@cache
def _is_ordinary(kind: type) -> bool:
    """Tell whether a kind of operation goes straight to its contract. The cache is cheaper than three type checks."""
    return not issubclass(kind, ValidatorEvidence | Duty | Metered)


def _check_writes(writes: Writes) -> None:
    key_max, value_max, first = limits.STATE_KEY_BYTES_MAX, limits.STATE_VALUE_BYTES_MAX, keys.APPLICATION_FIRST
    for key, value in writes.items():
        if not 0 < len(key) <= key_max or key[0] < first or (value is not None and len(value) > value_max):
            _check_write(key, value)


def _check_write(key: bytes, value: bytes | None) -> None:
    assert 0 < len(key) <= limits.STATE_KEY_BYTES_MAX, f"a contract wrote a key of {len(key)} bytes"
    assert value is None or len(value) <= limits.STATE_VALUE_BYTES_MAX, (
        f"a contract wrote a value of {len(value)} bytes"
    )
    assert key[0] >= keys.APPLICATION_FIRST or key[:1] in keys.BY_CONTRACTS, (
        f"a contract wrote the ledger's own key {key.hex()}"
    )
