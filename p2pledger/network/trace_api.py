"""The client protocol's request that continues a trace at a node."""

from typing import Annotated

from msgspec import Meta

from p2pledger.primitives.codec import Record
from p2pledger.primitives.ids import U64, TransactionId

TRANSACTIONS_MAX = 16
"""The most transactions of one submission that are traced. The others usually share their block."""


class TraceCommits(Record, frozen=True, tag=220):
    """Trace the commit of transactions that are about to be submitted. Reply: TraceReply.

    Nodes that do not support protocol version 3 do not know this request, and end the session.
    """

    id: U64
    traceparent: Annotated[str, Meta(max_length=128)]
    """The parent span, in the form of W3C Trace Context."""
    transactions: Annotated[tuple[TransactionId, ...], Meta(max_length=TRANSACTIONS_MAX)]


class TraceReply(Record, frozen=True, tag=221):
    """The reply to `TraceCommits`, whether or not the node exports traces."""

    id: U64
