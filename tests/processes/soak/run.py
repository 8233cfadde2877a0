"""Show whether the memory of four nodes stops growing under load: `python -m tests.processes.soak.run`.

Members send the health mix as fast as the nodes take it, always through new sessions, while strangers send junk to
every port. The run judges a node's private memory (RssAnon). The mapped pages of its stores are reported beside it;
they are page cache, which grows with the stores until the kernel needs it. Private memory grows while the caches fill,
so only the trend after WARM_UP counts. docs/testing.md lists the caches.

The exit status is 0 if the memory is flat, 1 if it grows, and 2 if the run was too short to tell.
"""

import argparse
import math
import shutil
import signal
import sys
import time
from collections.abc import Iterator, Sequence
from itertools import groupby, islice
from pathlib import Path
from statistics import linear_regression
from tempfile import TemporaryDirectory, gettempdir
from typing import NamedTuple

import trio

from bench.population import PlannedTransaction, Population
from bench.procfs import map_bytes
from bench.series import group
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.errors import Rejected, Unavailable

PATIENTS = 70_000
"""More than the 65,536 entries of the largest caches, so that registering them fills those that count people."""
WARM_UP = 500_000
"""The transactions after which every cache has been full. Registration takes 140,000, and the write buffer needs
192,000 more for a pass with the health mix. The rest is a margin for LMDB's pool of dirty pages.
"""
JUDGED_LEAST = 1_500_000
"""The fewest transactions that give a trend. Caches are emptied when full, so memory rises and falls in between. With
only one million, nodes that do the same work can differ by 15 MiB per million, which is about the limit itself.
"""
TRANSACTIONS = 2_500_000
GROWTH_MIB_MAX = 16
"""The most that a node's private memory may grow in a million transactions. A leak of one small object each is more."""
DISK_BYTES_PER_TRANSACTION = 10_000
"""The disk space for all four nodes."""
ROUND = 3_000
"""The transactions that are in flight together."""
SAMPLE_S = 5.0
STOP_S_MAX = 300.0
"""Four nodes empty their full write buffers onto one disk."""
MIB = 1024 * 1024
JUNK = (b"", b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00\x01", b"\xff" * 5_000)


class Sample(NamedTuple):
    """One node's memory after a number of transactions."""

    transactions: int
    private_mib: float
    mapped_mib: float


class Soak:
    """One run, and what it has measured."""

    def __init__(self, cluster: Cluster, transactions: int, minutes: float, rate: float) -> None:
        self.cluster = cluster
        self.done = self.strangers = 0
        self.samples: dict[str, list[Sample]] = {name: [] for name in cluster.names}
        self._wanted, self._seconds, self._rate = transactions, 60 * minutes, rate
        print(f"creating {PATIENTS:,} patients", flush=True)
        wallets, now_ms = list(map(cluster.wallet, cluster.names)), time.time_ns() // 1_000_000
        self._population = Population(cluster.founding, wallets, len(wallets), PATIENTS, 1, now_ms)
        self._began = time.monotonic()

    @property
    def passed_s(self) -> float:
        return time.monotonic() - self._began

    async def run(self) -> None:
        await self.cluster.start()
        await self.cluster.wait_ready()
        self._began = time.monotonic()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._disturb)
            nursery.start_soon(self._sample_always)
            await self._load()
            nursery.cancel_scope.cancel()
        self._sample()
        await self.cluster.stop(timeout_s=STOP_S_MAX)

    def _rounds(self) -> Iterator[list[PlannedTransaction]]:
        """Yield rounds of transactions, each of which depends only on earlier rounds."""
        population = self._population
        for _, registrations in groupby(population.registrations(), lambda one: one.kind):
            while some := list(islice(registrations, ROUND)):
                yield some
        yield population.stock("health", ROUND, 0.0)
        while True:
            yield [*population.plan("health", ROUND, 0.0), *population.stock("health", ROUND, 0.0)]

    async def _load(self) -> None:
        """Send round after round. The next one is signed while the nodes work."""
        rounds = self._rounds()
        planned = next(rounds)
        while self.done < self._wanted and self.passed_s < self._seconds:
            async with trio.open_nursery() as nursery:
                for share in group(planned, lambda one: one.session):
                    nursery.start_soon(self._send, share)
                planned = await trio.to_thread.run_sync(next, rounds)
            await trio.sleep(max(0.0, self.done / self._rate - self.passed_s))

    async def _send(self, share: list[PlannedTransaction]) -> None:
        """Commit one organisation's transactions through a new session with its own node."""
        own, nodes = share[0].session, self.cluster.addresses()
        key = self._population.organisations[own].sender.key
        async with open_ledger(self.cluster.founding, nodes[own:] + nodes[:own], key) as ledger:
            while share and self.passed_s < self._seconds:
                outcomes = await ledger.send_all([one.data for one in share])
                again = []
                for one, outcome in zip(share, outcomes, strict=True):
                    if isinstance(outcome, Unavailable):
                        again.append(one)
                    else:
                        assert not isinstance(outcome, Rejected) and not outcome.code, f"{one.kind}: {outcome}"
                self.done += len(share) - len(again)
                share = again

    async def _disturb(self) -> None:
        """Send junk, or nothing, to every port in turn."""
        while True:
            for member in self.cluster.members.values():
                for place in (member.created.p2p, member.created.client, member.created.ops):
                    with trio.move_on_after(1):
                        async with await trio.open_tcp_stream(place.host, place.port) as stream:
                            await stream.send_all(JUNK[self.strangers % len(JUNK)])
                            self.strangers += 1
            await trio.sleep(0.1)

    async def _sample_always(self) -> None:
        while True:
            self._sample()
            await trio.sleep(SAMPLE_S)

    def _sample(self) -> None:
        pids = self.cluster.pids()
        for name, samples in self.samples.items():
            mapped = map_bytes(pids[name]) if name in pids else None
            assert mapped is not None, f"the node {name} has stopped"
            (line,) = [one for one in Path(f"/proc/{pids[name]}/status").read_text().splitlines() if "RssAnon" in one]
            samples.append(Sample(self.done, int(line.split()[1]) / 1024, mapped / MIB))
        newest = [samples[-1] for samples in self.samples.values()]
        print(
            f"{self.passed_s:6.0f} s {self.done:9,} of {self._wanted:,} transactions {self.strangers:7,} strangers  "
            f"private {', '.join(f'{one.private_mib:.0f}' for one in newest)} MiB  "
            f"mapped {', '.join(f'{one.mapped_mib:.0f}' for one in newest)} MiB",
            flush=True,
        )


