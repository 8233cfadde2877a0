"""Four real nodes, each in its own network namespace: links can be cut in one direction, as real networks do.

    bridge p2pl-br   10.74.20.254
      p2pl-0 .. p2pl-3   10.74.20.1 .. 10.74.20.4

Rules of nftables inside a namespace decide what its node hears.
"""

import json
import os
import signal
import subprocess
import sys
import time
from collections.abc import Callable
from contextlib import suppress
from datetime import datetime
from pathlib import Path
from types import TracebackType

from p2pledger.demo.chaos.namespaces import Namespaces, address
from p2pledger.home.config import Address
from p2pledger.node.genesis.ceremony import create_consortium, default_members, render_config

N = 4
PATIENCE_S = 60.0
"""Only a test that fails waits for so long."""
_GET = (
    "import sys, urllib.request as r, urllib.error as e\n"
    "try: print(r.urlopen(sys.argv[1], timeout=5).read().decode())\n"
    "except (OSError, e.URLError): sys.exit(1)"
)


def sh(*command: str, check: bool = True) -> subprocess.CompletedProcess[str]:
    """Run a command; with `check` it must succeed."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    assert not check or done.returncode == 0, f"{' '.join(command)}: {done.stderr.strip()}"
    return done


class Consortium(Namespaces):
    """The homes, the namespaces and whatever runs in them; leaving the context ends and removes all of it."""

    def __init__(self, folder: Path) -> None:
        super().__init__(N)
        self.folder = folder
        self._running: dict[int, subprocess.Popen[bytes]] = {}

    def __enter__(self) -> "Consortium":
        made = create_consortium(
            self.folder,
            default_members(N),
            name="System test",
            created_ms=int(time.time() * 1000),
            parameters={"heartbeat_ms": "500", "timeout_ms": "500", "timeout_cap_ms": "2000"},
        )
        self.homes = [member.home for member in made]
        for index, member in enumerate(made):
            peers = {other.name: Address(address(i), 7420) for i, other in enumerate(made) if i != index}
            own = Address(address(index), 7420), Address("127.0.0.1", 7421), Address("127.0.0.1", 7422)
            (member.home / "config.toml").write_text(render_config(own, peers))
        super().__enter__()
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        for index in list(self._running):
            self.kill(index)
        super().__exit__(kind, error, trace)

    # Nodes

    def start(self, *indexes: int, prefix: tuple[str, ...] = (), environ: dict[str, str] | None = None) -> None:
        """Start nodes; `prefix` is a command that starts them differently (faketime)."""
        for index in indexes:
            self._running[index] = self._spawn(index, prefix, environ or {})

    def start_second(self, index: int) -> int:
        """Start another daemon on the home of a running one; its exit status."""
        return self._spawn(index, (), {}).wait(timeout=PATIENCE_S)

    def _spawn(self, index: int, prefix: tuple[str, ...], environ: dict[str, str]) -> subprocess.Popen[bytes]:
        command = ["ip", "netns", "exec", f"p2pl-{index}", *prefix]
        command += [sys.executable, "-m", "p2pledger", "start", "--home", str(self.homes[index])]
        with (self.folder / f"{index}.log").open("ab") as log:
            # A group of its own, because a prefix may be the parent of the node that a signal is meant for.
            return subprocess.Popen(
                command, stdout=log, stderr=log, env={**os.environ, **environ}, start_new_session=True
            )

    def stop(self, index: int) -> int:
        """SIGTERM; the exit status."""
        process = self._running.pop(index)
        os.killpg(process.pid, signal.SIGTERM)
        return process.wait(timeout=PATIENCE_S)

    def kill(self, index: int) -> None:
        """SIGKILL."""
        process = self._running.pop(index)
        with suppress(ProcessLookupError):
            os.killpg(process.pid, signal.SIGKILL)
        process.wait(timeout=PATIENCE_S)

    def get(self, index: int, path: str) -> str | None:
        """A page of a node's ops port; None while it says no."""
        url = f"http://127.0.0.1:7422{path}"
        command = ("ip", "netns", "exec", f"p2pl-{index}", sys.executable, "-c", _GET, url)
        done = sh(*command, check=False)
        return done.stdout if done.returncode == 0 else None

    def height(self, index: int) -> int:
        """The node's committed height by its own metrics; -1 while it does not answer."""
        for line in (self.get(index, "/metrics") or "").splitlines():
            if line.startswith("p2pledger_consensus_height "):
                return int(float(line.split()[1]))
        return -1

    def chain(self, index: int) -> str:
        return str(json.loads(self.get(index, "/version") or "{}").get("chain"))

    def until(self, what: str, holds: Callable[[], bool]) -> None:
        """Ask again until it holds; every question costs a process start, which is pause enough."""
        deadline = time.monotonic() + PATIENCE_S
        while not holds():
            ended = {i: process.returncode for i, process in self._running.items() if process.poll() is not None}
            assert not ended, f"waiting until {what}: nodes ended {ended}\n{self.logs(*ended)}"
            assert time.monotonic() < deadline, f"waited {PATIENCE_S} s until {what}\n{self.logs(*range(N))}"

    def clock_lead_s(self, index: int) -> float:
        """Return by how much the time in a node's last log line is ahead of the time at which it was written."""
        log = self.folder / f"{index}.log"
        written = log.stat()
        last = log.read_bytes()[: written.st_size].splitlines()[-1]
        return datetime.fromisoformat(json.loads(last)["timestamp"]).timestamp() - written.st_mtime

    def logs(self, *indexes: int) -> str:
        """The last lines of these nodes."""
        return "\n".join((self.folder / f"{i}.log").read_text()[-2_000:] for i in indexes)

    def until_height(self, wanted: int, *indexes: int) -> None:
        """Until all of these nodes have committed `wanted`."""
        self.until(f"height {wanted} at {indexes}", lambda: all(self.height(i) >= wanted for i in indexes))
