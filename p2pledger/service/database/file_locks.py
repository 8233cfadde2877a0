"""The locks of an embedded store: files with `flock`, which the kernel releases as soon as the holder dies.

Such a lock cannot be lost, so writes need no fence. The files have the names that release 0.3.0 uses, so a lock also
holds against a process of that release.
"""

import fcntl
import os
from collections.abc import AsyncIterator
from contextlib import AbstractAsyncContextManager, asynccontextmanager, suppress
from functools import lru_cache
from pathlib import Path

from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError
from p2pledger.service.database.locks import Locks


class FileLocks(Locks):
    """The locks that belong to one database file."""

    def __init__(self, database: Path) -> None:
        super().__init__()
        self._folder = lock_folder(database)

    def is_held(self, kind: str, name: bytes = b"") -> bool:
        """Return whether somebody holds a lock. This writes nothing, so it works in another service's folder."""
        try:
            with self._path(kind, name).open("rb") as file:
                fcntl.flock(file, fcntl.LOCK_SH | fcntl.LOCK_NB)
        except BlockingIOError:
            return True
        except FileNotFoundError:
            pass
        except OSError as error:
            raise StoreError(f"cannot read a lock file in {self._folder}: {error.strerror}") from error
        return False

    def _path(self, kind: str, name: bytes) -> Path:
        return self._folder / sha256(encode((kind, name)))[:16].hex()

    async def _try(self, kind: str, name: bytes) -> AbstractAsyncContextManager[None] | None:
        path = self._path(kind, name)
        descriptor = _try_lock(path)
        return None if descriptor is None else _holding(path, descriptor)


@lru_cache(maxsize=16)
def lock_folder(database: Path) -> Path:
    """Return the folder with a database's locks and marks."""
    return database.with_name(f"{database.name}-locks")


@asynccontextmanager
async def _holding(path: Path, descriptor: int) -> AsyncIterator[None]:
    try:
        yield
    finally:
        with suppress(OSError):  # Otherwise there would be a file for every patient.
            path.unlink()
        os.close(descriptor)


def _try_lock(path: Path) -> int | None:
    """Return the descriptor of the locked file, or None if somebody else holds the lock."""
    try:
        path.parent.mkdir(mode=0o700, exist_ok=True)
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    except OSError as error:
        raise StoreError(f"cannot create a lock file in {path.parent}: {error.strerror}") from error
    try:
        fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        if os.path.samestat(os.fstat(descriptor), path.stat()):  # The previous holder may just have removed this file.
            return descriptor
    except BlockingIOError, FileNotFoundError:
        pass
    except OSError as error:
        os.close(descriptor)
        raise StoreError(f"cannot lock a file in {path.parent}: {error.strerror}") from error
    os.close(descriptor)
    return None
