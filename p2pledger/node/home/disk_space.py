"""Free space on a home's disk: below `node.free_mib_min` no node starts and no vault is ready.

A running node shows it in the metric `p2pledger_store_free_bytes`; an alert and a trouble tell people before the disk
is full.
"""

import shutil
from pathlib import Path

from p2pledger.node.home.home import Home
from p2pledger.primitives.errors import ConfigError

SCARCE = 8
"""Less than so many times what a start needs is little."""


def free_bytes(folder: Path) -> int:
    """What can still be written there; 0 where its volume is gone from where it was mounted."""
    try:
        return shutil.disk_usage(folder).free
    except OSError:
        return 0


def used_bytes(home: Home) -> int:
    """By the two stores; 0 where their volume is gone from where it was mounted."""
    try:
        return sum((store / "data.mdb").stat().st_blocks * 512 for store in (home.ledger, home.state))
    except OSError:  # the open stores say themselves when they fail
        return 0


def has_room(home: Home, folder: Path) -> bool:
    """Whether the disk below `folder` has what the settings ask for."""
    return free_bytes(folder) >> 20 >= home.config.node.free_mib_min


def require_room(home: Home) -> None:
    """Raises ConfigError where there is too little for the stores."""
    folder = home.data if home.data.exists() else home.data.parent
    if not has_room(home, folder):
        free_mib, needed_mib = free_bytes(folder) >> 20, home.config.node.free_mib_min
        raise ConfigError(f"{home.data} has {free_mib} MiB free, node.free_mib_min asks for {needed_mib}")


def scarce_mib(home: Home) -> int | None:
    """What is left for a running node, where that is little."""
    free_mib = free_bytes(home.data) >> 20
    return free_mib if free_mib < SCARCE * home.config.node.free_mib_min else None
