"""Further servers of pages, from the command that an operator types."""

import subprocess
import sys
from collections.abc import Iterator
from contextlib import contextmanager

from p2pledger.demo.participants import A
from tests.processes.browser.world import World


@contextmanager
def served(world: World, *options: str, at: str = A) -> Iterator[str]:
    """The address for patients."""
    stage = world.stage
    nodes = [f"--node={one.host}:{one.port}={one.key.hex()}" for one in stage.cluster.addresses()]
    usual = [f"--home={stage.cluster.homes[at]}", "--listen=127.0.0.1:0", f"--names={stage.folder / 'names'}"]
    command = [sys.executable, "-m", "p2pledger", "pages", "serve", *usual, *nodes, *options]
    with subprocess.Popen(command, stderr=subprocess.PIPE, text=True) as process:
        try:
            line = process.stderr.readline().strip()
            assert line.startswith("patients: "), line
            yield line.removeprefix("patients: ")
        finally:
            process.kill()
