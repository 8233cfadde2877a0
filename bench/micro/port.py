"""Measure what submitting transactions costs a node outside its engine, and what it costs the client.

One real validator runs in this process, with TLS, durable votes and LMDB. The benchmark's client runs in another
thread, so that each has its own CPU time. `node` is the node's thread without its engine (client port, TLS, admission
and event loop), and `client` is the client's thread. Signature checks, storage and flushes run in other threads.
"""

import argparse
import gc
import sys
import tempfile
import time
from collections.abc import Sequence
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio

from bench.floor import loop
from bench.load_plan import PlanItem, SessionPlan, TimingLog
from bench.population import PlannedTransaction, Population
from bench.sessions import LedgerSession
from p2pledger.demo.cluster import Cluster
from p2pledger.home.home import Home
from p2pledger.node.main_loop import GC_YOUNG, SWITCH_S
from p2pledger.node.node import MemberNode, opened
from p2pledger.service.logs import configure_logs

IN_FLIGHT = 900
PATIENTS = 8


@dataclass
class ClosedLoop:
    """A client session that sends all transactions in order, keeping `in_flight` of them in flight."""

    plan: SessionPlan
    home: Home
    timings: TimingLog
    in_flight: int
    cpu_s: float = 0.0
    next: int = 0
    done: trio.Event = field(default_factory=trio.Event)

    async def run(self) -> None:
        """Send until every transaction has a reply."""
        self.session = LedgerSession(
            self.plan, self.home.founding, self.timings, time.monotonic, self._on_done, lambda _: False
        )
        for place in range(len(self.timings.items)):
            self.session.prepare(place)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.session.run)
            await self.session.connected.wait()
            began_s = time.thread_time()
            for _ in range(self.in_flight):
                self._send()
            await self.done.wait()
            self.cpu_s = time.thread_time() - began_s
            nursery.cancel_scope.cancel()

    def _send(self) -> None:
        if self.next < len(self.timings.items):
            self.next += 1
            self.session.put(self.next - 1)

    def _on_done(self) -> None:
        self._send()
        if self.timings.finished == len(self.timings.items):
            self.done.set()


def timings_of(planned: Sequence[PlannedTransaction]) -> TimingLog:
    return TimingLog(
        [PlanItem(number, 0, 0, one.account, one.nonce, one.data, 0.0) for number, one in enumerate(planned)]
    )


async def load(
    node: MemberNode,
    plan: SessionPlan,
    registrations: Sequence[PlannedTransaction],
    planned: Sequence[PlannedTransaction],
) -> list[float]:
    """Return the CPU microseconds per transaction of the node without its engine, of the engine, and of the client."""
    async with trio.open_nursery() as nursery:
        await nursery.start(node.take_part)
        host = SessionPlan(plan.number, plan.seed, (("127.0.0.1", node.ports["client"], node.home.node),))
        first = ClosedLoop(host, node.home, timings_of(registrations), 1)
        await trio.to_thread.run_sync(partial(trio.run, first.run))
        loop = ClosedLoop(host, node.home, timings_of(planned), IN_FLIGHT)
        began_s, engine_s = time.thread_time(), node.driver.cpu_s["engine"]
        await trio.to_thread.run_sync(partial(trio.run, loop.run))
        spent_s, engine_s = time.thread_time() - began_s, node.driver.cpu_s["engine"] - engine_s
        nursery.cancel_scope.cancel()
    assert not any(loop.timings.code), "a transaction was refused"
    return [1e6 * each / len(planned) for each in (spent_s - engine_s, engine_s, loop.cpu_s)]


def measure(folder: Path, transactions: int) -> list[float]:
    """Create a chain in this folder, and return the result of `load` on it."""
    cluster = Cluster.create(folder / "consortium", 1, name="Port")
    anywhere = {"P2PLEDGER_CLIENT__LISTEN": "127.0.0.1:0", "P2PLEDGER_P2P__LISTEN": "127.0.0.1:0"}
    home = Home.load(cluster.members[cluster.names[0]].home, anywhere)
    wallet = cluster.wallet(cluster.names[0])
    population = Population(cluster.founding, [wallet], 1, PATIENTS, 1, int(time.time() * 1000))
    registrations = list(population.registrations())
    planned = list(population.plan("minimal", transactions, 0.0))
    with opened(home) as node:
        return trio.run(load, node, SessionPlan(0, wallet.account.seed, ()), registrations, planned)


def main(given: Sequence[str] | None = None) -> None:
    """Parse the arguments, run the benchmark and print the results."""
    parser = argparse.ArgumentParser(prog="python -m bench.micro port", description=__doc__)
    parser.add_argument("--transactions", type=int, default=10_000)
    arguments = parser.parse_args(given)
    configure_logs("warning", "json")
    gc.set_threshold(GC_YOUNG, 20, 100)
    sys.setswitchinterval(SWITCH_S)
    before = loop(0.5)
    with tempfile.TemporaryDirectory() as name:
        found = measure(Path(name), arguments.transactions)
    after = loop(0.5)
    verify_us = 1e6 * (before[1] + after[1]) / (before[0] + after[0])
    print(f"{arguments.transactions} transactions, {IN_FLIGHT} in flight; a verification takes {verify_us:.1f} us")
    for what, spent_us in zip(("node", "engine", "client"), found, strict=True):
        print(f"  {what:8} {spent_us:8.1f} us/tx {spent_us / verify_us:6.2f} verifications")
