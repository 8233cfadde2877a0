"""An observer's clients hear what members say of their transactions, and that nobody has said anything."""

from types import SimpleNamespace
from typing import Any, cast

from p2pledger.engine.events import Now
from p2pledger.engine.messages import ForwardAnswer, ForwardRefusal, ForwardRequest, parse_message
from p2pledger.health.wire.api import Accepted, Submit
from p2pledger.network.clients import Decided
from p2pledger.node.client_port.forwarding import ANSWER_MS, LINKING_MS, UNDER_WAY_MAX, Forwarding
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import NodeId, TransactionId
from tests.unit.node.counter import transaction

SOURCE, OBSERVER = NodeId(bytes([1]) * 32), NodeId(bytes([2]) * 32)


class Line:
    """A node that follows one source and serves one observer, and what it sends."""

    def __init__(self) -> None:
        self.now_ms = 0
        self.sent: list[tuple[NodeId, Any]] = []
        engine = SimpleNamespace(
            router=SimpleNamespace(links={SOURCE}, served={OBSERVER: 0}), syncer=SimpleNamespace(follows=True)
        )
        self.node = Forwarding(cast(Any, engine), self.send, lambda: Now(self.now_ms, 0), cast(Any, None))

    def send(self, node: NodeId, body: bytes) -> None:
        self.sent.append((node, parse_message(body)))


def codes(refusals: Any) -> list[Code | None]:
    return [refusal and refusal.code for refusal in refusals]


def test_each_transaction_has_its_answer() -> None:
    """Large ones go in several messages; the client hears of all together."""
    line, heard = Line(), list[list[Code | None]]()
    transactions = [SimpleNamespace(data=bytes([i]) * limits.TRANSACTION_BYTES_MAX) for i in range(20)]
    line.node.hand_in(cast(Any, transactions), lambda refusals: heard.append(codes(refusals)))
    asked = [message for node, message in line.sent if node == SOURCE]
    assert [data for message in asked for data in message.transactions] == [one.data for one in transactions]
    for message in reversed(asked):
        assert heard == []
        line.node.hear(SOURCE, ForwardAnswer(message.serial, (ForwardRefusal(0, Code.E_NONCE, "used"),)))
    firsts = {0, len(asked[0].transactions)}
    assert heard == [[Code.E_NONCE if place in firsts else None for place in range(20)]]


def test_a_former_member_forwards_to_its_peers_that_are_validators() -> None:
    """A validator takes them from a peer as it does from an observer."""
    line, former = Line(), NodeId(bytes([3]) * 32)
    engine = cast(Any, line.node.engine)
    engine.syncer.follows, engine.router.links = False, {SOURCE, former}
    engine.admission = SimpleNamespace(has_seat=False)
    engine.replica = SimpleNamespace(validators=SimpleNamespace(members=[SimpleNamespace(node=SOURCE)]))
    for _ in range(2):
        line.node.hand_in(cast(Any, [SimpleNamespace(data=b"x")]), lambda _: None)
    line.node.serve(
        former, ForwardRequest(7, (b"y",)), lambda _, decided: decided(Accepted(0, TransactionId(bytes(32))))
    )
    forwarded = [(SOURCE, ForwardRequest(serial, (b"x",))) for serial in (1, 2)]
    assert line.sent == [*forwarded, (former, ForwardAnswer(7, ()))]


def test_a_node_without_a_link_asks_for_patience_only_after_its_start() -> None:
    line, heard, left_to_engine = Line(), [], []
    line.node.engine.router.links, line.node.engine.admission = set(), SimpleNamespace(has_seat=False)
    line.node.driver = SimpleNamespace(hand_in=lambda *_: left_to_engine.append(line.now_ms))
    for line.now_ms in (LINKING_MS - 1, LINKING_MS):
        line.node.hand_in([SimpleNamespace(data=b"x")], lambda refusals: heard.append(codes(refusals)))
    assert (heard, left_to_engine) == ([[Code.E_BUSY]], [LINKING_MS])


def test_a_source_that_says_nothing_is_not_waited_for() -> None:
    """What it says later, or anybody else, changes nothing."""
    line, heard = Line(), list[list[Code | None]]()
    line.node.hand_in(cast(Any, [SimpleNamespace(data=b"x")]), lambda refusals: heard.append(codes(refusals)))
    line.node.hear(OBSERVER, ForwardAnswer(1, ()))
    line.node.expire()
    assert heard == []
    line.now_ms = ANSWER_MS
    line.node.expire()
    line.node.hear(SOURCE, ForwardAnswer(1, ()))
    assert heard == [[Code.E_BUSY]]


def test_an_observer_hears_what_becomes_of_each() -> None:
    """Some are refused at once, some later; it may not have too many looked at, and strangers get no answer."""
    line, later = Line(), list[Decided]()

    def take_in(request: Submit, decided: Decided) -> None:
        if request.transaction == b"bad":
            raise Rejected(Code.E_FORMAT, "no transaction")
        later.append(decided)

    line.node.serve(SOURCE, ForwardRequest(1, (b"bad",)), take_in)
    line.node.serve(OBSERVER, ForwardRequest(2, (b"a", b"bad", b"b")), take_in)
    assert line.sent == []
    later[0](Accepted(0, TransactionId(bytes(32))))
    later[1](Rejected(Code.E_NONCE, "used"))
    refusals = (ForwardRefusal(1, Code.E_FORMAT, "no transaction"), ForwardRefusal(2, Code.E_NONCE, "used"))
    assert line.sent == [(OBSERVER, ForwardAnswer(2, refusals))]
    urgent = transaction(1)
    line.node.engine.admission = SimpleNamespace(pick_urgent=lambda parsed, now: parsed)
    for serial in range(UNDER_WAY_MAX // limits.BATCH_TRANSACTIONS_MAX + 1):
        line.node.serve(OBSERVER, ForwardRequest(serial, (b"a",) * limits.BATCH_TRANSACTIONS_MAX), take_in)
    assert {refusal.code for refusal in line.sent[-1][1].refusals} == {Code.E_BUSY}
    line.node.serve(OBSERVER, ForwardRequest(9, (urgent, *(b"a",) * UNDER_WAY_MAX)), take_in)
    later[2](Accepted(0, TransactionId(bytes(32))))
    assert [refusal.place for refusal in line.sent[-1][1].refusals] == list(range(1, UNDER_WAY_MAX + 1))
