"""Start and control the process that emulates the network: `bench.relay`, or `bench.packet_delay` in a namespace."""

import json
import subprocess
import sys
from collections.abc import Sequence
from dataclasses import dataclass
from itertools import permutations
from typing import Any

import msgspec
import trio

from bench.procfs import usage
from bench.relay import RelayCommand, RelayPlan, Route
from bench.sessions import end
from p2pledger.primitives.errors import Unavailable
from p2pledger.sim.wan import Wan


def full_mesh(ports: Sequence[int]) -> list[Route]:
    """Return a route from each node to each other node, given the ports on which the nodes listen."""
    return [Route(source, target, ports[target]) for source, target in permutations(range(len(ports)), 2)]


@dataclass(frozen=True)
class RunningRelay:
    """The process that delays a cluster's traffic."""

    process: trio.Process
    ports: dict[tuple[int | None, int], int]
    """The port to dial for each (source, target). Empty for `packet_delay`, which needs no other addresses."""

    @classmethod
    async def start(cls, plan: RelayPlan) -> "RunningRelay":
        """Start a relay, and wait until it listens. Raise Unavailable if it exits instead."""
        process, ports = await _start("bench.relay", plan)
        return cls(process, {(one.source, one.target): port for one, port in zip(plan.routes, ports, strict=True)})

    @classmethod
    async def start_packet_delay(cls, ports: Sequence[int], wan: Wan, seed: int) -> "RunningRelay":
        """Delay the packets to and from these ports in the kernel. Raise Unavailable if that is impossible."""
        plan = {"ports": ports, "one_way_ms": wan.one_way_ms, "jitter_ms": wan.jitter_ms, "seed": seed}
        process, _ = await _start("bench.packet_delay", plan)
        return cls(process, {})

    async def send(self, command: RelayCommand) -> None:
        """Send the relay a command."""
        await _write(self.process, command)

    def cpu_s(self) -> float:
        """Return the CPU time that the process has used."""
        seen = usage(self.process.pid)
        return seen.cpu_s if seen else 0.0

    async def aclose(self) -> None:
        """Stop the process, even if the caller is being cancelled."""
        with trio.CancelScope(shield=True):
            await end(self.process)


async def _start(module: str, plan: object) -> tuple[trio.Process, Any]:
    """Start a module with its plan, and return the process and the first line that it prints."""
    pipe = subprocess.PIPE
    command = [sys.executable, "-m", module]
    process = await trio.lowlevel.open_process(command, stdin=pipe, stdout=pipe, start_new_session=True)
    assert process.stdout is not None
    try:
        await _write(process, plan)
        line = b""
        while not line.endswith(b"\n"):
            data = await process.stdout.receive_some()
            if not data:
                raise Unavailable(f"{module} exited before it was ready; its error is printed above")
            line += data
    except BaseException:
        process.kill()
        raise
    return process, json.loads(line)


async def _write(process: trio.Process, value: object) -> None:
    assert process.stdin is not None
    try:
        await process.stdin.send_all(msgspec.json.encode(value) + b"\n")
    except trio.BrokenResourceError as error:
        raise Unavailable("the network relay has exited; its error is printed above") from error
