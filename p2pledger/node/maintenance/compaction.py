"""Compact the ledger and state stores, returning their free pages to the file system.

Nothing may write meanwhile, so a running node closes its stores, compacts them and starts again.
"""

from contextlib import closing
from typing import NamedTuple

import structlog

from p2pledger.home.home import Home
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.node.home.damage import require_sound_stores
from p2pledger.node.home.disk_space import free_bytes
from p2pledger.node.home.ledger import open_ledger
from p2pledger.node.storage.environment import compacted
from p2pledger.node.storage.sizes import FREE, table_sizes
from p2pledger.node.storage.write_ahead_log import LOG_NAME
from p2pledger.primitives.errors import ConfigError, StoreError

log = structlog.get_logger()


class CompactedStore(NamedTuple):
    """A store's size in bytes before and after compaction."""

    store: str
    before: int
    after: int


def require_room_to_compact(home: Home) -> None:
    """Raise ConfigError unless the disk has room for a compacted copy of the larger store.

    Do not call this while the process has the stores open: LMDB allows a store to be opened only once per process.
    """
    copies = (
        sum(size.bytes for size in table_sizes(store) if size.part != FREE) for store in (home.ledger, home.state)
    )
    needed_mib, free_mib = (max(copies) >> 20) + 1 + home.config.node.free_mib_min, free_bytes(home.data) >> 20
    if free_mib < needed_mib:
        raise ConfigError(f"compacting needs {needed_mib} MiB for a copy, but {home.data} has only {free_mib} MiB free")


def compact_between_runs(home: Home) -> None:
    """Compact the stores between two runs of the node. A failure is only logged, so that the node starts again."""
    try:
        with exclusive_lock(home.layout.lock):
            for one in compact_stores(home):
                log.info("store_compacted", **one._asdict())
    except (ConfigError, StoreError) as error:
        log.error("compaction_failed", reason=str(error))


def compact_stores(home: Home) -> list[CompactedStore]:
    """Compact both stores. The caller must hold the home's lock.

    Raises ConfigError or StoreError, after which each store is either unchanged or fully compacted.
    """
    require_sound_stores(home)
    require_room_to_compact(home)
    if exists(home.ledger / LOG_NAME):  # The log of a crashed node may still hold pruned operations.
        with closing(open_ledger(home)) as ledger:
            ledger.settle()
    return [CompactedStore(path.name, *compacted(path)) for path in (home.ledger, home.state)]
