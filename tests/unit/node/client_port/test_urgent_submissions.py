"""What the client port of a busy node does with urgent transactions."""

import pytest

from bench.simulation.overload import Overload, OverloadedChain
from p2pledger.chain.transaction import parse
from p2pledger.demo.population import PlannedTransaction
from p2pledger.engine.priority import Priority
from p2pledger.health.wire import api
from p2pledger.node.client_port.submissions import SUBMISSIONS_MAX
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from tests.simulation import urgent_stories as stories
from tests.unit.node.counter import Asked, Counterpart, server_of, session

pytestmark = pytest.mark.slow


class Port:
    """The client port of a validator whose chain has stalled."""

    def __init__(self) -> None:
        self.chain = OverloadedChain(Overload(), 1)
        self.people, self.node = self.chain.people, self.chain.cluster.nodes[0]
        assert self.node.engine is not None
        self.engine, self.mempool = self.node.engine, self.node.engine.admission.mempool
        self.at = Counterpart(self.engine, self.node._ledger, self.node._state, self.node._now())
        self.at.server = server_of(self.engine, self.node._ledger, lambda: self.at.now, self.at)

    def become_busy(self) -> None:
        """Use up every limit that applies to ordinary transactions."""
        self.mempool._undecided_now_max = 0
        self.mempool.limit(0, 0)
        self.at.verifier.submissions_waiting = SUBMISSIONS_MAX

    def send(self, *planned: PlannedTransaction) -> list[bool]:
        """Send one bulk request, and return which transactions the node holds. The others have got E_BUSY."""
        asked = Asked(self.at, [one.data for one in planned], session(role="organisation")).send()
        self.at.check()
        self.at.take_in()
        held = [parse(one.data) in list(self.mempool) for one in planned]
        assert asked.codes == {place: Code.E_BUSY for place, is_held in enumerate(held) if not is_held}
        return held


def test_a_busy_node_accepts_urgent_transactions_alone_or_anywhere_in_a_bulk_request() -> None:
    port = Port()
    port.become_busy()
    people, records = port.people, list(port.people.plan("minimal", 20, 0.0))
    for number, story in enumerate(stories.INDEPENDENT):
        (in_bulk,), (alone,) = story(people, people.patients[number]), story(people, people.patients[number + 10])
        replies: list[object] = []
        port.at.server.intake.take_one(api.Submit(1, alone.data), replies.append)
        assert port.send(*records[:15], in_bulk, *records[15:]) == [False] * 15 + [True] + [False] * 5
        assert replies == [api.Accepted(1, parse(alone.data).id)]
    assert not any(port.at.checked[one.data] for one in records)


@pytest.mark.parametrize("story", stories.DEPENDENT)
def test_an_urgent_transaction_shares_the_fate_of_what_it_depends_on(story: stories.Story) -> None:
    port = Port()
    first, urgent = story(port.people, port.people.patients[0])
    assert port.send(first) == [True]
    port.become_busy()
    assert port.send(urgent) == [True]
    assert port.send(*story(port.people, port.people.patients[1])) == [False, False]


def test_a_revocation_waits_while_its_grant_is_being_sent_again() -> None:
    port = Port()
    port.become_busy()
    grant, revocation = stories.grant_then_revocation(port.people, port.people.patients[0])
    assert port.send(grant) + port.send(revocation) == [False, False]


def test_a_sender_has_a_bounded_number_of_places_which_forgeries_do_not_use_up() -> None:
    port, most = Port(), limits.URGENT_PER_SENDER_MAX
    port.become_busy()
    people = port.people
    many = [stories.plain_restriction(people, people.patients[0])[0] for _ in range(most + 2)]
    forged = Asked(port.at, [one.data.replace(parse(one.data).envelope.signatures[0], bytes(64)) for one in many])
    forged.send()
    port.at.check()
    assert set(forged.codes.values()) == {Code.E_SIG}
    assert port.send(*many) == [True] * most + [False] * 2
    assert port.send(*stories.revocation(people, people.patients[1])) == [True]
    port.mempool.all_decided([parse(many[0].data)])
    assert port.send(*many[most:]) == [True, False]


def test_objections_cannot_use_up_the_room_for_emergencies(monkeypatch: pytest.MonkeyPatch) -> None:
    monkeypatch.setattr(limits, "URGENT_PER_LANE_MAX", 2)
    port = Port()
    port.become_busy()
    revocations = [stories.revocation(port.people, one)[0] for one in port.people.patients[:3]]
    assert port.send(*revocations, port.people.emergency(port.people.patients[5])) == [True, True, False, True]


def test_an_urgent_transaction_never_pushes_a_pending_nonce_out_of_the_window() -> None:
    port = Port()
    people, patient = port.people, port.people.patients[0]
    pending = parse(people._consent(patient).data)
    port.chain.stage.commit_all(stories.plain_restriction(people, patient))
    patient.sender.nonce = pending.body.nonce + limits.NONCE_WINDOW - 2
    near, far = (parse(stories.plain_restriction(people, patient)[0].data) for _ in range(2))
    priority = Priority(port.engine.executor)
    assert list(priority.transactions_ahead([pending, near, far], {near.id, far.id}, [], 0)) == [near]
