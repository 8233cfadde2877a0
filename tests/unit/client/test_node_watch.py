"""A long-running client asks healthy nodes first, wherever the dead or lagging one is listed (F-72)."""

import pytest
import trio
from trio.testing import MockClock

from p2pledger.client.links import Node
from p2pledger.client.node_watch import NodeWatch
from p2pledger.client.requests import Asker
from p2pledger.client.timeouts import ClientTimeouts
from tests.support.client.chain import Chain
from tests.support.client.scripted_nodes import ACCOUNT, NODES, Script, ScriptedLinks

FAULTS = [Script(is_dead=True), Script(is_hung=True), Script(height=9), Script(is_ready=False)]


def watched(nursery: trio.Nursery, own: Node | None) -> tuple[ScriptedLinks, NodeWatch]:
    chain = Chain()
    links = ScriptedLinks(nursery, chain, NODES)
    return links, NodeWatch(Asker(chain.founding, links, ACCOUNT, ClientTimeouts()), own)


@pytest.mark.parametrize("fault", FAULTS)
async def test_a_faulty_node_goes_last_and_returns_when_it_recovers(
    nursery: trio.Nursery, fault: Script, autojump_clock: MockClock
) -> None:
    links, watch = watched(nursery, NODES[2])
    healthy = [NODES[2], NODES[0], NODES[1], NODES[3]]
    await watch.survey()
    for node in NODES:
        links.scripts[node] = fault
        await watch.survey()
        assert list(links.in_order()) == [*(one for one in healthy if one != node), node]
        links.scripts[node] = Script()
        await watch.survey()
        assert list(links.in_order()) == healthy


async def test_one_node_cannot_make_the_others_look_behind(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    links, watch = watched(nursery, NODES[0])
    links.scripts[NODES[3]].height = 10**9
    await watch.survey()
    await watch.survey()
    assert list(links.in_order()) == NODES


async def test_a_node_that_is_a_moment_behind_keeps_its_place(nursery: trio.Nursery, autojump_clock: MockClock) -> None:
    links, watch = watched(nursery, NODES[0])
    for height in (100, 200, 300):
        for node in NODES:
            links.scripts[node].height = height - (20 if node == NODES[0] else 0)
        await watch.survey()
        assert links.preferred == NODES[0]


async def test_a_foreign_node_that_failed_a_request_is_not_put_first_again(
    nursery: trio.Nursery, autojump_clock: MockClock
) -> None:
    """It may claim to be ready and yet decide nothing."""
    links, watch = watched(nursery, NODES[0])
    links.scripts[NODES[0]].is_dead = True
    await watch.survey()
    links.pass_over(NODES[1])
    await watch.survey()
    assert links.preferred == NODES[2]
