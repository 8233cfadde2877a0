"""A node's part of a client's trace: one span from a transaction's arrival until its block is durable here."""

from typing import TYPE_CHECKING

from p2pledger.engine.events import BlockExecuted
from p2pledger.network.trace_api import TraceCommits
from p2pledger.network.tracing import begin_span, mark_failed
from p2pledger.primitives.ids import TransactionId

if TYPE_CHECKING:
    from opentelemetry.trace import Span

OPEN_MAX = 1_024
"""The most transactions that are traced at once. Further ones get no span."""
TIMEOUT_MS = 60_000


class CommitSpans:
    """The open spans. They name neither transaction nor height, which would lead to a patient's id on the chain."""

    def __init__(self) -> None:
        self._open: dict[TransactionId, tuple[Span, int]] = {}

    def begin(self, request: TraceCommits, now_ms: int) -> None:
        """Begin a span for each transaction, if this node exports traces."""
        for transaction in request.transactions[: OPEN_MAX - len(self._open)]:
            if transaction not in self._open and (span := begin_span("commit", "SERVER", request.traceparent)):
                self._open[transaction] = span, now_ms + TIMEOUT_MS

    def on_executed(self, block: BlockExecuted) -> None:
        """End the spans of a durable block's transactions."""
        for executed in block.receipts if self._open else ():
            if found := self._open.pop(executed.receipt.transaction, None):
                found[0].set_attribute("p2pledger.block.transactions", len(block.receipts))
                found[0].end()

    def expire(self, now_ms: int) -> None:
        """End the spans of transactions that were not committed in time."""
        for transaction, (span, until_ms) in list(self._open.items()):
            if until_ms <= now_ms:
                del self._open[transaction]
                mark_failed(span, "timeout")
                span.end()
