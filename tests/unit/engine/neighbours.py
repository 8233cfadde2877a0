"""Engines that stand beside each other over stores of any kind: links are perfect, and no time passes but what is told.

Nobody proposes or votes here; it is about what one node can give to another.
"""

from collections import deque
from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cache
from typing import TypeAlias

from msgspec.structs import replace

from p2pledger.engine.engine import Engine
from p2pledger.engine.events import (
    Disconnect,
    EngineEffect,
    Flush,
    Flushed,
    FromPeer,
    LinkUp,
    Note,
    Now,
    Reopen,
    Transmit,
    WakeUpFired,
    WriteStagingRows,
)
from p2pledger.engine.events import Write as WriteEffect
from p2pledger.engine.executor import genesis_flush
from p2pledger.engine.messages import PeerMessage, parse_message
from p2pledger.engine.ports import AppendBlock, PutBody
from p2pledger.engine.statesync.install import install_staged_state
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.node.storage.staging import MemoryStagingStore
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height, NodeId
from p2pledger.sim.consortium import WALL_START_MS
from p2pledger.sim.faults import Faults
from p2pledger.sim.world import World

TIP = 200
STEP_MS = 50
Change: TypeAlias = Callable[[int, int, PeerMessage], PeerMessage | None]


@cache
def chain() -> World:
    """Four validators who have decided `TIP` heights. No message overtakes another, so each block has a certificate."""
    world = World(1, n=4, faults=Faults(delay_ms=(10, 10)))
    while min(world.heights()) < TIP:
        world.submit(world.now % 4)
        world.run_until(world.now + 30)
    return world


def ledger_with(is_certified: Callable[[int], bool], tip: int = TIP) -> MemoryLedgerStore:
    """The chain up to a height, as a node holds it that has certificates only where they are wanted."""
    whole, store = chain().nodes[0].ledger, empty_ledger()
    for height in range(1, tip + 1):
        record = whole.block(Height(height))
        assert record is not None and record.certificate is not None, "a chain that nobody had to catch up with"
        bodies = [(key, whole.body(key)) for key in record.header.batches]
        store.apply([PutBody(key, data) for key, data in bodies if data is not None])
        store.apply([AppendBlock(record if is_certified(height) else replace(record, certificate=None))])
    return store


def empty_ledger() -> MemoryLedgerStore:
    founding = chain().consortium.founding
    return MemoryLedgerStore(founding.chain, founding.header.hash)


def certified_heights(ledger: MemoryLedgerStore) -> list[int]:
    """Where it has certificates."""
    records = [ledger.block(Height(height)) for height in range(1, ledger.tip() + 1)]
    return [record.header.height for record in records if record is not None and record.certificate is not None]


@dataclass
class Neighbour:
    """One node. It observes: without a seat it signs nothing."""

    index: int
    ledger: MemoryLedgerStore
    state: MemoryStateStore = field(default_factory=MemoryStateStore)
    staging: MemoryStagingStore = field(default_factory=MemoryStagingStore)
    engine: Engine = field(init=False)
    notes: list[str] = field(default_factory=list)
    disconnected: list[str] = field(default_factory=list)

    def __post_init__(self) -> None:
        self.opens()

    def opens(self, now_ms: int = 0) -> None:
        """A life on these stores begins."""
        world = chain()
        if self.state.is_new:
            self.state.flush(genesis_flush(world.rulebook, world.consortium.founding))
        install_staged_state(self.staging, self.ledger, self.state)
        self.engine = Engine(
            world.consortium.founding,
            world.rulebook,
            world.nodes[self.index].key,
            None,
            self.ledger,
            self.state,
            Now(now_ms, WALL_START_MS + now_ms),
            life=self.index,
            staging=self.staging,
        )

    @property
    def id(self) -> NodeId:
        return self.engine.me


class Street:
    """Nodes that are all linked to each other, or to those that `links` names."""

    def __init__(
        self,
        *nodes: Neighbour,
        change: Change = lambda source, target, message: message,
        links: Callable[[int, int], bool] = lambda a, b: True,
    ) -> None:
        """`change`: what becomes of a message between two nodes; None if it is lost."""
        self.nodes = nodes
        self.now = 0
        self.said: list[tuple[int, int, PeerMessage]] = []
        """(from, to, message)."""
        self._change, self._links = change, links
        self._queue: deque[tuple[Neighbour, FromPeer | LinkUp | Flushed | WakeUpFired]] = deque()
        for node in nodes:
            self._perform(node, node.engine.start())
            self._link(node)
        self._settle()

    def _link(self, node: Neighbour) -> None:
        for other in self.nodes:
            if other is not node and self._links(node.index, other.index):
                self._queue.append((node, LinkUp(other.id)))

    def restarts(self, node: Neighbour) -> None:
        """A node dies, and begins anew from its disk."""
        node.opens(self.now)
        self._perform(node, node.engine.start())
        self._link(node)

    def passes(self, ms: int) -> None:
        """So much time."""
        end = self.now + ms
        while self.now < end:
            self.now += STEP_MS
            self._queue.extend((node, WakeUpFired()) for node in self.nodes)
            self._settle()

    def says(self, source: Neighbour, target: Neighbour, message: PeerMessage) -> None:
        """What nobody asked for, or a liar makes up."""
        self._queue.append((target, FromPeer(source.id, encode(message))))
        self._settle()

    def _settle(self) -> None:
        while self._queue:
            node, event = self._queue.popleft()
            self._perform(node, node.engine.handle(event, Now(self.now, WALL_START_MS + self.now)))

    def _perform(self, node: Neighbour, effects: list[EngineEffect]) -> None:
        writes = [effect.write for effect in effects if isinstance(effect, WriteEffect)]
        if writes:
            node.ledger.apply(writes)
        for effect in effects:
            match effect:
                case Transmit():
                    message = parse_message(effect.transmission.body)
                    for receiver in effect.transmission.nodes:
                        self._send(node, receiver, message)
                case Flush():
                    node.state.flush(effect.flush)
                    self._queue.append((node, Flushed(effect.flush.height)))
                case WriteStagingRows():
                    node.staging.put(effect.rows)
                case Reopen():
                    self.restarts(node)
                    return
                case Note():
                    node.notes.append(effect.name)
                case Disconnect():
                    node.disconnected.append(effect.reason)
                case _:
                    pass

    def _send(self, node: Neighbour, receiver: NodeId, message: PeerMessage) -> None:
        target = next(one for one in self.nodes if one.id == receiver)
        changed = self._change(node.index, target.index, message)
        if changed is not None:
            self.said.append((node.index, target.index, changed))
            self._queue.append((target, FromPeer(node.id, encode(changed))))
