"""Look up, prove and wait for transaction receipts. Runs on the driver's thread.

Every request that waits is a `ReceiptWaiter`, whether it asked for one receipt or submitted hundreds of transactions.
When a block becomes durable, each affected request is notified once, and the others cost nothing.
"""

from collections import OrderedDict
from collections.abc import Callable, Container
from typing import TYPE_CHECKING, Optional, Protocol, TypeAlias, TypeVar

import trio

from p2pledger.chain.block import Header
from p2pledger.chain.receipt import Executed, ReceiptProof
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.anchor import ANCHOR_BYTES_MAX, ANCHOR_HEADERS_MAX, Anchor, ReceiptEvidence
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import BlockExecuted, EngineEvent, Now, ProofWanted
from p2pledger.engine.ports import LedgerStore
from p2pledger.execution import keys
from p2pledger.execution.execute import NOT_INDEXED
from p2pledger.network import ledger_api
from p2pledger.network.clients import Decided, Session
from p2pledger.node.client_port.archived_blocks import ArchivedBlocks
from p2pledger.node.client_port.commit_spans import CommitSpans
from p2pledger.primitives import merkle
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import AccountKey, Height, Nonce, TransactionId

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Reply

K = TypeVar("K")
V = TypeVar("V")

WAIT_MS_MAX = 60_000
REMEMBERED_MAX = 20_000
LULL_S = 0.2
"""The shortest time that `Receipts.news` waits."""
SEAL_WAIT_S = 2.0
"""The longest that a request for proven state waits for an idle chain to be sealed: two blocks, even across regions."""
_SEAL_POLL_S = 0.01
HEIGHTS_MAX = 32
"""The number of heights for which receipt proofs are cached. Clients usually ask for a receipt soon after its block is
executed.
"""


class ReceiptWaiter(Protocol):
    """A request that waits for receipts. Each receipt has its own index in the request."""

    session: Session
    until_ms: int
    decided: Decided

    def tell(self, found: list[tuple[int, Executed]]) -> None:
        """Deliver the receipts that one block has for this request, as (index, receipt)."""

    def expire(self) -> None:
        """Report a timeout to the client and stop waiting."""


_Wanted: TypeAlias = TransactionId | tuple[int, int]
"""A transaction id, or (account number, nonce) for whichever transaction uses that nonce."""
_Waiters: TypeAlias = tuple[ReceiptWaiter, int, Transaction | None, Optional["_Waiters"]]
"""A linked list of waiters for one receipt: (request, index, transaction, next). It usually has one element."""


class _ReceiptWait:
    """A pending AwaitReceipt request."""

    __slots__ = ("_forget", "_request", "decided", "session", "until_ms")

    def __init__(
        self,
        session: Session,
        request: ledger_api.AwaitReceipt,
        decided: Decided,
        until_ms: int,
        forget: Callable[["_ReceiptWait"], None],
    ) -> None:
        self.session = session
        self.until_ms = until_ms
        self.decided = decided
        self._request = request
        self._forget = forget

    def tell(self, found: list[tuple[int, Executed]]) -> None:
        [(_, executed)] = found
        self._forget(self)
        self.decided(ledger_api.ReceiptReply(self._request.id, executed, None))

    def expire(self) -> None:
        self._forget(self)
        self.decided(_not_yet(self._request))


