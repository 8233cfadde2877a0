"""Import the folders `journal/`, `journal-1/` and so on, in which releases 0.2.0 and 0.3.0 kept a worker's records.

    waiting/ID.shown, waiting/ID.refused    a journalled transaction
    readers/ACCOUNT                         who signs with a key
    contradicted/ID.shown, .../ID.lease     for the privacy officer: a transaction, or three lines of text
    details.db                              SQLite: the queued access details, and the open leases with their hashes

Each part is committed to the store before it is deleted here. After a kill, at most that part is imported again, and
its receiver ignores the repeat. Files with other names are not ours, and stay.
"""

import re
import sqlite3
from collections.abc import Callable, Iterator, Sequence
from contextlib import ExitStack, closing, contextmanager, suppress
from dataclasses import dataclass
from datetime import datetime
from pathlib import Path
from typing import TypeVar

import structlog
from nacl.exceptions import CryptoError
from nacl.secret import SecretBox

from p2pledger.chain.transaction import parse
from p2pledger.gateway.disclosure.detail_queue import add_details
from p2pledger.gateway.disclosure.journal import contradictions
from p2pledger.gateway.disclosure.journal.contradictions import Contradiction
from p2pledger.gateway.disclosure.journal.store import JournalEntry, JournalledReader, add_entries
from p2pledger.gateway.disclosure.leases import chains
from p2pledger.gateway.disclosure.leases.chains import EndedLease
from p2pledger.gateway.people.staff_keys import StaffKeys
from p2pledger.health.access.leases import LeaseClose
from p2pledger.home.files import read_bounded, sync_folder
from p2pledger.home.paths import exists, is_dir
from p2pledger.primitives import limits
from p2pledger.primitives.codec import decode
from p2pledger.primitives.errors import InvalidInput, Rejected, StoreError, UnusableStore
from p2pledger.records.wire.details_wire import DETAILS_BYTES, AccessDetail
from p2pledger.service.database.store import Store

T = TypeVar("T")
_FOLDER = re.compile(r"journal(-\d+)?")
_HEX = r"([0-9a-f]{2})+"
_LATE_LEASE = re.compile(r"access: (\w+)\nconsent revoked: (\S+)\nlast answer: (\S+)\n")
_DATABASE = "details.db"
_REPORT_EVERY = 50_000
_log = structlog.get_logger()


def import_journals(folder: Path, store: Store, staff_keys: StaffKeys) -> None:
    """Move the contents of a gateway's old journal folders into its store. Raise StoreError."""
    try:
        journals = sorted(path for path in folder.iterdir() if _FOLDER.fullmatch(path.name) and is_dir(path))
        with ExitStack() as stack:
            paths = [journal / _DATABASE for journal in journals]
            databases = [stack.enter_context(_OldDatabase.locked(path)) for path in paths if exists(path)]
            for database in databases:
                database.move_details(store, SecretBox(staff_keys.details_key()))
                database.move_leases(store)
            _move_accesses(journals, store)
            _move_contradictions(journals, store)
        for journal in journals:
            _remove_empty(journal)
    except (OSError, sqlite3.Error) as error:
        raise StoreError(f"the journal folders in {folder} cannot be imported: {error}") from error


def _move_accesses(journals: Sequence[Path], store: Store) -> None:
    """Import all accesses in one transaction, because a sender that saw only the later ones would skip nonces."""
    named, waiting = _files(journals, "readers", ""), _files(journals, "waiting", r"\.(shown|refused)")
    readers = {path.name: _read(path, lambda data: decode(JournalledReader, data, len(data))) for path in named}
    entries = []
    for path in waiting:
        transaction = _read(path, parse)
        entries.append(JournalEntry(transaction, path.suffix == ".shown", readers.get(transaction.body.sender.hex())))
    if entries:
        add_entries(entries, store)
        _log.info("journal_imported", part="accesses", count=sum(one.is_shown for one in entries))
    _delete(waiting)
    _delete(named)


def _move_contradictions(journals: Sequence[Path], store: Store) -> None:
    accesses, leases = _files(journals, "contradicted", r"\.shown"), _files(journals, "contradicted", r"\.lease")
    found = [Contradiction.of(_read(path, parse)) for path in accesses] + [_read(path, _late_lease) for path in leases]
    if found:
        with store.transaction() as rows:
            contradictions.add(rows, found)
        _log.info("journal_imported", part="contradicted accesses", count=len(found))
    _delete([*accesses, *leases])


