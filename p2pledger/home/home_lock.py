"""Allow only one daemon per home directory, because two processes with the same key and journal could double-sign."""

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from p2pledger.primitives.errors import ConfigError

SECOND_DAEMON = "a second daemon on one home could double-sign; stop that process first"


@contextmanager
def exclusive_lock(
    path: Path, why: str = "this command needs the node to be stopped; stop it, and run the command again"
) -> Iterator[None]:
    """Hold the lock file while the context is open. The kernel releases it if the process dies.

    Raises ConfigError, with the holder's process id, if the lock is taken. The file is never removed, because two
    processes could then lock different files of the same name.
    """
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600)
    except OSError as error:
        raise ConfigError(f"lock file {path} cannot be opened: {error.strerror}") from error
    try:
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError as error:
            holder = os.pread(descriptor, 32, 0).decode("ascii", "replace").strip() or "unknown"
            raise ConfigError(f"{path} is held by process {holder}: {why}") from error
        except OSError as error:
            raise ConfigError(f"{path} cannot be locked: {error.strerror}; a home needs a local file system") from error
        os.ftruncate(descriptor, 0)
        os.pwrite(descriptor, f"{os.getpid()}\n".encode(), 0)
        yield
    finally:
        os.close(descriptor)


def holder_of(path: Path) -> int | None:
    """Return the id of the process that holds the lock, if any.

    This reads /proc/locks instead of trying the lock, which could keep a daemon from starting.
    """
    try:
        inode = path.stat().st_ino
        held = [line.split() for line in Path("/proc/locks").read_text().splitlines()]
    except OSError:
        return None
    # 1: FLOCK  ADVISORY  WRITE 4711 00:1b:1234 0 EOF
    return next((int(one[4]) for one in held if one[1] == "FLOCK" and one[5].endswith(f":{inode}")), None)
