"""Read a process's CPU time, memory and bytes written from Linux's /proc. An unavailable figure is None."""

import os
import time
from collections.abc import Iterable
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

_TICKS = os.sysconf("SC_CLK_TCK")
_PAGE = os.sysconf("SC_PAGE_SIZE")


@dataclass(frozen=True, slots=True)
class Usage:
    """The resources that one process has used since it started."""

    cpu_s: float
    """User and system time of all threads."""
    rss_bytes: int
    written_bytes: int | None
    """The bytes passed to write calls (`wchar` in /proc/PID/io). For a validator, LMDB pages count each time they are
    synced.

    We do not use `write_bytes`, because a kernel with large folios in its page cache charges up to 2 MiB for one page.
    """


def usage(pid: int) -> Usage | None:
    """Return a process's resource usage, or None if it has exited."""
    root = Path(f"/proc/{pid}")
    try:
        fields = (root / "stat").read_text().rpartition(")")[2].split()
        resident = int((root / "statm").read_text().split()[1])
    except OSError, IndexError:
        return None
    written = None
    with suppress(OSError, ValueError):
        lines = (root / "io").read_text().splitlines()
        written = next((int(line.split()[1]) for line in lines if line.startswith("wchar:")), None)
    return Usage((int(fields[11]) + int(fields[12])) / _TICKS, resident * _PAGE, written)


def exact_cpu_s(pids: Iterable[int]) -> float:
    """Return the total CPU time of running processes, without the 10 ms steps of `usage`."""
    return sum(time.clock_gettime(~pid << 3 | 2) for pid in pids)  # The clock id of clock_getcpuclockid(3).


def peak_rss_bytes(pid: int) -> int:
    """Return the highest resident memory that a running process has had."""
    return 1024 * int(Path(f"/proc/{pid}/status").read_text().partition("VmHWM:")[2].split()[0])


def family_of(pid: int) -> list[int]:
    """Return a running process and the children of its main thread."""
    return [pid, *map(int, Path(f"/proc/{pid}/task/{pid}/children").read_text().split())]


def family_cpu_s(pid: int) -> float:
    """Return the CPU time of a running process with its children, including those that have exited."""
    while True:
        reaped_s, running_s = _reaped_cpu_s(pid), 0.0
        for one in family_of(pid):
            with suppress(OSError):  # A child may exit at any time.
                running_s += exact_cpu_s([one])
        if _reaped_cpu_s(pid) == reaped_s:  # Otherwise a child was reaped meanwhile, and may be in neither sum.
            return reaped_s + running_s


def _reaped_cpu_s(pid: int) -> float:
    fields = Path(f"/proc/{pid}/stat").read_text().rpartition(")")[2].split()
    return (int(fields[13]) + int(fields[14])) / _TICKS


def threads_cpu_s(pid: int, names: tuple[str, ...]) -> float:
    """Return the CPU time of a process's running threads whose names begin with one of these."""
    total = 0
    for thread in Path(f"/proc/{pid}/task").iterdir():
        with suppress(OSError):  # A thread may exit at any time.
            if (thread / "comm").read_text().startswith(names):
                total += int((thread / "schedstat").read_text().split()[0])
    return total / 1e9


def map_bytes(pid: int) -> int | None:
    """Return the resident size of LMDB's memory maps, or None if we may not read it.

    These pages are page cache, which the kernel can reclaim. Reading the size walks all pages, so do not call this
    during a load.
    """
    found, is_map = 0, False
    try:
        with Path(f"/proc/{pid}/smaps").open() as file:
            for line in file:
                name, *values = line.split()
                if not name.endswith(":"):
                    is_map = line.rstrip().endswith(".mdb")
                elif is_map and name == "Rss:":
                    found += 1024 * int(values[0])
    except OSError:
        return None
    return found


def confine(pid: int, cores: tuple[int, ...]) -> None:
    """Pin a process, and the threads that it starts later, to these cores. Do nothing if `cores` is empty."""
    if cores:
        os.sched_setaffinity(pid, cores)


def cores_of(cores: tuple[int, ...]) -> int:
    """Return the number of cores. An empty tuple means all that this process may use."""
    return len(cores) or len(os.sched_getaffinity(0))


def owns_connection(pid: int, local_port: int, remote_port: int) -> bool:
    """Tell whether a process holds the TCP connection from `local_port` to `remote_port` on loopback."""
    ends = (f"0100007F:{local_port:04X}", f"0100007F:{remote_port:04X}")
    rows = [line.split() for line in Path("/proc/net/tcp").read_text().splitlines()[1:]]
    sockets = {f"socket:[{row[9]}]" for row in rows if (row[1], row[2]) == ends}
    for descriptor in Path(f"/proc/{pid}/fd").glob("*"):
        with suppress(OSError):  # The process may close the descriptor at any time.
            if str(descriptor.readlink()) in sockets:
                return True
    return False
