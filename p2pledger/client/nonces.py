"""The nonces of an account, as one of perhaps several programs that use its key at the same time.

The chain takes each number once, in any order within a window. So programs that share a key, and nothing else, count
in steps: each takes the numbers of a lane of its own, chosen at random. Whoever meets another one there takes another.
"""

import secrets
from collections.abc import Awaitable, Callable

import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.network.api import AccountReply, AwaitReceipt, GetAccount, ReceiptReply
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Nonce

LANES = 16
"""So many programs fit beside each other, each with a sixteenth of the window under way."""
_ID = 0
"""Of a request, until the connection sets it."""


class Lane:
    """Every sixteenth number; one for all accounts that a program uses."""

    width = limits.NONCE_WINDOW // LANES - 1
    """Transactions of one account that may be under way; beyond it their numbers would leave the window."""

    def __init__(self) -> None:
        self._place = secrets.randbelow(LANES)

    def first_from(self, number: int) -> int:
        """The lowest number of the lane that is not below this one."""
        return number + (self._place - number) % LANES

    def leave(self) -> None:
        """Somebody else is in it: take another one."""
        self._place = (self._place + 1 + secrets.randbelow(LANES - 1)) % LANES


class AllNumbers:
    """For an account that is used here alone, or seldom elsewhere."""

    width = limits.NONCE_WINDOW - 1

    def first_from(self, number: int) -> int:
        return number

    def leave(self) -> None:
        """There is no other place."""


class Numbers:
    """Which number a transaction gets, and whether somebody else has taken it for good."""

    def __init__(
        self,
        asker: Asker,
        heard_from: Callable[[Node], Awaitable[None]],
        timeout_s: float,
        lane: Lane | AllNumbers,
    ) -> None:
        """`heard_from` is told of each node that has answered, and may ask it for more."""
        self._asker = asker
        self._heard_from = heard_from
        self._timeout_s = timeout_s
        self._lane = lane
        self._next: int | None = None
        self._after = 0
        """The number after the last one that was taken here."""
        self._lock = trio.Lock()

    async def take(self) -> Nonce:
        """A number that was not taken here; the first time, and after a collision, the nodes are asked."""
        async with self._lock:
            if self._next is None:
                told = max(1, *await self._told())
                # Our own are still under way; but who was told too high a number must come down again.
                self._next = self._after if told <= self._after < told + limits.NONCE_WINDOW // 2 else told
            number = self._lane.first_from(self._next)
            self._next = self._after = number + 1
        return Nonce(number)

    def collided(self) -> None:
        """The account is in use elsewhere: ask anew next time, and keep out of the way."""
        self._next = None
        self._lane.leave()

    async def _told(self) -> list[int]:
        """The next number as f + 1 nodes say, of which one is honest: too low a one collides, and is taken anew."""
        answers: list[int] = []
        objections = self._asker.objections()
        for node in self._asker.nodes:
            try:
                answers.append((await self._asker.ask_one(node, GetAccount(_ID), AccountReply)).next_nonce)
                await self._heard_from(node)
            except FAULTS as error:
                objections.add(node, error)
            if len(answers) > self._asker.epochs.faulty_max:
                break
        if not answers:
            raise Unavailable(f"no node tells our next nonce: {objections}")
        return answers

    async def is_lost(self, transaction: Transaction) -> bool:
        """Whether the chain can never execute this transaction, because its number is used or forgotten.

        As f + 1 nodes say, or all where fewer are named. False also where they do not know in time: then it may still
        execute.
        """
        body = transaction.body
        try:
            told = await self._told()
            is_enough = len(told) >= min(self._asker.epochs.faulty_max + 1, len(self._asker.nodes))
            if is_enough and body.nonce + limits.NONCE_WINDOW < min(told):
                return True
            question = AwaitReceipt(_ID, body.sender, body.nonce, False, int(self._timeout_s * 1000))
            used_by = await self._asker.alike(question, ReceiptReply, lambda reply: reply.executed.receipt.transaction)
        except FAULTS:
            return False
        return used_by != transaction.id
