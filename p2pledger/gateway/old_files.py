"""Import into a gateway's store the files in which releases up to 0.3.0 kept its state.

Each importer can be killed at any point and run again, and does nothing once its files are gone.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.store.store import Store

_IMPORTERS: Sequence[Callable[[Path, Store, StaffKeys], None]] = ()


def import_old_files(folder: Path, store: Store, staff_keys: StaffKeys) -> None:
    """Import all old files in a gateway's folder. This blocks, and raises StoreError.

    No gateway of an earlier release may be running on the folder.
    """
    for importer in _IMPORTERS:
        importer(folder, store, staff_keys)
