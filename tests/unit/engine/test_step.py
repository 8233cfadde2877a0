"""Batches keep step with blocks: when a backup seals, and what the primary waits for."""

from collections import deque
from collections.abc import Callable

import pytest

from p2pledger.chain.genesis import Parameters
from p2pledger.chain.transaction import parse, sign
from p2pledger.consensus.messages import Commit, Signed, statement
from p2pledger.engine import events as on
from p2pledger.engine.engine import Engine
from p2pledger.engine.executor import genesis_flush
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives import limits
from p2pledger.primitives.ids import Epoch, Height, Millis, Nonce, View
from p2pledger.sim.application import Put, RegisterApplication
from p2pledger.sim.consortium import WALL_START_MS, found

PRIMARY = 0
Holds = Callable[[int, on.EngineEffect], bool]


class Table:
    """Four validators, the primary first. Messages come in the order of sending, and no time passes by itself."""

    def __init__(self) -> None:
        self.members = members = found(4, Parameters())
        leads = members.founding.validators.primary(Epoch(0), View(0))
        self.seats = sorted(range(4), key=lambda one: members.validator(one) != leads)
        self.now_ms = self.nonce = 0
        self.ledgers = [MemoryLedgerStore(members.founding.chain, members.founding.header.hash) for _ in range(4)]
        self.engines = [self._engine(node) for node in range(4)]
        self.queue: deque[tuple[int, on.EngineEvent]] = deque()
        self.turns: list[tuple[int, list[on.EngineEffect]]] = []
        self.held: list[tuple[int, on.EngineEffect]] = []
        for node, engine in enumerate(self.engines):
            self.perform(node, engine.start())
            self.queue.extend((node, on.LinkUp(other.me)) for other in self.engines if other is not engine)
        self.settle()

    def _engine(self, node: int) -> Engine:
        members, seat, rules, state = self.members, self.seats[node], {1: RegisterApplication()}, MemoryStateStore()
        state.flush(genesis_flush(rules, members.founding))
        key, validator = members.nodes[seat], members.validator(seat)
        return Engine(members.founding, rules, key, validator, self.ledgers[node], state, self.now, life=node)

    @property
    def now(self) -> on.Now:
        return on.Now(self.now_ms, WALL_START_MS + self.now_ms)

    def submit(self, node: int) -> None:
        self.nonce += 1
        chain, expires = self.members.founding.chain, Millis(WALL_START_MS + 60_000)
        data = sign(chain, self.members.accounts[0], Nonce(self.nonce), expires, [Put(b"k", b"v")])
        self.queue.append((node, on.Submitted(self.nonce, (parse(data),))))

    def settle(self, holds: Holds = lambda node, effect: False) -> None:
        while self.queue:
            node, event = self.queue.popleft()
            effects = self.engines[node].handle(event, self.now)
            self.turns.append((node, effects))
            self.held += [(node, effect) for effect in effects if holds(node, effect)]
            self.perform(node, [effect for effect in effects if not holds(node, effect)])

    def perform(self, node: int, effects: list[on.EngineEffect]) -> None:
        engine = self.engines[node]
        self.ledgers[node].apply([effect.write for effect in effects if isinstance(effect, on.Write)])
        for effect in sorted(effects, key=on.skips_write_barrier, reverse=True):
            match effect:
                case on.Transmit():
                    heard = on.FromPeer(engine.me, effect.transmission.body)
                    nodes = effect.transmission.nodes
                    self.queue.extend((to, heard) for to, other in enumerate(self.engines) if other.me in nodes)
                case on.SignMessage():
                    signature = self.members.consensus[self.seats[node]].sign(statement(engine.chain, effect.message))
                    self.queue.append((node, on.OwnSigned(Signed(effect.message, signature))))
                case on.VerifyMessage():
                    self.queue.append((node, engine.checker.message(effect)))
                case on.VerifyBatch():
                    self.queue.append((node, engine.checker.batch(effect)))

    def batches_by_block(self) -> list[int]:
        ledger = self.ledgers[PRIMARY]
        blocks = [ledger.block(Height(height)) for height in range(1, ledger.tip() + 1)]
        return [len(block.header.batches) for block in blocks if block is not None]


def test_a_backup_seals_with_its_commit_and_the_next_block_has_that_batch() -> None:
    """Its first transaction goes at once; the others wait until the block of that one is prepared."""
    table = Table()
    for _ in range(3):
        table.submit(1)
    table.settle()
    sealing = [effects for node, effects in table.turns if node == 1 and any(map(on.skips_write_barrier, effects))]
    votes = [[type(effect.message) for effect in turn if isinstance(effect, on.SignMessage)] for turn in sealing]
    assert votes == [[], [Commit]]
    assert table.batches_by_block() == [1, 1]


@pytest.mark.parametrize("is_in_time", [True, False])
def test_the_primary_waits_for_a_batch_that_it_is_verifying_but_not_for_long(is_in_time: bool) -> None:
    """That batch would else wait for a whole block."""
    table = Table()
    table.submit(1)
    table.settle(lambda node, effect: node == PRIMARY and isinstance(effect, on.VerifyBatch))
    table.submit(PRIMARY)
    table.settle()
    assert table.batches_by_block() == []
    if is_in_time:
        [(_, check)] = table.held
        table.perform(PRIMARY, [check])
    else:
        table.now_ms += limits.BLOCK_DELAY_MS
        table.queue.append((PRIMARY, on.WakeUpFired()))
    table.settle()
    assert table.batches_by_block() == [2 if is_in_time else 1]
