"""Run a command in its own network, mount and process namespaces, so that it can leave nothing on the machine."""

import os
import shutil
import subprocess
from collections.abc import Sequence
from typing import NoReturn

from p2pledger.demo.chaos.packet_queue import RULE
from p2pledger.primitives.errors import ConfigError

MARK = "CHAOS_NAMESPACE"
"""The environment variable that is set inside the namespaces."""
PACKAGES = {
    "unshare": "util-linux",
    "mount": "mount",
    "ip": "iproute2",
    "nft": "nftables",
    "iptables": "iptables",
    "faketime": "faketime",
}
"""The Debian package of each program that a run needs."""
_SET_UP = f"""
set -e
mount -t tmpfs none /run
mount -t tmpfs none /dev/shm
ip link set lo up
ip netns add probe
ip netns exec probe iptables -A {RULE}
exec "$@"
"""
"""/run holds the names of network namespaces, and /dev/shm holds faketime's shared memory."""
PREFIX = ("unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc", "sh", "-c", _SET_UP, "sh")
"""The words that make a command run in new namespaces. When it exits, the kernel kills everything that it started."""


def is_isolated() -> bool:
    """Tell whether this process was started by `isolate`."""
    return MARK in os.environ and os.getpid() == 1


def check_requirements() -> None:
    """Raise ConfigError unless this machine has the programs, privileges and kernel features for a chaos run."""
    missing = [package for program, package in PACKAGES.items() if shutil.which(program) is None]
    if missing:
        raise ConfigError(f"a chaos run needs more programs: apt-get install {' '.join(missing)}")
    probe = subprocess.run([*PREFIX, "true"], capture_output=True, text=True, check=False)
    if probe.returncode:
        why = " ".join(probe.stderr.split())
        raise ConfigError(f"a chaos run needs root, and a kernel with network namespaces and packet queues: {why}")


def isolate(command: Sequence[str]) -> NoReturn:
    """Replace this process with `command`, running in new namespaces."""
    os.execvpe(PREFIX[0], [*PREFIX, *command], {**os.environ, MARK: "1"})  # noqa: S606
