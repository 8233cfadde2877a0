"""The simulated consortium: every node's real engine, driven by one seeded event queue without clocks or sockets.

Messages cross an unreliable network, any node may crash between two effects and restart from its stores, and up to f
validators are Byzantine. The same seed gives the same run.
"""

import gc
import hashlib
import heapq
from collections.abc import Callable, Mapping, Sequence
from dataclasses import dataclass, field

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.chain.genesis import Parameters
from p2pledger.chain.receipt import Executed
from p2pledger.chain.transaction import Transaction
from p2pledger.engine.events import (
    Answer,
    BlockExecuted,
    EngineEvent,
    FromPeer,
    LinkDown,
    LinkUp,
    ProofWanted,
    Submitted,
)
from p2pledger.engine.lines.view import LinesMissing
from p2pledger.engine.messages import Relay, parse_message
from p2pledger.engine.retention import Retention
from p2pledger.execution.execute import NOT_INDEXED
from p2pledger.execution.keys import account_number
from p2pledger.primitives.codec import Record, encode
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import InvalidInput
from p2pledger.primitives.ids import Height, NodeId, TransactionId
from p2pledger.sim import explain
from p2pledger.sim.acceptance import AcceptedEvents
from p2pledger.sim.adversaries import Adversary
from p2pledger.sim.application import Put
from p2pledger.sim.checker import InvariantBroken, Observer
from p2pledger.sim.clients import Clients
from p2pledger.sim.consortium import WALL_START_MS, found
from p2pledger.sim.faults import Chance, Faults
from p2pledger.sim.health_notation import HealthNotation
from p2pledger.sim.history import History, Request
from p2pledger.sim.instances import Divergences, fresh_copy
from p2pledger.sim.large_batches import LargeBatches
from p2pledger.sim.leader_rule import nodes_leader_rule
from p2pledger.sim.network import Network
from p2pledger.sim.node import SimNode
from p2pledger.sim.notation import Notation, code_name
from p2pledger.sim.script import Drop, Instruction, Reconnect, Split
from p2pledger.sim.script_runner import ScriptRunner
from p2pledger.sim.steps import Recording, ReplayableRandom
from p2pledger.sim.timeline import PLAN_BEGINS, EventKind, Message, Timeline
from p2pledger.sim.workload import Registers, Workload, first_rules_of, runs_health

FETCH_LINES_MS = 120_000
"""The time that a node has to fetch missing log lines in a healed world."""
CRASHES_PER_COLLECTION = 40
"""A crashed engine is cyclic garbage with megabytes of state. Python counts objects, and collects too late."""
SHIFT_MS = 200
"""The interval at which partitions and clocks may change, and adversaries may send messages unprompted."""


