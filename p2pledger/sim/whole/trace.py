"""Feed a whole-node run's frames, durable writes and replies to the checker, and record the run's trace.

No node is asked for its own view. Everything is passed on in order, as the bytes that were sent or stored.
"""

import hashlib
from collections.abc import Sequence
from functools import cache

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.journal import VoteRecord
from p2pledger.engine.events import BlockExecuted
from p2pledger.engine.executor import genesis_flush
from p2pledger.engine.ports import AppendBlock, LedgerStore, LedgerWrite, PutBody, PutJournal, StateFlush
from p2pledger.execution.execute import NOT_INDEXED
from p2pledger.network.api import ReceiptReply, Reply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode, encode
from p2pledger.primitives.ids import AccountKey, Height, Nonce
from p2pledger.rules import KNOWN
from p2pledger.sim.checker import InvariantBroken, Observer
from p2pledger.sim.consortium import Consortium


class RunRecorder:
    """The recorder that passes events to the checker and the trace. Nodes are numbered as in the consortium."""

    def __init__(self, consortium: Consortium, unreliable: frozenset[int], events: list[str] | None = None) -> None:
        """Create a recorder that appends the trace to `events`. The `unreliable` nodes lose disks and are
        not checked.
        """
        founding = consortium.founding
        validators = [consortium.validator(i) for i in range(len(consortium.nodes))]
        self.observer = Observer(encode(founding.signed), founding.chain, validators, unreliable)
        self.acknowledged: dict[tuple[AccountKey, Nonce], Executed] = {}
        """The verified receipts that clients hold."""
        self.digest = hashlib.sha256()
        """A digest of all events in order. A seed gives the same digest in every process."""
        self._founding = founding
        self._events = events

    def note(self, at_s: float, event: str) -> None:
        """Add a line to the trace."""
        line = f"{round(at_s * 1e6)} {event}"
        self.digest.update(line.encode())
        if self._events is not None:
            self._events.append(line)

    # Nodes

    def started(self, node: int, ledger: LedgerStore, height: Height) -> None:
        """Report that a node is starting from this ledger, with its state at `height`."""
        journal = [encode(record) for record in ledger.journal()]
        self.observer.reached["restart with a journal"] += bool(journal)
        self.observer.started(node, [_header(ledger, height) for height in range(1, ledger.tip() + 1)], journal)
        if height == 0:
            self.flushed(node, _genesis_flush(self._founding))

    def wrote(self, at_s: float, node: int, writes: Sequence[LedgerWrite]) -> None:
        """Report durable writes to a ledger store."""
        self.note(at_s, f"node-{node} wrote {' '.join(kind_of(write) for write in writes)}")
        blocks: list[tuple[bytes, bytes | None]] = []
        for write in writes:
            match write:
                case PutJournal():
                    self.observer.wrote(node, encode(write.record))
                case PutBody():
                    self.observer.stored(node, write.data)
                case AppendBlock():
                    certificate = write.record.certificate
                    blocks.append((encode(write.record.header), encode(certificate) if certificate else None))
        self.observer.appended(node, blocks)

    def flushed(self, node: int, flush: StateFlush) -> None:
        """Report to the checker that a checkpoint's state changes are durable."""
        root = flush.tree.get(b"r" + flush.height.to_bytes(8, "big"))
        self.observer.flushed(node, flush.height, root, flush.writes, flush.effects)

    def executed(self, node: int, block: BlockExecuted) -> None:
        """Report that a node has executed a block."""
        receipts = [encode(executed) for executed in block.receipts]
        # The node's state may be several blocks ahead by now, so it cannot tell who had an account. A receipt that
        # used no nonce can, and the checker disregards the claim for any sender that the chain shows to have one.
        without_account = [index for index, key in enumerate(block.keys) if key == NOT_INDEXED]
        self.observer.executed(node, block.height, block.root, receipts, without_account)

    # Clients

    def submitted(self, transaction: Transaction) -> None:
        """Report a transaction that a client is about to send, perhaps to several nodes."""
        self.observer.submitted(transaction.data)

    def replied(self, node: int, body: bytes) -> None:
        """Report a node's reply to a client, if it contains a receipt."""
        reply: Reply = decode(Reply, body, limits.CLIENT_REPLY_BYTES_MAX)  # type: ignore[arg-type]
        if isinstance(reply, ReceiptReply):
            self.observer.answered(node, reply.executed.receipt.transaction, encode(reply.executed))

    def acknowledge(self, account: AccountKey, nonce: Nonce, executed: Executed) -> None:
        """Record a receipt that a client has verified. From now on it must never change or be lost."""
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


def _header(ledger: LedgerStore, height: int) -> bytes:
    record = ledger.block(Height(height))
    if record is None:
        raise InvariantBroken(f"9: block {height} is missing below the tip {ledger.tip()}")
    return encode(record.header)


@cache
def _genesis_flush(founding: VerifiedGenesis) -> StateFlush:
    return genesis_flush(KNOWN, founding)
