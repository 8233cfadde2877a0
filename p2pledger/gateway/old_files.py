"""Import into a gateway's store the files in which releases up to 0.3.0 kept its state.

Each importer can be killed at any point and run again, and does nothing once its files are gone.
"""

from collections.abc import Callable, Sequence
from pathlib import Path

from p2pledger.gateway.bulk_enrolment import import_enrolment_position
from p2pledger.gateway.operations.export_store import import_exports
from p2pledger.gateway.operations.subscription_store import import_subscriptions
from p2pledger.gateway.people.changed_links import import_sweep_position
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.store.store import Store

_IMPORTERS: Sequence[Callable[[Path, Store, StaffKeys], None]] = (
    lambda folder, store, _: import_subscriptions(folder, store),
    lambda folder, store, _: import_exports(folder, store),
    lambda folder, store, _: import_enrolment_position(folder, store),
    lambda folder, store, _: import_sweep_position(folder, store),
)


def import_old_files(folder: Path, store: Store, staff_keys: StaffKeys) -> None:
    """Import all old files in a gateway's folder. This blocks, and raises StoreError.

    No gateway of an earlier release may be running on the folder.
    """
    for importer in _IMPORTERS:
        importer(folder, store, staff_keys)
