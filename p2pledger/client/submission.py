"""Sign and submit one account's transactions, and wait for their receipts.

`submit` accepts only proven receipts. If a node times out, disconnects or sends an invalid proof, the same bytes are
sent through f + 1 other nodes, at least one of which is honest. The nonce ensures that they execute at most once.
`submit_all` sends hundreds of transactions per request, and trusts the node's results unless proofs are requested. In
both cases, one node's rejection is checked with other nodes (see `NodeErrors`).
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TypeAlias

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction, parse, parse_all, sign
from p2pledger.client.bulk import BulkSubmission, UnprovenOutcome, UnprovenResult, requests
from p2pledger.client.commit_tracing import trace_commits
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Links, Node
from p2pledger.client.nonces import AllNonces, Lane, NonceAllocator
from p2pledger.client.requests import FAULTS, Asker, NodeErrors
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.client.transaction_time import ChainTime
from p2pledger.consensus.anchor import Anchor, ReceiptEvidence, check_receipt
from p2pledger.network.api import Accepted, AwaitReceipt, ReceiptReply, Submit
from p2pledger.network.tracing import call_span
from p2pledger.primitives import limits
from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code, ProofError, Rejected, Unavailable, refusal_of
from p2pledger.primitives.ids import Millis, Nonce, TransactionId

_ID = 0
"""A placeholder request id. The connection assigns the real one."""
_ANCHORS_MAX = 8
_PROOFS_AT_ONCE = 64
_TRIES_MAX = 8
"""How many nonces to try when another process with the same key keeps using them first."""


@dataclass(frozen=True, slots=True)
class Receipt:
    """A transaction's result, with its proof."""

    executed: Executed
    evidence: ReceiptEvidence = field(repr=False)

    @property
    def code(self) -> int:
        return self.executed.receipt.code


Outcome: TypeAlias = Receipt | UnprovenOutcome
"""The outcome of one transaction in a bulk submission: a proven receipt, an unproven result, or an error."""
Settled = Callable[[int, Outcome], None]


