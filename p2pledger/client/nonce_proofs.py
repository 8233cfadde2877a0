"""Find out whether a transaction can still execute. Until it provably cannot, it must not be signed with a new nonce.

A receipt's proof does not cover the nonce, so a faulty node could execute our transaction and then claim that another
one had used its nonce. Two things are accepted as proof: the signed body of that other transaction together with its
proven receipt, or the same answer from f + 1 nodes. A client that lists fewer nodes looks up the other validators.
"""

from collections import Counter
from collections.abc import AsyncGenerator, Sequence
from contextlib import aclosing, suppress
from enum import Enum
from functools import partial
from typing import TypeAlias

from p2pledger.chain.receipt import ChainReceipt
from p2pledger.chain.transaction import Body, Transaction
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.client.validator_addresses import unlisted_validators
from p2pledger.consensus.anchor import check_receipt
from p2pledger.network.ledger_api import (
    AccountReply,
    AwaitReceipt,
    Failure,
    GetAccount,
    GetNonceUse,
    NonceUseReply,
    ReceiptReply,
)
from p2pledger.network.status_api import GetStatus, StatusReply
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import Code, ProofError
from p2pledger.primitives.ids import Height, Millis

_WITHOUT_NONCE_USE = ("0.1.", "0.2.", "0.3.")
"""The releases that would end the session on `GetNonceUse`, and with it the client's other requests."""
_NO_RECEIPT = "no receipt"
"""What those releases say when a wait for a receipt times out."""
_DURABLE_MS = 500
"""They show a receipt only once its block is on disk, but the window as soon as the block has executed."""
_PROOF_MS = 5_000


class Verdict(Enum):
    """What is known about transactions that have no receipt."""

    OPEN = "they may still execute, or the nodes cannot prove otherwise"
    LOST = "they have not executed, and never will"


Fate: TypeAlias = Transaction | Verdict
"""A verdict, or the transaction that a node reports as executed. Only its receipt proves that."""


