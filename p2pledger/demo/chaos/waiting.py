"""Wait for a condition on real nodes, and fail the chaos run if it does not come true."""

from collections.abc import Awaitable, Callable

import trio

from p2pledger.primitives.errors import P2PLedgerError

READY_S = 180.0
"""How long a node may take to become ready. Only a failing run or a busy machine waits that long."""
_POLL_S = 0.05


class ChaosFailure(P2PLedgerError):
    """A chaos run has found something wrong with the nodes or the application."""


async def until(holds: Callable[[], Awaitable[bool]], what: str, timeout_s: float = READY_S) -> None:
    """Wait until `holds` returns True. Raise ChaosFailure, naming `what`, on timeout."""
    with trio.move_on_after(timeout_s):
        while not await holds():
            await trio.sleep(_POLL_S)
        return
    raise ChaosFailure(f"waited {timeout_s:g} s in vain for {what}")
