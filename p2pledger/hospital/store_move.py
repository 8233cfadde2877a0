"""Move the stores of a home and its gateway between files and PostgreSQL. The database's `move.py` copies them."""

from collections.abc import Callable, Sequence
from functools import partial

from p2pledger.hospital.store_owners import StoreOwner
from p2pledger.service.database.admin import Progress
from p2pledger.service.database.move import Moved, move_to_files, move_to_server


def move_stores(
    owners: Sequence[StoreOwner], new_progress: Callable[[], Progress], say: Callable[[str], None], *, back: bool
) -> list[Moved]:
    """Move the first owner's stores to its server or back, and those of the others that have a server."""
    first, *gateways = owners
    moved = list[Moved]()
    for owner in (first, *(one for one in gateways if one.stores.server)):
        stores = owner.stores
        if back or stores.embedded():
            owner.require_stopped()
        if back:
            moved += move_to_files(stores, new_progress())
            say(f"The stores are in {stores.root} now. Remove store.url, and start the services on this machine only.")
            continue
        owner.require_keys()
        moved += move_to_server(
            stores, partial(owner.import_old_files, stores.file_of(stores.main.name)), new_progress()
        )
        owner.open_server()
        say(f"The stores are in {stores.server}. Check it with {stores.command('status')}, and start the services.")
        if owner.needs_export_store:
            say("warning: on a database, the gateway refuses bulk exports until its exports.store is set.")
    return moved
