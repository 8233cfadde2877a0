"""Disks renewed one after the other: who got the chain from others passes it on, proves it and votes (P20, P21)."""

import shutil

import pytest

from p2pledger.chain.epoch_config import EpochConfigs
from p2pledger.consensus.anchor import check_receipt
from p2pledger.demo.cluster import Cluster
from tests.processes.node.health import agree, height, hospital, load, logged, quiet, receipt_at, until, votes_are_heard

pytestmark = [pytest.mark.process, pytest.mark.extended("renewals")]
WITHIN_S = 30.0
"""Once it runs, a node that has lost its journal says nothing until the chain is up to 68 heights further (P20)."""
RECEIPTS = 70
ACCUSATIONS = {"peer_disconnected", "sync_refused", "equivocation_seen", "message_rejected"}


@pytest.mark.parametrize("is_busy", [True, False])
async def test_each_disk_in_turn_is_renewed_and_everybody_votes_again(consortium, is_busy):
    """In the end every node has its blocks from one that had them from others; P15: also if nobody sends anything."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    async with hospital(cluster) as at, load(at, 2) as running:
        await running.more(RECEIPTS)
        if not is_busy:
            running.is_over = True
            await quiet(cluster, cluster.names)
        for name in cluster.names:
            await cluster.stop(name)
            for store in ("ledger", "state"):
                shutil.rmtree(cluster.homes[name] / "data" / store)
            begun = max([await height(cluster, other) for other in cluster.names if other != name])
            await cluster.start(name, arguments=["--accept-resign-risk"])
            await runs(cluster, name)
            await votes_are_heard(at, begun + cluster.founding.parameters.window, WITHIN_S)
            await cluster.wait_ready(name)
    told = [receipt.executed for receipt in running.receipts]
    for name in cluster.names:
        for nonce in range(1, RECEIPTS, 10):
            reply = await receipt_at(cluster, name, at.wallet, nonce)
            assert check_receipt(reply.evidence, EpochConfigs(cluster.founding)) in told
    said = {str(event.get("event")) for name in cluster.names for event in cluster.events(name)}
    assert "blocks_synced" in said
    assert not said & ACCUSATIONS, "nobody has lied"
    await agree(cluster, running.receipts)


async def runs(cluster: Cluster, name: str) -> None:
    """Wait until the process listens: how long a machine takes for that says nothing of agreement."""

    async def listens() -> bool:
        return bool(cluster.member(name).ports())

    await until(listens, f"the ports of {name!r}")


async def test_a_home_that_is_put_back_says_so_and_votes_again(consortium, tmp_path):
    """P20: as from yesterday's image; its peers tell it what it has forgotten."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    name = cluster.names[0]
    async with hospital(cluster) as at, load(at, 2) as running:
        await cluster.stop(name)
        shutil.copytree(cluster.homes[name], tmp_path / "copy")
        await cluster.start(name)
        await cluster.wait_ready(name)
        await running.more(RECEIPTS // 2)
        await cluster.stop(name)
        shutil.rmtree(cluster.homes[name])
        shutil.copytree(tmp_path / "copy", cluster.homes[name])
        begun = max([await height(cluster, other) for other in cluster.names[1:]])
        await cluster.start(name)
        await runs(cluster, name)
        await votes_are_heard(at, begun, WITHIN_S)
    await logged(cluster, name, "rollback_seen")
    await agree(cluster, running.receipts)