def _late_lease(data: bytes) -> Contradiction:
    if (found := _LATE_LEASE.fullmatch(data.decode())) is None:
        raise ValueError("it does not name an access and two times")
    revoked_ms, last_ms = (round(datetime.fromisoformat(found[group]).timestamp() * 1000) for group in (2, 3))
    return Contradiction(bytes.fromhex(found[1]), None, last_ms, revoked_ms)


@dataclass(frozen=True, slots=True)
class _OldDatabase:
    """A `details.db` that no other process has open."""

    path: Path
    connection: sqlite3.Connection

    @staticmethod
    @contextmanager
    def locked(path: Path) -> Iterator["_OldDatabase"]:
        """Open the file. A running gateway keeps it open, so this also keeps us from taking that one's journal."""
        with closing(sqlite3.connect(path, timeout=0, isolation_level=None)) as connection:
            try:
                connection.executescript("PRAGMA locking_mode = EXCLUSIVE; BEGIN EXCLUSIVE; COMMIT")
            except sqlite3.Error as error:
                is_busy = getattr(error, "sqlite_errorcode", 0) & 0xFF == sqlite3.SQLITE_BUSY
                if is_busy:
                    raise UnusableStore(f"{path} is in use. Stop the gateway of the earlier release first") from error
                raise _unreadable(path, error) from error
            yield _OldDatabase(path, connection)

    def move_details(self, store: Store, box: SecretBox) -> None:
        """Import the details in their order, which is that of their leases' hashes."""
        moved = 0
        while self._has("details") and (rows := self._oldest_details()):
            try:
                details = [decode(AccessDetail, box.decrypt(sealed), len(sealed)) for _, sealed in rows]
            except CryptoError as error:
                raise _unreadable(self.path, "it was changed, or was written with another staff.secret") from error
            add_details(details, store)
            self.connection.execute("DELETE FROM details WHERE number <= ?", (rows[-1][0],))
            moved += len(rows)
            if moved % _REPORT_EVERY < len(rows) or not self._oldest_details():
                _log.info("journal_imported", part="access details", count=moved)

    def move_leases(self, store: Store) -> None:
        """Import the leases as ended ones. Their hashes already cover the details that were still queued."""
        if not self._has("lease_records"):
            return
        found = self.connection.execute(
            "SELECT id, answers, (SELECT COUNT(*) FROM lease_records WHERE lease = id), head, last_ms, ends_ms "
            "FROM leases"
        ).fetchall()
        if found:
            with store.transaction() as rows:
                chains.add_ended(rows, [EndedLease(LeaseClose(*close), ends_ms, None) for *close, ends_ms in found])
            self.connection.execute("DELETE FROM leases")
            _log.info("journal_imported", part="leases", count=len(found))

    def _oldest_details(self) -> list[tuple[int, bytes]]:
        found, size = [], 0
        with closing(self.connection.execute("SELECT number, sealed FROM details ORDER BY number")) as rows:
            for number, sealed in rows:
                found.append((number, sealed))
                size += len(sealed)
                if size >= DETAILS_BYTES:
                    break
        return found

    def _has(self, table: str) -> bool:
        """Return whether a table exists. A gateway may have been killed while it created them."""
        return bool(self.connection.execute("SELECT 1 FROM sqlite_master WHERE name = ?", (table,)).fetchall())


def _files(journals: Sequence[Path], part: str, suffix: str) -> list[Path]:
    paths = (path for journal in journals if is_dir(journal / part) for path in (journal / part).iterdir())
    return sorted(path for path in paths if re.fullmatch(_HEX + suffix, path.name))


def _read(path: Path, load: Callable[[bytes], T]) -> T:
    try:
        return load(read_bounded(path, limits.TRANSACTION_BYTES_MAX))
    except (InvalidInput, Rejected, ValueError) as error:
        raise _unreadable(path, error) from error


def _unreadable(path: Path, reason: object) -> UnusableStore:
    return UnusableStore(
        f"{path} cannot be imported: {reason}. Restore it from a backup. If you move it out of the gateway's folder "
        "instead, what it records will not reach the patients' logs or the privacy officer"
    )


def _delete(paths: Sequence[Path]) -> None:
    for path in paths:
        path.unlink()
    for folder in {path.parent for path in paths}:
        sync_folder(folder)


def _remove_empty(journal: Path) -> None:
    for suffix in "-shm", "":  # Closing it has merged and removed its log.
        (journal / f"{_DATABASE}{suffix}").unlink(missing_ok=True)
    for folder in journal / "waiting", journal / "readers", journal / "contradicted", journal:
        with suppress(OSError):
            folder.rmdir()
