"""Everything that a node takes from its machine apart from the stores: clocks, threads and the network.

The real ones are the default. The whole-node simulation substitutes a virtual clock, a disk that takes virtual time and
an in-memory network, and runs the same tasks as a real node.
"""

import time
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import TypeAlias, TypeVar

import trio

from p2pledger.engine.events import Now
from p2pledger.network.transport import TLS_OVER_TCP, TLS_TO_OBSERVERS, Transport

T = TypeVar("T")
DiskWork: TypeAlias = Callable[[Callable[[], None]], Awaitable[None]]
"""Runs a durable write outside the driver's task and returns when it is done. Exceptions propagate."""


def machine_time() -> Now:
    """Return the current time on this machine's monotonic and wall clocks."""
    return Now(time.monotonic_ns() // 1_000_000, time.time_ns() // 1_000_000)


async def in_a_thread(write: Callable[[], T]) -> T:
    """Run a write in a worker thread. Cancellation waits for it, so a commit finishes before the process exits.

    On a slow disk every vote waits for such a write. This avoids `trio.to_thread`, which costs an extra turn of the
    event loop and renames the thread twice.
    """
    await trio.lowlevel.checkpoint_if_cancelled()
    task, token = trio.lowlevel.current_task(), trio.lowlevel.current_trio_token()
    limiter = trio.to_thread.current_default_thread_limiter()
    try:
        limiter.acquire_nowait()
    except trio.WouldBlock:
        await limiter.acquire()
    try:
        trio.lowlevel.start_thread_soon(write, lambda done: token.run_sync_soon(trio.lowlevel.reschedule, task, done))
        result: T = await trio.lowlevel.wait_task_rescheduled(lambda _: trio.lowlevel.Abort.FAILED)
        return result
    finally:
        limiter.release()


@dataclass(frozen=True, slots=True)
class NodeEnvironment:
    """A node's clocks, disk thread and network. The monotonic clock must advance at the same rate as trio's."""

    now: Callable[[], Now] = machine_time
    disk: DiskWork = in_a_thread
    transport: Transport = TLS_OVER_TCP
    observers: Transport = TLS_TO_OBSERVERS
    """The transport for links to this node's observers and to the nodes that it follows."""

    @property
    def has_real_disk(self) -> bool:
        """Whether a quick write may bypass `disk`. A simulated disk must see every write, to delay it or to crash."""
        return self.disk is in_a_thread