@dataclass
class World:
    """A simulation run. Create it, submit transactions, advance time, and inspect its checker, `observer`.

    `campaign.run_plan` does all of this for a plan.
    """

    seed: int
    n: int = 4
    faults: Faults = field(default_factory=Faults)
    adversaries: Mapping[int, Adversary] = field(default_factory=dict)
    amnesiacs: frozenset[int] = frozenset()
    parameters: Parameters = field(default_factory=lambda: Parameters(timeout_ms=300, timeout_cap_ms=2_400))
    workload: Workload = field(default_factory=Registers)
    """What the clients submit, the contracts that execute it, and what must be true of the state."""
    links: frozenset[frozenset[int]] | None = None
    """The pairs of nodes that have a link, or None for a full mesh."""
    log: list[str] | None = None
    """A list that collects one line per event, if given. It makes no difference to the digest `trace`."""
    relays_remembered: int | None = None
    """How many relayed messages per origin a node remembers to prevent loops. None means the production default."""
    candidates: int = 0
    """The number of extra nodes that follow the chain and may become validators."""
    retentions: Mapping[int, Retention] = field(default_factory=dict)
    """The retention policies, by node. Nodes without one keep all blocks."""
    rules: int | None = None
    """The protocol version of the genesis. By default it is the newest, unless the workload needs an earlier one."""
    script: Sequence[Instruction] = ()
    """Faults and submissions at chosen moments (`p2pledger.sim.script`)."""
    wants_proof: Callable[[TransactionId], bool] = field(default=lambda transaction: transaction[0] % 2 == 0)
    """Tells whether a transaction's client asks for a proof of its receipt (P15). By default half of them do."""
    prepares_chain: bool | None = None
    """Whether the workload's `prepare_chain` runs before the faults begin. By default it does if there is a script."""

    def __post_init__(self) -> None:
        self.rules = first_rules_of(self.workload) if self.rules is None else self.rules
        self._check_arguments()
        self.application = self.workload.application
        self.rulebook = fresh_copy(dict(self.workload.rulebook))
        """The unused applications that each node copies when it starts."""
        self.runner = ScriptRunner(self, ())
        self.began_ms = self.began_height = 0
        """Where the preparation of the chain ended. The times and heights in a plan count from there."""
        self._prepare_records()
        self.chance = Chance(self.seed)
        self.random = ReplayableRandom(self.chance["driver"])
        """The random stream for the workload and for whatever else drives this world."""
        kinds = self.workload.founder_kinds
        self.consortium = found(self.n, self.parameters, candidates=self.candidates, rules=self.rules, kinds=kinds)
        founding = self.consortium.founding
        everybody = range(self.n + self.candidates)
        nodes = {self.consortium.validator(i): self.consortium.nodes[i].public for i in everybody}
        self.observer = Observer(
            encode(founding.signed),
            founding.chain,
            list(nodes),
            {*self.adversaries, *self.amnesiacs},
            dict(list(nodes.items())[self.n :]),
            leader_rule=nodes_leader_rule,
        )
        self.large_batches = LargeBatches()
        self.accepted = AcceptedEvents(self.observer.validity)
        if runs_health(self.workload, self.rules):
            self.observer.watch_health()
            if type(self.history.notation) is Notation:
                self.history.notation = HealthNotation()
        self.network = Network(len(everybody), self.faults, self.chance["network"], self.links)
        self.clients = Clients(self.consortium)
        self._asked: set[tuple[int, TransactionId]] = set()
        """The (node, transaction) pairs for which a client is waiting for a receipt."""
        self.now = 0
        """Milliseconds since the start of the run."""
        self.ahead_ms = 0
        """The time that `pass_time` has added to all wall clocks."""
        self._heap: list[tuple[int, int, SimNode | None, int, EngineEvent | Callable[[], object]]] = []
        self._order = 0
        self.nodes = [SimNode(self, i, self.adversaries.get(i), i in self.amnesiacs) for i in everybody]
        self._by_id = {node.id: node for node in self.nodes}
        self._draw_machines()
        for node in self.nodes:
            node.start()
        for adversary in self.adversaries.values():
            adversary.begin()
        self.workload.begin(self)
        if self.adversaries or self.faults.partition or self.faults.clock_jump:
            self.at(SHIFT_MS, self._shift)
        if self.script if self.prepares_chain is None else self.prepares_chain:
            self._prepare_chain()
        self.runner.extend(self.script)

    def _prepare_chain(self) -> None:
        before_ms, was_healed, self.network.is_healed = self.now, self.network.is_healed, True
        self.workload.prepare_chain(self)
        self.network.is_healed = was_healed
        if self.now > before_ms:
            self.began_ms, self.began_height = self.now, max(self.heights())
            self.timeline.add(self.now, "note", None, f"{PLAN_BEGINS}, after block {self.began_height}")

    def _check_arguments(self) -> None:
        """Raise InvalidInput for an argument that would otherwise have no effect."""
        versions = [version for version in self.workload.rulebook if version <= PROTOCOL_VERSION]
        if self.rules not in versions:
            raise InvalidInput(f"cannot simulate protocol version {self.rules!r}; choose from 1 to {max(versions)}")
        count = self.n + self.candidates
        for index in (*self.adversaries, *self.amnesiacs, *self.retentions):
            if index not in range(count):
                raise InvalidInput(f"there is no node {index!r}; the nodes are 0 to {count - 1}")

    def _prepare_records(self) -> None:
        self.trace = hashlib.sha256()
        """A digest of everything that has happened."""
        self.messages = 0
        """The number of messages sent so far."""
        self.timeline = Timeline(self.log)
        self.history = History()
        """What the clients have submitted, and the receipts that they got."""
        self.history.notation = self.workload.report_notation
        self.recording = Recording()
        self.divergences = Divergences()
        self.acting: int | None = None
        """The node that is handling an event, if any."""
        self._tickets: list[Request] = []
        """The request of each submission. Its ticket is its position here, counted from 1."""
        self._reported: set[int] = set()
        """The heights whose receipts are in the history."""

    def _draw_machines(self) -> None:
        """Draw each node's clock skew, and choose the slow nodes."""
        chance, faults = self.chance["machines"], self.faults
        for node in self.nodes:
            node.skew_ms = chance.randint(-faults.skew_ms, faults.skew_ms)
        for index in chance.sample(range(self.n), min(self.n, faults.slow_nodes)):
            self.nodes[index].busy_ms = faults.busy_ms

    @property
    def seated(self) -> list[int]:
        """The indices of the nodes in the latest validator set."""
        if not self.candidates:
            return list(range(self.n))
        keys = {seat.key for seat in self.observer.terms.newest.seats}
        return [node.index for node in self.nodes if node.validator in keys]

    def is_observer(self, index: int) -> bool:
        """Return whether a node is a non-voting observer. Always False, unless a subclass overrides this method."""
        return False

    # Time

    @property
    def wall_ms(self) -> int:
        """The time on an accurate wall clock."""
        return WALL_START_MS + self.now + self.ahead_ms

    def at(self, delay: int, what: Callable[[], object]) -> None:
        """Schedule a call of the function `what` after `delay` ms of virtual time."""
        self._push(delay, None, 0, what)

    def deliver(self, delay: int, node: SimNode, event: EngineEvent) -> None:
        """Deliver an event to a node after `delay` ms, unless it crashes first."""
        self._push(delay, node, node.incarnation, event)

    def _push(
        self, delay: int, node: SimNode | None, incarnation: int, what: EngineEvent | Callable[[], object]
    ) -> None:
        self._order += 1
        heapq.heappush(self._heap, (self.now + delay, self._order, node, incarnation, what))

    def step(self) -> bool:
        """Process the next event. Return False if the queue is empty."""
        if not self._heap:
            return False
        at, _, node, incarnation, what = heapq.heappop(self._heap)
        self.now = max(self.now, at)
        if callable(what):
            what()
        elif node is not None and incarnation == node.incarnation:
            node.hear(what)
        return True

    def run_until(self, at: int) -> None:
        """Process all events up to the time `at`."""
        while self._heap and self._heap[0][0] <= at:
            self.step()
        self.now = max(self.now, at)

    def pass_time(self, ms: int) -> None:
        """Advance every wall clock by `ms` without processing any events."""
        self.note(f"{ms} ms pass")
        self.ahead_ms += ms

    def note(self, line: str, words: str = "", kind: EventKind = "note", node: int | None = None) -> None:
        """Add a line to the digest and to the event log. If `words` are given, the log gets those instead.

        The digests of recorded runs stay valid only as long as the lines do not change.
        """
        self._digest(line)
        self.timeline.add(self.now, kind, node, words or line)

    def _digest(self, line: str) -> None:
        self.trace.update(f"{self.now} {line}\n".encode())

    # Crashes and restarts

    def crash(self, index: int) -> None:
        """Crash a node immediately."""
        self.nodes[index].crash()

    def restart(self, index: int) -> None:
        """Restart a crashed node from its stores. Do nothing if it is running."""
        node = self.nodes[index]
        if node.engine is None:
            self.note(f"{index} starts", f"node {index} restarts from its disk", "start", index)
            self.recording.restarted(self.now, index)
            node.start()

    def neighbours(self, node: SimNode) -> list[SimNode]:
        """Return the running nodes that have a link to this node."""
        may_link = self.network.may_link
        others = [other for other in self.nodes if other is not node and other.engine is not None]
        return [other for other in others if may_link(node.index, other.index)]

    def link_up(self, node: SimNode) -> None:
        """Connect a node that has just started to its running peers."""
        for other in self.neighbours(node):
            self.deliver(1, other, LinkUp(node.id))
            self.deliver(1, node, LinkUp(other.id))

    def crashed(self, node: SimNode) -> None:
        """Report a node's crash to the checker, the workload and its peers."""
        self.note(f"{node.index} crashes", f"node {node.index} crashes", "crash", node.index)
        self.recording.crashed(self.now, node.index)
        self.observer.reached["crash"] += 1
        if self.observer.reached["crash"] % CRASHES_PER_COLLECTION == 0:
            gc.collect()
        self.observer.crashed(node.index)
        self.workload.crashed(self, node.index)
        for other in self.neighbours(node):
            self.deliver(1, other, LinkDown(node.id))

    def heal(self) -> None:
        """End all network, disk and clock faults, and restart every crashed node."""
        self.note("heals", "the world heals: all faults end")
        self.recording.healed_ms = self.now
        self.runner.stop()
        self.observer.healed()
        self.network.heal()
        for node in self.nodes:
            node.skew_ms = max(-self.faults.skew_ms, min(self.faults.skew_ms, node.skew_ms))
            if node.engine is None:
                self.restart(node.index)

    def _shift(self) -> None:
        """Change partitions and clocks, and let the adversaries act."""
        for node in self.nodes:
            if node.adversary is not None and node.engine is not None:
                node.adversary.idle()
        if not self.network.is_healed:
            split = self.network.shift()
            if split is not None:
                self.observer.reached[split] += 1
                self._digest(split)
                self._note_partition()
            self._jump_clocks()
        self.at(SHIFT_MS, self._shift)

    def _note_partition(self) -> None:
        cut = self.network.cut
        if cut:
            a, b = min(cut)
            side, other = [source for source, target in cut if target == b], [to for source, to in cut if source == a]
            self.network_fault(Split(side, other, SHIFT_MS, one_way=(b, a) not in cut))

    def isolate(self, index: int, for_ms: int) -> None:
        """Cut a node off from all others."""
        self._digest(f"{index} isolated")
        self.network.isolate(index, self.now + for_ms)
        others = [node.index for node in self.nodes if node.index != index]
        if others:
            self.network_fault(Split([index], others, for_ms))

    def network_fault(self, change: Split | Drop | Reconnect) -> None:
        """Record that a partition or a loss of messages begins or ends."""
        self.timeline.add(self.now, "network", None, f"network: {change}")
        self.recording.actions.append((self.now, change))

    def _jump_clocks(self) -> None:
        chance, faults = self.chance["clocks"], self.faults
        if faults.clock_jump and chance.random() < faults.clock_jump:
            node = chance.choice(self.nodes)
            node.skew_ms = chance.randint(-faults.jump_ms, faults.jump_ms)
            self.observer.reached["clock jump"] += 1
            words = f"the clock of node {node.index} jumps, and is now off by {node.skew_ms} ms"
            self.note(f"{node.index} clock {node.skew_ms}", words, "fault", node.index)

    # Messages

    def send(self, node: SimNode, receiver: NodeId, body: bytes) -> None:
        """Send a node's message or, if the node is Byzantine, whatever its adversary substitutes."""
        target = self._by_id[receiver].index
        if node.adversary is None:
            self.carry(node.index, target, body)
            return
        for changed in node.adversary.outgoing(target, _unwrapped(node, body)):
            self.carry(node.index, target, changed)

    def carry(self, source: int, target: int, body: bytes, after: int = 0) -> None:
        """Put a message on the network, with an extra delay of `after` ms."""
        self.messages += 1
        self.observer.overheard(source, target, body)
        self._digest(f"{source}>{target} {body[1]} {hashlib.sha256(body).hexdigest()[:16]}")
        receiver = self.nodes[target]
        hearer = receiver if receiver.adversary is None else receiver.adversary.hearer(source, body)
        delays = []
        if hearer is not None and not self.runner.drops(source, target, body):
            after += max(0, self.nodes[source].stalled_until - self.now)
            delays = [after + delay for delay in self.network.deliveries(self.now, source, target, len(body))]
            for delay in delays:
                self.deliver(delay, hearer, FromPeer(self.nodes[source].id, body))
        self.timeline.add_message(Message(self.now, source, target, body, delays if receiver.engine else ()))

    def delivered(self, node: SimNode, sender: NodeId, body: bytes) -> None:
        """Tell the checker that a node is about to handle a message."""
        self.observer.delivered(self.now, self._by_id[sender].index, node.index, body)

    def accused(self, node: SimNode, other: str, reason: str) -> None:
        """Tell the checker that a node has blamed a peer, given by its id in hex."""
        self.observer.accused(node.index, self._by_id[NodeId(bytes.fromhex(other))].index, reason)

    # Clients

    def submit(self, index: int, value: bytes = b"x", sender: int | None = None) -> TransactionId | None:
        """Submit a transaction that sets a register. Return its id, or None if the node is down."""
        who = index if sender is None else sender
        return self.submit_operations(index, [Put(b"k%d" % (self.clients.used(who) % 7), value)], who)

    def submit_fresh(self, index: int) -> TransactionId | None:
        """Submit a transaction from the workload. Return its id, or None if the node is down."""
        return self.submit_operations(index, self.workload.operations(self.random, 1))

    def submit_operations(
        self, index: int, operations: Sequence[Record], sender: int | None = None
    ) -> TransactionId | None:
        """Submit operations to node `index`, signed by the member `sender` or by default by the node's own member."""
        return self.submit_signed(
            index, self.consortium.accounts[(index if sender is None else sender) % self.n], operations
        )

    def submit_signed(
        self, index: int, key: SigningKey, operations: Sequence[Record], cosigners: Sequence[SigningKey] = ()
    ) -> TransactionId | None:
        """Sign operations with these keys and submit them to a node. Return the transaction's id, or None if it is
        down.

        With `faults.retries`, the transaction may also go to a second node. With `faults.flood`, fifty more may follow.
        """
        if self.nodes[index].engine is None:
            return None
        chance, faults = self.chance["clients"], self.faults
        transaction = self.clients.sign(key, operations, self._time_at(index), cosigners)
        self._remember(index, transaction, operations)
        receivers = [self.nodes[index]]
        if not self.network.is_healed and faults.retries and chance.random() < faults.retries:
            self.observer.reached["client retry"] += 1
            receivers.append(chance.choice(self.nodes))
        for node in receivers:
            self.hand_over(node.index, transaction)
        if not self.network.is_healed and faults.flood and chance.random() < faults.flood:
            self.observer.reached["client flood"] += 1
            for _ in range(50):
                extra = self.clients.sign(key, operations, self._time_at(index), cosigners)
                self._remember(index, extra, operations)
                self.hand_over(index, extra)
        return transaction.id

    def _time_at(self, index: int) -> int:
        """Return the time that a client uses: the wall clock, or the node's block time if that is far ahead."""
        ledger = self.nodes[index].ledger
        last = ledger.block(ledger.tip())
        ahead = 0 if last is None else last.header.time_ms
        return ahead if ahead > self.wall_ms + self.parameters.drift_ms else self.wall_ms

    def hand_over(self, index: int, transaction: Transaction) -> None:
        """Submit a signed transaction to a node, for a client that waits there for the receipt."""
        self.observer.submitted(transaction.data)
        self._asked.add((index, transaction.id))
        request = self.history.get(transaction.id) or self._remember(index, transaction, self._readable(transaction))
        self.timeline.add(self.now, "client", index, lambda: f"a client submits {request.text} to node {index}")
        self._tickets.append(request)
        self.deliver(0, self.nodes[index], Submitted(len(self._tickets), (transaction,)))

    def _remember(self, index: int, transaction: Transaction, operations: Sequence[Record]) -> Request:
        return self.history.add(Request(transaction.id, transaction.body.sender, index, tuple(operations), self.now))

    def decode(self, operations: bytes) -> Sequence[Record]:
        """Decode a transaction's operations with the application of the current protocol version."""
        return self.workload.rulebook[self.observer.terms.newest.rules].decode(operations)

    def _readable(self, transaction: Transaction) -> Sequence[Record]:
        """Return a transaction's operations, or none if a test submits garbage on purpose."""
        try:
            return self.decode(transaction.envelope.operations)
        except InvalidInput:
            return ()

    # Checking

    def executed(self, node: SimNode, effect: BlockExecuted) -> None:
        """Report an honest node's executed block to the checker, and run the workload's check on its state."""
        if not node.is_honest or node.engine is None:
            return
        self._check_alarms(node, effect)
        requests = self._record_block(node, effect.height, effect.receipts)
        state = node.engine.executor.state
        successes = {one.sender: index for index, one in enumerate(requests) if one is not None and one.is_ok}
        without_account = [
            index
            for index, request in enumerate(requests)
            if request is not None and not request.is_ok
            if account_number(request.sender, state) is None
            # Or the sender has registered later in this block. A later success alone does not show that.
            or (effect.keys[index] == NOT_INDEXED and index < successes.get(request.sender, 0))
        ]
        receipts = [encode(executed) for executed in effect.receipts]
        self.observer.executed(node.index, effect.height, effect.root, receipts, without_account)
        for executed, data in zip(effect.receipts, receipts, strict=True):
            transaction = executed.receipt.transaction
            if (node.index, transaction) in self._asked:
                self.observer.answered(node.index, transaction, data)
                self.history.answered(executed, self.now)
                if self.wants_proof(transaction) and node.engine.sealing.needs_request(effect.height):
                    self.deliver(0, node, ProofWanted(effect.height))
        try:
            self.workload.check(node.engine.executor.with_lines(state))
        except Exception as error:
            if not (isinstance(error, LinesMissing) and node.has_synced_state):  # It is still fetching them.
                raise explain.check_failed(self, node, error) from error
        node.checked = node.engine.executor.executed
        self.runner.advance()

    def _check_receipts(self, node: SimNode) -> None:
        """Run the workload's check on the new receipts of the blocks that this node has executed."""
        assert node.engine is not None
        for request in self.history.take_unchecked(node.engine.executor.executed):
            try:
                self.workload.check_receipt(request, node.engine.executor.state)
            except Exception as error:
                raise explain.receipt_failed(self, node, request, error) from error

    def _check_alarms(self, node: SimNode, effect: BlockExecuted) -> None:
        """Raise a Failure if the ledger found fault with a contract's outcome."""
        for alarm in effect.alarms:
            if not alarm.partition(": ")[2].startswith("InvalidInput"):  # `Instance` has let this one pass: garbage.
                raise explain.contract_alarm(self, node, effect.height, alarm)

    def _record_block(self, node: SimNode, height: int, receipts: Sequence[Executed]) -> list[Request | None]:
        requests = [self.history.record(executed) for executed in receipts]
        is_first = height not in self._reported
        self._reported.add(height)

        def words() -> str:
            results = [
                f"a foreign transaction → {code_name(executed.receipt.code)}"
                if request is None
                else f"{request.text} → {self.history.notation.result(request)}"
                for request, executed in zip(requests, receipts, strict=True)
            ]
            shown = f": {'; '.join(results)}" if is_first and results else ""
            return f"node {node.index} executes block {height}{shown}"

        try:
            self._check_receipts(node)  # First, because the workload's notation may depend on what it finds.
        finally:
            self.timeline.add(self.now, "block", node.index, words)
        return requests

    def answered(self, node: SimNode, effect: Answer) -> None:
        """Record the submissions that a node has accepted or rejected."""
        for refusal in effect.refusals:
            self.observer.reached[f"answer {'OK' if refusal is None else refusal.code.name}"] += 1
            if refusal is not None and 0 < effect.ticket <= len(self._tickets):
                request = self._tickets[effect.ticket - 1]
                request.rejection = refusal.code
                self.timeline.add(
                    self.now, "client", node.index, f"node {node.index} rejects {request.text}: {refusal}"
                )

    def check_lines(self) -> None:
        """Check that each honest node has all log lines, once those that took a state have had time to fetch them."""
        engines = [(node, node.engine) for node in self.nodes if node.is_honest and node.engine is not None]
        deadline = self.now + FETCH_LINES_MS
        while self.now < deadline and (
            self.observer.lacks_lines or any(engine.lines.is_incomplete for _, engine in engines)
        ):
            self.run_until(self.now + SHIFT_MS)
        for node, engine in engines:
            if engine.executor.logs is None or engine is not node.engine:
                continue
            try:
                self.workload.check(engine.executor.with_lines(engine.executor.state))
            except LinesMissing as error:
                raise InvariantBroken(f"I-9: node {node.index} has not fetched the lines of a log") from error
        self.observer.demand_lines()

    def complete_history(self) -> None:
        """Record and check the receipts that no node has reported. Raises a Failure."""
        # A node that crashes executes its last blocks again when it restarts, without reporting them.
        for node in self.nodes:
            if node.is_honest and node.engine is not None:
                for height in set(range(1, node.engine.executor.executed + 1)) - self._reported:
                    for executed in node.engine.executor.receipts_at(Height(height)):
                        self.history.record(executed)
                self._check_receipts(node)

    def check_coverage(self) -> None:
        """Let the workload judge whether the run has tested enough. Raises a Failure."""
        self.complete_history()
        try:
            self.workload.check_coverage(self.history)
        except Exception as error:
            raise explain.coverage_failed(self, error) from error

    def check_reached(self, *, may_be_lost: bool) -> None:
        """Let the workload judge whether a script or generated steps have tested anything. Raises a Failure."""
        self.complete_history()
        try:
            self.workload.check_reached(self.history, may_be_lost=may_be_lost)
        except Exception as error:
            raise explain.coverage_failed(self, error) from error

    def check_history(self) -> None:
        """Run the workload's check on the clients' history. Raises a Failure."""
        self.complete_history()
        self.history.current = None
        try:
            self.workload.check_history(self.history)
        except Exception as error:
            raise explain.history_failed(self, error) from error

    def heights(self) -> list[int]:
        """Return the committed height in each honest node's store."""
        return [int(node.ledger.tip()) for node in self.nodes if node.is_honest]

    def bound_memory(self) -> None:
        """Check that no replica holds more messages from its peers than P23 allows (invariant 8)."""
        for node in self.nodes:
            if node.engine is not None:
                replica = node.engine.replica
                self.observer.remembers(node.index, len(replica.ballots) + len(replica.view_changes))


def _unwrapped(node: SimNode, body: bytes) -> bytes:
    """Strip the relay envelope from a Byzantine node's own message, so that its adversary can tamper with it."""
    message = parse_message(body)
    return message.body if isinstance(message, Relay) and message.origin == node.id else body