def growth_mib(samples: Sequence[Sample]) -> float | None:
    """Return the trend of private memory after the warm-up, per million transactions. None means too short to tell."""
    judged = [one for one in samples if one.transactions >= WARM_UP]
    if not judged or judged[-1].transactions - judged[0].transactions < JUDGED_LEAST:
        return None
    return linear_regression([one.transactions / 1e6 for one in judged], [one.private_mib for one in judged]).slope


def report(samples: dict[str, list[Sample]]) -> int:
    """Print each node's memory and the verdict, and return the exit status."""
    trends = []
    for name, own in samples.items():
        trend = growth_mib(own)
        trends += [] if trend is None else [trend]
        print(
            f"{name}: private {own[-1].private_mib:.0f} MiB, at most {max(one.private_mib for one in own):.0f}"
            + ("" if trend is None else f", {trend:+.1f} per million transactions after the first {WARM_UP:,}")
            + f"; mapped {own[-1].mapped_mib:.0f} MiB"
        )
    if not trends:
        print(f"too short to tell: a trend needs more than {WARM_UP + JUDGED_LEAST:,} transactions")
        return 2
    is_growing = max(trends) > GROWTH_MIB_MAX
    print(f"{'growing' if is_growing else 'flat'}: the limit is {GROWTH_MIB_MAX} MiB per million transactions")
    return int(is_growing)


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.processes.soak.run", description=__doc__)
    parser.add_argument("--transactions", type=int, default=TRANSACTIONS, help="stop after this many")
    parser.add_argument("--minutes", type=float, default=60.0, help="stop after this long, even with fewer")
    parser.add_argument("--rate", type=float, default=math.inf, help="the most transactions a second")
    arguments = parser.parse_args()
    if not min(arguments.transactions, arguments.minutes, arguments.rate) > 0:
        parser.error("--transactions, --minutes and --rate must be above 0")
    needed = arguments.transactions * DISK_BYTES_PER_TRANSACTION
    if shutil.disk_usage(gettempdir()).free < needed:
        parser.error(f"the stores need {needed / 1e9:.0f} GB in {gettempdir()}; set TMPDIR to a larger disk")
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes end, too
    with TemporaryDirectory() as folder, Cluster.create(Path(folder) / "cluster", 4) as cluster:
        soak = Soak(cluster, arguments.transactions, arguments.minutes, arguments.rate)
        trio.run(soak.run)
        files = sum(path.stat().st_blocks * 512 for path in Path(folder).rglob("*") if path.is_file())
    print(f"{soak.done:,} transactions, {soak.strangers:,} strangers; {files // MIB:,} MiB of stores and logs")
    return report(soak.samples)


if __name__ == "__main__":
    sys.exit(main())
