"""Allocate an account's nonces, even when several processes use the same key without coordinating.

The chain accepts each nonce once, in any order within a window. A client that has the key to itself uses every nonce.
One that shares it picks a random lane (every sixteenth number), and moves to another lane after each collision. It also
keeps close to the account's highest nonce, so that no client pushes another's transactions out of the window.
"""

import math
import secrets
from collections.abc import Awaitable, Callable
from contextlib import suppress

import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.links import Node
from p2pledger.client.nonce_proofs import NonceProofs, Verdict
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.health.wire.api import AccountReply, GetAccount
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Unavailable
from p2pledger.primitives.ids import Nonce

LANES = 16
"""The number of disjoint subsets (lanes) into which an account's nonces are split. More processes than that can share
a key, but some of their transactions then collide and are signed again.
"""
_SHARED_REACH = limits.NONCE_WINDOW // 4
"""How far above the account's highest nonce a client signs while the key is shared."""
_SHARED_S = 60.0
"""How long a key counts as shared after the last sign of another client."""
_CURRENT_S, _SHARED_CURRENT_S = 1.0, 0.05
"""How long the nodes' report of the next nonce counts as current."""
_PROBE_S = 1.0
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
        self, asker: Asker, heard_from: Callable[[Node], Awaitable[None]], timeout_s: float, lane: Lane | AllNonces
    ) -> None:
        """`heard_from` is called for each node that gives a first report, and may send it further requests."""
        self._asker = asker
        self._heard_from = heard_from
        self._timeout_s = timeout_s
        self._lane = lane
        self._shared_lane = lane if isinstance(lane, Lane) else Lane()
        self._shared_until = self._reported_at = -math.inf
        self._next: int | None = None
        self._after = 0
        """One more than the last nonce allocated here."""
        self._free = 1
        """One more than the highest nonce that is known to be used."""
        self._leases = 0
        self._released = trio.Event()
        self._lock, self._queue = trio.Lock(), trio.StrictFIFOLock()

    async def take(self) -> Nonce:
        """Allocate a nonce. Queries the nodes only on the first call and after `collided`."""
        async with self._lock:
            return self._allocate(self._lane.first_from(await self._start()))

    async def is_lost(self, transaction: Transaction) -> bool:
        """Return whether a transaction provably has not executed and never will. Waits `timeout_s` for its receipt."""
        return await NonceProofs(self._asker).fate([transaction], self._timeout_s) is Verdict.LOST

    async def catch_up(self) -> None:
        """Skip the nonces that other clients have passed since the last report, before a series of `take`."""
        async with self._lock:
            if self._next is not None and trio.current_time() - self._reported_at > _CURRENT_S and await self._lags():
                with suppress(Unavailable):  # Sending the transactions will report what is wrong with the nodes.
                    self._next = max(await self._reported(), self._after)

    async def lease(self, collisions: int) -> Nonce:
        """Allocate a nonce for a transaction that is sent at once, and has collided this often. Then call `release`.

        Unlike `take`, this keeps up with other clients of the key, and waits while too many leases are in flight.
        """
        async with self._queue:
            while self._leases and self._is_shared and self._after >= self._free + _SHARED_REACH:
                await self._released.wait()
            async with self._lock:
                start = await self._current_start()
                if self._is_shared:
                    spread = min(2 ** min(collisions, 8), _SHARED_REACH // LANES) if collisions > 1 else 1
                    number = self._shared_lane.first_from(start + LANES * secrets.randbelow(spread))
                else:
                    number = self._lane.first_from(start)
                self._leases += 1
                return self._allocate(number)

    def release(self, used: Nonce | None) -> None:
        """End a lease. `used` is its nonce if the transaction has a receipt."""
        self._leases -= 1
        self._free = max(self._free, (used or 0) + 1)
        self._released.set()
        self._released = trio.Event()

    def collided(self) -> None:
        """Note that a nonce from `take` was rejected: change lanes, and query the nodes before the next one."""
        self._next = None
        self._lane.leave()

    def lost(self) -> None:
        """Note that another client has taken or passed a leased nonce."""
        self._shared_until, self._reported_at = trio.current_time() + _SHARED_S, -math.inf
        self._shared_lane.leave()

    @property
    def _is_shared(self) -> bool:
        return trio.current_time() < self._shared_until

    def _allocate(self, number: int) -> Nonce:
        self._next = self._after = number + 1
        return Nonce(number)

    async def _start(self) -> int:
        """Return the lowest nonce that may be allocated."""
        if self._next is not None:
            return self._next
        told = await self._reported(self._heard_from)
        # Skip our own transactions in flight, unless a faulty node once sent us far too high a nonce.
        return self._after if told <= self._after < told + limits.NONCE_WINDOW // 2 else told

    async def _current_start(self) -> int:
        """Return `_start`, moved past what other clients have used meanwhile, and inside the window."""
        start = await self._start()
        is_beyond = start + LANES >= self._free + limits.NONCE_WINDOW
        age_s = trio.current_time() - self._reported_at
        if is_beyond or (age_s > _SHARED_CURRENT_S if self._is_shared else age_s > _CURRENT_S and await self._lags()):
            with suppress(Unavailable):  # Sending the transaction will report what is wrong with the nodes.
                told = await self._reported()
                if self._is_shared and told > start:
                    self._shared_until = trio.current_time() + _SHARED_S
                if start >= told + limits.NONCE_WINDOW:  # We have allocated a whole window that was never used.
                    return told
        return max(start, self._free)

    async def _lags(self) -> bool:
        """Tell whether the preferred node knows of nonces above ours. This is cheaper than a report."""
        self._reported_at = trio.current_time()
        with trio.move_on_after(_PROBE_S), suppress(*FAULTS):
            reply = await self._asker.ask_one(self._asker.nodes[0], GetAccount(_ID), AccountReply)
            return reply.next_nonce > self._after
        return False

    async def _reported(self, heard_from: Callable[[Node], Awaitable[None]] | None = None) -> int:
        """Ask f + 1 nodes for the next nonce, or 2f + 1 if they differ widely.

        A nonce that is too low only causes a retry. One beyond the window could neither execute nor be given up.
        """
        answers: list[int] = []
        objections, faulty_max = self._asker.objections(), self._asker.epochs.faulty_max
        async for node in self._asker.in_turn():
            try:
                answers.append((await self._asker.ask_one(node, GetAccount(_ID), AccountReply)).next_nonce)
                if heard_from is not None:
                    await heard_from(node)
            except FAULTS as error:
                objections.add(node, error)
            if len(answers) > faulty_max and (
                len(answers) > 2 * faulty_max or max(answers) - min(answers) < _SHARED_REACH
            ):
                break
        if not answers:
            raise Unavailable(f"no node reported the account's next nonce: {objections}")
        self._free = max(1, sorted(answers)[-1 - faulty_max] if len(answers) > 2 * faulty_max else max(answers))
        self._reported_at = trio.current_time()
        return self._free
