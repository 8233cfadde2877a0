"""Notice that a store is a restored copy: a backup has marked it, or it is behind its revision file.

A store may also be deleted, or go back in time without a mark, as after a failover to an asynchronous standby. The
chain cannot reveal that, because it does not know which patients with wallets were imported. So the store counts its
changes, and a file on each machine repeats the count after each commit. The file may lag, but is never ahead of the
real database. Backups leave it out, and its name keeps it out of `cp office.db*`. Release 0.3.0 ignores all of this.
"""

import fcntl
import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager
from typing import TYPE_CHECKING, NamedTuple

from p2pledger.primitives.errors import StoreError
from p2pledger.store.settings import Location

if TYPE_CHECKING:
    from p2pledger.store.sql.connection import Connection

MARKS = "backup_marks"
"""The table of marks. A file has it only once it has been marked, which tells a backup by release 0.3.0 from others."""
_DIGITS_MAX = 18


class BackupMark(NamedTuple):
    """When a copy was made. The database knows nothing of what happened later."""

    height: int
    time_ms: int


UNKNOWN_AGE = BackupMark(0, 0)


def add_mark(connection: "Connection", mark: BackupMark) -> None:
    """Mark a store as a copy, as part of the caller's transaction."""
    if not connection.has_table(MARKS):
        connection.run(connection.sql.create_marks)
    connection.run(connection.sql.add_mark, height=mark.height, time_ms=mark.time_ms)


def oldest_mark(connection: "Connection") -> BackupMark | None:
    """Return a store's oldest mark, or None if it has none."""
    found = connection.run(connection.sql.oldest_mark) if connection.has_table(MARKS) else []
    return BackupMark(*found[0]) if found else None


def remove_marks(connection: "Connection") -> None:
    """Remove the marks, as part of the caller's transaction."""
    if connection.has_table(MARKS):
        connection.run(connection.sql.remove_marks)


def revision_of(connection: "Connection") -> int:
    """Return how many transactions have changed a store."""
    return int(connection.run(connection.sql.revision)[0][0] or 0)


def set_revision(connection: "Connection", old: int, new: int) -> None:
    """Replace the revision, as part of the caller's transaction. Revision 0 has no row."""
    if new > old:
        connection.run(connection.sql.change_revision if old else connection.sql.add_revision, number=new)


class RevisionFile:
    """The highest revision of a store that this machine has committed. All calls raise StoreError."""

    def __init__(self, location: Location) -> None:
        self._path = location.file.with_name(f"{location.name}-revision")
        self._owned_like = location.file if location.server is None else location.file.parent

    def is_ahead_of(self, connection: "Connection") -> bool:
        """Return whether the store has lost changes."""
        reached = self._read()  # This comes first, so that another process's commit cannot look like a loss.
        return reached > revision_of(connection)

    @contextmanager
    def counting(self, transaction: "AbstractContextManager[Connection]") -> "Iterator[Connection]":
        """Run a transaction under the write lock, and commit it as a new revision if it has changed anything."""
        with ExitStack() as files:
            with transaction as connection:
                reached, revision = self._read(), revision_of(connection)
                if reached > revision:
                    add_mark(connection, UNKNOWN_AGE)  # The new revision would hide the loss.
                yield connection
                if not connection.has_changed:
                    return
                new = max(reached, revision) + 1
                set_revision(connection, revision, new)
                descriptor = files.enter_context(self._opened(os.O_RDWR | os.O_CREAT))
                if os.geteuid() == 0:  # The service must be able to open a file that 'sudo p2pledger' has created.
                    os.fchown(descriptor, self._owned_like.stat().st_uid, -1)
            fcntl.flock(descriptor, fcntl.LOCK_EX)
            os.pwrite(descriptor, b"%0*d" % (_DIGITS_MAX, max(new, _number_in(descriptor))), 0)

    def _read(self) -> int:
        if not os.path.lexists(self._path):
            return 0
        with self._opened(os.O_RDONLY) as descriptor:
            fcntl.flock(descriptor, fcntl.LOCK_SH)
            return _number_in(descriptor)

    @contextmanager
    def _opened(self, flags: int) -> Iterator[int]:
        try:
            descriptor = os.open(self._path, flags | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
            try:
                yield descriptor
            finally:
                os.close(descriptor)
        except OSError as error:
            raise StoreError(f"{self._path}: {error.strerror}") from error


def _number_in(descriptor: int) -> int:
    digits = os.pread(descriptor, _DIGITS_MAX, 0)
    return int(digits) if digits.isdigit() else 0  # The file is not synced, so a power cut may leave it blank.
