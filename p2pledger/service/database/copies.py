"""Copy a store into an SQLite file, for a backup or a handover, whichever database it is in."""

from collections.abc import Callable
from dataclasses import replace
from pathlib import Path

from p2pledger.home.store_settings import Location
from p2pledger.service.database.files import copy_file


def require_reachable(location: Location) -> None:
    """Raise StoreError or ConfigError if a store's server cannot be used, before long work that will need it."""
    if location.server is not None:
        from p2pledger.service.database import admin

        admin.server_status(location.server)


def copy_to_file(source: Location, target: Path, progress: Callable[[str, int, int], None]) -> None:
    """Write a store that may be in use into the new file `target`, as it is at one moment.

    Raises StoreError or ConfigError.
    """
    if source.server is None:
        copy_file(source.file, target)
        return
    from p2pledger.service.database import (
        admin,  # This loads SQLAlchemy, which a member without a server does not need.
    )

    admin.copy_store(source, replace(source, file=target, server=None, journal="rollback"), progress)
