"""The custodian service's store, which holds identifiers, staff and consent cards, and how a home opens it.

Its keys are derived from the organisation's box key, so a copy of the database reveals only the number and size of the
rows. It is the file `office.db`, unless the home's `store.url` names a server.
"""

import os
from dataclasses import replace
from functools import cached_property
from hashlib import blake2b
from pathlib import Path

from p2pledger.custodian.staff.redo_log import RedoLog
from p2pledger.home.files import make_private_folder
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists
from p2pledger.home.store_settings import Location, Server
from p2pledger.primitives.codec import encode
from p2pledger.records import batch_rows
from p2pledger.records.objects.bucket import BucketStore
from p2pledger.service.database.file_locks import FileLocks
from p2pledger.service.database.keys import ROW_BYTES_MAX, StoreKeys
from p2pledger.service.database.local_copy import CopyRules
from p2pledger.service.database.locks import Locks
from p2pledger.service.database.outages import CopiedStore
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.service_stores import service_stores
from p2pledger.service.database.store import Store
from p2pledger.wallet.keyring import Custodian

__all__ = [
    "ROW_BYTES_MAX",
    "Rows",
    "Tables",
    "bucket_of",
    "custodian_of",
    "office_location",
    "open_locks",
    "open_stand_in",
    "open_tables",
    "server_of",
    "tables_beside",
]

_LEFT_OUT = frozenset(
    {
        *("access details", "access detail counts", "access details received", "access scopes"),
        *("applied ADT messages", "refused ADT messages", "scim documents", "wallet copies", "wallet copy owners"),
        *("staff searches", "staff search lists", "staff search list lengths", "recorded emergency searches"),
        *("medicine events", "medicine events begun", "medicine events declared errors"),
        *("medicine capture jobs", "medicine capture order"),
        *("id uses", "id index batches", "id index"),
    }
)
"""The large or busy tables that readers can do without. A machine's copy of a shared database lacks them."""
_RECOMPUTED = frozenset({batch_rows.BY_OWNER, batch_rows.INDEXED, batch_rows.CHECKPOINT, "cards", "proposals"})
"""What listing a chart works out from the vault's arrival log, and from consents that the patient has since signed."""


class Tables(CopiedStore):
    """A store with a custodian's keys. Open a home's with `open_tables`, which follows the home's settings."""

    def __init__(self, path: Path | Location, custodian: Custodian) -> None:
        """Open the store at a location, or in a file. Raises ConfigError."""
        key = blake2b(b"office", key=custodian.handle_key, digest_size=32, person=b"p2pl/office/1").digest()
        keys = StoreKeys(lambda table, name: custodian.derived(encode(("office", table, name))), key)
        location = path if isinstance(path, Location) else Location(path, detects_restores=True)
        super().__init__(location, keys, CopyRules(_LEFT_OUT, _RECOMPUTED) if location.detects_restores else None)
        self.custodian = custodian

    @cached_property
    def local(self) -> Store:
        """The spool: a store for what only this machine knows. Its file is created when it is first used."""
        return Store(Location(Layout(self.location.file.parent).spool, journal="wal"), self.keys)

    @cached_property
    def redo_log(self) -> RedoLog:
        """The changes that no rollback may undo."""
        return RedoLog(self)


def custodian_of(home: Home) -> Custodian:
    """Return the secrets of a home's organisation. Raises ConfigError."""
    return Custodian.of_box_seed(home.card.organisation, home.office().box.seed)


def bucket_of(home: Home) -> BucketStore | None:
    """Return the bucket with a home's records, or None if they are in its folder. Raises ConfigError."""
    vault = home.config.vault
    return BucketStore.at(vault.store, vault.s3_endpoint, vault.s3_region) if vault.store else None


def server_of(home: Home) -> Server | None:
    """Return the server that holds all stores of a home's services, or None if they are files.

    Raises ConfigError if the settings lead away from the data.
    """
    return service_stores(home).checked().server


def office_location(home: Home) -> Location:
    """Return where a home's custodian service has its store. Raises ConfigError."""
    vault = home.config.vault
    bucket = (vault.store, vault.s3_endpoint, vault.s3_region) if vault.store else None
    return replace(service_stores(home).checked().main, bucket=bucket)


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
    return open_tables(home, custodian_of(home)).locks


def tables_beside(folder: Path, custodian: Custodian | None = None) -> Tables:
    """Open the store that has replaced a folder of earlier releases, for programs that still name the folder.

    That is the store of the home around the folder, or else a file in the folder. Raises ConfigError or StoreError.
    """
    if exists(Layout(folder.parent).genesis):
        keys = os.environ.get("P2PLEDGER_ORGANISATION_KEYS")
        home = Home.load(folder.parent, os.environ, organisation_keys=Path(keys) if keys else None)
        return open_tables(home, custodian or custodian_of(home))
    make_private_folder(folder)  # Without keys, only this protects it, as it did the files.
    tables = Tables(Location(folder / "store.db"), custodian or Custodian.of_box_seed(bytes(16), bytes(32)))
    tables.check()  # This creates the file, because an import removes a folder that is empty.
    return tables
