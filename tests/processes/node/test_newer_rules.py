"""A real node that nobody has upgraded, among members who have gone on."""

from functools import partial

import pytest
import trio

from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.home.home import Home
from p2pledger.network.link import PeerHello
from p2pledger.network.peers import Peer, PeerLinks

pytestmark = pytest.mark.process


async def test_a_node_left_behind_by_new_rules_ends_with_78(consortium, nursery):
    """It says what the members have adopted and what to do; systemd does not start it again."""
    cluster = consortium(4)
    left, *upgraded = cluster.names
    await cluster.start(left)
    with trio.fail_after(30):
        while "p2p" not in cluster.member(left).ports():
            await trio.sleep(0.05)
    cards = {card.name: card for card in cluster.founding.genesis.cards}
    peers = {card.node: Peer(card.certificate) for card in cards.values()}
    there = {cards[left].node: ("127.0.0.1", cluster.member(left).ports()["p2p"])}
    for name in upgraded[:2]:
        key = Home.load(cluster.homes[name], {}).keys.node
        links = PeerLinks(key, cards[name].certificate, cluster.founding.chain, peers, dial=there)
        links._hello = PeerHello(PROTOCOL_VERSION + 1, cluster.founding.chain, links.node)
        nursery.start_soon(partial(links.serve, "127.0.0.1", 0))
    assert await cluster.wait_end(left) == 78
    told = (
        f"adopted protocol version {PROTOCOL_VERSION + 1}, "
        f"but this release supports only versions up to {PROTOCOL_VERSION}. Install a newer release"
    )
    assert told in cluster.member(left).log_tail()
