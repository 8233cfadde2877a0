"""The time used to set a transaction's expiry: the later of the local clock and the newest proven block time.

Block time never goes back (protocol.md, P3). If the members' clocks were once ahead, the chain's time stays ahead until
real time catches up. A transaction dated by the local clock alone could then expire before it is sent.
"""

from collections.abc import Callable
from contextlib import suppress
from functools import partial

import trio

from p2pledger.chain.block import Header
from p2pledger.client.links import Node
from p2pledger.client.requests import FAULTS, Asker
from p2pledger.client.verify import check_final
from p2pledger.consensus.anchor import Anchor
from p2pledger.health.wire.api import BlockReply, GetBlock
from p2pledger.network.status_api import GetStatus, StatusReply
from p2pledger.primitives.errors import ProofError

_ID = 0
"""A placeholder request id. The connection assigns the real one."""


class ChainTime:
    """The client's estimate of the chain's time, updated from receipt proofs or by asking the nodes."""

    def __init__(self, asker: Asker, now_s: Callable[[], float]) -> None:
        self._asker = asker
        self.now_s = now_s
        self._proven_ms = 0
        self._is_doubted = False
        self._lock = trio.Lock()

    def now_ms(self) -> int:
        """Return the later of the local time and the newest proven block time."""
        return max(int(self.now_s() * 1000), self._proven_ms)

    def proven(self, header: Header) -> None:
        """Record the time of a block that is proven to be final."""
        self._proven_ms = max(self._proven_ms, header.time_ms)

    async def ask_again(self) -> None:
        """Ask f + 1 nodes for the chain's time, after a transaction was rejected as expired."""
        self._is_doubted = True
        async with self._lock:  # concurrent callers wait for the same answer
            if self._is_doubted:
                await self._ask_enough()
                self._is_doubted = False

    async def _ask_enough(self) -> None:
        answers = 0
        async for node in self._asker.in_turn():
            with suppress(*FAULTS):
                await self.ask(node)
                answers += 1
            if answers > self._asker.epochs.faulty_max:
                return

    async def ask(self, node: Node) -> None:
        """Adopt a node's block time if it is ahead of ours by more than the allowed drift and the node proves it.

        Raises one of `FAULTS` if the node fails.
        """
        told = await self._asker.ask_one(node, GetStatus(_ID), StatusReply)
        charters = self._asker.epochs.charters
        if told.block_time_ms <= self.now_ms() + charters.newest.parameters.drift_ms:
            return
        block = await self._asker.ask_one(node, GetBlock(_ID, told.height), BlockReply)
        if block.certificate is None:
            raise ProofError(f"{node} shows block {told.height} without its certificate")
        anchor = Anchor((block.header,), block.certificate)
        self.proven(await self._asker.checked(node, partial(check_final, anchor, charters)))
