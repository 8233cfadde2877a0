"""Announce on the chain that this node is ready for a change that the members have voted for (G2).

`execution/readiness.py` decides which announcements are due. This has nothing to do with /readyz.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

import trio

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import DutiesDue
from p2pledger.execution import readiness
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import Ready
from p2pledger.execution.plain import PlainApplication, StartChain
from p2pledger.home.home import RemoteConsensusKey
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.driver import Driver
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId

LOOK_S = 5.0
"""How often to check for due announcements when no block arrives, because a proposal's notice period can end between
blocks.
"""
SAY_AGAIN_MS = 30_000
ASK_AGAIN_MS = 1_000


@dataclass
class ReadyForChange:
    """The task that submits `Ready` for open proposals, even before this node has joined the validator set."""

    engine: Engine
    consensus: Ed25519Signer
    """The node's consensus key, which cosigns the announcement if it is about to join the validator set."""
    driver: Driver
    receipts: Receipts
    rules_known: int
    """The newest protocol version that this node can execute."""
    allows: Callable[[int], Awaitable[bool]] | None = None
    """Returns whether the application agrees to a proposal's change now, for reasons that the chain cannot see."""
    _due_ms: dict[int, int] = field(default_factory=dict)
    """By proposal number, when to submit again if the chain has not recorded the announcement."""
    _start_ms: int = 0
    """When to submit `StartChain` again if the chain is still empty."""

    async def run(self) -> None:
        """Announce on the chain that this node is ready for a proposed change, whenever that is due, until
        cancelled.
        """
        while True:
            if self.engine.is_at_tip and self.engine.admission.has_seat:
                await self._announce()
                self._start_chain()
            with trio.move_on_after(LOOK_S):
                await self.receipts.news()

    def _start_chain(self) -> None:
        """Give an empty chain its first block. The health application does that with its own first duties."""
        executor, now_ms = self.engine.executor, self.driver.now.monotonic_ms
        if not executor.executed and isinstance(executor.application, PlainApplication) and self._start_ms <= now_ms:
            self._start_ms = now_ms + SAY_AGAIN_MS
            self.driver.post(DutiesDue((StartChain(),), ()))

    async def _announce(self) -> None:
        now_ms = self.driver.now.monotonic_ms
        cosigners = () if self.engine.validator in self.engine.replica.validators else (self.consensus,)
        if any(isinstance(key, RemoteConsensusKey) for key in cosigners):
            return  # a remote signer only signs votes, so a new validator's key must stay local until it has joined
        announcements = {
            announcement.number: announcement
            for announcement in self._owed(tuple(AccountKey(key.public) for key in cosigners))
        }
        self._due_ms = {number: due for number, due in self._due_ms.items() if number in announcements}
        for number, announcement in announcements.items():
            if self._due_ms.get(number, now_ms) > now_ms:
                continue
            if self.allows is None or await self.allows(number):
                self._due_ms[number] = now_ms + SAY_AGAIN_MS
                self.driver.post(DutiesDue((announcement,), cosigners))
            else:
                self._due_ms[number] = now_ms + ASK_AGAIN_MS

    def _owed(self, cosigners: tuple[AccountKey, ...]) -> list[Ready]:
        engine, executor = self.engine, self.engine.executor
        drift_ms = engine.replica.parameters.drift_ms
        time_ms = max(executor.last.time_ms, self.driver.now.wall_ms - drift_ms)
        call = Call(
            engine.chain,
            Height(executor.executed + 1),
            Millis(time_ms),
            TransactionId(bytes(32)),
            AccountKey(engine.me),
            cosigners,
        )
        return list(readiness.owed(executor.application, call, executor.state, self.rules_known))
