"""What systemd, or whoever started this daemon, hears of it: that it serves, that it lives, that it ends.

The protocol is sd_notify(3): text to the socket that the environment names. Without one nobody listens.
"""

import os
import socket

import trio

LOADING_S = 86_400
"""For a node that opens its stores anew within its process: its loop is still, and a large state takes long."""


def tell(*words: str) -> None:
    """Send assignments such as READY=1. A supervisor that does not take them ends no daemon."""
    address = os.environ.get("NOTIFY_SOCKET", "")
    if not address:
        return
    name = "\0" + address[1:] if address.startswith("@") else address
    try:
        with socket.socket(socket.AF_UNIX, socket.SOCK_DGRAM | socket.SOCK_CLOEXEC) as link:
            link.setblocking(False)
            link.sendto("\n".join(words).encode(), name)
    except OSError:  # it hears the next sign of life
        pass


def tell_loading() -> None:
    """The loop ends, and another begins in this process: the watchdog waits for it."""
    if _watchdog_us():
        tell(f"WATCHDOG_USEC={LOADING_S * 1_000_000}")


async def keep_telling() -> None:
    """From now on it serves; then signs of life from the loop, three within the time that the watchdog allows."""
    allowed_us = _watchdog_us()
    tell("READY=1", *([f"WATCHDOG_USEC={allowed_us}"] if allowed_us else []))
    while allowed_us:
        tell("WATCHDOG=1")
        await trio.sleep(allowed_us / 3_000_000)


def _watchdog_us() -> int:
    """What the unit allows between two signs of life of this process; 0: it has no watchdog."""
    told = os.environ.get("WATCHDOG_USEC", "")
    is_ours = os.environ.get("WATCHDOG_PID", str(os.getpid())) == str(os.getpid())
    return int(told) if is_ours and told.isdecimal() else 0
