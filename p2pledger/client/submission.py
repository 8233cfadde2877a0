"""Sign and submit one account's transactions, and wait for their receipts.

`submit` accepts only proven receipts. If a node times out, disconnects or sends an invalid proof, the same bytes are
sent through f + 1 other nodes, at least one of which is honest. The nonce ensures that they execute at most once, and
operations get a new nonce only when their transaction provably cannot execute (`nonce_proofs`).
`submit_all` sends hundreds of transactions per request, and trusts the node's results unless proofs are requested. In
both cases, one node's rejection is checked with other nodes (see `NodeErrors`).
"""

import secrets
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import Protocol, TypeAlias

import trio

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction, parse, parse_all, sign
from p2pledger.client.bulk import BulkSubmission, UnprovenOutcome, UnprovenResult, requests
from p2pledger.client.commit_tracing import trace_commits
from p2pledger.client.epochs import Epochs
from p2pledger.client.links import Links, Node
from p2pledger.client.nonce_proofs import NonceProofs, Verdict
from p2pledger.client.nonces import AllNonces, Lane, NonceAllocator
from p2pledger.client.requests import FAULTS, Asker, NodeErrors
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.client.transaction_time import ChainTime
from p2pledger.consensus.anchor import Anchor, ReceiptEvidence, check_receipt
from p2pledger.health.deployed.calls import ContractCall
from p2pledger.health.wire.api import Accepted, AccountReply, AwaitReceipt, GetAccount, ReceiptReply, Submit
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
_RIVAL_S = 1.0
"""How long a node waits for the transaction that holds our nonce, before we send ours again."""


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


class Attempts(Protocol):
    """The record of what has been signed for one submission. Whoever stores it can resume the submission safely."""

    signed: Sequence[bytes]
    """The transactions that may have executed, oldest first. They all have one nonce, so at most one executes."""

    async def replace(self, signed: Sequence[bytes]) -> None:
        """Store transactions before they are sent. If somebody else has changed the record, adopt theirs instead."""


