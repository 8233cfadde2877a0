"""Allocate an account's nonces, even when several processes use the same key without coordinating.

The chain accepts each nonce once, in any order within a window. Each process therefore picks a random lane (every
sixteenth number) and takes its nonces from that lane. After a collision it moves to another lane.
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
"""The number of disjoint subsets (lanes) into which an account's nonces are split, and so the number of processes that
can share a key. Each process can have a sixteenth of the nonce window in flight.
"""
_ID = 0
"""A placeholder request id. The connection assigns the real one."""


class Lane:
    """The subset of nonces, every sixteenth number, from which one process draws the nonces of all its accounts."""

    width = limits.NONCE_WINDOW // LANES - 1
    """How many of one account's transactions this process may have in flight without exceeding the nonce window."""

    def __init__(self) -> None:
        self._place, self._is_pinned = secrets.randbelow(LANES), False

    def pin(self, place: int | None) -> None:
        """Stay on a place that is reserved for this process, whatever collides with it. None ends that."""
        self._place, self._is_pinned = self._place if place is None else place, place is not None

    def first_from(self, number: int) -> int:
        """Return the lowest nonce in this lane that is at least `number`."""
        return number + (self._place - number) % LANES

    def leave(self) -> None:
        """Switch to another random subset of the nonces, because another process is using the current subset."""
        if not self._is_pinned:
            self._place = (self._place + 1 + secrets.randbelow(LANES - 1)) % LANES


class AllNonces:
    """A replacement for `Lane` that uses every nonce, for an account that other processes rarely or never use."""

    width = limits.NONCE_WINDOW - 1

    def first_from(self, number: int) -> int:
        return number

    def leave(self) -> None:
        """Do nothing, because there is no other lane."""


class NonceAllocator:
    """The nonce allocator of one account."""

    def __init__(
        self,
        asker: Asker,
        heard_from: Callable[[Node], Awaitable[None]],
        timeout_s: float,
        lane: Lane | AllNonces,
    ) -> None:
        """`heard_from` is called for each node that replies, and may send it further requests."""
        self._asker = asker
        self._heard_from = heard_from
        self._timeout_s = timeout_s
        self._lane = lane
        self._next: int | None = None
        self._after = 0
        """One more than the last nonce allocated here."""
        self._lock = trio.Lock()

    async def take(self) -> Nonce:
        """Allocate a nonce. Queries the nodes on the first call and after a collision."""
        async with self._lock:
            if self._next is None:
                told = max(1, *await self._reported())
                # Skip our own transactions in flight, unless a faulty node once sent us far too high a nonce.
                self._next = self._after if told <= self._after < told + limits.NONCE_WINDOW // 2 else told
            number = self._lane.first_from(self._next)
            self._next = self._after = number + 1
        return Nonce(number)

    def collided(self) -> None:
        """Note that another process uses this account.

        The allocator switches to another subset of the nonces, and queries the nodes before it allocates the next
        nonce.
        """
        self._next = None
        self._lane.leave()

    async def _reported(self) -> list[int]:
        """Ask f + 1 nodes, at least one of them honest, for the next nonce. One that is too low only causes a retry."""
        answers: list[int] = []
        objections = self._asker.objections()
        async for node in self._asker.in_turn():
            try:
                answers.append((await self._asker.ask_one(node, GetAccount(_ID), AccountReply)).next_nonce)
                await self._heard_from(node)
            except FAULTS as error:
                objections.add(node, error)
            if len(answers) > self._asker.epochs.faulty_max:
                break
        if not answers:
            raise Unavailable(f"no node reported the account's next nonce: {objections}")
        return answers

    async def is_lost(self, transaction: Transaction) -> bool:
        """Return whether a transaction can never execute, because its nonce is used up or is outside the nonce window.

        f + 1 nodes (or all, if there are fewer) must agree. If they do not reply in time, the result is False, because
        the transaction may still execute.
        """
        body = transaction.body
        try:
            told = await self._reported()
            is_enough = len(told) >= min(self._asker.epochs.faulty_max + 1, len(self._asker.nodes))
            if is_enough and body.nonce + limits.NONCE_WINDOW < min(told):
                return True
            question = AwaitReceipt(_ID, body.sender, body.nonce, False, int(self._timeout_s * 1000))
            used_by = await self._asker.ask_agreed(
                question, ReceiptReply, lambda reply: reply.executed.receipt.transaction
            )
        except FAULTS:
            return False
        return used_by != transaction.id
