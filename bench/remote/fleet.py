"""Connect to the agents of all hosts of a run, and disconnect again, upon which each host cleans up."""

import os
import socket
import time
from collections.abc import AsyncIterator, Awaitable, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any, TypeVar

import trio

from bench.progress import ProgressDisplay
from bench.remote import bundle, ssh
from bench.remote.agent import TOKEN, Agent
from bench.remote.hosts import Host
from bench.remote.rpc import ENDS, Link
from p2pledger.home.config import Address
from p2pledger.primitives.errors import ConfigError, Unavailable

PING_S = 10.0
PING_S_MAX = 600.0
"""How long a host may take to answer before it counts as lost. Its answer may queue behind a large transfer."""
AGENT_S_MAX = 600.0
"""How long to wait for an agent's port. Kubernetes may still be pulling the image."""
CLOCK_OFFSET_S_MAX = 1.0
T = TypeVar("T")


@dataclass(frozen=True, eq=False)
class Machine:
    """A host whose agent is connected."""

    host: Host
    link: Link
    address: str
    """The name or IP address at which the other hosts reach this one."""
    facts: dict[str, Any]
    """The machine's hardware and software, as in environment.json."""


async def gather(calls: Iterable[Callable[[], Awaitable[T]]]) -> list[T]:
    """Run calls concurrently, and return their results in order."""
    results: dict[int, T] = {}

    async def run(index: int, call: Callable[[], Awaitable[T]]) -> None:
        results[index] = await call()

    async with trio.open_nursery() as nursery:
        for index, call in enumerate(calls):
            nursery.start_soon(run, index, call)
    return [results[index] for index in range(len(results))]


async def clock_offsets(link: Link) -> tuple[float, float, float]:
    """Return how far a host's monotonic and wall clocks are ahead of ours, and the round-trip time.

    As in NTP, the quickest of several round trips is used. The error is at most half of it.
    """
    trips = []
    for _ in range(5):
        sent = time.monotonic()
        monotonic, wall = await link.call(Agent.clock)
        trip = time.monotonic() - sent
        trips.append((monotonic - (sent + trip / 2), wall - (time.time() - trip / 2), trip))
    return min(trips, key=lambda found: found[2])


@asynccontextmanager
async def open_fleet(hosts: Sequence[Host], show: ProgressDisplay) -> AsyncIterator[list[Machine]]:
    """Install and connect all hosts concurrently. Raise Unavailable, naming the host, if one fails.

    Leaving the block, for any reason, waits until the SSH hosts have killed their processes and removed their files.
    """
    archive = b""
    if any(host.ssh for host in hosts):
        ssh.require_library()
        archive = bundle.archive()
    if any(host.agent for host in hosts) and not os.environ.get(TOKEN):
        raise ConfigError(f"hosts with `agent` need the agents' secret in the environment variable {TOKEN}")
    machines: dict[int, Machine] = {}

    async def connect(index: int, host: Host) -> None:
        link, hostname = await (
            nursery.start(_over_ssh, host, archive, show) if host.ssh else nursery.start(_over_tcp, host)
        )
        facts = await link.call(Agent.describe)
        _, ahead_s, trip_s = await clock_offsets(link)
        if abs(ahead_s) > CLOCK_OFFSET_S_MAX + trip_s:
            show.step(
                f"  warning: the clock of {host.name} is off by {ahead_s:+.1f} s; validators need synchronised clocks"
            )
        machines[index] = Machine(host, link, host.address or hostname, facts | {"role": host.role})
        nursery.start_soon(_ping, link)
        show.step(f"  {host.name} is ready ({len(machines)} of {len(hosts)})")

    show.step(f"connecting to {len(hosts)} host{'s' if len(hosts) > 1 else ''}{', and installing' if archive else ''}")
    async with trio.open_nursery() as nursery:
        try:
            async with trio.open_nursery() as connecting:
                for index, host in enumerate(hosts):
                    connecting.start_soon(connect, index, host)
            yield [machines[index] for index in range(len(hosts))]
        finally:
            show.step("cleaning up the hosts")
            nursery.cancel_scope.cancel()


async def _over_ssh(
    host: Host, archive: bytes, show: ProgressDisplay, task_status: trio.TaskStatus[tuple[Link, str]]
) -> None:
    """Keep a host's SSH session open until cancelled."""
    ours, theirs = socket.socketpair()
    session, ended = ssh.SshSession(host, archive, theirs), trio.Event()
    link, was_ready = Link(host.name, trio.SocketStream(trio.socket.from_stdlib_socket(ours))), False
    trio.lowlevel.start_thread_soon(session.run, _setter(ended))
    try:
        if was_ready := await link.await_greeting():
            task_status.started((link, session.hostname))
            await link.run()
        await ended.wait()
        link.fail(session.failure or "the agent has exited")
        if not was_ready:
            raise Unavailable(f"{host.name}: {session.failure or 'the agent exited before it was ready'}")
    finally:
        await link.aclose()
        with trio.CancelScope(shield=True):
            await ended.wait()
        if was_ready and session.failure:
            show.step(
                f"  warning: {host.name}: {session.failure.splitlines()[0]}. It cleans up by itself once it notices; "
                f"if it has crashed, remove its folder {host.folder}/p2pledger-bench-*"
            )


def _setter(event: trio.Event) -> Callable[[Any], None]:
    """Return a function with which a thread hands over its outcome and sets an event."""
    token = trio.lowlevel.current_trio_token()

    def deliver(outcome: Any) -> None:
        token.run_sync_soon(event.set)
        outcome.unwrap()  # Print the traceback if the thread has crashed.

    return deliver


async def _over_tcp(host: Host, task_status: trio.TaskStatus[tuple[Link, str]]) -> None:
    """Keep the connection to a listening agent open until cancelled."""
    address, reason = Address.parse(host.agent), "it is busy with another run"
    with trio.move_on_after(AGENT_S_MAX):
        while True:
            try:
                stream = await trio.open_tcp_stream(*address)
                await stream.send_all(os.environ[TOKEN].encode())
                break
            except ENDS as error:
                reason = str(error.__cause__ or error)
                await trio.sleep(1)
        link = Link(host.name, stream)
        try:
            if not await link.await_greeting():
                raise Unavailable(f"{host.name}: the agent refused the connection; check {TOKEN}")
        except BaseException:
            await link.aclose()
            raise
        reason = ""
    if reason:
        raise Unavailable(f"{host.name}: no agent answered within {AGENT_S_MAX:g} s: {reason}")
    try:
        task_status.started((link, address.host))
        await link.run()
        link.fail("the connection to its agent was lost")
    finally:
        await link.aclose()


async def _ping(link: Link) -> None:
    """Show an agent that the controller is alive, and fail all calls to a host that has stopped answering."""
    while True:
        await trio.sleep(PING_S)
        try:
            with trio.fail_after(PING_S_MAX):
                await link.call(Agent.clock)
        except trio.TooSlowError:
            return link.fail(f"its agent has not answered for {PING_S_MAX:g} s")
        except Unavailable:
            return
