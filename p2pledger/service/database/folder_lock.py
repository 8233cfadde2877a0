"""Keep a folder's SQLite files from being moved while a process uses them.

Each process that has opened one holds a shared `flock` on the folder itself. The database file would not do, because
closing any descriptor of it releases SQLite's own locks.
"""

import fcntl
import os
import weakref
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from pathlib import Path
from threading import RLock

from p2pledger.home.home_lock import holder_of
from p2pledger.primitives.errors import ConfigError
from p2pledger.service.database.errors import StoreUnavailable


class FolderLock:
    """This process's lock on one folder, which lasts as long as this object. Get it from `shared_lock`."""

    def __init__(self, folder: Path) -> None:
        self._folder, self._descriptor = folder, os.open(folder, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
        weakref.finalize(self, os.close, self._descriptor)
        if not self._try(fcntl.LOCK_SH):
            raise StoreUnavailable(f"the stores in {folder} are being moved; wait until 'p2pledger store' has finished")

    @contextmanager
    def exclusive(self) -> Iterator[None]:
        """Keep all other processes from the folder's stores. Raises ConfigError if one uses them."""
        try:
            if not self._try(fcntl.LOCK_EX):
                raise ConfigError(
                    f"process {holder_of(self._folder) or 'unknown'} uses the stores in {self._folder}. Stop all of "
                    "its services, and run the command again. The node may keep running"
                )
            yield
        finally:
            with suppress(OSError):
                self._try(fcntl.LOCK_SH)

    def _try(self, kind: int) -> bool:
        try:
            fcntl.flock(self._descriptor, kind | fcntl.LOCK_NB)
        except BlockingIOError:
            return False
        return True


_locks: weakref.WeakValueDictionary[tuple[int, int, int], FolderLock] = weakref.WeakValueDictionary()
_taking = RLock()


def shared_lock(folder: Path) -> FolderLock:
    """Return this process's lock on a folder. Raises OSError, or StoreUnavailable during a move."""
    status = folder.stat()
    key = os.getpid(), status.st_dev, status.st_ino
    with _taking:
        return _locks.get(key) or _locks.setdefault(key, FolderLock(folder))
