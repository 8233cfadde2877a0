"""Send a workload's transactions in stages. A stage begins once every transaction of the one before has succeeded."""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from p2pledger.primitives.codec import Record
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import Code
from p2pledger.sim.history import History
from p2pledger.sim.notation import code_name

if TYPE_CHECKING:
    from p2pledger.sim.world import World

_AGAIN_EVERY = 25
"""The number of rounds after which the transactions that have not succeeded are signed again."""
_PASSING = (None, Code.E_BUSY, Code.E_TX_EXPIRED)


@dataclass(frozen=True, slots=True)
class Send:
    """A transaction that the chain has no reason to refuse. A denied request is a successful transaction too."""

    key: SigningKey
    operation: Record
    cosigners: Sequence[SigningKey] = ()


@dataclass(slots=True)
class Stages:
    """The progress through a series of stages. An empty stage waits for the next round."""

    coming: Iterator[Sequence[Send]]
    is_finished: bool = False
    _waiting: Sequence[Send] = field(default=(), init=False)
    _rounds: int = field(default=0, init=False)

    def advance(self, world: "World", nodes: Sequence[int]) -> None:
        """Go on for one round. A stage's transactions are spread over these nodes."""
        self._waiting = self._unsuccessful(world.history)
        if not self._waiting:
            stage = next(self.coming, None)
            self._waiting, self._rounds, self.is_finished = stage or (), 0, stage is None
        if self._rounds % _AGAIN_EVERY == 0:
            for place, one in enumerate(self._waiting):
                world.submit_signed(nodes[place % len(nodes)], one.key, [one.operation], one.cosigners)
        self._rounds += 1

    def check(self, history: History) -> None:
        """Raise AssertionError if the current stage is stuck because the chain refuses one of its transactions."""
        stuck = {(one.key.public, one.operation) for one in self._unsuccessful(history)}
        for request in history:
            if request.code not in _PASSING and (request.sender, *request.operations) in stuck:
                raise AssertionError(f"a valid operation was refused with {code_name(request.code or 0)}")

    def _unsuccessful(self, history: History) -> list[Send]:
        done = {(one.sender, *one.operations) for one in history if one.is_ok} if self._waiting else ()
        return [one for one in self._waiting if (one.key.public, one.operation) not in done]
