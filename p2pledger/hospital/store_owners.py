"""What the `store` commands need to know of a home and of a gateway: their stores, their keys and their old files."""

from abc import ABC, abstractmethod
from dataclasses import replace
from functools import cached_property
from pathlib import Path
from typing import TYPE_CHECKING

from p2pledger.extras import require_gateway_libraries
from p2pledger.home.home import Home
from p2pledger.home.home_lock import holder_of
from p2pledger.home.paths import glob, is_dir
from p2pledger.home.store_settings import Location
from p2pledger.hospital.derived import own_gateway
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.database.folder import StoreFolder
from p2pledger.service.database.service_stores import service_stores
from p2pledger.service.database.store import Store

if TYPE_CHECKING:
    from p2pledger.custodian.service.database import Tables
    from p2pledger.gateway.people.staff_keys import StaffKeys


class StoreOwner(ABC):
    """A home or a gateway. All calls raise ConfigError or StoreError."""

    stores: StoreFolder
    needs_export_store = False

    @abstractmethod
    def open(self, location: Location) -> Store:
        """Open the main store at a location, with the owner's keys."""

    @abstractmethod
    def import_old_files(self, location: Location) -> None:
        """Import the files in which earlier releases kept their state into the database of `location`."""

    def require_stopped(self) -> None:  # noqa: B027 - a gateway's import notices it
        """Refuse if a service of an earlier release is running. Those of this release are noticed by their locks."""

    def require_keys(self) -> None:
        """Refuse if the keys are not at hand."""
        self.open(self.stores.main)

    def require_right_keys(self) -> None:
        """Refuse if the server's data was written with other keys, whichever database the folder has used so far."""
        if (server := self.stores.server) is not None:
            self.open(replace(self.stores.main, server=replace(server, folder=None))).check()

    def open_server(self) -> None:
        """Use the server as a service would, so that it knows the keys and the folder remembers it."""
        self.open(self.stores.checked().main).check()
        self.import_old_files(self.stores.main)  # A folder may have old files, but no SQLite file to move.


class HomeOwner(StoreOwner):
    """A member's home."""

    def __init__(self, home: Home) -> None:
        self._home, self.stores = home, service_stores(home)

    def open(self, location: Location) -> "Tables":
        from p2pledger.custodian.service.database import Tables, custodian_of

        return Tables(location, custodian_of(self._home))

    def import_old_files(self, location: Location) -> None:
        from p2pledger.custodian.old_files import import_old_files

        import_old_files(self._home, self.open(location))
        if is_dir(self.stores.root / "notices"):
            from p2pledger.custodian.service.database import custodian_of
            from p2pledger.portal.notices.addresses import notices_location
            from p2pledger.portal.notices.old_addresses import open_addresses

            open_addresses(notices_location(self.stores.root, location.server), custodian_of(self._home))

    def require_stopped(self) -> None:
        lock = self._home.layout.vault_lock
        for path in glob(lock.parent, f"{lock.stem}*{lock.suffix}"):
            if (process := holder_of(path)) is not None:
                raise ConfigError(
                    f"process {process} is a vault service of {lock.parent}. Stop all of this home's services, and "
                    "run the command again. The node may keep running"
                )


class GatewayOwner(StoreOwner):
    """A gateway's folder."""

    def __init__(self, folder: Path) -> None:
        from p2pledger.gateway.config import load_config
        from p2pledger.gateway.store import gateway_stores

        config = load_config(folder)
        self.stores, self.needs_export_store = gateway_stores(folder, config.store), not config.exports.store

    def open(self, location: Location) -> Store:
        return Store(location, self._staff_keys.store_keys())

    def import_old_files(self, location: Location) -> None:
        require_gateway_libraries()
        from p2pledger.gateway.old_files import import_old_files

        import_old_files(self.stores.root, self.open(location), self._staff_keys)

    @cached_property
    def _staff_keys(self) -> "StaffKeys":
        from p2pledger.gateway.folder import STAFF
        from p2pledger.gateway.people.staff_keys import StaffKeys

        return StaffKeys.load(self.stores.root / STAFF, organisation=b"")  # Only staff members' ids depend on that.


def owners_of(home: Home) -> list[StoreOwner]:
    """Return a home, and the gateway that its settings describe if that has its folder here."""
    folder = own_gateway(home)
    return [HomeOwner(home), *([] if folder is None else [GatewayOwner(folder)])]
