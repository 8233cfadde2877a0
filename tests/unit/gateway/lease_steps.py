"""The steps of a lease, at each of which a test can stop the gateway.

`python -m tests.unit.gateway.lease_steps STEP ARGUMENTS...` runs p2pledger, and kills it with SIGKILL at that step.
"""

import os
import runpy
import signal
import sys
from collections.abc import Awaitable, Callable
from itertools import count
from typing import Any

from p2pledger.custodian.client import CustodianClient
from p2pledger.gateway.disclosure.decisions import Decisions
from p2pledger.gateway.disclosure.detail_queue import DetailQueue
from p2pledger.gateway.disclosure.leases.closer import LeaseCloser
from p2pledger.gateway.disclosure.leases.open_leases import Leases

_CALLS = {
    "planning": (Leases, "plan_requests", 1),
    "opening": (Decisions, "decide", 1),
    "first-sync": (DetailQueue, "keep", 1),
    "second-sync": (DetailQueue, "keep", 2),
    "delivery": (CustodianClient, "keep_details", 1),
    "closing": (LeaseCloser, "_send", 1),
}
"""Each as a class, one of its methods, and the number of the call."""
STEPS = [f"{when}:{name}" for name in _CALLS for when in ("before", "after")][1:]


def stop_at(step: str, stop: Callable[[], Awaitable[None]], patch: Callable[[Any, str, Any], None] = setattr) -> None:
    """Make the gateway call `stop` when it reaches a step."""
    when, name = step.split(":")
    owner, method, number = _CALLS[name]
    original, calls = getattr(owner, method), count(1)

    async def stopping(*arguments: Any, **named: Any) -> Any:
        is_due = next(calls) == number
        if is_due and when == "before":
            await stop()
        result = await original(*arguments, **named)
        if is_due:
            await stop()
        return result

    patch(owner, method, stopping)


async def _kill() -> None:
    os.kill(os.getpid(), signal.SIGKILL)


if __name__ == "__main__":
    stop_at(sys.argv.pop(1), _kill)
    runpy.run_module("p2pledger", run_name="__main__")
