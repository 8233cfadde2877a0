"""Measure what a transaction costs each node when it travels alone, beside release 0.2.0 and in turn with it.

Each release runs four validators with its newest protocol version. The client asks for no proof. The figures cover
whole rounds, including the checkpoints and empty blocks that come later. This needs Linux and the Git history.
"""

import argparse
import sys
import tempfile
import time
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from pathlib import Path
from statistics import median

import trio

from bench.baselines.released import CHECKOUT, unpack
from bench.population import Population
from bench.procfs import exact_cpu_s, usage
from bench.progress import ProgressDisplay
from p2pledger.chain.block import PROTOCOL_VERSION
from p2pledger.client.ledger import LedgerClient, open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.errors import P2PLedgerError, Unavailable

RELEASE, COMMIT, NODES = "0.2.0", "16bba46", 4
ROWS = ("CPU ms", "KB written", "durable writes", "blocks", "CPU ms, including the cost of resting", "p50 latency ms")
_METRICS = ("p2pledger_store_commits_total", "p2pledger_consensus_block_transactions_count")
_IDLE_S = 5.0


@dataclass
class Contender:
    """One release's validators, and a client for each of them."""

    cluster: Cluster
    clients: list[LedgerClient]
    population: Population

    async def send(self, data: bytes, number: int = 0) -> float:
        """Commit a transaction through one of the nodes, and return the milliseconds that it took."""
        began_s = time.monotonic()
        (outcome,) = await self.clients[number % NODES].send_all([data])
        if isinstance(outcome, Exception) or outcome.code:
            raise Unavailable(f"a transaction failed: {outcome}")
        return 1000 * (time.monotonic() - began_s)

    async def spent(self, transactions: list[bytes], pause_s: float) -> list[float]:
        """Send the transactions one by one, and return the figures of ROWS per transaction and node."""
        counted, at_rest = await self._counts(), self._resources()
        await trio.sleep(_IDLE_S)
        before, began_s, latencies = self._resources(), time.monotonic(), []
        for number, data in enumerate(transactions):
            latencies.append(await self.send(data, number))
            await trio.sleep(pause_s)
        after, rests = self._resources(), (time.monotonic() - began_s) / _IDLE_S
        totals = [
            last - first - rests * (first - early) for early, first, last in zip(at_rest, before, after, strict=True)
        ]
        totals += [last - first for first, last in zip(counted, await self._counts(), strict=True)]
        totals.append(after[0] - before[0])
        return [*(total / NODES / len(transactions) for total in totals), median(latencies)]

    def _resources(self) -> tuple[float, float]:
        pids = self.cluster.pids().values()
        written = [one.written_bytes for one in map(usage, pids) if one is not None and one.written_bytes is not None]
        if len(written) < NODES:
            raise Unavailable(f"a node has stopped, or /proc/PID/io cannot be read\n{self.cluster.log_tail()}")
        return 1000 * exact_cpu_s(pids), sum(written) / 1000

    async def _counts(self) -> list[float]:
        return [sum([await self.cluster.metric(name, metric) for name in self.cluster.names]) for metric in _METRICS]


@asynccontextmanager
async def contender(source: Path, folder: Path, version: int) -> AsyncIterator[Contender]:
    """Run four validators from the code in `source`, and register a few patients."""
    async with AsyncExitStack() as stack:
        cluster = stack.enter_context(Cluster.create(folder, NODES, has_records=False, rules=version))
        await cluster.start(environ={"PYTHONPATH": str(source), "PYTHONSAFEPATH": "1"})
        await cluster.wait_ready(timeout_s=120)
        wallets = [cluster.wallet(name) for name in cluster.names]
        clients = [
            await stack.enter_async_context(open_ledger(cluster.founding, [node], wallet.account))
            for node, wallet in zip(cluster.addresses(), wallets, strict=True)
        ]
        one = Contender(cluster, clients, Population(cluster.founding, wallets, NODES, 8, 1, time.time_ns() // 10**6))
        for planned in one.population.registrations():
            await one.send(planned.data)
        await trio.sleep(1)
        yield one


def table_of(old: list[list[float]], new: list[list[float]]) -> str:
    """Format the means of both releases' rounds, with the lowest and highest ratio of a round."""
    lines = [f"{'per transaction and node':40}{RELEASE:>9}{'this tree':>11}{'ratio':>7}  rounds"]
    for row, name in enumerate(ROWS):
        before, after = (sum(one[row] for one in rounds) / len(rounds) for rounds in (old, new))
        ratios = [ours[row] / theirs[row] for theirs, ours in zip(old, new, strict=True)]
        lines.append(
            f"{name:40}{before:9.2f}{after:11.2f}{after / before:7.2f}  {min(ratios):.2f} to {max(ratios):.2f}"
        )
    return "\n".join(lines)


async def run(given: argparse.Namespace, folder: Path) -> None:
    show = ProgressDisplay()
    rounds: tuple[list[list[float]], list[list[float]]] = [], []
    await unpack(folder, RELEASE, COMMIT)
    show.step(f"starting release {RELEASE} and this tree")
    async with (
        contender(folder, folder / "old", 2) as old,
        contender(CHECKOUT, folder / "new", PROTOCOL_VERSION) as new,
    ):
        for number in range(given.rounds):
            show.step(f"round {number + 1} of {given.rounds}")
            for one, results in zip((old, new), rounds, strict=True):
                planned = one.population.plan("minimal", given.transactions, 0.0)
                results.append(await one.spent([each.data for each in planned], given.pause))
    print(table_of(*rounds))


def main() -> None:
    parser = argparse.ArgumentParser(prog="python -m bench.lone", description=__doc__)
    parser.add_argument("--rounds", type=int, default=5, help="how often each release is measured")
    parser.add_argument("--transactions", type=int, default=40, help="number of transactions in a round")
    parser.add_argument("--pause", type=float, default=0.15, help="seconds between a result and the next transaction")
    given = parser.parse_args()
    if min(given.rounds, given.transactions, given.pause) <= 0:
        parser.error("--rounds, --transactions and --pause must be positive")
    with tempfile.TemporaryDirectory(prefix="p2pledger-bench-") as name:
        try:
            trio.run(run, given, Path(name))
        except P2PLedgerError as error:
            sys.exit(f"error: {error}")


if __name__ == "__main__":
    main()
