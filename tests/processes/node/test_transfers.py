"""A member that was away while the others pruned what it lacks goes on by itself (P21)."""

import pytest

from p2pledger.health.pruning import Prune
from p2pledger.primitives import limits
from p2pledger.primitives.errors import Code
from p2pledger.primitives.ids import Height
from tests.processes.node.health import agree, height, hospital, load, logged, reaches, register

pytestmark = pytest.mark.process


@pytest.mark.extended("processes")
async def test_back_after_a_pruning_without_a_command(consortium):
    """Nobody can give it the blocks any more: it takes the state from the others, opens its stores anew, and votes."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    late, others = cluster.names[3], cluster.names[:3]
    async with hospital(cluster, others) as at:
        await cluster.stop(late)
        missed = await height(cluster, others[0])
        async with load(at, 1) as running:
            while await height(cluster, others[0]) < missed + limits.PRUNE_DISTANCE_HEIGHTS + 20:
                await running.more(10)
        approval = Prune(Height(missed + 20), (), None)
        cosigners = [cluster.wallet(name).account for name in others[1:]]
        assert (await at.ledger.submit(approval, cosigners=cosigners)).code == Code.OK
        for _ in range(4):  # what is approved goes with the next checkpoints
            await register(cluster, at.wallet, "practitioner", others)
            await reaches(cluster, others, await height(cluster, others[0]) + 1)

        await cluster.start(late)
        await cluster.wait_ready(late)
        await logged(cluster, late, "range_pruned")
        await logged(cluster, late, "state_taken")

        cluster.kill(others[2])  # now nothing is decided without the one that was away
        async with load(at, 5) as running:
            await running.more(20)
        await reaches(cluster, [late], await height(cluster, others[0]))
    await agree(cluster, running.receipts)
