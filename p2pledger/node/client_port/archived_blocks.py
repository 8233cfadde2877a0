"""Refuse requests for blocks that this node has archived, and tell the client who still has them."""

from dataclasses import dataclass

from p2pledger.engine.engine import Engine
from p2pledger.engine.ports import LedgerStore
from p2pledger.execution import keys
from p2pledger.primitives.errors import Code, Rejected
from p2pledger.primitives.ids import Height, Nonce


@dataclass(frozen=True, slots=True)
class ArchivedBlocks:
    """A check of whether this node still has a block's transactions and receipts, or has archived them."""

    engine: Engine
    ledger: LedgerStore

    def demand(self, height: Height) -> None:
        """Raise Rejected(E_NOT_FOUND) if this node no longer has the block's transactions."""
        executor = self.engine.executor
        if height > executor.gone or executor.effects_leaves(height):
            return
        record = self.ledger.block(height)
        if record is not None and not record.header.is_empty:
            raise Rejected(
                Code.E_NOT_FOUND, f"this node has only the header of block {height}; {self._where_to_ask(height)}"
            )

    def demand_receipt(self, number: int, nonce: Nonce) -> None:
        """Raise Rejected(E_NOT_FOUND) if a receipt is missing because it was archived, not because its
        nonce is unused.
        """
        executor = self.engine.executor
        window = keys.window_at(keys.nonces(number), executor.state)
        is_used = nonce <= window.highest and window.use(nonce) is None
        if executor.gone and is_used and executor.receipt(number, nonce) is None:  # It may just not be durable yet.
            whom = self._where_to_ask(Height(executor.genesis + 1))
            raise Rejected(Code.E_NOT_FOUND, f"this node no longer has the receipt of nonce {nonce}; {whom}")

    def _where_to_ask(self, height: Height) -> str:
        engine = self.engine
        keepers = [node for node in engine.peer_activity.keepers_of(height) if node != engine.me]
        names = ", ".join(sorted(map(engine.charters.name, keepers)))
        return (
            f"ask the node of {names}" if names else "the members have it in their archives ('p2pledger node archive')"
        )
