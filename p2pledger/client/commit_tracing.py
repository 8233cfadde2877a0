"""Continue the current trace at the node to which transactions are about to be submitted."""

from collections.abc import Sequence
from contextlib import suppress

import trio

from p2pledger.chain.transaction import Transaction
from p2pledger.client.links import Links
from p2pledger.client.requests import FAULTS
from p2pledger.network.status_api import ConditionReply, GetCondition
from p2pledger.network.trace_api import TRANSACTIONS_MAX, TraceCommits
from p2pledger.network.tracing import current_traceparent

WAIT_S = 0.5
"""The longest that tracing may delay a submission."""


async def trace_commits(links: Links, transactions: Sequence[Transaction]) -> None:
    """Ask the preferred node to trace these transactions, if a trace is being recorded. A failure only loses a span."""
    parent, node = current_traceparent(), links.preferred
    if not parent:
        return
    with trio.move_on_after(WAIT_S), suppress(*FAULTS):
        # A node of release 0.2.0 would end the session, which other requests share.
        condition = await links.call(node, GetCondition(0))
        if isinstance(condition, ConditionReply) and condition.machine is not None and condition.machine.rules >= 3:
            await links.call(node, TraceCommits(0, parent, tuple(one.id for one in transactions[:TRANSACTIONS_MAX])))
