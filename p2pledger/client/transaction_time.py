"""What time it is for a transaction: the later one of the client's own clock and the newest proven block.

After the clocks of all members were ahead, the chain's time is beyond every clock for as long (P3). A transaction that
goes by a clock alone would have expired before it was sent.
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
from p2pledger.network.api import BlockReply, GetBlock
from p2pledger.network.status_api import GetStatus, StatusReply
from p2pledger.primitives.errors import ProofError

_ID = 0
"""Of a request, until the connection sets it."""


class ChainTime:
    """Hears of blocks with every proof that the client gets; else it asks the nodes."""

    def __init__(self, asker: Asker, now_s: Callable[[], float]) -> None:
        self._asker = asker
        self.now_s = now_s
        self._proven_ms = 0
        self._is_doubted = False
        self._lock = trio.Lock()

    def now_ms(self) -> int:
        """As far as is known."""
        return max(int(self.now_s() * 1000), self._proven_ms)

    def proven(self, header: Header) -> None:
        """This block is final."""
        self._proven_ms = max(self._proven_ms, header.time_ms)

    async def ask_again(self) -> None:
        """A transaction is said to have expired: f + 1 nodes are asked, of which one is honest."""
        self._is_doubted = True
        async with self._lock:  # others with the same doubt wait for the answer
            if self._is_doubted:
                await self._ask_enough()
                self._is_doubted = False

    async def _ask_enough(self) -> None:
        answers = 0
        for node in self._asker.nodes:
            with suppress(*FAULTS):
                await self.ask(node)
                answers += 1
            if answers > self._asker.epochs.faulty_max:
                return

    async def ask(self, node: Node) -> None:
        """Believe a node whose last block is later than our clock can be wrong, if it proves that.

        Raises what is wrong with it.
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