class NonceProofs:
    """Judges the transactions of one account."""

    def __init__(self, asker: Asker) -> None:
        self._asker = asker
        self._knows_request = set[Node]()
        self._unlisted: list[Node] = []
        is_founder = any(card.account == asker.account for card in asker.founding.genesis.cards)
        self._registered: Height | None = Height(0) if is_founder else None
        """A height at which the account is proven to exist."""

    def note_success(self, receipt: ChainReceipt) -> None:
        """Note a proven successful receipt of this account."""
        if self._registered is None:
            self._registered = receipt.height

    async def fate(self, attempts: Sequence[Transaction], wait_s: float = 0.0) -> Fate:
        """Return what became of transactions that all have one nonce. The first node waits `wait_s` for its use."""
        body = attempts[0].body
        if (body.chain, body.sender) != (self._asker.founding.chain, self._asker.account):
            return Verdict.OPEN
        votes, needed = Counter[Verdict](), self._asker.epochs.faulty_max + 1
        async with aclosing(self._witnesses(votes)) as nodes:
            async for node in nodes:
                with suppress(*FAULTS):
                    use = await self._use(node, body, 0 if votes else int(wait_s * 1000))
                    if own := [one for one in attempts if one.id == use.transaction]:
                        return own[0]
                    if use.body is not None and await self._is_proven_rival(node, use.body, attempts):
                        return Verdict.LOST
                    verdict = _reported_verdict(use, attempts)
                    votes[verdict] += 1
                    if votes[verdict] == needed:
                        return verdict
        return Verdict.OPEN

    async def _witnesses(self, votes: Counter[Verdict]) -> AsyncGenerator[Node]:
        """Yield the listed nodes, and then the other validators if a claim of loss still needs confirming."""
        async for node in self._asker.in_turn():
            yield node
        if votes[Verdict.LOST]:
            self._unlisted = self._unlisted or await unlisted_validators(self._asker)
            for node in self._unlisted:
                yield node
            self._unlisted = []  # They did not suffice, so look their addresses up again next time.

    async def _use(self, node: Node, body: Body, wait_ms: int) -> NonceUseReply:
        """Ask one node, with the requests that its release knows."""
        if node not in self._knows_request:
            if (await self._asker.ask_one(node, GetStatus(0), StatusReply)).version.startswith(_WITHOUT_NONCE_USE):
                return await self._use_at_earlier_release(node, body, wait_ms)
            self._knows_request.add(node)
        return await self._asker.ask_one(node, GetNonceUse(0, body.nonce, wait_ms), NonceUseReply)

    async def _use_at_earlier_release(self, node: Node, body: Body, wait_ms: int) -> NonceUseReply:
        """Ask for the window first, and then for the receipt. A node that has archived it answers E_NOT_FOUND."""
        next_nonce = (await self._asker.ask_one(node, GetAccount(0), AccountReply)).next_nonce
        is_passed = body.nonce + limits.NONCE_WINDOW < next_nonce
        question = AwaitReceipt(0, body.sender, body.nonce, False, max(wait_ms, _DURABLE_MS if is_passed else 0))
        reply = await self._asker.ask_once(node, question)
        if isinstance(reply, ReceiptReply) and reply.executed.receipt.code != Code.E_NONCE:
            return NonceUseReply(0, reply.executed.receipt.transaction, None, False, Millis(0), Millis(0))
        # E_BUSY alone could also mean that the node has not looked.
        is_unused = isinstance(reply, ReceiptReply) or (isinstance(reply, Failure) and _NO_RECEIPT in reply.detail)
        return NonceUseReply(0, None, None, not (is_passed and is_unused), Millis(0), Millis(0))

    async def _is_proven_rival(self, node: Node, data: bytes, attempts: Sequence[Transaction]) -> bool:
        """Tell whether `data` is the body of another transaction that has used up the nonce. Raises ProofError."""
        rival, own = decode(Body, data, limits.TRANSACTION_BYTES_MAX), attempts[0].body
        is_same_nonce = (rival.chain, rival.sender, rival.nonce) == (own.chain, own.sender, own.nonce)
        if not is_same_nonce or any(one.id == sha256(data) for one in attempts):
            raise ProofError(f"the node sent a transaction that does not compete for nonce {own.nonce}")
        reply = await self._asker.ask_one(node, AwaitReceipt(0, own.sender, own.nonce, True, _PROOF_MS), ReceiptReply)
        if reply.evidence is None:
            raise ProofError(f"the node sent the receipt of nonce {own.nonce} without its proof")
        executed = await self._asker.checked(node, partial(check_receipt, reply.evidence, self._asker.epochs.charters))
        if executed.receipt.transaction != sha256(data):
            raise ProofError(f"the receipt of nonce {own.nonce} is not that of the transaction which the node sent")
        return self._has_used_nonce(executed.receipt, own.nonce)

    def _has_used_nonce(self, receipt: ChainReceipt, nonce: int) -> bool:
        """Tell whether a receipt shows that its nonce is used up. A sender without an account fails without that."""
        if receipt.code == Code.OK or receipt.code >= Code.E_CONTRACT:
            return True
        had_account = nonce > limits.NONCE_WINDOW or (
            self._registered is not None and receipt.height > self._registered
        )
        return had_account and receipt.code != Code.E_NONCE


def _reported_verdict(use: NonceUseReply, attempts: Sequence[Transaction]) -> Verdict:
    """Return what follows from one node's reply if that node is honest, given that it names none of `attempts`."""
    if use.transaction is not None:
        return Verdict.LOST
    expiries = [one.body.expires_ms for one in attempts]
    if use.is_open:
        return Verdict.LOST if use.time_ms > max(expiries) else Verdict.OPEN
    would_have_receipt = not use.archived_ms or use.archived_ms < min(expiries) - limits.EXPIRY_AHEAD_MS_MAX
    return Verdict.LOST if would_have_receipt else Verdict.OPEN
