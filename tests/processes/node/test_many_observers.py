"""`make observers`: thirty nodes without a vote on one machine, of which some freeze."""

import signal
from pathlib import Path

import pytest

from p2pledger.demo.cluster import Cluster
from p2pledger.home.home import Home
from p2pledger.node.home.ledger import stopped_ledger
from p2pledger.primitives.codec import encode
from p2pledger.primitives.ids import Height
from tests.processes.node.health import height, hospital, load, reaches
from tests.processes.node.observers import observe
from tests.processes.node.ports import reserved

pytestmark = [pytest.mark.process, pytest.mark.extended("observers")]

OBSERVERS, PLACES, AT_ONCE = 30, 6, 6


def rss_mib(cluster: Cluster, name: str) -> float:
    """Memory of its process."""
    status = Path(f"/proc/{cluster.pids()[name]}/status").read_text()
    return int(status.partition("VmRSS:")[2].split()[0]) / 1024


async def test_thirty_follow_whoever_freezes(consortium, tmp_path, exit_stack):
    """Each gets every block about once, members serve as many as they have places for, and a third stands still."""
    cluster = consortium(4, has_records=False)
    members, observers = cluster.names, [f"observer-{i:02}" for i in range(OBSERVERS)]
    exit_stack.enter_context(reserved(observe(cluster, tmp_path, observers, PLACES)))
    await cluster.start(*members)
    await cluster.wait_ready(*members)
    for first in range(0, OBSERVERS, AT_ONCE):
        await cluster.start(*observers[first : first + AT_ONCE])
        await cluster.wait_ready(*observers[first : first + AT_ONCE], timeout_s=300)
    async with hospital(cluster, members) as at, load(at, 8) as running:
        await running.more(200)
        frozen, others = observers[::3], [name for name in observers if name not in observers[::3]]
        for name in frozen:
            cluster.member(name).process.send_signal(signal.SIGSTOP)
        await running.more(200)
    await reaches(cluster, others, await height(cluster, members[0]))
    for name in frozen:
        cluster.member(name).process.send_signal(signal.SIGCONT)
    await reaches(cluster, observers, await height(cluster, members[0]))

    assert max([await cluster.metric(name, "p2pledger_p2p_observers") for name in members]) <= PLACES
    received = [await cluster.metric(name, "p2pledger_p2p_received_bytes_total") for name in others]
    sizes = [rss_mib(cluster, name) for name in observers]
    await cluster.stop()
    needed = blocks_bytes(cluster, others[0])
    print(
        f"{needed / 1e6:.1f} MB of blocks; received by observers: {min(received) / needed:.2f} to "
        f"{max(received) / needed:.2f} times as much; memory of each: {min(sizes):.0f} to {max(sizes):.0f} MiB"
    )
    assert sum(received) < 1.5 * needed * len(received)


def blocks_bytes(cluster: Cluster, name: str) -> int:
    """All blocks of a stopped node's ledger, with the certificates that prove them."""
    with stopped_ledger(Home.load(cluster.member(name).home, {})) as ledger:
        records = [ledger.block(Height(height)) for height in range(1, ledger.tip() + 1)]
        bodies = [ledger.body(key) for record in records for key in record.header.batches]
        return sum(len(encode(record)) for record in records) + sum(map(len, bodies))
