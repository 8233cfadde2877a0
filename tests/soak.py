"""Four nodes under load and among strangers, whose memory must stay flat: `python -m tests.soak --minutes 60`.

Members send what a health service sends; clients and strangers come and go all the time. Memory is what a node has for
itself (RssAnon): pages of its stores are the system's. It may grow in the first third, while caches fill. After that
the trend of an hour must stay below a bound.
"""

import argparse
import signal
import sys
import time
from itertools import islice
from pathlib import Path
from statistics import linear_regression
from tempfile import TemporaryDirectory

import trio

from bench.population import Population
from p2pledger.client.ledger import open_ledger
from p2pledger.demo.cluster import Cluster
from p2pledger.primitives.errors import Unavailable

GROWTH_MIB_MAX = 16
"""In an hour, for each node."""
PATIENTS = 10_000
"""Enough for hours: each may have 256 consents."""
EACH = 200
"""Transactions sent together."""
SAMPLE_S = 10.0
JUNK = (b"", b"GET / HTTP/1.1\r\n\r\n", b"\x16\x03\x01\x02\x00\x01", b"\xff" * 5_000)


class Soak:
    """One run, and what was measured."""

    def __init__(self, cluster: Cluster, minutes: float) -> None:
        self.cluster, self.seconds = cluster, 60 * minutes
        self.began = time.monotonic()
        self.sent = self.strangers = 0
        self.memory: dict[str, list[tuple[float, float]]] = {name: [] for name in cluster.names}
        """Of each node: hours, MiB."""

    @property
    def passed_s(self) -> float:
        return time.monotonic() - self.began

    async def run(self) -> None:
        await self.cluster.start()
        await self.cluster.wait_ready()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._disturb)
            nursery.start_soon(self._measure)
            await self._load()
            nursery.cancel_scope.cancel()
        await self.cluster.stop()

    async def _load(self) -> None:
        """Every time by new sessions."""
        names = self.cluster.names
        wallets, now_ms = list(map(self.cluster.wallet, names)), time.time_ns() // 1_000_000
        population = Population(self.cluster.founding, wallets, len(names), PATIENTS, 1, now_ms)
        sending = [*population.registrations(), *population.stock("health", 10 * EACH, 0.0)]
        self.began = time.monotonic()
        while self.passed_s < self.seconds:
            async with open_ledger(
                self.cluster.founding, self.cluster.addresses(), population.organisations[0].sender.key
            ) as ledger:
                while sending and self.passed_s < self.seconds:
                    some, sending = sending[:EACH], sending[EACH:]
                    outcomes = await ledger.send_all([planned.data for planned in some])
                    busy = [one for one, told in zip(some, outcomes, strict=True) if isinstance(told, Unavailable)]
                    self.sent += len(some) - len(busy)
                    sending = [*busy, *sending]
            sending = [*population.stock("health", EACH, 0.0), *islice(population.plan("health", EACH, 0.0), EACH)]

    async def _disturb(self) -> None:
        """Somebody says nonsense, or nothing, to every port in turn."""
        while True:
            for member in self.cluster.members.values():
                for place in (member.created.p2p, member.created.client, member.created.ops):
                    with trio.move_on_after(1):
                        async with await trio.open_tcp_stream(place.host, place.port) as stream:
                            await stream.send_all(JUNK[self.strangers % len(JUNK)])
                            self.strangers += 1
            await trio.sleep(0.1)

    async def _measure(self) -> None:
        while True:
            for name, pid in self.cluster.pids().items():
                (line,) = [one for one in Path(f"/proc/{pid}/status").read_text().splitlines() if "RssAnon" in one]
                self.memory[name].append((self.passed_s / 3600, int(line.split()[1]) / 1024))
            now = ", ".join(f"{found[-1][1]:.0f}" for found in self.memory.values())
            came = f"{self.sent:8} transactions  {self.strangers:6} strangers"
            print(f"{self.passed_s:6.0f} s  {came}  {now} MiB", flush=True)
            await trio.sleep(SAMPLE_S)

    def growth(self, name: str) -> float:
        """MiB per hour, by the trend after the first third."""
        later = self.memory[name][len(self.memory[name]) // 3 :]
        return linear_regression(*zip(*later, strict=True)).slope


def main() -> int:
    parser = argparse.ArgumentParser(prog="python -m tests.soak", description=__doc__)
    parser.add_argument("--minutes", type=float, default=60.0)
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the nodes end, too
    with TemporaryDirectory() as folder, Cluster.create(Path(folder) / "cluster", 4) as cluster:
        soak = Soak(cluster, parser.parse_args().minutes)
        trio.run(soak.run)
        grown = {name: soak.growth(name) for name in cluster.names}
        files = sum(path.stat().st_size for path in Path(folder).rglob("*") if path.is_file()) >> 20
    print(f"{soak.sent} transactions, {soak.strangers} strangers; {files} MiB of stores and logs")
    for name, mib in grown.items():
        print(f"{name}: {mib:+.1f} MiB of memory per hour")
    return int(max(grown.values()) > GROWTH_MIB_MAX)


if __name__ == "__main__":
    sys.exit(main())
