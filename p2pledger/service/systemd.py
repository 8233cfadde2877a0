"""Notify systemd, or another supervisor, that the daemon is ready, alive or stopping.

The protocol is sd_notify(3): text sent to the socket in NOTIFY_SOCKET. Without that variable, nothing is sent.
"""

import os
import socket

import trio

LOADING_S = 86_400
"""The watchdog timeout while a node reopens its stores: no event loop runs then, and a large state takes long."""


def tell(*words: str) -> None:
    """Send assignments such as READY=1. Failures are ignored, so that a broken supervisor cannot stop the daemon."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    name = "\0" + address[1:] if address.startswith("@") else address
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as link:
            link.setblocking(False)
            link.sendto("\n".join(words).encode(), name)
    except OSError:  # the next notification may get through
        pass


def extend_watchdog() -> None:
    """Extend the watchdog timeout while the node restarts within this process."""
    if _watchdog_us():
        tell(f"WATCHDOG_USEC={LOADING_S * 1_000_000}")


async def run_watchdog() -> None:
    """Report that the daemon is ready, then ping the watchdog three times per timeout, if there is one."""
    allowed_us = _watchdog_us()
    tell("READY=1", *([f"WATCHDOG_USEC={allowed_us}"] if allowed_us else []))
    while allowed_us:
        tell("WATCHDOG=1")
        await trio.sleep(allowed_us / 3_000_000)


def _watchdog_us() -> int:
    """Return this process's watchdog timeout in microseconds, or 0 if it has no watchdog."""
    told = os.environ.get("WATCHDOG_USEC", "")
    is_ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(told) if is_ours and told.isdecimal() else 0
