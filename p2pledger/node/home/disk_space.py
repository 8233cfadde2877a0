"""Check the free space on the disk of a node's home directory.

Below `node.free_mib_min`, the node refuses to start and the vault service is not ready. A running node reports free
space in the metric `p2pledger_store_free_bytes`. An alert and a health finding warn the operator before the disk is
full.
"""

import shutil
from pathlib import Path

from p2pledger.home.home import Home
from p2pledger.home.paths import exists
from p2pledger.primitives.errors import ConfigError

SCARCE = 8
"""A running node warns when less than this multiple of `node.free_mib_min` is free."""


def free_bytes(folder: Path) -> int:
    """Return the free space for a folder, or 0 if its volume is no longer mounted."""
    try:
        return shutil.disk_usage(folder).free
    except OSError:
        return 0


def used_bytes(home: Home) -> int:
    """Return the disk space that the ledger and state stores use, or 0 if their volume is no longer mounted."""
    try:
        return sum((store / "data.mdb").stat().st_blocks * 512 for store in (home.ledger, home.state))
    except OSError:  # the open stores report their own failures
        return 0


def has_room(home: Home, folder: Path) -> bool:
    """Return whether the folder's disk has at least `node.free_mib_min` free."""
    return free_bytes(folder) >> 20 >= home.config.node.free_mib_min


def require_room(home: Home) -> None:
    """Raise ConfigError if the stores' disk has less than `node.free_mib_min` free."""
    folder = home.data if exists(home.data) else home.data.parent
    if not has_room(home, folder):
        free_mib, needed_mib = free_bytes(folder) >> 20, home.config.node.free_mib_min
        raise ConfigError(
            f"{home.data} has {free_mib} MiB free, but node.free_mib_min requires {needed_mib} MiB; free some space "
            "or lower that setting"
        )


def scarce_mib(home: Home) -> int | None:
    """Return the free space in MiB if it is low enough to warn about, otherwise None."""
    free_mib = free_bytes(home.data) >> 20
    return free_mib if free_mib < SCARCE * home.config.node.free_mib_min else None