class Submitter(Asker):
    """The submission logic of `LedgerClient`. Calls may run concurrently."""

    def __init__(
        self,
        founding: VerifiedGenesis,
        links: Links,
        account: SigningKey,
        patience: ClientTimeouts,
        now_s: Callable[[], float],
        epochs: Epochs | None = None,
        lane: Lane | None = None,
    ) -> None:
        """Pass `lane` if other processes use the same account."""
        super().__init__(founding, links, account, patience, epochs)
        self.time = ChainTime(self, now_s)
        numbers = lane or AllNonces()
        self._numbers = NonceAllocator(self, self.time.ask, patience.silence_s, numbers)
        self._anchors: deque[Anchor] = deque(maxlen=_ANCHORS_MAX)
        """Recently verified anchors. A block's receipts share one anchor, and checking its signatures is slow."""
        self._in_flight = trio.Semaphore(numbers.width)

    async def submit(self, *operations: Record, cosigners: Sequence[SigningKey] = ()) -> Receipt:
        """Sign and submit a transaction, and return its proven receipt.

        If another process has used the nonce, the transaction is signed again with a new one.

        Raises Refused(code) if the transaction executed and failed, Rejected(code) if the nodes did not accept it, and
        Unavailable if no receipt was proven in time. After Unavailable, it may still execute until it expires.
        """
        async with self._in_flight:
            receipt = await self._send_anew(operations, cosigners)
        if receipt.code != Code.OK:
            raise refusal_of(receipt.code)
        return receipt

    async def sign(self, *operations: Record, cosigners: Sequence[SigningKey] = ()) -> bytes:
        """Return a transaction signed with the next nonce, without submitting it."""
        return self._signed(await self.next_nonce(), operations, cosigners)

    def sponsor(self, newcomer: SigningKey, operation: Record) -> bytes:
        """Return a new account's first transaction, cosigned by this account, without submitting it."""
        return sign(self.founding.chain, newcomer, Nonce(1), self.expiry(), [operation], [self._account])

    def _signed(self, nonce: Nonce, operations: Sequence[Record], cosigners: Sequence[SigningKey]) -> bytes:
        return sign(self.founding.chain, self._account, nonce, self.expiry(), operations, cosigners)

    async def _send_anew(self, operations: Sequence[Record], cosigners: Sequence[SigningKey]) -> Receipt:
        """Submit the operations, retrying with a new nonce whenever another transaction has certainly used ours."""
        tries = _TRIES_MAX
        while True:
            tries -= 1
            nonce = await self.next_nonce()
            data = self._signed(nonce, operations, cosigners)
            try:
                return await self.send(data)
            except Rejected as error:
                if error.code is Code.E_TX_EXPIRED and await self._is_over(parse(data).body.expires_ms):
                    # The chain's time jumped past our expiry. Signing again is safe: a nonce executes only once.
                    return await self.send(self._signed(nonce, operations, cosigners))
                if error.code is not Code.E_NONCE:
                    raise
                self._numbers.collided()
                if not tries or not await self._numbers.is_lost(parse(data)):
                    raise

    async def _is_over(self, expiry: Millis) -> bool:
        """Return whether the chain's time has passed `expiry`, after asking the nodes for the time."""
        await self.time.ask_again()
        return self.time.now_ms() > expiry

    def expiry(self) -> Millis:
        """Return the expiry time for a transaction signed now."""
        return Millis(self.time.now_ms() + int(self._patience.expiry_s * 1000))

    async def next_nonce(self) -> Nonce:
        """Allocate a nonce that this client has not used. The first call queries the nodes."""
        return await self._numbers.take()

    def collided(self) -> None:
        """Report that a nonce from `sign` or `next_nonce` was rejected.

        The client then asks the nodes for the account's next nonce before it signs again.
        """
        self._numbers.collided()

    async def send(self, data: bytes) -> Receipt:
        """Submit a signed transaction of any account, and return its proven receipt, even if it failed.

        Raises Rejected(code, detail) or Unavailable, as `submit` does.
        """
        transaction = parse(data)
        objections = self.objections()
        first = await anext(self.in_turn())
        with trio.move_on_after(self._patience.total_s), call_span("submit"):
            await trace_commits(self._links, [transaction])
            try:
                return await self._decided_at(first, transaction, is_repeated=False)
            except FAULTS as error:
                objections.add(first, error)
                if not isinstance(error, Rejected):
                    self._links.pass_over(first)
            receipt = await self._decided_somewhere(transaction, objections)
            self._links.pass_over(first)  # it rejected a transaction that other nodes accepted
            return receipt
        raise self._unproven(transaction, objections)

    def _unproven(self, transaction: Transaction, objections: NodeErrors) -> Unavailable:
        return Unavailable(
            f"no node proved a receipt of transaction {transaction.id.hex()} within {self._patience.total_s:g} s; "
            f"it may still execute until it expires; {objections}"
        )

    async def submit_all(
        self, operations: Sequence[Sequence[Record]], *, prove: bool = False, told: Settled | None = None
    ) -> "list[Outcome]":
        """Sign and submit one transaction for each list of operations, and return their outcomes in order.

        By default, an executed transaction gives a `UnprovenResult`: one node's result, durable there but **not
        proven**. With `prove`, it gives a proven `Receipt`, as from `submit`.

        Failures are returned, not raised. A transaction that executed and failed has its error code, one that was not
        accepted gives a Rejected, and one that timed out gives an Unavailable. `told` is called with the index and the
        outcome of each transaction as soon as it is known.
        """
        outcomes: dict[int, Outcome] = {}

        def settle(place: int, outcome: Outcome) -> None:
            self._in_flight.release()
            outcomes[place] = outcome
            if told is not None:
                told(place, outcome)

        async with trio.open_nursery() as nursery:
            start = 0
            while start < len(operations):
                width = await self._room_in_window(min(len(operations) - start, limits.BATCH_TRANSACTIONS_MAX))
                some = operations[start : start + width]
                try:
                    signed = parse_all([await self.sign(*each) for each in some])
                except Unavailable as error:
                    for place in range(start, start + width):
                        settle(place, error)
                else:
                    first = start
                    nursery.start_soon(
                        self._decide_in_time, some, signed, prove, lambda at, one, first=first: settle(first + at, one)
                    )
                start += width
        return [outcomes[place] for place in range(len(operations))]

    async def _room_in_window(self, most: int) -> int:
        """Reserve room in the nonce window for 1 to `most` transactions, waiting if necessary. Return how many."""
        await self._in_flight.acquire()
        count = 1
        while count < most and self._in_flight.value:
            self._in_flight.acquire_nowait()
            count += 1
        return count

    async def send_all(
        self, data: Sequence[bytes], *, prove: bool = False, told: Settled | None = None
    ) -> "list[Outcome]":
        """Submit transactions that are already signed, by any account. Otherwise the same as `submit_all`."""
        outcomes: dict[int, Outcome] = {}

        def settle(place: int, outcome: Outcome) -> None:
            outcomes[place] = outcome
            if told is not None:
                told(place, outcome)

        await self._decide(parse_all([*map(bytes, data)]), prove, settle)
        return [outcomes[place] for place in range(len(data))]

    async def _decide_in_time(
        self, operations: Sequence[Sequence[Record]], signed: Sequence[Transaction], prove: bool, settle: Settled
    ) -> None:
        """Submit many transactions, and sign those again whose nonce was taken or whose expiry was set too early."""
        expired: dict[int, Rejected] = {}
        outrun: dict[int, Rejected] = {}

        def note(at: int, outcome: Outcome) -> None:
            if isinstance(outcome, Rejected) and outcome.code is Code.E_TX_EXPIRED:
                expired[at] = outcome
            elif isinstance(outcome, Rejected) and outcome.code is Code.E_NONCE:
                outrun[at] = outcome
            else:
                settle(at, outcome)

        await self._decide(signed, prove, note)
        if outrun:
            await self._decide_anew(operations, signed, outrun, prove, settle)
        places = list(expired)
        if places and await self._is_over(max(signed[at].body.expires_ms for at in places)):
            again = [parse(self._signed(signed[at].body.nonce, operations[at], ())) for at in places]
            await self._decide(again, prove, lambda at, outcome: settle(places[at], outcome))
        else:
            for at, refusal in expired.items():
                settle(at, refusal)

    async def _decide_anew(
        self,
        operations: Sequence[Sequence[Record]],
        signed: Sequence[Transaction],
        outrun: dict[int, Rejected],
        prove: bool,
        settle: Settled,
    ) -> None:
        """Resubmit with new nonces the transactions whose nonces another process has certainly used."""
        self._numbers.collided()
        lost: list[int] = []

        async def judge(at: int) -> None:
            if await self._numbers.is_lost(signed[at]):
                lost.append(at)
            else:
                settle(at, outrun[at])

        async with trio.open_nursery() as nursery:
            for at in outrun:
                nursery.start_soon(judge, at)
        if not lost:
            return
        try:
            again = [parse(await self.sign(*operations[at])) for at in lost]
        except Unavailable as error:
            for at in lost:
                settle(at, error)
        else:
            some = [operations[at] for at in lost]
            await self._decide_in_time(some, again, prove, lambda at, outcome: settle(lost[at], outcome))

    async def _decide(self, transactions: Sequence[Transaction], prove: bool, settle: Settled) -> None:
        """Submit the transactions, fetch proofs if requested, and call `settle` once for each index."""
        unproven: list[tuple[int, UnprovenResult]] = []

        def note(place: int, word: UnprovenOutcome) -> None:
            if prove and isinstance(word, UnprovenResult):
                unproven.append((place, word))
            else:
                settle(place, word)

        async def fetch_proofs() -> None:
            while unproven:
                place, told = unproven.pop()
                settle(place, await self._proven(told.node, transactions[place]))

        with call_span("submit"):
            await trace_commits(self._links, transactions)
            async with trio.open_nursery() as nursery:
                for places in requests(transactions):
                    sending = BulkSubmission(self._links, self._patience, places, note, self.epochs.faulty_max)
                    nursery.start_soon(sending.run)
        async with trio.open_nursery() as nursery:
            for _ in range(min(_PROOFS_AT_ONCE, len(unproven))):
                nursery.start_soon(fetch_proofs)

    async def _proven(self, node: Node, transaction: Transaction) -> "Receipt | Rejected | Unavailable":
        """Fetch a receipt's proof from the node that reported the result, or from other nodes if that fails."""
        body, timeout_ms = transaction.body, int(self._patience.silence_s * 1000)
        try:
            question = AwaitReceipt(_ID, body.sender, body.nonce, True, timeout_ms)
            reply = await self.ask_one(node, question, ReceiptReply)
            return await self.checked(node, partial(self._verified, reply, transaction))
        except FAULTS as error:
            objections = self.objections()
            objections.add(node, error)
        with trio.move_on_after(self._patience.total_s):
            try:
                return await self._decided_somewhere(transaction, objections)
            except Rejected as rejected:
                return rejected
        return self._unproven(transaction, objections)

    async def _decided_somewhere(self, transaction: Transaction, objections: NodeErrors) -> Receipt:
        """Submit through f + 1 nodes at a time until one proves a receipt.

        Raises Rejected once a rejection is final.
        """
        width = self.epochs.faulty_max + 1
        while objections.refusal is None:
            others = [node for node in self.nodes if not objections.is_refused_by(node)]
            for start in range(0, len(others), width):
                receipt = await self._first_decided(others[start : start + width], transaction, objections)
                if receipt is not None:
                    return receipt
                if objections.refusal is not None:
                    raise objections.refusal
            await trio.sleep(self._patience.busy_most_s)
        raise objections.refusal

    async def _first_decided(
        self, nodes: Sequence[Node], transaction: Transaction, objections: NodeErrors
    ) -> Receipt | None:
        """Submit through several nodes concurrently, and return the first proven receipt, or None if all fail."""
        receipts: list[Receipt] = []
        is_repeated = not objections.only_refusals

        async def at(node: Node) -> None:
            try:
                receipts.append(await self._decided_at(node, transaction, is_repeated=is_repeated))
                nursery.cancel_scope.cancel()
            except FAULTS as error:
                objections.add(node, error)

        async with trio.open_nursery() as nursery:
            for node in nodes:
                nursery.start_soon(at, node)
        return receipts[0] if receipts else None

    async def _decided_at(self, node: Node, transaction: Transaction, *, is_repeated: bool) -> Receipt:
        """Submit through one node.

        A resent transaction may already be in the chain, so a used nonce is not an error.
        """
        with trio.fail_after(self._patience.silence_s):
            try:
                await self._submit_to(node, transaction)
            except Rejected as error:
                if error.code not in (Code.E_NONCE, Code.E_DUP, Code.E_TX_EXPIRED):
                    raise
                decided = await self._decided_by(node, transaction)
                may_come = is_repeated and decided is None and error.code is not Code.E_TX_EXPIRED
                if decided != transaction.id and not may_come:
                    raise
            timeout_ms = int(self._patience.silence_s * 1000)
            question = AwaitReceipt(_ID, transaction.body.sender, transaction.body.nonce, True, timeout_ms)
            reply = await self.ask_with_retry(node, question, ReceiptReply)
        return await self.checked(node, partial(self._verified, reply, transaction))

    async def _decided_by(self, node: Node, transaction: Transaction) -> TransactionId | None:
        """Return the id of the transaction that used this nonce, if any. After a resend, it may be this very one."""
        body = transaction.body
        reply = await self._links.call(node, AwaitReceipt(_ID, body.sender, body.nonce, False, 0))
        return reply.executed.receipt.transaction if isinstance(reply, ReceiptReply) else None

    async def _submit_to(self, node: Node, transaction: Transaction) -> None:
        reply = await self.ask_with_retry(node, Submit(_ID, transaction.data), Accepted)
        if reply.transaction != transaction.id:
            raise ProofError(f"{node} accepted transaction {reply.transaction.hex()}, not {transaction.id.hex()}")

    def _verified(self, reply: ReceiptReply, transaction: Transaction) -> Receipt:
        if reply.evidence is None:
            raise ProofError(f"the node sent the receipt of transaction {transaction.id.hex()} without its proof")
        anchor = reply.evidence.anchor
        is_anchored = anchor in self._anchors
        executed = check_receipt(reply.evidence, self.epochs.charters, is_anchored)
        if not is_anchored:
            self._anchors.append(anchor)
            self.time.proven(anchor.headers[-1])
        if executed.receipt.transaction != transaction.id:
            raise ProofError(
                f"nonce {transaction.body.nonce} was used by transaction {executed.receipt.transaction.hex()}, "
                f"not by {transaction.id.hex()}"
            )
        return Receipt(executed, reply.evidence)
