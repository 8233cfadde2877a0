"""Handle SQLite files as a whole: copy one, or put a note in its place. Nothing here loads SQLAlchemy."""

import os
import sqlite3
from contextlib import closing
from pathlib import Path

from p2pledger.home.files import put_private, sync_folder
from p2pledger.home.paths import exists, is_file
from p2pledger.primitives.errors import StoreError

SIDE_FILES = ("-journal", "-wal", "-shm")
"""The suffixes of the files that SQLite keeps beside a database."""
_CHUNK_BYTES = 1024 * 1024
_NOTE = b"This store was moved to PostgreSQL; see store-server.json. This note keeps older programs from starting.\n"


def is_moved(file: Path) -> bool:
    """Return whether a file is the note that a move has left. A database is never opened, since none has its size."""
    try:
        return file.stat().st_size == len(_NOTE) and file.read_bytes() == _NOTE
    except FileNotFoundError:
        return False


def is_database(file: Path) -> bool:
    """Return whether a file exists, and is neither empty nor the note that a move has left."""
    return is_file(file) and file.stat().st_size > 0 and not is_moved(file)


def leave_note(file: Path) -> None:
    """Replace a database with a note, so that no release can create an empty one there. Raises OSError too.

    The database is then overwritten, because what is deleted from the store later must leave no copy on this disk.
    """
    with file.open("r+b" if exists(file) else "wb") as old:
        put_private(file, _NOTE)
        remove_side_files(file)
        sync_folder(file.parent)
        if (status := os.fstat(old.fileno())).st_nlink == 0:  # Another name may be somebody's backup.
            for done in range(0, status.st_size, _CHUNK_BYTES):
                old.write(bytes(min(_CHUNK_BYTES, status.st_size - done)))
            old.flush()
            os.fsync(old.fileno())


def remove_side_files(file: Path) -> None:
    """Remove the journal and the log of a database that is gone. Raises OSError."""
    for suffix in SIDE_FILES:
        file.with_name(file.name + suffix).unlink(missing_ok=True)


def copy_file(source: Path, target: Path) -> None:
    """Copy a database that may be in use, as it is at one moment, into a single private file. Raises StoreError."""
    try:
        target.touch(0o600)
        uri = f"{source.absolute().as_uri()}?mode=rw"
        with closing(sqlite3.connect(uri, timeout=30, uri=True)) as live, closing(sqlite3.connect(target)) as copy:
            live.backup(copy)
            copy.execute("PRAGMA journal_mode = DELETE")  # With a write-ahead log it would not open on read-only media.
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{source} cannot be copied to {target}: {error}") from error
