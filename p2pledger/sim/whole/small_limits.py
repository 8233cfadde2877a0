"""Shrink the sizes at which a node changes its ways, so that a run of sixty blocks meets what takes a chain months.

With the real limits, nothing is thinned below height 356, the write-ahead log fills after about a hundred blocks, and
the state store buffers 80 MiB before a row reaches its table.
"""

from collections.abc import Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from unittest.mock import patch

from p2pledger.engine import certificates, retention
from p2pledger.health.access import migration
from p2pledger.node.home import stores
from p2pledger.node.storage import log_file
from p2pledger.node.storage.state_store import LmdbStateStore
from p2pledger.primitives import limits

_SYNC_RANGE_BLOCKS = limits.WINDOW_MAX + 1
_LOG_BYTES = 24 * log_file.PAGE
_SMALL = (
    (limits, "PRUNE_DISTANCE_HEIGHTS", 2 * limits.WINDOW_MAX + 1),  # State sync needs more than two windows.
    (limits, "SYNC_RANGE_BLOCKS_MAX", _SYNC_RANGE_BLOCKS),
    (certificates, "REACH", _SYNC_RANGE_BLOCKS),
    (retention, "STEP_HEIGHTS", 11),
    (retention, "PACK_HEIGHTS", 22),
    (retention, "LOOK_MS", 300),
    (migration, "ROWS_PER_BLOCK", 8),
    (log_file, "LOG_BYTES", _LOG_BYTES),
    (log_file, "_SECTORS", _LOG_BYTES // log_file.SECTOR),
    (stores, "LmdbStateStore", partial(LmdbStateStore, room=48 * 1024)),
)


@contextmanager
def small_limits() -> Iterator[None]:
    """Replace the limits in this whole process."""
    with ExitStack() as stack:
        for module, name, value in _SMALL:
            stack.enter_context(patch.object(module, name, value))
        yield
