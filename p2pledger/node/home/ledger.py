"""Open a home's ledger store, for the node or for a command that works on a stopped node."""

from collections.abc import Iterator
from contextlib import contextmanager

from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.node.home.damage import require_sound_ledger
from p2pledger.node.storage.ledger import LmdbLedgerStore
from p2pledger.primitives.errors import ConfigError


def open_ledger(home: Home, may_create: bool = True) -> LmdbLedgerStore:
    """Open the ledger store. The caller must hold the home's lock or only read. Raises ConfigError or UnusableStore."""
    chain, genesis = home.founding.chain, home.founding.header
    return LmdbLedgerStore(home.ledger, chain, home.node, genesis.hash, home.map_size, may_create, genesis.height)


def is_new(home: Home, ledger: LmdbLedgerStore) -> bool:
    """Return whether the ledger has no block yet."""
    return ledger.tip() == home.founding.header.height


@contextmanager
def stopped_ledger(home: Home) -> Iterator[LmdbLedgerStore]:
    """Open a stopped node's ledger under the home's lock. Raises ConfigError if the node runs or has no ledger."""
    if not exists(home.ledger):
        raise ConfigError(f"{home.ledger} is missing: this node has never taken part in its chain")
    with exclusive_lock(home.layout.lock):
        require_sound_ledger(home)
        ledger = open_ledger(home, may_create=False)
        try:
            yield ledger
        finally:
            ledger.close()
