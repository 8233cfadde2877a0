"""Tells the members that this node is ready for a change that they have agreed on; it decides nothing (G2)."""

from dataclasses import dataclass, field

import trio

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import DutiesOwed
from p2pledger.execution import readiness
from p2pledger.execution.contract import Call
from p2pledger.execution.governance import Ready
from p2pledger.node.client_port.receipts import Receipts
from p2pledger.node.driver import Driver
from p2pledger.node.home.home import KeyElsewhere
from p2pledger.primitives.crypto import Ed25519Signer
from p2pledger.primitives.ids import AccountKey, Height, Millis, TransactionId
from p2pledger.rules import KNOWN

LOOK_S = 5.0
"""Notices end by time, too."""
SAY_AGAIN_MS = 30_000


@dataclass
class ReadyForChange:
    """One node's word on open proposals, also before it has its seat."""

    engine: Engine
    consensus: Ed25519Signer
    """Signs, too, where it is to get a seat."""
    driver: Driver
    receipts: Receipts
    _due_ms: dict[int, int] = field(default_factory=dict)
    """By proposal, when to say it again if the chain has not taken it."""

    async def run(self) -> None:
        """Until cancelled."""
        while True:
            if self.engine.is_at_tip and self.engine.admission.has_seat:
                self._speak()
            with trio.move_on_after(LOOK_S):
                await self.receipts.news()

    def _speak(self) -> None:
        now_ms = self.driver.now.monotonic_ms
        cosigners = () if self.engine.validator in self.engine.replica.validators else (self.consensus,)
        if any(isinstance(key, KeyElsewhere) for key in cosigners):
            return  # a signer signs votes only: until its seat has begun, the key stays at home
        words = {word.number: word for word in self._owed(tuple(AccountKey(key.public) for key in cosigners))}
        self._due_ms = {number: due for number, due in self._due_ms.items() if number in words}
        for number, word in words.items():
            if self._due_ms.get(number, now_ms) <= now_ms:
                self._due_ms[number] = now_ms + SAY_AGAIN_MS
                self.driver.post(DutiesOwed((word,), cosigners))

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
        return list(readiness.owed(executor.application, call, executor.state, max(KNOWN)))
