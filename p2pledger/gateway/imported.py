"""Help the importers of `old_files.py` to take each file once, wherever they are killed.

An importer commits a file's contents, and then removes the file. If it is killed in between, other gateways may change
or delete the row before it runs again, so the same transaction notes that the file has been imported.
"""

import shutil
from pathlib import Path
from typing import TypeVar

import msgspec

from p2pledger.home.files import read_bounded
from p2pledger.home.paths import is_dir
from p2pledger.primitives.errors import InvalidInput, StoreError
from p2pledger.service.database.rows import Rows

T = TypeVar("T")
_TABLE = "imported files"
_BYTES_MAX = 1024 * 1024


def is_first_import(rows: Rows, name: str) -> bool:
    """Note in a transaction that something is imported, and return False if that has happened before."""
    is_first = rows.get(_TABLE, name.encode()) is None
    rows.put(_TABLE, {name.encode(): b"1"})
    return is_first


def read_old_file(path: Path, kind: type[T]) -> T | None:
    """Return what a JSON file holds, or None if it is missing or malformed. Raises StoreError."""
    try:
        return msgspec.json.decode(read_bounded(path, _BYTES_MAX), type=kind)
    except FileNotFoundError, msgspec.DecodeError:
        return None
    except InvalidInput as error:
        raise StoreError(str(error)) from error


def remove_imported(*paths: Path) -> None:
    """Remove files and folders, if they exist. Raises StoreError."""
    for path in paths:
        try:
            shutil.rmtree(path) if is_dir(path) else path.unlink()
        except FileNotFoundError:
            continue
        except OSError as error:
            raise StoreError(f"{path} has been imported, but cannot be removed: {error.strerror}") from error
