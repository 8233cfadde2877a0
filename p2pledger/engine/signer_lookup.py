"""Look up who signed a transaction that the state refers to. The upgrade from protocol version 1 needs this (A1)."""

from collections.abc import Sequence

from p2pledger.chain.batch import Batch
from p2pledger.chain.epoch_config import EpochConfig, EpochConfigs
from p2pledger.chain.pruned import prunable
from p2pledger.chain.transaction import Body, Transaction
from p2pledger.engine.ports import LedgerStore
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import UnusableStore
from p2pledger.primitives.ids import AccountKey, Height, TransactionId


class SignerLookup:
    """The `LedgerHistory` of a ledger, including the last executed block, which may not have been appended yet."""

    def __init__(self, charters: EpochConfigs, ledger: LedgerStore) -> None:
        self._charters = charters
        self._ledger = ledger
        self._bodies: Sequence[tuple[Batch, Sequence[Transaction]]] = ()
        self._known: dict[TransactionId, tuple[AccountKey, ...]] = {}
        self._executed = charters.founding.header.height

    def on_executed(self, height: Height, bodies: Sequence[tuple[Batch, Sequence[Transaction]]]) -> None:
        """Record the block that has just been executed."""
        self._executed, self._bodies = height, bodies

    @property
    def charter(self) -> EpochConfig:
        """The epoch configuration of the next block."""
        return self._charters.at(Height(self._executed + 1))

    def signers(self, height: Height, transaction: TransactionId) -> Sequence[AccountKey]:
        """Return a transaction's sender and cosigners. This also works for pruned transactions."""
        known = self._known.get(transaction)
        if known is None:
            body = self._latest(transaction) or self._stored(height, transaction)
            known = self._known[transaction] = (body.sender, *body.cosigners)
        return known

    def _latest(self, transaction: TransactionId) -> Body | None:
        found = (one.body for _, transactions in self._bodies for one in transactions if one.id == transaction)
        return next(found, None)

    def _stored(self, height: Height, transaction: TransactionId) -> Body:
        record = self._ledger.block(height)
        for key in () if record is None else record.header.batches:
            whole = self._ledger.body(key)
            left = self._ledger.pruned(key) if whole is None else prunable(whole)
            for one in () if left is None else left.transactions:
                if one.id == transaction:
                    return decode(Body, one.body, limits.TRANSACTION_BYTES_MAX)
        raise UnusableStore(f"ledger lacks transaction {transaction.hex()} of block {height}, which the state names")
