"""The CPU time that the benchmark charges to another system's servers."""

import subprocess
import sys

import pytest
import trio

from bench.baselines.servers import Servers

pytestmark = pytest.mark.slow

CHILD_CPU_S = 0.3
FORKING_SERVER = f"""
import os, sys, time
if os.fork() == 0:
    while time.process_time() < {CHILD_CPU_S}:
        pass
    os._exit(0)
os.wait()
print("served", flush=True)
sys.stdin.read()
"""


async def test_a_child_that_has_exited_still_counts():
    """PostgreSQL works in one process for each connection, and those have ended by the time a load is over."""
    command = [sys.executable, "-S", "-c", FORKING_SERVER]
    server = await trio.lowlevel.open_process(command, stdin=subprocess.PIPE, stdout=subprocess.PIPE)
    try:
        assert await server.stdout.receive_some()
        assert Servers(processes=[server]).cpu_s() >= CHILD_CPU_S - 0.02  # /proc rounds two values down to 10 ms.
    finally:
        await server.stdin.aclose()
        await server.wait()
        await server.stdout.aclose()
