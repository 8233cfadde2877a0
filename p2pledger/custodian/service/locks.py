"""Named locks that hold across all processes of one home directory, so that two vault services can share its state.

Use one for a change that spans an `await`, such as a transaction on the chain. A change to the database alone needs
only `Tables.transaction`. Each lock is a file with `flock`, which the kernel releases if the holder dies.
"""

import fcntl
import os
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path
from weakref import WeakValueDictionary

import trio

from p2pledger.primitives.codec import encode
from p2pledger.primitives.crypto import sha256
from p2pledger.primitives.errors import StoreError, Unavailable

WAIT_S = 60.0
_POLL_FIRST_S, _POLL_MOST_S = 0.005, 0.5


class ServiceLocks:
    """The locks that belong to one database. They are not reentrant."""

    def __init__(self, database: Path) -> None:
        self._folder = database.with_name(f"{database.name}-locks")
        self._queues: WeakValueDictionary[Path, trio.Lock] = WeakValueDictionary()
        """This process's tasks wait here in order, so that only one of them polls the file."""

    @asynccontextmanager
    async def hold(self, kind: str, name: bytes = b"", wait_s: float = WAIT_S) -> AsyncIterator[None]:
        """Hold a lock. Raises Unavailable if another process keeps it for longer than `wait_s`, or StoreError."""
        path = self._folder / sha256(encode((kind, name)))[:16].hex()
        async with self._queues.setdefault(path, trio.Lock()):
            deadline, pause_s = trio.current_time() + wait_s, _POLL_FIRST_S
            while (descriptor := _try_lock(path)) is None:
                if trio.current_time() >= deadline:
                    raise Unavailable(f"another process has held the lock for {kind} for {wait_s:g} s; it may be hung")
                await trio.sleep(pause_s)
                pause_s = min(2 * pause_s, _POLL_MOST_S)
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
    except (BlockingIOError, FileNotFoundError):
        pass
    except OSError as error:
        os.close(descriptor)
        raise StoreError(f"cannot lock a file in {path.parent}: {error.strerror}") from error
    os.close(descriptor)
    return None
