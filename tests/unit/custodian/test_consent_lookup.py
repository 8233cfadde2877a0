"""A patient's consents cost one request to the node, whoever the patient is, so timing reveals no hidden record."""

import pytest
import trio
from trio.testing import MockClock

from p2pledger.client.links import Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.service.consent_lookup import RETRY_S, ConsentLookup
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health import queries
from p2pledger.health.enrolment.decisions import consents_of
from p2pledger.health_wire.api import ConsentsReply, CurrentReply, GetConsents, GetCurrent, Question, Reply
from p2pledger.health_wire.patient_api import GetMergedConsents
from p2pledger.node.client_port.merged_consents import merged_consents
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from tests.unit.client.chain import Chain
from tests.unit.client.scripted_nodes import ACCOUNT, NODES, ScriptedLinks
from tests.unit.execution.ledger import id16
from tests.unit.health.enrolled import ANN, ANN_KEY, TWIN, Enrolled
from tests.unit.health.world import BERG, NURSE


class WorldLinks(ScriptedLinks):
    """Four nodes that answer from a chain on which Ann has a paper consent, and her duplicate a paper objection."""

    def __init__(self, nursery: trio.Nursery) -> None:
        chain = Chain()
        super().__init__(nursery, chain, NODES)
        self.ledger = TrustedLedger(chain.founding, self, ACCOUNT, ClientTimeouts(), lambda: 0.0)
        self.world, self.is_outdated, self.asked = Enrolled(), False, list[type]()
        assert (self.world.paper(), self.world.objects(pid=TWIN)) == (Code.OK, Code.OK)

    async def call(self, node: Node, request: Question) -> Reply:
        self.asked.append(type(request))
        match request:
            case GetCurrent():
                return CurrentReply(1, self.world.state.get(request.key))
            case GetConsents():
                return ConsentsReply(1, queries.consents_of(request.pid, self.world.state))
            case GetMergedConsents() if not self.is_outdated:
                return merged_consents(AccountKey(BERG.public), request, self.world.now_ms, self.world.state)
        raise Unavailable("the node ended the session")


async def test_any_patient_costs_one_request(nursery: trio.Nursery) -> None:
    links, lookup = WorldLinks(nursery), ConsentLookup()
    assert not (await lookup.of(links.ledger, id16("nobody"), ())).consents
    ((height, twin),) = (await lookup.of(links.ledger, ANN, [TWIN])).merged
    assert height > links.world.height, "no consent is newer than an unconfirmed merge"
    assert twin.consents == consents_of(TWIN, links.world.state).consents
    state = links.world.merged().state
    for unconfirmed in ((), [TWIN]):
        assert await lookup.of(links.ledger, ANN, unconfirmed) == consents_of(ANN, state)
    assert links.asked == [GetMergedConsents] * 4


async def test_an_outdated_node_gets_separate_requests(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    links, lookup = WorldLinks(nursery), ConsentLookup()
    expected = await lookup.of(links.ledger, ANN, [TWIN])
    links.is_outdated, links.asked = True, []
    assert await lookup.of(links.ledger, ANN, [TWIN]) == expected
    state = links.world.merged().state
    assert await lookup.of(links.ledger, ANN, ()) == consents_of(ANN, state)
    assert links.asked.count(GetMergedConsents) == 1

    links.is_outdated, links.asked = False, []
    await trio.sleep(RETRY_S)
    await lookup.of(links.ledger, ANN, ())
    assert links.asked == [GetMergedConsents]


async def test_one_other_members_node_is_not_believed(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    links = WorldLinks(nursery)
    links.pass_over(NODES[0])
    assert await ConsentLookup().of(links.ledger, ANN, ()) == consents_of(ANN, links.world.state)
    assert GetMergedConsents not in links.asked


def test_only_members_get_merged_consents() -> None:
    """The request can name any identity as unconfirmed, so even the patient herself may not make it."""
    state = Enrolled().claimed().state
    for asker in (ANN_KEY, NURSE):
        with pytest.raises(Rejected) as refused:
            merged_consents(AccountKey(asker.public), GetMergedConsents(1, ANN, (TWIN,)), 0, state)
        assert refused.value.code is Code.E_ROLE
