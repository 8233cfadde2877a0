"""Move the small files of earlier releases into rows, so that a kill at any point loses nothing.

A file is deleted only after its row is committed. Importing it a second time must therefore change nothing, and must
not replace anything newer: the file may also have come back with a restored backup.
"""

import re
from collections.abc import Callable, Iterable, Mapping
from contextlib import suppress
from pathlib import Path

from p2pledger.home.files import sync_folder
from p2pledger.home.paths import glob, is_dir
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.rows import Rows
from p2pledger.service.database.store import Store

_FILES_AT_ONCE = 100


def import_files(folder: Path, pattern: str, store: Store, keep: Callable[[Rows, Mapping[str, bytes]], None]) -> None:
    """Pass the files whose names match to `keep`, and delete them, and the folder if it is empty then.

    Blocks, and raises StoreError. Several processes may do this at once.
    """
    if not is_dir(folder):
        return
    paths = [path for path in sorted(glob(folder, "*")) if re.fullmatch(pattern, path.name)]
    for start in range(0, len(paths), _FILES_AT_ONCE):
        portion = paths[start : start + _FILES_AT_ONCE]
        files = {path.name: data for path in portion if (data := read_old(path)) is not None}
        with store.transaction() as rows:
            keep(rows, files)
        remove_files(folder, portion)
    remove_files(folder, [])


def put_missing(rows: Rows, table: str, found: Mapping[bytes, bytes]) -> None:
    """Store those rows that the table does not have yet."""
    stored = rows.get_many(table, found)
    rows.put(table, {name: value for name, value in found.items() if name not in stored})


def read_old(path: Path) -> bytes | None:
    """Return a file's content, or None if another process has imported it. Raises StoreError."""
    try:
        return path.read_bytes()
    except FileNotFoundError:
        return None
    except OSError as error:
        raise StoreError(f"{path} is from an earlier release, and cannot be imported: {error.strerror}") from error


def remove_files(folder: Path, paths: Iterable[Path]) -> None:
    """Durably delete imported files, and their folder if it is empty then. Raises StoreError."""
    try:
        with suppress(FileNotFoundError):
            for path in paths:
                path.unlink(missing_ok=True)
            sync_folder(folder)
    except OSError as error:
        raise StoreError(f"the files in {folder} were imported, but cannot be deleted: {error.strerror}") from error
    with suppress(OSError):
        folder.rmdir()
