"""Ledger clients for many accounts that share one client's connections."""

from collections import OrderedDict

from p2pledger.client.ledger import LedgerClient
from p2pledger.primitives.crypto import SigningKey

_KEPT = 4_096
"""People whose nonces are remembered; of others the nodes are asked again."""


class Ledgers:
    """The clients of one gateway."""

    def __init__(self, ledger: LedgerClient) -> None:
        """`ledger`: whose sessions all of them use."""
        self._ledger = ledger
        self._kept: OrderedDict[bytes, LedgerClient] = OrderedDict()

    def of(self, key: SigningKey) -> LedgerClient:
        """The client of this key's owner; any number of calls may use it at once."""
        if key.public not in self._kept:
            self._kept[key.public] = self._ledger.as_account(key)
            if len(self._kept) > _KEPT:
                self._kept.popitem(last=False)
        self._kept.move_to_end(key.public)
        return self._kept[key.public]
