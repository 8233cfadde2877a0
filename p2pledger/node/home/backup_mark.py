"""Mark the custodian service's database in a backup as a copy, so that the service notices when it is restored.

The mark is inside the file, so it comes back however the file does. It is a table of its own, which earlier releases
ignore, and it is not encrypted, because a backup can be made without the organisation's keys. The node marks files
too, so this uses SQLite directly and works on a file of any format. `service/database/restores.py` reads the marks.
"""

import sqlite3
from contextlib import closing
from pathlib import Path

from p2pledger.home.paths import exists
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.restores import UNKNOWN_AGE, BackupMark

__all__ = ["UNKNOWN_AGE", "BackupMark", "mark_as_copy", "mark_if_never_marked"]


def mark_as_copy(database: Path, mark: BackupMark) -> None:
    """Mark a database, creating it if necessary: the original may be created after the backup. Raises StoreError."""
    try:
        if not exists(database):
            database.touch(0o600)
        with closing(sqlite3.connect(database)) as store, store:
            store.execute("CREATE TABLE IF NOT EXISTS backup_marks (height INTEGER, time_ms INTEGER)")
            store.execute("INSERT INTO backup_marks VALUES (?, ?)", mark)
    except (sqlite3.Error, OSError) as error:
        raise StoreError(f"{database}: {error}") from error


def mark_if_never_marked(database: Path) -> None:
    """Mark a database that comes from a backup by release 0.3.0 or earlier, of unknown age. Raises StoreError."""
    if exists(database):
        try:
            with closing(sqlite3.connect(database)) as store:
                if _was_marked(store):
                    return
        except sqlite3.Error as error:
            raise StoreError(f"{database}: {error}") from error
    mark_as_copy(database, UNKNOWN_AGE)


def _was_marked(store: sqlite3.Connection) -> bool:
    return store.execute("SELECT 1 FROM sqlite_master WHERE name = 'backup_marks'").fetchone() is not None