class _UnstoredAttempts:
    signed: Sequence[bytes] = ()

    async def replace(self, signed: Sequence[bytes]) -> None:
        self.signed = signed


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
        self._numbers = NonceAllocator(self, self.time.ask, self._patience.silence_s, numbers)
        self._proofs = NonceProofs(self)
        self._anchors: deque[Anchor] = deque(maxlen=_ANCHORS_MAX)
        """Recently verified anchors. A block's receipts share one anchor, and checking its signatures is slow."""
        self._in_flight = trio.Semaphore(numbers.width)

    async def submit(self, *operations: Record, cosigners: Sequence[SigningKey] = ()) -> Receipt:
        """Sign and submit a transaction, and return its proven receipt.

        Any number of clients can share a key. If another has provably used the nonce, the transaction is signed again.

        Raises Refused(code) if the transaction executed and failed, Rejected(code) if the nodes did not accept it, and
        Unavailable if no receipt was proven in time. After Unavailable, it may still execute until it expires.
        """
        receipt = await self.submit_once(_UnstoredAttempts(), *operations, cosigners=cosigners)
        if receipt.code != Code.OK:
            raise refusal_of(receipt.code)
        return receipt

    async def submit_once(
        self, attempts: Attempts, *operations: Record, cosigners: Sequence[SigningKey] = ()
    ) -> Receipt:
        """Begin or resume a submission, and return its proven receipt, even if it failed. Raises like `send`.

        However often this is called with the same stored `attempts`, the operations execute at most once.
        """
        deadline, collisions = trio.current_time() + self._patience.total_s, 0
        # Built-in operations can see their cosigners, so only a random expiry tells equal ones apart.
        early_ms = secrets.randbelow(1 + int(self._patience.expiry_s * 100))
        sign_with = partial(self._signed, operations=operations, cosigners=cosigners, early_ms=early_ms)
        async with self._in_flight:
            receipt = await self._send_until_decided(attempts, sign_with, deadline) if attempts.signed else None
            while receipt is None:
                if collisions and trio.current_time() >= deadline:
                    raise Unavailable(
                        f"other clients of this key took {collisions} nonces first; nothing was executed, so try again"
                    )
                nonce = await self._numbers.lease(collisions)
                try:
                    await attempts.replace([data := sign_with(nonce)])
                    receipt = await self._send_until_decided(attempts, sign_with, deadline)
                finally:
                    self._numbers.release(nonce if receipt is not None and data in attempts.signed else None)
                collisions += 1
        if receipt.code == Code.OK:
            self._proofs.note_success(receipt.executed.receipt)
        return receipt

    async def look_up(self, signed: Sequence[bytes]) -> Receipt | Verdict:
        """Return the proven receipt of one of `Attempts.signed`, or else a verdict. Nothing is submitted.

        Raises one of `FAULTS` if no node answers.
        """
        attempts = parse_all(list(signed))
        fate = await self._proofs.fate(attempts)
        if isinstance(fate, Verdict):
            if fate is Verdict.OPEN:
                await self.ask_unverified(GetAccount(_ID), AccountReply)  # An outage is not an open transaction.
            return fate
        question = AwaitReceipt(_ID, fate.body.sender, fate.body.nonce, True, int(self._patience.silence_s * 1000))
        receipt = await self.ask(question, ReceiptReply, lambda reply: self._verified(reply, fate))
        return Verdict.OPEN if receipt.code == Code.E_NONCE else receipt

    async def sign(self, *operations: Record, cosigners: Sequence[SigningKey] = ()) -> bytes:
        """Return a transaction signed with the next nonce, without submitting it."""
        return self._signed(await self.next_nonce(), operations, cosigners)

    def sponsor(self, newcomer: SigningKey, operation: Record) -> bytes:
        """Return a new account's first transaction, cosigned by this account, without submitting it."""
        return sign(self.founding.chain, newcomer, Nonce(1), self.expiry(), [operation], [self._account])

    def _signed(
        self, nonce: Nonce, operations: Sequence[Record], cosigners: Sequence[SigningKey], early_ms: int = 0
    ) -> bytes:
        """Sign a transaction that expires `early_ms` sooner than usual.

        Two clients of one key could sign equal calls with one nonce in one millisecond. That would be one transaction,
        which executes once and gives both a receipt. So each call gets a random cosigner, which contracts cannot see.
        """
        if any(isinstance(one, ContractCall) for one in operations):
            cosigners = [*cosigners, SigningKey(secrets.token_bytes(32))]
        return sign(self.founding.chain, self._account, nonce, Millis(self.expiry() - early_ms), operations, cosigners)

    async def _send_until_decided(
        self, attempts: Attempts, sign_with: Callable[[Nonce], bytes], deadline: float
    ) -> Receipt | None:
        """Send the newest attempt until one of them has a receipt. Return None if provably none of them ever will."""
        data, wait_s = attempts.signed[-1], self._patience.busy_first_s
        body = parse(data).body
        if (body.chain, body.sender) != (self.founding.chain, self.account):
            # Only that key can learn the outcome. The same nonce under our key would be a second transaction.
            raise Unavailable(
                f"the transaction was signed with another key ({body.sender.hex()}) or before a chain recovery, so its "
                "outcome is unknown; connect with that key, or check in the contract's rows whether it has executed"
            )
        while True:
            try:
                if (receipt := await self.send(data)).code != Code.E_NONCE:
                    return receipt
                # This receipt is not final: a late replay of an executed transaction gets it too.
                self._links.pass_over(self._links.preferred)
                raise Rejected(Code.E_NONCE, "its nonce was outside the window when it was ordered")
            except Rejected as error:
                rejection, sent = error, parse(data)
            if rejection.code is Code.E_NONCE:
                self._numbers.lost()
                fate = await self._proofs.fate(
                    parse_all(list(attempts.signed)), min(_RIVAL_S, self._patience.silence_s / 2)
                )
                if fate is Verdict.LOST:
                    return None
                data = attempts.signed[-1] if isinstance(fate, Verdict) else fate.data
            elif rejection.code is Code.E_TX_EXPIRED and await self._is_over(sent.body.expires_ms):
                # Signing again with the same nonce is always safe, because a nonce executes only once.
                await attempts.replace([*attempts.signed, sign_with(sent.body.nonce)])
                data = attempts.signed[-1]
            else:
                raise rejection
            if trio.current_time() >= deadline:
                raise _undecided(sent, rejection)
            await trio.sleep(wait_s)
            wait_s = min(2 * wait_s, self._patience.busy_most_s)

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

        await self._numbers.catch_up()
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
            match await self._proofs.fate([signed[at]], self._patience.silence_s / 2):
                case Verdict.LOST:
                    lost.append(at)
                case Verdict.OPEN:
                    settle(at, _undecided(signed[at], outrun[at]))
                case _:
                    settle(at, await self._proven(self.nodes[0], signed[at]))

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
        if (used_by := reply.executed.receipt.transaction) != transaction.id:
            raise Rejected(Code.E_NONCE, f"nonce {transaction.body.nonce} was used by transaction {used_by.hex()}")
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


def _undecided(transaction: Transaction, rejection: Rejected) -> Unavailable:
    return Unavailable(
        f"the outcome of transaction {transaction.id.hex()} is unknown: a node rejects it ({rejection}), but it is not "
        "proven that it has not executed and never will. Check that this client can reach other members' nodes too"
    )
