"""Run a hospital's programs as processes that can be killed or paused, and restarted at the same address."""

import os
import signal
import subprocess
from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field
from pathlib import Path

import trio

from bench.procfs import Usage, usage
from p2pledger.primitives.errors import Unavailable

READY_S_MAX = 240.0
"""HAPI's JPA server takes minutes to start on a busy machine."""
_POLL_S = 0.02


def stop_in_order() -> None:
    """Make SIGTERM and SIGINT stop this run and all its processes cleanly, even in a shell's background job."""
    signal.signal(signal.SIGINT, signal.default_int_handler)
    signal.signal(signal.SIGTERM, lambda *_: signal.raise_signal(signal.SIGINT))


@dataclass
class Program:
    """A program that listens on a local port."""

    name: str
    command: Sequence[str]
    port: int
    log: Path
    environ: Mapping[str, str] = field(default_factory=dict)
    process: subprocess.Popen[bytes] | None = None

    @property
    def url(self) -> str:
        return f"http://127.0.0.1:{self.port}"

    async def start(self) -> None:
        """Start the program and wait until it accepts connections. On failure, raise Unavailable with the end of its
        log.
        """
        assert self.process is None, f"{self.name} is already running"
        with self.log.open("ab") as log:
            self.process = subprocess.Popen(
                self.command,
                stdin=subprocess.DEVNULL,
                stdout=log,
                stderr=log,
                env={**os.environ, **self.environ},
                start_new_session=True,
            )
        with trio.move_on_after(READY_S_MAX):
            while self.process.poll() is None:
                try:
                    await (await trio.open_tcp_stream("127.0.0.1", self.port)).aclose()
                    return
                except OSError:
                    await trio.sleep(_POLL_S)
        raise Unavailable(f"{self.name} did not start:\n{self.log.read_text(errors='replace')[-2_000:]}")

    def kill(self) -> None:
        """Kill the process with SIGKILL, if it is running."""
        if self.process is not None:
            self.process.kill()
            self.process.wait()
            self.process = None

    def pause(self) -> None:
        """Suspend the process. Its connections stay open, but it stops responding."""
        self._signal(signal.SIGSTOP)

    def go_on(self) -> None:
        """Resume the process after `pause`."""
        self._signal(signal.SIGCONT)

    def _signal(self, number: int) -> None:
        assert self.process is not None, f"{self.name} is not running"
        self.process.send_signal(number)

    @property
    def usage(self) -> Usage:
        """The resources that the process has used so far. Raises Unavailable if it is not running."""
        found = None if self.process is None else usage(self.process.pid)
        if found is None:
            raise Unavailable(f"{self.name} is not running")
        return found
