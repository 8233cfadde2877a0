"""A process that stands still, as while a virtual machine is copied, takes part again within seconds (P8, P10b)."""

import signal

import pytest
import trio

from tests.processes.node.health import height, hospital, load, votes_are_heard

pytestmark = pytest.mark.process
STILL_S = 2.0
WITHIN_S = 15.0


@pytest.mark.extended("processes")
async def test_who_stood_still_votes_again(consortium):
    """It lost its links and patience with a primary that was never away."""
    cluster = consortium(4)
    await cluster.start()
    await cluster.wait_ready()
    still = cluster.names[3]
    async with hospital(cluster) as at, load(at, 1) as running:
        await running.more(5)
        process = cluster.member(still).process
        process.send_signal(signal.SIGSTOP)
        await trio.sleep(STILL_S)
        above = await height(cluster, cluster.names[0]) + cluster.founding.parameters.window
        process.send_signal(signal.SIGCONT)
        await votes_are_heard(at, above, WITHIN_S)
