"""A whole application and its workload: members move tokens between eight counters.

The simulator, the benchmark, the chaos runner and real nodes all run this file unchanged
(docs/research/own-ledger.md).
"""

from random import Random
from typing import Annotated

from msgspec import Meta

from p2pledger.chain.genesis import VerifiedGenesis
from p2pledger.execution.contract import Call, Outcome
from p2pledger.execution.plain import PlainApplication
from p2pledger.primitives.codec import Record
from p2pledger.primitives.errors import Code, Refused
from p2pledger.sim import Workload
from p2pledger.state.view import StateView, Writes

COUNTERS = 8
TOKENS = 1_000_000
Counter = Annotated[int, Meta(ge=0, lt=COUNTERS)]


class Move(Record, frozen=True, tag=1):
    """Move tokens from one counter to another."""

    source: Counter
    target: Counter
    tokens: Annotated[int, Meta(ge=1)]


def key(counter: int) -> bytes:
    return b"counter %d" % counter


def balance(counter: int, state: StateView) -> int:
    return int(state.get(key(counter)) or 0)


def move(operation: Move, call: Call, state: StateView) -> Outcome:
    left = balance(operation.source, state) - operation.tokens
    if left < 0 or operation.source == operation.target:
        raise Refused(Code.E_STATE)
    received = balance(operation.target, state) + operation.tokens
    return Outcome({key(operation.source): b"%d" % left, key(operation.target): b"%d" % received})


class Counters(PlainApplication):
    def __init__(self) -> None:
        super().__init__("counters 1", {Move: move})

    def initial_writes(self, founding: VerifiedGenesis) -> Writes:
        return {key(counter): b"%d" % TOKENS for counter in range(COUNTERS)}


class Moves(Workload):
    def __init__(self) -> None:
        super().__init__(Counters())

    def operations(self, random: Random, round_: int) -> list[Record]:
        source, target = random.sample(range(COUNTERS), 2)
        return [Move(source, target, random.randint(1, 10))]

    def check(self, state: StateView) -> None:
        total = sum(balance(counter, state) for counter in range(COUNTERS))
        assert total == COUNTERS * TOKENS, f"the counters hold {total} tokens"
