"""Gives freed pages of both stores back to the disk. Nobody writes meanwhile: a node leaves for it and comes back."""

from typing import NamedTuple

import structlog

from p2pledger.node.home.disk_space import free_bytes
from p2pledger.node.home.home import Home
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.storage.environment import compacted
from p2pledger.storage.home_lock import exclusive_lock
from p2pledger.storage.sizes import FREE, table_sizes

log = structlog.get_logger()


class CompactedStore(NamedTuple):
    """One of them, in bytes."""

    store: str
    before: int
    after: int


def require_room_to_compact(home: Home) -> None:
    """One store after the other is copied, without its free pages; raises ConfigError where that does not fit.

    Not for the process that has the stores open: LMDB opens a store once.
    """
    copies = (
        sum(size.bytes for size in table_sizes(store) if size.part != FREE) for store in (home.ledger, home.state)
    )
    needed_mib, free_mib = (max(copies) >> 20) + 1 + home.config.node.free_mib_min, free_bytes(home.data) >> 20
    if free_mib < needed_mib:
        raise ConfigError(f"compacting needs {needed_mib} MiB for a copy, and {home.data} has {free_mib} MiB free")


def compact_between_lives(home: Home) -> None:
    """For a node that has left for it: whatever is in the way, it goes on with its stores as they are."""
    try:
        with exclusive_lock(home.layout.lock):
            for one in compact_stores(home):
                log.info("store_compacted", **one._asdict())
    except (ConfigError, StoreError) as error:
        log.error("compaction_failed", reason=str(error))


def compact_stores(home: Home) -> list[CompactedStore]:
    """For who holds the home's lock. Raises ConfigError, StoreError; then each store is as it was, or compacted."""
    require_room_to_compact(home)
    return [CompactedStore(path.name, *compacted(path)) for path in (home.ledger, home.state)]
