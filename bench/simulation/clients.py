"""The clients of a simulated load. They behave like the real sessions (bench/sessions.py), and cost no time."""

from collections import defaultdict, deque
from collections.abc import Iterator, Sequence
from dataclasses import dataclass, field
from functools import partial

from bench.load_plan import NEVER, OPEN_CODE, Row
from bench.population import PlannedTransaction
from bench.sessions import BUSY_FIRST_S, BUSY_MOST_S, IN_FLIGHT_MAX
from bench.simulation.cluster import VirtualCluster
from p2pledger.chain.transaction import Transaction, parse
from p2pledger.engine.events import BlockExecuted
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import TransactionId


@dataclass(slots=True)
class _Entry:
    """One transaction and its timings, in seconds after the start of the load."""

    planned: PlannedTransaction
    transaction: Transaction
    due_s: float
    sent_s: float = NEVER
    done_s: float = NEVER
    code: int = OPEN_CODE
    retries: int = 0
    receipt_code: int | None = None
    """The result, once any validator has executed the transaction."""
    height: int = 0


@dataclass(slots=True)
class _Session:
    """One organisation's session."""

    node: int | None = None
    queue: deque[_Entry] = field(default_factory=deque)
    undecided: dict[TransactionId, int] = field(default_factory=dict)
    """The transactions that were sent, oldest first, each with the number of transactions sent before it."""
    sent_count: int = 0


class VirtualLoad:
    """One load on a virtual cluster. It starts when it is created."""

    def __init__(self, cluster: VirtualCluster, planned: Iterator[PlannedTransaction]) -> None:
        self._cluster = cluster
        self._planned = planned
        self._start_ms = cluster.now_ms
        self._entries: dict[TransactionId, _Entry] = {}
        self._sessions: defaultdict[int, _Session] = defaultdict(_Session)
        self._refill_until_s = 0.0
        self.unfinished = 0
        cluster.listener = self

    @property
    def now_s(self) -> float:
        return (self._cluster.now_ms - self._start_ms) / 1000

    def send_when_due(self, dues: Sequence[float]) -> None:
        """Run an open loop."""
        for due_s in dues:
            self._cluster.at(self._start_ms + 1000 * due_s, partial(self._send_next, due_s))

    def keep_in_flight(self, count: int, until_s: float) -> None:
        """Run a closed loop."""
        self._refill_until_s = until_s
        for _ in range(count):
            self._send_next(0.0)

    def send_now(self, planned: PlannedTransaction) -> None:
        """Send a further transaction, ahead of its session's queue."""
        transaction, session = parse(planned.data), self._sessions[planned.session]
        entry = self._entries[transaction.id] = _Entry(planned, transaction, self.now_s, self.now_s)
        self.unfinished += 1
        session.undecided[transaction.id] = session.sent_count
        self._submit(entry)

    def is_finished(self, planned: PlannedTransaction) -> bool:
        """Tell whether a transaction that was sent has its outcome."""
        return self._entries[parse(planned.data).id].done_s != NEVER

    def close(self) -> tuple[list[PlannedTransaction], list[Row]]:
        """End the load, and return its transactions with their timings."""
        self._cluster.listener = None
        entries = list(self._entries.values())
        rows = [
            Row(
                number,
                one.planned.kind,
                one.planned.session,
                one.due_s,
                one.sent_s,
                one.done_s,
                NEVER,
                one.code,
                one.retries,
            )
            for number, one in enumerate(entries)
        ]
        return [one.planned for one in entries], rows

    def _send_next(self, due_s: float) -> None:
        planned = next(self._planned, None)
        if planned is not None:
            transaction = parse(planned.data)
            entry = self._entries[transaction.id] = _Entry(planned, transaction, due_s)
            self.unfinished += 1
            self._sessions[planned.session].queue.append(entry)
            self._send_queued(planned.session)

    def _send_queued(self, number: int) -> None:
        """Send as many of a session's transactions as its limit and the nonce window allow."""
        session = self._sessions[number]
        while session.queue and len(session.undecided) < IN_FLIGHT_MAX:
            if session.sent_count >= next(iter(session.undecided.values()), session.sent_count) + limits.NONCE_WINDOW:
                return
            entry = session.queue.popleft()
            entry.sent_s = self.now_s
            session.undecided[entry.transaction.id] = session.sent_count
            session.sent_count += 1
            self._submit(entry)

    def _submit(self, entry: _Entry) -> None:
        """Hand a transaction to its session's node, or to the next node that runs."""
        if entry.done_s != NEVER or self._cluster.listener is not self:
            return
        nodes, session = self._cluster.nodes, self._sessions[entry.planned.session]
        first = entry.planned.session if session.node is None else session.node
        in_turn = (nodes[(first + step) % len(nodes)] for step in range(len(nodes)))
        node = next((one for one in in_turn if one.engine is not None), None)
        if node is None or node.engine is None:
            self._submit_later(entry, BUSY_FIRST_S)
            return
        session.node = node.index
        if entry.receipt_code is not None and node.engine.executor.executed >= entry.height:
            self._finish(entry, entry.receipt_code)  # A real node replies with the receipt that it already has.
        else:
            node.submit(entry.transaction)

    def _submit_later(self, entry: _Entry, wait_s: float) -> None:
        self._cluster.at(self._cluster.now_ms + 1000 * wait_s, partial(self._submit, entry))

    def _finish(self, entry: _Entry, code: int) -> None:
        if entry.done_s != NEVER:
            return
        entry.done_s, entry.code = self.now_s, code
        self.unfinished -= 1
        del self._sessions[entry.planned.session].undecided[entry.transaction.id]
        self._send_queued(entry.planned.session)
        if self.now_s < self._refill_until_s:  # Later, so that transactions that fail at once cannot stop the clock.
            self._cluster.at(self._cluster.now_ms + 0.1, partial(self._send_next, 0.0))

    def answered(self, node: int, transactions: Sequence[Transaction], refusals: Sequence[Rejected | None]) -> None:
        """Send again what a busy node refused, and fail what it refused for good."""
        for transaction, refusal in zip(transactions, refusals, strict=True):
            entry = self._entries.get(transaction.id)
            if refusal is None or entry is None or entry.receipt_code is not None:
                continue
            if refusal.code == Code.E_BUSY:
                self._submit_later(entry, min(BUSY_MOST_S, BUSY_FIRST_S * 2 ** min(entry.retries, 10)))
                entry.retries += 1
            else:
                self._finish(entry, refusal.code)

    def executed(self, node: int, block: BlockExecuted) -> None:
        """Complete the block's transactions whose sessions are with this node."""
        for executed in block.receipts:
            entry = self._entries.get(executed.receipt.transaction)
            if entry is not None:
                entry.receipt_code, entry.height = executed.receipt.code, block.height
                if self._sessions[entry.planned.session].node == node:
                    self._finish(entry, executed.receipt.code)

    def lost(self, node: int) -> None:
        """Send again whatever was in flight at a node that has crashed."""
        for session in self._sessions.values():
            if session.node == node:
                for key in session.undecided:
                    self._submit_later(self._entries[key], BUSY_FIRST_S)
