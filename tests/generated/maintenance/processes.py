"""Run commands, nodes and services as forks of this process, which has imported the package and has no threads.

Importing takes longer than most commands do, and a sequence runs hundreds of them.
"""

import ctypes
import gc
import importlib
import json
import os
import pkgutil
import signal
import sys
import tempfile
import time
import traceback
from collections.abc import Callable
from contextlib import suppress
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import p2pledger
from p2pledger.cli.main import main
from p2pledger.custodian import daemon
from p2pledger.engine import empty_blocks, retention
from p2pledger.health.threshold import dkg
from p2pledger.node import node
from p2pledger.node.monitoring import line_copies
from p2pledger.primitives import limits
from p2pledger.service import runner

PATIENCE_S = 120
"""How long anything may take. It is far above what a busy machine needs, so only a fault reaches it."""
PHASE_MS = 6_000
_LIBC, _PR_SET_PDEATHSIG = ctypes.CDLL(None), 1
_NOT_NEEDED = ("p2pledger.__main__", "p2pledger.demo", "p2pledger.sim")


class Failure(Exception):
    """The product has broken a promise."""


def preload():
    """Import what the commands would, and keep the garbage collector from copying it into every fork."""
    for module in pkgutil.walk_packages(p2pledger.__path__, "p2pledger."):
        if not module.name.startswith(_NOT_NEEDED):
            try:
                importlib.import_module(module.name)
            except ModuleNotFoundError:  # It needs an optional library.
                continue
    gc.collect()
    gc.freeze()


def set_timers():
    """Change the timers that no setting reaches, in this process and its forks: shorter waits, and less idle work."""
    dkg.begin = partial(dkg.begin, phase_ms=PHASE_MS)
    empty_blocks.EVERY_MS = 10
    node.POST_EVERY_S = runner.POST_EVERY_S = daemon._BOOK_EVERY_S = 1.0
    line_copies.ASK_EVERY_S = 3.0


def archive_early():
    """Make nodes archive all blocks that they may. A restored node then needs state sync, and must fetch log lines."""
    limits.PRUNE_DISTANCE_HEIGHTS, retention.LOOK_MS = 30, 5_000
    node.retention_of = lambda _: retention.Retention(age_ms=1)


def fork(work: Callable[[], object], stdout, stderr, stdin=None) -> int:
    """Run `work` in a child with these files as its standard streams, and return the child's id."""
    sys.stdout.flush()
    sys.stderr.flush()
    if pid := os.fork():
        return pid
    status, sys.stdout = 1, sys.__stdout__
    try:
        signal.signal(signal.SIGTERM, signal.SIG_DFL)
        os.dup2(os.open(os.devnull, os.O_RDONLY) if stdin is None else stdin.fileno(), 0)
        os.dup2(stdout.fileno(), 1)
        os.dup2(stderr.fileno(), 2)
        work()
        status = 0
    except SystemExit as stop:
        status = stop.code or 0
    except BaseException:
        traceback.print_exc()
    finally:
        try:
            sys.stdout.flush()
            sys.stderr.flush()
        finally:
            os._exit(status)


@dataclass(frozen=True)
class Done:
    """A command that has ended."""

    words: tuple[str, ...]
    status: int
    stdout: str
    stderr: str

    @property
    def json(self):
        return json.loads(self.stdout)

    def __str__(self):
        return f"'{' '.join(self.words)}' exited with {self.status}: {self.stderr.strip() or self.stdout.strip()}"


def run(*words, typed=""):
    """Run a command with JSON output, and note it on stdout. Raise Failure if it crashes or hangs."""
    words = tuple(map(str, words))

    def command():
        signal.alarm(2 * PATIENCE_S)
        main(["--output", "json", *words])

    began_s = time.monotonic()
    with (
        tempfile.TemporaryFile("w+") as out,
        tempfile.TemporaryFile("w+") as err,
        tempfile.TemporaryFile("w+") as given,
    ):
        given.write(typed)
        given.seek(0)
        _, status, usage = os.wait4(fork(command, out, err, given), 0)
        out.seek(0)
        err.seek(0)
        done = Done(words, os.waitstatus_to_exitcode(status), out.read(), err.read())
    cost = f"{time.monotonic() - began_s:.2f} s, CPU {usage.ru_utime + usage.ru_stime:.2f} s"
    note(f"$ {' '.join(words)}  [status {done.status}, {cost}]\n{done.stderr}{done.stdout if done.status else ''}")
    if done.status < 0 or "Traceback (most recent call last)" in done.stderr:
        raise Failure(f"a command crashed or hung: {done}")
    return done


def succeed(*words, typed=""):
    """Run a command that must succeed. It is repeated only while it says to try again later."""
    deadline_s = time.monotonic() + PATIENCE_S
    while (done := run(*words, typed=typed)).status == 75 and time.monotonic() < deadline_s:
        time.sleep(1)
    if done.status:
        raise Failure(str(done))
    return done


def until(condition, what, pause_s=0.3):
    """Wait for a condition. Raise Failure if it does not come."""
    deadline_s = time.monotonic() + PATIENCE_S
    while not condition():
        if time.monotonic() > deadline_s:
            raise Failure(f"waited for {PATIENCE_S} s in vain until {what}")
        time.sleep(pause_s)


def note(text):
    """Add to the sequence's transcript. The time is UTC, as in the nodes' logs."""
    print(time.strftime("%H:%M:%S", time.gmtime()), text.rstrip(), flush=True)


class Daemon:
    """A process with a session of its own, as a service has. It runs until it is stopped, or its parent ends."""

    def __init__(self, work: Callable[[], object], log: Path):
        def detached():
            os.setsid()
            _LIBC.prctl(_PR_SET_PDEATHSIG, signal.SIGKILL)
            work()

        self.log = log
        with log.open("a") as file:
            self.pid = fork(detached, file, file)

    @staticmethod
    def of(log, *words):
        note(f"$ {' '.join(map(str, words))} &")
        return Daemon(partial(main, [*map(str, words)]), log)

    def require_running(self):
        """Raise Failure if the process has ended by itself."""
        if self.pid is not None and os.waitpid(self.pid, os.WNOHANG)[0]:
            self.pid = None
            raise Failure(f"a process has ended; {self.log.name} ends with: {self.log.read_text()[-1500:]}")

    def stop(self, how=signal.SIGTERM):
        if self.pid is None:
            return
        os.kill(self.pid, how)
        if how == signal.SIGKILL:  # It cannot end its children, such as the vault service's `doctor`.
            with suppress(ProcessLookupError):
                os.killpg(self.pid, how)
        until(self._is_reaped, f"the process of {self.log.name} stops", 0.02)

    def _is_reaped(self):
        pid, _, usage = os.wait4(self.pid, os.WNOHANG)
        if pid:
            self.pid = None
            note(f"the process of {self.log.name} has stopped [CPU {usage.ru_utime + usage.ru_stime:.2f} s]")
        return bool(pid)
