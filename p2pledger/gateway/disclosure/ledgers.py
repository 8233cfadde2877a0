"""Ledger clients for many accounts that share one client's connections."""

from cachetools import LRUCache

from p2pledger.client.ledger import LedgerClient
from p2pledger.primitives.crypto import SigningKey

_CLIENTS_MAX = 4_096
"""How many accounts' clients are cached. A client that was evicted has to fetch its nonce from a node again."""


class Ledgers:
    """A cache of ledger clients, one for each account that the gateway signs for."""

    def __init__(self, ledger: LedgerClient) -> None:
        """Make all clients share the connections of `ledger`."""
        self._ledger = ledger
        self._clients = LRUCache[bytes, LedgerClient](_CLIENTS_MAX)

    def of(self, key: SigningKey) -> LedgerClient:
        """Return the client that signs with this key. It is safe to use concurrently."""
        if key.public not in self._clients:
            self._clients[key.public] = self._ledger.as_account(key)
        return self._clients[key.public]
