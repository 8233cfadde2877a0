"""Ledger clients for many accounts that share one client's connections."""

from cachetools import LRUCache

from p2pledger.client.ledger import LedgerClient
from p2pledger.primitives.crypto import SigningKey

_KEPT = 4_096
"""People whose nonces are remembered; of others the nodes are asked again."""


class Ledgers:
    """The clients of one gateway."""

    def __init__(self, ledger: LedgerClient) -> None:
        """`ledger`: whose sessions all of them use."""
        self._ledger = ledger
        self._kept = LRUCache[bytes, LedgerClient](_KEPT)

    def of(self, key: SigningKey) -> LedgerClient:
        """The client of this key's owner; any number of calls may use it at once."""
        if key.public not in self._kept:
            self._kept[key.public] = self._ledger.as_account(key)
        return self._kept[key.public]
