"""Import into a gateway's store the files in which releases up to 0.3.0 kept its state.

Each importer can be killed at any point and run again, and does nothing once its files are gone.
"""

from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial
from pathlib import Path

import structlog
import trio

from p2pledger.gateway.bulk_enrolment import import_enrolment_position
from p2pledger.gateway.disclosure.old_journals import import_journals
from p2pledger.gateway.operations.export_store import import_exports
from p2pledger.gateway.operations.subscription_store import import_subscriptions
from p2pledger.gateway.people.changed_links import import_sweep_position
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.gateway.stores import RETRY_S, Stores
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.errors import StoreUnavailable
from p2pledger.service.database.store import Store

_IMPORTERS: Sequence[Callable[[Path, Store, StaffKeys], None]] = (
    import_journals,  # This comes first, because it notices an earlier release that is still running.
    lambda folder, store, _: import_subscriptions(folder, store),
    lambda folder, store, _: import_exports(folder, store),
    lambda folder, store, _: import_enrolment_position(folder, store),
    lambda folder, store, _: import_sweep_position(folder, store),
)
_log = structlog.get_logger()


def import_old_files(folder: Path, store: Store, staff_keys: StaffKeys) -> None:
    """Import all old files in a gateway's folder. This blocks, and raises StoreError.

    No gateway of an earlier release may be running on the folder.
    """
    for importer in _IMPORTERS:
        importer(folder, store, staff_keys)


async def import_at_start(
    folder: Path, stores: Stores, staff_keys: StaffKeys, task_status: trio.TaskStatus[None] = trio.TASK_STATUS_IGNORED
) -> None:
    """Import the old files before the gateway serves, and raise StoreError if they are unusable.

    If the database is down, let the gateway start, and import them once it is back.
    """
    work = partial(import_old_files, folder, staff_keys=staff_keys)
    with suppress(StoreUnavailable):
        if not stores.is_degraded:
            await stores.run(stores.main, work)
            task_status.started()
            return
    task_status.started()
    reported = ""
    while True:
        await trio.sleep(RETRY_S)
        try:
            if not stores.is_degraded:
                return await stores.run(stores.main, work)
        except StoreError as error:
            if str(error) != reported:
                _log.error("old_files_not_imported", reason=str(error))
            reported = str(error)