class Receipts:
    """The receipts of all blocks that this node has executed and made durable."""

    def __init__(self, engine: Engine, ledger: LedgerStore, now: Callable[[], Now]) -> None:
        self.now = now
        self.waiting: dict[ReceiptWaiter, None] = {}
        """All pending requests, as an ordered set."""
        self.unindexed: OrderedDict[tuple[AccountKey, Nonce], Executed] = OrderedDict()
        """Receipts of transactions submitted here that used no nonce, such as a refused registration."""
        self.old_blocks = ArchivedBlocks(engine, ledger)
        self.spans = CommitSpans()
        self.post: Callable[[EngineEvent], None] = _discard
        """Hands an event to the engine's driver."""
        self._given_up = Height(0)
        """The last height for whose seal a request has waited in vain."""
        self._engine = engine
        self._ledger = ledger
        self._submitted: OrderedDict[TransactionId, tuple[AccountKey, Nonce]] = OrderedDict()
        """Sender and nonce of submitted transactions that nobody is waiting for yet."""
        self._awaited: dict[_Wanted, _Waiters] = {}
        self._next_block = trio.Event()
        self._trees: OrderedDict[Height, merkle.Tree] = OrderedDict()
        self._anchors: OrderedDict[Height, Anchor] = OrderedDict()
        """Cached for recent heights, and shared by all receipts of a block."""

    # Looking up

    def find(self, account: AccountKey, nonce: Nonce) -> Executed | None:
        """Return the durable receipt of the transaction that used this nonce, if any."""
        number = keys.account_number(account, self._engine.executor.state)
        if number is not None:
            executed = self._engine.executor.receipt(number, nonce)
            if executed is not None:
                return executed if self.is_durable(executed) else None
        return self.unindexed.get((account, nonce))

    def decided_by(self, transaction: Transaction) -> Executed | None:
        """Return the receipt that used this transaction's sender and nonce, even if its block is not durable yet.

        The receipt may belong to another transaction with the same nonce.
        """
        executor = self._engine.executor
        number = keys.account_number(transaction.body.sender, executor.state)
        return None if number is None else executor.receipt(number, transaction.body.nonce)

    def is_durable(self, executed: Executed) -> bool:
        """Return whether the receipt's block has been written to disk."""
        return executed.receipt.height <= self._ledger.tip()

    # Waiting

    def until_ms(self, timeout_ms: int) -> int:
        """Return the deadline, on the monotonic clock, for a request that starts waiting now."""
        return self.now().monotonic_ms + min(timeout_ms, WAIT_MS_MAX)

    def note_submitted(self, transaction: Transaction) -> None:
        """Remember the sender and nonce of a submitted transaction, so that a client can look up its receipt later.

        Receipts are normally indexed by sender and nonce. A transaction that fails without consuming its nonce is
        missing from that index, so its receipt is kept in `unindexed` under the sender and nonce remembered here.
        """
        remember(self._submitted, transaction.id, (transaction.body.sender, transaction.body.nonce))

    def wait(self, waiting: ReceiptWaiter, place: int, transaction: Transaction) -> None:
        """Register a waiting request, so that it gets this transaction's receipt, at index `place`, once
        there is one.
        """
        self._awaited[transaction.id] = (waiting, place, transaction, self._awaited.get(transaction.id))

    def forget(self, waiting: ReceiptWaiter, wanted: _Wanted) -> None:
        """Stop a request from waiting for this receipt."""
        kept: _Waiters | None = None
        others = self._awaited.pop(wanted, None)
        while others is not None:
            other, place, transaction, others = others
            if other is not waiting:
                kept = (other, place, transaction, kept)
        if kept is not None:
            self._awaited[wanted] = kept

    def answer(self, session: Session, request: ledger_api.AwaitReceipt, decided: Decided) -> bool:
        """Answer an AwaitReceipt request without starting a task: call `decided` once, with the receipt or on timeout.

        Return False, and do nothing, if the sender's key has no account yet, because its nonces are then not indexed.
        Raises Rejected if the receipt has been archived.
        """
        executed = self.find(request.account, request.nonce)
        if executed is not None:
            decided(ledger_api.ReceiptReply(request.id, executed, None))
            return True
        number = keys.account_number(request.account, self._engine.executor.state)
        if number is None:
            return False
        self.old_blocks.demand_receipt(number, request.nonce)
        wanted = (number, int(request.nonce))

        def forget(one: _ReceiptWait) -> None:
            self.waiting.pop(one, None)
            self.forget(one, wanted)

        one = _ReceiptWait(session, request, decided, self.until_ms(request.timeout_ms), forget)
        self.waiting[one] = None
        self._awaited[wanted] = (one, 0, None, self._awaited.get(wanted))
        return True

    async def reply(self, session: Session, request: ledger_api.AwaitReceipt) -> "Reply":
        """Wait for a receipt and return the reply. Unlike `answer`, this handles unregistered keys and proofs."""
        with trio.move_on_after(min(request.timeout_ms, WAIT_MS_MAX) / 1000):
            while (executed := self.find(request.account, request.nonce)) is None:
                happened = trio.Event()
                if self.answer(session, request, _sets(happened)):
                    await happened.wait()
                else:
                    await self.next_block()
            if not request.proven:
                return ledger_api.ReceiptReply(request.id, executed, None)
            while (evidence := self.evidence(executed)) is None:
                await self.next_block()
            return ledger_api.ReceiptReply(request.id, executed, evidence)
        return _not_yet(request)

    async def next_block(self) -> None:
        """Wait until the next block has been executed."""
        await self._next_block.wait()

    async def news(self) -> None:
        """Wait for the next block, but at least LULL_S, so that tasks which poll the state stay cheap on a
        busy chain.
        """
        next_block = self._next_block
        await trio.sleep(LULL_S)
        await next_block.wait()

    def on_executed(self, block: BlockExecuted) -> None:
        """Notify the requests that wait for receipts of this durable block, each with a single call."""
        self.spans.on_executed(block)
        if self._awaited or self._submitted:
            found: dict[ReceiptWaiter, list[tuple[int, Executed]]] = {}
            for executed, key in zip(block.receipts, block.keys, strict=True):
                own = executed.receipt.transaction
                if own not in self._awaited and key not in self._awaited and own not in self._submitted:
                    continue  # Most transactions were submitted to other nodes.
                submitted = self._submitted.pop(own, None)
                for wanted in (own, key):
                    others = self._awaited.pop(wanted, None)
                    while others is not None:
                        waiting, place, transaction, others = others
                        found.setdefault(waiting, []).append((place, executed))
                        if transaction is not None and key == NOT_INDEXED:
                            submitted = transaction.body.sender, transaction.body.nonce
                if submitted is not None and key == NOT_INDEXED:
                    remember(self.unindexed, submitted, executed)
            for waiting, receipts in found.items():
                waiting.tell(receipts)
        event, self._next_block = self._next_block, trio.Event()
        event.set()

    def expire(self, live: Container[Session]) -> None:
        """Time out overdue requests, and drop those whose connection has closed. Call this periodically."""
        now_ms = self.now().monotonic_ms
        self.spans.expire(now_ms)
        for waiting in list(self.waiting):
            if waiting.session.connection not in live:
                waiting.decided = _discard
                waiting.expire()
            elif waiting.until_ms <= now_ms:
                waiting.expire()

    # Proving

    def evidence(self, executed: Executed) -> ReceiptEvidence | None:
        """Return a receipt with its proof, or None until a committed header has the effects root of its height."""
        anchor = self.sealed(executed.receipt.height)
        return None if anchor is None else ReceiptEvidence(executed, self.proof(executed), anchor)

    def sealed(self, height: Height) -> Anchor | None:
        """Return the certified chain of headers that proves a height's effects root.

        Return None until a committed header lists that root. An idle chain is asked for such a header.
        """
        self._ask_for_seal(height)
        anchor = self._anchors.get(height) or self.anchor(height, lambda header_executed: header_executed >= height)
        if anchor is not None:
            remember(self._anchors, height, anchor, HEIGHTS_MAX)
        return anchor

    async def seal_state(self) -> None:
        """Ask for the newest state to be made provable, and wait if an idle chain has put that off (P15).

        Clients thus get state that is as fresh as on a chain that always seals. Without a quorum only the first
        requests wait, and all get the last checkpoint that can be proven.
        """
        self._ask_for_seal(self._engine.executor.executed)
        height = self._engine.sealing.put_off(self.now().monotonic_ms)
        with trio.move_on_after(SEAL_WAIT_S):
            while height > self._given_up and not self._is_state_provable(height):
                await trio.sleep(_SEAL_POLL_S)
            return
        self._given_up = max(self._given_up, height)

    def _is_state_provable(self, height: Height) -> bool:
        return any(one.height >= height and self.sealed(one.height) for one in self._engine.executor.checkpoints())

    def _ask_for_seal(self, height: Height) -> None:
        if self._engine.sealing.needs_request(height):
            self.post(ProofWanted(height))

    def proof(self, executed: Executed) -> ReceiptProof:
        """Return the Merkle proof that links a receipt to the effects root of its height."""
        height = executed.receipt.height
        tree = self._trees.get(height)
        if tree is None:
            tree = merkle.Tree(self._engine.executor.effects_leaves(height))
            remember(self._trees, height, tree, HEIGHTS_MAX)
        return ReceiptProof(tree.size, tree.path(executed.receipt.index))

    def anchor(self, above: Height, is_wanted: Callable[[Height], bool]) -> Anchor | None:
        """Return a chain of consecutive headers above height `above`, with the certificate of the last header.

        The chain starts at the first header whose executed height satisfies `is_wanted`, and ends at the next header
        that has its own certificate. Return None if there is no such chain yet.
        """
        tip, size = self._ledger.tip(), 0
        headers: list[Header] = []
        for height in range(above + 1, min(tip, above + ANCHOR_HEADERS_MAX) + 1):
            record = self._ledger.block(Height(height))
            if record is None or size > ANCHOR_BYTES_MAX:
                return None
            if headers or is_wanted(record.header.executed_height):
                headers.append(record.header)
                size += len(encode(record.header))
                if record.certificate is not None:
                    return Anchor(tuple(headers), record.certificate)
        return None


def remember(memory: "OrderedDict[K, V]", key: K, value: V, most: int = REMEMBERED_MAX) -> None:
    """Store a value in a bounded cache, evicting the oldest entry if there are more than `most`."""
    memory[key] = value
    if len(memory) > most:
        memory.popitem(last=False)


def _not_yet(request: ledger_api.AwaitReceipt) -> ledger_api.Failure:
    return ledger_api.Failure(request.id, int(Code.E_BUSY), f"no receipt of nonce {request.nonce} yet")


def _sets(event: trio.Event) -> Decided:
    return lambda reply: event.set()


def _discard(_: object) -> None:
    """Discard a message that has no receiver, such as a reply to a client that has disconnected."""
