"""Tell a store from a mount point whose volume is not mounted.

The two look alike, but the volume's records come back, and hide whatever was written to the mount point meanwhile. So a
folder that is seen as a mount point gets an empty marker file beside it, which stays visible without the volume. What
the folder holds decides nothing: a mount point may still have the files from before the volume was added.
"""

import os
from contextlib import suppress
from functools import partial
from pathlib import Path

from p2pledger.primitives.errors import StoreError
from p2pledger.storage.files import put_private, sync_folder
from p2pledger.vault.objects import DirectoryStore


def open_store(*folders: Path) -> DirectoryStore:
    """Open the store in the last of these nested folders, any of which may be a mount point.

    While a volume is missing, nothing is created and the store's calls raise StoreError. Raises like `DirectoryStore`.
    """
    store = DirectoryStore(folders[-1], partial(_missing_volume, {folder: _marker_of(folder) for folder in folders}))
    mark_volumes(*folders)
    return store


def mark_volumes(*folders: Path) -> None:
    """Mark those of the folders that are mount points."""
    for folder in filter(os.path.ismount, folders):
        with suppress(OSError, StoreError):  # A full or read-only home must still be readable. The next call retries.
            if not (marker := _marker_of(folder)).exists():
                put_private(marker, b"")
                sync_folder(marker.parent)


def _missing_volume(markers: dict[Path, Path]) -> str:
    """Say which folder's volume is missing, or return an empty string."""
    for folder, marker in markers.items():
        if os.path.exists(marker) and not os.path.ismount(folder):
            return (
                f"the volume of {folder} is not mounted; mount it. If that folder no longer has a volume of its own, "
                f"delete {marker} and restart the vault service"
            )
    return ""


def _marker_of(folder: Path) -> Path:
    return folder.with_name(f"{folder.name}.mounted")
