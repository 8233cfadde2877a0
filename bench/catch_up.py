"""Measure how long a validator takes to catch up after missing many blocks.

Three of four real validators start with a chain that was built offline, and the fourth starts from the genesis. Its CPU
time until it has caught up is compared with the time needed to verify each transaction's signature once. With
--keep-mib the other three have archived their old blocks, so the fourth uses state sync instead of block sync.
"""

import argparse
import tempfile
import time
from pathlib import Path

import trio

from bench.floor import loop
from bench.history import History
from bench.population import Population
from bench.procfs import usage
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.engine.retention import Retention
from p2pledger.primitives.crypto import SigningKey
from p2pledger.primitives.errors import P2PLedgerError

ORGANISATIONS, PATIENTS = 3, 100
LOOK_S = 0.5


def make(folder: Path, blocks: int, each: int, keep_mib: int | None) -> tuple[Cluster, int]:
    """Create the consortium and build its chain. Return the cluster and the number of transactions on the chain."""
    cluster = Cluster.create(folder / "consortium", 4, name="Absence")
    others = cluster.names[:3]
    population = Population(
        cluster.founding,
        [cluster.wallet(name) for name in others],
        ORGANISATIONS,
        PATIENTS,
        1,
        cluster.founding.header.time_ms,
    )
    with History([cluster.members[name].home for name in others], each) as history:
        if keep_mib is not None:
            history.keep(Retention(bytes_max=keep_mib << 20))
        for planned in (population.registrations(), population.plan("minimal", blocks * each, 0.0)):
            for _ in history.extend(one.data for one in planned):
                pass
        return cluster, history.written


async def come_back(cluster: Cluster) -> tuple[int, float, float]:
    """Start the fourth validator and wait until it has caught up. Return its height, elapsed seconds and
    CPU seconds.
    """
    *others, late = cluster.names
    await cluster.start(*others)
    await cluster.wait_ready(*others)
    began_s = time.monotonic()
    await cluster.start(late)
    async with open_ledger(cluster.founding, cluster.addresses(others[:1]), SigningKey(bytes(32))) as ledger:
        tip = (await ledger.status()).height
    while True:
        await trio.sleep(LOOK_S)
        try:
            async with open_ledger(cluster.founding, [cluster.address(late)], SigningKey(bytes(32))) as ledger:
                with trio.fail_after(10):
                    height = (await ledger.status()).height
        except P2PLedgerError, trio.TooSlowError:  # It is starting, or reopening its stores.
            continue
        process = cluster.members[late].process
        spent = None if process is None else usage(process.pid)
        assert spent is not None, cluster.members[late].log_tail()
        print(f"{time.monotonic() - began_s:7.1f} s  height {height:,}  {spent.cpu_s:.1f} s of CPU time", flush=True)
        if height >= tip:
            return height, time.monotonic() - began_s, spent.cpu_s


def main() -> None:
    """Build the chain, then measure catching up."""
    parser = argparse.ArgumentParser(prog="python -m bench.catch_up", description=__doc__)
    parser.add_argument("--blocks", type=int, default=100_000)
    parser.add_argument("--each", type=int, default=10, help="transactions per block")
    parser.add_argument("--keep-mib", type=int, help="archive old blocks beyond this size, to force state sync")
    arguments = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        cluster, transactions = make(Path(name), arguments.blocks, arguments.each, arguments.keep_mib)
        with cluster:
            height, wall_s, cpu_s = trio.run(come_back, cluster)
    count, verifying_s = loop(3.0)
    bare_s = transactions * verifying_s / count
    print(
        f"{height:,} blocks with {transactions:,} transactions: {wall_s:.0f} s elapsed, {cpu_s:.0f} s of CPU "
        f"time; checking each signature once takes {bare_s:.0f} s: ratio {cpu_s / bare_s:.2f}"
    )


if __name__ == "__main__":
    main()
