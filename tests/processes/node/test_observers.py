"""Nodes without a vote, as processes: they follow the chain, also one behind the other, and serve clients."""

import secrets

import pytest

from p2pledger.client.ledger import open_ledger
from p2pledger.primitives.errors import Code
from p2pledger.wallet.keyring import Wallet
from tests.processes.node.health import until
from tests.processes.node.observers import client_port, observe
from tests.processes.node.ports import reserved

pytestmark = pytest.mark.process


@pytest.mark.extended("processes")
async def test_an_observer_behind_another_one_serves_clients(consortium, tmp_path, exit_stack):
    """The members have no place left, so it follows an observer. Its client's transaction goes the same way to them."""
    cluster = consortium(4, has_records=False)
    members = cluster.names
    exit_stack.enter_context(reserved(observe(cluster, tmp_path, ["near", "far"], places=1, servers=3)))

    async def no_place_is_left() -> bool:
        return await cluster.metric("near", "p2pledger_p2p_links") == 3

    await cluster.start(*members)
    await cluster.wait_ready(*members)
    await cluster.start("near")
    await cluster.wait_ready("near")
    await until(no_place_is_left, "a link to each member that serves observers")
    await cluster.start("far")
    await cluster.wait_ready("far")
    house, (near, far) = cluster.wallet(members[0]), (client_port(cluster, name) for name in ("near", "far"))
    physician = Wallet(secrets.token_bytes(32)).at(house.organisation)
    async with open_ledger(cluster.founding, [far], physician.signing) as ledger:
        followed = (await ledger.condition(far)).observing.sources
        assert [one.node for one in followed] == [near.key]
        receipt = await ledger.submit(physician.registration("practitioner", bytes(32)), cosigners=[house.account])
    assert receipt.code == Code.OK
