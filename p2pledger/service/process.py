"""Prepare a daemon's process: survive the loss of its terminal or log, and raise its limit on open files."""

import io
import json
import os
import resource
import select
import signal
import sys
from datetime import UTC, datetime

import structlog

from p2pledger.primitives.errors import ConfigError

CONNECTIONS_MIN = 16
"""A daemon does not start if it can open fewer connections than this."""
OWN_FILES = 64
"""File descriptors reserved for stores, keys, ports, threads and occasional writes, with some to spare."""
LOG_S_MAX = 0.1
"""How long a log line waits for a slow reader. After a timeout, later lines do not wait until the reader recovers."""

log = structlog.get_logger()


def become_daemon() -> None:
    """Make this process survive a closed terminal and a log that cannot be written."""
    signal.signal(signal.SIGHUP, signal.SIG_IGN)
    # Occupy descriptors 0 to 2, so that a store is never opened as stdout or stderr and overwritten.
    while (descriptor := os.open(os.devnull, os.O_RDWR)) <= 2:
        pass
    os.close(descriptor)
    sys.stderr = io.TextIOWrapper(LossyLog(2), "utf-8", "backslashreplace", line_buffering=True)


class LossyLog(io.RawIOBase):
    """A log file whose writes never fail or block for long. Lost lines are counted, and the next line reports them.

    It treats a full disk, a closed pipe and a stalled reader alike.
    """

    def __init__(self, descriptor: int) -> None:
        self.lost = 0
        """Writes lost since the last successful one."""
        self._rest = b""
        """The unwritten end of a partly written line."""
        self._descriptor = descriptor
        self._ready = select.poll()
        self._ready.register(descriptor, select.POLLOUT)

    def writable(self) -> bool:
        return True

    def fileno(self) -> int:
        return self._descriptor

    def write(self, data: bytes) -> int:  # type: ignore[override]
        new = (self._notice() if self.lost else b"") + bytes(data)
        rest = self._after_writing(self._rest + new)
        is_lost = len(rest) >= len(new) > 0
        self._rest = rest[: len(rest) - len(new)] if is_lost else rest
        self.lost = self.lost + 1 if is_lost else 0
        return len(data)

    def _after_writing(self, text: bytes) -> bytes:
        """Write as much as possible and return the rest. A ready pipe accepts PIPE_BUF bytes without blocking."""
        try:
            while text and self._ready.poll(0 if self.lost else 1000 * LOG_S_MAX):
                text = text[os.write(self._descriptor, text[: select.PIPE_BUF]) :]
        except OSError:
            pass
        return text

    def _notice(self) -> bytes:
        now = datetime.now(UTC).isoformat()
        line = {"event": "log_lines_lost", "lines": self.lost, "level": "warning", "timestamp": now}
        return json.dumps(line).encode() + b"\n"


def connections_that_fit(wanted: int, others: int) -> int:
    """Return how many of `wanted` connections this process can open, besides `others` and its own files.

    Raises the soft limit on open files as far as necessary. Raises ConfigError if too few connections fit.
    """
    soft, hard = resource.getrlimit(resource.RLIMIT_NOFILE)
    needed = wanted + others + OWN_FILES
    if soft == resource.RLIM_INFINITY or soft >= needed:
        return wanted
    allowed = needed if hard == resource.RLIM_INFINITY else min(needed, hard)
    resource.setrlimit(resource.RLIMIT_NOFILE, (allowed, hard))
    room = wanted + allowed - needed
    if room < min(wanted, CONNECTIONS_MIN):
        raise ConfigError(
            f"this process may open {allowed} files, too few for its stores and {CONNECTIONS_MIN} connections; raise "
            "the limit (LimitNOFILE in systemd, ulimit -n in a shell)"
        )
    if room < wanted:
        log.warning("connections_limited", wanted=wanted, allowed=room, open_files_max=allowed)
    return room


def usable_cpus() -> int:
    """Return the number of CPUs on which this process may run, which `taskset` or a container may have restricted."""
    return len(os.sched_getaffinity(0)) if hasattr(os, "sched_getaffinity") else os.cpu_count() or 1
