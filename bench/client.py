"""A load process, which sends transactions that were signed in advance: `python -m bench.client PLAN`.

It reports readiness, progress and its final summary as JSON lines on stdout, and reads the start time from stdin. It
exits whenever stdin closes, because that means that its parent is gone.
"""

import gc
import json
import os
import random
import sys
import time
from pathlib import Path

import trio

from bench.load_plan import NEVER, ClientPlan, ClientReport, PlanItem, TimingLog, read_plan
from bench.sessions import AdapterSession, LedgerSession, Session
from bench.stats import quantile
from p2pledger.home.home import load_founding
from p2pledger.home.layout import Layout
from p2pledger.primitives.errors import InvalidInput, P2PLedgerError, Unavailable

PROGRESS_S = 0.25
CONNECT_S_MAX = 60.0
FIRST_IN_FLIGHT = 1_000
"""A closed loop starts with at most this many transactions, and doubles them with every round trip. An idle node would
refuse a larger burst, and its sessions would then keep fewer in flight than the plan says for many seconds.
"""
BACKLOG_STEP_S = 0.02
"""How often an open loop queues transactions while every session is backlogged. Waking for each one would take CPU time
from the overloaded nodes, and send nothing sooner.
"""


class Client:
    """One process's share of the load."""

    def __init__(self, plan: ClientPlan, items: list[PlanItem]) -> None:
        self.plan = plan
        self.timings = TimingLog(items)
        self.start = float("inf")
        """The start of the load, on the machine's monotonic clock."""
        self.next = 0
        """The index of the next transaction to send."""
        self.in_flight = 0
        self.ran_dry_s = NEVER
        self.lateness: list[float] = []
        self._idle = trio.Event()
        self.sessions = self._make_sessions()
        for place, item in enumerate(items):
            self.sessions[item.session].prepare(place)

    def _make_sessions(self) -> dict[int, Session]:
        plan, now_s = self.plan, self.now_s
        if plan.command:
            only = AdapterSession(plan.command, self.timings, now_s, self.on_done)
            return {item.session: only for item in self.timings.items} or {0: only}
        founding = load_founding(Layout(Path(plan.home)))
        rng = random.Random(plan.seed)
        proven = bytes(rng.random() < plan.proofs for _ in self.timings.items)
        return {
            session.number: LedgerSession(
                session, founding, self.timings, now_s, self.on_done, lambda place: bool(proven[place])
            )
            for session in plan.sessions
        }

    def now_s(self) -> float:
        """Return the seconds since the start."""
        return time.monotonic() - self.start

    def on_done(self) -> None:
        """Handle a completed transaction. In a closed loop, send the next one, and another while the loop grows."""
        self.in_flight -= 1
        if not self.plan.is_open and (now_s := self.now_s()) < self.plan.until_s:
            self._send_next(now_s)
            if self.in_flight < self.plan.in_flight:
                self._send_next(now_s)
        if not self.in_flight:
            self._idle.set()

    def _send_next(self, due_s: float) -> None:
        """Hand the next transaction to its session. Its latency counts from `due_s`, even if the session queues it."""
        place = self.next
        if place >= len(self.timings.items):
            if self.ran_dry_s == NEVER:
                self.ran_dry_s = self.now_s()
            return
        self.timings.due[place] = due_s
        self.next += 1
        self.in_flight += 1
        self.sessions[self.timings.items[place].session].put(place)

    async def run(self) -> ClientReport:
        """Connect, wait for the start time, send the load, and wait for the last replies and proofs."""
        spent_s = 0.0
        async with trio.open_nursery() as nursery:
            for session in set(self.sessions.values()):
                nursery.start_soon(session.run)
            with trio.move_on_after(CONNECT_S_MAX) as connecting:
                for session in set(self.sessions.values()):
                    await session.connected.wait()
            if connecting.cancelled_caught:
                raise Unavailable(f"a server was not ready within {CONNECT_S_MAX:.0f} s; see its log")
            _say({"ready": len(self.timings.items)})
            await self._wait_for_start(nursery)
            before_s = self._cpu_s()
            nursery.start_soon(self._show_progress)
            await (self._send_when_due() if self.plan.is_open else self._keep_full())
            await self.drain()
            spent_s = self._cpu_s() - before_s
            nursery.cancel_scope.cancel()
        lateness = quantile(sorted(self.lateness), 0.99) if self.lateness else 0.0
        return ClientReport(spent_s, lateness, self.ran_dry_s, missing_proofs=self.missing_proofs)

    async def drain(self) -> None:
        """Wait at most `drain_s` for the last replies, and then for the proofs, which need a later block.

        Stopping at the last reply would leave out the slowest proofs, and on a node with a backlog all of them.
        """
        with trio.move_on_after(self.plan.drain_s):
            while self.in_flight:
                self._idle = trio.Event()
                await self._idle.wait()
            for session in self._ledger_sessions():
                await session.wait_for_proofs()

    @property
    def missing_proofs(self) -> int:
        """The number of proofs that were requested and have not arrived."""
        return sum(session.missing_proofs for session in self._ledger_sessions())

    def _ledger_sessions(self) -> list[LedgerSession]:
        return [session for session in self.sessions.values() if isinstance(session, LedgerSession)]

    def _cpu_s(self) -> float:
        adapters = {session for session in self.sessions.values() if isinstance(session, AdapterSession)}
        return time.process_time() + sum(adapter.cpu_s() for adapter in adapters)

    async def _wait_for_start(self, nursery: trio.Nursery) -> None:
        orders = trio.lowlevel.FdStream(os.dup(0))
        line = bytes(await orders.receive_some(64))
        if not line:
            raise InvalidInput("stdin closed before the start time arrived; the parent process has exited")
        nursery.start_soon(self._end_with, orders, nursery.cancel_scope)
        gc.collect()
        gc.freeze()
        gc.disable()  # Everything is allocated by now, and a collection would show up as latency.
        start = float(line)
        await trio.sleep(max(0.0, start - time.monotonic()))
        self.start = start

    async def _end_with(self, orders: trio.lowlevel.FdStream, scope: trio.CancelScope) -> None:
        while await orders.receive_some(64):
            pass
        scope.cancel()

    async def _show_progress(self) -> None:
        while True:
            _say({"done": self.timings.finished})
            await trio.sleep(PROGRESS_S)

    async def _send_when_due(self) -> None:
        """Run an open loop: send each transaction at its due time, whether or not earlier ones have completed."""
        due = self.timings.due
        while self.next < len(due):
            now_s = self.now_s()
            while self.next < len(due) and due[self.next] <= now_s:
                self.lateness.append(now_s - due[self.next])
                self._send_next(due[self.next])
            if self.next < len(due):
                is_backlogged = all(session.is_backlogged for session in self.sessions.values())
                await trio.sleep(max(BACKLOG_STEP_S if is_backlogged else 0.0, due[self.next] - self.now_s()))

    async def _keep_full(self) -> None:
        """Run a closed loop, in which each reply triggers the next transaction, until time or transactions run out."""
        for _ in range(min(self.plan.in_flight, FIRST_IN_FLIGHT)):
            self._send_next(self.now_s())
        while self.now_s() < self.plan.until_s and (self.in_flight or self.ran_dry_s == NEVER):
            await trio.sleep(min(0.05, max(0.0, self.plan.until_s - self.now_s())))


def _say(value: dict[str, object]) -> None:
    sys.stdout.write(json.dumps(value) + "\n")
    sys.stdout.flush()


def _first(error: BaseException) -> BaseException:
    return _first(error.exceptions[0]) if isinstance(error, BaseExceptionGroup) else error


def main() -> int:
    """Run the plan in the file named by the first argument."""
    plan, items = read_plan(Path(sys.argv[1]))
    client = Client(plan, items)
    try:
        report = trio.run(client.run)
    except BaseException as error:
        first = _first(error)
        if not isinstance(first, P2PLedgerError | OSError):
            raise
        print(first, file=sys.stderr)
        return 1
    client.timings.write(Path(plan.out))
    print(report.to_json(), flush=True)
    return 0


if __name__ == "__main__":
    sys.exit(main())
