"""A service without a copy asks its node for a patient's consents. Older services ask for all in one request."""

from unittest.mock import AsyncMock

import pytest
import trio

from p2pledger.client.links import Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.consents.cards import Cards
from p2pledger.custodian.patients.merges import MergeRows
from p2pledger.custodian.reads import reader_judge
from p2pledger.custodian.reads.deciding_state import own_consents
from p2pledger.custodian.service.database import Tables
from p2pledger.custodian.trusted_ledger import TrustedLedger
from p2pledger.health import queries
from p2pledger.health.enrolment.decisions import consents_of
from p2pledger.health.wire.api import ConsentsReply, CurrentReply, GetConsents, GetCurrent, Question, Reply
from p2pledger.health.wire.patient_api import GetMergedConsents
from p2pledger.node.client_port.merged_consents import merged_consents
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from p2pledger.primitives.ids import AccountKey
from p2pledger.records.judge.chain_judge import CopiedChain
from tests.support.client.chain import Chain
from tests.support.client.readers import CUSTODIAN
from tests.support.client.scripted_nodes import ACCOUNT, NODES, ScriptedLinks
from tests.support.health.consent_examples import held, restriction
from tests.support.health.enrolled import ANN, ANN_KEY, TWIN, Enrolled
from tests.support.health.world import NURSE
from tests.support.ledger.ledger import id16


class WorldLinks(ScriptedLinks):
    """Four nodes that answer from a chain on which Ann has a paper consent, and her duplicate a paper objection."""

    def __init__(self, nursery: trio.Nursery) -> None:
        chain = Chain()
        super().__init__(nursery, chain, NODES)
        self.ledger = TrustedLedger(chain.founding, self, ACCOUNT, ClientTimeouts(), lambda: 0.0)
        self.world = Enrolled()
        assert (self.world.paper(), self.world.objects(pid=TWIN)) == (Code.OK, Code.OK)

    async def call(self, node: Node, request: Question) -> Reply:
        match request:
            case GetCurrent():
                return CurrentReply(1, self.world.state.get(request.key))
            case GetConsents():
                return ConsentsReply(1, queries.consents_of(request.pid, self.world.state))
        raise Unavailable("the node ended the session")


async def test_the_consents_include_those_of_merged_and_unconfirmed_identities(nursery: trio.Nursery) -> None:
    links = WorldLinks(nursery)
    assert not (await own_consents(links.ledger, id16("nobody"))).consents
    ((height, twin),) = (await own_consents(links.ledger, ANN, [TWIN])).merged
    assert height > links.world.height, "no consent is newer than an unconfirmed merge"
    assert twin.consents == consents_of(TWIN, links.world.state).consents
    state = links.world.merged().state
    for unconfirmed in ((), [TWIN]):
        assert await own_consents(links.ledger, ANN, unconfirmed) == consents_of(ANN, state)


@pytest.mark.parametrize("duplicate", [TWIN, id16("never enrolled")])
async def test_a_copy_needs_no_node_for_a_former_duplicate(nursery, tmp_path, monkeypatch, duplicate) -> None:
    """Otherwise the glass would not open her chart while no node answers."""
    links, tables = WorldLinks(nursery), Tables(tmp_path / "office.db", CUSTODIAN)
    with tables.transaction() as rows:
        MergeRows(rows).keep_apart(ANN, duplicate)
    monkeypatch.setattr(reader_judge, "copied_chain", AsyncMock(return_value=CopiedChain(None, links.world.state)))
    monkeypatch.setattr(links, "call", AsyncMock(side_effect=AssertionError("a node was asked")))
    judge = await reader_judge.ReaderJudge.of(links.ledger, Cards(tables, lambda: links.ledger), ANN, NURSE.public)
    assert [(one.held.pid, bool(one.held.consents)) for one in judge.separated] == [(duplicate, duplicate == TWIN)]


def test_only_members_get_merged_consents() -> None:
    """The request can name any identity as unconfirmed, so even the patient herself may not make it."""
    state = Enrolled().claimed().state
    for asker in (ANN_KEY, NURSE):
        with pytest.raises(Rejected) as refused:
            merged_consents(AccountKey(asker.public), GetMergedConsents(1, ANN, (TWIN,)), 0, state)
        assert refused.value.code is Code.E_ROLE


async def test_a_restriction_makes_a_service_notice_the_new_protocol_version(monkeypatch) -> None:
    """Read in the form of version 3, one hidden visit would close the whole chart."""
    ledger, forms = AsyncMock(), [held(restriction(), version=version) for version in (3, 4)]
    asking = AsyncMock(side_effect=lambda *_: forms[ledger.update_epochs.await_count])
    monkeypatch.setattr("p2pledger.custodian.reads.deciding_state.patient_consents", asking)
    assert await own_consents(ledger, ANN) == forms[1]
