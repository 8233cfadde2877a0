"""Refuse to read a store with damaged pages, which would crash the command inside LMDB, and say how to repair it."""

from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from p2pledger.home.home import Home
from p2pledger.home.paths import is_file
from p2pledger.node.storage.environment import LOST_JOURNAL
from p2pledger.node.storage.pages import damaged_tables
from p2pledger.primitives.errors import Divergence, UnusableStore

GLANCE_S = 10.0
"""How long `doctor` looks at each store's pages. That covers a few gigabytes."""


def page_damage(store: Path, within_s: float | None = None) -> dict[str, str]:
    """Return a store's damaged tables with a description of each. A store that does not exist has none."""
    data = store / "data.mdb"
    try:
        return damaged_tables(store, within_s) if is_file(data) and data.stat().st_size else {}
    except UnusableStore as error:
        return {"header": f"it cannot be opened: {error.__cause__ or error}"}


def described(store: Path, damage: dict[str, str]) -> str:
    """Describe the result of `page_damage`."""
    return f"{store} is damaged ({'; '.join(f'{table}: {reason}' for table, reason in damage.items())})"


def require_sound_ledger(home: Home, within_s: float | None = None) -> None:
    """Raise UnusableStore if the ledger store has a damaged page. This process must not have the store open."""
    if damage := page_damage(home.ledger, within_s):
        raise UnusableStore(
            f"{described(home.ledger, damage)}. Check the disk, and move {home.ledger} and {home.state} away; the node "
            f"then counts as having lost its vote journal. {LOST_JOURNAL}"
        )


def require_sound_state(home: Home, within_s: float | None = None) -> None:
    """Raise UnusableStore if the state store has a damaged page. This process must not have the store open."""
    if damage := page_damage(home.state, within_s):
        raise UnusableStore(
            f"{described(home.state, damage)}. Check the disk, stop the node, and rebuild the store with "
            f"'p2pledger node resync --home {home.layout.root}'"
        )


def require_sound_stores(home: Home, within_s: float | None = None) -> None:
    """Raise UnusableStore if the ledger store or the state store has a damaged page."""
    require_sound_ledger(home, within_s)
    require_sound_state(home, within_s)


@contextmanager
def blaming_damage(home: Home) -> Iterator[None]:
    """If the state turns out to be wrong or impossible, raise UnusableStore instead where a damaged page explains it.

    Looking at every page would slow down each start. The block must close the store.
    """
    try:
        yield
    except Exception as error:
        if ExceptionGroup("", [error]).subgroup((AssertionError, Divergence)) is not None:
            require_sound_state(home, GLANCE_S)
        raise
