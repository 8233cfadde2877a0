"""Note what an organisation keeps on single machines, although they share its database.

Without a bucket, the records are in one machine's folder, and any other machine would show empty charts. The keys of
vault backups are files on the machine that made the backup: as rows, they would live on in the database's own backups,
which no erasure reaches. All calls block, and raise StoreError.
"""

import os
import secrets
import socket
from collections.abc import Iterator
from dataclasses import dataclass

from p2pledger.custodian.service.database import ROW_BYTES_MAX, Tables, custodian_of, open_tables
from p2pledger.home.files import create_private
from p2pledger.home.home import Home
from p2pledger.home.layout import Layout
from p2pledger.home.paths import exists
from p2pledger.primitives.codec import Record, decode, encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import ConfigError, InvalidInput, StoreError, Unavailable

_RECORDS, _BACKUP_KEYS = "place of the records", "machines with backup keys"
_ERASED = "machines that have erased from their backups"
_FORGET = "p2pledger vault machines --forget"


class _Place(Record, frozen=True):
    """Where the records are, according to the first machine that has used the database."""

    machine: bytes
    name: str
    bucket: str
    """Empty if they are in that machine's folder."""


@dataclass(frozen=True, slots=True)
class Machine:
    """A folder on which the others depend for something."""

    id: bytes
    name: str
    keeps: str


def machine_id(tables: Tables) -> bytes:
    """Return the id of the folder that has opened these tables. A copy of the folder has another."""
    path = Layout(tables.location.file.parent).machine_id
    try:
        if not exists(path):
            create_private(path, secrets.token_hex(16).encode() + b"\n")
    except StoreError:
        if not exists(path):  # Otherwise another process was faster.
            raise
    try:
        with path.open("rb") as file:
            return sha256(encode((file.read(64), os.fstat(file.fileno()).st_ino)))[:8]
    except OSError as error:
        raise StoreError(f"{path} cannot be read: {error.strerror}") from error


def _own_name(tables: Tables) -> str:
    return f"{socket.gethostname()}:{tables.location.file.parent.absolute()}"


def machines_of(tables: Tables) -> Iterator[Machine]:
    """Yield the machines that keep something for the others."""
    if (place := _place(tables.get(_RECORDS, b""))) is not None:
        yield Machine(place.machine, place.name, f"the setting {place.bucket}" if place.bucket else "the records")
    for machine, name in sorted(tables.all(_BACKUP_KEYS)):
        yield Machine(machine, name.decode(), "keys of vault backups")


def forget(tables: Tables, machine: bytes) -> None:
    """Stop depending on a machine. Raises InvalidInput if nothing does."""
    with tables.transaction() as rows:
        place = _place(rows.get(_RECORDS, b""))
        has_records = place is not None and place.machine == machine
        if not has_records and rows.get(_BACKUP_KEYS, machine) is None:
            raise InvalidInput(f"no machine has the id {machine.hex()}; 'p2pledger vault machines' lists them")
        rows.delete(_RECORDS, [b""] if has_records else [])
        rows.delete(_BACKUP_KEYS, [machine])


def forget_place(tables: Tables) -> None:
    """Forget which machine has the records, because the database is now a file. Others may still have backups."""
    tables.delete(_RECORDS, [b""])


# Records


def require_same_records(home: Home, tables: Tables) -> None:
    """Raise ConfigError unless this home finds the records where the other users of its database have put them."""
    if not tables.is_shared:
        return
    own = _Place(machine_id(tables), _own_name(tables), home.config.vault.store.rstrip("/"))
    place = _place(tables.get(_RECORDS, b""))
    if place is None or (place.machine == own.machine and place.bucket != own.bucket):
        with tables.transaction() as rows:
            place = _place(rows.get(_RECORDS, b""))
            if place is None or place.machine == own.machine:
                rows.put(_RECORDS, {b"": encode(place := own)})
    if place.machine != own.machine and not (own.bucket and own.bucket == place.bucket):
        raise ConfigError(
            f"the records of this database are in {place.bucket or f'the folder {place.name}'}, and this machine would "
            f"look in {own.bucket or 'its own folder'}. Machines that share a database need the same bucket in "
            f"vault.store. If the records have moved for good, run '{_FORGET} {place.machine.hex()}'"
        )


def _place(data: bytes | None) -> _Place | None:
    return None if data is None else decode(_Place, data, ROW_BYTES_MAX)


# Keys of vault backups


def note_backup_keys(home: Home) -> None:
    """Make erasures wait for this machine, if it shares its database. Call this before it gets a backup's key."""
    if home.config.store.url and home.organisation_keys is None:
        raise ConfigError(
            "the database must note that this machine has a backup of the vault, or an erasure on another one would "
            "miss it. That needs box.key: name its folder with --organisation-keys"
        )
    if home.config.store.url:
        add_backup_keeper(open_tables(home, custodian_of(home)))


def add_backup_keeper(tables: Tables) -> None:
    """Like `note_backup_keys`, for the folder that has opened these tables."""
    if tables.get(_BACKUP_KEYS, machine_id(tables)) is None:
        tables.put(_BACKUP_KEYS, {machine_id(tables): _own_name(tables).encode()})


def confirm_backups(tables: Tables, erase_id: bytes) -> None:
    """Note that an erasure has reached this machine's backups. Raises Unavailable until it has reached all others'."""
    if not tables.is_shared and not tables.count(_BACKUP_KEYS):
        return
    with tables.transaction() as rows:
        done = {
            machine_id(tables),
            *decode(tuple[bytes, ...], rows.get(_ERASED, erase_id) or encode(()), ROW_BYTES_MAX),
        }
        rows.put(_ERASED, {erase_id: encode(tuple(sorted(done)))})
        left = [f"{name.decode()} (id {one.hex()})" for one, name in sorted(rows.all(_BACKUP_KEYS)) if one not in done]
    if left:
        there = f"Run 'p2pledger erase run {erase_id.hex()}' there" if tables.is_shared else "Destroy their keys"
        raise Unavailable(
            f"the records are deleted from the vault, but backups were also made on {' and '.join(left)}. {there}. If "
            f"all copies of that machine's backup keys are destroyed, run '{_FORGET} ID', and then this command again"
        )
