"""Tell a store from a mount point whose volume is not mounted.

The two look alike, but the volume's records come back, and hide whatever was written to the mount point meanwhile. So a
folder that is seen as a mount point gets an empty marker file beside it, which stays visible without the volume. What
the folder holds decides nothing: a mount point may still have the files from before the volume was added. A bind
mount does not show as a mount point, and is recognised by its id (`store_ids.py`).
"""

import os
from contextlib import suppress
from functools import lru_cache, partial
from pathlib import Path

from p2pledger.home.files import put_private, sync_folder
from p2pledger.home.paths import exists, glob
from p2pledger.primitives.errors import ConfigError, StoreError
from p2pledger.records.objects import store_ids
from p2pledger.records.objects.objects import DirectoryStore

_SUFFIX = ".mounted"


def open_store(*folders: Path) -> DirectoryStore:
    """Open the store in the last of these nested folders, any of which may be a mount point.

    While a volume is missing, nothing is created and the store's calls raise StoreError. Raises like `DirectoryStore`.
    """
    for folder in folders:
        store_ids.note_if_removed(folder)
    try:
        store = DirectoryStore(folders[-1], partial(missing_volume, *folders))
    except ConfigError as error:  # Operators give a mount point to root to protect it, which the advice would undo.
        raise ConfigError(f"{error}. But if that folder is a mount point without its volume, mount it") from error
    mark_volumes(*folders)
    for folder in () if missing_volume(*folders) else folders:
        store_ids.note_folder(folder)
    return store


def mark_volumes(*folders: Path) -> None:
    """Mark those of the folders that are mount points."""
    for folder in filter(os.path.ismount, folders):
        with suppress(OSError, StoreError):  # A full or read-only home must still be readable. The next call retries.
            if not exists(marker := _marker_of(folder)):
                put_private(marker, b"")
                sync_folder(marker.parent)


def missing_volume(*folders: Path) -> str:
    """Say which of the folders lacks its volume, and what to do. Return an empty string if none is."""
    for folder in folders:
        if os.path.exists(marker := _marker_of(folder)) and not os.path.ismount(folder):
            return (
                f"the volume of {folder} is not mounted; mount the volume. But if its records are lost, or have been "
                f"moved off it, delete {marker} instead, and restart the vault service"
            )
        if store_ids.is_bare_mount_point(folder):
            return (
                f"{folder} is empty, but has held a store; if its volume is not mounted, mount it. If its records are "
                f"lost, delete {store_ids.register_of(folder)}, and restart the vault service"
            )
    return ""


def marked_volumes(*parents: Path) -> list[Path]:
    """Return the marked or registered folders directly below these."""
    markers = (one for parent in parents for end in (_SUFFIX, store_ids.SUFFIX) for one in glob(parent, f"*{end}"))
    return sorted({marker.with_suffix("") for marker in markers})


@lru_cache  # Every call of a store asks.
def _marker_of(folder: Path) -> Path:
    return folder.with_name(folder.name + _SUFFIX)
