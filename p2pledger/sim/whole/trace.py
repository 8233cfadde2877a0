"""Feed a whole-node run's frames, durable writes and replies to the checker, and record the run's trace.

No node is asked for its own view. Everything is passed on in order, as the bytes that were sent or stored.
"""

import hashlib
from collections.abc import Sequence

from p2pledger.chain.receipt import Executed
from p2pledger.consensus.journal import VoteRecord
from p2pledger.engine.events import BlockExecuted
from p2pledger.engine.ports import LedgerWrite, PutJournal, StateFlush
from p2pledger.execution.execute import NOT_INDEXED
from p2pledger.health.wire.api import LogReply, ReceiptReply, Reply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.ids import AccountKey, Nonce, TransactionId
from p2pledger.sim import store_reports
from p2pledger.sim.checker import InvariantBroken, Observer
from p2pledger.sim.consortium import Consortium
from p2pledger.sim.history import History
from p2pledger.sim.leader_rule import nodes_leader_rule


class RunRecorder:
    """The recorder that passes events to the checker and the trace. Nodes are numbered as in the consortium."""

    def __init__(self, consortium: Consortium, unreliable: frozenset[int], events: list[str] | None = None) -> None:
        """Create a recorder that appends the trace to `events`. The `unreliable` nodes lose disks and are
        not checked.
        """
        founding = consortium.founding
        validators = [consortium.validator(i) for i in range(len(consortium.nodes))]
        self.observer = Observer(
            encode(founding.signed), founding.chain, validators, unreliable, leader_rule=nodes_leader_rule
        )
        if not founding.application:
            self.observer.watch_health()
        self.history = History()
        self.acknowledged: dict[tuple[AccountKey, Nonce], Executed] = {}
        """The verified receipts that clients hold, of the transactions that have used their nonce."""
        self.digest = hashlib.sha256()
        """A digest of all events in order. A seed gives the same digest in every process."""
        self._unindexed: set[tuple[TransactionId, int]] = set()
        """The transactions that have used no nonce, each with the height of that receipt."""
        self.events = events

    def note(self, at_s: float, event: str) -> None:
        """Add a line to the trace."""
        line = f"{round(at_s * 1e6)} {event}"
        self.digest.update(line.encode())
        if self.events is not None:
            self.events.append(line)

    # Nodes

    def wrote(self, at_s: float, node: int, writes: Sequence[LedgerWrite]) -> None:
        """Report durable writes to a ledger store."""
        self.note(at_s, f"node-{node} wrote {' '.join(kind_of(write) for write in writes)}")
        store_reports.report_writes(self.observer, node, writes)

    def flushing(self, node: int, flush: StateFlush) -> None:
        """Report a flush before it is written. It also has the receipts of blocks that were executed in a restart."""
        store_reports.report_receipts(self.observer, node, flush)
        self._record(flush.receipts, flush.receipt_keys)

    def executed(self, node: int, block: BlockExecuted) -> None:
        """Report that a node has executed a block."""
        receipts = [encode(executed) for executed in block.receipts]
        # The node's state may be several blocks ahead by now, so it cannot tell who had an account. A receipt that
        # used no nonce can, and the checker disregards the claim for any sender that the chain shows to have one.
        without_account = [index for index, key in enumerate(block.keys) if key == NOT_INDEXED]
        self.observer.executed(node, block.height, block.root, receipts, without_account)
        self._record(block.receipts, block.keys)

    def _record(self, receipts: Sequence[Executed], keys: Sequence[tuple[int, int]]) -> None:
        for executed, key in zip(receipts, keys, strict=True):
            self.history.record(executed)
            if key == NOT_INDEXED:
                self._unindexed.add((executed.receipt.transaction, executed.receipt.height))

    # Clients

    def replied(self, node: int, body: bytes) -> None:
        """Report a node's reply to a client, if it contains a receipt or a log."""
        reply: Reply = decode(Reply, body, limits.CLIENT_REPLY_BYTES_MAX)  # type: ignore[arg-type]
        if isinstance(reply, ReceiptReply):
            self.observer.answered(node, reply.executed.receipt.transaction, encode(reply.executed))
        elif isinstance(reply, LogReply):
            self.observer.served_log(node, body)

    def acknowledge(self, account: AccountKey, nonce: Nonce, executed: Executed) -> None:
        """Record a receipt that a client has verified. From now on it must never change or be lost."""
        if (executed.receipt.transaction, executed.receipt.height) in self._unindexed:
            return
        if self.acknowledged.setdefault((account, nonce), executed) != executed:
            raise InvariantBroken(
                f"9: clients received two different receipts for nonce {nonce} of account {account.hex()[:8]}"
            )


def kind_of(write: LedgerWrite) -> str:
    """Return the name by which `Hazards.aim` selects a write: its vote or record type, AppendBlock or PutBody."""
    match write:
        case PutJournal(VoteRecord(message)):
            return type(message).__name__
        case PutJournal(record):
            return type(record).__name__
        case _:
            return type(write).__name__
