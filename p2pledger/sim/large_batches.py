"""Keep one copy of each large batch for all simulated nodes.

A Byzantine validator can send megabytes a second. Each real node bounds what it keeps of that, but here all their pools
and disks are in one process. Every node still verifies each batch itself.
"""

from msgspec.structs import replace

from p2pledger.engine.events import BatchVerified
from p2pledger.engine.ports import LedgerWrite, PutBody
from p2pledger.sim.message_names import LARGE_BYTES

_PARSED_MAX = 32
"""How many batches are kept in parsed form. The nodes receive a batch at about the same time."""


class LargeBatches:
    """Replaces a large batch with an equal one that another node already holds."""

    def __init__(self) -> None:
        self._parsed: dict[bytes, BatchVerified] = {}
        self._stored: dict[bytes, bytes] = {}

    def share_verified(self, event: BatchVerified) -> BatchVerified:
        """Return an equal event, for a batch on its way into a pool."""
        if len(event.data) < LARGE_BYTES:
            return event
        first = self._parsed.setdefault(event.data, event)
        if len(self._parsed) > _PARSED_MAX:
            del self._parsed[next(iter(self._parsed))]
        return replace(first, node=event.node, transactions=list(first.transactions))

    def share_write(self, write: LedgerWrite) -> LedgerWrite:
        """Return an equal write to a ledger."""
        if not isinstance(write, PutBody) or len(write.data) < LARGE_BYTES:
            return write
        return PutBody(write.id, self._stored.setdefault(write.data, write.data))
