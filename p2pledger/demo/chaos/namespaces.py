"""Give each of several simulated machines a network namespace, and join them with a bridge. This needs root.

    bridge p2pl-br       10.74.20.254
      p2pl-0, p2pl-1 …   10.74.20.1, 10.74.20.2 …

nftables rules inside a namespace decide what it receives, so a link can fail in one direction, as real links do.
"""

import ctypes
import os
import subprocess
from contextlib import closing
from http.client import HTTPConnection, HTTPException
from types import TracebackType
from typing import Self

from p2pledger.primitives.errors import Unavailable

BRIDGE = "p2pl-br"


def run_command(*command: str) -> subprocess.CompletedProcess[str]:
    """Run a command. Raise Unavailable with its error output if it fails."""
    done = subprocess.run(command, capture_output=True, text=True, timeout=60, check=False)
    if done.returncode:
        raise Unavailable(f"{' '.join(command)} failed: {done.stderr.strip()}")
    return done


def address(index: int) -> str:
    """Return a machine's IP address."""
    return f"10.74.20.{index + 1}"


def prefix(index: int) -> list[str]:
    """Return the words that make a command run in a machine's namespace."""
    return ["ip", "netns", "exec", f"p2pl-{index}"]


class Namespaces:
    """A context manager that creates the bridge and the namespaces, and removes them on exit."""

    def __init__(self, count: int) -> None:
        self._indexes = range(count)

    def __enter__(self) -> Self:
        self._remove()
        run_command("ip", "link", "add", BRIDGE, "type", "bridge")
        run_command("ip", "addr", "add", "10.74.20.254/24", "dev", BRIDGE)
        run_command("ip", "link", "set", BRIDGE, "up")
        for index in self._indexes:
            self._add(index)
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._remove()

    def _add(self, index: int) -> None:
        name, outside = f"p2pl-{index}", f"p2pl-v{index}"
        run_command("ip", "netns", "add", name)
        run_command("ip", "link", "add", outside, "type", "veth", "peer", "name", "eth0", "netns", name)
        run_command("ip", "link", "set", outside, "master", BRIDGE, "up")
        self.inside(index, "ip", "addr", "add", f"{address(index)}/24", "dev", "eth0")
        self.inside(index, "ip", "link", "set", "eth0", "up")
        self.inside(index, "ip", "link", "set", "lo", "up")
        self.inside(index, "nft", "add table inet cut; add chain inet cut in { type filter hook input priority 0; }")

    def _remove(self) -> None:
        """Remove our namespaces and links, including any that an interrupted run has left behind."""
        commands = [("netns", "del", f"p2pl-{index}") for index in self._indexes]
        commands += [("link", "del", f"p2pl-v{index}") for index in self._indexes]
        for command in [*commands, ("link", "del", BRIDGE)]:
            subprocess.run(["ip", *command], capture_output=True, check=False)  # noqa: S607

    def inside(self, index: int, *command: str) -> subprocess.CompletedProcess[str]:
        """Run a command in a machine's namespace. Raise Unavailable if it fails."""
        return run_command(*prefix(index), *command)

    def deafen(self, index: int, *others: int) -> None:
        """Drop what a machine receives from `others`. What it sends still reaches them."""
        for other in others:
            self.inside(index, "nft", f"add rule inet cut in ip saddr {address(other)} drop")

    def lose(self, index: int, percent: int) -> None:
        """Drop a random share of the packets that a machine receives."""
        self.inside(index, "nft", f"add rule inet cut in iifname eth0 numgen random mod 100 < {percent} drop")

    def heal(self, *indexes: int) -> None:
        """End the effects of `deafen` and `lose` on these machines, or on all."""
        for index in indexes or self._indexes:
            self.inside(index, "nft", "flush chain inet cut in")


def http_get(index: int, port: int, target: str) -> str | None:
    """Fetch a page from a machine's loopback, or return None. The calling thread enters the namespace meanwhile."""
    enter = ctypes.CDLL(None, use_errno=True).setns
    with open(f"/run/netns/p2pl-{index}") as there, open("/proc/thread-self/ns/net") as here:
        assert enter(there.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
        try:
            with closing(HTTPConnection("127.0.0.1", port, timeout=5)) as connection:
                connection.request("GET", target)
                return connection.getresponse().read().decode()
        except OSError, HTTPException:
            return None
        finally:
            assert enter(here.fileno(), 0) == 0, os.strerror(ctypes.get_errno())
