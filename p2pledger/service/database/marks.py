"""A mark by which one process tells all others of a store that something has changed, so that they drop their caches.

A mark is a random value, and only says whether it is still the same. It takes no write lock. Beside an embedded store
it is a small file, which is never synced: whoever remembers the old value does not survive a power cut either.
"""

import os
import secrets
from collections.abc import Iterator
from contextlib import contextmanager

from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.file_locks import lock_folder
from p2pledger.service.database.rows import LockedRows
from p2pledger.service.database.store import Store

_TABLE, _BYTES = "marks", 16


def read_mark(name: str, store: Store) -> bytes:
    """Return a mark, which is empty until it is first changed. Raise StoreError. Only a server makes this wait."""
    if store.is_shared:
        return store.get(_TABLE, name.encode()) or b""
    with _opened(name, store) as descriptor:
        return os.pread(descriptor, _BYTES, 0)


def change_mark(name: str, store: Store) -> None:
    """Give a mark a value that it has never had. Raise StoreError. Only a server makes this wait."""
    value = secrets.token_bytes(_BYTES)
    if not store.is_shared:
        with _opened(name, store) as descriptor:
            os.pwrite(descriptor, value, 0)
        return
    with store.connect() as connection:  # The new value does not depend on the old one, so it needs no lock.
        rows = LockedRows(store, connection)
        rows.put(_TABLE, {name.encode(): value})
        rows.finish()


@contextmanager
def _opened(name: str, store: Store) -> Iterator[int]:
    path = f"{lock_folder(store.location.file)}/{name}.mark"
    flags = os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW
    try:
        try:
            descriptor = os.open(path, flags, 0o600)
        except FileNotFoundError:
            lock_folder(store.location.file).mkdir(mode=0o700, exist_ok=True)
            descriptor = os.open(path, flags, 0o600)
        try:
            yield descriptor
        finally:
            os.close(descriptor)
    except OSError as error:
        raise StoreError(f"{path}: {error.strerror}") from error
