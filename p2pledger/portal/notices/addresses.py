"""Store the confirmed addresses of patients who want notices, and the last log line that each was notified of."""

import sqlite3
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager
from dataclasses import dataclass, field
from hashlib import blake2b
from pathlib import Path
from typing import Any

from p2pledger.client.encryption import decrypt, encrypt
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.storage.files import make_private_folder
from p2pledger.wallet.keyring import Custodian

_TABLE = """CREATE TABLE IF NOT EXISTS patients (
    pid BLOB PRIMARY KEY, nonce BLOB, address BLOB, language TEXT, told INTEGER, mailed_s REAL
) WITHOUT ROWID"""
_WARNINGS = "CREATE TABLE IF NOT EXISTS warnings (pid BLOB, recovery BLOB, PRIMARY KEY (pid, recovery)) WITHOUT ROWID"


@dataclass(frozen=True, slots=True)
class Addressee:
    """A patient who wants notices."""

    address: str = field(repr=False)
    language: str
    notified_line: int
    """The last line of the access log that no longer needs a notice."""
    mailed_s: float
    """When the last notice was sent, in seconds since the Unix epoch."""


class AddressBook:
    """The addresses, encrypted with a key derived from the organisation's box key. Methods can raise StoreError."""

    def __init__(self, store: sqlite3.Connection, custodian: Custodian) -> None:
        self._store = store
        self._key = blake2b(b"addresses", key=custodian.handle_key, digest_size=32, person=b"p2pl/notices/1").digest()

    def get(self, pid: bytes) -> Addressee | None:
        """Return a patient's entry, or None if they do not want notices."""
        rows = self._run("SELECT nonce, address, language, told, mailed_s FROM patients WHERE pid = ?", pid)
        if not rows:
            return None
        nonce, sealed, language, line, mailed_s = rows[0]
        try:
            return Addressee(decrypt(self._key, nonce, sealed, pid).decode(), language, line, mailed_s)
        except InvalidInput as error:
            raise StoreError(
                "cannot decrypt the addresses for notices: the file was modified, or belongs to another organisation"
            ) from error

    def progress(self) -> dict[bytes, int]:
        """Return the last line that needs no notice, for every patient."""
        return dict(self._run("SELECT pid, told FROM patients"))

    def add(self, pid: bytes, address: str, language: str, line: int) -> None:
        """Add a patient, or change their address. A change of address keeps any notice that is still due."""
        self._run(
            "INSERT INTO patients VALUES (?, ?, ?, ?, ?, 0) ON CONFLICT (pid) DO UPDATE "
            "SET nonce = excluded.nonce, address = excluded.address, language = excluded.language",
            *(pid, *encrypt(self._key, address.encode(), pid), language, line),
        )

    def advance(self, pid: bytes, line: int, mailed_s: float) -> None:
        """Record that a patient has been notified up to a line. Do nothing if they were removed meanwhile."""
        self._run("UPDATE patients SET told = max(told, ?), mailed_s = ? WHERE pid = ?", line, mailed_s, pid)

    def warned_of(self, pid: bytes) -> set[bytes]:
        """Return the recoveries of which a patient has been warned."""
        return {recovery for (recovery,) in self._run("SELECT recovery FROM warnings WHERE pid = ?", pid)}

    def add_warning(self, pid: bytes, recovery: bytes) -> None:
        """Record that a patient has been warned of a recovery. Do nothing if they were removed meanwhile."""
        self._run("INSERT OR IGNORE INTO warnings SELECT pid, ? FROM patients WHERE pid = ?", recovery, pid)

    def remove(self, pid: bytes) -> None:
        """Delete a patient's entry, and overwrite its bytes in the file."""
        self._run("DELETE FROM patients WHERE pid = ?", pid)
        self._run("DELETE FROM warnings WHERE pid = ?", pid)

    def _run(self, statement: str, *values: object) -> list[Any]:
        try:
            return self._store.execute(statement, values).fetchall()
        except sqlite3.Error as error:
            raise StoreError(f"addresses for notices: {error}") from error


@contextmanager
def open_addresses(folder: Path, custodian: Custodian) -> Iterator[AddressBook]:
    """Open the address book. Several processes may do so at once, and every change is durable immediately.

    Raises ConfigError or StoreError.
    """
    make_private_folder(folder)
    path = folder / "addresses.db"
    with ExitStack() as stack:
        try:
            store = stack.enter_context(closing(sqlite3.connect(path, isolation_level=None)))
            path.chmod(0o600)
            store.execute("PRAGMA secure_delete = ON")
            store.execute(_TABLE)
            store.execute(_WARNINGS)
        except (sqlite3.Error, OSError) as error:
            raise StoreError(f"{path}: {error}") from error
        yield AddressBook(store, custodian)
