"""Run `p2pledger` commands as forks of one process that has imported the package.

Importing takes longer than most commands do, and setting up two hospitals takes dozens. The forks end with that
process, which ends with its parent.
"""

import gc
import importlib
import json
import os
import signal
import subprocess
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Sequence
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path
from typing import Any, TypeVar

from p2pledger.demo.cluster import ProcessFailed, node_environ

T = TypeVar("T")
WAIT_S_MAX = 300.0
"""Far more than a busy machine needs, so that only a fault reaches it."""
_PRELOADED = (
    *("cli.main", "cli.governance.member", "hospital.vault_process", "hospital.portal_process", "node.node"),
    *(
        "gateway.serve",
        "hospital.service_checks",
        "portal.staff.service",
        "custodian.adt.service",
        "service.database.sql.database",
    ),
)


def until(attempt: Callable[[], T | None], what: str, every_s: float = 0.1) -> T:
    """Repeat an attempt until its result is true, and return that. Raises ProcessFailed."""
    deadline_s = time.monotonic() + WAIT_S_MAX
    while not (found := attempt()):
        if time.monotonic() > deadline_s:
            raise ProcessFailed(f"waited {WAIT_S_MAX:g} s in vain until {what}")
        time.sleep(every_s)
    return found


@dataclass(frozen=True, slots=True)
class Done:
    """A command that has ended."""

    words: Sequence[str]
    status: int
    stdout: str
    stderr: str

    @property
    def json(self) -> Any:
        """What it has printed, if anything."""
        return json.loads(self.stdout or "null")

    def checked(self) -> "Done":
        """Return this, or raise ProcessFailed if the command has failed."""
        if self.status:
            raise ProcessFailed(f"'{' '.join(self.words)}' exited with {self.status}: {self.stderr}{self.stdout}")
        return self


class Launcher:
    """Starts commands. Any thread may use it."""

    def __init__(self) -> None:
        self._lock = threading.Lock()
        self._process = subprocess.Popen(  # noqa: S603 -- this interpreter
            [sys.executable, "-m", __name__],
            stdin=subprocess.PIPE,
            stdout=subprocess.PIPE,
            env=node_environ({}),
            start_new_session=True,
        )

    def close(self) -> None:
        """Kill all commands that are still running."""
        with self._lock:
            self._process.communicate()

    def start(self, words: Sequence[object], stdout: Path, stderr: Path) -> int:
        """Start a command that appends its output to these files, and return its process id."""
        return int(self._ask([[*map(str, words)], str(stdout), str(stderr)]))

    def status(self, pid: int) -> int | None:
        """Return a command's exit status, or None while it runs."""
        status: int | None = self._ask(pid)
        return status

    def wait(self, pid: int) -> int:
        """Wait for a command to end, and return its exit status."""
        until(lambda: self.status(pid) is not None, f"process {pid} ends", 0.02)
        return self.status(pid) or 0

    def run(self, *words: object) -> Done:
        """Run a command with JSON output."""
        with tempfile.TemporaryDirectory() as folder:
            out, err = Path(folder, "out"), Path(folder, "err")
            status = self.wait(self.start(["--output", "json", *words], out, err))
            return Done([*map(str, words)], status, out.read_text(), err.read_text())

    def _ask(self, request: object) -> Any:
        assert self._process.stdin is not None and self._process.stdout is not None
        with self._lock:
            self._process.stdin.write(json.dumps(request).encode() + b"\n")
            self._process.stdin.flush()
            return json.loads(self._process.stdout.readline())


def _serve() -> list[Any] | None:
    """Answer the launcher until it closes. In a fork, return the request that it is to carry out."""
    statuses: dict[int, int | None] = {}
    for request in map(json.loads, sys.stdin):
        if isinstance(request, list):
            if not (pid := os.fork()):
                return request
            statuses[pid] = None
        elif statuses[request] is None and (ended := os.waitpid(request, os.WNOHANG))[0]:
            statuses[request] = os.waitstatus_to_exitcode(ended[1])
        with suppress(BrokenPipeError):
            os.write(1, json.dumps(pid if isinstance(request, list) else statuses[request]).encode() + b"\n")
    for pid in [pid for pid, status in statuses.items() if status is None]:
        os.kill(pid, signal.SIGKILL)
        os.waitpid(pid, 0)
    return None


def _main() -> None:
    command_line, *_ = [importlib.import_module(f"p2pledger.{name}") for name in _PRELOADED]
    gc.freeze()
    if (request := _serve()) is not None:
        words, *files = request
        for descriptor, file in enumerate([os.devnull, *files]):
            os.dup2(os.open(file, os.O_RDWR | os.O_CREAT | os.O_APPEND, 0o600), descriptor)
        command_line.main(words)


if __name__ == "__main__":
    _main()
