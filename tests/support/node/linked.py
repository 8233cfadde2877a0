"""Validators on real stores, whose engines are linked by a queue and driven by hand in virtual time."""

from collections import deque
from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from dataclasses import dataclass, field
from pathlib import Path

from p2pledger.consensus.messages import Signed
from p2pledger.engine import events as on
from p2pledger.engine.diagnosis import ProblemKind
from p2pledger.engine.engine import Engine
from p2pledger.health.protocol_versions import KNOWN
from p2pledger.home.home import Home
from p2pledger.node.genesis.ceremony import create_consortium
from p2pledger.node.home.stores import opened_stores
from p2pledger.node.maintenance.vote_journal import Testimony
from tests.support.node.lone import START_MS, Lone

STEP_MS = 100


def homes_of(folder: Path, count: int) -> list[Home]:
    """Return the homes of a new consortium of hospitals."""
    members = [(f"Hospital {number}", "hospital") for number in range(count)]
    created = create_consortium(folder, members, name="Few", created_ms=START_MS, parameters={"heartbeat_ms": "0"})
    return [Home.load(one.home, {}) for one in created]


@dataclass
class LinkedNode(Lone):
    """A `Lone` that also verifies what it receives, and sends into a queue."""

    outbox: deque[tuple[bytes, on.FromPeer]] = field(default_factory=deque)

    def _one(self, effect: on.EngineEffect) -> list[on.EngineEffect]:
        match effect:
            case on.Transmit():
                sent = on.FromPeer(self.engine.me, effect.transmission.body)
                self.outbox.extend((node, sent) for node in effect.transmission.nodes)
                return []
            case on.VerifyMessage():
                return self.engine.handle(self.engine.checker.message(effect), self.now)
            case on.VerifyBatch():
                return self.engine.handle(self.engine.checker.batch(effect), self.now)
            case on.Disconnect():
                raise AssertionError(effect.reason)
            case _:
                return super()._one(effect)

    def tell(self, event: on.EngineEvent) -> None:
        self.perform(self.engine.handle(event, self.now))

    def testimony_about(self, home: Home) -> Testimony:
        """Return what this node answers when the stopped node of `home` asks it."""
        replica = self.engine.replica
        states = {ProblemKind.JOURNAL_OLD: replica.recovery.is_silent, ProblemKind.ASKING: replica.recovery.is_waiting}
        problems = frozenset(kind for kind, holds in states.items() if holds)
        own = replica.latest_messages_of(home.validator)
        return Testimony(replica.epoch, replica.view, self.ledger.tip(), problems, own)


@dataclass
class Network:
    """The running nodes, by node key."""

    nodes: dict[bytes, LinkedNode] = field(default_factory=dict)
    signed: list[Signed] = field(default_factory=list)
    """Everything that any node has signed in any of its runs."""
    queue: deque[tuple[bytes, on.FromPeer]] = field(default_factory=deque)
    now_ms: int = 0
    _stacks: dict[bytes, ExitStack] = field(default_factory=dict)

    def start(self, home: Home, accept_resign_risk: bool = False) -> LinkedNode:
        """Open the stores as `p2pledger start` does, and link the node to the others."""
        stack = self._stacks[home.node] = ExitStack()
        stores = stack.enter_context(opened_stores(home, accept_resign_risk))
        now = on.Now(self.now_ms, START_MS + self.now_ms)
        keys = home.keys.node, home.validator
        engine = Engine(home.founding, KNOWN, *keys, stores.ledger, stores.state, now, life=self.now_ms)
        stack.callback(engine.executor.close)
        engine.replica.recall(stores.floor.lost, stores.floor.first_start)
        node = LinkedNode(home, stores.ledger, stores.state, engine, now, False, signed=self.signed, outbox=self.queue)
        node.perform(engine.start())
        for other in self.nodes.values():
            node.tell(on.LinkUp(other.engine.me))
            other.tell(on.LinkUp(home.node))
        self.nodes[home.node] = node
        return node

    def stop(self, home: Home) -> None:
        """Stop a node. The messages in flight are lost."""
        del self.nodes[home.node]
        self._stacks.pop(home.node).close()
        self.queue.clear()
        for other in self.nodes.values():
            other.tell(on.LinkDown(home.node))

    def step(self) -> None:
        """Deliver one message or, if there is none, let time pass."""
        if not self.queue:
            self.now_ms += STEP_MS
            for node in self.nodes.values():
                node.wait_ms(STEP_MS)
            return
        receiver, message = self.queue.popleft()
        if receiver in self.nodes:
            self.nodes[receiver].tell(message)

    def run(self, duration_ms: int) -> None:
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            self.step()

    def run_unheard(self, home: Home, duration_ms: int) -> None:
        """Let time pass while all messages from one node are lost."""
        end_ms = self.now_ms + duration_ms
        while self.now_ms < end_ms:
            if self.queue and self.queue[0][1].node == home.node:
                self.queue.popleft()
            else:
                self.step()

    def submit(self, home: Home, number: int) -> None:
        node = self.nodes[home.node]
        node.tell(on.Submitted(1, (node.registration(number),)))

    def commits(self, home: Home, number: int, within_ms: int = 20_000) -> bool:
        """Submit a registration, and tell whether the node executes it in time."""
        node, end_ms = self.nodes[home.node], self.now_ms + within_ms
        transaction, height = node.registration(number), node.engine.executor.executed
        node.tell(on.Submitted(1, (transaction,)))
        while self.now_ms < end_ms:
            self.step()
            while height < node.engine.executor.executed:
                height += 1
                if any(one.receipt.transaction == transaction.id for one in node.engine.executor.receipts_at(height)):
                    return True
        return False


@contextmanager
def network_of(homes: list[Home]) -> Iterator[Network]:
    """Run the nodes of these homes, and stop whichever run at the end."""
    network = Network()
    try:
        for home in homes:
            network.start(home)
        yield network
    finally:
        for node in list(network.nodes.values()):
            network.stop(node.home)
