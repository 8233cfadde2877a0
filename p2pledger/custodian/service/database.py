"""The custodian service's store, which holds identifiers, staff and consent cards, and how a home opens it.

Its keys are derived from the organisation's box key, so a copy of the database reveals only the number and size of the
rows. It is the file `office.db`, unless the home's `store.url` names a server.
"""

from hashlib import blake2b
from pathlib import Path

from p2pledger.node.home.home import Home
from p2pledger.node.home.service_stores import service_stores
from p2pledger.primitives.codec import encode
from p2pledger.store.file_locks import FileLocks
from p2pledger.store.keys import ROW_BYTES_MAX, StoreKeys
from p2pledger.store.locks import Locks
from p2pledger.store.rows import Rows
from p2pledger.store.settings import Location, Server
from p2pledger.store.store import Store
from p2pledger.wallet.keyring import Custodian

__all__ = [
    "ROW_BYTES_MAX",
    "Rows",
    "Tables",
    "office_location",
    "open_locks",
    "open_stand_in",
    "open_tables",
    "server_of",
]


class Tables(Store):
    """A store with a custodian's keys. Open a home's with `open_tables`, which follows the home's settings."""

    def __init__(self, path: Path | Location, custodian: Custodian) -> None:
        """Open the store at a location, or in a file. Raises ConfigError."""
        key = blake2b(b"office", key=custodian.handle_key, digest_size=32, person=b"p2pl/office/1").digest()
        keys = StoreKeys(lambda table, name: custodian.derived(encode(("office", table, name))), key)
        super().__init__(path if isinstance(path, Location) else Location(path, detects_restores=True), keys)


def server_of(home: Home) -> Server | None:
    """Return the server that holds all stores of a home's services, or None if they are files.

    Raises ConfigError if the settings lead away from the data.
    """
    return service_stores(home).checked().server


def office_location(home: Home) -> Location:
    """Return where a home's custodian service has its store. Raises ConfigError."""
    return service_stores(home).checked().main


def open_tables(home: Home, custodian: Custodian) -> Tables:
    """Open the store of a home's custodian service. Raises ConfigError."""
    return Tables(office_location(home), custodian)


def open_stand_in(home: Home, custodian: Custodian, owner: bytes) -> Tables:
    """Open the store with which a home serves `owner`'s readers as a failover replica. Raises ConfigError."""
    return Tables(Location(home.layout.stand_in_tables(owner), server_of(home)), custodian)


def open_locks(home: Home) -> Locks:
    """Return the locks of a home's custodian service. Only those on a server need its keys. Raises ConfigError."""
    if server_of(home) is None:
        return FileLocks(home.layout.office_tables)
    return open_tables(home, Custodian.of_box_seed(home.card.organisation, home.office().box.seed)).locks
