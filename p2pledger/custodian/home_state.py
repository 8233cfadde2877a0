"""Read the state store of a home's node from the custodian's services and commands."""

from collections.abc import Iterator
from contextlib import closing, contextmanager
from threading import Lock

from p2pledger.home.home import Home
from p2pledger.home.home_lock import holder_of
from p2pledger.node.home.damage import GLANCE_S, require_sound_state
from p2pledger.node.storage.state_store import LmdbStateSnapshot, LmdbStateStore, height_of_store

_OPEN = Lock()
"""LMDB lets a process open a store only once at a time, and the vault service has several tasks that read it."""


@contextmanager
def home_state(home: Home) -> Iterator[LmdbStateSnapshot]:
    """Read the state at the last checkpoint that the node has stored. Blocks, and raises StoreError.

    Calls cannot be nested: the inner one would wait for ever.
    """
    with (
        _OPEN,
        closing(LmdbStateStore(home.state, home.founding.chain, home.map_size)) as store,
        store.snapshot() as state,
    ):
        yield state


def require_readable_state(home: Home, within_s: float = GLANCE_S) -> None:
    """Raise UnusableStore if the node is down and its state store is damaged, which could crash a reader. Blocks."""
    if holder_of(home.layout.lock) is None:  # Damage may be why the node is not running.
        require_sound_state(home, within_s)


def stored_height(home: Home) -> int:
    """Return the height of that checkpoint, cheaply enough for polling. Blocks, and raises StoreError."""
    with _OPEN:
        return height_of_store(home.state, home.founding.chain, home.map_size)
