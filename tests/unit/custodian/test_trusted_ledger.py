"""The vault service goes on without its own node, but never on the word of one other node (F-72)."""

import pytest
import trio
from msgspec.structs import replace
from trio.testing import MockClock

from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.custodian.trusted_ledger import TrustedLedger, _content
from p2pledger.health.wire.api import BlockReply, CurrentReply, GetCurrent
from p2pledger.health.wire.patient_api import ConsentStateReply, MergedConsentsReply
from p2pledger.primitives.errors import Code, Rejected, Unavailable
from tests.support.client.chain import Chain
from tests.support.client.scripted_nodes import ACCOUNT, NODES, Script, ScriptedLinks

OWN, FASTEST, *REST = NODES


def trusted(nursery: trio.Nursery, nodes: int = 4) -> tuple[ScriptedLinks, TrustedLedger]:
    chain = Chain()
    links = ScriptedLinks(nursery, chain, NODES[:nodes])
    return links, TrustedLedger(chain.founding, links, ACCOUNT, ClientTimeouts(), lambda: 0.0)


async def value(ledger: TrustedLedger) -> bytes | None:
    return (await ledger.ask_unverified(GetCurrent(0, b"key"), CurrentReply)).value


async def test_other_members_are_not_asked_while_the_own_node_answers(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    links, ledger = trusted(nursery)
    assert await value(ledger) == b"true"
    links.scripts[OWN].value = Code.E_ROLE
    with pytest.raises(Rejected):
        await value(ledger)
    assert links.queries == {OWN: 2}


@pytest.mark.parametrize("own", [Script(is_dead=True), Script(is_hung=True)])
@pytest.mark.parametrize("other", [Script(b"false"), Script(Code.E_ROLE), Script(is_hung=True)])
async def test_two_other_nodes_outvote_a_faulty_one(
    nursery: trio.Nursery, own: Script, other: Script, autojump_clock: MockClock
) -> None:
    links, ledger = trusted(nursery)
    links.scripts |= {OWN: own, FASTEST: other}
    assert await value(ledger) == b"true"
    began = trio.current_time()
    assert await value(ledger) == b"true"
    assert trio.current_time() - began < 0.1, "the own node is not waited for again"


@pytest.mark.parametrize("nodes", [2, 4])
async def test_one_other_node_is_never_believed(nursery: trio.Nursery, nodes: int, autojump_clock: MockClock) -> None:
    links, ledger = trusted(nursery, nodes)
    links.scripts |= {node: Script(is_dead=True) for node in NODES[:nodes] if node != FASTEST}
    with pytest.raises(Unavailable):
        await value(ledger)


async def test_a_lagging_own_node_is_only_the_last_resort(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    links, ledger = trusted(nursery)
    links.scripts[OWN].value = b"stale"
    ledger.reorder([FASTEST, *REST, OWN])
    assert await value(ledger) == b"true"
    links.scripts |= {node: Script(is_dead=True) for node in REST}
    assert await value(ledger) == b"stale"


async def test_other_nodes_agree_on_how_far_they_have_executed(nursery, autojump_clock):
    links, ledger = trusted(nursery)
    links.scripts |= {OWN: Script(is_dead=True), FASTEST: Script(height=99)}
    assert (await ledger.status()).executed == 10


def block_of(node, transactions=1):
    """Each node has its own certificate for a block."""
    chain = Chain()
    chain.tick()
    header = replace(chain.headers[0], batches=(bytes(32),))
    return BlockReply(node.port, header, chain.certificate(header) if node == REST[0] else None, (), transactions)


async def test_other_nodes_agree_on_a_block_whatever_their_certificates(nursery, autojump_clock):
    links, ledger = trusted(nursery)
    links.scripts = {node: Script(block=block_of(node), is_dead=node not in REST) for node in NODES}
    assert (await ledger.block(1)).transactions == 1


@pytest.mark.parametrize("lack", ["archived", "not executed"])
async def test_a_block_that_other_nodes_lack_is_neither_missing_nor_empty(nursery, autojump_clock, lack):
    links, ledger = trusted(nursery)
    lacking = Script(Code.E_NOT_FOUND) if lack == "archived" else Script(block=block_of(FASTEST, 0))
    links.scripts = dict.fromkeys(NODES, lacking) | {OWN: Script(is_dead=True)}
    with pytest.raises(Unavailable):
        await ledger.block(1)


def test_nodes_agree_on_a_patients_consents_whatever_the_requests_ids():
    def reply(number, is_deceased=False):
        return ConsentStateReply(number, MergedConsentsReply(number, (), None, None), (), True, is_deceased)

    assert _content(reply(1)) == _content(reply(2)) != _content(reply(2, is_deceased=True))
