"""Open the address book, first taking in the file `notices/addresses.db` of releases 0.2.0 and 0.3.0.

All entries are imported in one transaction. Then the file is renamed, overwritten and removed, so that an address that
is deleted later leaves no copy. A kill at any point is harmless. The store remembers each imported entry by its random
nonce, so neither a repeated import nor a copy of the file on another machine brings back a deleted address.
"""

import sqlite3
from collections import defaultdict
from contextlib import closing
from hashlib import blake2b
from pathlib import Path
from typing import Any, NamedTuple

from p2pledger.client.encryption import decrypt
from p2pledger.home.files import erase_private, sync_folder
from p2pledger.home.home_lock import exclusive_lock
from p2pledger.home.paths import exists
from p2pledger.home.store_settings import Location
from p2pledger.portal.notices.addresses import ADDRESSES, AddressBook, AddressRow
from p2pledger.primitives.codec import encode
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.service.database.keys import StoreKeys
from p2pledger.service.database.store import Store
from p2pledger.wallet.keyring import Custodian

_PATIENT_COLUMNS = "pid, nonce, address, language, told, mailed_s"
_IMPORTED = "imported addresses"
_IN_USE = "it uses the old file of addresses. Stop the notice service of the earlier release, and try again"


class _Entry(NamedTuple):
    pid: bytes
    nonce: bytes
    row: AddressRow


def open_addresses(location: Location, custodian: Custodian) -> AddressBook:
    """Open the address book at `notices_location`. Several processes may do so. Raises ConfigError or StoreError."""
    book = AddressBook(Store(location, StoreKeys.derive(custodian.handle_key, "notices")))
    old = location.file.parent / "notices" / "addresses.db"
    imported = old.with_suffix(".imported")
    if exists(old) or exists(imported):
        with exclusive_lock(old.with_name("lock"), _IN_USE):
            erase_private(imported)
            if exists(old):
                _import(book.store, _read(old, custodian))
                _rename(old, imported)  # A file that is half overwritten must not have the old name.
                erase_private(imported)
    return book


def _read(path: Path, custodian: Custodian) -> list[_Entry]:
    key = blake2b(b"addresses", key=custodian.handle_key, digest_size=32, person=b"p2pl/notices/1").digest()
    try:
        with closing(sqlite3.connect(path)) as file:
            warned = defaultdict[bytes, list[bytes]](list)
            for pid, recovery in _rows(file, "warnings", "pid, recovery"):
                warned[pid].append(recovery)
            entries = []
            for pid, nonce, sealed, language, line, mailed_s in _rows(file, "patients", _PATIENT_COLUMNS):
                address = decrypt(key, nonce, sealed, pid).decode()
                row = AddressRow(address, language, line, int(mailed_s * 1000), tuple(sorted(warned[pid])))
                entries.append(_Entry(pid, nonce, row))
            return entries
    except (sqlite3.Error, InvalidInput) as error:
        raise StoreError(
            f"{path} is damaged, or belongs to another organisation ({error}). Nothing was imported. Put the right "
            "file there, or move it away; patients must then enter their addresses again"
        ) from error


def _rows(file: sqlite3.Connection, table: str, columns: str) -> list[Any]:
    """Return a table's rows. Release 0.2.0 had no warnings, and a service that died early may have no table at all."""
    if not file.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (table,)).fetchall():
        return []
    return file.execute(f"SELECT {columns} FROM {table}").fetchall()  # noqa: S608 -- constants


def _import(store: Store, entries: list[_Entry]) -> None:
    """Add the entries that are new. An address that the store already has stays."""
    with store.transaction() as rows:
        seen = rows.get_many(_IMPORTED, (one.nonce for one in entries))
        present = rows.get_many(ADDRESSES, (one.pid for one in entries))
        new = {one.pid: encode(one.row) for one in entries if one.nonce not in seen and one.pid not in present}
        rows.put(ADDRESSES, new)
        rows.put(_IMPORTED, {one.nonce: b"" for one in entries})


def _rename(old: Path, new: Path) -> None:
    try:
        old.rename(new)
        sync_folder(old.parent)
    except OSError as error:
        raise StoreError(f"{old} has been imported, but cannot be removed: {error.strerror}") from error
