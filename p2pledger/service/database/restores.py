"""Notice that a store is a restored copy: a backup has marked it, or it is behind its revision file.

A store may also be deleted, or go back in time without a mark, as after a failover to an asynchronous standby. The
chain cannot reveal that, because it does not know which patients with wallets were imported. So the store counts its
changes, and a file on each machine repeats the count after each commit. The file may lag, but is never ahead of the
real database. Backups leave it out, and its name keeps it out of `cp office.db*`. Release 0.3.0 ignores all of this.

A server needs three more things:

- A machine also notes the revisions that it only reads, because the writer may be lost together with the primary.
- Each machine that writes has a row of its own, and the file names it. Otherwise new commits of a machine that knows of
  no loss would hide it from one that does.
- That row holds the id of the transaction that wrote it, which loading a dump cannot preserve. So a dump is noticed
  even if no machine has kept its file.
"""

import fcntl
import os
import socket
from collections.abc import Iterator
from contextlib import AbstractContextManager, ExitStack, contextmanager, suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, NamedTuple

from p2pledger.home.store_settings import Location
from p2pledger.primitives.errors import StoreError

if TYPE_CHECKING:
    from p2pledger.service.database.sql.connection import Connection

MARKS = "backup_marks"
"""The table of marks. A file has it only once it has been marked, which tells a backup by release 0.3.0 from others."""
_DIGITS_MAX, _WRITER_DIGITS = 18, 32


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


def set_revision(connection: "Connection", location: Location, old: int, new: int) -> None:
    """Replace the revision, as part of the caller's transaction. Revision 0 has no row."""
    if new > old and location.server is not None:
        connection.run(connection.server_sql.put_revision, number=new, writer=_writer_of(location))
    elif new > old:
        connection.run(connection.sql.change_revision if old else connection.sql.add_revision, number=new)


def _writer_of(location: Location) -> str:
    """Return the name under which this machine and folder commit to a server. A file needs none."""
    if location.server is None:
        return ""
    place = os.fsencode(f"{socket.gethostname()} {location.file.absolute()}")
    return blake2b(place, digest_size=_WRITER_DIGITS // 2).hexdigest()


class _Revision(NamedTuple):
    number: int = 0
    writer: str = ""


class RevisionFile:
    """The highest revision of a store that this machine has seen. All calls raise StoreError."""

    def __init__(self, location: Location) -> None:
        self._location, self.path = location, location.file.with_name(f"{location.name}-revision")
        self._owned_like = location.file if location.server is None else location.file.parent

    def has_lost(self, connection: "Connection") -> bool:
        """Return whether the store has lost changes. The connection must not be reading a snapshot."""
        reached = self._read()  # This comes first, so that another process's commit cannot look like a loss.
        newest, has_lost = self._compare(connection, reached)
        if self._location.server is not None and not has_lost and newest.number > reached.number:
            with suppress(StoreError), self._opened_to_write() as descriptor:  # Reading needs no writable folder.
                _advance(descriptor, newest)
        return has_lost

    @contextmanager
    def counting(self, transaction: "AbstractContextManager[Connection]") -> "Iterator[Connection]":
        """Run a transaction under the write lock, and commit it as a new revision if it has changed anything."""
        with ExitStack() as files:
            with transaction as connection:
                reached = self._read()
                newest, has_lost = self._compare(connection, reached)
                if has_lost:
                    add_mark(connection, UNKNOWN_AGE)  # The new revision would hide the loss.
                yield connection
                if not connection.has_changed:
                    return
                new = max(reached.number, newest.number) + 1
                set_revision(connection, self._location, newest.number, new)
                descriptor = files.enter_context(self._opened_to_write())
            _advance(descriptor, _Revision(new, _writer_of(self._location)))

    def forget_writer(self) -> None:
        """Keep only the number, because the store is now in a database that has other writers."""
        if self._read().writer:
            with self._opened(os.O_RDWR) as descriptor:
                os.ftruncate(descriptor, _DIGITS_MAX)
                os.fsync(descriptor)

    def _compare(self, connection: "Connection", reached: _Revision) -> tuple[_Revision, bool]:
        """Return the store's newest revision, and whether the store has lost changes."""
        if self._location.server is None:
            number = revision_of(connection)
            return _Revision(number), reached.number > number
        found = connection.run(connection.server_sql.newest_revision, writer=reached.writer)
        number, writer, is_reloaded, of_that_writer = found[0] if found else (0, "", False, 0)
        return _Revision(number, writer), is_reloaded or reached.number > (of_that_writer if reached.writer else number)

    def _read(self) -> _Revision:
        if not os.path.lexists(self.path):
            return _Revision()
        with self._opened(os.O_RDONLY) as descriptor:
            fcntl.flock(descriptor, fcntl.LOCK_SH)
            return _revision_in(descriptor)

    @contextmanager
    def _opened_to_write(self) -> Iterator[int]:
        with self._opened(os.O_RDWR | os.O_CREAT) as descriptor:
            if os.geteuid() == 0:  # The service must be able to open a file that 'sudo p2pledger' has created.
                os.fchown(descriptor, self._owned_like.stat().st_uid, -1)
            yield descriptor

    @contextmanager
    def _opened(self, flags: int) -> Iterator[int]:
        try:
            descriptor = os.open(self.path, flags | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
            try:
                yield descriptor
            finally:
                os.close(descriptor)
        except OSError as error:
            raise StoreError(f"{self.path}: {error.strerror}") from error


def _advance(descriptor: int, revision: _Revision) -> None:
    fcntl.flock(descriptor, fcntl.LOCK_EX)
    if revision.number > _revision_in(descriptor).number:
        os.pwrite(descriptor, f"{revision.number:0{_DIGITS_MAX}}{revision.writer}".encode(), 0)


def _revision_in(descriptor: int) -> _Revision:
    data = os.pread(descriptor, _DIGITS_MAX + _WRITER_DIGITS, 0)
    digits, writer = data[:_DIGITS_MAX], data[_DIGITS_MAX:]
    if not digits.isdigit():  # The file is not synced, so a power cut may leave it blank.
        return _Revision()
    return _Revision(int(digits), writer.decode() if writer.isalnum() else "")
