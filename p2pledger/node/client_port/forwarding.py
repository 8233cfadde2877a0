"""Forward transactions from an observer's clients to the validators, because only validators can order transactions.

The observer checks the signatures, passes the transactions to one of its sources (the nodes that it follows), and tells
its clients whether each transaction was accepted. Receipts come from the blocks that the observer executes itself. A
source treats forwarded transactions like any client's transactions, and forwards them again if it is an observer too.
A former member's node does the same over its peer links.
"""

from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import TYPE_CHECKING

from p2pledger.chain.transaction import Transaction, parse_each
from p2pledger.engine.engine import Engine
from p2pledger.engine.events import Now
from p2pledger.engine.messages import ForwardAnswer, ForwardRefusal, ForwardRequest
from p2pledger.network.clients import Decided
from p2pledger.network.ledger_api import DETAIL_CHARS_MAX, Submit
from p2pledger.node.driver import Answered, Driver
from p2pledger.primitives import limits
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import NodeId

if TYPE_CHECKING:
    from p2pledger.health.wire.api import Reply

ANSWER_MS = 5_000
"""How long an observer waits for the node to which it forwarded transactions. The client is then told to try again, and
the retry goes to another node.
"""
LINKING_MS = 15_000
"""How long after its start an observer without a link tells clients to wait. Later they should use another node."""
UNDER_WAY_MAX = 200
"""The maximum number of pending transactions that one observer may have forwarded. It equals the limit for an
unregistered client, because anybody may use an observer.
"""
TOGETHER_MAX = 50
"""The maximum number of transactions forwarded in one message."""

HandIn = Callable[[Sequence[Transaction], Answered], None]
TakeIn = Callable[[Submit, Decided], None]
Send = Callable[[NodeId, bytes], None]


@dataclass(slots=True)
class _Submission:
    """Transactions that were submitted together, and the outcome of each so far."""

    answered: Answered
    refusals: list[Rejected | None]
    unanswered: int

    def tell(self, start: int, refusals: Sequence[Rejected | None]) -> None:
        """Record the outcomes from index `start` on, and call back once all transactions have one."""
        self.refusals[start : start + len(refusals)] = refusals
        self.unanswered -= len(refusals)
        if not self.unanswered:
            self.answered(self.refusals)


@dataclass(frozen=True, slots=True)
class _PendingRequest:
    node: NodeId
    errand: _Submission
    start: int
    count: int
    until_ms: int


@dataclass
class Forwarding:
    """Both ends of transaction forwarding: requests to the nodes that this node follows, and replies to its
    observers.
    """

    engine: Engine
    send: Send
    now: Callable[[], Now]
    driver: Driver
    _pending: dict[int, _PendingRequest] = field(default_factory=dict)
    _serial: int = 0
    _under_way: Counter[NodeId] = field(default_factory=Counter)
    _started_ms: int = field(init=False)

    def __post_init__(self) -> None:
        self._started_ms = self.now().monotonic_ms

    # For clients

    def hand_in(self, transactions: Sequence[Transaction], answered: Answered) -> None:
        """Submit transactions whose signatures have been checked.

        A validator passes them to its engine. An observer forwards them to the nodes that it follows, in rotation.
        """
        sources = self._sources()
        if not sources:
            if self.engine.admission.has_seat or self.now().monotonic_ms >= self._started_ms + LINKING_MS:
                self.driver.hand_in(transactions, answered)
            else:
                refusal = Rejected(Code.E_BUSY, "this node has just started, and has no link to a validator yet")
                answered([refusal] * len(transactions))
            return
        errand = _Submission(answered, [None] * len(transactions), len(transactions))
        until_ms = self.now().monotonic_ms + ANSWER_MS
        for start, part in _parts([one.data for one in transactions]):
            self._serial += 1
            node = sources[self._serial % len(sources)]
            self._pending[self._serial] = _PendingRequest(node, errand, start, len(part), until_ms)
            self.send(node, encode(ForwardRequest(self._serial, tuple(part))))

    def _sources(self) -> list[NodeId]:
        """Return the nodes to forward to, or none if this node orders transactions itself."""
        engine = self.engine
        if engine.syncer.follows:
            return sorted(engine.router.links)
        if engine.admission.has_seat:
            return []
        return sorted(engine.router.links & {seat.node for seat in engine.replica.validators.members})

    def hear(self, node: NodeId, answer: ForwardAnswer) -> None:
        """Handle a source's reply to forwarded transactions."""
        question = self._pending.get(answer.serial)
        if question is None or question.node != node:
            return
        del self._pending[answer.serial]
        refusals: list[Rejected | None] = [None] * question.count
        for one in answer.refusals:
            if one.place < question.count and one.code in set(Code):
                refusals[one.place] = Rejected(Code(one.code), one.detail)
        question.errand.tell(question.start, refusals)

    def expire(self) -> None:
        """Fail the requests that a source has not answered in time. Call this periodically."""
        now_ms = self.now().monotonic_ms
        for serial in [serial for serial, one in self._pending.items() if one.until_ms <= now_ms]:
            question = self._pending.pop(serial)
            silence = Rejected(
                Code.E_BUSY, "the node to which this observer forwards transactions has not answered; try again"
            )
            question.errand.tell(question.start, [silence] * question.count)

    # For observers

    def serve(self, node: NodeId, request: ForwardRequest, take_in: TakeIn) -> None:
        """Submit the transactions that an observer has forwarded, and tell the observer which of them were refused."""
        is_peer = not self.engine.syncer.follows and node in self.engine.router.links
        if node not in self.engine.router.served and not is_peer:
            return
        refusals: list[ForwardRefusal] = []
        undecided = len(request.transactions)

        def decided(place: int, said: "Reply | Rejected") -> None:
            nonlocal undecided
            if isinstance(said, Rejected):
                refusals.append(ForwardRefusal(place, int(said.code), said.detail[:DETAIL_CHARS_MAX]))
            undecided -= 1
            self._under_way[node] -= 1
            if not self._under_way[node]:
                del self._under_way[node]
            if not undecided:
                self.send(node, encode(ForwardAnswer(request.serial, tuple(refusals))))

        is_full = self._under_way[node] + undecided > UNDER_WAY_MAX
        urgent = self._urgent_in(request) if is_full and self._under_way[node] < 2 * UNDER_WAY_MAX else set()
        self._under_way[node] += undecided
        for place, data in enumerate(request.transactions):
            try:
                if is_full and data not in urgent:
                    raise Rejected(
                        Code.E_BUSY,
                        f"the limit of {UNDER_WAY_MAX} pending transactions for this observer is reached; try again "
                        "later",
                    )
                take_in(Submit(0, data), partial(decided, place))
            except Rejected as refusal:
                decided(place, refusal)

    def _urgent_in(self, request: ForwardRequest) -> set[bytes]:
        transactions = [*filter(None, parse_each(request.transactions))]
        return {one.data for one in self.engine.admission.pick_urgent(transactions, self.now())}


def _parts(transactions: Sequence[bytes]) -> list[tuple[int, list[bytes]]]:
    """Split transactions into messages. Return (index of the first, transactions) for each message."""
    parts: list[tuple[int, list[bytes]]] = []
    room = 0
    for place, data in enumerate(transactions):
        room -= len(data)
        if room < 0 or len(parts[-1][1]) == TOGETHER_MAX:
            parts.append((place, []))
            room = limits.BATCH_BYTES_MAX - len(data)
        parts[-1][1].append(data)
    return parts
