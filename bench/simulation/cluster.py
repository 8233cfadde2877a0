"""Validators in virtual time: real engines on in-memory stores, whose work takes the time that the cost model says.

A validator takes turns as the real driver does (`p2pledger/node/driver.py`): it handles all waiting events together,
sends its own batches, makes one durable write, and then sends the rest. It does one thing at a time.
"""

import heapq
import random
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from dataclasses import replace
from functools import partial
from itertools import count
from typing import Protocol

from bench.simulation.costs import CostModel
from p2pledger.chain.batch import Batch
from p2pledger.chain.block import Header
from p2pledger.chain.epoch_config import EpochStart
from p2pledger.chain.transaction import Transaction
from p2pledger.consensus.messages import Signed, statement
from p2pledger.engine import events as on
from p2pledger.engine.engine import Engine
from p2pledger.engine.executor import genesis_flush
from p2pledger.execution.contract import Application, Rulebook
from p2pledger.execution.execute import BlockEffects, execute_block
from p2pledger.node.driver import EVENTS_AT_ONCE
from p2pledger.node.storage.memory import MemoryLedgerStore, MemoryStateStore
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import ChainId, NodeId, ValidatorId
from p2pledger.sim.consortium import WALL_START_MS, Consortium
from p2pledger.sim.wan import Wan, WanModel
from p2pledger.state.view import StateView

VERIFICATIONS_KEPT = 20_000
Work = Iterator[float]
"""Something that a validator does. It yields the milliseconds that must pass before it goes on."""


class Listener(Protocol):
    """The clients, as the validators see them."""

    def answered(self, node: int, transactions: Sequence[Transaction], refusals: Sequence[Rejected | None]) -> None:
        """A node has accepted or refused these submissions."""

    def executed(self, node: int, block: on.BlockExecuted) -> None:
        """A node has executed a block and made it durable."""

    def lost(self, node: int) -> None:
        """A node has crashed."""


class VirtualCluster:
    """The clock, the network and the validators of one simulated stage."""

    def __init__(self, consortium: Consortium, rules: Rulebook, wan: Wan, costs: CostModel, seed: int) -> None:
        self.consortium, self.rules, self.costs = consortium, rules, costs
        self.chance = random.Random(seed)
        self.now_ms = 0.0
        self.transaction_ms = 0.0
        """The CPU time for one transaction of the present load."""
        self.refuses_when_busy = False
        """Whether the nodes limit their backlog as a client port does. Otherwise only a full mempool refuses."""
        self.listener: Listener | None = None
        self.cut: set[int] = set()
        self._network = WanModel(wan, self.chance)
        self._heap: list[tuple[float, int, Callable[[], object]]] = []
        self._order = count()
        self._verified: dict[bytes, on.EngineEvent] = {}
        self._executed: dict[bytes, BlockEffects] = {}
        self.nodes = [VirtualNode(self, index) for index in range(len(consortium.nodes))]
        self._by_id = {node.id: node for node in self.nodes}
        for node in self.nodes:
            node.start()

    def at(self, time_ms: float, action: Callable[[], object]) -> None:
        """Schedule an action."""
        heapq.heappush(self._heap, (max(time_ms, self.now_ms), next(self._order), action))

    def run_until(self, time_ms: float) -> None:
        """Perform all actions up to this time."""
        while self._heap and self._heap[0][0] <= time_ms:
            self.now_ms, _, action = heapq.heappop(self._heap)
            action()
        self.now_ms = time_ms

    def send(self, sender: "VirtualNode", to: NodeId, body: bytes) -> None:
        """Put a message on the network. It is lost if its link goes down before it arrives."""
        receiver = self._by_id[to]
        link = sender.links.get(receiver.index)
        if link is not None:
            sender.sent_bytes += len(body)
            arrival_ms = self._network.arrival_ms(self.now_ms, sender.index, receiver.index, len(body))
            self.at(arrival_ms, partial(receiver.receive, sender, link, body))

    def update_links(self) -> None:
        """Connect every two validators that run and are not cut off, and disconnect all others."""
        reachable = {node.index for node in self.nodes if node.engine is not None} - self.cut
        link = next(self._order)
        for node in self.nodes:
            wanted = reachable - {node.index} if node.index in reachable else set()
            for index in sorted(node.links.keys() - wanted):
                del node.links[index]
                node.post(on.LinkDown(self.nodes[index].id))
            for index in sorted(wanted - node.links.keys()):
                node.links[index] = link
                node.post(on.LinkUp(self.nodes[index].id))

    def verify(self, engine: Engine, job: on.VerifyMessage | on.VerifyBatch) -> on.EngineEvent:
        """Verify a message or batch. All validators would get the same result, so only the first does the work."""
        key = job.node + (job.signed.signature if isinstance(job, on.VerifyMessage) else job.data)
        if key not in self._verified:
            if len(self._verified) >= VERIFICATIONS_KEPT:
                self._verified.clear()
            checker = engine.checker
            self._verified[key] = checker.message(job) if isinstance(job, on.VerifyMessage) else checker.batch(job)
        return self._verified[key]

    def execute_block(
        self,
        application: Application,
        chain: ChainId,
        header: Header,
        batches: Sequence[tuple[Batch, Sequence[Transaction]]],
        state: StateView,
        opening: EpochStart | None = None,
    ) -> BlockEffects:
        """Execute a block for the first validator that commits it, and give the others the same result."""
        if header.hash in self._executed:
            return self._executed[header.hash]
        effects = execute_block(application, chain, header, batches, state, opening)
        self._executed[header.hash] = replace(effects, memory=None)  # A read cache belongs to one validator.
        return effects


