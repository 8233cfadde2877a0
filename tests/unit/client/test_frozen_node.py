"""A node that neither answers nor refuses does not cost every request a timeout."""

import math

import pytest
import trio

from p2pledger.client.ledger import open_ledger
from p2pledger.client.links import Node
from p2pledger.client.timeouts import ClientTimeouts
from p2pledger.network import connection
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import NodeId
from tests.support.client.chain import Chain
from tests.support.client.nodes import HonestNode, client_of
from tests.support.health.world import BERG, batch
from tests.support.ledger.ledger import id16


@pytest.mark.slow
@pytest.mark.parametrize("position", [0, 1])
async def test_no_request_waits_for_a_frozen_node(position: int, monkeypatch: pytest.MonkeyPatch) -> None:
    """The timeouts are so long that a request which waited for the frozen node would never end."""
    monkeypatch.setattr(connection, "CONNECT_S_MAX", math.inf)
    chain, timeouts = Chain(), ClientTimeouts(silence_s=3_600)
    chain.tick()
    (frozen,) = await trio.open_tcp_listeners(0, host="127.0.0.1")
    async with frozen, client_of(chain, [HonestNode(chain) for _ in range(3)], BERG) as served:
        nodes = list(served.nodes)
        nodes.insert(position, Node(*frozen.socket.getsockname(), NodeId(bytes(32))))
        async with open_ledger(chain.founding, nodes, BERG, timeouts, lambda: chain.now_ms / 1000) as client:
            assert (await client.whoami()).role == "organisation"
            assert (await client.submit(batch(batch_id=id16("new")))).code == Code.OK
            assert await client.organisations()
            with pytest.raises(Rejected):
                await client.guardian_status(id16("nobody"))


async def test_nodes_that_are_all_slow_to_connect_are_still_used() -> None:
    chain = Chain()
    async with client_of(chain, [HonestNode(chain) for _ in range(2)], BERG, ClientTimeouts(head_start_s=0)) as client:
        assert (await client.whoami()).role == "organisation"


async def test_a_node_that_has_moved_is_reached_at_its_second_address() -> None:
    chain = Chain()
    async with client_of(chain, [HonestNode(chain)], BERG) as direct:
        (node,) = direct.nodes
        moved = Node(node.host, 1, node.key, fallback=(node.host, node.port))
        async with open_ledger(chain.founding, [moved], BERG) as ledger:
            assert (await ledger.whoami()).role == "organisation"
            assert not ledger.unreachable