class VirtualNode:
    """One validator. Its stores survive a crash; its engine does not."""

    def __init__(self, cluster: VirtualCluster, index: int) -> None:
        consortium = cluster.consortium
        self.index = index
        self.id = NodeId(consortium.nodes[index].public)
        self.validator = ValidatorId(consortium.consensus[index].public)
        self.engine: Engine | None = None
        self.links: dict[int, int] = {}
        """For each connected peer, a number that identifies the connection."""
        self.slowdown = 1.0
        self.is_paused = False
        self.reset_counters()
        self._cluster = cluster
        self._ledger = MemoryLedgerStore(consortium.founding.chain, consortium.founding.header.hash)
        self._state = MemoryStateStore()
        self._state.flush(genesis_flush(cluster.rules, consortium.founding))
        self._inbox: deque[on.EngineEvent] = deque()
        self._submitted: list[Transaction] = []
        """Clients' transactions that wait for the next turn."""
        self._unanswered: list[Transaction] = []
        self._work: Work | None = None
        self._is_interrupted = False
        """Whether `_work` was due to go on while the node was paused."""
        self._wake_ms: int | None = None

    def reset_counters(self) -> None:
        """Start counting the node's work anew."""
        self.cpu_ms = 0.0
        self.executed = self.sent_bytes = self.votes = self.commits = 0

    @property
    def height(self) -> int:
        """The height of the last durable block."""
        return self._ledger.tip()

    @property
    def has_pending_transactions(self) -> bool:
        return self.engine is not None and bool(len(self.engine.pool) or len(self.engine.admission.mempool))

    def start(self) -> None:
        """Start an engine on the node's stores. Recovery takes no virtual time."""
        cluster, consortium = self._cluster, self._cluster.consortium
        keys = consortium.nodes[self.index], self.validator
        stores, life = (self._ledger, self._state), cluster.chance.getrandbits(63)
        self.engine = Engine(consortium.founding, cluster.rules, *keys, *stores, self._now(), life=life)
        self.engine.executor.execute_block = cluster.execute_block
        self._begin(self._perform(self.engine, self.engine.start()))
        cluster.update_links()

    def crash(self) -> None:
        """Stop at once, and lose whatever is not durable."""
        self.engine = self._work = self._wake_ms = None
        self.is_paused = self._is_interrupted = False
        self._inbox.clear()
        self._submitted = []
        self._ledger, self._state = self._ledger.reopened(), self._state.reopened()
        self._cluster.update_links()
        if self._cluster.listener is not None:
            self._cluster.listener.lost(self.index)

    def resume(self) -> None:
        """End a pause or a slowdown."""
        was_interrupted = self._is_interrupted
        self.slowdown, self.is_paused, self._is_interrupted = 1.0, False, False
        if was_interrupted and self._work is not None:
            self._advance(self._work)

    def submit(self, transaction: Transaction) -> None:
        """Take a client's transaction."""
        if self._cluster.refuses_when_busy and self.engine is not None and self._cluster.listener is not None:
            admission = self.engine.admission
            if admission.mempool.room <= len(self._submitted) and not admission.pick_urgent([transaction], self._now()):
                self._cluster.listener.answered(self.index, [transaction], [Rejected(Code.E_BUSY, "the node is busy")])
                return
        self._submitted.append(transaction)
        self._wake()

    def receive(self, sender: "VirtualNode", link: int, body: bytes) -> None:
        """Take a message, unless the connection over which it was sent has ended."""
        if self.links.get(sender.index) == link:
            self.post(on.FromPeer(sender.id, body))

    def post(self, event: on.EngineEvent) -> None:
        """Queue an event for the next turn."""
        if self.engine is not None:
            self._inbox.append(event)
            self._wake()

    def _now(self) -> on.Now:
        return on.Now(int(self._cluster.now_ms), WALL_START_MS + int(self._cluster.now_ms))

    def _wake(self) -> None:
        if self._work is None and self.engine is not None:
            self._begin(self._turn(self.engine))

    def _begin(self, work: Work) -> None:
        self._work = work
        self._cluster.at(self._cluster.now_ms, partial(self._advance, work))

    def _advance(self, work: Work) -> None:
        if work is not self._work or self.engine is None:  # The node has crashed since.
            return
        if self.is_paused:
            self._is_interrupted = True
            return
        wait_ms = next(work, None)
        if wait_ms is not None:
            self._cluster.at(self._cluster.now_ms + wait_ms * self.slowdown, partial(self._advance, work))
            return
        self._work, wake_ms = None, self.engine.next_wake()
        if self._inbox or self._submitted or (wake_ms is not None and wake_ms <= self._cluster.now_ms):
            self._wake()
        elif wake_ms is not None and wake_ms != self._wake_ms:
            self._wake_ms = wake_ms
            self._cluster.at(wake_ms, partial(self._ring, wake_ms))

    def _ring(self, wake_ms: int) -> None:
        if wake_ms == self._wake_ms:
            self._wake()

    def _compute(self, cpu_ms: float) -> Work:
        if cpu_ms:
            self.cpu_ms += cpu_ms
            yield cpu_ms

    def _turn(self, engine: Engine) -> Work:
        cluster = self._cluster
        self._unanswered, self._submitted = self._submitted, []
        events: list[on.EngineEvent] = [on.Submitted(0, self._unanswered)] if self._unanswered else []
        events += [self._inbox.popleft() for _ in range(min(EVENTS_AT_ONCE, len(self._inbox)))]
        yield from self._compute(len(self._unanswered) * cluster.transaction_ms * cluster.costs.verify_share)
        effects = self._handle(engine, events)
        jobs = [effect for effect in effects if isinstance(effect, on.VerifyMessage | on.VerifyBatch)]
        effects = [effect for effect in effects if not isinstance(effect, on.VerifyMessage | on.VerifyBatch)]
        verified = [cluster.verify(engine, job) for job in jobs]
        yield from self._compute(sum(map(self._verification_ms, verified)))
        effects += self._handle(engine, verified)
        wake_ms = engine.next_wake()
        if wake_ms is not None and wake_ms <= cluster.now_ms:
            effects += self._handle(engine, [on.WakeUpFired()])
        yield from self._perform(engine, effects)

    def _verification_ms(self, result: on.EngineEvent) -> float:
        cluster = self._cluster
        if isinstance(result, on.BatchVerified):
            return len(result.transactions) * cluster.transaction_ms * cluster.costs.verify_share
        self.votes += 1
        return cluster.costs.vote_us / 1000

    def _handle(self, engine: Engine, events: Sequence[on.EngineEvent]) -> list[on.EngineEffect]:
        now = self._now()
        return [effect for event in events for effect in engine.handle(event, now)]

    def _perform(self, engine: Engine, effects: list[on.EngineEffect]) -> Work:
        cluster, costs = self._cluster, self._cluster.costs
        while effects:
            executed = sum(len(effect.receipts) for effect in effects if isinstance(effect, on.BlockExecuted))
            self.executed += executed
            yield from self._compute(executed * cluster.transaction_ms * (1 - costs.verify_share))
            for effect in filter(on.skips_write_barrier, effects):
                self._perform_one(engine, effect)
            if writes := [effect.write for effect in effects if isinstance(effect, on.Write)]:
                self.commits += 1
                yield from self._compute(costs.commit_us / 1000)
                yield costs.sync_ms
                self._ledger.apply(writes)
            rest = [effect for effect in effects if not on.skips_write_barrier(effect)]
            effects = [follow for effect in rest for follow in self._perform_one(engine, effect)]

    def _perform_one(self, engine: Engine, effect: on.EngineEffect) -> list[on.EngineEffect]:
        """Perform an effect, and return the effects that follow from it at once."""
        cluster, listener = self._cluster, self._cluster.listener
        match effect:
            case on.Transmit():
                for receiver in effect.transmission.nodes:
                    cluster.send(self, receiver, effect.transmission.body)
            case on.SignMessage():
                key = cluster.consortium.consensus[self.index]
                signed = Signed(effect.message, key.sign(statement(engine.chain, effect.message)))
                if (sent := engine.speech.directly(signed)) is not None:
                    self._perform_one(engine, sent)
                return self._handle(engine, [on.OwnSigned(signed, is_sent=sent is not None)])
            case on.VerifyMessage() | on.VerifyBatch():
                self.post(cluster.verify(engine, effect))
            case on.Answer() if listener is not None:
                listener.answered(self.index, self._unanswered, effect.refusals)
            case on.BlockExecuted() if listener is not None:
                listener.executed(self.index, effect)
            case on.Flush():  # A real node flushes in the background. The CPU time is part of a transaction's cost.
                self._state.flush(effect.flush)
                self.post(on.Flushed(effect.flush.height))
            case on.Stop() | on.Disconnect():
                raise Unavailable(f"simulated validator {self.index} stopped or dropped a peer: {effect.reason}")
            case _:
                pass
        return []
